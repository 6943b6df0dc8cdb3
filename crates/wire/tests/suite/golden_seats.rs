//! Samples of the commands, messages and records of seats, for the golden tests.

#![allow(
    clippy::unwrap_used,
    reason = "helpers of tests, which clippy does not see as such"
)]

use tollgate_core::base::ids::{Incarnation, Revision};
use tollgate_core::base::tagged::Tagged;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::ledger::records::{Record, RecordKey};
use tollgate_core::ledger::tables::seats::Seat;
use tollgate_core::model::account::{Environment, Name};
use tollgate_core::protocol::command::Command;
use tollgate_core::protocol::seats::{
    SEAT_ASKS_MAX, SeatAnswer, SeatAnswers, SeatAsk, SeatAsks, SeatId, SeatIntent, SeatState,
};
use tollgate_wire::codec::{budget, decode, encode};

pub(crate) fn id() -> Tagged<SeatId> {
    Tagged(SeatId {
        license: Name::new("acme-team").unwrap(),
        environment: Environment::Test,
        user: Name::new("anna").unwrap(),
    })
}

pub(crate) fn asks() -> Tagged<SeatAsks> {
    let intents = [SeatIntent::Look, SeatIntent::Renew, SeatIntent::Claim];
    let ask = |(intent, number)| SeatAsk {
        number,
        seat: id().0,
        intent,
    };
    let asks = intents.into_iter().zip(300..).map(ask).collect();
    Tagged(SeatAsks { asks })
}

pub(crate) fn answers() -> Tagged<SeatAnswers> {
    let states = [
        SeatState::Held,
        SeatState::Floating {
            valid_ms: 74_250,
            renew_ms: 14_250,
        },
        SeatState::Available,
        SeatState::Full,
        SeatState::NoSeats,
    ];
    let answer = |(state, number)| SeatAnswer {
        number,
        state,
        in_use: 7,
    };
    Tagged(SeatAnswers {
        revision: Revision {
            incarnation: Incarnation(1),
            index: 812,
        },
        index: 900,
        answers: states.into_iter().zip(300..).map(answer).collect(),
    })
}

pub(crate) fn record() -> (RecordKey, Record) {
    let seat = Seat {
        since: LedgerTime(1_700_000_000_000),
        assigned: true,
        expires: Some(LedgerTime(1_700_000_077_000)),
    };
    (RecordKey::Seat(id().0), Record::Seat(Tagged(seat)))
}

#[test]
fn the_largest_claim_of_seats_fits_half_a_log_entry() {
    let longest = Name::new(&"x".repeat(64)).unwrap();
    let ask = SeatAsk {
        number: u64::MAX,
        seat: SeatId {
            license: longest.clone(),
            environment: Environment::Live,
            user: longest,
        },
        intent: SeatIntent::Claim,
    };
    let asks = vec![ask; SEAT_ASKS_MAX];
    let command = Command::Seats(Tagged(SeatAsks { asks }));
    let bytes = encode(&command).unwrap();
    assert!(bytes.len() <= 32 * 1024, "{}", bytes.len());
    assert_eq!(decode::<_, { budget(60 * 1024) }>(&bytes), Ok(command));
}
