//! The system under test: three or five nodes, and two edges that each have an nginx in front.
//!
//! All faults of an episode run in one task and share the [`Testbed`]. A fault first claims the
//! processes that it acts on, so that no other fault kills or restarts them meanwhile. Dropping the
//! testbed kills all processes.

mod admin;
pub(crate) mod files;
mod network;
pub(crate) mod process;
pub(crate) mod shim;

pub(crate) use process::Name;

use super::evidence::Evidence;
use super::http::Connection;
use super::load::micros_since;
use super::schedule::{EDGES, Kind, Target};
use super::{Options, Plant};
use crate::proxy::Proxy;
use files::NodeAddresses;
use process::{Process, end_of_log};
use rustix::process::Signal;
use shim::Control;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;
use tokio::time::Instant;
use tollgate::output::Failure;
use tollgate_ports::Ports;

/// How long anything may take that the runner waits for. It is generous, because it must cover the
/// longest overlapping fault on a busy machine.
pub(crate) const DEADLINE: Duration = Duration::from_secs(180);

/// The pause between two looks at something that the runner waits for.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// The days for which the first certificates are valid. It is more than the largest clock jump.
pub(crate) const CERTIFICATE_DAYS: u32 = 30;

/// Repeats `look` until it succeeds. At the deadline it fails with the last reason that it gave.
pub(crate) async fn until<T>(
    what: &str,
    mut look: impl AsyncFnMut() -> Result<T, String>,
) -> Result<T, Failure> {
    let deadline = Instant::now() + DEADLINE;
    loop {
        match look().await {
            Ok(found) => return Ok(found),
            Err(why) if Instant::now() > deadline => {
                let seconds = DEADLINE.as_secs();
                return Err(Failure::failed(format!(
                    "waited {seconds} s until {what}, but {why}"
                )));
            }
            Err(_) => tokio::time::sleep(LOOK_EVERY).await,
        }
    }
}

/// Adds the path to an I/O error.
pub(crate) fn at(path: &Path) -> impl Fn(std::io::Error) -> Failure {
    move |error| Failure::failed(format!("{}: {error}", path.display()))
}

pub(crate) fn write(path: &Path, text: &str) -> Result<(), Failure> {
    std::fs::write(path, text).map_err(at(path))
}

/// A node that is or was a member. Its addresses stay reserved until the campaign ends.
struct Node {
    listen: NodeAddresses,
    proxy: Proxy,
    _ports: Ports,
}

pub(crate) struct Testbed {
    pub(crate) dir: PathBuf,
    /// The binary under test.
    pub(crate) binary: PathBuf,
    pub(crate) started: Instant,
    pub(crate) evidence: RefCell<Evidence>,
    /// The nodes that should be members now.
    pub(crate) members: RefCell<BTreeSet<u64>>,
    /// The processes that have not been upgraded yet, each with its older binary.
    pub(crate) older: RefCell<BTreeMap<Name, PathBuf>>,
    seed: u64,
    shim: Option<PathBuf>,
    nodes: RefCell<BTreeMap<u64, Node>>,
    running: RefCell<BTreeMap<Name, Process>>,
    claimed: RefCell<BTreeSet<Name>>,
    /// Three ports for each edge: its own, its gateway's and that of the API behind the gateway.
    edge_ports: BTreeMap<u64, Ports>,
}

/// The exclusive use of some processes by one fault, until this value is dropped.
pub(crate) struct Claim<'a> {
    testbed: &'a Testbed,
    pub(crate) names: Vec<Name>,
    /// The names as words, in which the leader is marked.
    pub(crate) words: String,
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.testbed
            .claimed
            .borrow_mut()
            .retain(|name| !self.names.contains(name));
    }
}

impl Testbed {
    /// Writes all files, and starts the proxies and the gateways.
    pub(crate) async fn prepare(options: &Options) -> Result<Self, Failure> {
        let dir = options.dir.clone();
        std::fs::create_dir_all(dir.join("data")).map_err(at(&dir))?;
        let needs_shim =
            |kind: &Kind| matches!(kind, Kind::Clock | Kind::SlowDisk | Kind::FailingDisk);
        let shim = options
            .faults
            .iter()
            .any(needs_shim)
            .then(|| shim::build(&dir));
        let edge_ports =
            (1..=EDGES).map(|edge| Ok((edge, Ports::claim(3).map_err(Failure::failed)?)));
        let testbed = Self {
            dir,
            binary: options.binary.clone(),
            started: Instant::now(),
            evidence: RefCell::default(),
            members: RefCell::new((1..=options.nodes).collect()),
            older: RefCell::default(),
            seed: options.seed,
            shim: shim.transpose()?,
            nodes: RefCell::default(),
            running: RefCell::default(),
            claimed: RefCell::default(),
            edge_ports: edge_ports.collect::<Result<_, Failure>>()?,
        };
        for _ in 0..options.nodes {
            testbed.new_node().await?;
        }
        for id in testbed.members() {
            testbed.configure_node(id)?;
        }
        if let Some(older) = &options.older {
            let all = testbed.nodes_and_edges().into_iter();
            testbed
                .older
                .borrow_mut()
                .extend(all.map(|name| (name, older.clone())));
        }
        for edge in 1..=EDGES {
            testbed.start_gateway(edge, edge == 1 && options.plant == Some(Plant::DoubleCount))?;
        }
        Ok(testbed)
    }

    pub(crate) fn now_us(&self) -> u64 {
        micros_since(self.started)
    }

    pub(crate) fn members(&self) -> Vec<u64> {
        self.members.borrow().iter().copied().collect()
    }

    /// The members, followed by the edges.
    pub(crate) fn nodes_and_edges(&self) -> Vec<Name> {
        let nodes = self.members().into_iter().map(Name::Node);
        nodes.chain((1..=EDGES).map(Name::Edge)).collect()
    }

    /// Gives the next node id its ports, its proxy and its certificate.
    pub(crate) async fn new_node(&self) -> Result<u64, Failure> {
        let id = self.nodes.borrow().len() as u64 + 1;
        let ports = Ports::claim(3).map_err(Failure::failed)?;
        let [quic, admin, metrics] = [0, 1, 2].map(|position| ports.addresses()[position]);
        let proxy = Proxy::start(
            (Ipv4Addr::LOCALHOST, 0).into(),
            quic,
            self.seed.wrapping_add(id),
        );
        let node = Node {
            listen: NodeAddresses {
                quic,
                admin,
                metrics,
            },
            proxy: proxy.await.map_err(Failure::failed)?,
            _ports: ports,
        };
        self.nodes.borrow_mut().insert(id, node);
        files::certificates(&self.dir.join("tls"), vec![id], CERTIFICATE_DAYS, false)?;
        Ok(id)
    }

    /// Writes a node's file, which lists the present members.
    pub(crate) fn configure_node(&self, id: u64) -> Result<(), Failure> {
        let text = files::node(
            id,
            self.nodes.borrow()[&id].listen,
            &self.member_addresses(),
        );
        write(&self.file(Name::Node(id), "toml"), &text)
    }

    /// The address at which other processes reach a node.
    pub(crate) fn public_address(&self, id: u64) -> SocketAddr {
        self.nodes.borrow()[&id].proxy.address()
    }

    fn member_addresses(&self) -> Vec<(u64, SocketAddr)> {
        self.members()
            .into_iter()
            .map(|id| (id, self.public_address(id)))
            .collect()
    }

    /// The address at which a process speaks plain HTTP.
    pub(crate) fn http_address(&self, name: Name) -> SocketAddr {
        match name {
            Name::Node(id) => self.nodes.borrow()[&id].listen.metrics,
            Name::Edge(id) => self.edge_ports[&id].addresses()[0],
            Name::Gateway(id) => self.edge_ports[&id].addresses()[1],
        }
    }

    pub(crate) fn file(&self, name: Name, extension: &str) -> PathBuf {
        self.dir.join(format!("{name}.{extension}"))
    }

    /// The control file of the process's disk and clock.
    pub(crate) fn control(&self, name: Name) -> Result<Control, Failure> {
        Control::open(self.file(name, "control"))
    }

    /// A command that runs in the campaign's directory, and takes no settings from the runner's
    /// environment.
    fn clean_command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        for (variable, _) in std::env::vars_os() {
            if variable.to_string_lossy().starts_with("TOLLGATE_") && variable != "TOLLGATE_LOG" {
                command.env_remove(variable);
            }
        }
        command.current_dir(&self.dir);
        command
    }

    fn start_gateway(&self, edge: u64, checks_twice: bool) -> Result<(), Failure> {
        let name = Name::Gateway(edge);
        let ports = self.edge_ports[&edge].addresses();
        let config = self.file(name, "conf");
        write(
            &config,
            &files::nginx(ports[1], ports[0], ports[2], checks_twice)?,
        )?;
        // Debian installs nginx in a directory that is not on the path of ordinary users.
        let debian = Path::new("/usr/sbin/nginx");
        let mut command = self.clean_command(if debian.exists() {
            debian
        } else {
            Path::new("nginx")
        });
        // A single process leaves no workers behind when it is killed.
        let settings =
            format!("daemon off; master_process off; pid {name}.pid; error_log stderr crit;");
        command
            .arg("-p")
            .arg(&self.dir)
            .arg("-c")
            .arg(config)
            .args(["-e", "stderr", "-g", &settings]);
        let process = Process::start(command, &self.file(name, "log"));
        let process =
            process.map_err(|e| Failure::usage(format!("a campaign needs nginx: {e}")))?;
        self.running.borrow_mut().insert(name, process);
        Ok(())
    }

    /// Starts nodes or edges, and waits until they listen.
    pub(crate) async fn start(&self, names: &[Name]) -> Result<(), Failure> {
        for name in names {
            let program = self
                .older
                .borrow()
                .get(name)
                .unwrap_or(&self.binary)
                .clone();
            let (mut command, config) = (self.clean_command(&program), self.file(*name, "toml"));
            if let Name::Edge(id) = name {
                write(
                    &config,
                    &files::edge(*id, self.http_address(*name), &self.member_addresses()),
                )?;
                command.arg("edge");
            } else {
                command.arg("server");
            }
            command.arg("--config").arg(config);
            if let Some(shim) = &self.shim {
                command.env("LD_PRELOAD", shim);
                command.env("CHAOS_CONTROL", self.control(*name)?.path);
                command.env("CHAOS_DATA", self.dir.join("data"));
            }
            let process = Process::start(command, &self.file(*name, "log"))?;
            self.running.borrow_mut().insert(*name, process);
        }
        for name in names {
            until(&format!("{name} listens"), async || self.ping(*name).await).await?;
        }
        Ok(())
    }

    /// Succeeds if a node or an edge answers over HTTP.
    pub(crate) async fn ping(&self, name: Name) -> Result<(), String> {
        let response = Connection::new(self.http_address(name))
            .send("GET", "/livez", "")
            .await;
        response
            .map(drop)
            .map_err(|_| format!("{name} does not answer"))
    }

    /// Calls `act` with a running process.
    pub(crate) fn with_process<T>(
        &self,
        name: Name,
        act: impl FnOnce(&mut Process) -> T,
    ) -> Result<T, Failure> {
        let result = self.running.borrow_mut().get_mut(&name).map(act);
        result.ok_or_else(|| Failure::failed(format!("{name} is not running")))
    }

    /// Waits until a process that may exit has done so.
    pub(crate) async fn exit_of(&self, name: Name) -> Result<ExitStatus, Failure> {
        let status = until(&format!("{name} exits"), async || {
            let status = self.with_process(name, Process::exit_status);
            status
                .ok()
                .flatten()
                .ok_or_else(|| "it still runs".to_owned())
        })
        .await?;
        self.running.borrow_mut().remove(&name);
        Ok(status)
    }

    /// Sends a signal that ends the process, and waits for its exit.
    pub(crate) async fn end(&self, name: Name, signal: Signal) -> Result<ExitStatus, Failure> {
        self.with_process(name, |process| {
            process.signal(signal)?;
            process.may_exit = true;
            Ok::<(), Failure>(())
        })??;
        self.exit_of(name).await
    }

    /// Shuts a process down gracefully. Returns false for an edge that could not reach the cluster,
    /// and so has left reports in its journal.
    pub(crate) async fn stop(&self, name: Name) -> Result<bool, Failure> {
        let status = self.end(name, Signal::TERM).await?;
        let is_unconfirmed =
            || end_of_log(&self.file(name, "log")).contains("did not confirm the shutdown");
        match status.code() {
            Some(0) => Ok(true),
            Some(1) if is_unconfirmed() => Ok(false),
            _ => Err(self.died(name, status)),
        }
    }

    /// Records an exit that nobody asked for.
    pub(crate) fn died(&self, name: Name, status: ExitStatus) -> Failure {
        let words = format!("{name} ended with {status}");
        let log = end_of_log(&self.file(name, "log"));
        self.evidence
            .borrow_mut()
            .deaths
            .push(format!("{words}:\n{log}"));
        Failure::failed(words)
    }

    /// Returns when a process has exited unasked.
    pub(crate) async fn watch(&self) -> Failure {
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            for (name, process) in self.running.borrow_mut().iter_mut() {
                if let Some(status) = process.exit_status().filter(|_| !process.may_exit) {
                    return self.died(*name, status);
                }
            }
        }
    }

    /// Kills all processes, and records the panics in their logs.
    pub(crate) fn shut_down(&self) {
        self.running.borrow_mut().clear();
        let nodes: Vec<Name> = self
            .nodes
            .borrow()
            .keys()
            .copied()
            .map(Name::Node)
            .collect();
        for name in nodes.into_iter().chain((1..=EDGES).map(Name::Edge)) {
            let lines = process::log_lines(&self.file(name, "log"));
            let panic: Vec<String> = lines
                .skip_while(|line| !line.contains("panicked at"))
                .take(3)
                .collect();
            if !panic.is_empty() {
                self.evidence
                    .borrow_mut()
                    .deaths
                    .push(format!("{name}: {}", panic.join("\n")));
            }
        }
    }

    /// Claims the processes that have the role of `target` now. If another fault is using some of
    /// the nodes, it takes others or fewer.
    pub(crate) async fn claim_target(&self, target: Target) -> Result<Claim<'_>, Failure> {
        if let Target::Edge(edge) = target {
            return self.claim(&[Name::Edge(edge)]).await;
        }
        until("a node is free for the next fault", async || {
            let leader = self.leader().await.map(Name::Node);
            let mut free: Vec<Name> = self.members().into_iter().map(Name::Node).collect();
            let size = free.len();
            free.retain(|name| !self.claimed.borrow().contains(name));
            free.sort_by_key(|name| Some(*name) != leader);
            if let Target::Follower(position) = target {
                free.retain(|name| Some(*name) != leader);
                let position = position.checked_rem(free.len()).unwrap_or(0);
                free.rotate_left(position);
            }
            free.truncate(match target {
                Target::Minority => ((size - 1) / 2).max(1),
                Target::Majority => size / 2 + 1,
                Target::AllNodes => size,
                _ => 1,
            });
            self.try_claim(&free, leader)
        })
        .await
    }

    /// Waits until no other fault uses these processes, and claims them.
    pub(crate) async fn claim(&self, names: &[Name]) -> Result<Claim<'_>, Failure> {
        until("processes are free for the next fault", async || {
            self.try_claim(names, None)
        })
        .await
    }

    /// A claim of no process.
    pub(crate) fn no_claim(&self) -> Claim<'_> {
        Claim {
            testbed: self,
            names: Vec::new(),
            words: "the cluster".to_owned(),
        }
    }

    fn try_claim(&self, names: &[Name], leader: Option<Name>) -> Result<Claim<'_>, String> {
        let mut claimed = self.claimed.borrow_mut();
        if names.is_empty() || names.iter().any(|name| claimed.contains(name)) {
            return Err(format!("other faults still use {claimed:?}"));
        }
        claimed.extend(names);
        let role = |name: &Name| {
            if Some(*name) == leader {
                " (the leader)"
            } else {
                ""
            }
        };
        let words: Vec<String> = names
            .iter()
            .map(|name| format!("{name}{}", role(name)))
            .collect();
        Ok(Claim {
            testbed: self,
            names: names.to_vec(),
            words: words.join(", "),
        })
    }
}
