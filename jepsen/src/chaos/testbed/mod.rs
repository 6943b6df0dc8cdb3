//! The system under test: three or five nodes behind proxies, two edges, and their clients.
//!
//! All faults of an episode run in one task and share the [`Testbed`]. Dropping it kills all
//! processes.

mod admin;
mod claim;
mod gateway;
mod network;
pub(crate) mod shim;

pub(crate) use claim::Claim;
pub(crate) use tollgate::harness::process::at;
pub(crate) use tollgate::local_cluster::Name;

use super::catalog::{Catalog, MIDNIGHT_S};
use super::evidence::{Evidence, Timed};
use super::http::Connection;
use super::load::{Clients, Load};
use super::run::{Options, Plant};
use super::scenarios::TO_MIDNIGHT;
use super::schedule::{EDGES, Kind};
use crate::proxy::Proxy;
use gateway::Gateway;
use network::{FOR_EDGES, FOR_NODES};
use rustix::process::Signal;
use shim::Control;
use std::cell::{Ref, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::Instant;
use tollgate::harness::process::{Process, clean_command, log_lines};
use tollgate::local_cluster::LocalCluster;
use tollgate::output::Failure;

/// How long anything may take that the runner waits for. It is generous, because it must cover the
/// longest overlapping fault on a busy machine.
pub(crate) const DEADLINE: Duration = Duration::from_secs(180);

/// The longest pause between two looks at something that the runner waits for.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// The nodes of a campaign take snapshots often, so that new and lagging nodes need them. Their
/// elections are slower than by default, because a busy machine could otherwise not keep a leader.
const CAMPAIGN_SETTINGS: &str = r#"raft = { snapshot_entries = 2000, heartbeat = "200ms", election_min = "1s", election_max = "2s" }"#;

/// Repeats `look` until it succeeds. At the deadline it fails with the last reason that it gave.
pub(crate) async fn until<T>(
    what: &str,
    look: impl AsyncFnMut() -> Result<T, String>,
) -> Result<T, Failure> {
    poll(what, None, look).await
}

/// Does the same as [`until`]. Unless a `pause` is given, the pauses start short and grow.
pub(crate) async fn poll<T>(
    what: &str,
    pause: Option<Duration>,
    mut look: impl AsyncFnMut() -> Result<T, String>,
) -> Result<T, Failure> {
    let began = Instant::now();
    loop {
        match look().await {
            Ok(found) => return Ok(found),
            Err(why) if began.elapsed() > DEADLINE => {
                let words = format!("waited {} s until {what}, but {why}", DEADLINE.as_secs());
                return Err(Failure::failed(words));
            }
            Err(_) => {
                let growing = (began.elapsed() / 2).clamp(LOOK_EVERY / 40, LOOK_EVERY);
                tokio::time::sleep(pause.unwrap_or(growing)).await;
            }
        }
    }
}

pub(crate) fn write(path: &Path, text: &str) -> Result<(), Failure> {
    std::fs::write(path, text).map_err(at(path))
}

pub(crate) struct Testbed {
    pub(crate) dir: PathBuf,
    pub(crate) is_scenario: bool,
    pub(crate) clients: Arc<Clients>,
    pub(crate) evidence: RefCell<Evidence>,
    pub(crate) timeline: RefCell<Vec<(u64, String)>>,
    /// The loads that run until the end.
    pub(crate) loads: RefCell<Vec<Load>>,
    /// Batches of keys that no edge has seen, each for timing service once.
    pub(crate) unseen: RefCell<Vec<Vec<usize>>>,
    /// The administrator holds this while it makes a change. A long outage keeps it waiting.
    pub(crate) administration: tokio::sync::Mutex<()>,
    /// The nodes that should be members now.
    pub(crate) members: RefCell<BTreeSet<u64>>,
    /// The processes that have not been upgraded yet, each with its older binary.
    pub(crate) older: RefCell<BTreeMap<Name, PathBuf>>,
    tell: fn(&str),
    /// The seconds by which the nodes' clocks are set ahead.
    clock_ahead_s: i64,
    shim: Option<PathBuf>,
    running: RefCell<BTreeMap<Name, Process>>,
    /// The running processes that have been given a reason to exit.
    may_exit: RefCell<BTreeSet<Name>>,
    claimed: RefCell<BTreeSet<Name>>,
    gateways: RefCell<Vec<Gateway>>,
    /// The proxies of every node that is or was a member.
    proxies: RefCell<BTreeMap<u64, [Proxy; 2]>>,
    local: RefCell<LocalCluster>,
}

impl Testbed {
    /// Writes all files, and starts the proxies and the gateways.
    pub(crate) async fn prepare(options: &Options) -> Result<Self, Failure> {
        let (dir, schedule) = (&options.dir, &options.schedule);
        let local = LocalCluster::prepare(dir, &options.binary, schedule.nodes)?;
        let steps = schedule.episodes.iter().flat_map(|episode| &episode.steps);
        let mut kinds = steps.map(|step| step.fault.kind());
        let needs_shim =
            kinds.any(|it| matches!(it, Kind::Clock | Kind::SlowDisk | Kind::FailingDisk));
        let shim = needs_shim.then(|| shim::build(dir)).transpose()?;
        let catalog = match schedule.is_scenario {
            true => Catalog::of_scenario(options.seed, options.refunds),
            false => Catalog::of_campaign(options.seed),
        };
        let (mut edges, mut gateways) = (
            Vec::from_iter((1..).zip(local.edges().to_vec())),
            Vec::new(),
        );
        for edge in edges.iter_mut().filter(|_| catalog.has_routes) {
            let checks_twice = edge.0 == 1 && options.plant == Some(Plant::DoubleCount);
            let gateway = Gateway::start(dir, *edge, checks_twice)?;
            edge.1 = gateway.ports.addresses()[0];
            gateways.push(gateway);
        }
        let mut bed = Self {
            dir: dir.clone(),
            is_scenario: schedule.is_scenario,
            clients: Clients::new(catalog, edges),
            evidence: RefCell::default(),
            timeline: RefCell::default(),
            loads: RefCell::default(),
            unseen: RefCell::default(),
            administration: tokio::sync::Mutex::default(),
            members: RefCell::new((1..=schedule.nodes).collect()),
            older: RefCell::default(),
            tell: options.tell,
            clock_ahead_s: 0,
            shim,
            running: RefCell::default(),
            may_exit: RefCell::default(),
            claimed: RefCell::default(),
            gateways: RefCell::new(gateways),
            proxies: RefCell::default(),
            local: RefCell::new(local),
        };
        if bed.is_scenario {
            bed.set_clocks()?;
        }
        for id in bed.members() {
            bed.start_proxies(id).await?;
        }
        for name in bed.nodes_and_edges() {
            bed.configure(name)?;
            let older = options.older.clone().map(|older| (name, older));
            bed.older.get_mut().extend(older);
        }
        Ok(bed)
    }

    /// Makes the nodes' clocks reach midnight after [`TO_MIDNIGHT`], or up to a second earlier.
    fn set_clocks(&mut self) -> Result<(), Failure> {
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map_err(Failure::failed)?;
        // The option takes whole seconds.
        let midnight_s = (now + TO_MIDNIGHT).as_secs();
        self.clock_ahead_s = MIDNIGHT_S - i64::try_from(midnight_s).map_err(Failure::failed)?;
        let left_us =
            midnight_s * 1_000_000 - u64::try_from(now.as_micros()).map_err(Failure::failed)?;
        self.evidence.get_mut().midnight_us = self.now_us() + left_us;
        Ok(())
    }

    pub(crate) fn now_us(&self) -> u64 {
        self.clients.now_us()
    }

    pub(crate) fn local(&self) -> Ref<'_, LocalCluster> {
        self.local.borrow()
    }

    /// Shows a step of the run, and adds it to the timeline.
    pub(crate) fn tell(&self, line: &str) {
        (self.tell)(&format!("{:>6} s  {line}", self.now_us() / 1_000_000));
        self.timeline
            .borrow_mut()
            .push((self.now_us(), line.to_owned()));
    }

    /// Records that something has taken from `from_us` until now.
    pub(crate) fn timed(&self, what: Timed, from_us: u64) {
        let took_us = self.now_us() - from_us;
        self.evidence.borrow_mut().timings.push((what, took_us));
        if self.is_scenario {
            self.tell(&format!("  {what:?} took {} ms", took_us / 1_000));
        }
    }

    pub(crate) fn members(&self) -> Vec<u64> {
        self.members.borrow().iter().copied().collect()
    }

    /// The members, followed by the edges.
    pub(crate) fn nodes_and_edges(&self) -> Vec<Name> {
        let nodes = self.members().into_iter().map(Name::Node);
        nodes.chain((1..=EDGES).map(Name::Edge)).collect()
    }

    /// Gives the next node id its ports, its proxies and its certificate.
    pub(crate) async fn new_node(&self) -> Result<u64, Failure> {
        let id = self.local.borrow_mut().add_node()?;
        self.start_proxies(id).await.map(|()| id)
    }

    async fn start_proxies(&self, id: u64) -> Result<(), Failure> {
        let (quic, seed) = (self.local().node(id).quic, self.clients.catalog().seed);
        let start = async |number| {
            let proxy = Proxy::start(
                (Ipv4Addr::LOCALHOST, 0).into(),
                quic,
                seed.wrapping_add(number),
            );
            proxy.await.map_err(Failure::failed)
        };
        let proxies = [start(2 * id).await?, start(2 * id + 1).await?];
        self.proxies.borrow_mut().insert(id, proxies);
        Ok(())
    }

    /// Writes the file of a process, which lists the present members.
    pub(crate) fn configure(&self, name: Name) -> Result<(), Failure> {
        let (proxy, settings) = match name {
            Name::Edge(_) => (FOR_EDGES, ""),
            Name::Node(_) if self.is_scenario => (FOR_NODES, ""),
            Name::Node(_) => (FOR_NODES, CAMPAIGN_SETTINGS),
        };
        let member = |id| (id, self.proxies.borrow()[&id][proxy].address());
        let members: Vec<_> = self.members().into_iter().map(member).collect();
        self.local().configure(name, &members, settings)
    }

    /// The address that the cluster has for a node.
    pub(crate) fn public_address(&self, id: u64) -> SocketAddr {
        self.proxies.borrow()[&id][FOR_NODES].address()
    }

    /// The address at which a process speaks plain HTTP.
    pub(crate) fn http_address(&self, name: Name) -> SocketAddr {
        self.local().http(name)
    }

    /// The control file of the process's disk and clock.
    pub(crate) fn control(&self, name: Name) -> Result<Control, Failure> {
        Control::open(self.local().file(name, "control"))
    }

    /// Starts nodes or edges, and waits until they listen.
    pub(crate) async fn start(&self, names: &[Name]) -> Result<(), Failure> {
        names.iter().try_for_each(|name| self.launch(*name))?;
        for name in names {
            until(&format!("{name} listens"), async || self.ping(*name).await).await?;
        }
        Ok(())
    }

    /// Starts a process without waiting for it.
    pub(crate) fn launch(&self, name: Name) -> Result<(), Failure> {
        let (local, older) = (self.local(), self.older.borrow());
        let mut command = clean_command(older.get(&name).unwrap_or(&local.program), &self.dir);
        command.args(local.arguments(name));
        if let Name::Edge(_) = name {
            self.configure(name)?;
        } else if self.is_scenario {
            command.arg(format!("--clock-ahead={}", self.clock_ahead_s));
        }
        if let Some(shim) = &self.shim {
            command.env("LD_PRELOAD", shim);
            command.env("CHAOS_CONTROL", self.control(name)?.path);
            command.env("CHAOS_DATA", self.dir.join("data"));
        }
        let process = Process::start(
            &name.to_string(),
            &mut command,
            &local.file(name, "log"),
            None,
        )?;
        self.running.borrow_mut().insert(name, process);
        self.may_exit.borrow_mut().remove(&name);
        Ok(())
    }

    /// Succeeds if a node or an edge answers over HTTP.
    pub(crate) async fn ping(&self, name: Name) -> Result<(), String> {
        let mut connection = Connection::new(self.http_address(name));
        let response = connection.send("GET", "/livez", "").await;
        response
            .map(drop)
            .map_err(|_| format!("{name} does not answer"))
    }

    /// True if a process has been started, and has not exited since.
    pub(crate) fn runs(&self, name: Name) -> bool {
        matches!(self.with_process(name, Process::exit_status), Ok(None))
    }

    /// Calls `act` with the process that was last started under this name.
    pub(crate) fn with_process<T>(
        &self,
        name: Name,
        act: impl FnOnce(&mut Process) -> T,
    ) -> Result<T, Failure> {
        let result = self.running.borrow_mut().get_mut(&name).map(act);
        result.ok_or_else(|| Failure::failed(format!("{name} was never started")))
    }

    /// Notes that a process is about to be given a reason to exit.
    pub(crate) fn expect_exit(&self, name: Name) {
        self.may_exit.borrow_mut().insert(name);
    }

    /// Waits until a process that may exit has done so.
    pub(crate) async fn exit_of(&self, name: Name) -> Result<ExitStatus, Failure> {
        until(&format!("{name} exits"), async || {
            let status = self.with_process(name, Process::exit_status);
            status
                .ok()
                .flatten()
                .ok_or_else(|| "it still runs".to_owned())
        })
        .await
    }

    /// Sends a signal that ends the process, and waits for its exit.
    pub(crate) async fn end(&self, name: Name, signal: Signal) -> Result<ExitStatus, Failure> {
        self.with_process(name, |process| process.signal(signal))??;
        self.expect_exit(name);
        self.exit_of(name).await
    }

    /// Shuts a process down gracefully. Returns false for an edge of a campaign that could not
    /// reach the cluster, and so has left reports in its journal.
    pub(crate) async fn stop(&self, name: Name) -> Result<bool, Failure> {
        let from_us = self.now_us();
        let status = self.end(name, Signal::TERM).await?;
        self.timed(Timed::Shutdown, from_us);
        if status.success() {
            return Ok(true);
        }
        let log = self.with_process(name, |process| process.exited(status).message)?;
        match status.code() {
            Some(1) if !self.is_scenario && log.contains("did not confirm the shutdown") => {
                Ok(false)
            }
            _ => Err(self.died(name, status)),
        }
    }

    /// Records an exit that nobody asked for.
    pub(crate) fn died(&self, name: Name, status: ExitStatus) -> Failure {
        let death = self.with_process(name, |process| process.exited(status).message);
        self.evidence.borrow_mut().deaths.extend(death);
        Failure::failed(format!("{name} ended with {status}"))
    }

    /// Returns when a process has exited unasked.
    pub(crate) async fn watch(&self) -> Failure {
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let (mut running, mut gateways) =
                (self.running.borrow_mut(), self.gateways.borrow_mut());
            let watched = running
                .iter_mut()
                .filter(|it| !self.may_exit.borrow().contains(it.0));
            let gateways = gateways.iter_mut().map(|gateway| &mut gateway.process);
            for process in watched.map(|(_, process)| process).chain(gateways) {
                if let Err(death) = process.must_run() {
                    self.evidence.borrow_mut().deaths.push(death.message);
                    return Failure::failed(format!("{} has exited", process.name));
                }
            }
        }
    }

    /// Ends the load, kills all processes, and records the panics in their logs.
    pub(crate) fn shut_down(&self) {
        self.loads.take();
        for (name, process) in self.running.take() {
            let lines = log_lines(&process.log).skip_while(|line| !line.contains("panicked at"));
            let panic: Vec<String> = lines.take(3).collect();
            if !panic.is_empty() {
                let death = format!("{name}: {}", panic.join("\n"));
                self.evidence.borrow_mut().deaths.push(death);
            }
        }
    }
}
