//! Moves callers to new accounts when a window ends.
//!
//! No message is needed at a boundary, because the edge has each caller's calendar and a lower
//! bound of ledger time from keepalives. In the last minute of a window, the driver opens the next
//! accounts of active callers ([`Callers::prepare`]), and their checks switch over by themselves.
//! Other callers are moved by a timer or when a check needs them. Unused units expire with their
//! window.

use super::registry::Origin;
use super::{Callers, Context};
use crate::api::Reason;
use crate::base::planted;
use crate::cache::Denial;
use crate::driver::{DriverReply, Wake};
use crate::principal::credential::Hash;
use crate::principal::{CachedPrincipal, Caller, Parts};

use std::sync::Arc;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::ledger::accounts::windows::EARLY_MS;
use tollgate_core::model::terms::Ending;

/// A caller's next windows, which have not begun yet.
pub(super) struct Prepared {
    pub(super) caller: Arc<Caller>,
    pub(super) parts: Parts,
}

/// The most callers that are moved or prepared in one step of the driver.
const ROLLS_MAX: usize = 512;
/// A caller that is unused for this long gets no units in advance.
const ACTIVE_MS: u64 = 60_000;
/// Requests for the next window are spread over this part of the last minute, which leaves time for
/// retries.
const SPREAD_MS: u64 = EARLY_MS * 3 / 4;
/// This long before a window begins, the request is repeated with the current demand.
const LAST_LOOK_MS: u64 = 1500;

impl Callers {
    /// Schedules the preparation of the windows that follow those which end at `ends_at`.
    pub(super) fn schedule_windows(&mut self, hash: Hash, ends_at: LedgerTime) {
        let mut lead_ms = EARLY_MS - hash.spread(SPREAD_MS);
        planted!(next_window_without_the_early_bound, {
            lead_ms = u64::MAX;
        });
        let early = LedgerTime(ends_at.0.saturating_sub(lead_ms));
        let is_endless = ends_at == LedgerTime::NEVER;
        (self.registry).set_due(hash, if is_endless { ends_at } else { early });
    }

    /// Handles a check that found its window over.
    pub(in crate::driver) fn roll_for(
        &mut self,
        cx: &mut Context<'_>,
        hash: Hash,
        wake: Option<Wake>,
    ) {
        self.roll(cx, hash);
        self.replies.push(wake, DriverReply::LookAgain);
    }

    /// Handles the callers whose windows end now or soon.
    pub(in crate::driver) fn roll_due(&mut self, cx: &mut Context<'_>) {
        let time = cx.catalog.ledger_time(cx.now);
        for _ in 0..ROLLS_MAX {
            let Some(hash) = self.registry.next_due(time) else {
                return;
            };
            let Some((caller, used_at)) = self.registry.caller(hash) else {
                unreachable!("only known principals are due");
            };
            let (caller, ends_at) = (caller.clone(), caller.ends_at());
            if time >= ends_at {
                self.roll(cx, hash);
                continue;
            }
            let last_look = LedgerTime(ends_at.0.saturating_sub(LAST_LOOK_MS));
            let due = if time < last_look { last_look } else { ends_at };
            self.registry.set_due(hash, due);
            if cx.now.since_ms(used_at) < ACTIVE_MS {
                self.prepare(cx, hash, &caller, (time, ends_at));
            }
        }
    }

    /// Opens the accounts of the window that begins at `ends_at`, and requests units for them.
    fn prepare(
        &mut self,
        cx: &mut Context<'_>,
        hash: Hash,
        caller: &Arc<Caller>,
        (time, ends_at): (LedgerTime, LedgerTime),
    ) {
        let next = caller.at(ends_at);
        // The meters get new cells too, so that they share a cache line with the new quotas.
        let prepared = self.registry.take_next(hash);
        let meters = prepared.map_or(Vec::new(), |prepared| prepared.parts.meters);
        let open = cx.rates.open_cells(cx.leases.lessee(), caller);
        let parts = Parts::gather(&next, &open, &meters);
        let start = cx.now.plus_ms(ends_at.since_ms(time));
        let meters = self.registry.meters(hash, caller);
        let same = Parts::gather(caller, &open, &meters);
        for ((before, _), next) in same.accounts.iter().zip(&parts.accounts) {
            if *before != next.0 {
                cx.leases.open_next(before, next, start);
            }
        }
        let following = CachedPrincipal::new(next.clone(), &parts, None);
        let principal = CachedPrincipal::new(caller.clone(), &same, Some(following));
        self.cache.admit(hash, principal);

        self.registry.set_next(
            hash,
            Prepared {
                caller: next,
                parts,
            },
        );
    }

    /// Moves a caller to the windows that contain the current ledger time.
    pub(super) fn roll(&mut self, cx: &mut Context<'_>, hash: Hash) {
        let time = cx.catalog.ledger_time(cx.now);
        let (Some((before, used_at)), Some(origin)) =
            (self.registry.caller(hash), self.registry.origin(hash))
        else {
            // The caller was removed in the meantime, and will be resolved again.
            return;
        };
        if time < before.ends_at() {
            // This is a duplicate request.
            return;
        }
        let (before, origin) = (before.clone(), origin.clone());
        if before.valid_until.is_some_and(|end| end <= time) {
            return self.end_caller(cx, hash, &origin, before.plan.tariff.terms().ending);
        }
        // If the prepared window has ended too, `install` retires it, since checks may have counted
        // there.
        let prepared = self.registry.take_next_for(hash, time);
        let Prepared { caller, parts } = prepared.unwrap_or_else(|| {
            let caller = before.at(time);
            let open = cx.rates.open_cells(cx.leases.lessee(), &caller);
            let parts = Parts::gather(&caller, &open, &[]);
            Prepared { caller, parts }
        });
        for account in &parts.accounts {
            cx.leases.open(cx.now, account, None);
        }
        self.install(cx, hash, caller, origin, parts);
        // A new window is not a use. Otherwise a caller with short windows would never become idle.
        self.registry.set_used_at(hash, used_at);
        for account in &before.accounts {
            if account.ends_at <= time {
                cx.leases.wake_all(&account.id);
            }
        }
    }

    /// Denies a credential whose secret, key or license has ended, as a node would. This applies to
    /// its subjects too.
    fn end_caller(&mut self, cx: &Context<'_>, hash: Hash, origin: &Origin, ending: Ending) {
        let credential = match origin {
            Origin::Presented(_) | Origin::Counter => hash,
            Origin::Within { of, .. } => *of,
        };
        let reason = match ending {
            Ending::SecretRotated => Reason::CredentialRevoked,
            Ending::KeyExpired => Reason::CredentialExpired,
            Ending::LicenseExpired => Reason::LicenseExpired,
            Ending::PastDue => Reason::LicenseSuspended,
        };
        let mut denial = Denial::new(reason, cx.catalog.known().index);
        denial.caller = self.cache.owner(credential).map(Into::into);
        self.deny(credential, denial);
        self.forget(hash);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{CheckRequest, Cost};
    use crate::cache::MissKind;
    use crate::driver::testing::driver;
    use crate::principal::Usage;
    use crate::principal::testing::{OWN, info};
    use tollgate_core::base::ids::Slot;
    use tollgate_core::base::time::Mono;
    use tollgate_core::model::account::{Environment, WindowId};
    use tollgate_core::model::calendar::Calendar;
    use tollgate_core::model::credential::{RANDOM_BYTES, compose};
    use tollgate_core::model::principal::Principal as PrincipalInfo;
    use tollgate_core::model::window::Window;
    use tollgate_core::quota::lessee::LesseeCell as _;

    const DAY_MS: u64 = 86_400_000;
    const TODAY: LedgerTime = LedgerTime(20_000 * DAY_MS);

    /// A caller with one daily quota.
    fn caller_of_today() -> PrincipalInfo {
        let mut today = info("k1", &[(OWN, "requests")]);
        let limit = &mut today.limits[0];
        limit.account = limit
            .account
            .in_window(WindowId::starting(Window::Day, TODAY));
        limit.calendar = Some(Calendar::default());
        today
    }

    #[test]
    fn a_secret_that_was_replaced_is_refused_from_the_moment_it_ends() {
        let now = Mono(10);
        let mut driver = driver(now, 600_000);
        let mut caller = info("k1", &[(OWN, "requests")]);
        caller.valid_until = Some(LedgerTime(TODAY.0 + 5000));
        let credential = compose(Environment::Live, Slot::of("acme"), &[7; RANDOM_BYTES]).text;
        let hash = driver.cache.hash(&credential);
        driver.catalog.hear_time(now, TODAY);
        driver.add(now, hash, &caller);
        let cell = driver.cell(&caller.limits[0].account);
        cell.unwrap().deposit(9);
        let cache = driver.cache.clone();
        let answer = |time| {
            cache.set_ledger_time(now, time);
            let answer = cache.check(now, &CheckRequest::new(&credential));
            (answer.outcome.reason, answer.miss)
        };
        let end = TODAY.0 + 5000;
        assert_eq!(answer(LedgerTime(end - 1)), (Reason::Ok, None));
        // No check is admitted before the driver has handled the expiry.
        let over = Some(MissKind::WindowEnded(hash));
        assert_eq!(answer(LedgerTime(end)), (Reason::Unavailable, over));
        driver.catalog.hear_time(now, LedgerTime(end));
        driver.with_callers(now, Callers::roll_due);
        let refused = (Reason::CredentialRevoked, None);
        assert_eq!(answer(LedgerTime(end)), refused);
    }

    #[test]
    fn an_open_account_gets_the_end_of_a_new_calendar() {
        let now = Mono(10);
        let mut driver = driver(now, 600_000);
        let (today, noon) = (caller_of_today(), TODAY.plus_ms(DAY_MS / 2));
        let mut short = today.clone();
        short.limits[0].calendar.as_mut().unwrap().anew = Some(noon);
        let hash = driver.cache.hash("k1");
        driver.catalog.hear_time(now, TODAY);
        driver.add(now, hash, &short);
        driver.add(now, hash, &today);
        let cell = driver.cell(&today.limits[0].account).unwrap();
        assert_eq!(cell.ends_at(), today.ends_at());
        cell.deposit(1);
        driver.cache.set_ledger_time(now, noon);
        let answer = driver.cache.check(now, &CheckRequest::new("k1"));
        assert!(answer.outcome.is_allowed());
    }

    #[test]
    fn an_unused_caller_stops_leasing_ahead_though_its_window_changes_every_minute() {
        let mut driver = driver(Mono(10), 600_000);
        let mut caller = caller_of_today();
        let minute = |count: u64| WindowId::starting(Window::Minute, TODAY.plus_ms(count * 60_000));
        let account = caller.limits[0].account.in_window(minute(0));
        caller.limits[0].account = account.clone();
        let hash = driver.cache.hash("k1");
        driver.catalog.hear_time(Mono(10), TODAY);
        driver.add(Mono(10), hash, &caller);
        let mut prepared = Vec::new();
        for second in 1..240 {
            let now = Mono(10 + second * 1000);
            let time = TODAY.plus_ms(second * 1000);
            driver.catalog.hear_time(now, time);
            driver.with_callers(now, Callers::roll_due);
            if second % 60 == 59 {
                let next = account.in_window(minute(second / 60 + 1));
                prepared.push(driver.cell(&next).is_some());
            }
        }
        // At the start of the second minute, the caller has been unused for a whole minute.
        assert_eq!(prepared, [true, false, false, false]);
    }

    #[test]
    fn use_of_a_prepared_window_is_counted_though_the_machine_slept_to_its_end() {
        let now = Mono(10);
        let mut driver = driver(now, 600_000);
        let today = caller_of_today();
        let hash = driver.cache.hash("k1");
        driver.catalog.hear_time(now, TODAY);
        let caller = driver.add(now, hash, &today);
        driver.with_callers(now, |it, cx| {
            it.prepare(cx, hash, &caller, (TODAY, today.ends_at()));
        });

        let tomorrow = today.at(today.ends_at());
        let cell = driver.cell(&tomorrow.limits[0].account);
        cell.unwrap().deposit(1);
        driver.cache.set_ledger_time(now, today.ends_at());
        assert!(
            driver
                .cache
                .check(now, &CheckRequest::new("k1"))
                .outcome
                .is_allowed()
        );

        let awake = LedgerTime(TODAY.0 + 2 * DAY_MS);
        driver.catalog.hear_time(now, awake);
        driver.with_callers(now, |it, cx| it.roll(cx, hash));
        assert!(driver.callers.registry.caller(hash).unwrap().0.ends_at() > awake);
        let mut counted = 0;
        let collect = |_: &Caller, line: &Usage| counted += line.units;
        driver
            .callers
            .registry
            .collect(now, &driver.cache.counts, collect);
        assert_eq!(counted, 1);
    }

    #[test]
    fn the_account_of_a_window_that_is_over_stays_until_its_use_is_with_the_reporter() {
        let now = Mono(10);
        let mut driver = driver(now, 600_000);
        driver.begin_reporting();
        let today = caller_of_today();
        let account = &today.limits[0].account;
        let hash = driver.cache.hash("k1");
        driver.catalog.hear_time(now, TODAY);
        driver.add(now, hash, &today);
        driver.cell(account).unwrap().deposit(9);
        // The day's last check comes after a pass has collected usage, and before it closes
        // accounts.
        driver.collect(now);
        let check = CheckRequest::new("k1").with_cost(Cost::new(2).unwrap());
        assert!(driver.cache.check(now, &check).outcome.is_allowed());
        driver.catalog.hear_time(now, today.ends_at());
        driver.with_callers(now, Callers::roll_due);
        driver.let_go(now);
        let cell = driver.cell(account).expect("its use is in no report");
        assert!(cell.is_unshared(), "nothing else keeps it");

        driver.collect(now);
        driver.let_go(now);
        assert!(driver.cell(account).is_none());
        assert_eq!(driver.reports.reporter().unwrap().unsettled(account), 2);
    }
}
