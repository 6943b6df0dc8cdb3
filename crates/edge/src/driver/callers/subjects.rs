//! Creates subjects: the principals of single users and addresses. They are derived from their
//! credential's caller without asking a node.
//!
//! A quiet subject that has only rates of its own is a [`Visitor`]. Its check gets a principal that is
//! in no table, and the next pass closes its rates.
//!
//! Any other subject is added to the cache. Its accounts are leased, reported, rolled over and returned
//! like any others. It is rebuilt when its credential's plan changes, and removed with its credential or
//! when it has turned quiet. At most [`SUBJECTS_MAX`] are kept. A removed subject's usage is kept until it
//! is reported. If no report can be sent and that many subjects have unreported usage, no new subject is added.

use super::registry::Origin;
use super::{Callers, Context};
use crate::driver::{DriverReply, Wake};
use crate::principal::credential::Hash;
use crate::principal::subject::{SUBJECTS_MAX, Visitor, VisitorSlot};
use crate::principal::{CachedPrincipal, Caller, Parts};
use std::sync::Arc;
use tollgate_core::base::ids::Units;
use tollgate_core::model::share::{HURRIED_SUBJECT_IDLE_MS, SUBJECT_IDLE_MS};
use tollgate_core::model::subject::Named;

/// The most subjects that are updated in one step of the driver.
const FOLLOWS_MAX: usize = 512;
/// The most subjects that one pass examines to find idle ones.
const TURNS_MAX: usize = 8192;
/// A subject that has leased units left is removed after this long without use. Returning them and
/// leasing them again costs two commits.
const LEASED_IDLE_MS: u64 = 60_000;

impl Callers {
    /// Gives a waiting check the principal of its user or address. The check then asks for what it lacks.
    pub(in crate::driver) fn visit(
        &mut self,
        cx: &mut Context<'_>,
        hash: Hash,
        (of, named): (Hash, Named),
        slot: &VisitorSlot,
        wake: Wake,
    ) {
        self.roll(cx, of);
        // Without a host, the credential was removed in the meantime, which the check will find out.
        if let Some(host) = self.cache.principal(of) {
            if !host.caller.plan.has_subject_holdings() && !self.frequent.note(cx.now, hash.place) {
                slot.get_or_init(|| self.visitor(cx, host, &named));
            } else if !self.keep(cx, hash, (of, named), false) {
                // Dropping `wake` tells the check that there is no answer.
                return;
            }
        }
        self.replies.push(wake, DriverReply::LookAgain);
    }

    fn visitor(
        &mut self,
        cx: &mut Context<'_>,
        host: Arc<CachedPrincipal>,
        named: &Named,
    ) -> Visitor {
        let caller = host.caller.for_subject(named);
        let open = cx.rates.open_cells(cx.leases.lessee(), &caller);
        let parts = Parts::of_visitor(&caller, &open, &host);
        cx.rates.open(cx.now, &parts.shares);
        self.registry.note_visitor();
        host.note_use();
        let principal = CachedPrincipal::new(caller, &parts, None);
        Visitor { host, principal }
    }

    /// Adds the principal of a user or address whose check cannot wait for its issuer, and requests
    /// units for it.
    pub(in crate::driver) fn add_subject(
        &mut self,
        cx: &mut Context<'_>,
        hash: Hash,
        within: (Hash, Named),
        cost: Units,
        wake: Option<Wake>,
    ) {
        // Dropping `wake` tells the check that there is no answer.
        if self.keep(cx, hash, within, true) {
            self.want_all(cx, hash, cost, wake);
        }
    }

    /// Adds a subject to the cache, unless it is there. Returns `false` if there is no room for its usage.
    fn keep(
        &mut self,
        cx: &mut Context<'_>,
        hash: Hash,
        (of, named): (Hash, Named),
        is_hurried: bool,
    ) -> bool {
        if self.registry.caller(hash).is_some() {
            return true;
        }
        if self.is_crowded(cx, of) {
            return false;
        }
        if self.registry.subjects() >= SUBJECTS_MAX
            && let Some(idlest) = self.registry.subject_to_forget(cx.now)
        {
            self.forget(idlest);
        }
        let origin = Origin::Within {
            of,
            named,
            is_hurried,
        };
        self.derive(cx, hash, origin);
        true
    }

    /// True if a new subject of this credential would add to too much usage that cannot be
    /// reported.
    fn is_crowded(&self, cx: &Context<'_>, of: Hash) -> bool {
        let reporter = cx.reports.reporter();
        let is_full = reporter.is_some_and(|r| r.stuck_callers() >= SUBJECTS_MAX);
        let has_accounts = |caller: &Caller| {
            let mut limits = caller.limits();
            limits.any(|(limit, account)| {
                limit.allowance.quota().is_some() && account.id.unnamed().is_some()
            })
        };
        is_full
            && self
                .registry
                .caller(of)
                .is_some_and(|(caller, _)| has_accounts(caller))
    }

    /// Builds a subject from its credential's caller. Returns `false` if the credential is unknown.
    fn derive(&mut self, cx: &mut Context<'_>, hash: Hash, origin: Origin) -> bool {
        let Origin::Within { of, named, .. } = &origin else {
            return false;
        };
        let Some((credential, _)) = self.registry.caller(*of) else {
            return false;
        };
        let caller = credential.for_subject(named);
        let time = cx.catalog.ledger_time(cx.now);
        let caller = if time >= caller.ends_at() {
            caller.at(time)
        } else {
            caller
        };
        self.set_up(cx, hash, caller, origin);
        true
    }

    /// Rebuilds the subjects of changed credentials, and removes those of removed credentials.
    pub(in crate::driver) fn follow_credentials(&mut self, cx: &mut Context<'_>) {
        for _ in 0..FOLLOWS_MAX {
            let Some(hash) = self.registry.next_to_follow() else {
                return;
            };
            let origin = self.registry.origin(hash).cloned();
            if origin.is_some_and(|origin| !self.derive(cx, hash, origin)) {
                self.forget(hash);
            }
        }
    }

    /// Removes the subjects that have turned quiet.
    pub(super) fn forget_idle_subjects(&mut self, cx: &Context<'_>) {
        for _ in 0..TURNS_MAX {
            let Some(hash) = self.registry.subject_due(cx.now) else {
                return;
            };
            if !self.is_worth_keeping(cx, hash) {
                self.forget(hash);
            }
        }
    }

    fn is_worth_keeping(&self, cx: &Context<'_>, hash: Hash) -> bool {
        let Some((caller, used_at)) = self.registry.caller(hash) else {
            return false;
        };
        // Checks that fail open bypass the usage cells, so their subjects look idle.
        if self.cache.fails_open_now(caller) {
            return true;
        }
        let idle_ms = cx.now.since_ms(used_at);
        let own = || (caller.plan.per_subject.indexes()).map(|at| &caller.accounts[at].id);
        let has_units = |id| (cx.leases.lessee().cell(id)).is_some_and(|it| it.quota().free() > 0);
        let is_hurried = matches!(
            self.registry.origin(hash),
            Some(Origin::Within {
                is_hurried: true,
                ..
            })
        );
        own().any(|id| cx.rates.sharer().is_busy_subject(id))
            || (is_hurried && idle_ms < HURRIED_SUBJECT_IDLE_MS)
            || (idle_ms < LEASED_IDLE_MS && own().any(has_units))
            // A refused subject is marked as used, and would otherwise ask its issuer again.
            || (caller.plan.has_subject_holdings()
                && (self.cache.take_use(hash) || idle_ms < SUBJECT_IDLE_MS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{CheckRequest, Reason};
    use crate::cache::{Attempt, MissKind, Operation};
    use crate::driver::Driver;
    use crate::driver::testing::driver;
    use crate::principal::testing::info;
    use tollgate_core::base::ids::{Boot, Epoch, NodeId, SessionId, Slot};
    use tollgate_core::base::time::Mono;
    use tollgate_core::model::account::AccountId;
    use tollgate_core::model::catalog::OnUnavailable;
    use tollgate_core::model::principal::Principal as PrincipalInfo;
    use tollgate_core::protocol::command::ReportReply;
    use tollgate_core::protocol::message::{Route, SessionAnswer};
    use tollgate_core::quota::lessee::LesseeCell;

    const SHARED: &str = "live/acme/-/customer/total/open";
    const EACH: &str = "live/acme/a/user=-/calls/open";
    const FLOOD: usize = 10 * SUBJECTS_MAX;
    const IDLE_MS: u64 = HURRIED_SUBJECT_IDLE_MS;
    const NOW: Mono = Mono(10);
    const MAX_STALE_MS: u64 = 600_000;

    fn check(driver: &Driver, request: &CheckRequest<'_>) -> Option<MissKind> {
        driver.cache.check(NOW, request).miss
    }

    fn passes_offline(driver: &Driver, now: Mono, request: &CheckRequest<'_>) -> bool {
        let (attempt, reason) = (Attempt::first(Operation::Check), Reason::Emergency);
        driver
            .cache
            .decide_offline(now, &(*request).into(), attempt, reason, |_, _| ())
            .is_some()
    }

    /// Adds a credential to the cache as if a node had resolved it.
    fn install(driver: &mut Driver, credential: &PrincipalInfo) -> Hash {
        let of = driver.cache.hash("k1");
        driver.add(NOW, of, credential);
        of
    }

    #[test]
    fn callers_whose_issuer_is_away_leave_nothing_behind() {
        let mut driver = driver(NOW, MAX_STALE_MS);
        let of = install(&mut driver, &info("k1", &[(EACH, "requests")]));
        let route = Route {
            slot: Slot::of("acme"),
            epoch: Epoch(1),
            owner: Some((NodeId(1), Boot(1))),
        };
        driver.leases.handle_routes(NOW, &[route]);
        for number in 0..FLOOD {
            let user = format!("u{number}");
            let request = CheckRequest::new("k1").by_user(&user);
            let Some(MissKind::Subject(hash)) = check(&driver, &request) else {
                panic!("{user} stands apart already")
            };
            driver.with_callers(NOW, |it, cx| {
                it.add_subject(cx, hash, (of, Named::new(request.user, None)), 1, None);
            });
            if number % 100 == 0 {
                driver.let_go(NOW);
            }
        }
        driver.let_go(NOW);
        // The margin is for the credential itself and for entries that were not swept yet.
        let accounts = driver.leases.lessee().cells().count();
        assert!(accounts <= SUBJECTS_MAX + 200, "{accounts} accounts");
    }

    #[test]
    fn who_goes_on_without_its_issuer_is_not_taken_for_idle() {
        let mut driver = driver(NOW, MAX_STALE_MS);
        let mut credential = info("k1", &[(EACH, "requests")]);
        credential.limits[0].on_unavailable = OnUnavailable::Allow;
        let of = install(&mut driver, &credential);
        let request = CheckRequest::new("k1").by_user("anna");
        let hash = driver
            .cache
            .missing_subject(NOW, &request.into(), Operation::Check)
            .unwrap();
        driver.with_callers(NOW, |it, cx| {
            it.add_subject(cx, hash, (of, Named::new(request.user, None)), 0, None);
        });
        for (minutes, is_silent) in [(1, true), (2, true), (3, false)] {
            driver.cache.set_silent(Slot::of("acme"), is_silent);
            driver.with_callers(NOW.plus_ms(minutes * IDLE_MS), Callers::remove_idle);
            assert_eq!(driver.cache.has(hash), is_silent);
        }
    }

    #[test]
    fn use_of_callers_in_an_outage_is_kept_of_as_many_as_have_room() {
        let mut driver = driver(NOW, MAX_STALE_MS);
        let mut credential = info("k1", &[(EACH, "requests")]);
        for limit in &mut credential.limits {
            limit.on_unavailable = OnUnavailable::Allow;
        }
        let of = install(&mut driver, &credential);
        driver.begin_reporting();
        let alone = NOW.plus_ms(MAX_STALE_MS + 1);
        let (mut admitted, mut later) = (0, alone);
        for number in 0..FLOOD {
            let user = format!("u{number}");
            let request = CheckRequest::new("k1").by_user(&user);
            let Some(hash) = driver
                .cache
                .missing_subject(alone, &request.into(), Operation::Check)
            else {
                panic!("{user} stands apart already")
            };
            driver.with_callers(alone, |it, cx| {
                it.add_subject(cx, hash, (of, Named::new(request.user, None)), 0, None);
            });
            admitted += u64::from(passes_offline(&driver, alone, &request));
            if number % 100 == 0 {
                // A second later.
                later = later.plus_ms(1000);
                driver.collect(later);
                driver.let_go(later);
                driver.reports.pump(later, false, &mut driver.links);
            }
        }
        driver.collect(later);
        let mut reporter = driver.reports.reporter().unwrap().clone();
        let kept = reporter.stuck_callers();
        assert!(
            (SUBJECTS_MAX..SUBJECTS_MAX + 200).contains(&kept),
            "{kept} accounts"
        );
        // The cluster is back: whatever was admitted is reported.
        let mut reported = 0;
        while !reporter.is_settled() {
            reporter.seal();
            while let Some(report) = reporter.poll_send(later) {
                reported += report.spent.iter().map(|line| line.unleased).sum::<Units>();
            }
            let reply = ReportReply::Settled {
                last_seq: reporter.last_seq(),
            };
            let (session, boot) = (SessionId(3), Boot(4));
            let answer = SessionAnswer {
                session,
                boot,
                reply,
            };
            reporter.handle_answer(&answer);
            driver.reports.pump(later, true, &mut driver.links);
            assert!(driver.reports.handle_answer(&answer).is_none());
        }
        assert_eq!(reported, admitted);
        let request = CheckRequest::new("k1").by_user("late");
        let hash = driver
            .cache
            .missing_subject(alone, &request.into(), Operation::Check)
            .unwrap();
        driver.with_callers(alone, |it, cx| {
            it.add_subject(cx, hash, (of, Named::new(request.user, None)), 0, None);
        });
        assert!(
            passes_offline(&driver, alone, &request),
            "there is room again"
        );
    }

    #[test]
    fn a_flood_of_callers_puts_out_no_credential_and_loses_no_use() {
        let mut driver = driver(NOW, MAX_STALE_MS);
        let of = install(
            &mut driver,
            &info("k1", &[(SHARED, "requests"), (EACH, "requests")]),
        );
        let deposit = |driver: &Driver, account: &str| {
            let account = AccountId::parse(account).unwrap();
            driver.cell(&account).unwrap().deposit(1);
        };
        let mut used = 0;
        for number in 0..FLOOD {
            let user = format!("u{number}");
            let request = CheckRequest::new("k1").by_user(&user);
            let Some(MissKind::Subject(hash)) = check(&driver, &request) else {
                panic!("{user} stands apart already")
            };
            driver.with_callers(NOW, |it, cx| {
                it.add_subject(cx, hash, (of, Named::new(request.user, None)), 1, None);
            });
            if number % 100 == 0 {
                deposit(&driver, SHARED);
                deposit(&driver, &format!("live/acme/a/user={user}/calls/open"));
                assert_eq!(check(&driver, &request), None);
                used += 1;
            }
        }
        assert_eq!(
            (
                driver.callers.registry.len(),
                driver.callers.registry.subjects()
            ),
            (1, SUBJECTS_MAX)
        );
        assert_eq!(driver.cache.principals(), SUBJECTS_MAX + 1);
        let mut metered = 0;
        let counts = &driver.cache.counts;
        driver
            .callers
            .registry
            .collect(NOW, counts, |_, line| metered += line.units);
        assert_eq!(metered, used, "also of those who are forgotten");

        // During an outage no subject counts as idle.
        driver.with_callers(NOW.plus_ms(MAX_STALE_MS + 1), Callers::remove_idle);
        assert_eq!(driver.callers.registry.subjects(), SUBJECTS_MAX);

        // After a minute only the used subjects are left, and after another only the credential.
        for minutes in 1..=2 {
            let later = NOW.plus_ms(minutes * IDLE_MS);
            for _ in 0..=SUBJECTS_MAX / TURNS_MAX {
                driver.with_callers(later, |it, cx| it.forget_idle_subjects(cx));
            }
            let left = if minutes == 1 { used } else { 0 };
            assert!(driver.callers.registry.subjects() as u64 <= left);
        }
        assert_eq!(
            (driver.callers.registry.len(), driver.cache.principals()),
            (1, 1)
        );
    }
}
