//! Decides whether a credential that is not in the cache may be looked up at a node.
//!
//! A lookup that may be a guess needs room in its source's budget. While the source's open lookups take
//! up that room, the check waits in [`HeldLookups`].

use super::resolve::Asker;
use super::{Callers, Context};
use crate::cache::source_limiter::{Obstacle, Source};
use crate::driver::DriverReply;
use crate::principal::Caller;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use tollgate_core::base::time::Mono;

/// The most checks that wait for their source's turn. Further checks get no answer.
const HELD_MAX: usize = 16_384;
/// The most of them from one source.
const HELD_OF_SOURCE_MAX: usize = HELD_MAX / 2;

/// The checks that wait for other lookups of their source to end, in order of arrival.
#[derive(Default)]
pub(super) struct HeldLookups {
    by_source: BTreeMap<Source, VecDeque<Asker>>,
    count: usize,
}

impl HeldLookups {
    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }

    fn push(&mut self, asker: Asker) {
        if self.count >= HELD_MAX {
            return;
        }
        let queue = self.by_source.entry(asker.source).or_default();
        if queue.len() < HELD_OF_SOURCE_MAX {
            queue.push_back(asker);
            self.count += 1;
        }
    }
}

impl Callers {
    /// Handles a check whose credential was not in the cache.
    pub(in crate::driver) fn resolve(&mut self, cx: &mut Context<'_>, asker: Asker) {
        if let Some(asker) = self.try_resolve(cx, asker) {
            self.held.push(asker);
        }
    }

    /// Ends the held checks without an answer, because the edge is shutting down.
    pub(in crate::driver) fn drop_held_lookups(&mut self) {
        self.held = HeldLookups::default();
    }

    /// Handles the held checks whose turn has come.
    pub(super) fn release_held(&mut self, cx: &mut Context<'_>) {
        let held = std::mem::take(&mut self.held);
        for (source, mut queue) in held.by_source {
            while let Some(asker) = queue.pop_front() {
                let has_given_up = asker.wake.as_ref().is_some_and(|wake| wake.is_canceled());
                if !has_given_up && let Some(asker) = self.try_resolve(cx, asker) {
                    queue.push_front(asker);
                    self.held.count += queue.len();
                    self.held.by_source.insert(source, queue);
                    break;
                }
            }
        }
    }

    /// True if a caller that was idle lacks the share of a rate that every request needs. A lookup then
    /// gets its lease and its shares in one round trip.
    fn needs_first_shares(&self, cx: &Context<'_>, asker: &Asker) -> bool {
        let Some((caller, _)) = self.registry.caller(asker.hash) else {
            return false;
        };
        let (plan, sharer) = (&caller.plan, cx.rates.sharer());
        let general = plan
            .tariff
            .general_limits()
            .intersection(plan.rates)
            .indexes();
        let divided =
            general.filter(|at| !plan.limits[*at].exceeds_burst(asker.cost.saturating_mul(2)));
        let mut cells = divided.filter_map(|at| sharer.cell(&caller.accounts[at].id));
        asker
            .presented
            .slot
            .is_some_and(|slot| !self.cache.is_silent(slot))
            && !self.resolves.has(asker.hash)
            && cells.any(|cell| cell.level() == 0)
    }

    /// Answers a check or starts its lookup. Returns the check if it has to wait for its turn.
    fn try_resolve(&mut self, cx: &mut Context<'_>, asker: Asker) -> Option<Asker> {
        let Asker { hash, cost, .. } = asker;
        // An idle caller that is outdated needs a lookup, but its credential is genuine.
        let was_idle = self.idle.has(hash);
        // The answer may have arrived since the check's attempt.
        let is_known = self.cache.knows(hash);
        if is_known || self.reactivate(cx, hash, &asker.presented) {
            let has_subjects =
                |(caller, _): (&Arc<Caller>, Mono)| !caller.plan.subject_keys.is_none();
            if is_known || self.registry.caller(hash).is_some_and(has_subjects) {
                self.replies.push(asker.wake, DriverReply::LookAgain);
            } else if self.needs_first_shares(cx, &asker) {
                self.resolves
                    .ask(cx.now, asker, None, || cx.leases.next_lease_no());
            } else {
                self.want_all(cx, hash, cost, asker.wake);
            }
            return None;
        }
        if self.resolves.has(hash) {
            self.resolves.join(hash, cost, asker.wake);
            return None;
        }
        let suspicion = self.cache.suspicion(hash, &asker.presented);
        let open = |suspicion| self.cache.sources.open(cx.now, asker.source, suspicion);
        match suspicion.filter(|_| !was_idle).map(open).transpose() {
            Ok(guess) => self
                .resolves
                .ask(cx.now, asker, guess, || cx.leases.next_lease_no()),
            Err(Obstacle::OpenLookups) => return Some(asker),
            Err(Obstacle::Throttled(retry_ms)) => {
                self.replies
                    .push(asker.wake, DriverReply::Throttled(retry_ms));
            }
        }
        None
    }
}
