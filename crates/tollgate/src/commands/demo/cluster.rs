//! The demo's processes, and the waits for their states.

use crate::admin::client::AdminClient;
use crate::cli::output::Failure;
use crate::harness::load;
use crate::harness::local_cluster::{EDGES, LocalCluster, NODES, Name};
use crate::harness::process::Process;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;
use tollgate_api::cluster::NodeStatus;

/// The longest time to wait for a process to reach an expected state.
pub(super) const DEADLINE: Duration = Duration::from_secs(20);

/// The polling interval while the demo waits for the cluster.
pub(super) const ASK_EVERY: Duration = Duration::from_millis(10);

/// The node with a wrong wall clock, and how many seconds that clock is ahead.
pub(super) const WRONG_CLOCK: (u64, u64) = (3, 90);

pub(super) async fn read_status(admin: &AdminClient) -> Result<NodeStatus, Failure> {
    admin.get("/admin/v1/status").await
}

pub(super) fn slots_of(status: &NodeStatus, node: u64) -> usize {
    status.slots.get(&node.to_string()).copied().unwrap_or(0)
}

/// Three nodes and two edges. Dropping it kills them.
pub(super) struct Cluster {
    pub(super) running: BTreeMap<Name, Process>,
    pub(super) admin: AdminClient,
    pub(super) local: LocalCluster,
}

impl Cluster {
    /// Starts the nodes, without waiting for them.
    pub(super) fn start(dir: &Path) -> Result<Self, Failure> {
        let program = std::env::current_exe().map_err(Failure::failed)?;
        let local = LocalCluster::prepare(dir, &program, NODES)?;
        let mut cluster = Self {
            running: BTreeMap::new(),
            admin: AdminClient::new(&local.admin(1..=NODES))?,
            local,
        };
        (1..=NODES).try_for_each(|node| cluster.launch(Name::Node(node)))?;
        Ok(cluster)
    }

    fn launch(&mut self, name: Name) -> Result<(), Failure> {
        let ahead = format!("--clock-ahead={}", WRONG_CLOCK.1);
        let options = (name == Name::Node(WRONG_CLOCK.0)).then_some(ahead.as_str());
        let process = self.local.start(name, options.as_slice())?;
        self.running.insert(name, process);
        Ok(())
    }

    /// Starts the edges, and waits until they are ready.
    pub(super) async fn start_edges(&mut self) -> Result<(), Failure> {
        (1..=EDGES).try_for_each(|edge| self.launch(Name::Edge(edge)))?;
        for addr in self.local.edges().to_vec() {
            let is_ready = async || {
                let is_ready = load::is_ready(addr).await.then_some(());
                is_ready.ok_or_else(|| Failure::failed(format!("the edge at {addr} is not ready")))
            };
            self.until(is_ready).await?;
        }
        Ok(())
    }

    pub(super) fn stop_edges(&mut self) -> Result<(), Failure> {
        let mut edges = (1..=EDGES).filter_map(|edge| self.running.remove(&Name::Edge(edge)));
        edges.try_for_each(|mut edge| edge.stop(DEADLINE))
    }

    /// Starts a killed node, and waits until it has applied all that the cluster has now.
    pub(super) async fn restart(&mut self, node: u64) -> Result<(), Failure> {
        self.launch(Name::Node(node))?;
        let target = read_status(&self.admin).await?.applied;
        let admin = self.admin.at(self.local.node(node).admin);
        self.until(async || match read_status(&admin).await? {
            status if status.applied >= target && status.leader.is_some() => Ok(()),
            _ => Err(Failure::failed(format!("node {node} has not caught up"))),
        })
        .await
    }

    /// Waits until there is a leader, every slot has an issuer, and none of them is `dead`.
    pub(super) async fn await_issuers(&mut self, dead: Option<u64>) -> Result<NodeStatus, Failure> {
        let admin = self.admin.clone();
        self.until(async || {
            let status = read_status(&admin).await?;
            let unowned = status.unowned + dead.map_or(0, |node| slots_of(&status, node));
            if unowned == 0 && status.leader.is_some() && status.leader != dead {
                return Ok(status);
            }
            Err(Failure::failed(format!(
                "{unowned} slots have no live issuer"
            )))
        })
        .await
    }

    /// Checks that no process has exited on its own.
    pub(super) fn must_run(&mut self) -> Result<(), Failure> {
        self.running.values_mut().try_for_each(Process::must_run)
    }

    /// Repeats `look` until it succeeds, the deadline passes or a process exits.
    async fn until<T>(&mut self, look: impl AsyncFn() -> Result<T, Failure>) -> Result<T, Failure> {
        let deadline = Instant::now() + DEADLINE;
        loop {
            let found = look().await;
            self.must_run()?;
            match found {
                Err(_) if Instant::now() < deadline => tokio::time::sleep(ASK_EVERY).await,
                Err(why) => {
                    let seconds = DEADLINE.as_secs();
                    return Err(Failure::failed(format!("after {seconds} s, {why}")));
                }
                found => return found,
            }
        }
    }
}
