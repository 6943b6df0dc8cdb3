//! [`Silence`]: detects issuers that do not answer, so that checks that fail open do not wait for
//! them.
//!
//! It counts rounds of keepalives as well as time, so that a driver that is delayed by heavy load
//! does not blame an issuer. `cache/outage.rs` decides the checks.

use super::wait::ANSWERS_MS;
use super::{Driver, Mono};
use crate::principal::CompiledPlan;
use std::collections::BTreeMap;
use tollgate_core::base::ids::{NodeId, Slot};

/// An issuer is silent if, when a round begins, this many rounds are unanswered and the first of
/// them is [`ANSWERS_MS`] old.
const ROUNDS_MIN: u64 = 2;

/// The unanswered keepalives of each issuer.
#[derive(Default)]
pub(super) struct Silence {
    /// For each issuer, the rounds since its last confirmed answer, and when the first of them
    /// began.
    rounds: BTreeMap<NodeId, (u64, Mono)>,
    /// The number of slots whose issuers are silent.
    pub(super) slots: usize,
    /// Whether the cache was fresh when the status was last published.
    was_ready: bool,
}

impl Driver {
    /// When the cache goes stale, finds out whether any known caller can still be admitted.
    ///
    /// One search per outage is enough, because no caller is learned while the cache is stale.
    /// Until the search has run the answer is yes, so that readiness does not flap.
    pub(super) fn note_staleness(&mut self, now: Mono) {
        let is_ready = self.cache.is_ready(now);
        if std::mem::replace(&mut self.silence.was_ready, is_ready) != is_ready {
            let mut active = self.registry.callers().map(|caller| &*caller.plan);
            let mut idle = self
                .idle
                .templates()
                .map(|(info, terms)| CompiledPlan::of(info, terms));
            let admits = is_ready
                || active.any(|plan| plan.continues_offline(false))
                || idle.any(|plan| plan.continues_offline(false));
            self.cache.set_admits_when_stale(admits);
        }
    }

    /// Notes that a round of keepalives begins.
    pub(super) fn note_round(&mut self) {
        let next = |node| match self.silence.rounds.get(&node) {
            Some((rounds, since)) => (rounds + 1, *since),
            None => (1, self.kept_alive_at),
        };
        let issuers = self.lessee.issuers();
        self.silence.rounds = issuers.map(|node| (node, next(node))).collect();
        self.tell_silence();
    }

    /// Notes an answered keepalive. A node that no majority confirms can grant nothing, so it still
    /// counts as silent.
    pub(super) fn note_answer(&mut self, node: NodeId, confirmed_age_ms: Option<u64>) {
        if confirmed_age_ms.is_some_and(|age_ms| age_ms < ANSWERS_MS) {
            self.silence.rounds.remove(&node);
            self.tell_silence();
        }
    }

    /// Updates the cache after the rounds or the routes have changed.
    pub(super) fn tell_silence(&mut self) {
        let is_silence = |(rounds, since): &(u64, Mono)| {
            *rounds > ROUNDS_MIN && self.kept_alive_at.since_ms(*since) >= ANSWERS_MS
        };
        let rounds = &self.silence.rounds;
        if self.silence.slots == 0 && !rounds.values().any(is_silence) {
            return;
        }
        let mut slots = 0;
        for slot in Slot::all() {
            let rounds = self.issuer(slot).and_then(|node| rounds.get(&node));
            let is_silent = rounds.is_some_and(is_silence);
            self.cache.set_silent(slot, is_silent);
            slots += usize::from(is_silent);
        }
        match (std::mem::replace(&mut self.silence.slots, slots), slots) {
            (0, 1..) => tracing::warn!(
                slots,
                "issuers are not answering, so checks in their slots follow `on_unavailable`"
            ),
            (1.., 0) => tracing::info!("all issuers answer again"),
            _ => {}
        }
    }

    /// The node that owns a slot.
    pub(super) fn issuer(&self, slot: Slot) -> Option<NodeId> {
        Some(self.lessee.route(slot)?.owner?.0)
    }
}
