//! Tests of rates at bandwidth figures, and of rates that follow usage that is known afterwards.

use super::acme::{Acme, NEWS_MS, Request, costing, rate};
use tollgate_edge::Reason::{self, RateLimited};

const GB: u64 = 1_000_000_000;

/// Reserves the request's cost, and settles it with another.
fn serve(acme: &mut Acme, request: Request, used: u64) {
    let id = acme.reserve(0, request).unwrap();
    let settled = acme.wait(0, async move |edge| {
        edge.settle_costs(id, &[("requests", used)]).await
    });
    settled.unwrap();
}

#[test]
fn ten_gigabytes_a_second_can_be_used_and_not_exceeded() {
    let (mut acme, key) = Acme::start(1, &[rate("pace", "10GB/s", 100 * GB)]);
    let (began, mut admitted) = (acme.now(), 0);
    while acme.now() < began + 3400 {
        for cost in [1, 1500, 5 * GB] {
            match acme.check(0, costing(key, cost)).reason {
                Reason::Ok => admitted += cost,
                other => assert_eq!(other, RateLimited),
            }
        }
        let most = 100 * GB + (acme.now() - began) * 10_100_000;
        assert!(admitted <= most, "{admitted} of {most}");
        acme.run_for(5);
    }
    assert_eq!(admitted / GB, 130);
}

#[test]
fn reported_usage_counts_against_a_rate() {
    let (mut acme, key) = Acme::start(1, &[rate("pace", "1/h", 100)]);
    for _ in 0..3 {
        assert_eq!(acme.record(0, costing(key, 90)).reason, Reason::Ok);
    }
    for cost in [90, 1, 90] {
        let refused = acme.check(0, costing(key, cost));
        assert_eq!(refused.reason, RateLimited);
        assert!(
            refused.retry_minutes() >= Some(cost * 60),
            "{:?}",
            refused.retry_ms
        );
    }
}

#[test]
fn a_report_within_the_burst_leaves_the_rest() {
    let (mut acme, key) = Acme::start(1, &[rate("pace", "1/h", 100)]);
    assert_eq!(acme.record(0, costing(key, 60)).reason, Reason::Ok);
    acme.run_for(NEWS_MS);
    acme.allow(0, costing(key, 30), 1);
    assert_eq!(acme.check(0, costing(key, 11)).reason, RateLimited);
}

#[test]
fn a_large_response_blocks_until_the_rate_has_caught_up() {
    let (mut acme, key) = Acme::start(1, &[rate("pace", "10GB/s", 10 * GB)]);
    serve(&mut acme, key, 40 * GB);
    let began = acme.now();
    while acme.now() < began + 2900 {
        assert_eq!(acme.check(0, key).reason, RateLimited);
        acme.run_for(50);
    }
    acme.run_for(600);
    acme.allow(0, key, 1);
    assert_eq!(acme.bill(1), 40 * GB + 1);
}

#[test]
fn usage_at_one_edge_uses_up_the_rate_at_another() {
    let (mut acme, key) = Acme::start(2, &[rate("pace", "1/h", 100_000)]);
    assert_eq!(acme.record(0, costing(key, 100_000)).reason, Reason::Ok);
    assert_eq!(acme.check(0, costing(key, 50_000)).reason, RateLimited);
    acme.run_for(NEWS_MS);
    assert_eq!(acme.check(1, costing(key, 10)).reason, RateLimited);
}

#[test]
fn a_settle_gives_back_what_was_not_used() {
    let (mut acme, key) = Acme::start(1, &[rate("pace", "1/h", 1000)]);
    // The second reservation needs the credit of the first and units from the issuer.
    for _ in 0..2 {
        serve(&mut acme, costing(key, 900), 10);
    }
    acme.allow(0, costing(key, 500), 1);
    assert_eq!(acme.check(0, costing(key, 481)).reason, RateLimited);
}
