//! Tests of plans that change while an edge holds units, shares or permits.

use super::acme::{Acme, Limit, NEWS_MS, catalog, daily, permits, quota, rate};
use super::rates::at_once;
use super::reservations::take_all;
use tollgate_edge::Reason::{ConcurrencyExceeded, QuotaExceeded, RateLimited};

fn switch(acme: &mut Acme, plan: &str, limit: Limit, how: &str) {
    acme.apply(&format!(
        "{}on_switch = '{how}'",
        catalog(plan, "", &[limit])
    ));
    acme.run_for(NEWS_MS);
}

#[test]
fn limits_are_added_lowered_and_removed_under_an_edge_with_units() {
    let (mut acme, key) = Acme::start(1, &[quota("calls", 1000)]);
    acme.allow(0, key, 1);
    acme.set_limits(&[
        quota("calls", 1000),
        quota("site", 5).with("per", "license"),
    ]);
    assert_eq!(acme.exhaust(&[0], key), (5, QuotaExceeded));

    // Units that are outstanding stay valid when their quota is lowered, but no new ones are issued.
    acme.set_limits(&[quota("calls", 1)]);
    let outstanding = acme.with_edges() + acme.pooled();
    assert_eq!(acme.exhaust(&[0], key), (outstanding, QuotaExceeded));

    acme.set_limits(&[quota("other", 100)]);
    assert_eq!(acme.exhaust(&[0], key), (100, QuotaExceeded));
    assert_eq!(acme.bill(1), 106 + outstanding);
    assert_eq!((acme.with_edges(), acme.pooled(), acme.excess()), (0, 0, 0));
}

#[test]
fn a_reset_reaches_callers_and_what_they_used_before_stays_where_it_was() {
    let (mut acme, key) = Acme::start(1, &[daily(3)]);
    assert_eq!(acme.exhaust(&[0], key), (3, QuotaExceeded));
    for (plan, units, allowed) in [("more", 7, 7), ("first", 3, 0), ("more", 7, 0)] {
        switch(&mut acme, plan, daily(units), "reset");
        assert_eq!(
            acme.exhaust(&[0], key),
            (allowed, QuotaExceeded),
            "on {plan}"
        );
    }
    assert_eq!((acme.bill(1), acme.settled()), (10, vec![3, 7]));
    assert_eq!((acme.with_edges(), acme.pooled(), acme.excess()), (0, 0, 0));
}

#[test]
fn a_prorated_switch_reaches_callers_with_the_part_of_the_window_that_is_left() {
    // The license exists for the last 105 minutes of the day, and has the 240 further units for just under 70.
    let (mut acme, key) = Acme::before_midnight(105 * 60_000, &[daily(3)]);
    assert_eq!(acme.exhaust(&[0], key), (3, QuotaExceeded));
    acme.run_for(35 * 60_000);
    switch(&mut acme, "more", daily(243), "prorate");
    assert_eq!(acme.exhaust(&[0], key), (159, QuotaExceeded));
}

#[test]
fn a_rate_is_raised_lowered_and_removed_under_an_edge_with_a_share() {
    let (mut acme, key) = Acme::start(1, &[rate("pace", "10/s", 10)]);
    acme.press(0, key, 1000);
    acme.set_limits(&[rate("pace", "1000000/s", 100_000)]);
    acme.allow(0, key, 2000);
    acme.run_for(1000);
    assert_eq!(at_once(&mut acme, 0, key), 1000);
    acme.set_limits(&[rate("pace", "2/s", 2)]);
    assert_eq!(acme.exhaust(&[0], key), (2, RateLimited));
    acme.set_limits(&[quota("calls", 1_000_000_000)]);
    acme.allow(0, key, 1000);
}

#[test]
fn permits_are_raised_lowered_and_removed_while_requests_run() {
    let (mut acme, key) = Acme::start(1, &[permits(1)]);
    let [first] = take_all(&mut acme, 0, key);
    acme.set_limits(&[permits(3)]);
    let others = take_all::<2>(&mut acme, 0, key);

    // The running requests continue, and no new one begins until all have ended.
    acme.set_limits(&[permits(1)]);
    for id in others.into_iter().chain([first]) {
        assert_eq!(acme.reserve(0, key), Err(ConcurrencyExceeded));
        assert_eq!(acme.settle(0, id, None), Ok(1));
    }
    take_all::<1>(&mut acme, 0, key);

    acme.set_limits(&[daily(100)]);
    for _ in 0..10 {
        acme.reserve(0, key).unwrap();
    }
}
