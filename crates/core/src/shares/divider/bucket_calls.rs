//! Handles the [calls](crate::protocol::buckets) that wait at a bucket of the plain rate limiter or refill it,
//! and tells edges the results. `line.rs` decides them.

use super::line::{Caller, LineEnd, LineResults};
use super::subjects::Untracked;
use super::{Divider, View};
use crate::base::digest::hash64;
use crate::base::ids::Boot;
use crate::base::recent::RecentMap;
use crate::base::time::Mono;
use crate::ledger::EdgeBoot;
use crate::model::account::AccountId;
use crate::planted::planted;
use crate::protocol::buckets::{
    BUCKET_CALLS_MAX, BucketAction, BucketAnswers, BucketCall, BucketCalls, BucketOutcome,
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// How many answers, and how many buckets with refusals, are remembered at least.
const REMEMBERED: usize = 32_768;
/// An edge that was refused within this time may still refuse from memory.
const REFUSAL_CACHED_MS: u64 = 3000;

/// The recent answers and refusals, and the messages that wait to be sent.
pub(super) struct BucketReplies {
    answered: RecentMap<Caller, BucketOutcome>,
    /// When each edge was last refused, by the hash of the account.
    refused: RecentMap<u64, Vec<(Boot, Mono)>>,
    unsent: BTreeMap<Boot, VecDeque<BucketAnswers>>,
}

impl BucketReplies {
    pub(super) fn new() -> Self {
        Self {
            answered: RecentMap::new(REMEMBERED),
            refused: RecentMap::new(REMEMBERED),
            unsent: BTreeMap::new(),
        }
    }

    /// The message to an edge that has room for another line.
    fn message(&mut self, boot: Boot) -> &mut BucketAnswers {
        let messages = self.unsent.entry(boot).or_default();
        let is_full =
            |it: &BucketAnswers| it.answers.len().max(it.refilled.len()) >= BUCKET_CALLS_MAX;
        if messages.back().is_none_or(is_full) {
            messages.push_back(BucketAnswers::default());
        }
        let last = messages.len().saturating_sub(1);
        &mut messages[last]
    }

    fn answer(&mut self, caller: Caller, outcome: BucketOutcome) {
        self.answered.get_or_insert_with(caller, || outcome);
        self.message(caller.0).answers.push((caller.1, outcome));
    }

    /// Notes that an ask of an edge was refused.
    pub(super) fn note_refusal(&mut self, now: Mono, account: &AccountId, boot: Boot) {
        let edges = self.refused.get_or_insert_with(hash64(account), Vec::new);
        edges.retain(|(other, at)| *other != boot && now.since_ms(*at) < REFUSAL_CACHED_MS);
        edges.push((boot, now));
    }

    /// Queues what a look at a line has brought. `holders` are the edges that share the bucket.
    pub(super) fn add(
        &mut self,
        now: Mono,
        account: &AccountId,
        results: LineResults,
        (lacking, holders): (u64, Vec<Boot>),
    ) {
        if let Some(is_reset) = results.refilled {
            let refused = self.refused.get(&hash64(account)).into_iter().flatten();
            let refused = refused.filter(|(_, at)| now.since_ms(*at) < REFUSAL_CACHED_MS);
            let callers = results.ended.iter().map(|((boot, _), _)| *boot);
            let mut edges: BTreeSet<Boot> = callers
                .chain(holders)
                .chain(refused.map(|(boot, _)| *boot))
                .collect();
            planted!(refusals_outlive_a_reset, {
                edges.clear();
            });
            for boot in edges {
                self.message(boot)
                    .refilled
                    .push((account.clone(), is_reset));
            }
        }
        for (caller, end) in results.ended {
            let outcome = match end {
                LineEnd::Passed => BucketOutcome::Passed { lacking },
                LineEnd::Refused(retry_ms) => BucketOutcome::Refused { lacking, retry_ms },
                LineEnd::Refilled => BucketOutcome::Done,
            };
            self.answer(caller, outcome);
        }
    }
}

impl Divider {
    /// Handles an edge's calls. One that this node cannot serve gets no answer, and the edge repeats it.
    pub fn handle_bucket_calls(&mut self, now: Mono, view: &View<'_>, message: &BucketCalls) {
        self.follow_routes(now, view);
        let boot = message.boot;
        // Like its asks, the calls of an absent edge are ignored.
        if !matches!(view.ledger.edge_boot(boot), EdgeBoot::Live(_))
            || !self.liveness.hear(view.ledger, boot)
        {
            return;
        }
        let mut touched = BTreeSet::new();
        for call in message.calls.iter().filter(|it| it.account.is_of_limiter()) {
            let caller = (boot, call.number);
            let known = self.replies.answered.get(&caller).copied();
            if let Some(outcome) = known.or_else(|| self.begin_call(now, view, caller, call)) {
                self.replies.answer(caller, outcome);
            }
            touched.insert(&call.account);
        }
        for account in touched {
            self.visit(now, view, account);
        }
    }

    /// Passes a call to its bucket. Returns the result if that is known at once.
    fn begin_call(
        &mut self,
        now: Mono,
        view: &View<'_>,
        caller: Caller,
        call: &BucketCall,
    ) -> Option<BucketOutcome> {
        let allocation = match (self.allocation(now, view, &call.account), call.action) {
            (Ok(allocation), _) => allocation,
            (Err(Untracked::NoRoom), BucketAction::Wait { .. }) => {
                return Some(BucketOutcome::NoRoom);
            }
            // A bucket that is not tracked is full, and has no line.
            (Err(Untracked::NoRoom), _) => return Some(BucketOutcome::Done),
            (Err(Untracked::NoLimit), _) => return None,
        };
        let burst = allocation.whole().cap;
        let line = allocation.line();
        match call.action {
            BucketAction::Wait { cost, within_ms } => {
                if !line.join(now, caller, cost.max(1), (call.waited_ms, within_ms)) {
                    let (lacking, retry_ms) = (allocation.lacking(now), super::asks::RETRY_MS);
                    return Some(BucketOutcome::Refused { lacking, retry_ms });
                }
            }
            BucketAction::Leave => {
                line.leave(caller);
                return Some(BucketOutcome::Done);
            }
            BucketAction::Refund(units) => line.refill(now, caller, Some(units), burst),
            BucketAction::Reset => line.refill(now, caller, None, burst),
        }
        None
    }

    /// Returns the next answers for an edge. Send them after the messages of [`Divider::poll`], so that no
    /// earlier refusal arrives after the news of a reset.
    pub fn poll_bucket_answers(&mut self) -> Option<(Boot, BucketAnswers)> {
        let mut first = self.replies.unsent.first_entry()?;
        let next = (*first.key(), first.get_mut().pop_front()?);
        if first.get().is_empty() {
            first.remove();
        }
        Some(next)
    }
}
