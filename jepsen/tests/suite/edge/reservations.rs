//! Tests of reservations and of concurrency limits across several edges.

use super::acme::{Acme, NEWS_MS, Request, costing, permits, quota, rate};
use std::time::Duration;
use tollgate_edge::Reason::{self, ConcurrencyExceeded, QuotaExceeded};
use tollgate_edge::{CheckRequest, Edge, LimitKind, ReservationId, SettleError};

/// Takes `N` permits at an edge, and requires that there is no further one.
#[track_caller]
pub(super) fn take_all<const N: usize>(
    acme: &mut Acme,
    edge: usize,
    key: Request,
) -> [ReservationId; N] {
    let taken = [(); N].map(|()| acme.reserve(edge, key));
    assert!(taken.iter().all(Result::is_ok), "{taken:?}");
    assert_eq!(acme.reserve(edge, key), Err(ConcurrencyExceeded));
    taken.map(Result::unwrap)
}

#[test]
fn permits_go_to_the_edge_that_needs_them_and_never_twice() {
    let (mut acme, key) = Acme::start(2, &[permits(3), quota("calls", 1000)]);
    let held = take_all::<3>(&mut acme, 0, key);
    for _ in 0..5 {
        assert_eq!(acme.reserve(1, key), Err(ConcurrencyExceeded));
    }
    // A check has no end, so it needs no permit.
    acme.allow(1, key, 1);
    for id in held {
        assert_eq!(acme.settle(0, id, None), Ok(1));
    }
    acme.run_for(NEWS_MS);
    let held = take_all::<3>(&mut acme, 1, key);
    let shown = acme.check(1, key).decision;
    let told = acme.with(1, |_| {
        shown
            .limits()
            .next()
            .map(|it| (it.kind, it.limit, it.remaining))
    });
    assert_eq!(told, Some((LimitKind::Permits, 3, 0)));
    assert_eq!(acme.reserve(0, key), Err(ConcurrencyExceeded));
    // One of them used nothing. The others count in full when the edge closes.
    assert_eq!(acme.settle(1, held[0], Some(0)), Ok(0));
    let closed = acme.with(1, Edge::clone);
    assert_eq!((acme.bill(2), acme.settled()), (7, vec![7]));
    assert_eq!(closed.settle(held[1], None), Err(SettleError::Unknown));
}

#[test]
fn a_permit_comes_back_with_the_handler_that_held_it() {
    let (mut acme, key) = Acme::start(1, &[permits(1), quota("units", 100)]);
    let id = acme.reserve(0, costing(key, 9)).unwrap();
    let held = acme.with(0, |edge| edge.hold(id));
    assert_eq!(acme.reserve(0, key), Err(ConcurrencyExceeded));
    acme.with(0, |_| drop(held));
    let id = acme.reserve(0, costing(key, 9)).unwrap();
    assert_eq!(acme.with(0, |edge| edge.hold(id).settle(2)), Ok(2));
    assert_eq!(acme.bill(1), 11);
}

#[test]
fn permits_of_a_lost_edge_come_back() {
    let (mut acme, key) = Acme::start(2, &[permits(2)]);
    take_all::<2>(&mut acme, 0, key);
    assert_eq!(acme.reserve(1, key), Err(ConcurrencyExceeded));
    acme.kill_edge(0);
    acme.run_for(10_000);
    take_all::<2>(&mut acme, 1, key);
}

#[test]
fn a_request_takes_one_permit_whatever_it_costs() {
    let (mut acme, key) = Acme::start(2, &[permits(4), quota("units", 100_000)]);
    for edge in [0, 1, 0] {
        acme.reserve(edge, costing(key, 500)).unwrap();
    }
    take_all::<1>(&mut acme, 1, costing(key, 500));
}

#[test]
fn permits_stay_in_use_when_their_key_is_revoked() {
    let (mut acme, key) = Acme::start(1, &[permits(2)]);
    let held = take_all::<2>(&mut acme, 0, key);
    let next = acme.new_key();
    acme.revoke(key);
    assert_eq!(acme.check_now(0, key), Reason::CredentialRevoked);
    assert_eq!(acme.reserve(0, next), Err(ConcurrencyExceeded));
    assert_eq!(acme.settle(0, held[0], None), Ok(1));
    take_all::<1>(&mut acme, 0, next);
}

#[test]
fn a_quota_counts_what_a_request_came_to_and_what_is_reported_beyond_it() {
    let (mut acme, key) = Acme::start(1, &[quota("units", 100)]);
    let first = acme.reserve(0, costing(key, 60)).unwrap();
    assert_eq!(acme.reserve(0, costing(key, 60)), Err(QuotaExceeded));
    assert_eq!(acme.settle(0, first, Some(10)), Ok(10));
    let second = acme.reserve(0, costing(key, 90)).unwrap();
    assert_eq!(acme.settle(0, second, None), Ok(90));
    assert_eq!(acme.check(0, costing(key, 7)).reason, QuotaExceeded);
    assert_eq!(acme.record(0, costing(key, 7)).reason, Reason::Overage);
    assert_eq!((acme.bill(1), acme.settled()), (107, vec![107]));
    assert_eq!((acme.with_edges(), acme.pooled(), acme.excess()), (0, 0, 7));
}

#[test]
fn a_permit_outlasts_its_reservation_while_it_is_held_and_else_counts_as_overrun() {
    let (mut acme, key) = Acme::start(1, &[permits(1), quota("units", 100)]);
    let briefly = async move |edge: Edge| {
        let request = CheckRequest::new(key.credential);
        edge.reserve(&request, Duration::from_secs(2))
            .await
            .1
            .unwrap()
    };
    let id = acme.wait(0, briefly);
    let held = acme.with(0, |edge| edge.hold(id));
    acme.run_for(2000 + NEWS_MS);
    assert_eq!(acme.settled(), [1], "the reservation has expired");
    assert_eq!(acme.reserve(0, key), Err(ConcurrencyExceeded));
    assert_eq!(acme.status(0).traffic.overrun, 0);
    acme.with(0, |_| drop(held));
    acme.wait(0, briefly);
    acme.run_for(2000);
    assert_eq!(acme.status(0).traffic.overrun, 1);
    take_all::<1>(&mut acme, 0, key);
}

#[test]
fn a_request_that_gets_no_permit_takes_nothing_of_rate_and_quota() {
    // The rate is too small to be divided, so each request asks.
    let (mut acme, key) = Acme::start(
        1,
        &[rate("pace", "1/h", 2), permits(1), quota("calls", 100)],
    );
    let first = acme.reserve(0, key).unwrap();
    for _ in 0..3 {
        assert_eq!(acme.reserve(0, key), Err(ConcurrencyExceeded));
    }
    let beyond_the_burst = acme.reserve(0, costing(key, 3));
    assert_eq!(
        beyond_the_burst,
        Err(Reason::RateLimited),
        "no permit helps"
    );
    assert_eq!(acme.settle(0, first, None), Ok(1));
    acme.reserve(0, key).unwrap();
    assert_eq!((acme.bill(1), acme.settled()), (2, vec![2]));
}
