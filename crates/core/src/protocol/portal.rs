//! The changes of the customer portal. They need cluster version 4.
//!
//! Each of them can be applied twice without a second effect, so they need no idempotency keys. Remembering
//! their replies would let customers push out those of the administrators.

use crate::base::tagged::is_default;
use crate::model::account::Name;
use crate::model::catalog::SecretMac;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A part of the portal that a session may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PortalArea {
    /// Usage against each limit, and recent refusals.
    Usage,
    /// Listing, creating, rotating and revoking keys.
    Keys,
    /// Statements.
    Statements,
}

/// What a portal session may do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortalGrant {
    /// The only customer that it sees.
    pub customer: Name,
    /// The parts that it may use.
    pub allow: BTreeSet<PortalArea>,
    /// It creates no key while the customer has this many that are not revoked.
    pub max_keys: u32,
    /// The page of the seller's application that it links back to.
    pub return_url: Option<String>,
}

/// The SHA-256 of a portal link's or a portal session's token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortalSecret(#[serde(with = "crate::base::hex")] pub [u8; 32]);

/// A change that concerns one portal session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PortalChange {
    /// Creates the session, which waits for its link to be used.
    Create {
        /// What it may do.
        grant: PortalGrant,
        /// The secret in its link.
        link: PortalSecret,
        /// How long the link works.
        lifetime_ms: u64,
        /// The serial number of the creator's certificate, from cluster version 5 on.
        #[serde(default, skip_serializing_if = "is_default")]
        certificate: Option<Name>,
    },
    /// Exchanges the link for the secret of one browser. Only the first browser succeeds.
    Open(PortalSecret),
    /// Ends the session.
    Close,
    /// Creates a live key.
    CreateKey {
        /// One of the customer's licenses.
        license: Name,
        /// The key's public id.
        key: Name,
        /// What is stored of its secret.
        mac: SecretMac,
        /// Its name for people.
        name: Option<String>,
    },
    /// Gives one of the customer's keys another secret.
    RotateKey {
        /// Its public id.
        key: Name,
        /// What is stored of the new secret.
        mac: SecretMac,
        /// How long the previous secrets stay valid.
        overlap_ms: u64,
    },
    /// Revokes one of the customer's keys.
    RevokeKey(Name),
}
