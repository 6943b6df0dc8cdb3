//! Tests of keys that a node's answer alone must not let in or keep out.

use crate::world::{World, limit, until};
use tollgate_core::base::ids::{Slot, Units};
use tollgate_core::model::account::{Environment, Per};
use tollgate_edge::{CheckRequest, Edge, Reason};

/// Checks as long as one passes; answers how many did.
async fn spend(edge: &Edge, credential: &str) -> Units {
    let request = CheckRequest::new(credential);
    let mut passed = 0;
    loop {
        match edge.check_or_wait(&request).await.reason() {
            Reason::Ok => passed += 1,
            Reason::QuotaExceeded => return passed,
            other => panic!("{other}"),
        }
    }
}

async fn heard(world: &World, edge: &Edge) {
    let revision = world.state().ledger.catalog().revision();
    until("acted on", || edge.status().revision == revision).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_is_not_let_in_under_the_prefix_of_the_other_environment() {
    let world = World::with_nodes(1);
    let daily = limit("daily", Per::Customer, 100);
    let key = world.state().add_customer("acme", &[daily]);
    let other = world.state().last_key("acme", Environment::Test).text;
    let edge = world.edge("e").await;
    for (credential, expected) in [
        (&other, Reason::CredentialInvalid),
        (&key, Reason::Ok),
        (&other, Reason::CredentialInvalid),
    ] {
        let decision = edge.check_or_wait(&CheckRequest::new(credential)).await;
        assert_eq!(decision.reason(), expected);
    }
    assert_eq!(
        spend(&edge, &key).await,
        99,
        "what came with the refused is not lost"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_key_is_judged_by_a_node_that_knows_less_than_the_edge() {
    let world = World::with_nodes(2);
    let daily = limit("daily", Per::Customer, 100);
    let revoked = world.state().add_customer("acme", &[daily]);
    let edge = world.edge("e").await;
    let created = {
        let mut state = world.state();
        // It is asked first.
        let (owner, _) = state.ledger.route(Slot::of("acme")).owner.unwrap();
        state.fall_behind(owner);
        state.revoke(&revoked);
        state.add_key("acme")
    };
    heard(&world, &edge).await;
    for (key, reason) in [(revoked, Reason::CredentialRevoked), (created, Reason::Ok)] {
        let decision = edge.check_or_wait(&CheckRequest::new(&key)).await;
        assert_eq!(decision.reason(), reason);
    }
    assert!(
        world.state().asked.resolves_behind >= 2,
        "else this tests nothing"
    );
}
