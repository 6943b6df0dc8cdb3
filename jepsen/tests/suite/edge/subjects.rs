//! Tests of limits per user and per address.

use super::acme::{Acme, Request, by, count, from, quota, rate};
use std::net::{IpAddr, Ipv4Addr};
use tollgate_core::ledger::accounts::cardinality::SUBJECT_ROW_BYTES;
use tollgate_core::model::subject_memory::SubjectBudgets;
use tollgate_core::shares::divider::BARE_BUCKET_BYTES;
use tollgate_edge::Edge;
use tollgate_edge::Reason::{self, QuotaExceeded, RateLimited};

fn address(key: Request, number: u32) -> Request {
    from(key, Ipv4Addr::from_bits(0x0a00_0000 + number))
}

#[test]
fn users_of_one_key_have_limits_of_their_own_and_share_the_keys() {
    let limits = |each, all| [quota("each", each).with("per", "user"), quota("calls", all)];
    let (mut acme, key) = Acme::start(2, &limits(10, 25));
    // Requests without a user count as one more user, and the customer's quota ends first.
    for (user, allowed) in [("anna", 10), ("Jörg Müller", 10), ("", 5), ("bert", 0)] {
        assert_eq!(
            acme.exhaust(&[0, 1], by(key, user)),
            (allowed, QuotaExceeded)
        );
    }
    acme.set_limits(&limits(12, 100));
    assert_eq!(acme.exhaust(&[0, 1], by(key, "anna")), (2, QuotaExceeded));
    assert_eq!((acme.bill(2), acme.with_edges()), (27, 0));
    assert_eq!(acme.settled().iter().sum::<u64>(), 2 * 27);
}

#[test]
fn a_revoked_key_ends_for_all_its_users_and_other_keys_of_the_license_continue() {
    let (mut acme, key) = Acme::start(1, &[quota("each", 100).with("per", "user")]);
    let (other, users) = (acme.new_key(), ["anna", "bert", ""]);
    for user in users {
        acme.allow(0, by(key, user), 1);
        acme.allow(0, by(other, user), 1);
    }
    let status = acme.status(0);
    assert_eq!((status.principals, status.subjects), (2, 4));
    acme.revoke(key);
    for user in users {
        assert_eq!(acme.check_now(0, by(key, user)), Reason::CredentialRevoked);
        acme.allow(0, by(other, user), 1);
    }
    assert_eq!(acme.status(0).subjects, 2);
}

#[test]
fn each_address_has_a_rate_of_its_own_over_all_edges() {
    let limits = [
        rate("pace", "2/s", 10).with("per", "ip"),
        quota("calls", 1_000_000),
    ];
    let (mut acme, key) = Acme::start(2, &limits);
    // All addresses of a /64 count as one.
    for addresses in [["10.2.0.1", "10.2.0.1"], ["2001:db8::1", "2001:db8::2"]] {
        let [one, two] = addresses.map(|it| from(key, it.parse::<IpAddr>().unwrap()));
        assert_eq!(acme.exhaust(&[0], one), (10, RateLimited));
        assert_eq!(acme.exhaust(&[1], two), (0, RateLimited));
    }
}

#[test]
fn a_flood_of_addresses_leaves_nothing_behind_also_while_the_cluster_is_away() {
    /// The most addresses that an edge or an issuer remembers.
    const REMEMBERED_MAX: usize = 100_000;
    let limits = [
        rate("pace", "100/s", 5).with("per", "ip"),
        quota("calls", 100_000),
    ];
    let (mut acme, key) = Acme::start(1, &limits);
    let regular = from(key, Ipv4Addr::LOCALHOST);
    acme.allow(0, regular, 3);
    let mut addresses = (0x0a00_0000..).map(|it| from(key, Ipv4Addr::from_bits(it)));
    let (mut admitted, mut peak) = (3, 0);
    for batch in 0..160 {
        match batch {
            40 => acme.cut_off(0, 800),
            // A check that waits is served amid the others.
            0..40 => {
                acme.allow(0, addresses.next().unwrap(), 1);
                admitted += 1;
            }
            _ => {}
        }
        let batch = addresses.by_ref().take(1000);
        admitted += acme.with(0, |edge| {
            batch.filter(|it| edge.on(it).check().is_allowed()).count()
        });
        acme.run_for(10);
        peak = peak.max(acme.with(0, Edge::status).subjects);
        assert!(acme.rate_accounts() <= REMEMBERED_MAX + 1);
    }
    let status = acme.status(0);
    assert_eq!(peak.max(status.subjects), REMEMBERED_MAX);
    assert_eq!((status.principals, status.accounts), (1, 1));
    acme.allow(0, regular, 1);
    assert_eq!(acme.bill(1), admitted as u64 + 1);
    assert_eq!(acme.settled().len(), 1, "no address has a row");
}

#[test]
fn a_quiet_address_leaves_nothing_at_its_edge() {
    let (mut acme, key) = Acme::start(1, &[rate("pace", "100/min", 100).with("per", "ip")]);
    for batch in 0..60 {
        let reasons = acme.check_all((0..200).map(|it| address(key, batch * 200 + it)));
        assert_eq!(count(&reasons, Reason::Ok), 200);
    }
    acme.run_for(3000);
    assert_eq!(acme.status(0).subjects, 0);
    assert!(acme.rate_accounts() <= 1);
    assert_eq!(acme.bill(1), 12_000);
}

#[test]
fn a_first_check_takes_one_round_trip_whatever_its_limits() {
    const ONE_WAY_MS: u64 = 40;
    let per_ip = |limit: super::acme::Limit| limit.with("per", "ip");
    let (mut acme, key) = Acme::start(
        1,
        &[
            per_ip(rate("second", "10/s", 10)),
            per_ip(quota("day", 100)),
            per_ip(rate("minute", "100/min", 100)),
            rate("user", "5/s", 5).with("per", "user"),
        ],
    );
    acme.allow(0, address(by(key, "first"), 0), 1);
    acme.set_distance(ONE_WAY_MS);
    let began = acme.now();
    acme.allow(0, address(by(key, "anna"), 1), 1);
    let took_ms = acme.now() - began;
    assert!(
        (2 * ONE_WAY_MS..4 * ONE_WAY_MS).contains(&took_ms),
        "{took_ms} ms"
    );
}

#[test]
fn a_full_table_serves_known_addresses_and_tells_new_ones_the_truth() {
    let budgets = SubjectBudgets {
        rates: 2 * 200 * BARE_BUCKET_BYTES,
        quotas: 2 * 200 * SUBJECT_ROW_BYTES,
    };
    for limit in [rate("each", "3/h", 3), quota("each", 3)] {
        let limit = limit.with("per", "ip");
        let (mut acme, key) = Acme::start(1, std::slice::from_ref(&limit));
        (0..3).for_each(|node| acme.set_subject_budgets(node, budgets));
        let reasons: Vec<_> = (0..300)
            .map(|it| acme.check(0, address(key, it)).reason)
            .collect();
        let (admitted, turned_away) = (
            count(&reasons, Reason::Ok),
            count(&reasons, Reason::Unavailable),
        );
        assert!((100..=201).contains(&admitted), "{admitted}");
        assert_eq!(admitted + turned_away, 300);
        assert_eq!(acme.exhaust(&[0], address(key, 0)).0, 2);

        assert!(acme.record(0, address(key, 301)).decision.is_allowed());

        acme.set_limits(&[limit.with("on_unavailable", "allow")]);
        assert_eq!(acme.check(0, address(key, 300)).reason, Reason::Emergency);
        assert_eq!(acme.bill(1), admitted as u64 + 4);
        assert!(acme.settled().len() <= 201);
    }
}

#[test]
fn a_new_address_has_its_whole_burst_at_once_beside_a_quota() {
    let limits = [quota("day", 100), rate("pace", "20/min", 20)].map(|it| it.with("per", "ip"));
    let (mut acme, key) = Acme::start(1, &limits);
    acme.allow(0, address(key, 0), 1);
    for (number, at_once) in [(1, 20), (2, 10), (3, 5)] {
        for _ in 0..20 / at_once {
            let reasons = acme.check_all(vec![address(key, number); at_once]);
            assert_eq!(count(&reasons, Reason::Ok), at_once, "{reasons:?}");
        }
    }
}
