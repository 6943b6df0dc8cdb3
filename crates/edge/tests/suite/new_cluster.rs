//! Tests an edge whose cluster is wiped, or restored from a backup, while it keeps its name.

use crate::world::{DEADLINE, World, allow, limit, name, open_session, ready, until};
use tollgate_core::base::ids::{Incarnation, NodeId};
use tollgate_core::model::account::Per;
use tollgate_core::protocol::cluster_info::ClusterId;
use tollgate_edge::internals::Journal;
use tollgate_edge::{CheckRequest, Edge, Reason, SettleError};

/// The new cluster has the same customer and limit, so its account has the same name.
fn acme(world: &World, quota: u64) -> String {
    let limits = [limit("calls", Per::Customer, quota)];
    world.state().add_customer("acme", &limits)
}

async fn reason(edge: &Edge, key: &str) -> Reason {
    edge.check_or_wait(&CheckRequest::new(key)).await.reason()
}

/// Checks that the edge admits exactly the new cluster's quota, and reports nothing else to it.
async fn serves_only_the_new_cluster(world: &World, edge: Edge, old_key: &str) {
    let key = acme(world, 20);
    let revision = world.state().ledger.catalog().revision();
    world
        .until("a session", |state| state.ledger.sessions().count() == 1)
        .await;
    until("the edge is ready", || {
        let status = edge.status();
        status.ready && status.revision == revision
    })
    .await;
    assert_eq!(reason(&edge, old_key).await, Reason::CredentialInvalid);
    allow(&edge, &key, 20).await;
    assert_eq!(reason(&edge, &key).await, Reason::QuotaExceeded);
    assert!(edge.close(DEADLINE).await.is_nothing());
    let state = world.state();
    assert_eq!((state.sums(), state.used()), ((20, 0, 0), 20));
    assert_eq!(state.ledger.suspense_units(), 0);
}

async fn is_replaced_under_a_running_edge(id: ClusterId, incarnation: Incarnation) {
    let world = World::with_nodes(2);
    // The old cluster's epochs and revision are ahead of the new one's.
    for _ in 0..6 {
        world.state().spread(&[NodeId(1), NodeId(2)]);
    }
    let old_key = acme(&world, 100_000);
    world.state().add_key("acme");
    let edge = ready(world.config_with_journal("e")).await;
    let (session, _) = open_session(&edge);
    // The edge holds units, a reservation, and usage that is not acknowledged.
    world.state().lose_report_answers = true;
    allow(&edge, &old_key, 50).await;
    let (_, reservation) = edge
        .reserve(&CheckRequest::new(&old_key), tollgate_edge::RESERVATION_TTL)
        .await;
    until("units and a report", || {
        let status = edge.status();
        status.held > 0 && status.unacknowledged > 0
    })
    .await;
    let granted = edge.status().traffic.granted;

    world.state().begin_anew(id, incarnation);
    world.state().lose_report_answers = false;
    world
        .until("a session", |state| state.ledger.sessions().count() == 1)
        .await;
    let settled = edge.settle(reservation.unwrap(), Some(1));
    assert_eq!(settled, Err(SettleError::Unknown));
    assert!(
        edge.status().traffic.granted >= granted,
        "counters never fall"
    );
    serves_only_the_new_cluster(&world, edge, &old_key).await;

    let aside = world.home.path().join(format!("journal.lost-{session}"));
    let aside = Journal::open(&aside, &name("c"), &name("e")).unwrap();
    let kept = aside.kept();
    let reported = kept.reports.iter().flat_map(|report| &report.usage);
    let unreported = kept
        .checkpoint
        .iter()
        .flat_map(|kept| &kept.usage)
        .map(|(_, line)| line);
    let units: u64 = reported.chain(unreported).map(|line| line.units).sum();
    assert_eq!(units, 51, "the old usage is kept for the operator");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_edge_starts_over_with_a_wiped_cluster() {
    is_replaced_under_a_running_edge(ClusterId(2), Incarnation(1)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_edge_starts_over_with_a_new_incarnation() {
    is_replaced_under_a_running_edge(ClusterId(1), Incarnation(2)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_journal_from_before_the_wipe_is_not_resumed() {
    let world = World::with_nodes(1);
    let old_key = acme(&world, 100_000);
    let edge = ready(world.config_with_journal("e")).await;
    world.state().lose_report_answers = true;
    allow(&edge, &old_key, 5).await;
    world.until("a report", |state| state.used() == 5).await;
    let mut config = world.config("e");
    let crashed = config.journal.insert(world.home.path().join("crashed"));
    std::fs::copy(world.journal(), crashed).unwrap();
    edge.close(std::time::Duration::ZERO).await;

    world.state().begin_anew(ClusterId(2), Incarnation(1));
    world.state().lose_report_answers = false;
    serves_only_the_new_cluster(&world, ready(config).await, &old_key).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_majority_cannot_take_the_edge_to_its_cluster() {
    let world = World::with_nodes(1);
    let key = acme(&world, 100_000);
    let edge = world.edge("e").await;
    let session = open_session(&edge);
    let own = world.state().info.clone();
    {
        let mut state = world.state();
        (state.info.id, state.info.confirmed) = (Some(ClusterId(2)), false);
        state.cut();
    }
    until("the node is rejected", || {
        let error = edge.status().nodes[0].last_error.clone();
        error.is_some_and(|error| error.contains("no majority has confirmed"))
    })
    .await;
    world.state().info = own;
    allow(&edge, &key, 5).await;
    assert_eq!(open_session(&edge), session);
}
