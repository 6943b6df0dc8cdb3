//! The messages of the plain rate limiter, whose encoding the golden files freeze.

use tollgate_core::base::ids::Boot;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::model::account::AccountId;
use tollgate_core::model::limiter::{Counter, RateLimit};
use tollgate_core::protocol::buckets::{
    BucketAction, BucketAnswers, BucketCall, BucketCalls, BucketOutcome,
};
use tollgate_core::protocol::message::{EdgeMessage, NodeMessage};

/// This freezes the account of an identifier too, on which the edges of different releases must agree.
#[allow(clippy::unwrap_used, reason = "a test fails by panicking")]
fn account() -> AccountId {
    let limit = RateLimit::new(5, "15m".parse().unwrap()).unwrap();
    Counter::new("login", "a@example.com", limit)
        .account()
        .clone()
}

pub(crate) fn calls() -> EdgeMessage {
    let wait = BucketAction::Wait {
        cost: 2,
        within_ms: 3000,
    };
    let actions = [
        wait,
        BucketAction::Leave,
        BucketAction::Refund(2),
        BucketAction::Reset,
    ];
    let calls = actions.map(|action| BucketCall {
        number: 9,
        account: account(),
        action,
        waited_ms: 250,
    });
    EdgeMessage::Buckets(Tagged(BucketCalls {
        boot: Boot(7),
        calls: calls.into(),
    }))
}

pub(crate) fn answers() -> NodeMessage {
    let outcomes = [
        BucketOutcome::Passed { lacking: 1 },
        BucketOutcome::Refused {
            lacking: 1,
            retry_ms: 2,
        },
        BucketOutcome::Done,
        BucketOutcome::NoRoom,
    ];
    NodeMessage::Buckets(Tagged(BucketAnswers {
        refilled: vec![(account(), true)],
        answers: outcomes.map(|it| (9, it)).into(),
    }))
}
