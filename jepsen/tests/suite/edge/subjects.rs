//! Tests of limits per user and per address.

use super::acme::{Acme, by, from, quota, rate};
use std::net::{IpAddr, Ipv4Addr};
use tollgate_edge::Edge;
use tollgate_edge::Reason::{self, QuotaExceeded, RateLimited};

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
