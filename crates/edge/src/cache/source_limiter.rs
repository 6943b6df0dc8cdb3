//! [`SourceLimiter`]: limits how many wrong credentials each source can make the edge look up.
//!
//! Each source has a budget, which only wrong credentials use up and which refills slowly. Whether a
//! credential is wrong is known only after its lookup, so a source may have no more lookups open than
//! its budget has left. Further ones wait for those. A source with thousands of valid credentials is
//! therefore served in batches, while one that guesses is stopped after the first batch.
//!
//! Only requests whose caller is not in the cache come here, so a lock is fast enough.

use crate::api::status::GuessCounts;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tollgate_core::base::recent::RecentMap;
use tollgate_core::base::time::Mono;
use tollgate_core::model::account::network;

/// The limiter remembers at least this many sources, and at most twice as many. A source that it has
/// forgotten has a full budget, so no number of guessers can lock out another address.
const SOURCES: usize = 65_536;

/// The budget of one address. It allows 700 wrong credentials in the first hour.
const OF_ADDRESS: GuessAllowance = GuessAllowance {
    burst: 100,
    refill_ms: 6000,
};
/// The budget that all requests without an address share. It is larger, because a guesser who uses it
/// up keeps every new caller out.
const WITHOUT_ADDRESS: GuessAllowance = GuessAllowance {
    burst: 1000,
    refill_ms: 10,
};

/// A lookup may wait for its turn only if the budget has this much left. Otherwise a source that keeps
/// guessing would fill the queue each time that it regains one guess.
const LEFT_TO_WAIT_MIN: u64 = 10;

struct GuessAllowance {
    /// The size of a full budget.
    burst: u64,
    /// The time in which a budget regains one guess.
    refill_ms: u64,
}

/// An IPv4 address, an IPv6 /64, or all requests without an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Source(Option<IpAddr>);

impl Source {
    pub(crate) fn of(address: Option<IpAddr>) -> Self {
        Self(address.map(network))
    }

    fn allowance(self) -> GuessAllowance {
        self.0.map_or(WITHOUT_ADDRESS, |_| OF_ADDRESS)
    }
}

/// What the edge knows about a credential that may be a guess.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Suspicion {
    /// It has not seen the credential before.
    New,
    /// The credential was wrong, but the catalog has changed since. Such lookups may use only half of
    /// the budget, so that clients with a mistyped key cannot lock out their neighbours.
    WrongBefore,
}

/// Why a lookup cannot start now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// It can start as soon as an open lookup of its source finds a valid credential.
    OpenLookups,
    /// The budget is used up, and allows a lookup again after this many ms.
    Throttled(u64),
}

/// Lets tasks that wait for one source's budget form a queue.
// OUTSIDE THE SHELL: this is a fair lock that needs no runtime.
pub(crate) type Turn = Arc<tokio::sync::Mutex<()>>;

#[derive(Default)]
struct Budget {
    /// When the budget will be full again.
    full_at: Mono,
    /// The lookups whose result is not known yet.
    open: u64,
    turn: Option<Turn>,
}

impl Budget {
    /// Uses up one guess. An empty budget stays empty, and never goes into debt.
    fn charge(&mut self, now: Mono, source: Source) {
        let GuessAllowance { burst, refill_ms } = source.allowance();
        let charged = self.full_at.max(now).plus_ms(refill_ms);
        self.full_at = charged.min(now.plus_ms(burst * refill_ms));
    }

    fn obstacle(&self, now: Mono, source: Source, suspicion: Suspicion) -> Option<Obstacle> {
        let GuessAllowance { burst, refill_ms } = source.allowance();
        let usable = match suspicion {
            Suspicion::New => burst,
            Suspicion::WrongBefore => burst / 2,
        };
        let spent_ms = self.full_at.since_ms(now);
        let left = usable.saturating_sub(spent_ms.div_ceil(refill_ms));
        if left > self.open {
            None
        } else if left >= LEFT_TO_WAIT_MIN {
            Some(Obstacle::OpenLookups)
        } else {
            let needed_ms = spent_ms + (self.open + 1) * refill_ms;
            Some(Obstacle::Throttled(needed_ms - usable * refill_ms))
        }
    }
}

struct LimiterState {
    budgets: RecentMap<Source, Budget>,
    counts: GuessCounts,
}

/// The budgets of all sources. Clones share them.
#[derive(Clone)]
pub(crate) struct SourceLimiter(Arc<Mutex<LimiterState>>);

impl SourceLimiter {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Mutex::new(LimiterState {
            budgets: RecentMap::new(SOURCES),
            counts: GuessCounts::default(),
        })))
    }

    fn lock(&self) -> MutexGuard<'_, LimiterState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What would keep [`SourceLimiter::open`] from succeeding now.
    pub(crate) fn obstacle(
        &self,
        now: Mono,
        source: Source,
        suspicion: Suspicion,
    ) -> Option<Obstacle> {
        let state = self.lock();
        state.budgets.get(&source)?.obstacle(now, source, suspicion)
    }

    /// Sets one guess of the source's budget aside for a lookup.
    pub(crate) fn open(
        &self,
        now: Mono,
        source: Source,
        suspicion: Suspicion,
    ) -> Result<OpenLookup, Obstacle> {
        let mut state = self.lock();
        let budget = state.budgets.get_or_insert_with(source, Budget::default);
        if let Some(obstacle) = budget.obstacle(now, source, suspicion) {
            state.counts.throttled += u64::from(obstacle != Obstacle::OpenLookups);
            return Err(obstacle);
        }
        budget.open += 1;
        Ok(OpenLookup {
            limiter: self.clone(),
            source,
            wrong_at: None,
        })
    }

    /// Charges a source for a wrong credential whose lookup is no longer open.
    pub(crate) fn charge(&self, now: Mono, source: Source) {
        let mut state = self.lock();
        let budget = state.budgets.get_or_insert_with(source, Budget::default);
        budget.charge(now, source);
        state.counts.wrong += 1;
    }

    /// Takes back the charge for one wrong credential.
    pub(crate) fn refund(&self, source: Source) {
        let mut state = self.lock();
        let budget = state.budgets.get_or_insert_with(source, Budget::default);
        budget.full_at.0 = budget
            .full_at
            .0
            .saturating_sub(source.allowance().refill_ms);
    }

    pub(crate) fn turn(&self, source: Source) -> Turn {
        let mut state = self.lock();
        let budget = state.budgets.get_or_insert_with(source, Budget::default);
        budget.turn.get_or_insert_default().clone()
    }

    /// Counts a request that was refused because of [`SourceLimiter::obstacle`].
    pub(crate) fn count_throttled(&self) {
        self.lock().counts.throttled += 1;
    }

    pub(crate) fn counts(&self) -> GuessCounts {
        self.lock().counts
    }
}

/// A lookup whose result is not known yet. Dropping it costs its source nothing, which is right for a
/// valid credential and for a lookup that nobody answered.
pub(crate) struct OpenLookup {
    limiter: SourceLimiter,
    source: Source,
    wrong_at: Option<Mono>,
}

impl OpenLookup {
    pub(crate) fn source(&self) -> Source {
        self.source
    }

    /// Ends the lookup and charges its source for a wrong credential.
    pub(crate) fn wrong(mut self, now: Mono) {
        self.wrong_at = Some(now);
    }
}

impl Drop for OpenLookup {
    fn drop(&mut self) {
        let mut state = self.limiter.lock();
        let budget = state
            .budgets
            .get_or_insert_with(self.source, Budget::default);
        // The source may have been forgotten in the meantime.
        budget.open = budget.open.saturating_sub(1);
        if let Some(now) = self.wrong_at {
            budget.charge(now, self.source);
            state.counts.wrong += 1;
        } else if budget.open == 0 && budget.full_at == Mono(0) && budget.turn.is_none() {
            state.budgets.remove(&self.source);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Mono = Mono(5000);

    fn address(text: &str) -> Source {
        Source::of(Some(text.parse().unwrap()))
    }

    /// Guesses until the source is throttled, and returns the number of lookups.
    fn guess(limiter: &SourceLimiter, now: Mono, source: Source, suspicion: Suspicion) -> usize {
        let lookups = std::iter::from_fn(|| limiter.open(now, source, suspicion).ok());
        lookups.map(|lookup| lookup.wrong(now)).count()
    }

    #[test]
    fn an_hour_of_guessing_causes_700_lookups() {
        let (limiter, source) = (SourceLimiter::new(), address("203.0.113.9"));
        let seconds = (0..=3600).map(|second| START.plus_ms(second * 1000));
        let lookups = seconds.map(|now| guess(&limiter, now, source, Suspicion::New));
        assert_eq!(lookups.sum::<usize>(), 700);
    }

    #[test]
    fn the_retry_time_is_exact() {
        let (limiter, source) = (SourceLimiter::new(), address("203.0.113.9"));
        guess(&limiter, START, source, Suspicion::New);
        let after = |ms| limiter.obstacle(START.plus_ms(ms), source, Suspicion::New);
        let throttled = |ms| Some(Obstacle::Throttled(ms));
        assert_eq!(
            [0, 5999, 6000].map(after),
            [throttled(6000), throttled(1), None]
        );
        limiter.refund(source);
        assert_eq!(after(0), None);
    }

    #[test]
    fn valid_credentials_wait_for_their_turn_and_cost_nothing() {
        let (limiter, source) = (SourceLimiter::new(), address("203.0.113.9"));
        let open = || limiter.open(START, source, Suspicion::New);
        for _ in 0..50 {
            let batch: Vec<_> = std::iter::from_fn(|| open().ok()).collect();
            assert_eq!(batch.len(), 100);
            assert_eq!(open().err(), Some(Obstacle::OpenLookups));
        }
        assert!(limiter.lock().budgets.get(&source).is_none());
    }

    #[test]
    fn a_mistyped_key_leaves_half_of_the_budget_to_new_keys() {
        let (limiter, office) = (SourceLimiter::new(), address("203.0.113.9"));
        assert_eq!(guess(&limiter, START, office, Suspicion::WrongBefore), 50);
        assert_eq!(guess(&limiter, START, office, Suspicion::New), 50);
    }

    #[test]
    fn guessers_use_up_no_budget_but_their_own() {
        let limiter = SourceLimiter::new();
        let guesses = |source| guess(&limiter, START, source, Suspicion::New);
        assert_eq!(guesses(Source::of(None)), 1000);
        assert_eq!(guesses(address("2001:db8:0:1::1")), 100);
        assert_eq!(guesses(address("2001:db8:0:1::2")), 0, "the same /64");
        for network in 2..1000 {
            assert_eq!(guesses(address(&format!("2001:db8:0:{network}::1"))), 100);
        }
    }
}
