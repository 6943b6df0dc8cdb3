//! Tests of seats as time passes.

use super::acme::{Acme, Request, by, catalog, quota};
use super::outages::go_stale;
use tollgate_edge::Reason::{self, SeatLimit, Unavailable};
use tollgate_jepsen::sim::Cluster;

/// A cluster in which Anna has taken a seat, with her request and Bert's.
fn team(seats: &str) -> (Acme, Request, Request) {
    let calls = quota("calls", 1_000_000).with("on_unavailable", "allow");
    let (mut acme, key) = Acme::on(Cluster::start(1, &catalog("team", seats, &[calls])));
    acme.allow(0, by(key, "anna"), 1);
    (acme, by(key, "anna"), by(key, "bert"))
}

#[test]
fn a_floating_seat_is_renewed_in_the_background_only_while_it_is_used() {
    let (mut acme, anna, bert) = team("seats = 1\nseat_idle = '4s'");
    for _ in 0..20 {
        acme.run_for(500);
        assert_eq!(acme.check_now(0, anna), Reason::Ok);
    }
    assert_eq!(acme.check(0, bert).reason, SeatLimit);
    // The leader frees expired seats when it moves ledger time on, which it does once a minute.
    acme.run_for(70_000);
    assert_eq!(acme.ledger().seats(None, None).count(), 0);
    acme.allow(0, bert, 1);
    assert_eq!(acme.check(0, anna).reason, SeatLimit);
}

#[test]
fn during_an_outage_a_seated_user_continues_and_nobody_is_seated() {
    let (mut acme, anna, bert) = team("seats = 5");
    acme.cut_off(0, 3_600_000);
    assert_eq!(acme.check(0, bert).reason, Unavailable);
    go_stale(&mut acme);
    assert_eq!(acme.check(0, anna).reason, Reason::Emergency);
    assert_eq!(acme.check(0, bert).reason, Unavailable);
}
