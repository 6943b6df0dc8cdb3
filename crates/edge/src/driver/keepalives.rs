//! [`Keepalives`]: times the rounds of keepalives, and detects issuers that do not answer them, so
//! that checks that fail open do not wait for those issuers.
//!
//! It counts rounds as well as time, so that a driver that is delayed by heavy load does not blame
//! an issuer. `cache/outage.rs` decides the checks.

use super::ANSWERS_MS;
use super::leases::Leases;
use crate::cache::PrincipalCache;
use std::collections::BTreeMap;
use std::sync::Arc;
use tollgate_core::base::ids::{NodeId, Slot};
use tollgate_core::base::time::Mono;

/// An issuer is silent if, when a round begins, this many rounds are unanswered and the first of
/// them is [`ANSWERS_MS`] old.
const ROUNDS_MIN: u64 = 2;

/// The rounds of keepalives, and those that each issuer has not answered.
pub(super) struct Keepalives {
    cache: Arc<PrincipalCache>,
    interval_ms: u64,
    /// When the last round began.
    sent_at: Mono,
    /// For each issuer, the rounds since its last confirmed answer, and when the first of them
    /// began.
    unanswered: BTreeMap<NodeId, (u64, Mono)>,
    silent_slots: usize,
}

impl Keepalives {
    pub(super) fn new(interval_ms: u64, cache: Arc<PrincipalCache>) -> Self {
        Self {
            cache,
            interval_ms,
            sent_at: Mono(0),
            unanswered: BTreeMap::new(),
            silent_slots: 0,
        }
    }

    /// Forgets all issuers.
    pub(super) fn clear(&mut self) {
        Slot::all().for_each(|slot| self.cache.set_silent(slot, false));
        (self.unanswered, self.silent_slots) = (BTreeMap::new(), 0);
    }

    /// The number of slots whose issuers are silent.
    pub(super) fn silent_slots(&self) -> usize {
        self.silent_slots
    }

    pub(super) fn is_due(&self, now: Mono) -> bool {
        now >= self.sent_at.next_multiple(self.interval_ms)
    }

    pub(super) fn begin_round(&mut self, now: Mono, leases: &Leases) {
        // Rounds count from when they were due, so that a late timer does not shorten three of them.
        let now = Mono(now.0 - now.0 % self.interval_ms);
        self.sent_at = now;
        let next = |node| match self.unanswered.get(&node) {
            Some((rounds, since)) => (rounds + 1, *since),
            None => (1, now),
        };
        let issuers = leases.lessee().issuers();
        self.unanswered = issuers.map(|node| (node, next(node))).collect();
        self.tell_silence(leases);
    }

    /// Notes an answered keepalive. A node that no majority confirms can grant nothing, so it still
    /// counts as silent.
    pub(super) fn handle_answer(
        &mut self,
        node: NodeId,
        confirmed_age_ms: Option<u64>,
        leases: &Leases,
    ) {
        if confirmed_age_ms.is_some_and(|age_ms| age_ms < ANSWERS_MS) {
            self.unanswered.remove(&node);
            self.tell_silence(leases);
        }
    }

    /// Updates the cache after the rounds or the issuers of slots have changed.
    pub(super) fn tell_silence(&mut self, leases: &Leases) {
        let is_silence = |(rounds, since): &(u64, Mono)| {
            *rounds > ROUNDS_MIN && self.sent_at.since_ms(*since) >= ANSWERS_MS
        };
        if self.silent_slots == 0 && !self.unanswered.values().any(is_silence) {
            return;
        }
        let mut slots = 0;
        for slot in Slot::all() {
            let rounds = leases.issuer(slot).and_then(|it| self.unanswered.get(&it));
            let is_silent = rounds.is_some_and(is_silence);
            self.cache.set_silent(slot, is_silent);
            slots += usize::from(is_silent);
        }
        match (std::mem::replace(&mut self.silent_slots, slots), slots) {
            (0, 1..) => tracing::warn!(
                slots,
                "issuers are not answering, so checks in their slots follow `on_unavailable`"
            ),
            (1.., 0) => tracing::info!("all issuers answer again"),
            _ => {}
        }
    }
}
