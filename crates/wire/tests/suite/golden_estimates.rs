//! Samples of the messages about estimates, for the golden tests.

#![allow(
    clippy::unwrap_used,
    reason = "helpers of tests, which clippy does not see as such"
)]

use tollgate_core::base::ids::{Boot, Incarnation, Rev, Revision, Seq};
use tollgate_core::base::tagged::Tagged;
use tollgate_core::model::account::AccountId;
use tollgate_core::protocol::estimates::{Estimate, EstimateAsk, EstimateAsks, Estimates};
use tollgate_core::protocol::message::{
    FirstShares, NodeMessage, ResolveAnswer, ResolveOutcome, Shares,
};

fn account() -> AccountId {
    AccountId::parse("live/acme/-/customer/calls/open").unwrap()
}

pub(crate) fn asks() -> Tagged<EstimateAsks> {
    Tagged(EstimateAsks {
        boot: Boot(7),
        number: 300,
        asks: vec![EstimateAsk {
            account: account(),
            units: 94,
            share: Rev(3),
        }],
    })
}

pub(crate) fn answers() -> Tagged<Estimates> {
    let estimates = [
        Estimate::Quota {
            remaining: 1000,
            unleased: 900,
            reserved: 60,
        },
        Estimate::Rate { parts: 14_400_000 },
        Estimate::Permits { in_use: 2 },
    ];
    Tagged(Estimates {
        boot: Boot(7),
        number: 300,
        revision: Revision {
            incarnation: Incarnation(1),
            index: 812,
        },
        last_report: Seq(17),
        estimates: estimates.map(|estimate| (account(), estimate)).into(),
    })
}

pub(crate) fn with_lookup() -> NodeMessage {
    let (Tagged(estimates), slots) = (answers(), Vec::new());
    let answer = ResolveAnswer {
        nonce: 77,
        revision: estimates.revision,
        outcome: ResolveOutcome::Invalid,
        lease: None,
    };
    let shares = Shares {
        boot: Boot(7),
        slots,
    };
    NodeMessage::ResolveWithShares(answer, Box::new(FirstShares { shares, estimates }))
}
