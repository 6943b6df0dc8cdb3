//! The simulated network between the nodes of a run. It delays, reorders and loses calls.
//!
//! A request is still delivered after its sender dies, but not to a restarted receiver. A response
//! is lost if the process that sent it dies. As with QUIC, a caller that hears nothing waits until
//! its deadline or until the connection counts as broken.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::{sleep, timeout};
use tollgate_node::raft::message::{self, SnapshotAnswer, SnapshotStart};
use tollgate_node::raft::{CallError, Peer, Transport};
use tollgate_node::storage::{Snapshot, SnapshotFile};
use tollgate_wire::frame::Class;
use tollgate_wire::quic::IDLE_TIMEOUT;

use crate::seeded_faults::chance::Chance;
use crate::seeded_faults::node::Node;

/// A simulated network that delays, reorders and loses calls. Clones share the same state.
#[derive(Clone)]
pub(crate) struct Network(Arc<Mutex<State>>);

struct State {
    /// The nodes that have power.
    nodes: BTreeMap<u64, Node>,
    /// Ways that are cut: from, to.
    cuts: BTreeSet<(u64, u64)>,
    is_rough: bool,
    chance: Chance,
    counts: Counts,
}

/// What was sent.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) messages: u64,
    pub(crate) lost: u64,
    /// Installed at the other end.
    pub(crate) snapshots: u64,
}

impl Network {
    /// One without nodes, in which messages are lost and late.
    pub(crate) fn new(chance: Chance) -> Self {
        Self(Arc::new(Mutex::new(State {
            nodes: BTreeMap::new(),
            cuts: BTreeSet::new(),
            is_rough: true,
            chance,
            counts: Counts::default(),
        })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    /// From now on the node is reached.
    pub(crate) fn join(&self, node: Node) {
        self.state().nodes.insert(node.id, node);
    }

    /// Disconnects this run of the node, so that it neither receives nor sends anything.
    pub(crate) fn leave(&self, node: u64) -> Node {
        self.state().nodes.remove(&node).unwrap()
    }

    /// All nodes that have power, in order.
    pub(crate) fn nodes(&self) -> Vec<Node> {
        self.state().nodes.values().cloned().collect()
    }

    /// Whether this life of a node goes on.
    pub(crate) fn lives(&self, node: u64, life: u64) -> bool {
        let state = self.state();
        state
            .nodes
            .get(&node)
            .is_some_and(|found| found.life == life)
    }

    /// Cuts the way from one node to another; the way back stays.
    pub(crate) fn cut(&self, from: u64, to: u64) {
        self.state().cuts.insert((from, to));
    }

    /// All ways are open again.
    pub(crate) fn heal(&self) {
        self.state().cuts.clear();
    }

    /// From now on nothing is lost or late, and no disk is slow.
    pub(crate) fn calm(&self) {
        self.state().is_rough = false;
    }

    /// See [`Self::calm`].
    pub(crate) fn is_rough(&self) -> bool {
        self.state().is_rough
    }

    pub(crate) fn counts(&self) -> Counts {
        self.state().counts
    }

    /// How long one way takes, if anything arrives.
    fn way(&self) -> Option<Duration> {
        let mut state = self.state();
        state.counts.messages += 1;
        let takes = state.chance.ms(1..=4);
        if !state.is_rough {
            return Some(takes);
        }
        if state.chance.one_in(1000) {
            state.counts.lost += 1;
            return None;
        }
        let is_late = state.chance.one_in(100);
        Some(if is_late {
            state.chance.ms(20..=400)
        } else {
            takes
        })
    }

    /// The node at the other end, if the way there is open.
    fn reach(&self, from: u64, to: u64) -> Option<Node> {
        let mut state = self.state();
        let is_cut = state.cuts.contains(&(from, to));
        let reached = state.nodes.get(&to).filter(|_| !is_cut).cloned();
        state.counts.lost += u64::from(reached.is_none());
        reached
    }
}

/// The way of one life of a node to the others.
pub(crate) struct Port {
    pub(crate) node: u64,
    pub(crate) life: u64,
    pub(crate) network: Network,
}

type Answer = Result<Vec<u8>, CallError>;

impl Port {
    /// Has something handled at another node, and brings back what is said there.
    fn carry<F: Future<Output = Vec<u8>> + Send>(
        &self,
        to: &Peer,
        deadline: Duration,
        handle: impl FnOnce(Node) -> F + Send + 'static,
    ) -> BoxFuture<'static, Answer> {
        let (network, from, to) = (self.network.clone(), self.node, to.node);
        // "Not reachable" is said only of what was never sent: the product relies on it.
        if !network.lives(from, self.life) || !network.state().nodes.contains_key(&to) {
            return Box::pin(async {
                sleep(Duration::from_millis(1)).await;
                Err(CallError::Unreachable("nobody is there".into()))
            });
        }
        let carrying = tokio::spawn(async move {
            sleep(network.way()?).await;
            let node = network.reach(from, to)?;
            let life = node.life;
            let said = handle(node).await;
            sleep(network.way()?).await;
            network.reach(to, from)?;
            network.lives(to, life).then_some(said)
        });
        let hearing = async {
            if let Some(said) = carrying.await.unwrap() {
                return Ok(said);
            }
            sleep(IDLE_TIMEOUT).await;
            Err(CallError::Broken("the connection is lost".into()))
        };
        Box::pin(async move {
            let heard = timeout(deadline, hearing).await;
            heard.unwrap_or(Err(CallError::Deadline(deadline)))
        })
    }
}

impl Transport for Port {
    fn call(
        &self,
        to: &Peer,
        class: Class,
        payload: Vec<u8>,
        deadline: Duration,
    ) -> BoxFuture<'static, Answer> {
        let from = self.node;
        self.carry(to, deadline, move |node| {
            node.raft.inbound().handle(from, class, &payload)
        })
    }

    fn send_snapshot(
        &self,
        to: &Peer,
        start: Vec<u8>,
        file: SnapshotFile,
        deadline: Duration,
    ) -> BoxFuture<'static, Answer> {
        let network = self.network.clone();
        self.carry(to, deadline, move |node| async move {
            let SnapshotStart { vote, meta, .. } = message::decode(&start).unwrap();
            let snapshot = Snapshot {
                meta,
                snapshot: file,
            };
            let installed = node.raft.raft().install_full_snapshot(vote, snapshot).await;
            network.state().counts.snapshots += u64::from(installed.is_ok());
            let answer = match installed {
                Ok(response) => SnapshotAnswer::Done(response),
                Err(error) => SnapshotAnswer::Failed(error.to_string()),
            };
            message::encode(&answer).unwrap()
        })
    }
}
