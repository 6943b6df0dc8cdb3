//! Tests that count the messages and commits of a quiet customer, and what it is told while its issuer
//! is slow.

use super::acme::{Acme, Limit, NEWS_MS, Request, count, daily, quota, rate};
use std::collections::BTreeSet;
use tollgate_core::protocol::message::EdgeMessage;
use tollgate_edge::Reason;

/// Records the messages of two edges, after a check at a third edge has made the issuer acquire a reserve. That check
/// waits for a commit, but needs no second request either.
fn start_with_reserve(limits: &[Limit]) -> (Acme, Request) {
    let (mut acme, key) = Acme::start(3, limits);
    acme.lose_lease_requests();
    acme.allow(2, key, 1);
    acme.heal();
    acme.run_for(NEWS_MS);
    assert_eq!(acme.status(2).traffic.asks, 0);
    acme.take_sent();
    (acme, key)
}

/// The messages since the last call that did not leave together with a keepalive. Usage reports are
/// left out, because every request must be billed.
fn own_messages(acme: &mut Acme) -> Vec<EdgeMessage> {
    let sent = acme.take_sent();
    let keepalives = sent
        .iter()
        .filter(|it| matches!(it.2, EdgeMessage::Keepalive { .. }));
    let shared: BTreeSet<_> = keepalives.map(|(at, edge, _)| (*at, *edge)).collect();
    let own = sent
        .into_iter()
        .filter(|(at, edge, _)| !shared.contains(&(*at, *edge)));
    own.map(|it| it.2)
        .filter(|it| !matches!(it, EdgeMessage::DatedReport(..)))
        .collect()
}

/// Makes a check that must send one lookup and nothing else. Returns what it shows of each limit.
#[track_caller]
fn first_check(acme: &mut Acme, edge: usize, key: Request) -> Vec<u64> {
    let answer = acme.check(edge, key);
    assert_eq!(answer.reason, Reason::Ok);
    let shown = acme.with(edge, |_| {
        answer.decision.limits().map(|it| it.remaining).collect()
    });
    acme.run_for(NEWS_MS);
    let own = own_messages(acme);
    assert!(matches!(own[..], [EdgeMessage::Resolve(_)]), "{own:#?}");
    shown
}

#[test]
fn a_first_check_at_each_edge_takes_one_round_trip_and_knows_what_is_left() {
    let (mut acme, key) = start_with_reserve(&[
        quota("calls", 1_000_000),
        rate("slow", "20/h", 20),
        rate("fast", "10/s", 10),
    ]);
    assert_eq!(first_check(&mut acme, 0, key), [999_998, 18, 9]);
    assert_eq!(first_check(&mut acme, 1, key), [999_997, 17, 9]);
}

#[test]
fn a_quiet_customer_causes_no_message_of_its_own_and_no_share_moves() {
    for pace in [rate("pace", "1000/s", 1000), rate("pace", "60/min", 10)] {
        let (mut acme, key) = start_with_reserve(&[quota("calls", 1_000_000), pace]);
        first_check(&mut acme, 0, key);
        first_check(&mut acme, 1, key);
        // This takes longer than an issuer keeps a share of which it hears nothing, and more units than
        // the first leases have.
        for request in 0..80 {
            acme.run_for(20_130);
            assert_eq!(acme.check_now(request % 2, key), Reason::Ok);
        }
        acme.run_for(900_000);
        assert_eq!(own_messages(&mut acme), []);
        assert_eq!([0, 1].map(|edge| acme.status(edge).traffic.shares), [1, 1]);
        assert_eq!(
            (acme.with_edges(), acme.rate_accounts()),
            (0, 0),
            "all has been returned"
        );
        first_check(&mut acme, 0, key);
    }
}

#[test]
fn an_unused_share_goes_back_with_its_units_once_although_messages_are_lost_and_repeated() {
    let (mut acme, key) = Acme::start(2, &[rate("pace", "4/h", 40)]);
    acme.allow(0, key, 1);
    acme.lose_demands();
    acme.run_for(650_000);
    acme.heal();
    acme.duplicate_messages(1000);
    acme.run_for(NEWS_MS);
    acme.duplicate_messages(0);
    acme.kill_edge(0);
    assert_eq!(acme.exhaust(&[1], key), (39, Reason::RateLimited));
}

#[test]
fn a_first_share_that_is_lost_is_sent_again() {
    let (mut acme, key) = Acme::start(2, &[rate("pace", "4/h", 40)]);
    acme.lose_first_shares();
    assert_eq!(acme.exhaust(&[0], key), (40, Reason::RateLimited));
}

#[test]
fn a_first_share_that_reaches_a_stopping_edge_goes_back_with_its_units() {
    let (mut acme, key) = Acme::start(2, &[rate("pace", "4/h", 40)]);
    assert_eq!(acme.check_now(0, key), Reason::Unavailable);
    assert!(acme.close(0).is_nothing());
    assert_eq!(acme.exhaust(&[1], key), (40, Reason::RateLimited));
}

#[test]
fn a_small_quota_that_refunds_is_leased_without_a_commit_each_time() {
    let positions = ["forfeit", "refund"].map(|after_crash| {
        let (mut acme, key) = Acme::start(2, &[daily(100).with("after_crash", after_crash)]);
        let positions = [40, 60].map(|checks| {
            for check in 0..checks {
                acme.allow(check % 2, key, 1);
                acme.run_for(15_000);
            }
            acme.positions()
        });
        assert_eq!(acme.check(0, key).reason, Reason::QuotaExceeded);
        positions
    });
    let [forfeit, refund] = positions;
    assert!(
        forfeit[0] > 10 && refund[0] == 1 && refund[1] <= 7,
        "{positions:?}"
    );
}

#[test]
fn a_crash_with_the_reserve_of_a_small_quota_costs_its_customer_nothing() {
    let (mut acme, key) = Acme::start(2, &[daily(100).with("after_crash", "refund")]);
    acme.allow(0, key, 1);
    assert!(acme.pooled() > 40);
    let issuer = acme.issuer_of("acme");
    acme.kill_node(issuer);
    acme.run_for(3 * NEWS_MS);
    assert_eq!(acme.exhaust(&[0, 1], key), (99, Reason::QuotaExceeded));
}

#[test]
fn checks_within_the_rate_wait_for_a_slow_issuer_and_only_others_are_too_fast() {
    for (silent_ms, within) in [(700, Reason::Ok), (4000, Reason::Unavailable)] {
        let (mut acme, key) = Acme::start(2, &[rate("pace", "20/h", 20)]);
        // These use up the first share.
        acme.allow(0, key, 9);
        let issuer = acme.issuer_of("acme");
        acme.cut_links(0, &[issuer], silent_ms);
        let reasons = acme.check_all([key; 15]);
        assert_eq!(
            [within, Reason::RateLimited].map(|it| count(&reasons, it)),
            [11, 4],
            "{reasons:?}"
        );
    }
}

#[test]
fn an_issuer_that_may_not_grant_yet_calls_nobody_too_fast() {
    let (mut acme, key) = Acme::start(2, &[rate("pace", "1000/s", 1000)]);
    // The new issuer waits for this edge until its shares have expired.
    acme.kill_edge(1);
    acme.move_slot("acme");
    acme.run_for(1500);
    assert_eq!(acme.check(0, key).reason, Reason::Unavailable);
}
