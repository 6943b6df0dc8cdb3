//! The stored records of tokens, approvals, revoked certificates, portal sessions and who has used
//! the admin API. They share one table.

use crate::base::ids::Revision;
use crate::base::table::Table;
use crate::base::tagged::{Tagged, is_default};
use crate::base::time::LedgerTime;
use crate::model::account::Name;
use crate::protocol::access::{AdminRole, CertificateHolder, ResourceKinds};
use crate::protocol::admin::{Change, Item};
use crate::protocol::audit::Action;
use crate::protocol::portal::{PortalGrant, PortalSecret};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

const KIND_ACCESS: u8 = 120;

pub(crate) type AccessTable = Table<AccessKey, AccessRecord>;

pub(crate) fn table() -> AccessTable {
    Table::new(KIND_ACCESS)
}

/// Identifies an [`AccessRecord`]. Add new variants only at the end.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum AccessKey {
    /// The approval policy.
    Policy,
    /// A token, by its id.
    Token(Name),
    /// The use of the admin API by a principal in a role.
    Use(Name, AdminRole),
    /// A change request, by its id.
    Request(u64),
    /// A numbered part of the change that a pending request holds.
    Part(u64, u32),
    /// A numbered entry of a request's diff.
    Difference(u64, u32),
    /// A revoked certificate, by its serial number.
    Revocation(Name),
    /// A session of the customer portal, by its id. Ids sort by the time of their creation.
    Portal(Name),
    /// What a customer has done in the portal on a day, which is counted from 1970.
    PortalDay(u64, Name),
}

/// A record of access control. Add new variants only at the end.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum AccessRecord {
    /// See [`AccessKey::Policy`].
    Policy(Tagged<Policy>),
    /// See [`AccessKey::Token`].
    Token(Box<Tagged<Token>>),
    /// See [`AccessKey::Use`].
    Use(Tagged<ApiUse>),
    /// See [`AccessKey::Request`].
    Request(Box<Tagged<ChangeRequest>>),
    /// An [`AccessKey::Part`] with some items of a catalog file.
    Items(Vec<Item>),
    /// The only [`AccessKey::Part`] of any other change.
    Change(Box<Change>),
    /// See [`AccessKey::Difference`].
    Difference(Tagged<Difference>),
    /// See [`AccessKey::Revocation`].
    Revocation(Tagged<Revocation>),
    /// See [`AccessKey::Portal`].
    Portal(Box<Tagged<PortalSession>>),
    /// See [`AccessKey::PortalDay`].
    PortalDay(Tagged<PortalDay>),
}

/// A customer's actions in one day that each left an entry in the audit log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortalDay {
    /// The links that were created for it.
    pub links: u32,
    /// The keys that it has created or rotated.
    pub new_secrets: u32,
}

/// A customer's visit to the portal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortalSession {
    /// What it may do.
    pub grant: PortalGrant,
    /// The principal that created its link.
    pub creator: Name,
    /// True once its link was used.
    pub is_open: bool,
    /// The secret of its link, and once that was used, of the browser that used it.
    pub secret: PortalSecret,
    /// When that secret stops working.
    pub expires: LedgerTime,
    /// How many keys it has created or rotated.
    pub new_secrets: u32,
    /// The serial number of the certificate that created its link, from cluster version 5 on.
    #[serde(default, skip_serializing_if = "is_default")]
    pub certificate: Option<Name>,
}

/// The revocation of a certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    /// When it was revoked.
    pub time: LedgerTime,
    /// What the certificate says, unless only its serial number is known.
    pub holder: Option<CertificateHolder>,
}

/// The approval policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// The kinds of resource whose changes need approval.
    pub kinds: ResourceKinds,
}

/// An admin token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// Its public id.
    pub id: Name,
    /// What it is for.
    pub name: Name,
    /// The name under which the audit log records its changes: `token:NAME:ID`.
    pub principal: Name,
    /// Its role.
    pub role: AdminRole,
    /// The SHA-256 of the whole token.
    #[serde(with = "crate::base::hex")]
    pub sha256: [u8; 32],
    /// The name in the certificate at the root of the chain that created it.
    pub person: Name,
    /// The token that created it, unless a certificate did.
    pub parent: Option<Name>,
    /// When it was created.
    pub created: LedgerTime,
    /// When it expires.
    pub expires: LedgerTime,
    /// When it was revoked.
    pub revoked: Option<LedgerTime>,
    /// The serial number of the certificate at the root of the chain, unless that chain began before
    /// cluster version 4.
    #[serde(default, skip_serializing_if = "is_default")]
    pub certificate: Option<Name>,
    /// The person to whom it was handed, if that is not its creator.
    #[serde(default, skip_serializing_if = "is_default")]
    pub holder: Option<Name>,
}

impl Token {
    /// True if the token is neither revoked nor expired.
    #[must_use]
    pub fn is_active(&self, now: LedgerTime) -> bool {
        self.revoked.is_none() && now < self.expires
    }
}

/// When a certificate or token has used the admin API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiUse {
    /// The first recorded use.
    pub first: LedgerTime,
    /// The latest recorded use.
    pub last: LedgerTime,
}

/// A change that needs or needed approval.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeRequest {
    /// Its id, which is the number of the audit entry that records it.
    pub id: u64,
    /// The kinds of resource in it that need approval.
    pub kinds: ResourceKinds,
    /// The principal that made it.
    pub author: Name,
    /// The person behind that principal.
    pub person: Name,
    /// The author's reason.
    pub reason: Arc<str>,
    /// The catalog's revision when it was made.
    pub revision: Revision,
    /// When it was made.
    pub created: LedgerTime,
    /// When it expires unless it is approved.
    pub expires: LedgerTime,
    /// The number of entries in its diff.
    pub records: u32,
    /// The SHA-256 of its diff.
    #[serde(with = "crate::base::hex")]
    pub diff_sha256: [u8; 32],
    /// The [`Change::fingerprint`] of its change.
    pub fingerprint: u64,
    /// About how many bytes its change and its diff take.
    pub bytes: u64,
    /// How it was decided.
    pub decision: Option<Decision>,
    /// The holder of the token that made it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub holder: Option<Name>,
}

impl ChangeRequest {
    /// True if the request can still be approved or rejected.
    #[must_use]
    pub fn is_pending(&self, now: LedgerTime) -> bool {
        self.decision.is_none() && now < self.expires
    }

    /// The request's status, as the API names it.
    #[must_use]
    pub fn status(&self, now: LedgerTime) -> &'static str {
        match &self.decision {
            Some(decision) => decision.outcome.as_str(),
            None if self.is_pending(now) => "pending",
            None => "expired",
        }
    }

    /// True if this role may approve every kind of resource in the request.
    #[must_use]
    pub fn is_approved_by(&self, role: AdminRole) -> bool {
        self.kinds.iter().all(|kind| kind.is_approved_by(role))
    }
}

/// Who decided a change request, and how.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decision {
    /// The result.
    pub outcome: Outcome,
    /// The person who decided.
    pub person: Name,
    /// When that happened.
    pub time: LedgerTime,
    /// That person's reason.
    pub reason: Arc<str>,
}

/// The result of deciding a change request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The change was applied.
    Approved,
    /// The change was rejected or withdrawn.
    Rejected,
    /// An approval found that the change would no longer do what was requested.
    Outdated,
}

impl Outcome {
    /// The outcome's name in the API and the audit log.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Approved => "approved",
            Self::Rejected => "rejected",
            Self::Outdated => "outdated",
        }
    }
}

/// What a change does to one record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// What is done.
    pub action: Action,
    /// The record, named as in the audit log.
    pub resource: Arc<str>,
    /// The record before, as canonical JSON.
    pub before: Option<Arc<str>>,
    /// The record after, as canonical JSON.
    pub after: Option<Arc<str>>,
}
