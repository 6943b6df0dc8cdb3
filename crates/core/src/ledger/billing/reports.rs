//! Posts a usage report to the accounts, the usage records and the statements.
//!
//! This is the only way by which reported units reach billing. The layer below counts each line and
//! returns what billing needs to know about it.

use super::parts::Parts;
use super::periods::BillingPeriod;
use super::{BillingLayer, upsert};
use crate::base::ids::{Revision, SessionId};
use crate::base::time::LedgerTime;
use crate::catalog::calendars::CalendarOwner;
use crate::catalog::history::{AsOf, Subscription};
use crate::ledger::accounts::division::{Admitted, Beyond, Counted};
use crate::model::account::{AccountId, Environment, Name};
use crate::model::catalog::LicenseStatus;
use crate::model::limiter::LIMITER;
use crate::model::window::Window;
use crate::planted::planted;
use crate::protocol::command::{Report, ReportReply, SpentLine, UsageLine};
use crate::protocol::report_date::{ReportDate, UsageItem};
use crate::protocol::rules::Rule;
use std::borrow::Cow;

/// Within this time, a connected edge has heard of a new period and has collected its earlier usage.
const CUT_HEARD_MS: u64 = 5000;

impl BillingLayer {
    /// Applies a report. `date` is when its usage happened, if the edge said so.
    pub(in crate::ledger) fn report(
        &mut self,
        report: &Report,
        date: Option<&ReportDate>,
    ) -> ReportReply {
        if let Err(reply) = self.accept_report(report) {
            return reply;
        }
        let has_items = date.filter(|_| self.follows(Rule::UsageItems));
        if let Some(items) = has_items.and_then(|date| date.items_of(report)) {
            for item in &items {
                planted!(missed_change_outlasts_its_period, {
                    self.post_item(report.session, item, LedgerTime(0));
                    continue;
                });
                self.post_reported(report.session, item);
            }
        } else {
            let happened = self.booking_time(date.map(|date| date.happened));
            self.post_lines(report.session, &report.spent, &report.usage, happened);
        }
        ReportReply::Settled {
            last_seq: report.seq,
        }
    }

    /// Posts an item of an edge, which may have missed a change. Its terms still end with their period.
    fn post_reported(&mut self, session: SessionId, item: &UsageItem) {
        let (license, mut item) = (&item.usage.license, Cow::Borrowed(item));
        let admitted = self.booking_time(Some(item.admitted));
        let mut period = self.period_at(license, admitted);
        let start = period.as_ref().map_or(LedgerTime(0), |it| it.start);
        let last = self.end_before(license, period.as_ref());
        if let Some(last) = last.or_else(|| self.before_cut(&item, admitted, start)) {
            item.to_mut().admitted = last;
            period = self.period_at(license, last);
        }
        self.post_item(session, &item, period.map_or(LedgerTime(0), |it| it.start));
    }

    /// The last moment at which a license could be used before a period, if it could not be used in that
    /// period. An edge that missed the license's end has admitted usage, and the period gets no statement for it.
    fn end_before(&self, license: &Name, period: Option<&BillingPeriod>) -> Option<LedgerTime> {
        let period = period.filter(|_| self.follows(Rule::LicenseEnds))?;
        let latest = LedgerTime(period.end.0.saturating_sub(1)).min(self.time().max(period.start));
        Some(self.catalog.last_in_use(license, latest)).filter(|last| *last < period.start)
    }

    /// The last moment before `start`, if a period was begun at once then and an item belongs to the one
    /// before it. Edges date usage when they collect it, which can be after the change.
    fn before_cut(
        &self,
        item: &UsageItem,
        admitted: LedgerTime,
        start: LedgerTime,
    ) -> Option<LedgerTime> {
        if admitted.since_ms(start) >= CUT_HEARD_MS {
            return None;
        }
        let license = self.catalog.license(item.usage.license.as_str())?;
        let (revision, time) = (item.revision, LedgerTime(0));
        let known = self
            .catalog
            .subscription(&license.id, AsOf { revision, time })?;
        let is_cut = self
            .catalog
            .timeline(CalendarOwner::License(license))
            .was_cut_at(start);
        (is_cut && known.since < start).then(|| LedgerTime(start.0.saturating_sub(1)))
    }

    /// Posts lines of which it is not known which belong together.
    pub(super) fn post_lines(
        &mut self,
        session: SessionId,
        spent: &[SpentLine],
        usage: &[UsageLine],
        happened: LedgerTime,
    ) {
        for line in spent {
            if let Some(beyond) = self.settle(session, line) {
                self.note_beyond_quota(&line.account, beyond);
            }
        }
        for line in usage {
            let happened = happened.max(self.catalog.created_at(&line.license));
            let period = self.period_at(&line.license, happened);
            let last = self.end_before(&line.license, period.as_ref());
            let happened = last.unwrap_or(happened);
            let state = self.follows(Rule::CatalogHistory).then(|| {
                self.catalog
                    .subscription(&line.license, AsOf::time(happened))
            });
            self.post_usage(session, line, happened, (state.flatten(), None));
        }
    }

    /// Settles and bills an item under the catalog of its revision, with all changes up to `time`.
    pub(super) fn post_item(&mut self, session: SessionId, item: &UsageItem, time: LedgerTime) {
        let (line, revision) = (&item.usage, item.revision);
        let mut as_of = AsOf { revision, time };
        let mut happened = self.booking_time(Some(item.admitted));
        planted!(usage_billed_under_the_newest_terms, {
            as_of.time = self.time();
        });
        planted!(usage_booked_when_it_arrives, {
            happened = self.time();
        });
        let license = self.catalog.license(line.license.as_str());
        let Some((license, state)) = license.zip(self.catalog.subscription(&line.license, as_of))
        else {
            return self.post_lines(session, &item.spent, std::slice::from_ref(line), happened);
        };
        // An edge's clock is a little behind, so it can learn of a change before that seems to happen.
        let happened = happened.max(state.since);
        let view = |as_of| self.catalog.as_of(license, Some(&line.key), as_of);
        let catalog = view(as_of);
        let quotas = item.spent.iter().map(|line| {
            let (terms, span) = match &catalog {
                Cow::Borrowed(_) => (self.terms_of(&line.account), None),
                Cow::Owned(past) => (past.quota_terms(&line.account), past.span(&line.account)),
            };
            // A change that the edge has missed may have ended the quota altogether.
            let at_edge = (revision != Revision::default()).then_some(AsOf {
                revision,
                time: LedgerTime(0),
            });
            let ended = terms
                .is_none()
                .then(|| view(at_edge?).quota_terms(&line.account))
                .flatten();
            let has_ended =
                ended.is_some() || self.was_cut_short(&line.account, state.since, happened);
            let terms = terms.or(ended);
            Counted {
                line,
                terms,
                has_ended,
                span,
            }
        });
        let own = (line.environment == Environment::Live).then_some((&line.license, &line.meter));
        let admitted = Admitted {
            quotas: quotas.collect(),
            credits: self.payers(
                (&*catalog, as_of),
                (license.customer.as_str(), own),
                &item.spent,
                happened,
            ),
            since: self.catalog.last_change(&license.customer, &catalog, as_of),
            is_trial: state.status == LicenseStatus::Trialing,
        };
        let beyond = self.divide(session, &admitted);
        self.post_usage(session, line, happened, (Some(state), Some(beyond)));
    }

    /// True if an edge has counted in a period or year whose end it had not heard of. Either a change of the
    /// license at `changed` ended it, or it is a year that a new anchor ended well before `happened`.
    fn was_cut_short(
        &self,
        account: &AccountId,
        changed: LedgerTime,
        happened: LedgerTime,
    ) -> bool {
        let row = self
            .account(account)
            .filter(|_| self.follows(Rule::Anchors));
        row.is_some_and(|row| match account.parts().window.window() {
            Window::BillingPeriod => row.ends_at == changed,
            Window::Year => {
                row.ends_at == changed || happened.since_ms(row.ends_at) >= CUT_HEARD_MS
            }
            _ => false,
        })
    }

    /// True for the usage of the plain rate limiter, which counts in its quota and nowhere else.
    fn is_limiter_usage(&self, line: &UsageLine) -> bool {
        line.key.as_str() == LIMITER && self.follows(Rule::Limiter)
    }

    /// Counts and bills a usage line. `state` is known from cluster version 4 on, and `beyond` for an item.
    fn post_usage(
        &mut self,
        session: SessionId,
        line: &UsageLine,
        happened: LedgerTime,
        (state, beyond): (Option<Subscription>, Option<Beyond>),
    ) {
        if self.is_limiter_usage(line) {
            return;
        }
        planted!(further_meters_billed_twice, {
            if line.meter.as_str() != crate::model::terms::REQUESTS {
                self.count_usage(session, line, happened);
            }
        });
        let units = line.units;
        if !self.count_usage(session, line, happened) || !self.has_billing() || units == 0 {
            return;
        }
        let booking = match line.environment {
            Environment::Live => self.book(&line.license, happened),
            Environment::Test => None,
        };
        let parts = booking.as_ref().and_then(|booking| {
            let key = booking.total_key(&line.meter);
            upsert(&mut self.billing.totals, &key, |sum| {
                *sum = sum.saturating_add(units);
            });
            let is_matched = beyond.is_none();
            let beyond = beyond.unwrap_or_else(|| self.assign_to_line(&key, units, happened));
            let (found, state) = (Parts { units, beyond }, state?);
            let parts = if state.status == LicenseStatus::Trialing {
                found.in_trial()
            } else {
                found
            };
            let from = state.since.max(booking.start);
            upsert(&mut self.billing.subtotals, &(key, from), |sum| {
                sum.all = sum.all.plus(parts);
                if is_matched {
                    sum.matched = sum.matched.plus(found);
                }
            });
            Some((from, parts))
        });
        self.add_unsealed(line, happened, booking, parts);
    }
}
