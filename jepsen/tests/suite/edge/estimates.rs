//! Tests that `remaining`, `retry_after_ms` and peeks tell the truth.

use super::acme::{Acme, NEWS_MS, costing, daily, permits, quota, rate};
use tollgate_edge::Reason::{self, ConcurrencyExceeded, QuotaExceeded, RateLimited};

#[test]
fn one_edge_counts_a_rate_down_and_its_peeks_agree_with_its_checks() {
    let (mut acme, key) = Acme::start(1, &[rate("pace", "5/h", 5)]);
    assert_eq!(acme.peek(0, key).shown(), (Reason::Ok, 5));
    for left in (0..5).rev() {
        assert_eq!(acme.check(0, key).shown(), (Reason::Ok, left));
    }
    for refused in [acme.peek(0, key), acme.check(0, key), acme.peek(0, key)] {
        assert_eq!(refused.shown(), (RateLimited, 0));
        // A unit takes 15 minutes and not 12, because only the edge's share of the rate brings it.
        assert_eq!(refused.retry_minutes(), Some(15));
    }
}

#[test]
fn two_edges_show_the_whole_rate_and_learn_what_the_other_has_used() {
    let (mut acme, key) = Acme::start(2, &[rate("pace", "100/h", 100)]);
    for used in 1..=12 {
        let (reason, remaining) = acme.check(usize::from(used % 2 == 0), key).shown();
        assert_eq!(reason, Reason::Ok);
        // The promised error is at most what the other edge has admitted.
        let promised = 100 - used..=100 - used + used / 2;
        assert!(promised.contains(&remaining), "{remaining} after {used}");
    }
}

#[test]
fn an_edge_that_answers_nothing_follows_the_usage_of_a_rate_at_another() {
    let (mut acme, key) = Acme::start(2, &[rate("pace", "20/h", 1000)]);
    let earlier = acme.check(0, key);
    acme.allow(1, costing(key, 30), 1);
    acme.run_for(NEWS_MS);
    assert_eq!(acme.remaining(0, &earlier), 969);
    assert_eq!(acme.peek(1, key).remaining, 969);
}

#[test]
fn one_edge_counts_a_quota_down_exactly_while_reports_and_leases_cross() {
    let (mut acme, key) = Acme::start(1, &[quota("calls", 600)]);
    for used in 1..=500 {
        match used {
            // For a while the ledger has reports that the edge believes to be on their way.
            100 => acme.lose_report_answers(),
            400 => acme.heal(),
            _ => acme.run_for(20),
        }
        assert_eq!(acme.check(0, key).shown(), (Reason::Ok, 600 - used));
    }
}

#[test]
fn two_edges_show_a_quota_within_the_bound_and_nothing_when_they_refuse() {
    let (mut acme, key) = Acme::start(2, &[daily(10)]);
    let mut last = [10, 10];
    for used in 1..=10 {
        let edge = usize::from(used % 2 == 0);
        let (reason, remaining) = acme.check(edge, key).shown();
        assert_eq!(reason, Reason::Ok);
        // The promised error is at most what the other edge has admitted, and no edge's figure rises.
        let promised = 10 - used..=(10 - used + used / 2).min(last[edge] - 1);
        assert!(promised.contains(&remaining), "{remaining} after {used}");
        last[edge] = remaining;
    }
    for edge in 0..2 {
        assert_eq!(acme.check(edge, key).shown(), (QuotaExceeded, 0));
    }
}

#[test]
fn reservations_lower_what_every_edge_shows_and_peeks_respect_them() {
    let (mut acme, key) = Acme::start(2, &[daily(1000)]);
    let earlier = acme.check(1, key);
    let id = acme.reserve(0, costing(key, 700)).unwrap();
    acme.run_for(NEWS_MS);
    assert_eq!(acme.remaining(1, &earlier), 299);
    for edge in 0..2 {
        let peeked = acme.peek(edge, costing(key, 500));
        assert_eq!(peeked.shown(), (QuotaExceeded, 299));
        // The reservation may end at any moment, so the wait is not the rest of the day.
        assert_eq!(peeked.retry_minutes(), Some(0));
    }
    assert_eq!(acme.settle(0, id, Some(10)), Ok(10));
    acme.run_for(NEWS_MS);
    assert_eq!(acme.remaining(1, &earlier), 989);
}

#[test]
fn a_spent_quota_says_to_wait_for_its_window_before_its_usage_is_reported() {
    let (mut acme, key) = Acme::start(1, &[daily(5)]);
    acme.allow(0, key, 5);
    for refused in [acme.check(0, key), acme.peek(0, key)] {
        assert_eq!(refused.shown(), (QuotaExceeded, 0));
        assert_eq!(refused.retry_ms, refused.reset_ms);
        assert_eq!(refused.retry_minutes(), Some(24 * 60));
    }
    assert_eq!(acme.settled(), [0]);
}

#[test]
fn a_changed_quota_is_shown_without_a_further_check() {
    let (mut acme, key) = Acme::start(1, &[daily(1000)]);
    acme.allow(0, key, 5);
    for units in [2000, 500] {
        acme.set_limits(&[daily(units)]);
        assert_eq!(acme.peek(0, key).shown(), (Reason::Ok, units - 5));
    }
}

#[test]
fn the_wait_is_that_of_the_slowest_limit_that_refuses() {
    let (fast, slow) = (rate("fast", "2/s", 2), rate("slow", "2/h", 2));
    for limits in [[fast.clone(), slow.clone()], [slow, fast]] {
        let (mut acme, key) = Acme::start(1, &limits);
        acme.allow(0, key, 2);
        for refused in [acme.peek(0, key), acme.check(0, key), acme.check(0, key)] {
            assert_eq!(refused.refused_by(), Some("slow"));
            assert_eq!(refused.retry_minutes(), Some(30));
        }
    }
}

#[test]
fn a_concurrency_limit_shows_the_permits_that_no_edge_uses() {
    let (mut acme, key) = Acme::start(2, &[permits(3)]);
    let (here, there) = (acme.check(0, key), acme.check(1, key));
    assert_eq!([here.shown(), there.shown()], [(Reason::Ok, 3); 2]);
    let held = [2, 1, 0].map(|left| {
        let id = acme.reserve(0, key).unwrap();
        assert_eq!(acme.remaining(0, &here), left);
        id
    });
    for (edge, earlier) in [(0, &here), (1, &there)] {
        assert_eq!(acme.reserve(edge, key), Err(ConcurrencyExceeded));
        assert_eq!(acme.remaining(edge, earlier), 0);
    }
    assert_eq!(acme.settle(0, held[0], None), Ok(1));
    acme.run_for(NEWS_MS);
    assert_eq!(acme.remaining(1, &there), 1);
}
