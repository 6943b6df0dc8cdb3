//! The changes that decide who may administer the cluster: tokens and approvals. They need cluster
//! version 3. Recording a backup, revoking a certificate, adopting edges, the role `support` and the
//! portal need version 4. A token's holder and ending a customer's portal sessions need version 5.

use crate::base::ids::NodeId;
use crate::base::tagged::{Tagged, is_default};
use crate::base::time::LedgerTime;
use crate::model::account::Name;
use crate::protocol::admin::{AdminReply, Change};
use crate::protocol::portal::PortalChange;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The role of an administrator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AdminRole {
    /// May do everything.
    Admin,
    /// May read, and manage keys and seats.
    Operator,
    /// May read, and correct balances and statements.
    Billing,
    /// May only read.
    Viewer,
    /// May read, and manage customers, licenses, keys, seats and portal sessions. Only tokens have it.
    Support,
}

impl AdminRole {
    /// Every role.
    pub const ALL: [Self; 5] = [
        Self::Admin,
        Self::Operator,
        Self::Billing,
        Self::Viewer,
        Self::Support,
    ];

    /// The role's name in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Admin => "admin",
            Self::Operator => "operator",
            Self::Billing => "billing",
            Self::Viewer => "viewer",
            Self::Support => "support",
        }
    }

    /// The role with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|role| role.as_str() == name)
    }
}

/// A kind of resource whose changes can be made to need approval.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ResourceKind {
    /// Plans and meters.
    Plans,
    /// Routes.
    Routes,
    /// Customers.
    Customers,
    /// Licenses.
    Licenses,
    /// API keys, OAuth clients, signing keys and the anonymous license.
    Keys,
    /// Identity providers.
    IdentityProviders,
    /// Seats.
    Seats,
    /// Prepaid credits.
    Credits,
    /// Write-offs of stranded units.
    WriteOffs,
    /// Closing and adjusting statements, and the billing settings.
    Billing,
    /// Usage sinks and webhooks.
    Delivery,
    /// Admin tokens.
    Tokens,
    /// The approval policy itself, which needs approval whenever any other kind does.
    Policy,
}

impl ResourceKind {
    /// The kinds that a policy can name.
    pub const SELECTABLE: [Self; 12] = [
        Self::Plans,
        Self::Routes,
        Self::Customers,
        Self::Licenses,
        Self::Keys,
        Self::IdentityProviders,
        Self::Seats,
        Self::Credits,
        Self::WriteOffs,
        Self::Billing,
        Self::Delivery,
        Self::Tokens,
    ];

    /// The kind's name in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Plans => "plans",
            Self::Routes => "routes",
            Self::Customers => "customers",
            Self::Licenses => "licenses",
            Self::Keys => "keys",
            Self::IdentityProviders => "identity_providers",
            Self::Seats => "seats",
            Self::Credits => "credits",
            Self::WriteOffs => "write_offs",
            Self::Billing => "billing",
            Self::Delivery => "delivery",
            Self::Tokens => "tokens",
            Self::Policy => "policy",
        }
    }

    /// True if a person with this role may approve changes of this kind.
    #[must_use]
    pub fn is_approved_by(self, role: AdminRole) -> bool {
        match role {
            AdminRole::Admin => true,
            AdminRole::Operator => matches!(self, Self::Keys | Self::Seats),
            AdminRole::Billing => matches!(self, Self::Credits | Self::WriteOffs | Self::Billing),
            AdminRole::Viewer | AdminRole::Support => false,
        }
    }
}

/// A set of kinds of resource.
pub type ResourceKinds = BTreeSet<ResourceKind>;

/// A change that concerns tokens or approvals.
///
/// The ledger does not see certificates, so `caller_role` is the role that the node authenticated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AccessChange {
    /// Creates an admin token.
    CreateToken(NewToken),
    /// Revokes a token, and every token that was created with it.
    RevokeToken {
        /// The token's id.
        id: Name,
        /// The role of the caller.
        caller_role: AdminRole,
    },
    /// Records for the access review that the command's principal has used the admin API.
    NoteUse {
        /// The role of the caller.
        caller_role: AdminRole,
    },
    /// Replaces the kinds of resource that need approval.
    SetPolicy(ResourceKinds),
    /// Approves a change request, which applies its change.
    Approve {
        /// The request's id.
        request: u64,
        /// The role of the caller.
        caller_role: AdminRole,
    },
    /// Rejects a change request, or withdraws the caller's own.
    Reject {
        /// The request's id.
        request: u64,
        /// The role of the caller.
        caller_role: AdminRole,
    },
    /// Records in the audit log that the command's principal has begun a backup.
    NoteBackup {
        /// The backup's id.
        id: Name,
        /// The node that writes it.
        node: NodeId,
        /// When it was begun, by that node's clock. Without a majority, the entry is made later.
        began: LedgerTime,
    },
    /// Revokes a certificate, and every token that was created with it.
    RevokeCertificate {
        /// Its serial number, in lowercase hexadecimal digits without leading zeros.
        serial: Name,
        /// What the certificate says, if the administrator had its file.
        holder: Option<CertificateHolder>,
    },
    /// Lets the edges of unrelated clusters follow this one.
    AdoptEdges,
    /// Changes the portal session with this id, or a key within it.
    Portal(Name, PortalChange),
    /// Ends all portal sessions of this customer, and the links that it has not used yet.
    EndPortalSessions(Name),
}

/// Whom a certificate was issued to, and until when.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateHolder {
    /// The role in the certificate, which may also be `node` or `edge`.
    pub role: String,
    /// The name in the certificate.
    pub name: Name,
    /// When the certificate expires.
    pub expires: LedgerTime,
}

impl From<AccessChange> for Change {
    fn from(change: AccessChange) -> Self {
        Self::Access(Box::new(Tagged(change)))
    }
}

/// A new admin token. The node has generated its id and its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewToken {
    /// Its public id.
    pub id: Name,
    /// What it is for.
    pub name: Name,
    /// Its role.
    pub role: AdminRole,
    /// The SHA-256 of the whole token.
    #[serde(with = "crate::base::hex")]
    pub sha256: [u8; 32],
    /// How long it is valid.
    pub lifetime_ms: u64,
    /// The role of the caller.
    pub caller_role: AdminRole,
    /// The serial number of the caller's certificate, from cluster version 4 on.
    #[serde(default, skip_serializing_if = "is_default")]
    pub certificate: Option<Name>,
    /// The person to whom it is handed, from cluster version 5 on.
    #[serde(default, skip_serializing_if = "is_default")]
    pub holder: Option<Name>,
}

/// A reply that concerns tokens or approvals.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AccessReply {
    /// The token with this id was created. A repeated command gets the id of the first.
    TokenCreated(Name),
    /// Nothing has changed yet, because the change needs approval.
    Pending {
        /// The id of the change request.
        request: u64,
        /// The kinds of resource that need approval.
        kinds: ResourceKinds,
        /// When the request expires, in ledger time.
        expires_ms: u64,
        /// The [`Change::fingerprint`] of the stored change. A repeated command with a newly
        /// generated secret has another one.
        fingerprint: u64,
    },
    /// The caller may not do this, for the given reason.
    Forbidden(String),
    /// The change request cannot be decided as asked, for the given reason.
    Undecidable(String),
}

impl From<AccessReply> for AdminReply {
    fn from(reply: AccessReply) -> Self {
        Self::Access(Tagged(reply))
    }
}

impl Change {
    /// A hash of the whole change, including what the node generated for it.
    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        let mut hasher = crate::base::digest::StableHasher::default();
        std::hash::Hash::hash(self, &mut hasher);
        std::hash::Hasher::finish(&hasher)
    }
}
