//! Divides a billing period into [`Segment`]s, and counts the seats that were taken in each.

use super::periods::{BillingPeriod, earliest_start};
use super::{BillingLayer, DAY_MS, by_time};
use crate::base::tagged::is_default;
use crate::base::time::LedgerTime;
use crate::catalog::history::{AsOf, HISTORY_MS, Subscription};
use crate::model::account::{Environment, Name};
use crate::model::catalog::{License, LicenseStatus};
use crate::planted::planted;
use crate::protocol::rules::Rule;
use serde::{Deserialize, Serialize};

/// A span of a period in which the license had one version of a plan and one status. From cluster
/// version 5 on, no segment covers a time at which the license had ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    /// Its first moment.
    pub from: LedgerTime,
    /// The first moment after it.
    pub to: LedgerTime,
    /// The plan.
    pub plan: Name,
    /// The plan's version.
    pub plan_version: u32,
    /// The license's status.
    pub status: LicenseStatus,
    /// The most live seats that were taken at one time.
    pub seats: u32,
    /// The most seats that the license had, whether or not they were taken. This needs cluster
    /// version 5.
    #[serde(default, skip_serializing_if = "is_default")]
    pub seats_bought: Option<u32>,
}

/// The seats of a license from the start of a period, or from a change of the license, until the next
/// such moment. A span in which the number of seats stayed the same has no record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SeatPeak {
    /// The seats that were taken before the span.
    pub before: u32,
    /// The most that were taken in it.
    pub most: u32,
}

impl BillingLayer {
    /// The states of a license within a period, newest first.
    fn subscriptions(
        &self,
        license: &Name,
        period: &BillingPeriod,
    ) -> impl Iterator<Item = Subscription> {
        let before = |end: LedgerTime| {
            let last = (end > period.start).then(|| LedgerTime(end.0.saturating_sub(1)))?;
            self.catalog.subscription(license, AsOf::time(last))
        };
        std::iter::successors(before(period.end), move |later| before(later.since))
    }

    /// The periods that have begun, whose names begin with `name` and in which a license could be used.
    /// They need not have had usage. The oldest comes first.
    #[must_use]
    pub fn periods_in_use(&self, license: &Name, name: &Name) -> Vec<BillingPeriod> {
        let first = earliest_start(name.as_str());
        // The month begins within four days of `first`.
        let last = first.plus_ms(35 * DAY_MS).min(self.time());
        let next = |it: &BillingPeriod| self.period_at(license, it.end);
        std::iter::successors(self.period_at(license, first), next)
            .take_while(|it| it.start <= last)
            .filter(|it| it.name.as_str().starts_with(name.as_str()))
            .filter(|period| self.subscriptions(license, period).any(|it| it.allows_use))
            .collect()
    }

    /// Notes that the cluster has just reached version 4. It is not known when its licenses were created.
    pub(in crate::ledger) fn begin_history(&mut self) {
        if self.catalog.licenses().next().is_some() {
            let now = self.time();
            self.billing
                .update_head(|head| head.history_from = Some(now));
        }
    }

    /// The time from which a period without a statement is known to have had no usage, and from which
    /// the catalog's history is kept.
    #[must_use]
    pub fn empty_periods_known_from(&self) -> LedgerTime {
        let retention_ms = self
            .billing_settings()
            .retention_days
            .saturating_mul(DAY_MS);
        let kept_from = LedgerTime(self.time().0.saturating_sub(retention_ms.min(HISTORY_MS)));
        let began = self.billing.head().history_from;
        began.map_or(kept_from, |at| {
            earliest_start(&at.to_string()).max(kept_from)
        })
    }

    /// The segments of a period, oldest first. There are none below cluster version 4.
    pub(super) fn segments(&self, license: &License, period: &BillingPeriod) -> Vec<Segment> {
        let mut segments: Vec<Segment> = Vec::new();
        if !self.follows(Rule::CatalogHistory) {
            return segments;
        }
        let mut changed_at = period.end;
        for state in self.subscriptions(&license.id, period) {
            let from = state.since.max(period.start);
            let mut ends = state.ends.filter(|_| self.follows(Rule::LicenseEnds));
            planted!(segment_outlasts_its_license, {
                ends = None;
            });
            let to =
                std::mem::replace(&mut changed_at, from).min(ends.unwrap_or(LedgerTime::NEVER));
            if to <= from {
                continue;
            }
            // The seats that a smaller plan has removed were never taken under it.
            let seats = self.most_seats(&license.id, from, to).min(state.seats);
            let seats_bought = self.follows(Rule::StatementTerms).then_some(state.seats);
            let former = state
                .unrecorded_plan
                .and_then(|(id, version)| self.catalog.plan_of(&id, version));
            let (plan, plan_version) = former.map_or((state.plan, state.version), |it| {
                (it.id.clone(), it.version)
            });
            let mut status = state.status;
            planted!(status_change_begins_no_segment, {
                status = segments.last().map_or(status, |later| later.status);
            });
            match segments.last_mut() {
                Some(it)
                    if it.from == to
                        && (&it.plan, it.plan_version, it.status)
                            == (&plan, plan_version, status) =>
                {
                    (it.from, it.seats) = (from, it.seats.max(seats));
                    it.seats_bought = it.seats_bought.max(seats_bought);
                }
                _ => segments.push(Segment {
                    from,
                    to,
                    plan,
                    plan_version,
                    status,
                    seats,
                    seats_bought,
                }),
            }
        }
        segments.reverse();
        segments
    }

    /// The plan that the statement of a period names if it has no segments.
    pub(super) fn plan_without_segments(&self, license: &License, period: &BillingPeriod) -> Name {
        let last = self.subscriptions(&license.id, period).next();
        let last = last.filter(|_| self.follows(Rule::LicenseEnds));
        last.map_or_else(|| license.plan.clone(), |it| it.plan)
    }

    /// The most seats that were taken in a span without a change of the license.
    fn most_seats(&self, id: &Name, from: LedgerTime, to: LedgerTime) -> u32 {
        let mut peaks = by_time(&self.billing.seat_peaks, id);
        peaks.retain(|(at, _)| *at >= from);
        let first = peaks
            .first()
            .map_or(self.seats_in_use(id, Environment::Live), |(_, it)| {
                it.before
            });
        let within = peaks.iter().filter(|(at, _)| *at < to);
        within.map(|(_, it)| it.most).fold(first, u32::max)
    }

    /// Records the seats that the last command has taken or freed.
    pub(in crate::ledger) fn note_seat_peaks(&mut self) {
        let now = self.time();
        for (license, before) in std::mem::take(&mut self.seats.changed) {
            let taken = self.seats_in_use(&license, Environment::Live);
            if taken == before || !self.follows(Rule::CatalogHistory) {
                continue;
            }
            let state = self.catalog.subscription(&license, AsOf::time(now));
            let Some((state, period)) = state.zip(self.period_at(&license, now)) else {
                continue;
            };
            let (peaks, key) = (
                &mut self.billing.seat_peaks,
                (license, state.since.max(period.start)),
            );
            if peaks
                .update(&key, |it| it.most = it.most.max(taken))
                .is_none()
            {
                for (at, _) in by_time(peaks, &key.0) {
                    if now.since_ms(at) > HISTORY_MS {
                        peaks.remove(&(key.0.clone(), at));
                    }
                }
                peaks.put(
                    key,
                    SeatPeak {
                        before,
                        most: taken,
                    },
                );
            }
        }
    }
}
