//! Freezes the messages that edges send each other through a node.

#![allow(
    clippy::unwrap_used,
    reason = "helpers of tests, which clippy does not see as such"
)]

use expect_test::expect_file;
use tollgate_core::base::hex;
use tollgate_core::base::ids::SessionId;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::model::account::{Environment, Name};
use tollgate_core::protocol::relay::{
    RelayAnswer, RelayBody, Relayed, ReservationAction, TicketReport,
};
use tollgate_wire::codec::{budget, decode, encode};

pub(crate) fn messages() -> Vec<Tagged<Relayed>> {
    let (tokens, environment) = (Name::new("tokens").unwrap(), Environment::Live);
    let (asked, told) = (
        vec![("tokens".to_owned(), 300)],
        vec![(tokens.clone(), 300)],
    );
    let actions = [
        ReservationAction::Settle {
            cost: Some(1),
            costs: asked.clone(),
        },
        ReservationAction::Release,
        ReservationAction::Extend {
            ttl_ms: Some(60_000),
            costs: asked,
            key: Some(8),
        },
    ];
    let ticket = RelayBody::Ticket(TicketReport {
        entries: vec![("status".to_owned(), "200".to_owned())],
        waited_ms: 250,
    });
    let answers = [
        RelayAnswer::Done {
            environment,
            costs: told.clone(),
        },
        RelayAnswer::NotExtended {
            environment,
            costs: told,
            reason: "quota_exceeded".to_owned(),
            refused_by: Some(tokens),
        },
        RelayAnswer::Above {
            found: 7,
            reserved: 6,
        },
        RelayAnswer::InvalidCosts("why".to_owned()),
        RelayAnswer::Unknown,
        RelayAnswer::Delivered,
    ];
    let calls = actions.map(|action| RelayBody::Reservation { number: 9, action });
    let bodies = (calls.into_iter().chain([ticket])).chain(answers.map(RelayBody::Answer));
    let (peer, call) = (SessionId(5), 77);
    bodies
        .map(|body| Tagged(Relayed { peer, call, body }))
        .collect()
}

#[test]
fn what_edges_send_each_other() {
    let line = |message: Tagged<Relayed>| {
        let bytes = encode(&message).unwrap();
        assert_eq!(
            decode::<Tagged<Relayed>, { budget(1024) }>(&bytes),
            Ok(message)
        );
        format!("Relayed: {}\n", hex::encode(&bytes))
    };
    let text: String = messages().into_iter().map(line).collect();
    expect_file!["../../testdata/relayed.txt"].assert_eq(&text);
}
