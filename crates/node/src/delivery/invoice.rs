//! Chooses the Stripe invoice for an entry, and the units that this invoice can price correctly.
//!
//! Stripe assigns an event to a period by its timestamp, and accepts it without billing it once that
//! period's invoice is final. Tollgate cannot see the subscription, and assumes that it is set up as
//! `docs/guides/billing-systems.md` describes.

use super::HOUR_MS;
use super::entry::{EntrySource, SinkEntry, select};
use tollgate_core::base::time::LedgerTime;
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::billing::periods::BillingPeriod;
use tollgate_core::model::account::Name;
use tollgate_core::model::catalog::LicenseStatus;
use tollgate_core::protocol::delivery::SentUnits;
use tollgate_core::protocol::rules::Rule;

const DAY_MS: u64 = 24 * HOUR_MS;
/// Stripe accepts no timestamp that is older than this.
const AGE_MAX_MS: u64 = 35 * DAY_MS;
/// The time that is left for sending a round, and for Stripe to process it.
const MARGIN_MS: u64 = 5 * 60_000;
/// The most that daylight saving time moves a clock.
const SUMMER_SHIFT_MAX_MS: u64 = 2 * HOUR_MS;

/// The invoice that corresponds to an entry's statement.
#[derive(Clone, Copy)]
pub(super) struct Invoice {
    /// The start of the period, or the creation of the license if that is later.
    start: LedgerTime,
    /// When Stripe renews the subscription.
    end: LedgerTime,
    /// From this time on, an event may miss the invoice.
    deadline: LedgerTime,
    send: SentUnits,
    /// True if the price has a free tier for the included units.
    is_tiered: bool,
    /// True if the license is cancelled or has expired, so that no further invoice can be expected.
    is_last: bool,
}

/// How an entry gets onto an invoice.
pub(super) struct InvoiceLine {
    pub(super) time: LedgerTime,
    pub(super) units: i128,
    /// True if the units are overage that the price's free tier could absorb.
    pub(super) bypasses_tiers: bool,
    /// True if the invoice is not that of the entry's own period.
    pub(super) is_late: bool,
}

/// When Stripe renews a subscription for a period. Its anchor has one time of day in UTC,
/// which is the local midnight of summer, so it renews early in winter.
fn renewal(ledger: &Ledger, license: &Name, period: &BillingPeriod) -> LedgerTime {
    let end = period.end;
    // Periods with a billing anchor are in UTC. If later ones end at another time of day, the anchor has moved.
    if &*period.time_zone == "UTC" {
        return end;
    }
    let year = (1..6).filter_map(|step| ledger.period_at(license, end.plus_ms(step * 61 * DAY_MS)));
    let year = year.filter(|later| later.time_zone == period.time_zone);
    let shifts = year.map(|later| (end.0 % DAY_MS + DAY_MS - later.end.0 % DAY_MS) % DAY_MS);
    let shift = shifts.filter(|it| *it <= SUMMER_SHIFT_MAX_MS).max();
    LedgerTime(end.0.saturating_sub(shift.unwrap_or(0)))
}

/// From when on an event may miss an invoice. `ended_at` is when the license was cancelled or expired.
fn deadline(
    version: u32,
    renewal: LedgerTime,
    ended_at: Option<LedgerTime>,
    grace_ms: u64,
) -> LedgerTime {
    // Until version 4 a sink cannot be told Stripe's grace period, so its records keep their dates.
    if !Rule::InvoiceDeadlines.applies_at(version) {
        return renewal.plus_ms(AGE_MAX_MS - MARGIN_MS);
    }
    // The subscription may end with its license, once the hour of the last usage has been sealed.
    let end = ended_at.map_or(renewal, |at| at.plus_ms(HOUR_MS).min(renewal));
    end.plus_ms(grace_ms.saturating_sub(MARGIN_MS))
}

impl Invoice {
    /// Returns `None` if the ledger no longer knows the period of the entry's statement.
    pub(super) fn of(
        ledger: &Ledger,
        entry: &SinkEntry,
        send: SentUnits,
        grace_ms: u64,
        now: LedgerTime,
    ) -> Option<Self> {
        let (catalog, license) = (ledger.catalog(), &entry.license);
        let period = match &entry.source {
            EntrySource::Usage(it) => {
                ledger.period_named(license, &Name::new(it.statement.as_ref()?).ok()?)?
            }
            // The period may have been ended early since the amendment was made.
            EntrySource::Amendment(it) => ledger
                .period_at(license, it.statement.start)
                .filter(|period| period.name == it.statement.name)
                .unwrap_or_else(|| it.statement.clone()),
        };
        let end = renewal(ledger, license, &period);
        let record = catalog.license_record(license.as_str());
        let is_cancelled = catalog.license(license.as_str())?.status == LicenseStatus::Cancelled;
        let cancelled_at = is_cancelled.then(|| record.stopped_at.unwrap_or(end));
        let ended_at = cancelled_at
            .into_iter()
            .chain(record.terms.expires.filter(|at| *at <= now))
            .min();
        let has_tiers = |time| catalog.bills_overage(license, &entry.meter, time);
        Some(Self {
            start: period.start.max(catalog.created_at(license)),
            end,
            deadline: deadline(ledger.cluster_version(), end, ended_at, grace_ms),
            send,
            is_tiered: send == SentUnits::Billable && (has_tiers(entry.time) || has_tiers(now)),
            is_last: ended_at.is_some(),
        })
    }

    /// Puts an entry onto this invoice or the one that is running now, or says why neither can take it.
    pub(super) fn line(
        &self,
        entry: &SinkEntry,
        now: LedgerTime,
    ) -> Result<InvoiceLine, &'static str> {
        let is_final = self.deadline <= now;
        let is_late = is_final || entry.is_of_closed_period;
        let (before, is_divided) = match &entry.source {
            EntrySource::Usage(it) => (None, it.segment.is_some()),
            EntrySource::Amendment(it) => (it.before, it.before.is_some()),
        };
        // Included units cost nothing, and must not use up a free tier that did not include them.
        let is_outside_tiers = self.is_tiered && (is_late || before.is_some());
        if is_outside_tiers && !is_divided {
            return Err(
                "its invoice is final, and only the statement says which of these units are owed. \
                Compare the two, and settle the difference separately",
            );
        }
        let units = entry.units(if is_outside_tiers {
            SentUnits::Overage
        } else {
            self.send
        });
        // Stripe bills no negative total, and taking units out of a free tier refunds nothing.
        let can_take_off = !is_final
            && match before {
                Some(it) if self.is_tiered => i128::from(it.own.overage) >= -units,
                Some(it) => select(it.own, self.send) + select(it.added, self.send) >= -units,
                None => !is_late,
            };
        if units < 0 && !can_take_off {
            return Err(
                "no open invoice has that many units to take off. Retry when this period's invoice has \
                them, or issue a credit note in Stripe",
            );
        }
        if units > 0 && is_late && self.is_last {
            return Err(
                "it missed its invoice and the license is cancelled or expired, so invoice it separately",
            );
        }
        if units > 0 && now.since_ms(self.end) > AGE_MAX_MS {
            return Err("its period ended more than 35 days ago, so invoice it separately");
        }
        let is_tier_full = !is_final && before.is_some_and(|it| it.own.overage > 0);
        let time = if is_final {
            now
        } else {
            let wanted = if is_late { now } else { entry.time };
            let oldest = LedgerTime(now.0.saturating_sub(AGE_MAX_MS - MARGIN_MS));
            let last_second = LedgerTime(self.end.0.saturating_sub(1000));
            // After an early close, the period of the next statement has not begun yet.
            wanted
                .min(last_second)
                .max(self.start)
                .max(oldest)
                .min(now.plus_ms(MARGIN_MS / 2))
        };
        Ok(InvoiceLine {
            time,
            units,
            bypasses_tiers: is_outside_tiers && units > 0 && !is_tier_full,
            is_late,
        })
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use serde_json::{Value, json};

    /// An invoice for the hours 0 to 720, which stays open until hour 722.
    pub(in crate::delivery) const TIERED: Invoice = Invoice {
        start: LedgerTime(0),
        end: LedgerTime(720 * HOUR_MS),
        deadline: LedgerTime(722 * HOUR_MS),
        send: SentUnits::Billable,
        is_tiered: true,
        is_last: false,
    };

    fn entry(kind: &str, changes: &[Value]) -> SinkEntry {
        let mut fields = json!({
            "id": "u1", "time": HOUR_MS, "customer": "c", "license": "l", "meter": "requests",
            "period": "own",
        });
        for (field, value) in changes.iter().flat_map(|it| it.as_object().unwrap()) {
            fields[field] = value.clone();
        }
        SinkEntry::new(1, serde_json::from_value(json!({ kind: fields })).unwrap()).unwrap()
    }

    /// A record of hour 1 with 4 included units and 3 of overage.
    pub(in crate::delivery) fn record(changes: Value) -> SinkEntry {
        let fields = json!({
            "received": 0, "environment": "live", "key": "k", "units": 10, "statement": "own",
            "beyond": { "credits": 1, "grace": 2, "overage": 3 }, "terms": ["p", 1, "active"],
        });
        entry("usage", &[fields, changes])
    }

    /// An amendment of a statement with 100 included units. A correction knows its earlier overage.
    fn amendment([included, overage]: [i64; 2], overage_before: Option<i64>) -> SinkEntry {
        let parts = |included, overage| json!({ "included": included, "overage": overage });
        let fields = json!({
            "statement": { "name": "own", "start": 0, "end": TIERED.end, "time_zone": "UTC" },
            "change": parts(included, overage),
            "before": overage_before.map(|it| json!({ "own": parts(100, it), "added": parts(0, 0) })),
        });
        entry("amendment", &[fields])
    }

    #[test]
    fn the_deadline_follows_the_end_of_the_license_from_version_4_on() {
        let hour = |version, ended: Option<u64>| {
            let ended_at = ended.map(|hour| LedgerTime(hour * HOUR_MS));
            deadline(version, TIERED.end, ended_at, 3 * HOUR_MS)
                .plus_ms(MARGIN_MS)
                .hour()
        };
        assert_eq!(
            [None, Some(100), Some(800)].map(|it| hour(4, it)),
            [723, 104, 723]
        );
        assert_eq!(hour(3, None), 720 + 35 * 24);
    }

    #[test]
    fn a_record_is_dated_within_a_period_that_begins_and_ends_inside_an_hour() {
        let invoice = Invoice {
            start: LedgerTime(HOUR_MS + 2_227_000),
            end: LedgerTime(720 * HOUR_MS + 2_227_000),
            is_tiered: false,
            ..TIERED
        };
        let (last_hour, now) = (LedgerTime(720 * HOUR_MS), LedgerTime(721 * HOUR_MS));
        for (changes, expected) in [
            (json!({ "time": HOUR_MS }), invoice.start),
            (json!({ "time": last_hour }), last_hour),
            (
                json!({ "period": "earlier" }),
                LedgerTime(invoice.end.0 - 1000),
            ),
        ] {
            assert_eq!(invoice.line(&record(changes), now).unwrap().time, expected);
        }
    }

    #[test]
    fn an_entry_goes_where_its_price_is_right_or_is_set_aside() {
        let flat = Invoice {
            is_tiered: false,
            ..TIERED
        };
        let last = Invoice {
            is_last: true,
            ..flat
        };
        let plain = || record(json!({}));
        let undivided = || record(json!({ "beyond": null }));
        let of_closed = || record(json!({ "period": "earlier" }));
        for (invoice, entry, hour, expected) in [
            (TIERED, plain(), 721, "7 at 1."),
            (
                TIERED,
                record(json!({ "time": TIERED.end })),
                721,
                "7 at 719.",
            ),
            (TIERED, plain(), 722, "3 at 722 apart."),
            (TIERED, of_closed(), 30, "3 at 30 apart."),
            (TIERED, record(json!({ "beyond": {} })), 722, "0 at 722."),
            (flat, plain(), 722, "7 at 722."),
            (flat, plain(), 721 + 35 * 24, "35 days"),
            (last, plain(), 721, "7 at 1."),
            (last, plain(), 722, "cancelled"),
            (TIERED, undivided(), 721, "10 at 1."),
            (TIERED, undivided(), 722, "only the statement"),
            (TIERED, amendment([-6, 3], None), 721, "-3 at 1."),
            (TIERED, amendment([-6, 3], None), 722, "only the statement"),
            (TIERED, amendment([0, 5], Some(1)), 2, "5 at 1."),
            (TIERED, amendment([0, 5], Some(0)), 2, "5 at 1 apart."),
            (TIERED, amendment([5, 0], Some(1)), 2, "0 at 1."),
            (TIERED, amendment([0, -5], Some(5)), 2, "-5 at 1."),
            (TIERED, amendment([0, -5], Some(4)), 2, "credit note"),
            (TIERED, amendment([0, -5], Some(5)), 722, "credit note"),
            (flat, amendment([0, -5], Some(0)), 2, "-5 at 1."),
        ] {
            match invoice.line(&entry, LedgerTime(hour * HOUR_MS)) {
                Ok(it) => {
                    let apart = if it.bypasses_tiers { " apart" } else { "" };
                    assert_eq!(
                        format!("{} at {}{apart}.", it.units, it.time.hour()),
                        expected
                    );
                }
                Err(why) => assert!(why.contains(expected), "{expected}: {why}"),
            }
        }
    }
}
