//! Tests of reservations that are settled, extended or released at another edge than their own.

use super::acme::{Acme, NEWS_MS, costing, permits, quota};
use tollgate_core::model::account::{Environment, Name};
use tollgate_core::protocol::relay::RelayAnswer::{self, Unknown};
use tollgate_core::protocol::relay::ReservationAction::{self, Release};
use tollgate_edge::{Edge, Reason, ReservationId};

fn requests(units: u64) -> Vec<(String, u64)> {
    vec![("requests".to_owned(), units)]
}

fn settle(units: u64) -> ReservationAction {
    let (cost, costs) = (None, requests(units));
    ReservationAction::Settle { cost, costs }
}

fn extend(units: u64, key: Option<u64>) -> ReservationAction {
    let (ttl_ms, costs) = (None, requests(units));
    ReservationAction::Extend { ttl_ms, costs, key }
}

fn done(units: u64) -> Option<RelayAnswer> {
    Some(RelayAnswer::Done {
        environment: Environment::Live,
        costs: vec![(Name::new("requests").unwrap(), units)],
    })
}

impl Acme {
    fn act(
        &mut self,
        edge: usize,
        id: ReservationId,
        action: ReservationAction,
    ) -> Option<RelayAnswer> {
        self.wait(edge, async move |edge| {
            edge.act_on_reservation(id, action).await
        })
    }
}

#[test]
fn a_settlement_from_another_edge_leases_what_it_needs_and_frees_the_permit() {
    let (mut acme, key) = Acme::start(2, &[quota("units", 1000), permits(1)]);
    let id = acme.reserve(0, costing(key, 10)).unwrap();
    assert_eq!(acme.act(1, id, extend(300, None)), done(310));
    let refused = acme.act(1, id, extend(700, None));
    assert!(
        matches!(&refused, Some(RelayAnswer::NotExtended { reason, costs, .. }) if reason == "quota_exceeded" && costs[0].1 == 310),
        "{refused:?}"
    );
    assert_eq!(acme.act(1, id, settle(900)), done(900));
    for edge in [0, 1] {
        assert_eq!(acme.act(edge, id, settle(900)), Some(Unknown));
    }
    acme.run_for(NEWS_MS);
    let id = acme.reserve(1, key).unwrap();
    assert!(matches!(
        acme.act(0, id, Release),
        Some(RelayAnswer::Done { .. })
    ));
    assert_eq!(acme.exhaust(&[0, 1], key), (100, Reason::QuotaExceeded));
    assert_eq!((acme.bill(2), acme.excess()), (1000, 0));
}

#[test]
fn a_call_whose_answer_is_lost_takes_effect_once() {
    let (mut acme, key) = Acme::start(3, &[quota("units", 1000)]);
    let id = acme.reserve(0, costing(key, 10)).unwrap();
    acme.lose_relayed_answers();
    assert_eq!(acme.act(1, id, extend(5, Some(7))), None);
    acme.heal();
    // The caller repeats it, and may reach any edge.
    for edge in [1, 2, 0] {
        assert_eq!(acme.act(edge, id, extend(5, Some(7))), done(15));
    }
    // The edge repeats these by itself.
    for (action, expected) in [(extend(5, None), done(20)), (settle(3), done(3))] {
        acme.lose_relayed_answers();
        let answer = acme.spawn(1, async move |edge| {
            edge.act_on_reservation(id, action).await
        });
        acme.run_for(600);
        acme.heal();
        acme.run_for(1000);
        assert_eq!(answer.take(), Some(expected));
    }
    assert_eq!(acme.bill(3), 3);
}

#[test]
fn of_two_settlements_at_two_edges_one_counts() {
    let (mut acme, key) = Acme::start(3, &[quota("units", 1000)]);
    let id = acme.reserve(0, costing(key, 10)).unwrap();
    let answers = [1, 2].map(|edge| {
        acme.spawn(edge, async move |edge| {
            edge.act_on_reservation(id, settle(400)).await
        })
    });
    acme.run_for(NEWS_MS);
    let answers = answers.map(|answer| answer.take().unwrap());
    assert!(
        answers.contains(&done(400)) && answers.contains(&Some(Unknown)),
        "{answers:?}"
    );
    assert_eq!(acme.bill(3), 400);
}

#[test]
fn a_call_needs_one_node_that_reaches_both_edges() {
    let (mut acme, key) = Acme::start(2, &[quota("units", 1000)]);
    let ids = [(); 5].map(|()| acme.reserve(0, costing(key, 10)).unwrap());
    acme.cut_off_issuer(0, "acme");
    for id in &ids[..3] {
        assert_eq!(acme.act(1, *id, settle(1)), done(1));
    }
    acme.heal();
    acme.cut_off(0, 5000);
    assert_eq!(acme.act(1, ids[3], settle(2)), None);
    acme.run_for(5000);
    assert_eq!(acme.act(1, ids[3], settle(2)), done(2));
    // An edge that has closed has counted its open reservations in full.
    assert!(acme.close(0).is_nothing());
    assert_eq!(acme.act(1, ids[4], Release), Some(Unknown));
    assert_eq!(acme.bill(0), 15);
}

#[test]
fn another_edge_ends_no_reservation_but_the_one_that_the_id_names() {
    let (mut acme, key) = Acme::start(2, &[quota("units", 1000)]);
    let ids = [0, 1].map(|edge| acme.reserve(edge, costing(key, 10)).unwrap().to_string());
    let (home, number) = ids[0].split_at(16);
    let next = u64::from_str_radix(number, 16).unwrap().wrapping_add(1);
    for wrong in [
        format!("{home}{next:016x}"),
        format!("{home}{}", &ids[1][16..]),
        // Release 0.2.0 has a random number in place of the session.
        format!("9e3779b97f4a7c15{number}"),
    ] {
        assert_eq!(acme.act(1, wrong.parse().unwrap(), Release), Some(Unknown));
    }
    acme.run_for(1100);
    let open = [0, 1].map(|edge| acme.with(edge, Edge::status).reservations);
    assert_eq!(open, [1, 1]);
}
