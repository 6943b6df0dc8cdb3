//! The date that an edge sends beside a usage report. It needs cluster version 3 and edge
//! protocol 3.
//!
//! The date is not part of the report's hash. A report is therefore the same report with or without
//! it, and is counted once in whichever form it arrives first.

use crate::base::time::LedgerTime;
use serde::{Deserialize, Serialize};

/// The usage in one report comes from one quarter of an hour. Every time zone is a whole number of
/// quarters away from UTC, so no hour, day or regular billing period begins inside one.
pub const QUARTER_MS: u64 = 15 * 60_000;

/// When the usage of a report happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportDate {
    /// The edge's estimate of ledger time when it collected the newest of that usage.
    pub happened: LedgerTime,
}
