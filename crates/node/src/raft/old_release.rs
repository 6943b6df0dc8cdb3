//! Tells the operator about nodes of Tollgate 0.1.0, which cannot share a cluster with this build.
//!
//! Such a node speaks only `tollgate-raft/1`, so every connection with it fails in the handshake.
//! Both sides keep dialing, and this module logs the cause once for each peer. It does the same for a
//! node that has survived the cluster that a restore has replaced.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};

use tollgate_core::base::ids::NodeId;
use tollgate_wire::quic::{AcceptError, DialError, Lineage};

/// The protocol between the nodes of Tollgate 0.1.0.
const OLD_PROTOCOL: &str = "tollgate-raft/1";

/// The peers that this process has reported. Like the log itself, it belongs to the process.
static REPORTED: Mutex<BTreeSet<NodeId>> = Mutex::new(BTreeSet::new());

/// The peers whose lineage this process has reported.
static SEPARATED: Mutex<BTreeSet<NodeId>> = Mutex::new(BTreeSet::new());

/// Reports `node` if dialing it failed because it runs the old release, or because it belongs to a
/// restored cluster that this node is not part of.
pub(crate) fn note_dial_error(node: NodeId, error: &DialError) {
    if let DialError::Lineage {
        own,
        found: Lineage::Founded { .. },
        ..
    } = error
        && !matches!(own, Lineage::Restored { .. })
        && (SEPARATED.lock().unwrap_or_else(PoisonError::into_inner)).insert(node)
    {
        tracing::warn!(
            "node {node} belongs to a cluster that was restored from a backup: {error}. Only a node \
             with an empty data directory can join it. See docs/operations/backup-and-restore.md"
        );
    }
    if let DialError::Version {
        address, spoken, ..
    } = error
        && spoken.split(", ").any(|name| name == OLD_PROTOCOL)
    {
        report(node, *address);
    }
}

/// Reports the peer if it was rejected because it is a node of the old release, and returns true
/// in that case. The handshake does not tell what the peer offered, but every other release speaks
/// this build's protocol.
pub(crate) fn note_accept_error(error: &AcceptError) -> bool {
    let AcceptError::Version { address, peer, .. } = error else {
        return false;
    };
    let Some(node) = peer.node_id() else {
        return false;
    };
    report(node, *address);
    true
}

fn report(node: NodeId, address: SocketAddr) {
    let mut reported = REPORTED.lock().unwrap_or_else(PoisonError::into_inner);
    if reported.insert(node) {
        tracing::error!(
            "node {node} at {address} runs Tollgate 0.1.0, which cannot share a cluster with this \
             release. Stop all nodes, upgrade them together and start them again. See \
             docs/operations/upgrade.md"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Seek};
    use std::sync::Arc;
    use tollgate_wire::identity::{PeerIdentity, Role};
    use tollgate_wire::quic::Protocol;

    #[test]
    fn each_old_node_is_logged_once_whichever_side_dials() {
        let address: SocketAddr = "127.0.0.1:7101".parse().unwrap();
        let dialed = |spoken: &str| DialError::Version {
            address,
            offered: Protocol::Raft,
            spoken: spoken.to_owned(),
        };
        let rejected = |role, name| AcceptError::Version {
            address,
            peer: PeerIdentity::new("c", role, name).unwrap(),
            spoken: String::new(),
        };
        let file = Arc::new(tempfile::tempfile().unwrap());
        let subscriber = tracing_subscriber::fmt().with_writer(file.clone()).finish();
        tracing::subscriber::with_default(subscriber, || {
            for _ in 0..3 {
                note_dial_error(NodeId(71), &dialed("tollgate-raft/1, tollgate-edge/1"));
                assert!(note_accept_error(&rejected(Role::Node, "71")));
                assert!(note_accept_error(&rejected(Role::Node, "72")));
                note_dial_error(NodeId(73), &dialed("tollgate-raft/10"));
                note_dial_error(NodeId(74), &DialError::Deadline { address });
                assert!(!note_accept_error(&rejected(Role::Edge, "a")));
            }
        });
        let mut log = String::new();
        (&*file).rewind().unwrap();
        (&*file).read_to_string(&mut log).unwrap();
        assert_eq!(log.lines().count(), 2, "{log}");
        for (line, node) in log.lines().zip([71, 72]) {
            assert!(line.contains(&format!("node {node} at {address} runs Tollgate 0.1.0")));
            assert!(line.contains("docs/operations/upgrade.md"), "{line}");
        }
    }
}
