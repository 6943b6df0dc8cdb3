//! Tests of `on_unavailable`, which decides what an edge does while no node answers.

use super::acme::{Acme, Limit, NEWS_MS, Request, by, costing, count, permits, quota, rate};
use tollgate_edge::Edge;
use tollgate_edge::Reason::{self, Emergency, QuotaExceeded, Unavailable};

const QUOTA: u64 = 1000;
/// The `max_stale` of simulated edges, and a margin for their clocks.
const STALE_MS: u64 = 31_000;
/// An issuer counts as silent after 3 s.
const SILENT_MS: u64 = 5000;

fn calls(on_unavailable: &str) -> Limit {
    quota("calls", QUOTA).with("on_unavailable", on_unavailable)
}

/// Starts a cluster whose edge has admitted one request, and leased units for more.
fn in_use(limits: &[Limit]) -> (Acme, Request) {
    let (mut acme, key) = Acme::start(1, limits);
    acme.allow(0, key, 1);
    acme.run_for(1000);
    (acme, key)
}

/// Cuts the edge off until [`reconnect`], and waits until its cache is stale.
pub(super) fn go_stale(acme: &mut Acme) {
    acme.cut_off(0, 3_600_000);
    acme.run_for(STALE_MS);
    assert!(!acme.status(0).ready);
}

fn reconnect(acme: &mut Acme) {
    acme.heal();
    acme.run_for(NEWS_MS);
    assert!(acme.status(0).ready);
}

#[test]
fn limits_say_whether_checks_go_on_and_all_that_passes_is_billed() {
    for policy in ["deny", "emergency", "allow"] {
        let (mut acme, key) = in_use(&[calls(policy)]);
        go_stale(&mut acme);
        assert_eq!(acme.with(0, Edge::can_admit), policy != "deny");
        let held = acme.status(0).held;
        assert!(held > 0);
        let (allowed, before, after) = match policy {
            "deny" => (0, Unavailable, Unavailable),
            "emergency" => (held, Emergency, Unavailable),
            _ => (2 * QUOTA, Emergency, Emergency),
        };
        assert_eq!(acme.peek(0, key).reason, before, "{policy}");
        for _ in 0..allowed {
            assert_eq!(acme.check(0, key).reason, Emergency, "{policy}");
        }
        assert_eq!(acme.peek(0, key).reason, after, "{policy}");
        let begun = acme.wait(0, async move |edge| edge.on(&key).begin().await.0.reason());
        assert_eq!(begun, after, "{policy}");
        let stranger = acme.new_key();
        assert_eq!(acme.check(0, stranger).reason, Unavailable);

        reconnect(&mut acme);
        assert!(acme.with(0, Edge::can_admit));
        if policy != "allow" {
            acme.allow(0, key, 1);
        }
        // Either the last request of the outage was admitted, or the first one after it.
        let used = 1 + allowed + 1;
        assert_eq!((acme.bill(1), acme.settled()), (used, vec![used]));
        // All that was admitted without leased units is excess.
        assert_eq!(
            acme.excess(),
            if policy == "allow" {
                used - 1 - held
            } else {
                0
            }
        );
    }
}

#[test]
fn users_fail_open_too_even_those_who_first_come_during_the_outage() {
    let (mut acme, key) = Acme::start(1, &[calls("allow").with("per", "user")]);
    acme.allow(0, by(key, "anna"), 1);
    go_stale(&mut acme);
    for user in ["anna", "bert", ""] {
        assert_eq!(acme.check(0, by(key, user)).reason, Emergency, "{user}");
    }
    // A new user who does not wait is admitted the next time.
    let carl = [(); 2].map(|()| acme.check_now(0, by(key, "carl")));
    assert_eq!(carl, [Unavailable, Emergency]);
    reconnect(&mut acme);
    assert_eq!((acme.bill(1), acme.settled()), (5, vec![1, 2, 1, 1]));
}

/// More checks arrive at once than may wait for units.
#[test]
fn a_flood_does_not_pass_for_an_outage() {
    let (mut acme, key) = Acme::start(1, &[quota("calls", 10).with("on_unavailable", "allow")]);
    acme.allow(0, key, 1);
    let reasons = acme.check_all(std::iter::repeat_n(key, 10_000));
    assert_eq!(
        [Reason::Ok, Emergency].map(|it| count(&reasons, it)),
        [9, 0]
    );
}

#[test]
fn a_view_nobody_confirms_is_not_trusted_for_ever() {
    for limit in [quota("calls", QUOTA), permits(1)] {
        let (mut acme, key) = in_use(&[limit]);
        assert_eq!(acme.check_now(0, key), Reason::Ok);
        go_stale(&mut acme);
        assert!(acme.status(0).stale_ms > Some(30_000));
        assert_eq!(acme.check_now(0, key), Unavailable);
    }
}

#[test]
fn checks_fail_open_without_waiting_while_only_their_issuer_is_silent() {
    let paced = rate("pace", "1000/s", QUOTA).with("on_unavailable", "allow");
    for (limit, during, after) in [
        (calls("deny"), Unavailable, QuotaExceeded),
        (calls("allow"), Emergency, QuotaExceeded),
        (paced, Emergency, Reason::Ok),
    ] {
        let (mut acme, key) = in_use(&[limit]);
        acme.cut_off_issuer(0, "acme");
        acme.run_for(SILENT_MS);
        let status = acme.status(0);
        assert_eq!((status.silent_slots, status.ready), (1, true));
        // This is more than an edge ever holds.
        let (all, began) = (costing(key, QUOTA), acme.now());
        assert_eq!(acme.check_now(0, all), during);
        if during == Emergency {
            assert_eq!(acme.check(0, all).reason, Emergency);
            let is_quota = after == QuotaExceeded;
            assert_eq!(
                acme.peek(0, all).reason,
                if is_quota { Emergency } else { Reason::Ok }
            );
            assert_eq!(acme.now(), began);
        }
        reconnect(&mut acme);
        assert_eq!(acme.check(0, all).reason, after);
    }
}

#[test]
fn a_rate_that_fails_open_continues_within_the_held_units_of_a_quota_that_does_not() {
    // The rate is too small to be divided, so no check passes it without its issuer.
    let limits = [
        calls("deny").with("per", "key"),
        rate("pace", "100/s", 1).with("on_unavailable", "allow"),
    ];
    let (mut acme, one) = in_use(&limits);
    let held = acme.status(0).held;
    let two = acme.new_key();
    acme.allow(0, two, 1);
    acme.cut_off_issuer(0, "acme");
    acme.run_for(SILENT_MS);
    for _ in 0..held {
        assert_eq!(acme.check_now(0, one), Emergency);
    }
    assert_eq!(acme.check_now(0, one), Unavailable);
    assert_eq!(acme.peek(0, two).reason, Reason::Ok);
    assert_eq!(acme.peek(0, costing(two, QUOTA)).reason, QuotaExceeded);
    // Now the key may have been revoked.
    go_stale(&mut acme);
    assert_eq!(acme.check_now(0, two), Unavailable);
    reconnect(&mut acme);
    assert_eq!((acme.bill(1), acme.excess()), (2 + held, 0));
}

#[test]
fn usage_that_has_happened_is_billed_although_nobody_can_be_asked() {
    let (mut acme, key) = in_use(&[calls("deny")]);
    acme.cut_off(0, 3_600_000);
    // First the edge lacks units, and then a fresh cache as well.
    assert_eq!(acme.record(0, costing(key, 400)).reason, Emergency);
    go_stale(&mut acme);
    assert_eq!(acme.record(0, costing(key, 400)).reason, Emergency);
    let stranger = acme.new_key();
    assert_eq!(acme.record(0, stranger).reason, Unavailable);
    reconnect(&mut acme);
    assert_eq!((acme.bill(1), acme.settled()), (801, vec![801]));
}
