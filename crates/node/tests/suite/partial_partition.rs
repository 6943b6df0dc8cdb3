//! Tests a leader that has lost its quorum but still reaches one follower.

use crate::nodes::{Cluster, until};
use crate::toy;
use tollgate_node::raft::RaftSettings;

/// The follower that still hears the leader is needed for a majority, and it votes for nobody else
/// while the heartbeats continue. Without `quorum_loss_probe_interval`, there is never an election.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn three_of_five_elect_a_leader_while_the_old_one_still_reaches_one_of_them() {
    // The timeouts are long, so that a busy machine does not cause the election by itself.
    let settings = RaftSettings {
        election_min_ms: 1000,
        election_max_ms: 1500,
        ..RaftSettings::default()
    };
    let mut cluster = Cluster::start(5, settings).await;
    let first = cluster.leader_among(&[1, 2, 3, 4, 5]).await;
    cluster.down(first % 5 + 1).await;
    let mut rest = cluster.running();
    cluster.write(first, "k", "before").await;
    cluster.equal_states(&rest).await;
    let old = cluster.leader_among(&rest).await;
    rest.retain(|node| *node != old);

    cluster.cut(old, rest[1]);
    cluster.cut(old, rest[2]);
    // Clients keep writing through the old leader, so it has entries to replicate too.
    let writing = async {
        loop {
            let command = toy::batch("load", b"value");
            drop(cluster.node(old).raft.propose(command).await);
        }
    };
    let new = tokio::select! {
        new = cluster.leader_among(&rest) => new,
        () = writing => unreachable!(),
    };
    cluster.write(new, "k", "after").await;

    cluster.heal();
    until("the old leader has the new leader's write", || {
        (cluster.cell(old, "k")? == b"after").then_some(())
    })
    .await;
}
