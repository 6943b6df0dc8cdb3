//! The observer's check that usage is booked in the hour in which it happened.
//!
//! It follows the dates in two steps. No hour may have more units in the reports of the log than
//! edges collected in that hour, whatever outages and restarts lay between. The ledger's usage
//! records must then have the hours that those reports call for. [`super::meters`] checks that no
//! units are missing.

use super::catalog;
use std::collections::BTreeMap;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::accounts::usage::USAGE_HOURLY_HOURS;
use tollgate_core::protocol::command::UsageLine;

/// The name of this check.
pub(super) const CHECK: &str = "I23 usage is booked when it happened";

/// Units by the numbers of a customer and a meter, and by hour. Undated usage has no hour.
type ByHour = BTreeMap<((usize, usize), Option<u64>), u64>;

/// The usage of all edges on its way to the ledger.
#[derive(Default)]
pub(super) struct Bookings {
    collected: ByHour,
    reported: ByHour,
    /// What the ledger must have booked.
    expected: ByHour,
}

fn add(sums: &mut ByHour, line: &UsageLine, time: Option<LedgerTime>) {
    let of = catalog::counted(&line.license, &line.meter);
    *sums.entry((of, time.map(LedgerTime::hour))).or_default() += line.units;
}

impl Bookings {
    /// An edge has passed usage to its reporter.
    pub(super) fn collect(&mut self, line: &UsageLine, happened: Option<LedgerTime>) {
        add(&mut self.collected, line, happened);
    }

    /// A report is applied for the first time, at ledger time `now`.
    pub(super) fn report(
        &mut self,
        lines: &[UsageLine],
        date: Option<LedgerTime>,
        now: LedgerTime,
    ) {
        for line in lines {
            add(&mut self.reported, line, date);
            add(&mut self.expected, line, Some(date.unwrap_or(now).min(now)));
        }
    }

    /// Describes the first booking that is wrong. The ledger must have applied the whole log.
    pub(super) fn mistake(&self, ledger: &Ledger) -> Option<String> {
        for (of, reported) in &self.reported {
            let collected = self.collected.get(of).copied().unwrap_or(0);
            if *reported > collected {
                return Some(format!(
                    "by customer, meter and hour, {of:?} has {reported} units in reports, but edges \
                     collected {collected}"
                ));
            }
        }
        // The ledger merges the hours of old days, so those are compared as whole days.
        let day = |hour: u64| hour - hour % 24;
        let first_hourly = day(ledger.time().hour().saturating_sub(USAGE_HOURLY_HOURS));
        let kept_as = |hour| if hour < first_hourly { day(hour) } else { hour };
        let (mut expected, mut booked) = (ByHour::new(), ByHour::new());
        for ((of, hour), units) in &self.expected {
            *expected.entry((*of, hour.map(kept_as))).or_default() += units;
        }
        for (key, units) in ledger.usage() {
            let of = catalog::counted(&key.license, &key.meter);
            *booked.entry((of, Some(kept_as(key.hour)))).or_default() += units;
        }
        let text = || {
            format!("by customer, meter and hour, {expected:?} was expected and {booked:?} booked")
        };
        (booked != expected).then(text)
    }
}
