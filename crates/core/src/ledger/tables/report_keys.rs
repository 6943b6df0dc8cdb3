//! Remembers the direct reports of the last day, so that a repeat is not counted again.
//!
//! The table is ordered by the hour in which a record expires, so it needs no further index. A lookup
//! tries each hour that a record can have. No record is forgotten early: a full table takes no new one.

use super::TableLayer;
use crate::base::tagged::{Tagged, is_default};
use crate::model::account::Name;
use crate::protocol::direct_report::ReportKey;
use serde::{Deserialize, Serialize};

/// The most reports that are remembered. That is 55 a second around the clock.
pub const REPORT_KEYS_MAX: usize = 5_000_000;
/// A report with an idempotency key is remembered until this many further hours have begun, which
/// takes at least 24 hours.
const KEYED_HOURS: u64 = 25;
/// The same for a report without a key, which only its edge repeats.
const UNKEYED_HOURS: u64 = 2;
/// The most records that one `Tick` removes.
const FORGOTTEN_PER_TICK_MAX: usize = 4096;

/// Names the record of a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SeenReportId {
    /// The hour since 1970 at whose start the record expires.
    pub expires: u64,
    /// The report.
    pub report: ReportKey,
}

/// What is needed to answer the repeat of a report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenReport {
    /// The call that has counted it.
    pub call: u64,
    /// The hash of its contents.
    pub fingerprint: u64,
    /// The name of a quota that it went beyond.
    #[serde(default, skip_serializing_if = "is_default")]
    pub overage: Option<Name>,
}

impl TableLayer {
    /// The record of a report, unless it has expired.
    pub(in crate::ledger) fn seen_report(&self, report: ReportKey) -> Option<&SeenReport> {
        let in_hour = |ahead| {
            let expires = self.meta.time.hour().saturating_add(ahead);
            self.report_keys.get(&SeenReportId { expires, report })
        };
        (1..=KEYED_HOURS).rev().find_map(in_hour).map(|it| &it.0)
    }

    /// The number of direct reports that are remembered.
    #[must_use]
    pub fn remembered_reports(&self) -> usize {
        self.report_keys.len()
    }

    pub(in crate::ledger) fn remember_report(
        &mut self,
        report: ReportKey,
        is_keyed: bool,
        seen: SeenReport,
    ) {
        let hours = if is_keyed { KEYED_HOURS } else { UNKEYED_HOURS };
        let expires = self.meta.time.hour().saturating_add(hours);
        (self.report_keys).put(SeenReportId { expires, report }, Tagged(seen));
    }

    pub(in crate::ledger) fn expired_reports(&self) -> impl Iterator<Item = SeenReportId> {
        let ids = self.report_keys.iter().map(|(id, _)| *id);
        ids.take_while(|id| id.expires <= self.meta.time.hour())
    }

    pub(in crate::ledger) fn forget_expired_reports(&mut self) {
        let expired: Vec<_> = self
            .expired_reports()
            .take(FORGOTTEN_PER_TICK_MAX)
            .collect();
        for id in expired {
            self.report_keys.remove(&id);
        }
    }
}
