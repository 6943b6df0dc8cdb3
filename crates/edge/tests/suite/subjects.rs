//! Tests of limits per user and per address.

use crate::world::{DEADLINE, World, limit, ready, until};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Instant;
use tollgate_core::base::ids::NodeId;
use tollgate_core::model::account::Per;
use tollgate_core::model::catalog::{Allowance, Limit, Pace};
use tollgate_core::model::rate::Rate;
use tollgate_edge::{CheckRequest, Edge, Reason};

fn per_address(per_hour: u64, burst: u64) -> Limit {
    let rate = Rate::per_hour(per_hour).unwrap();
    Limit {
        allowance: Allowance::Rate(Pace { rate, burst }),
        ..limit("burst", Per::Ip, 0)
    }
}

/// Checks by turns at these edges until one refuses; answers how many were allowed, and why no
/// more.
async fn exhaust(edges: &[&Edge], request: &CheckRequest<'_>) -> (u64, Reason) {
    for (allowed, edge) in (0..).zip(edges.iter().cycle()) {
        let decision = edge.check_or_wait(request).await;
        if !decision.is_allowed() {
            return (allowed, decision.reason());
        }
    }
    unreachable!("there are edges")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_of_one_key_have_limits_of_their_own_and_share_the_keys() {
    let world = World::with_nodes(3);
    let limits = [
        limit("each", Per::User, 10),
        limit("calls", Per::Customer, 25),
    ];
    let key = world.state().add_customer("acme", &limits);
    let (one, two) = (world.edge("one").await, world.edge("two").await);
    let edges = [&one, &two];
    let by = |user| CheckRequest::new(&key).by_user(user);
    let refused = Reason::QuotaExceeded;
    assert_eq!(exhaust(&edges, &by("anna")).await, (10, refused));
    assert_eq!(exhaust(&edges, &by("Jörg Müller")).await, (10, refused));
    // Whoever names nobody is one user more; what is left for everyone ends first.
    assert_eq!(exhaust(&edges, &by("")).await, (5, refused));
    assert_eq!(exhaust(&edges, &by("bert")).await, (0, refused));

    // Another plan counts for those who are known, too.
    let more = [
        limit("each", Per::User, 12),
        limit("calls", Per::Customer, 100),
    ];
    world.state().set_limits("acme", &more);
    let revision = world.state().ledger.catalog().revision();
    for edge in edges {
        until("the change", || edge.status().revision >= revision).await;
    }
    assert_eq!(exhaust(&edges, &by("anna")).await, (2, refused));

    for edge in [one, two] {
        assert!(edge.close(DEADLINE).await.is_nothing());
    }
    assert_eq!(world.state().used(), 27, "metered once, whoever it was");
    let (settled, with_edges) = world.state().settled_and_with_edges();
    assert_eq!((settled, with_edges), (54, 0), "in two accounts each");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revoked_key_ends_for_all_its_callers_and_other_keys_of_the_license_go_on() {
    let world = World::with_nodes(1);
    let key = world
        .state()
        .add_customer("acme", &[limit("each", Per::User, 100)]);
    let other = world.state().add_key("acme");
    let edge = world.edge("e").await;
    let users = ["anna", "bert", ""];
    for user in users {
        for key in [&key, &other] {
            let request = CheckRequest::new(key).by_user(user);
            assert!(edge.check_or_wait(&request).await.is_allowed());
        }
    }
    let known = || (edge.status().principals, edge.status().subjects);
    until("all told apart", || known() == (2, 4)).await;
    world.state().revoke(&key);
    let anna = CheckRequest::new(&key).by_user("anna");
    let revoked = || edge.check(&anna).reason() == Reason::CredentialRevoked;
    until("the key is revoked", revoked).await;
    for user in users {
        let refused = edge.check(&CheckRequest::new(&key).by_user(user));
        assert_eq!(refused.reason(), Reason::CredentialRevoked);
        let request = CheckRequest::new(&other).by_user(user);
        let allowed = edge.check_or_wait(&request).await;
        assert_eq!(allowed.reason(), Reason::Ok);
    }
    until("forgotten", || edge.status().subjects == 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_address_has_a_rate_of_its_own_over_all_edges() {
    const PER_SECOND: u64 = 2;
    const BURST: u64 = 10;
    let world = World::with_nodes(1);
    let limits = [
        per_address(PER_SECOND * 3600, BURST),
        limit("calls", Per::Customer, 1_000_000),
    ];
    let key = world.state().add_customer("acme", &limits);
    let (one, two) = (world.edge("one").await, world.edge("two").await);
    let from = |address: &str| CheckRequest::new(&key).from_source(address.parse().unwrap());
    // The bucket of a new epoch begins empty: a burst is there when the rate has refilled it.
    let full = async {
        let mut address = 0x0a00_0000;
        loop {
            address += 1;
            let stranger = Ipv4Addr::from(address).to_string();
            let (allowed, why) = exhaust(&[&one], &from(&stranger)).await;
            assert_eq!(why, Reason::RateLimited);
            if allowed >= BURST {
                return;
            }
        }
    };
    tokio::time::timeout(DEADLINE, full).await.unwrap();
    // Each has a burst, however many had theirs; all of a /64 is one.
    for addresses in [["10.2.0.1", "10.2.0.1"], ["2001:db8::1", "2001:db8::2"]] {
        let began = Instant::now();
        let first = exhaust(&[&one], &from(addresses[0])).await.0;
        let second = exhaust(&[&two], &from(addresses[1])).await.0;
        let passed_ms = u64::try_from(began.elapsed().as_millis()).unwrap() + 1;
        let most = BURST + (PER_SECOND * passed_ms).div_ceil(1000);
        assert!(first > BURST / 2, "{first}");
        assert!(first + second <= most, "{first} + {second} > {most}");
    }
}

/// Addresses that call once.
const ONCE: u32 = 1_000_000;
/// Callers told apart that an edge, and an issuer, remembers at most.
const REMEMBERED_MAX: usize = 100_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_million_addresses_leave_nothing_behind_also_while_the_cluster_is_away() {
    let world = World::with_nodes(1);
    let limits = [
        per_address(360_000, 5),
        limit("calls", Per::Customer, 100_000),
    ];
    let key = world.state().add_customer("acme", &limits);
    let edge = world.edge("e").await;
    let request = CheckRequest::new(&key);
    let regular = request.from_source(Ipv4Addr::LOCALHOST.into());
    let (mut admitted, mut peak): (u64, usize) = (0, 0);
    for _ in 0..3 {
        let decision = edge.check_or_wait(&regular).await;
        assert_eq!(decision.reason(), Reason::Ok);
        admitted += 1;
    }
    for address in 0..ONCE {
        if address == ONCE / 4 {
            world.state().mute(NodeId(1));
        }
        if address == ONCE * 3 / 4 {
            world.state().hear(NodeId(1));
        }
        if address % 10_000 == 0 {
            let subjects = edge.status().subjects;
            peak = peak.max(subjects);
            let divided = world.state().divided();
            assert!(divided <= REMEMBERED_MAX + 1, "{divided}");
        }
        let once = request.from_source(IpAddr::from(Ipv4Addr::from(0x0a00_0000 + address)));
        admitted += u64::from(edge.check(&once).is_allowed());
        if address % 10_000 == 0 && address < ONCE / 4 {
            // Who waits is served amid the others, unless too many ask at that moment.
            let served = async {
                while !edge.check_or_wait(&once).await.is_allowed() {
                    tokio::task::yield_now().await;
                }
            };
            tokio::time::timeout(DEADLINE, served).await.unwrap();
            admitted += 1;
        }
    }
    assert!((1..=REMEMBERED_MAX).contains(&peak), "{peak}");
    // The flood can take the caller's place at the issuer. It then shares the common bucket, which only a
    // check that waits can reach.
    let served = async {
        while !edge.check_or_wait(&regular).await.is_allowed() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(DEADLINE, served).await.unwrap();
    admitted += 1;
    let status = edge.status();
    assert_eq!((status.principals, status.accounts), (1, 1), "{status:?}");
    let rows = world.state().ledger.accounts().count();
    assert_eq!(rows, 1, "no address has a row");
    assert!(edge.close(DEADLINE).await.is_nothing());
    assert_eq!(world.state().used(), admitted);
}

/// On a single thread, all checks ask before the driver hears of the first.
#[tokio::test]
async fn a_burst_with_one_new_key_is_not_taken_for_guessing() {
    let world = World::with_nodes(1);
    let key = world
        .state()
        .add_customer("acme", &[limit("calls", Per::Customer, 100_000)]);
    let edge = ready(world.config("e")).await;
    let mut checks = tokio::task::JoinSet::new();
    for _ in 0..1000 {
        let (edge, key) = (edge.clone(), key.clone());
        checks.spawn(async move {
            let request = CheckRequest::new(&key).from_source(Ipv4Addr::LOCALHOST.into());
            edge.check_or_wait(&request).await.reason()
        });
    }
    let reasons = checks.join_all().await;
    let refused: Vec<_> = reasons
        .iter()
        .filter(|reason| **reason != Reason::Ok)
        .collect();
    assert_eq!(refused.len(), 0, "the first is {:?}", refused.first());
}
