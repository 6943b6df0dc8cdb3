//! Runs the processes of a local cluster, and waits for the states that the benchmarks measure.

use crate::Failure;
use crate::http;
use crate::options::Options;
use crate::process::{Process, Scratch};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use tollgate::local_cluster::{LocalCluster, Name};

/// The nodes that a cluster starts with.
pub(crate) const NODES: usize = 3;

/// A cluster whose processes are killed, and whose data is then removed, when it is dropped.
pub(crate) struct Cluster {
    /// The node with id `n` is at index `n - 1`.
    pub(crate) nodes: Vec<Process>,
    pub(crate) edges: Vec<Process>,
    pub(crate) dir: Scratch,
    pub(crate) local: LocalCluster,
}

impl Cluster {
    /// Starts the nodes and waits until they are ready. There are no edges yet.
    pub(crate) fn start(options: &Options, name: &str, binary: &Path) -> Result<Self, Failure> {
        let dir = Scratch::create(options, name)?;
        let mut cluster = Self {
            nodes: Vec::new(),
            edges: Vec::new(),
            local: LocalCluster::prepare(&dir.path, binary, NODES as u64)?,
            dir,
        };
        for id in 1..=NODES {
            cluster.nodes.push(cluster.spawn_node(id, "")?);
        }
        (1..=NODES).try_for_each(|id| cluster.wait_for_node(id))?;
        Ok(cluster)
    }

    /// Starts both edges, with `settings` added to their `[edge]` table.
    pub(crate) fn start_edges(&mut self, settings: &str) -> Result<(), Failure> {
        for (name, label) in [(Name::Edge(1), "edge-a"), (Name::Edge(2), "edge-b")] {
            let edge = self.spawn_server(name, label, settings)?;
            edge.wait_until(|| http::is_ready(self.local.http(name)))?;
            self.edges.push(edge);
        }
        Ok(())
    }

    /// Starts a node that was stopped, with `settings` added to its file, and waits until it is ready.
    pub(crate) fn start_again(&mut self, id: usize, settings: &str) -> Result<(), Failure> {
        self.nodes[id - 1] = self.spawn_node(id, settings)?;
        self.wait_for_node(id)
    }

    /// Adds an empty node, waits until it is ready, and returns its id.
    pub(crate) fn add_node(&mut self) -> Result<usize, Failure> {
        self.local.add_node()?;
        let id = self.nodes.len() + 1;
        let node = self.spawn_node(id, "")?;
        node.wait_until(|| self.metric(id, "tollgate_raft_term").is_ok())?;
        self.nodes.push(node);
        let member = format!("{id}={}", self.local.node(id as u64).quic);
        self.admin("add", &["node", "add", &member, "--reason", "benchmark"])?;
        self.wait_for_node(id)?;
        Ok(id)
    }

    /// Applies the files in order, and returns the command's peak memory in MB.
    pub(crate) fn apply(&self, files: &[PathBuf]) -> Result<f64, Failure> {
        files.iter().try_fold(0.0, |peak, file| {
            let arguments = [
                "apply",
                "-f",
                &file.to_string_lossy(),
                "--reason",
                "benchmark",
            ];
            Ok(self.admin("apply", &arguments)?.max(peak))
        })
    }

    /// Runs an admin command with its output in `NAME.out`, and returns its peak memory in MB.
    pub(crate) fn admin(&self, name: &str, arguments: &[&str]) -> Result<f64, Failure> {
        let addr = self.local.addr(1..=NODES as u64);
        let arguments = [arguments, &["--addr", &addr, "--tls-dir", "tls"]].concat();
        Process::start(name, &self.dir.path, &self.local.program, &arguments)?.finish()
    }

    /// Waits until every node has applied all entries that are committed now.
    pub(crate) fn wait_for_followers(&self) -> Result<(), Failure> {
        let committed = self.committed_index()?;
        self.nodes.iter().zip(1..).try_for_each(|(node, id)| {
            node.wait_until(|| {
                let applied = self.metric(id, "tollgate_raft_applied_index");
                applied.is_ok_and(|applied| applied >= committed)
            })
        })
    }

    /// The highest log index that any node knows to be committed.
    pub(crate) fn committed_index(&self) -> Result<f64, Failure> {
        (1..=NODES).try_fold(0.0, |highest, id| {
            Ok(self
                .metric(id, "tollgate_raft_committed_index")?
                .max(highest))
        })
    }

    pub(crate) fn metric(&self, id: usize, name: &str) -> Result<f64, Failure> {
        http::metric(self.metrics_address(id), name)
    }

    pub(crate) fn data_dir(&self, id: usize) -> PathBuf {
        self.local.data(Name::Node(id as u64))
    }

    pub(crate) fn edge_addresses(&self) -> &[SocketAddr] {
        self.local.edges()
    }

    /// The directory, process ids and metrics addresses, for attaching a profiler.
    pub(crate) fn describe(&self) -> String {
        let nodes = self
            .nodes
            .iter()
            .zip((1..).map(|id| self.metrics_address(id)));
        let edges = self.edges.iter().zip(self.edge_addresses().iter().copied());
        let lines = nodes.chain(edges).map(|(process, address)| {
            format!(
                "\n  {}: pid {}, http://{address}/metrics",
                process.0.name,
                process.pid()
            )
        });
        format!(
            "{} in {}{}",
            self.local.program.display(),
            self.dir.path.display(),
            lines.collect::<String>()
        )
    }

    fn metrics_address(&self, id: usize) -> SocketAddr {
        self.local.node(id as u64).metrics
    }

    fn wait_for_node(&self, id: usize) -> Result<(), Failure> {
        self.nodes[id - 1].wait_until(|| http::is_ready(self.metrics_address(id)))
    }

    fn spawn_node(&self, id: usize, settings: &str) -> Result<Process, Failure> {
        self.spawn_server(Name::Node(id as u64), &format!("node-{id}"), settings)
    }

    fn spawn_server(&self, name: Name, label: &str, settings: &str) -> Result<Process, Failure> {
        let local = &self.local;
        local.configure(name, &local.founders, settings)?;
        Process::start(label, &local.dir, &local.program, &local.arguments(name))
    }
}
