//! A direct report: usage that an application reports once, and that is in the ledger before the
//! application gets its answer.
//!
//! An edge counts an ordinary report by itself. It cannot do that for a report with an idempotency
//! key, one with a time, or one whose caller is no longer accepted. It sends those to a node as a
//! [`DirectReport`]. The node prices it and proposes a [`DirectPosting`], and the edge gets a
//! [`DirectAnswer`]. `ledger/billing/direct.rs` has the rules.

use crate::base::hex;
use crate::base::ids::{SessionId, Units};
use crate::base::time::LedgerTime;
use crate::model::account::{AccountId, Environment, Name};
use core::net::IpAddr;
use serde::{Deserialize, Serialize};

/// The most bytes in one encoded [`DirectReport`]. This is twice the largest body of the HTTP API.
pub const DIRECT_REPORT_BYTES_MAX: usize = 32 * 1024;
/// How far the time of a report may lie in the past: 35 days.
pub const REPORT_AGE_MAX_MS: u64 = 35 * 24 * 3_600_000;
/// How far the time of a report may lie in the future. Such a report is dated now.
pub const REPORT_AHEAD_MAX_MS: u64 = 5 * 60_000;

/// What an edge asks a node to count.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectReport {
    /// A random number that the edge has given to the call. The answer and any repeat have it too.
    pub call: u64,
    /// The caller, as in the field `key` of a `Resolve`.
    pub key: Name,
    /// The caller's proof, as in the same field of a `Resolve`.
    #[serde(with = "hex")]
    pub secret_sha256: [u8; 32],
    /// The application's idempotency key.
    pub idempotency_key: Option<String>,
    /// A hash of what the application has said about the work. A repeat must have the same.
    pub fingerprint: u64,
    /// When the work was admitted, if the application has said so.
    pub time: Option<LedgerTime>,
    /// The id of the work's route.
    pub route: Option<Name>,
    /// The costs by meter. If there are none, those of the route count.
    pub costs: Vec<(String, Units)>,
    /// The user, for limits per user.
    pub user: Option<String>,
    /// The client's address, for limits per address.
    pub address: Option<IpAddr>,
    /// Named values, for limits per attribute.
    pub attributes: Vec<(String, String)>,
}

/// A hash of a license, an environment and an idempotency key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReportKey(pub [u64; 2]);

/// The command that counts a [`DirectReport`], unless its key has been seen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectPosting {
    /// The session of the edge that has asked.
    pub session: SessionId,
    /// See [`DirectReport::call`].
    pub call: u64,
    /// Identifies the report.
    pub report: ReportKey,
    /// True if the application has given an idempotency key. Otherwise only the edge can repeat it.
    pub is_keyed: bool,
    /// See [`DirectReport::fingerprint`].
    pub fingerprint: u64,
    /// When the usage is booked.
    pub time: LedgerTime,
    /// Who is billed.
    pub billed: Billed,
    /// The usage of each meter.
    pub meters: Vec<PostedMeter>,
}

/// The caller of a direct report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Billed {
    /// Live or test.
    pub environment: Environment,
    /// The customer.
    pub customer: Name,
    /// The license.
    pub license: Name,
    /// The license's plan.
    pub plan: Name,
    /// The key's public id.
    pub key: Name,
}

/// The usage of one meter in a [`DirectPosting`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PostedMeter {
    /// The meter.
    pub meter: Name,
    /// The usage.
    pub units: Units,
    /// The accounts of the quotas that it counts in.
    pub quotas: Vec<AccountId>,
    /// Those of the shadow quotas.
    pub shadows: Vec<AccountId>,
}

/// The answer to a [`DirectReport`], and the ledger's reply to its [`DirectPosting`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectAnswer {
    /// See [`DirectReport::call`].
    pub call: u64,
    /// What became of the report.
    pub outcome: Result<Receipt, DirectRefusal>,
}

/// Says that a report is in the ledger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// Who was billed.
    pub billed: Billed,
    /// The name of a quota that the usage went beyond.
    pub overage: Option<Name>,
    /// True if an earlier call with the same idempotency key has counted it.
    pub is_repeat: bool,
}

/// Why a direct report was not counted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DirectRefusal {
    /// The key was revoked, was suspended or has expired, and no usage can be added any more.
    KeyEnded,
    /// The same holds for the license.
    LicenseEnded,
    /// The idempotency key was used for a report with another fingerprint.
    Mismatch,
    /// The costs name an unknown meter or exceed a bound, as this text says.
    InvalidCosts(String),
    /// The time is beyond [`REPORT_AGE_MAX_MS`] or [`REPORT_AHEAD_MAX_MS`].
    InvalidTime,
    /// The ledger remembers as many reports as it can.
    Full,
}
