//! [`Buckets`]: sends the calls that wait at a bucket of the plain rate limiter or refill it to its issuer.

use super::Output;
use super::calls::{Calls, ClusterCall, Question};
use super::leases::Leases;
use super::links::Links;
use super::rates::Rates;
use std::collections::BTreeMap;
use tollgate_core::base::ids::{Boot, NodeId};
use tollgate_core::base::tagged::Tagged;
use tollgate_core::base::time::Mono;
use tollgate_core::protocol::buckets::{
    BUCKET_CALLS_MAX, BUCKET_REPEAT_MS_MAX, BucketAction, BucketAnswers, BucketCall, BucketCalls,
    BucketOutcome,
};
use tollgate_core::protocol::message::EdgeMessage;
use tollgate_core::protocol::version::EDGE_PROTOCOL_5;

impl Question for BucketCall {
    type Answer = BucketOutcome;
    const REPEAT_MS: u64 = 250;
    const REPEAT_MS_MAX: u64 = BUCKET_REPEAT_MS_MAX;

    fn number(&self) -> u64 {
        self.number
    }
}

/// The calls that have no answer yet.
pub(super) struct Buckets {
    calls: Calls<BucketCall>,
}

impl Buckets {
    pub(super) fn new() -> Self {
        Self {
            calls: Calls::new(),
        }
    }

    pub(super) fn add(&mut self, now: Mono, mut call: ClusterCall<BucketCall>, rates: &Rates) {
        let cell = rates.sharer().cell(&call.question.account);
        if let (BucketAction::Refund(units), Some(cell)) = (&mut call.question.action, cell) {
            // The units that this edge still owes have not left the bucket.
            cell.if_uneven(|now, balance| {
                let owed = balance.debt(now).min(*units);
                balance.repay(owed);
                *units -= owed;
            });
        }
        self.calls.add(now, call);
    }

    pub(super) fn handle_answers(&mut self, answers: &BucketAnswers, rates: &mut Rates) {
        for (account, is_reset) in &answers.refilled {
            rates.handle_refilled(account, *is_reset);
        }
        for (number, outcome) in &answers.answers {
            self.calls.handle_answer(*number, *outcome);
        }
    }

    /// Sends the calls that are due. Nothing is sent without a `boot`.
    pub(super) fn pump(
        &mut self,
        now: Mono,
        boot: Option<Boot>,
        leases: &Leases,
        links: &mut Links,
    ) {
        let mut by_node = BTreeMap::<NodeId, Vec<BucketCall>>::new();
        self.calls.take_due(now, |call, waited_ms, _| {
            let issuer = leases.issuer(call.account.slot());
            if let Some(node) = issuer.filter(|node| links.protocol(*node) >= Some(EDGE_PROTOCOL_5))
            {
                by_node.entry(node).or_default().push(BucketCall {
                    waited_ms,
                    ..call.clone()
                });
            }
        });
        let Some(boot) = boot else {
            return;
        };
        for (node, calls) in by_node {
            for calls in calls.chunks(BUCKET_CALLS_MAX).map(<[_]>::to_vec) {
                links.send(
                    node,
                    EdgeMessage::Buckets(Tagged(BucketCalls { boot, calls })),
                );
            }
        }
    }

    /// When [`Self::pump`] has something to do.
    pub(super) fn due_at(&self) -> Mono {
        self.calls.due_at()
    }

    pub(super) fn poll_output(&mut self) -> Option<Output> {
        self.calls.poll_output()
    }
}
