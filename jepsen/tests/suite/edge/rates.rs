//! Tests of rates that are shared among several edges.

use super::acme::{Acme, NEWS_MS, Request, costing, quota, rate};
use tollgate_edge::Reason::{self, RateLimited, Unavailable};
use tollgate_edge::{Edge, LimitKind};

/// How many checks pass from memory at one moment, up to 1,000.
pub(super) fn at_once(acme: &mut Acme, edge: usize, key: Request) -> usize {
    let passes = |edge: &Edge| edge.on(&key).check().is_allowed();
    acme.with(edge, |edge| (0..1000).take_while(|_| passes(edge)).count())
}

#[test]
fn a_caller_that_is_too_fast_passes_after_the_wait_that_it_is_told() {
    let (mut acme, key) = Acme::start(1, &[quota("calls", 1000), rate("pace", "5/s", 5)]);
    for _ in 0..3 {
        assert_eq!(acme.exhaust(&[0], key).1, RateLimited);
        let refused = acme.check(0, key);
        assert_eq!(refused.refused_by(), Some("pace"));
        let told = acme.with(0, |_| {
            refused
                .decision
                .limits()
                .nth(1)
                .map(|it| (it.kind, it.limit))
        });
        assert_eq!(told, Some((LimitKind::Rate, 5)));
        let retry_ms = refused.retry_ms.unwrap();
        assert!(retry_ms <= 1000, "{retry_ms}");
        // The edge's clock may be slower than true time by 0.5%.
        acme.run_for(retry_ms + retry_ms / 200 + 1);
        acme.allow(0, key, 1);
    }
}

#[test]
fn a_slow_rate_says_when_its_next_unit_comes() {
    let (mut acme, key) = Acme::start(1, &[rate("pace", "60/h", 1)]);
    acme.allow(0, key, 1);
    // The issuer refuses the first check, and the edge remembers that for the second.
    for _ in 0..2 {
        assert_eq!(
            acme.check(0, key).retry_ms.map(|ms| ms.div_ceil(1000)),
            Some(60)
        );
    }
}

#[test]
fn a_check_that_costs_more_than_the_burst_is_not_told_to_come_again() {
    let (mut acme, key) = Acme::start(1, &[rate("pace", "5/s", 5)]);
    let refused = acme.check(0, costing(key, 6));
    assert_eq!((refused.reason, refused.retry_ms), (RateLimited, None));
    assert_eq!(acme.status(0).traffic.asks, 0);
}

#[test]
fn a_check_that_does_not_wait_spends_no_unit_at_the_issuer() {
    // One unit is too few to be divided, so it stays at the issuer for a check that waits.
    let (mut acme, key) = Acme::start(1, &[rate("pace", "5/s", 1)]);
    for _ in 0..10 {
        assert_eq!(acme.check_now(0, key), Unavailable);
        acme.run_for(100);
    }
    let status = acme.status(0);
    assert_eq!((status.principals, status.traffic.asks), (1, 0));
}

#[test]
fn edges_that_press_together_stay_within_the_rate_and_use_it() {
    let (mut acme, key) = Acme::start(2, &[rate("pace", "200/s", 40)]);
    let began = acme.now();
    let mut allowed = [0; 2];
    for _ in 0..1000 {
        for (edge, allowed) in allowed.iter_mut().enumerate() {
            *allowed += at_once(&mut acme, edge, key) as u64;
        }
        acme.run_for(10);
    }
    let ([one, two], most) = (allowed, 40 + (acme.now() - began) / 5);
    assert!(one + two <= most, "{one} + {two} are more than {most}");
    assert!(one.min(two) >= most / 3, "{one} and {two} of {most}");
}

#[test]
fn a_rate_that_is_used_up_is_refused_without_asking_and_says_when_to_come_again() {
    let (mut acme, key) = Acme::start(1, &[rate("pace", "20/s", 20)]);
    acme.press(0, key, 2 * NEWS_MS);
    let asks = acme.with(0, Edge::status).traffic.asks;
    // This is longer than any refusal of an issuer is remembered.
    acme.press(0, key, 1500);
    assert_eq!(acme.with(0, Edge::status).traffic.asks, asks);
    acme.exhaust(&[0], key);
    let retry_ms = acme.check(0, key).retry_ms.unwrap();
    let refused_at = acme.now();
    let peeked_ms = acme.peek(0, key).retry_ms.unwrap();
    assert_eq!(acme.now() + peeked_ms, refused_at + retry_ms);
    assert!(retry_ms <= 51, "{retry_ms}");
    acme.run_for(peeked_ms + 1);
    assert_eq!(acme.check_now(0, key), Reason::Ok);
}

#[test]
fn a_burst_that_lies_at_one_edge_is_there_for_checks_at_another() {
    let (mut acme, key) = Acme::start(2, &[rate("pace", "2/s", 10)]);
    // At half the rate, the first edge gets a share, which fills up.
    for _ in 0..8 {
        acme.allow(0, key, 1);
        acme.run_for(1000);
    }
    assert_eq!(acme.exhaust(&[1], key), (10, RateLimited));
}

#[test]
fn an_edge_that_is_alone_gets_nearly_all_of_the_burst_in_memory() {
    let (mut acme, key) = Acme::start(2, &[rate("pace", "100/s", 50)]);
    acme.press(1, key, 1000);
    // The other edge wants nothing any more, so its share moves here. The issuer keeps a reserve.
    let bursts = [(); 10].map(|()| {
        acme.run_for(600);
        at_once(&mut acme, 0, key)
    });
    assert_eq!(bursts[7..], [47; 3], "{bursts:?}");
}

#[test]
fn a_quota_is_not_touched_where_the_rate_refuses() {
    let (mut acme, key) = Acme::start(1, &[rate("pace", "1/h", 10), quota("calls", 1000)]);
    let reasons = [(); 30].map(|()| acme.check(0, key).reason);
    assert_eq!(
        (&reasons[..10], &reasons[10..]),
        (&[Reason::Ok; 10][..], &[RateLimited; 20][..])
    );
    assert_eq!((acme.bill(1), acme.settled()), (10, vec![10]));
}

#[test]
fn a_check_that_one_rate_refuses_takes_nothing_of_another() {
    // They are too slow to be divided, so each check asks for both.
    let limits = [
        rate("all", "1/h", 3),
        rate("each", "1/h", 1).with("per", "key"),
    ];
    let (mut acme, mut key) = Acme::start(1, &limits);
    for is_last in [false, false, true] {
        acme.allow(0, key, 1);
        if !is_last {
            assert_eq!(acme.check(0, key).refused_by(), Some("each"));
        }
        key = acme.new_key();
    }
    assert_eq!(acme.check(0, key).refused_by(), Some("all"));
}

#[test]
fn a_check_that_waits_while_its_slot_moves_asks_the_next_issuer() {
    // It is too small to be divided, so each check asks.
    let (mut acme, key) = Acme::start(1, &[rate("pace", "100/s", 1)]);
    acme.allow(0, key, 1);
    acme.cut_off_issuer(0, "acme");
    let check = acme.spawn(0, async move |edge| {
        edge.on(&key).check_or_wait().await.reason()
    });
    acme.run_for(100);
    assert_eq!(check.take(), None);
    acme.move_slot("acme");
    acme.run_for(NEWS_MS);
    assert_eq!(check.take(), Some(Reason::Ok));
}

/// The issuer serves all that the rate allows, so checks that wait behind others until their deadline
/// are refused, although the limit fails open.
#[test]
fn a_queue_for_a_rate_does_not_pass_for_an_outage() {
    let (mut acme, key) = Acme::start(
        1,
        &[rate("pace", "200/s", 1).with("on_unavailable", "allow")],
    );
    acme.allow(0, key, 1);
    let check = async move |edge: Edge| edge.on(&key).check_or_wait().await;
    let mut refused = acme.wait_for_all(0, vec![check; 1000]);
    refused.retain(|decision| decision.reason() != Reason::Ok);
    assert!(
        refused.len() >= 1000 - 301,
        "the rate allows 301 before the deadline"
    );
    for decision in refused {
        assert_eq!(decision.reason(), RateLimited);
        assert_eq!(decision.refused_by().unwrap().as_str(), "pace");
        assert!(decision.outcome.retry_after_ms > Some(0));
    }
}
