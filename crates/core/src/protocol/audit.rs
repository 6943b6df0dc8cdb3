//! The hash-chained audit log, which records who changed what and why, with the old and new values
//! (promise P8).
//!
//! The ledger creates one entry for each changed record and hands it to the node at once. Only the
//! head of the chain is replicated state. Each entry contains the hash of the previous one, so a
//! copy of the log can be verified offline with [`verify`]. [`verify_from`] also checks it against
//! an anchor, which is a head that was recorded elsewhere.
//!
//! Entries never contain secrets. Add new enum variants only at the end.

use crate::base::ids::Revision;
use crate::base::time::LedgerTime;
use crate::model::account::Name;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::sync::Arc;

/// Longest `before` or `after`, in bytes; a longer value is replaced by its start, length and hash.
pub const VALUE_BYTES_MAX: usize = 4096;

/// What the hash of an entry begins with: names this encoding, so that another can follow.
const ENCODING: &[u8] = b"tollgate-audit-1\0";

/// Number and hash of the newest entry; `(0, [0; 32])` before the first.
pub type AuditHead = (u64, [u8; 32]);

/// What was done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// A record was made.
    Create,
    /// A record was changed.
    Update,
    /// A key was revoked.
    Revoke,
    /// A key got another secret.
    Rotate,
    /// Stranded units were freed.
    WriteOff,
    /// A node was taken out of the cluster, a route was removed, or a seat was released.
    Remove,
}

impl Action {
    /// Its word, as it enters the hash.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Revoke => "revoke",
            Self::Rotate => "rotate",
            Self::WriteOff => "write_off",
            Self::Remove => "remove",
        }
    }
}

/// One entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEntry {
    /// Its number, from 1, without gaps.
    pub seq: u64,
    /// Ledger time.
    pub time: LedgerTime,
    /// Who: the name in the administrator's certificate.
    pub principal: Name,
    /// What.
    pub action: Action,
    /// To which record, as in `plan/free@2`, `license/acme-free` or `account/live/acme/-/…`.
    pub resource: Arc<str>,
    /// Why, in the administrator's words.
    pub reason: Arc<str>,
    /// The record before, as canonical JSON: keys in order, no spaces. `None` where there was none.
    pub before: Option<Arc<str>>,
    /// The record after.
    pub after: Option<Arc<str>>,
    /// The catalog's revision after the change.
    pub revision: Revision,
    /// Hash of the entry before; zeros in the first.
    #[serde(with = "crate::base::hex")]
    pub previous: [u8; 32],
    /// SHA-256 of everything above.
    #[serde(with = "crate::base::hex")]
    pub hash: [u8; 32],
}

impl AuditEntry {
    /// The hash the entry should carry: SHA-256 of the encoding's name, the numbers as 8 bytes
    /// little endian, each text with its length before it, an absent one as a zero byte (a present
    /// one after a byte 1), and `previous`, in the order of the fields.
    #[must_use]
    pub fn computed_hash(&self) -> [u8; 32] {
        let mut hash = Sha256::new();
        hash.update(ENCODING);
        hash.update(self.seq.to_le_bytes());
        hash.update(self.time.0.to_le_bytes());
        text(&mut hash, self.principal.as_str());
        text(&mut hash, self.action.as_str());
        text(&mut hash, &self.resource);
        text(&mut hash, &self.reason);
        for value in [&self.before, &self.after] {
            hash.update([u8::from(value.is_some())]);
            if let Some(value) = value {
                text(&mut hash, value);
            }
        }
        hash.update(self.revision.incarnation.0.to_le_bytes());
        hash.update(self.revision.index.to_le_bytes());
        hash.update(self.previous);
        hash.finalize().into()
    }

    /// The head of a chain that ends with this entry.
    #[must_use]
    pub fn head(&self) -> AuditHead {
        (self.seq, self.hash)
    }
}

fn text(hash: &mut Sha256, text: &str) {
    hash.update((text.len() as u64).to_le_bytes());
    hash.update(text.as_bytes());
}

/// Where a chain is broken.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChainError {
    /// A number is missing, doubled or out of order.
    #[error(
        "found audit entry {found} where entry {expected} was expected: entries were removed, added or moved; \
         compare with another node's log"
    )]
    Number {
        /// The number that stands there.
        found: u64,
        /// The number that should.
        expected: u64,
    },
    /// An entry does not follow the one before it.
    #[error(
        "audit entry {seq} does not contain the hash of the previous entry: one of the two was replaced; \
         compare with another node's log"
    )]
    Previous {
        /// The entry.
        seq: u64,
    },
    /// An entry was altered.
    #[error(
        "audit entry {seq} does not hash to its recorded value: it was altered; compare with another node's log"
    )]
    Hash {
        /// The entry.
        seq: u64,
    },
}

/// Checks that entries follow each other and that none was altered. They may begin anywhere: what
/// came before the first is not looked at, and neither is what may be missing at the end; for both,
/// see [`verify_from`].
///
/// # Errors
/// [`ChainError`] names the first entry that does not fit.
pub fn verify(entries: &[AuditEntry]) -> Result<(), ChainError> {
    let Some(first) = entries.first() else {
        return Ok(());
    };
    let before = if first.seq == 1 {
        [0; 32]
    } else {
        first.previous
    };
    verify_from((first.seq.saturating_sub(1), before), entries).map(|_| ())
}

/// Checks that entries go on from a head; answers the new head, to be compared with an anchor.
///
/// # Errors
/// [`ChainError`] names the first entry that does not fit.
pub fn verify_from<'a>(
    head: AuditHead,
    entries: impl IntoIterator<Item = &'a AuditEntry>,
) -> Result<AuditHead, ChainError> {
    let (mut last, mut previous) = head;
    for entry in entries {
        let (seq, expected) = (entry.seq, last.saturating_add(1));
        if seq != expected {
            return Err(ChainError::Number {
                found: seq,
                expected,
            });
        }
        if entry.previous != previous {
            return Err(ChainError::Previous { seq });
        }
        if entry.hash != entry.computed_hash() {
            return Err(ChainError::Hash { seq });
        }
        (last, previous) = entry.head();
    }
    Ok((last, previous))
}
