//! The counts of checks that an edge sends to every node for monitoring. They need edge protocol 3,
//! and never reach the ledger.

use crate::model::account::Name;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// An edge sends its counts at this interval, but only if they have changed.
pub const TRAFFIC_INTERVAL_MS: u64 = 5000;

/// The most reasons in one [`CheckTotals`].
pub const REASONS_MAX: usize = 64;

/// The checks that an edge has answered since its connection to the node began. The counts are
/// cumulative, so the next message makes up for one that was dropped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckTotals {
    /// The number of checks that were allowed.
    pub allowed: u64,
    /// The number of checks that were refused or throttled, for each reason that has occurred.
    pub refused: BTreeMap<Name, u64>,
}
