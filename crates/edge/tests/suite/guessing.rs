//! Tests that wrong credentials cost the nodes few lookups, and that honest callers are still served.

use crate::world::{DEADLINE, World, limit, ready, until};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Instant;
use tokio::task::JoinSet;
use tollgate_core::base::ids::Slot;
use tollgate_core::model::account::{Environment, Per};
use tollgate_core::model::credential::{RANDOM_BYTES, compose};
use tollgate_edge::{CheckRequest, Edge, EdgeConfig, Reason};

const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 9));

/// A key with a correct checksum that no node knows.
fn wrong_key(number: u32) -> String {
    let mut random = [0xa5; RANDOM_BYTES];
    random[4..8].copy_from_slice(&number.to_be_bytes());
    compose(Environment::Live, Slot::of("acme"), &random).text
}

/// A cluster with this many keys, and an edge that has seen none of them.
async fn cold_edge(keys: usize) -> (World, Edge, Vec<String>) {
    let world = World::with_nodes(1);
    let limits = [limit("calls", Per::Customer, 1_000_000)];
    let mut all = vec![world.state().add_customer("acme", &limits)];
    all.extend((1..keys).map(|_| world.state().add_key("acme")));
    let config = EdgeConfig {
        cold_deadline: DEADLINE,
        ..world.config("e")
    };
    (world, ready(config).await, all)
}

async fn reason(edge: &Edge, key: &str, source: IpAddr) -> Reason {
    let request = CheckRequest::new(key).from_source(source);
    edge.check_or_wait(&request).await.reason()
}

/// Checks all keys at once from [`ADDRESS`].
async fn all_at_once(edge: &Edge, keys: impl IntoIterator<Item = String>) -> Vec<Reason> {
    let mut checks = JoinSet::new();
    for key in keys {
        let edge = edge.clone();
        checks.spawn(async move { reason(&edge, &key, ADDRESS).await });
    }
    checks.join_all().await
}

#[tokio::test]
async fn a_flood_of_wrong_keys_causes_few_lookups_and_locks_nobody_out() {
    flood(100_000).await;
}

#[tokio::test]
#[ignore = "takes more than a minute in a debug build: `cargo xtask guesses`"]
async fn a_million_wrong_keys_cause_few_lookups_and_lock_nobody_out() {
    flood(1_000_000).await;
}

/// Sends up to a million wrong keys from [`ADDRESS`], with honest requests between them.
async fn flood(guesses: u32) {
    let (world, edge, keys) = cold_edge(101).await;
    assert_eq!(reason(&edge, &keys[0], ADDRESS).await, Reason::Ok);
    for number in 0..guesses {
        let key = wrong_key(number);
        let outcome = edge.admit(&CheckRequest::new(&key).from_source(ADDRESS));
        assert!(!outcome.is_allowed());
        if number % 500 == 0 {
            // The driver and the node run on this thread too.
            tokio::task::yield_now().await;
        }
        if number % 10_000 == 0 {
            let at = u8::try_from(number / 10_000 + 1).unwrap();
            let (new_key, elsewhere) = (&keys[usize::from(at)], [198, 51, 100, at].into());
            assert_eq!(reason(&edge, new_key, elsewhere).await, Reason::Ok);
            assert_eq!(reason(&edge, &keys[0], ADDRESS).await, Reason::Ok);
        }
    }
    let lookups = world.state().asked.resolves;
    assert!(lookups < 1000, "{lookups}, including the honest ones");
    assert!(edge.guess_counts().throttled > u64::from(guesses) * 9 / 10);
}

#[tokio::test]
async fn thousands_of_valid_keys_at_once_from_one_address_are_all_served() {
    let (_world, edge, keys) = cold_edge(3000).await;
    let reasons = all_at_once(&edge, keys).await;
    assert_eq!(reasons.iter().find(|it| **it != Reason::Ok), None);
}

#[tokio::test]
async fn thousands_of_wrong_keys_at_once_are_stopped_after_the_first_batch() {
    let (world, edge, _) = cold_edge(1).await;
    let reasons = all_at_once(&edge, (0..3000).map(wrong_key)).await;
    let count = |reason| reasons.iter().filter(|it| **it == reason).count() as u64;
    let lookups = world.state().asked.resolves;
    assert!((100..200).contains(&lookups), "{lookups}");
    let counts = [Reason::CredentialInvalid, Reason::RateLimited].map(count);
    assert_eq!(counts, [lookups, 3000 - lookups]);
}

#[tokio::test]
async fn mistyped_keys_do_not_lock_out_an_office_while_the_catalog_changes() {
    let (world, edge, _) = cold_edge(1).await;
    for _ in 0..40 {
        // Each change makes the edge doubt that the mistyped keys are still wrong.
        let new_key = world.state().add_key("acme");
        assert_eq!(reason(&edge, &new_key, ADDRESS).await, Reason::Ok);
        for mistyped in 0..5 {
            let reason = reason(&edge, &wrong_key(mistyped), ADDRESS).await;
            assert!(matches!(
                reason,
                Reason::CredentialInvalid | Reason::RateLimited
            ));
        }
    }
    assert!(edge.guess_counts().wrong >= 50);
}

#[tokio::test]
async fn requests_without_an_address_share_one_budget() {
    let (world, edge, keys) = cold_edge(1).await;
    let began = Instant::now();
    for number in 0..10_000 {
        assert!(
            !edge
                .admit(&CheckRequest::new(&wrong_key(number)))
                .is_allowed()
        );
        if number % 100 == 0 {
            tokio::task::yield_now().await;
        }
    }
    until("throttled", || edge.guess_counts().throttled > 0).await;
    let lookups = u128::from(world.state().asked.resolves);
    // The budget regains one lookup in 10 ms. On a machine that is so slow that answers take more than
    // 5 s, each batch of 1,000 is also given up after that time and makes room for another.
    let elapsed_ms = began.elapsed().as_millis();
    let most = 1001 + elapsed_ms / 10 + elapsed_ms / 5000 * 1000;
    assert!(lookups <= most, "{lookups} in {elapsed_ms} ms");
    assert_eq!(reason(&edge, &keys[0], ADDRESS).await, Reason::Ok);
}

#[tokio::test]
async fn tokens_draw_on_the_same_budget_and_valid_ones_wait_for_their_turn() {
    let (_world, edge, _) = cold_edge(1).await;
    let verified = async |is_valid: bool| {
        let mut tokens = JoinSet::new();
        for _ in 0..1000 {
            let edge = edge.clone();
            tokens.spawn(async move {
                let guess = edge.count_guess(Some(ADDRESS)).await?;
                tokio::time::sleep(std::time::Duration::from_millis(10)).await;
                if !is_valid {
                    guess.wrong();
                }
                Ok::<_, Reason>(())
            });
        }
        tokens.join_all().await.into_iter().flatten().count()
    };
    assert_eq!(verified(true).await, 1000);
    assert!((100..200).contains(&verified(false).await));
    let reasons = all_at_once(&edge, (0..50).map(wrong_key)).await;
    assert!(reasons.contains(&Reason::RateLimited));
}
