//! [`PrincipalCache`]: the callers that this edge knows, and the decision about a request.
//!
//! Checks read the cache on any thread without a lock, and only the driver writes to it
//! (`writes.rs`). A decision authorizes and prices the request (`authorize.rs`) and then charges
//! it (`charge.rs`). It never waits and never sends anything: if something is missing, the answer carries a [`MissKind`].
//! `refusals.rs` explains a failed charge, and `outage.rs` decides while no node answers.

mod authorize;
mod charge;
pub(crate) mod counts;
mod extra;
pub(crate) mod limit_traffic;
mod map;
pub(crate) mod namespaces;
mod outage;
pub(crate) mod quota_refunds;
pub(crate) mod recent_refusals;
mod refusals;
pub(crate) mod reservations;
pub(crate) mod seats;
pub(crate) mod settling;
pub(crate) mod source_limiter;
pub(crate) mod touched;
mod writes;

pub(crate) use authorize::Found;

use crate::api::{Identity, Outcome, Reason, Request};
use crate::base::{clock, planted};
use crate::principal::credential::{self, Hash, HashKeys};
use crate::principal::subject::Visitor;
use crate::principal::{CachedPrincipal, LimitMask, Permits};
use arc_swap::{ArcSwap, ArcSwapOption};
use authorize::{Pins, Stop};
use charge::ShadowCounts;
use counts::Counts;
use map::PrincipalMap;
use reservations::{ReservationId, Reservations, ReserveOptions};
use seats::SeatCache;
use source_limiter::SourceLimiter;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use tollgate_core::base::ids::{Incarnation, NodeId, Revision, Slot};
use tollgate_core::base::time::{LedgerTime, Mono};
use tollgate_core::model::identity::CredentialKinds;
use tollgate_core::model::routes::Router;
use tollgate_core::protocol::inquiry::{CallerIds, Inquiry};
use tollgate_core::protocol::seats::SeatIntent;

/// The most principals in the cache. Beyond that, the least recently used one is evicted.
pub(crate) const PRINCIPALS_MAX: usize = 1_000_000;
/// The most denied credentials in the cache. Beyond that, the oldest one is evicted.
pub(crate) const DENIALS_MAX: usize = 65_536;
/// The retry time of an `unavailable` answer, in ms.
pub(crate) const UNAVAILABLE_RETRY_MS: u64 = 1000;

/// Begins to answer a node's inquiry with this number. It must not block.
pub(crate) type InquiryHandler = Box<dyn Fn(NodeId, u64, Inquiry) + Send + Sync>;

/// A cached refusal of a credential.
#[derive(Clone, Debug)]
pub(crate) struct Denial {
    pub(crate) reason: Reason,
    /// The index of the catalog revision that the denial is from. A newer revision invalidates it.
    pub(crate) index: u64,
    /// True if the license is cancelled, which has no reason of its own.
    pub(crate) is_cancelled: bool,
    /// Whom the credential belongs to, if it is genuine and a node has said so.
    pub(crate) caller: Option<Arc<CallerIds>>,
}

impl Denial {
    pub(crate) fn new(reason: Reason, index: u64) -> Self {
        Self {
            reason,
            index,
            is_cancelled: false,
            caller: None,
        }
    }
}

/// What the application wants to do with a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Charge the quotas and rates.
    Check,
    /// Charge the quotas and rates, and take permits. If the route is settled later, this reserves.
    Begin,
    /// Charge the rates, take permits, and hold quota units.
    Reserve(ReserveOptions),
    /// Charge the quotas with usage that has happened already.
    Record,
    /// Predict the result of `Check`.
    Peek,
    /// Only find the caller.
    Identify,
}

/// One try at an operation. A request that waits makes several.
#[derive(Clone, Copy)]
pub(crate) struct Attempt<'v> {
    pub(crate) operation: Operation,
    /// The principal of the request's subject, if that is not in the cache.
    pub(crate) visitor: Option<&'v Visitor>,
    /// The rates whose issuers have granted this request its units. They are not charged here.
    pub(crate) granted: LimitMask,
    /// How long ago, at most, those issuers took the units.
    pub(crate) granted_within_ms: u16,
    /// The limits on which an earlier attempt has already counted this request as demand.
    pub(crate) demanded: LimitMask,
    /// The shadow limits that are skipped, because their issuers refused or did not answer in time.
    pub(crate) waived: LimitMask,
    /// One of those, if it would have refused the request.
    pub(crate) shadowed: Option<u8>,
}

impl Attempt<'_> {
    pub(crate) fn first(operation: Operation) -> Self {
        Self {
            operation,
            visitor: None,
            granted: LimitMask::NONE,
            granted_within_ms: 0,
            demanded: LimitMask::NONE,
            waived: LimitMask::NONE,
            shadowed: None,
        }
    }

    /// The same attempt for a subject that may be a visitor.
    pub(crate) fn by(self, visitor: Option<&Visitor>) -> Attempt<'_> {
        Attempt { visitor, ..self }
    }
}

/// What an allowed request holds until it ends.
pub(crate) enum Acquired {
    Nothing,
    Permits(Permits),
    Reservation(ReservationId),
}

/// What the edge lacks in order to decide. The driver may be able to get it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MissKind {
    /// The credential with this hash has not been resolved.
    Unknown(Hash),
    /// A quota's cell has too few units, and its issuer may have more.
    Quota,
    /// The share of the limit at this index has too little, and its issuer may have more.
    Share(usize),
    /// A window of this principal has ended, and the next one is not prepared.
    WindowEnded(Hash),
    /// The request's user or address has no principal yet. It belongs under this hash.
    Subject(Hash),
    /// It is not known whether the request's user has a seat, or it has yet to claim one.
    Seat(SeatIntent),
    /// There is no session, or the cache is stale.
    NotReady,
}

/// The result of one attempt.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AttemptResult {
    /// The decision. After a miss, this is the decision for a request that does not wait.
    pub(crate) outcome: Outcome,
    pub(crate) miss: Option<MissKind>,
}

impl AttemptResult {
    /// Names the limit that refused, by its index in the plan.
    fn by(mut self, limit: usize) -> Self {
        self.outcome.refused_by = u8::try_from(limit).ok();
        self
    }
}

/// Everything that a check reads: the known callers, the denied credentials and their freshness.
pub(crate) struct PrincipalCache {
    hash_keys: HashKeys,
    /// Only credentials that a node has confirmed get in here.
    principals: PrincipalMap<Arc<CachedPrincipal>>,
    /// An attacker can add entries here, so this map hashes its keys again.
    denials: papaya::HashMap<Hash, Denial>,
    /// The catalog's routes, if it has any.
    routes: ArcSwapOption<Router>,
    /// Whether `routes` is set. Reading this is cheaper than loading `routes`.
    has_routes: AtomicBool,
    /// The kinds of credential that are worth a lookup.
    pub(crate) accepted: ArcSwap<CredentialKinds>,
    pub(crate) namespaces: ArcSwap<namespaces::Namespaces>,
    pub(crate) limit_traffic: limit_traffic::LimitTraffic,
    pub(crate) quota_refunds: quota_refunds::QuotaRefunds,
    /// The number of calls that have waited at a bucket or refilled it.
    pub(crate) bucket_calls: AtomicU64,
    pub(crate) quota_turns: limit_traffic::QuotaTurns,
    pub(crate) shadow_counts: ShadowCounts,
    pub(crate) seats: SeatCache,
    pub(crate) sources: SourceLimiter,
    pub(crate) reservations: Reservations,
    /// This is set while an adapter gives tickets to its gateway.
    pub(crate) ticket_handler: ArcSwapOption<settling::TicketHandler>,
    /// This is set if the edge has a cluster.
    pub(crate) inquiry_handler: ArcSwapOption<InquiryHandler>,
    /// True if the adapters refuse test keys. Only the answers to inquiries depend on it.
    pub(crate) refuses_test_keys: AtomicBool,
    pub(crate) recent_refusals: recent_refusals::RecentRefusals,
    pub(crate) counts: Counts,
    pub(crate) touched: touched::Touched,
    /// The round trip to the most distant node. Only the driver writes it.
    pub(crate) round_trip_ms: AtomicU64,
    /// True from the first session until the edge stops.
    open: AtomicBool,
    /// When a node last confirmed the cache, in ms of the edge's clock, or 0 if none has.
    fresh_at: AtomicU64,
    /// The configured `max_stale`, minus the time by which the clock of checks may be late.
    max_stale_ms: u64,
    /// Adding this to the edge's clock, with wrapping, gives a lower bound of ledger time.
    ledger_ahead: AtomicU64,
    /// The same for the best estimate of ledger time, by which usage is dated.
    date_ahead: AtomicU64,
    incarnation: AtomicU64,
    /// The index of the catalog revision that the edge has applied.
    acted: AtomicU64,
    /// The index of the newest catalog revision that a node has mentioned.
    known: AtomicU64,
    /// False if no known caller can be admitted on a stale cache. Only the driver writes it.
    admits_when_stale: AtomicBool,
    /// The highest cluster version that a connected node has named, or `u32::MAX` before the first has.
    cluster_version: AtomicU32,
    /// For each slot, whether its issuer is silent.
    silent: Box<[AtomicBool]>,
}

impl PrincipalCache {
    pub(crate) fn new(hash_keys: HashKeys, max_stale_ms: u64) -> Self {
        let mut cache = Self {
            sources: SourceLimiter::new(),
            reservations: Reservations::new(hash_keys),
            ticket_handler: ArcSwapOption::empty(),
            inquiry_handler: ArcSwapOption::empty(),
            refuses_test_keys: AtomicBool::new(false),
            recent_refusals: recent_refusals::RecentRefusals::new(),
            hash_keys,
            principals: PrincipalMap::new(),
            denials: papaya::HashMap::default(),
            routes: ArcSwapOption::empty(),
            has_routes: AtomicBool::new(false),
            accepted: ArcSwap::default(),
            namespaces: ArcSwap::default(),
            limit_traffic: limit_traffic::LimitTraffic::default(),
            quota_refunds: quota_refunds::QuotaRefunds::default(),
            bucket_calls: AtomicU64::new(0),
            quota_turns: limit_traffic::QuotaTurns::new(limit_traffic::QUOTA_TURNS),
            shadow_counts: ShadowCounts::default(),
            seats: SeatCache::new(),
            counts: Counts::new(),
            round_trip_ms: AtomicU64::new(0),
            touched: touched::Touched::default(),
            open: AtomicBool::new(false),
            fresh_at: AtomicU64::new(0),
            max_stale_ms: max_stale_ms.saturating_sub(clock::LATE_MS),
            date_ahead: AtomicU64::new(0),
            ledger_ahead: AtomicU64::new(0),
            incarnation: AtomicU64::new(0),
            acted: AtomicU64::new(0),
            known: AtomicU64::new(0),
            admits_when_stale: AtomicBool::new(false),
            cluster_version: AtomicU32::new(u32::MAX),
            silent: Slot::all().map(|_| AtomicBool::new(false)).collect(),
        };
        planted!(stale_view_trusted, {
            cache.max_stale_ms = u64::MAX;
        });
        cache
    }

    /// Makes one attempt at `now`, which may be up to [`clock::LATE_MS`] late.
    ///
    /// `with` receives the answer, what was found out about the request, and what it acquired. The
    /// findings are only borrowed, so that an application that does not need them pays nothing.
    #[inline]
    pub(crate) fn decide<R>(
        &self,
        now: Mono,
        request: &Request<'_>,
        attempt: Attempt<'_>,
        with: impl FnOnce(AttemptResult, &Found<'_>, Acquired) -> R,
    ) -> R {
        let entered = self.counts.enter();
        let stale_ms = self.stale_ms(now);
        let is_fresh = stale_ms.is_some_and(|ms| ms <= self.max_stale_ms);
        let mut pins = Pins::default();
        let mut found = Found::default();
        let operation = attempt.operation;
        let authorized = self.authorize(&mut pins, &mut found, (now, is_fresh), request, attempt);
        let (answer, acquired) = match authorized {
            Ok(principal) => self.charge((now, stale_ms), principal, &mut found, request, attempt),
            Err(stop) => (self.stopped(stale_ms, request, stop), Acquired::Nothing),
        };
        match answer.miss {
            None if operation != Operation::Identify && request.counter.is_none() => {
                entered.leave(answer.outcome.reason);
            }
            _ => entered.leave_undecided(),
        }
        with(answer, &found, acquired)
    }

    /// Answers for a request that is not charged.
    fn stopped(&self, stale_ms: Option<u64>, request: &Request<'_>, stop: Stop) -> AttemptResult {
        match stop {
            Stop::Decided(reason) => self.final_answer(stale_ms, reason, None),
            Stop::Miss(MissKind::Unknown(hash)) => self.unknown_credential(stale_ms, request, hash),
            Stop::Miss(miss) => self.miss(stale_ms, miss),
        }
    }

    /// Answers for a credential that has no principal.
    #[cold]
    fn unknown_credential(
        &self,
        stale_ms: Option<u64>,
        request: &Request<'_>,
        hash: Hash,
    ) -> AttemptResult {
        if !credential::may_be_known(request, &self.accepted.load()) {
            let reason = match request.identity().and_then(Identity::rejection) {
                Some(reason) => reason,
                None if request.is_anonymous() => Reason::CredentialMissing,
                None => Reason::CredentialInvalid,
            };
            let is_temporary = matches!(reason, Reason::Unavailable | Reason::RateLimited);
            return self.final_answer(
                stale_ms,
                reason,
                is_temporary.then_some(UNAVAILABLE_RETRY_MS),
            );
        }
        let known = self.known.load(Ordering::Relaxed);
        match self.denials.pin().get(&hash) {
            // The state of the anonymous license is not the business of a stranger.
            Some(denial) if denial.index >= known && request.is_anonymous() => {
                self.final_answer(stale_ms, Reason::CredentialMissing, None)
            }
            Some(denial) if denial.index >= known => {
                let mut answer = self.final_answer(stale_ms, denial.reason, None);
                answer.outcome.is_cancelled = denial.is_cancelled;
                answer
            }
            _ => self.miss(stale_ms, MissKind::Unknown(hash)),
        }
    }

    #[inline]
    fn final_answer(
        &self,
        stale_ms: Option<u64>,
        reason: Reason,
        retry: Option<u64>,
    ) -> AttemptResult {
        let revision = self.revision();
        let outcome = Outcome {
            reason,
            retry_after_ms: retry,
            revision,
            stale_ms,
            refused_by: None,
            is_cancelled: false,
        };
        AttemptResult {
            outcome,
            miss: None,
        }
    }

    #[cold]
    fn miss(&self, stale_ms: Option<u64>, miss: MissKind) -> AttemptResult {
        let retry = Some(UNAVAILABLE_RETRY_MS);
        let answer = self.final_answer(stale_ms, Reason::Unavailable, retry);
        AttemptResult {
            miss: Some(miss),
            ..answer
        }
    }

    /// Counts a decision that was made after a miss.
    pub(crate) fn count(&self, reason: Reason) {
        self.counts.enter().leave(reason);
    }

    /// Works like [`Self::count`], but leaves out the calls of the plain rate limiter, which have their own counts.
    pub(crate) fn count_check(&self, request: &Request<'_>, reason: Reason) {
        if request.counter.is_none() {
            self.count(reason);
        }
    }

    /// The catalog revision that the edge has applied.
    #[inline]
    pub(crate) fn revision(&self) -> Revision {
        Revision {
            incarnation: Incarnation(self.incarnation.load(Ordering::Relaxed)),
            index: self.acted.load(Ordering::Relaxed),
        }
    }

    /// A lower bound of ledger time.
    #[inline]
    pub(crate) fn ledger_time(&self, now: Mono) -> LedgerTime {
        LedgerTime(
            now.0
                .wrapping_add(self.ledger_ahead.load(Ordering::Relaxed)),
        )
    }

    /// The ms since a node last confirmed the cache.
    pub(crate) fn stale_ms(&self, now: Mono) -> Option<u64> {
        let at = self.fresh_at.load(Ordering::Relaxed);
        (at > 0).then(|| now.since_ms(Mono(at)))
    }

    /// True if the session is open and the cache is fresh.
    pub(crate) fn is_ready(&self, now: Mono) -> bool {
        self.open.load(Ordering::SeqCst)
            && self
                .stale_ms(now)
                .is_some_and(|stale| stale <= self.max_stale_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::CheckRequest;
    use crate::cells::quota::EdgeCell;
    use crate::cells::share::End;
    use crate::principal::Parts;
    use crate::principal::testing::{OWN, info, principal};
    use tollgate_core::base::ids::Units;
    use tollgate_core::model::account::WindowId;
    use tollgate_core::model::calendar::Calendar;
    use tollgate_core::model::catalog::{Allowance, OnUnavailable, Pace};
    use tollgate_core::model::principal::{Principal as PrincipalInfo, PrincipalLimit};
    use tollgate_core::model::rate::Rate;
    use tollgate_core::model::share::Share;
    use tollgate_core::model::window::Window;
    use tollgate_core::protocol::message::LeaseState;
    use tollgate_core::quota::lessee::{LesseeCell as _, Refusal};
    use tollgate_core::shares::sharer::{Deadline as _, Refused, SharerCell as _};

    impl PrincipalCache {
        /// The first attempt at a check.
        pub(crate) fn check(&self, now: Mono, request: &CheckRequest<'_>) -> AttemptResult {
            self.decide(
                now,
                &(*request).into(),
                Attempt::first(Operation::Check),
                |answer, _, _| answer,
            )
        }

        fn add(&self, credential: &str, info: &PrincipalInfo) -> Parts {
            let (principal, parts) = principal(info);
            self.admit(self.hash(credential), principal);
            parts
        }
    }

    #[test]
    fn a_guess_that_is_denied_puts_out_nobody_who_stands_at_its_place() {
        let cache = PrincipalCache::new(HashKeys::new((1, 2)), 2000);
        let credential = format!("tg_live_{}", "a".repeat(50));
        cache.add(&credential, &info("k1", &[(OWN, "requests")]));
        let denial = Denial::new(Reason::CredentialInvalid, 0);
        let proof = !cache.hash(&credential).proof;
        let guess = Hash {
            proof,
            ..cache.hash(&credential)
        };
        cache.deny(guess, denial.clone());
        assert!(cache.has(cache.hash(&credential)) && !cache.has(guess));
        cache.deny(cache.hash(&credential), denial);
        assert!(!cache.has(cache.hash(&credential)));
        assert!(cache.knows(cache.hash(&credential)), "as denied");
    }

    fn day(number: u64) -> LedgerTime {
        LedgerTime((20_000 + number) * 86_400_000)
    }

    /// A fresh cache, and a caller with a daily quota.
    fn daily() -> (PrincipalCache, PrincipalInfo) {
        let cache = PrincipalCache::new(HashKeys::new((1, 2)), 600_000);
        cache.set_open(true);
        cache.set_fresh_at(Mono(10));
        let mut info = info("k1", &[(OWN, "requests")]);
        let limit = &mut info.limits[0];
        limit.calendar = Some(Calendar::default());
        limit.account = limit
            .account
            .in_window(WindowId::starting(Window::Day, day(0)));
        (cache, info)
    }

    #[test]
    fn a_quota_that_is_used_up_tells_when_it_begins_anew() {
        let (cache, mut info) = daily();
        let endless = info.limits[0].account.in_window(WindowId::OPEN);
        info.limits.push(PrincipalLimit {
            account: endless,
            calendar: None,
            ..info.limits[0].clone()
        });
        let parts = cache.add("k1", &info);
        cache.set_ledger_time(Mono(20), LedgerTime(day(1).0 - 5000));
        let check = CheckRequest::new("k1");
        let refused = |(_, cell): &(_, EdgeCell)| {
            cell.set_refusal(Some(Refusal {
                state: LeaseState::NoneForGood,
                until: None,
                need: 1,
            }));

            let outcome = cache.check(Mono(20), &check).outcome;
            assert_eq!(outcome.reason, Reason::QuotaExceeded);
            cell.deposit(9);
            outcome.retry_after_ms
        };
        let told: Vec<_> = parts.accounts.iter().map(refused).collect();
        assert_eq!(told, [Some(5000), None]);
        // Both quotas refuse, and the one without a window will still do so tomorrow.
        for (_, cell) in &parts.accounts {
            assert!(cell.withdraw(Units::MAX) > 0);
        }

        let both = cache.check(Mono(20), &check).outcome;
        assert_eq!((both.retry_after_ms, both.refused_by), (None, Some(1)));
    }

    #[test]
    fn no_issuer_is_asked_for_a_unit_that_another_rate_would_waste() {
        let cache = PrincipalCache::new(HashKeys::new((1, 2)), 600_000);
        cache.set_open(true);
        cache.set_fresh_at(Mono(10));
        let accounts = ["live/acme/-/customer/all/open", OWN];
        let mut info = info("k1", &accounts.map(|account| (account, "requests")));
        for limit in &mut info.limits {
            let (rate, burst) = (Rate::per_hour_at_most(1), 1);
            limit.allowance = Allowance::Rate(Pace { rate, burst });
        }
        let parts = cache.add("k1", &info);
        let answer_on = |granted| {
            let attempt = Attempt {
                granted,
                demanded: granted,
                ..Attempt::first(Operation::Check)
            };
            cache.decide(Mono(20), &Request::new("k1"), attempt, |answer, _, _| {
                answer
            })
        };
        let answer = || answer_on(LimitMask::NONE);
        assert_eq!(answer().miss, Some(MissKind::Share(0)));
        parts.shares[1].1.refuse(Refused {
            cost: 1,
            until: Mono(u64::MAX),
            comes_at: Mono(u64::MAX),
        });
        // The second rate's issuer granted this request and refused the next.
        let mut second = LimitMask::NONE;
        second.add(1);
        assert_eq!(answer_on(second).miss, Some(MissKind::Share(0)));
        assert_eq!(answer().miss, None);
        let refused = answer().outcome;
        assert_eq!(
            (refused.reason, refused.refused_by),
            (Reason::RateLimited, Some(1)),
            "not by the first, which could be asked"
        );
        // The refusal has expired, because the limit may have been raised.
        parts.shares[1].1.refuse(Refused {
            cost: 1,
            until: Mono(0),
            comes_at: Mono(u64::MAX),
        });
        let wanted = || [0, 1].map(|rate| parts.shares[rate].1.wanted());
        let [first, second] = wanted();
        assert_eq!(answer().miss, Some(MissKind::Share(1)));
        assert_eq!(wanted(), [first, second + 1], "it is demand where it asks");
    }

    #[test]
    fn a_check_that_cannot_go_on_takes_nothing_of_a_rate() {
        let cache = PrincipalCache::new(HashKeys::new((1, 2)), 600_000);
        cache.set_open(true);
        cache.set_fresh_at(Mono(10));
        let accounts = ["live/acme/-/customer/pace/open", OWN];
        let mut info = info("k1", &accounts.map(|account| (account, "requests")));
        let (refill, cap) = (Rate::per_hour_at_most(1), 1);
        info.limits[0].allowance = Allowance::Rate(Pace {
            rate: refill,
            burst: cap,
        });
        info.limits[1].on_unavailable = OnUnavailable::Emergency;
        let parts = cache.add("k1", &info);
        let (rate, end) = (&parts.shares[0].1, End::new(Mono(u64::MAX)));
        rate.replace(Mono(0), Share { refill, cap }, 1, &end);
        let goes_on = || {
            cache.decide_offline(
                Mono(20),
                &Request::new("k1"),
                Attempt::first(Operation::Check),
                Reason::Emergency,
                |_, _| (),
            )
        };
        assert!(goes_on().is_none(), "the quota has nothing here");
        parts.accounts[0].1.deposit(1);
        assert!(goes_on().is_some());
    }

    #[test]
    fn no_check_counts_in_a_prepared_window_that_is_over_too() {
        let (cache, info) = daily();
        let credential = format!("tg_live_{}", "a".repeat(50));
        let [(today, parts), (tomorrow, _)] = [0, 1].map(|number| principal(&info.at(day(number))));
        let both = CachedPrincipal::new(today.caller.clone(), &parts, Some(tomorrow));
        cache.admit(cache.hash(&credential), both);
        let cold = |time: LedgerTime| {
            cache.set_ledger_time(Mono(20), time);
            cache.check(Mono(20), &CheckRequest::new(&credential)).miss
        };
        // The cell is empty, but belongs to the right day.
        for time in [day(0), day(1), LedgerTime(day(2).0 - 1)] {
            assert!(matches!(cold(time), Some(MissKind::Quota)), "{time:?}");
        }
        assert!(matches!(cold(day(2)), Some(MissKind::WindowEnded(_))));
    }

    #[test]
    fn a_view_ends_earlier_by_as_much_as_the_clock_of_checks_may_be_late() {
        let cache = PrincipalCache::new(HashKeys::new((1, 2)), 2000);
        cache.set_open(true);
        cache.set_fresh_at(Mono(10));
        let reason = |now| {
            cache
                .check(Mono(now), &CheckRequest::new(""))
                .outcome
                .reason
        };
        let last = 10 + 2000 - clock::LATE_MS;
        assert_eq!(reason(last), Reason::CredentialMissing);
        assert_eq!(reason(last + 1), Reason::Unavailable);
        assert!(cache.is_ready(Mono(last)) && !cache.is_ready(Mono(last + 1)));
    }
}
