//! Tests that wrong credentials cost the nodes few lookups, and that honest callers are still served.

use super::acme::{Acme, Request, count, from, quota, request};
use std::net::{IpAddr, Ipv4Addr};
use tollgate_core::base::ids::Slot;
use tollgate_core::model::account::Environment;
use tollgate_core::model::credential::{RANDOM_BYTES, compose};
use tollgate_edge::Edge;
use tollgate_edge::Reason::{self, CredentialInvalid, RateLimited};

const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 9));

/// A key with a correct checksum that no node knows.
fn wrong_credential(number: u32) -> String {
    let mut random = [0xa5; RANDOM_BYTES];
    random[4..8].copy_from_slice(&number.to_be_bytes());
    compose(Environment::Live, Slot::of("acme"), &random).text
}

pub(super) fn wrong_key(number: u32) -> Request {
    from(request(wrong_credential(number)), ADDRESS)
}

fn start() -> (Acme, Request) {
    let (acme, key) = Acme::start(1, &[quota("calls", 1_000_000)]);
    (acme, from(key, ADDRESS))
}

/// Presents wrong keys at one moment without waiting. Each must be refused.
fn guess(acme: &mut Acme, numbers: std::ops::Range<u32>, source: Option<IpAddr>) {
    acme.with(0, |edge| {
        for credential in numbers.map(wrong_credential) {
            let mut request = tollgate_edge::Request::new(&credential);
            request.source = source;
            assert!(!edge.on(&request).admit().is_allowed());
        }
    });
}

#[test]
fn a_flood_of_wrong_keys_causes_few_lookups_and_locks_nobody_out() {
    flood(2);
}

#[test]
#[ignore = "takes long in a debug build: `cargo xtask guesses`"]
fn a_million_wrong_keys_cause_few_lookups_and_lock_nobody_out() {
    flood(100);
}

/// Sends rounds of 10,000 wrong keys from [`ADDRESS`], with honest requests between them.
fn flood(rounds: u8) {
    let (mut acme, known) = start();
    let new_keys = acme.add_keys("acme", "acme", rounds.into());
    acme.allow(0, known, 1);
    for (round, new_key) in (0..rounds).zip(new_keys) {
        let first = u32::from(round) * 10_000;
        guess(&mut acme, first..first + 10_000, Some(ADDRESS));
        acme.allow(0, from(request(new_key), [198, 51, 100, round]), 1);
        acme.allow(0, known, 1);
    }
    // The budget of an address is 100 guesses.
    let rounds = u64::from(rounds);
    assert_eq!(acme.status(0).traffic.resolves, 100 + 1 + rounds);
    let counts = acme.with(0, Edge::guess_counts);
    assert_eq!(counts.wrong, 100);
    assert!(counts.throttled >= (rounds - 1) * 10_000, "{counts:?}");
}

#[test]
fn thousands_of_valid_keys_at_once_from_one_address_are_all_served() {
    let (mut acme, _) = start();
    let keys = acme.add_keys("acme", "acme", 3000);
    let reasons = acme.check_all(keys.into_iter().map(|key| from(request(key), ADDRESS)));
    assert_eq!(count(&reasons, Reason::Ok), 3000);
}

#[test]
fn a_burst_with_one_new_key_is_not_taken_for_guessing() {
    let (mut acme, key) = start();
    assert_eq!(count(&acme.check_all(vec![key; 1000]), Reason::Ok), 1000);
}

#[test]
fn thousands_of_wrong_keys_at_once_are_stopped_after_the_first_batch() {
    let (mut acme, _) = start();
    let reasons = acme.check_all((0..3000).map(wrong_key));
    assert_eq!(
        [CredentialInvalid, RateLimited].map(|it| count(&reasons, it)),
        [100, 2900]
    );
    assert_eq!(acme.status(0).traffic.resolves, 100);
}

#[test]
fn mistyped_keys_do_not_lock_out_an_office_while_the_catalog_changes() {
    let (mut acme, _) = start();
    let mut reasons = Vec::new();
    for _ in 0..40 {
        // Each change makes the edge doubt that the mistyped keys are still wrong.
        let new_key = acme.new_key();
        acme.allow(0, from(new_key, ADDRESS), 1);
        reasons.extend((0..5).map(|mistyped| acme.check(0, wrong_key(mistyped)).reason));
    }
    assert_eq!(
        [CredentialInvalid, RateLimited].map(|it| count(&reasons, it)),
        [50, 150]
    );
    assert_eq!(acme.with(0, Edge::guess_counts).wrong, 50);
}

#[test]
fn requests_without_an_address_share_one_budget() {
    let (mut acme, key) = start();
    guess(&mut acme, 0..5000, None);
    // The budget is 1,000 guesses, and regains one in 10 ms.
    acme.run_for(50);
    guess(&mut acme, 5000..10_000, None);
    acme.allow(0, key, 1);
    let lookups = acme.status(0).traffic.resolves - 1;
    assert!((1000..=1000 + 50 / 10).contains(&lookups), "{lookups}");
    let counts = acme.with(0, Edge::guess_counts);
    assert_eq!(
        (counts.wrong, counts.throttled),
        (lookups, 10_000 - lookups)
    );
}

#[test]
fn tokens_draw_on_the_same_budget_and_valid_ones_wait_for_their_turn() {
    let (mut acme, _) = start();
    for (is_valid, expected) in [(true, 1000), (false, 100)] {
        let ask = async |edge: Edge| edge.count_guess(Some(ADDRESS)).await;
        let tokens = [ask; 1000].map(|ask| acme.spawn(0, ask));
        let mut verified = 0;
        for _ in 0..50 {
            let guesses: Vec<_> = tokens.iter().filter_map(|it| it.take()?.ok()).collect();
            verified += guesses.len();
            // A verification takes this long.
            acme.run_for(10);
            acme.with(0, |_| {
                guesses
                    .into_iter()
                    .filter(|_| !is_valid)
                    .for_each(|it| it.wrong());
            });
        }
        assert_eq!(verified, expected);
    }
    assert_eq!(acme.check(0, wrong_key(0)).reason, RateLimited);
}
