//! Who may administer the cluster: tokens, approvals, the access review and audit checkpoints.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

/// Every admin token starts with this, so that secret scanners can recognize one.
pub const TOKEN_PREFIX: &str = "tgadmin_";

/// The parts of an admin token, which reads `tgadmin_CLUSTER_ID_SECRET`.
#[derive(Clone, Copy)]
pub struct TokenParts<'a> {
    /// The cluster's name, which tells a client what certificate to expect from a node.
    pub cluster: &'a str,
    /// The public id, in 12 hexadecimal digits.
    pub id: &'a str,
    /// The secret, in 64 hexadecimal digits.
    pub secret: &'a str,
}

impl<'a> TokenParts<'a> {
    /// Splits a token. Returns `None` if the string does not have the form of one.
    #[must_use]
    pub fn parse(token: &'a str) -> Option<Self> {
        let (cluster, rest) = token.strip_prefix(TOKEN_PREFIX)?.split_once('_')?;
        let (id, secret) = rest.split_once('_')?;
        let is_hex = |text: &str, digits| {
            text.len() == digits && text.bytes().all(|byte| byte.is_ascii_hexdigit())
        };
        (is_hex(id, 12) && is_hex(secret, 64)).then_some(Self {
            cluster,
            id,
            secret,
        })
    }

    /// The whole token.
    #[must_use]
    pub fn compose(&self) -> String {
        format!("{TOKEN_PREFIX}{}_{}_{}", self.cluster, self.id, self.secret)
    }
}

/// The caller, as the cluster sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Me {
    /// The name of the certificate or token.
    pub name: String,
    /// `admin`, `operator`, `billing`, `support` or `viewer`.
    pub role: String,
    /// The name in the certificate that the caller uses, or that its token goes back to.
    pub person: String,
    /// The person to whom the caller's token was handed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<String>,
    /// `certificate` or `token`.
    pub method: String,
    /// The name under which the audit log records the caller's changes.
    pub principal: String,
    /// When the token expires. It is null for a certificate.
    pub expires_ms: Option<u64>,
}

/// A request for a new admin token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateToken {
    /// What the token is for, such as `ci`.
    #[schema(pattern = "^[A-Za-z0-9][A-Za-z0-9._@+-]{0,39}$")]
    pub name: String,
    /// An admin may choose any role. Everybody else must give their own.
    #[schema(pattern = "^(admin|operator|billing|support|viewer)$")]
    pub role: String,
    /// How long the token is valid, up to 366 days. A token that is created with another token
    /// expires with that one at the latest.
    #[schema(minimum = 1, maximum = 31_622_400_000_u64)]
    pub lifetime_ms: u64,
    /// The person to whom you hand the token, by the name in their certificate if they have one. They
    /// cannot approve what the token requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<String>,
    /// The reason for the audit log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// An admin token, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Token {
    /// The public id.
    pub id: String,
    /// What the token is for.
    pub name: String,
    /// `admin`, `operator`, `billing`, `support` or `viewer`.
    pub role: String,
    /// The name in the certificate at the root of the chain of tokens that created this one.
    pub person: String,
    /// The person to whom it was handed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<String>,
    /// The id of the token that created this one. It is null if a certificate did.
    pub parent: Option<String>,
    /// `active`, `expired` or `revoked`.
    pub status: String,
    /// When it was created.
    pub created_ms: u64,
    /// When it expires.
    pub expires_ms: u64,
    /// When it was revoked.
    pub revoked_ms: Option<u64>,
    /// When it was last used, to within an hour.
    pub last_used_ms: Option<u64>,
}

/// A new admin token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CreatedToken {
    /// The token's record.
    #[serde(flatten)]
    pub token: Token,
    /// The value for `Authorization: Bearer`. It is not stored, so it is null when a request is
    /// repeated with the same `Idempotency-Key`.
    pub credential: Option<String>,
}

/// A page of admin tokens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Tokens {
    /// The tokens, ordered by id.
    pub tokens: Vec<Token>,
    /// The value of `after` for the next page. It is null on the last page.
    pub next: Option<String>,
}

/// The result of revoking a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RevokedToken {
    /// The token's id.
    pub id: String,
    /// How many tokens were revoked, including those that were created with this one.
    pub changed: u32,
}

/// The body of a request that carries nothing but a reason.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AccessReason {
    /// The reason for the audit log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// The response, with status 202, to a change that waits for approval.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PendingChange {
    /// The id of the change request.
    pub change: u64,
    /// The ids of all change requests, if the call made one for each of its parts. Only an import of
    /// keys and a write-off of lost units do that.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<u64>,
    /// Always `pending`.
    pub status: String,
    /// The kinds of resource in the change that need approval.
    pub kinds: Vec<String>,
    /// When the request expires unless it is approved.
    pub expires_ms: u64,
    /// The secret that the change creates, if any. It is shown only here, and works once the change
    /// is approved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credential: Option<String>,
}

/// What a change does to one record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChangeDifference {
    /// The action as the audit log names it, such as `create` or `update`.
    pub action: String,
    /// The record, such as `plan/pro@2`.
    pub resource: String,
    /// The record before the change, or null.
    pub before: Value,
    /// The record after the change, or null.
    pub after: Value,
}

/// A change that needs or needed a second person's approval.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChangeRequest {
    /// The id, which is also the number of the audit entry that records the request.
    pub id: u64,
    /// `pending`, `approved`, `rejected`, `expired`, or `outdated` if an approval found that the
    /// change would no longer do what was requested.
    pub status: String,
    /// The kinds of resource in the change that need approval.
    pub kinds: Vec<String>,
    /// The roles that may approve the change.
    pub approver_roles: Vec<String>,
    /// The certificate or token that made the request, as the audit log names it.
    pub author: String,
    /// The person behind the author, who cannot approve the change.
    pub person: String,
    /// The holder of the author's token, who cannot approve it either.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<String>,
    /// The author's reason.
    pub reason: String,
    /// The catalog's revision when the request was made.
    pub revision: String,
    /// When the request was made.
    pub created_ms: u64,
    /// When the request expires unless it is approved.
    pub expires_ms: u64,
    /// The number of records in the diff.
    pub records: u32,
    /// The SHA-256 of the diff, which the audit log records with the request and its approval.
    pub diff_sha256: String,
    /// The person who approved or rejected the change.
    pub decided_by: Option<String>,
    /// When that happened.
    pub decided_ms: Option<u64>,
    /// That person's reason.
    pub decision_reason: Option<String>,
    /// The pinned diff. Listings leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub diff: Option<Vec<ChangeDifference>>,
}

/// A page of change requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChangeRequests {
    /// The requests, newest first.
    pub changes: Vec<ChangeRequest>,
    /// The value of `after` for the next page. It is null on the last page.
    pub next: Option<String>,
}

/// The kinds of resource whose changes need a second person's approval.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ApprovalPolicy {
    /// The kinds that need approval.
    pub kinds: Vec<String>,
    /// Every kind that a policy can name.
    pub available: Vec<String>,
}

/// A request to replace the approval policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetApprovalPolicy {
    /// The kinds that need approval from now on. An empty list turns approvals off.
    pub kinds: Vec<String>,
    /// The reason for the audit log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// One certificate or token in an access review.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AccessGrant {
    /// The person who has the access.
    pub person: String,
    /// `certificate` or `token`.
    pub method: String,
    /// The name of the certificate or token.
    pub name: String,
    /// The name under which the audit log records its changes.
    pub principal: String,
    /// `admin`, `operator`, `billing`, `support` or `viewer`.
    pub role: String,
    /// `active`, `expired` or `revoked` for a token, and `seen` for a certificate.
    pub status: String,
    /// When the token was created, or the certificate was first used.
    pub since_ms: u64,
    /// When the token expires.
    pub expires_ms: Option<u64>,
    /// When the token was revoked.
    pub revoked_ms: Option<u64>,
    /// When it was last used, to within an hour.
    pub last_used_ms: Option<u64>,
}

/// Who has access to the admin API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AccessReview {
    /// The cluster's name.
    pub cluster: String,
    /// When the review was made.
    pub time_ms: u64,
    /// The number of the newest audit entry at that time.
    pub audit_entry: u64,
    /// The kinds of resource that need approval.
    pub approval_policy: Vec<String>,
    /// Every token, and every certificate that has been used, ordered by person.
    pub access: Vec<AccessGrant>,
}

/// The cluster's signed statement that its audit log had a certain newest entry at a certain time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuditCheckpoint {
    /// The cluster's name.
    pub cluster: String,
    /// The number of the newest audit entry.
    pub entry: u64,
    /// That entry's hash, in hexadecimal.
    pub hash: String,
    /// When the checkpoint was signed.
    pub time_ms: u64,
    /// The Ed25519 signature of the fields above, in hexadecimal.
    pub signature: String,
}

impl AuditCheckpoint {
    /// The text that is signed.
    #[must_use]
    pub fn message(&self) -> String {
        format!(
            "tollgate-audit-checkpoint-1\n{}\n{}\n{}\n{}\n",
            self.cluster, self.entry, self.hash, self.time_ms
        )
    }
}

/// The key that verifies a cluster's audit checkpoints.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuditPublicKey {
    /// Always `ed25519`.
    pub algorithm: String,
    /// The 32 bytes of the key, in hexadecimal.
    pub public_key: String,
}

/// A request to revoke a certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RevokeCertificate {
    /// The certificate in PEM, or its serial number in hexadecimal.
    pub certificate: String,
    /// The reason for the audit log. It may be sent in `X-Tollgate-Reason` instead.
    #[serde(default)]
    pub reason: Option<String>,
}

/// The result of revoking a certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RevokedCertificate {
    /// Its serial number.
    pub serial: String,
    /// Its role and name, unless only the serial number was given.
    pub holder: Option<String>,
    /// 1 for the certificate and 1 for each of its tokens, or 0 if it was revoked before.
    pub changed: u32,
    /// The active tokens from before cluster version 4, if only the serial number was given. The
    /// certificate may have created any of them.
    pub untraced_tokens: Vec<String>,
}
