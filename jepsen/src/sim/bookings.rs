//! The observer's check that usage is booked in the hour in which it happened.
//!
//! It follows the dates in two steps. The dates in the reports of the log must be those at which edges
//! could have collected the usage, whatever outages and restarts lay between. The ledger's usage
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

/// The numbers of a customer and a meter.
type Meter = (usize, usize);
/// Units by meter and hour.
type ByHour = BTreeMap<(Meter, u64), u64>;

/// The usage of all edges on its way to the ledger.
#[derive(Default)]
pub(super) struct Bookings {
    /// The admitted units, by the first and by the last hour that their date may be in.
    earliest: ByHour,
    latest: ByHour,
    /// The units of each edge that it may not have collected yet: those since its last pass, and those
    /// since the pass before.
    uncollected: BTreeMap<usize, [BTreeMap<Meter, u64>; 2]>,
    reported: ByHour,
    /// What the ledger must have booked.
    expected: ByHour,
}

fn add(sums: &mut ByHour, meter: Meter, time: u64, units: u64) {
    *sums.entry((meter, LedgerTime(time).hour())).or_default() += units;
}

impl Bookings {
    /// An edge has admitted units, and believes that ledger time is at least `least`.
    pub(super) fn admit(&mut self, edge: usize, meter: Meter, units: u64, least: u64) {
        add(&mut self.earliest, meter, least, units);
        *self.uncollected.entry(edge).or_default()[0]
            .entry(meter)
            .or_default() += units;
    }

    /// An edge has made a pass or has ended, and believes that ledger time is at most `most`.
    pub(super) fn pass(&mut self, edge: usize, most: u64) {
        let [recent, older] = self.uncollected.entry(edge).or_default();
        for (meter, units) in std::mem::replace(older, std::mem::take(recent)) {
            add(&mut self.latest, meter, most, units);
        }
    }

    /// A report is applied for the first time, at ledger time `now`.
    pub(super) fn report(
        &mut self,
        lines: &[UsageLine],
        date: Option<LedgerTime>,
        now: LedgerTime,
    ) {
        for line in lines {
            let meter = catalog::counted(&line.license, &line.meter);
            if let Some(date) = date {
                add(&mut self.reported, meter, date.0, line.units);
            }
            add(
                &mut self.expected,
                meter,
                date.unwrap_or(now).min(now).0,
                line.units,
            );
        }
    }

    /// Describes the first hour up to which, or from which on, reports have more than is possible.
    pub(super) fn wrong_date(&self) -> Option<String> {
        let sum = |sums: &ByHour, meter, (first, last)| -> u64 {
            sums.range((meter, first)..=(meter, last))
                .map(|(_, units)| units)
                .sum()
        };
        self.reported.keys().find_map(|&(meter, hour)| {
            let sides = [(&self.earliest, (0, hour)), (&self.latest, (hour, u64::MAX))];
            sides.into_iter().find_map(|(admitted, hours)| {
                let (reported, most) = (sum(&self.reported, meter, hours), sum(admitted, meter, hours));
                (reported > most).then(|| {
                    format!("reports date {reported} units of {meter:?} in the hours {hours:?}, and at most {most} belong there")
                })
            })
        })
    }

    /// Describes the first booking that is wrong. The ledger must have applied the whole log.
    pub(super) fn mistake(&self, ledger: &Ledger) -> Option<String> {
        // The ledger merges the hours of old days, so those are compared as whole days.
        let day = |hour: u64| hour - hour % 24;
        let first_hourly = day(ledger.time().hour().saturating_sub(USAGE_HOURLY_HOURS));
        let kept_as = |hour| if hour < first_hourly { day(hour) } else { hour };
        let (mut expected, mut booked) = (ByHour::new(), ByHour::new());
        for ((of, hour), units) in &self.expected {
            *expected.entry((*of, kept_as(*hour))).or_default() += units;
        }
        for (key, units) in ledger.usage() {
            let of = catalog::counted(&key.license, &key.meter);
            *booked.entry((of, kept_as(key.hour))).or_default() += units;
        }
        let text = || {
            format!("by customer, meter and hour, {expected:?} was expected and {booked:?} booked")
        };
        (booked != expected).then(text)
    }
}
