//! Runs nodes and edges on loopback, configured like the examples in `cluster/`.

use crate::Failure;
use crate::http;
use crate::options::Options;
use crate::process::{Process, Scratch};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use tollgate_ports::Ports;

/// The nodes that a cluster starts with.
pub(crate) const NODES: usize = 3;

/// The id of the node that [`Cluster::add_node`] adds.
const SPARE_NODE: usize = NODES + 1;

const EDGES: [&str; 2] = ["a", "b"];

/// Each node listens for QUIC, for the admin API and for metrics.
const PORTS_PER_NODE: usize = 3;

/// A cluster whose processes are killed, and whose data is then removed, when it is dropped.
pub(crate) struct Cluster {
    /// The node with id `n` is at index `n - 1`.
    pub(crate) nodes: Vec<Process>,
    pub(crate) edges: Vec<Process>,
    pub(crate) dir: Scratch,
    binary: PathBuf,
    ports: Ports,
}

impl Cluster {
    /// Starts the nodes and waits until they are ready. There are no edges yet.
    pub(crate) fn start(options: &Options, name: &str, binary: &Path) -> Result<Self, Failure> {
        let mut cluster = Self {
            nodes: Vec::new(),
            edges: Vec::new(),
            dir: Scratch::create(options, name)?,
            binary: binary.to_owned(),
            ports: Ports::claim(SPARE_NODE * PORTS_PER_NODE + EDGES.len())?,
        };
        let certs = "certs --dir tls --cluster bench --node 1,2,3,4 --edge a,b --admin admin";
        cluster
            .spawn("certs", &certs.split(' ').collect::<Vec<_>>())?
            .finish()?;
        for id in 1..=NODES {
            cluster.nodes.push(cluster.spawn_node(id, "")?);
        }
        (1..=NODES).try_for_each(|id| cluster.wait_for_node(id))?;
        Ok(cluster)
    }

    /// Starts both edges, with `settings` added to their `[edge]` table.
    pub(crate) fn start_edges(&mut self, settings: &str) -> Result<(), Failure> {
        let seeds: String = (1..=NODES)
            .map(|id| format!(r#"{{ id = {id}, address = "{}" }},"#, self.quic(id)))
            .collect();
        for (index, name) in EDGES.iter().enumerate() {
            let (name, listen) = (format!("edge-{name}"), self.edge_addresses()[index]);
            let config = format!(
                r#"http.listen = "{listen}"
                [edge]
                cluster = "bench"
                nodes = [{seeds}]
                journal = "{name}.journal"
                tls = {{ ca = "tls/ca.pem", certificate = "tls/{name}.pem", key = "tls/{name}.key" }}
                {settings}"#
            );
            let edge = self.spawn_server("edge", &name, &config)?;
            edge.wait_until(|| http::is_ready(listen))?;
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
        let node = self.spawn_node(SPARE_NODE, "")?;
        node.wait_until(|| self.metric(SPARE_NODE, "tollgate_raft_term").is_ok())?;
        self.nodes.push(node);
        let member = format!("{SPARE_NODE}={}", self.quic(SPARE_NODE));
        self.admin("add", &["node", "add", &member, "--reason", "benchmark"])?;
        self.wait_for_node(SPARE_NODE)?;
        Ok(SPARE_NODE)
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
        let addresses: Vec<String> = (1..=NODES)
            .map(|id| self.node_addresses(id)[1].to_string())
            .collect();
        let target = ["--addr", &addresses.join(","), "--tls-dir", "tls"];
        self.spawn(name, &[arguments, &target].concat())?.finish()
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
        http::metric(self.node_addresses(id)[2], name)
    }

    pub(crate) fn data_dir(&self, id: usize) -> PathBuf {
        self.dir.path.join(format!("node-{id}"))
    }

    pub(crate) fn edge_addresses(&self) -> &[SocketAddr] {
        &self.ports.addresses()[SPARE_NODE * PORTS_PER_NODE..]
    }

    /// The directory, process ids and metrics addresses, for attaching a profiler.
    pub(crate) fn describe(&self) -> String {
        let nodes = self
            .nodes
            .iter()
            .zip((1..).map(|id| self.node_addresses(id)[2]));
        let edges = self.edges.iter().zip(self.edge_addresses().iter().copied());
        let lines = nodes.chain(edges).map(|(process, address)| {
            format!(
                "\n  {}: pid {}, http://{address}/metrics",
                process.name,
                process.pid()
            )
        });
        format!(
            "{} in {}{}",
            self.binary.display(),
            self.dir.path.display(),
            lines.collect::<String>()
        )
    }

    fn node_addresses(&self, id: usize) -> &[SocketAddr] {
        &self.ports.addresses()[(id - 1) * PORTS_PER_NODE..][..PORTS_PER_NODE]
    }

    fn quic(&self, id: usize) -> SocketAddr {
        self.node_addresses(id)[0]
    }

    fn wait_for_node(&self, id: usize) -> Result<(), Failure> {
        self.nodes[id - 1].wait_until(|| http::is_ready(self.node_addresses(id)[2]))
    }

    fn spawn_node(&self, id: usize, settings: &str) -> Result<Process, Failure> {
        let [quic, admin, metrics] = self.node_addresses(id).try_into()?;
        let members: String = (1..=NODES)
            .map(|id| format!(r#"{{ node = {id}, quic = "{}" }},"#, self.quic(id)))
            .collect();
        let config = format!(
            r#"cluster = "bench"
            node = {id}
            data_dir = "node-{id}"
            listen = {{ quic = "{quic}", admin = "{admin}", metrics = "{metrics}" }}
            tls = {{ ca = "tls/ca.pem", certificate = "tls/node-{id}.pem", key = "tls/node-{id}.key" }}
            pepper.file = "tls/pepper"
            member = [{members}]
            {settings}"#
        );
        self.spawn_server("server", &format!("node-{id}"), &config)
    }

    fn spawn_server(&self, command: &str, name: &str, config: &str) -> Result<Process, Failure> {
        let file = self.dir.path.join(format!("{name}.toml"));
        fs::write(&file, config)?;
        self.spawn(name, &[command, "--config", &file.to_string_lossy()])
    }

    fn spawn(&self, name: &str, arguments: &[&str]) -> Result<Process, Failure> {
        Process::start(name, &self.dir.path, &self.binary, arguments)
    }
}
