//! Copies the files of `cluster/` beside new certificates, and starts them.
//!
//! The copies are unchanged unless their ports are taken, for example by another test. They then get free
//! ones.

use crate::process::{Exit, PROGRAM, Process, Said, run, until};
use crate::repeats::when_available;
use rustix::process::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;
use tollgate_ports::Ports;

/// One of the two configurations.
#[derive(Clone, Copy, Debug)]
struct Layout {
    /// Where in `cluster/` its files are.
    folder: &'static str,
    nodes: usize,
    /// What is added to the ports of the first.
    shift: usize,
}

const THREE: Layout = Layout {
    folder: "",
    nodes: 3,
    shift: 0,
};

const FIVE: Layout = Layout {
    folder: "five/",
    nodes: 5,
    shift: 10,
};

impl Layout {
    fn file(self, name: &str) -> String {
        format!("{}{name}", self.folder)
    }

    fn node_file(self, node: usize) -> String {
        self.file(&format!("node{node}.toml"))
    }
}

/// What one test starts.
pub(crate) struct Cluster {
    dir: TempDir,
    layout: Layout,
    nodes: Vec<Process>,
    edge: Option<Process>,
    /// Seconds that the clocks are ahead of nodes started from now on.
    pub(crate) clocks_ahead: u64,
    /// The binary of the nodes and the edge that are started from now on.
    pub(crate) program: PathBuf,
    /// Further variables for the nodes and commands that are started from now on.
    pub(crate) env: BTreeMap<&'static str, String>,
    /// Port in the files to the port used.
    ports: BTreeMap<u16, u16>,
    _ports_held: Ports,
}

/// Every port in the files: what is listened on.
fn ports_of(text: &str) -> impl Iterator<Item = u16> {
    text.split("127.0.0.1:").skip(1).filter_map(|rest| {
        let digits: String = rest.chars().take_while(char::is_ascii_digit).collect();
        digits.parse().ok()
    })
}

impl Cluster {
    /// The files of `cluster/` in a temporary directory, with certificates as in cluster/README.md.
    pub(crate) fn as_it_is() -> Self {
        Self::prepare(THREE, true)
    }

    /// As [`Self::as_it_is`], the files for five nodes.
    pub(crate) fn of_five() -> Self {
        Self::prepare(FIVE, true)
    }

    /// The same with free ports: for what is not about the files.
    pub(crate) fn elsewhere() -> Self {
        Self::prepare(THREE, false)
    }

    fn prepare(layout: Layout, as_it_is: bool) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../cluster");
        let ids = 1..=layout.nodes;
        let mut files: Vec<String> = ids.clone().map(|node| layout.node_file(node)).collect();
        files.extend([layout.file("edge.toml"), "catalog.toml".to_owned()]);
        let read = |file: &String| fs::read_to_string(source.join(file)).unwrap();
        let texts: Vec<String> = files.iter().map(read).collect();
        let ports = texts.iter().flat_map(|text| ports_of(text));
        let named: BTreeSet<u16> = ports.collect();
        let named: Vec<u16> = named.into_iter().collect();
        let theirs = as_it_is.then(|| Ports::claim_these(&named)).flatten();
        let held = theirs.unwrap_or_else(|| Ports::claim(named.len()).unwrap());
        let used = held.addresses().iter().map(SocketAddr::port);
        let ports: BTreeMap<u16, u16> = named.into_iter().zip(used).collect();
        // As the repository has it.
        fs::create_dir(dir.path().join("data")).unwrap();
        fs::create_dir_all(dir.path().join(layout.folder)).unwrap();
        for (file, text) in files.iter().zip(&texts) {
            let mut text = text.clone();
            for (from, to) in &ports {
                text = text.replace(&format!("127.0.0.1:{from}"), &format!("127.0.0.1:{to}"));
            }
            fs::write(dir.path().join(file), text).unwrap();
        }
        let ids: Vec<String> = ids.map(|node| node.to_string()).collect();
        let words = [
            "certs",
            "--dir",
            "tls",
            "--cluster",
            "demo",
            "--node",
            &ids.join(","),
            "--edge",
            "a",
            "--admin",
            "admin",
        ];
        let made = run(dir.path(), &words, &[]);
        assert_eq!(made.exit(), Exit::Ok, "{made}");
        Self {
            dir,
            layout,
            nodes: Vec::new(),
            edge: None,
            clocks_ahead: 0,
            program: PROGRAM.into(),
            env: BTreeMap::new(),
            ports,
            _ports_held: held,
        }
    }

    pub(crate) fn dir(&self) -> PathBuf {
        self.dir.path().to_owned()
    }

    fn address(&self, port: usize) -> SocketAddr {
        let port = u16::try_from(port + self.layout.shift).unwrap();
        SocketAddr::from(([127, 0, 0, 1], self.ports[&port]))
    }

    pub(crate) fn edge_address(&self) -> SocketAddr {
        self.address(8081)
    }

    pub(crate) fn admin_address(&self, node: usize) -> SocketAddr {
        self.address(7200 + node)
    }

    pub(crate) fn metrics_address(&self, node: usize) -> SocketAddr {
        self.address(7300 + node)
    }

    pub(crate) fn quic_address(&self, node: usize) -> SocketAddr {
        self.address(7100 + node)
    }

    /// Adds sections to the file of every node.
    pub(crate) fn add_to_node_files(&self, sections: &str) {
        for node in 1..=self.layout.nodes {
            let file = self.dir().join(self.layout.node_file(node));
            let text = fs::read_to_string(&file).unwrap();
            fs::write(file, text.replace("[tls]", &format!("{sections}\n\n[tls]"))).unwrap();
        }
    }

    pub(crate) fn start_node(&mut self, node: usize) {
        let (file, ahead) = (self.layout.node_file(node), self.clocks_ahead.to_string());
        let mut command = Command::new(&self.program);
        command.args(["server", "--config", &file, "--clock-ahead", &ahead]);
        command.envs(&self.env);
        let process = Process::spawn(self.dir.path(), &file, &mut command);
        self.nodes.push(process);
    }

    /// Stops the node that was started first, which must be `node`, and starts it again.
    pub(crate) fn restart_oldest_node(&mut self, node: usize) {
        self.nodes.remove(0).stop();
        self.start_node(node);
        let address = self.metrics_address(node);
        self.nodes.last_mut().unwrap().await_ready(address);
    }

    /// Ends the node started first as a crash does.
    pub(crate) fn lose_node(&mut self) {
        drop(self.nodes.remove(0));
    }

    /// Ends one node as a crash does. All nodes must be running as [`Self::start_nodes`] left them.
    pub(crate) fn lose_node_number(&mut self, node: usize) {
        drop(self.nodes.remove(node - 1));
    }

    /// The process ids of the nodes that run, in the order in which they were started.
    pub(crate) fn node_pids(&self) -> Vec<u32> {
        self.nodes.iter().map(Process::pid).collect()
    }

    /// The logs of the nodes that run.
    pub(crate) fn logs(&self) -> String {
        self.nodes.iter().map(Process::said).collect()
    }

    /// Starts them all and waits until each serves and every slot has an issuer.
    pub(crate) fn start_nodes(&mut self) {
        let first = self.nodes.len();
        for node in 1..=self.layout.nodes {
            self.start_node(node);
        }
        for node in 1..=self.layout.nodes {
            let address = self.metrics_address(node);
            self.nodes[first + node - 1].await_ready(address);
        }
        until("an issuer of every slot", || {
            let status = self.admin(&["status"]);
            // A leader that was just elected has proved nothing yet.
            (status.exit() == Exit::Ok && status.json(Exit::Ok)[0]["unowned"] == 0).then_some(())
        });
    }

    pub(crate) fn start_edge(&mut self) {
        self.start_edge_of(&self.program.clone());
    }

    /// Starts the edge from the given binary, and waits until it is ready.
    pub(crate) fn start_edge_of(&mut self, program: &Path) {
        let config = self.layout.file("edge.toml");
        let mut command = Command::new(program);
        command.args(["edge", "--config", &config]);
        let mut edge = Process::spawn(self.dir.path(), &config, &mut command);
        edge.await_ready(self.edge_address());
        self.edge = Some(edge);
    }

    /// Ends the edge as a crash does.
    pub(crate) fn lose_edge(&mut self) {
        drop(self.edge.take().unwrap());
    }

    pub(crate) fn edge_log(&self) -> String {
        self.edge.as_ref().unwrap().said()
    }

    pub(crate) fn signal_edge(&self, signal: Signal) {
        self.edge.as_ref().unwrap().signal(signal);
    }

    /// The next start of the edge opens another session.
    pub(crate) fn lose_journal(&self) {
        fs::remove_file(self.dir().join("data/edge-a.journal")).unwrap();
    }

    pub(crate) fn stop_edge(&mut self) {
        self.edge.take().unwrap().stop();
    }

    pub(crate) fn stop_nodes(&mut self) {
        self.nodes.drain(..).for_each(Process::stop);
    }

    /// Sends SIGTERM to all nodes at once, and waits until they have ended.
    pub(crate) fn stop_nodes_together(&mut self) {
        for node in &self.nodes {
            node.signal(Signal::TERM);
        }
        self.nodes.drain(..).for_each(Process::must_end_cleanly);
    }

    /// An operator's command, answered in JSON.
    pub(crate) fn admin(&self, words: &[&str]) -> Said {
        self.admin_for_people(&[words, &["--output", "json"]].concat())
    }

    /// Runs a command that must succeed once the cluster is available, and returns its JSON.
    pub(crate) fn done(&self, line: &str) -> serde_json::Value {
        self.when_available(&format!("{line} --output json"))
            .json(Exit::Ok)
    }

    /// Runs a command once. Its words are separated by spaces.
    pub(crate) fn command(&self, line: &str) -> Said {
        self.admin_for_people(&Vec::from_iter(line.split(' ')))
    }

    /// Runs a command until the cluster is available. Changes must have an idempotency key.
    pub(crate) fn when_available(&self, line: &str) -> Said {
        let words: Vec<_> = line.split(' ').collect();
        when_available(line, || self.admin_for_people(&words))
    }

    /// An operator's command.
    pub(crate) fn admin_for_people(&self, words: &[&str]) -> Said {
        let addresses: Vec<String> = (1..=self.layout.nodes)
            .map(|node| format!("localhost:{}", self.address(7200 + node).port()))
            .collect();
        let addresses = addresses.join(",");
        let mut env = vec![("TOLLGATE_ADDR", &*addresses), ("TOLLGATE_TLS_DIR", "tls")];
        env.extend(self.env.iter().map(|(name, value)| (*name, &**value)));
        run(self.dir.path(), words, &env)
    }
}
