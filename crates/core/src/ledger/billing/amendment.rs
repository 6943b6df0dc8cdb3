//! Tells sinks, through the archive, where a statement differs from the sum of its usage records.
//!
//! There are two causes. An administrator makes a correction, or usage without items is divided only when
//! its statement closes. Its records then count as included, wholly or in part.

use super::archive::{ArchiveEntry, sha256};
use super::parts::Parts;
use super::periods::{BillingPeriod, TotalKey};
use super::split::MeterUsage;
use super::statement::{Correction, Line, Statement};
use super::{BillingLayer, by_time};
use crate::base::hex;
use crate::base::ids::Units;
use crate::base::time::LedgerTime;
use crate::model::account::Name;
use crate::protocol::billing::Part;
use crate::protocol::rules::Rule;
use serde::{Deserialize, Serialize};

/// The two parts of usage that an invoice has, or a change of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Billable {
    /// The units that the plan includes.
    pub included: i64,
    /// The billable units beyond a quota.
    pub overage: i64,
}

impl Billable {
    /// Converts two counts. One beyond `i64::MAX` becomes that.
    #[must_use]
    pub fn new(included: Units, overage: Units) -> Self {
        let [included, overage] = [included, overage].map(|it| it.try_into().unwrap_or(i64::MAX));
        Self { included, overage }
    }

    fn of_usage(usage: &MeterUsage) -> Self {
        Self::new(usage.included, usage.overage)
    }

    fn of_correction(correction: &Correction) -> Self {
        let (included, overage) = match correction.part {
            Part::Included => (correction.units, 0),
            Part::Overage => (0, correction.units),
            Part::Credits | Part::Grace => (0, 0),
        };
        Self { included, overage }
    }

    fn combine(self, other: Self, with: fn(i64, i64) -> i64) -> Self {
        Self {
            included: with(self.included, other.included),
            overage: with(self.overage, other.overage),
        }
    }
}

/// A change of what one statement bills on one meter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Amendment {
    /// 32 hexadecimal digits that identify it.
    pub id: String,
    /// When it was made.
    pub time: LedgerTime,
    /// The customer.
    pub customer: Name,
    /// The license.
    pub license: Name,
    /// The meter.
    pub meter: Name,
    /// The period that it is about.
    pub period: Name,
    /// The period whose statement bills it.
    pub statement: BillingPeriod,
    /// The change.
    pub change: Billable,
    /// What the statement had before a correction. A difference that the close found has none.
    pub before: Option<BilledSoFar>,
}

/// What a statement bills on a meter, which limits what a billing system can take off.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BilledSoFar {
    /// The usage of its own period, less what corrections have taken off.
    pub own: Billable,
    /// What corrections have added.
    pub added: Billable,
}

impl BilledSoFar {
    /// Sums the lines of a statement, without the corrections that took units off after `refunds_until`.
    fn of(lines: &[Line], meter: &Name, refunds_until: LedgerTime) -> Self {
        let mut billed = Self::default();
        for line in lines {
            let (sum, units) = match line {
                Line::Usage(it) if it.meter == *meter => (&mut billed.own, Billable::of_usage(it)),
                Line::Correction(it) if it.meter == *meter && it.units >= 0 => {
                    (&mut billed.added, Billable::of_correction(it))
                }
                Line::Correction(it) if it.meter == *meter && it.time <= refunds_until => {
                    (&mut billed.own, Billable::of_correction(it))
                }
                _ => continue,
            };
            *sum = sum.combine(units, i64::saturating_add);
        }
        billed
    }
}

impl Amendment {
    /// True if this is a correction that takes units off.
    #[must_use]
    pub fn is_refund(&self) -> bool {
        self.before.is_some() && (self.change.included < 0 || self.change.overage < 0)
    }

    /// What a refund can be taken from, given the present lines of the statement that bills it. Unlike
    /// [`Amendment::before`], this includes what the statement has gained since.
    ///
    /// Refunds are served in their order. Each leaves room for all earlier ones, so together they never
    /// take off more than the statement has, in whatever order they are sent.
    #[must_use]
    pub fn refundable(&self, lines: &[Line]) -> BilledSoFar {
        let mut billed = BilledSoFar::of(lines, &self.meter, self.time);
        // The lines contain this refund too.
        billed.own = billed.own.combine(self.change, i64::saturating_sub);
        billed
    }
}

fn id_of(source: &impl Serialize) -> String {
    hex::encode(&sha256(b"tollgate-amendment-1\0", source)[..16])
}

impl BillingLayer {
    /// Archives a correction that has the newest audit entry, and is not on its statement yet.
    pub(super) fn archive_correction(
        &mut self,
        license: &Name,
        period: &BillingPeriod,
        correction: &Correction,
    ) {
        let Some(draft) = self.draft(license, period) else {
            return;
        };
        let meter = &correction.meter;
        let before = BilledSoFar::of(&draft.lines, meter, LedgerTime::NEVER);
        self.archive_amendment(Amendment {
            id: id_of(&self.meta.audit_head),
            time: correction.time,
            customer: draft.customer,
            license: draft.license,
            meter: meter.clone(),
            period: correction.period.clone(),
            statement: draft.period,
            change: Billable::of_correction(correction),
            before: Some(before),
        });
    }

    /// Archives the differences between a statement that is being closed and its records.
    pub(super) fn archive_differences(&mut self, statement: &Statement) {
        for line in &statement.lines {
            let (usage, late_for) = match line {
                Line::Usage(usage) => (usage, None),
                Line::Late { period, usage } => (usage, Some(period.clone())),
                _ => continue,
            };
            let key = TotalKey {
                statement: (statement.license.clone(), statement.period.start),
                late_for,
                meter: usage.meter.clone(),
            };
            let subtotals = by_time(&self.billing.subtotals, &key).into_iter();
            let mut recorded = subtotals.fold(Parts::default(), |sum, (_, it)| sum.plus(it.all));
            recorded.units = usage.units;
            let recorded = Billable::of_usage(&recorded.of_meter(&usage.meter));
            self.archive_amendment(Amendment {
                id: id_of(&key),
                time: self.meta.time,
                customer: statement.customer.clone(),
                license: key.statement.0,
                meter: key.meter,
                period: key
                    .late_for
                    .unwrap_or_else(|| statement.period.name.clone()),
                statement: statement.period.clone(),
                change: Billable::of_usage(usage).combine(recorded, i64::saturating_sub),
                before: None,
            });
        }
    }

    fn archive_amendment(&mut self, amendment: Amendment) {
        if self.follows(Rule::Amendments) && amendment.change != Billable::default() {
            self.append_to_archive(vec![ArchiveEntry::Amendment(amendment)]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> Name {
        Name::new(text).unwrap()
    }

    fn correction(time: u64, units: i64) -> Correction {
        Correction {
            period: name("2027-01"),
            meter: name("requests"),
            part: Part::Overage,
            units,
            reason: "a test".into(),
            by: name("admin"),
            time: LedgerTime(time),
        }
    }

    #[test]
    fn a_refund_can_take_what_came_later_but_not_what_earlier_refunds_need() {
        let usage = Parts {
            units: 1000,
            beyond: crate::ledger::accounts::division::Beyond {
                overage: 600,
                ..Default::default()
            },
        };
        let corrections = [correction(1, -200), correction(2, -500), correction(3, 30)];
        let mut lines = vec![Line::Usage(usage.of_meter(&name("requests")))];
        lines.push(Line::Usage(usage.of_meter(&name("tokens"))));
        lines.extend(corrections.iter().cloned().map(Line::Correction));
        for (correction, own) in corrections.iter().zip([600, 400]) {
            let refund = Amendment {
                id: String::new(),
                time: correction.time,
                customer: name("acme"),
                license: name("acme"),
                meter: name("requests"),
                period: name("2027-01"),
                statement: BillingPeriod {
                    name: name("2027-02"),
                    start: LedgerTime(0),
                    end: LedgerTime(10),
                    time_zone: "UTC".into(),
                },
                change: Billable::of_correction(correction),
                before: Some(BilledSoFar::default()),
            };
            assert!(refund.is_refund());
            let expected = BilledSoFar {
                own: Billable::new(400, own),
                added: Billable::new(0, 30),
            };
            assert_eq!(refund.refundable(&lines), expected);
        }
    }
}
