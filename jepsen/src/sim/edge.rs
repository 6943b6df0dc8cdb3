//! Runs real edges: starts and stops their processes, and gives them time, messages and a disk.
//!
//! [`super::check`] makes their checks, and [`super::inspect`] shows the observer what they hold.

use super::catalog;
use super::check::{Check, Decided};
use super::clock::MonoClock;
use super::connections::Link;
use super::inspect::Seen;
use super::nemesis::Undo;
use super::network::Actor;
use super::requests::Request;
use super::situations::Situation;
use super::world::{Event, World};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Wake;
use std::time::Duration;
use tollgate_core::base::ids::{AskNo, Boot, NodeId};
use tollgate_core::base::time::Mono;
use tollgate_edge::simulation::{EdgeAction, LinkEvent, LinkOutput, SimulatedEdge};
use tollgate_edge::{EdgeConfig, Left, NodeConfig, TlsConfig};

/// How often an edge sends keepalives.
pub(super) const KEEPALIVE_MS: u64 = 1000;
/// The most usage, in ms, that an edge with a journal may lose in a crash.
pub(super) const JOURNAL_INTERVAL_MS: u64 = 1000;
/// How long a check waits, unless four round trips are longer, as the manual demands.
const COLD_DEADLINE_MS: u64 = 1500;
/// How long a graceful shutdown may take.
const CLOSE_MS: u64 = 10_000;
/// How long a write to the journal takes.
const SYNC_MS: (u64, u64) = (1, 40);
/// How often a crash destroys the journal too.
const JOURNAL_LOST_PER_MILLE: u64 = 100;

/// An edge polls its tasks at most this often before time passes.
const ROUNDS_MAX: usize = 20_000;

/// A future that uses an edge's handle. If it is a check of the load, it ends with a decision.
pub(super) type Work = Pin<Box<dyn Future<Output = Option<Decided>>>>;

/// Notes that a task was woken, by a number that is higher than that of all earlier wake-ups. It is 0
/// otherwise.
struct Woken(AtomicU64);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        static LAST: AtomicU64 = AtomicU64::new(2);
        (self.0).store(LAST.fetch_add(1, Ordering::Relaxed), Ordering::Relaxed);
    }
}

/// Something that the application of an edge is waiting for.
struct Task {
    work: Work,
    woken: Arc<Woken>,
    /// When it must be polled even if nothing wakes it.
    deadline: Mono,
    check: Option<Check>,
    /// The grants that issuers of rates have made to it, each with the boot that had asked.
    grants: Vec<(Boot, AskNo)>,
}

impl Task {
    fn woken_as(&self) -> u64 {
        self.woken.0.load(Ordering::Relaxed)
    }
}

/// How far an edge is with a graceful shutdown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Leaving {
    #[default]
    No,
    /// It takes no new requests, and waits for the running ones.
    Draining,
    Closing,
}

/// The machine of one edge.
#[derive(Default)]
pub(super) struct Edge {
    pub(super) start: u32,
    /// `None` while it is down.
    pub(super) process: Option<Box<SimulatedEdge>>,
    pub(super) keeps_journal: bool,
    /// The bytes of its journal while it is down.
    disk: Vec<u8>,
    pub(super) mono: MonoClock,
    pub(super) links: Vec<Link>,
    tasks: Vec<Task>,
    /// The requests that were admitted and have not ended, by the numbers of their checks.
    pub(super) requests: BTreeMap<u64, Request>,
    pub(super) seen: Seen,
    /// The time of the next [`Event::EdgeWake`].
    wakes_at: u64,
    /// It crashes while it writes its next report.
    pub(super) crashes_at_next_write: bool,
    pub(super) leaving: Leaving,
    /// True if it was told to leave after all faults had ended.
    pub(super) must_close_cleanly: bool,
    /// The result of its graceful shutdown, until it starts again.
    pub(super) left: Option<Left>,
}

impl Edge {
    pub(super) fn new(nodes: usize, keeps_journal: bool) -> Self {
        Self {
            keeps_journal,
            links: vec![Link::default(); nodes],
            ..Self::default()
        }
    }

    pub(super) fn identity(number: usize) -> String {
        format!("edge-{number}")
    }

    pub(super) fn mono(&self, now: u64) -> Mono {
        self.mono.read(now)
    }

    /// Makes its monotonic clock jump.
    pub(super) fn leap(&mut self, ms: u64) {
        self.mono.leap(ms);
    }

    /// Its process, with the clock set to `now`.
    pub(super) fn at(&mut self, now: u64) -> Option<&mut SimulatedEdge> {
        let process = self.process.as_mut()?;
        process.set_time(self.mono.nanos(now), self.mono.read(now));
        Some(process)
    }

    /// True if its application takes requests.
    pub(super) fn serves(&self) -> bool {
        self.process.is_some() && self.leaving == Leaving::No
    }

    /// The checks that are waiting.
    pub(super) fn checks(&self) -> impl Iterator<Item = &Check> {
        self.tasks.iter().filter_map(|task| task.check.as_ref())
    }

    /// Adds a task, which the next [`World::run_edge`] polls.
    pub(super) fn spawn(&mut self, work: Work, check: Option<Check>) {
        self.tasks.push(Task {
            work,
            woken: Arc::new(Woken(AtomicU64::new(1))),
            deadline: Mono(0),
            check,
            grants: Vec::new(),
        });
    }
}

fn node_number(id: NodeId) -> usize {
    usize::try_from(id.0 - 1).unwrap_or(0)
}

impl World {
    fn edge_config(&self) -> EdgeConfig {
        let node = |node: &super::node::Node| NodeConfig {
            id: node.id(),
            address: String::new(),
        };
        EdgeConfig {
            cluster: catalog::name(catalog::CLUSTER),
            nodes: self.nodes.iter().map(node).collect(),
            tls: TlsConfig {
                ca: PathBuf::new(),
                certificate: PathBuf::new(),
                key: PathBuf::new(),
            },
            journal: None,
            journal_interval: Duration::from_millis(JOURNAL_INTERVAL_MS),
            report_spacing: Duration::from_millis(self.scenario.report_spacing_ms),
            keepalive: Duration::from_millis(KEEPALIVE_MS),
            cold_deadline: Duration::from_millis(
                COLD_DEADLINE_MS.max(4 * self.scenario.round_trip_ms()),
            ),
            max_stale: Duration::from_millis(self.scenario.max_stale_ms),
        }
    }

    /// Starts an edge from what its journal holds, unless it is running.
    pub(super) fn start_edge(&mut self, number: usize) {
        let (mono, seed) = (
            MonoClock::draw(&mut self.random.disk),
            self.random.disk.next(),
        );
        let config = self.edge_config();
        let edge = &mut self.edges[number];
        if edge.process.is_some() {
            return;
        }
        let disk = edge.keeps_journal.then(|| std::mem::take(&mut edge.disk));
        match SimulatedEdge::start(&config, disk, seed) {
            Ok(process) => {
                *edge = Edge {
                    start: edge.start + 1,
                    process: Some(Box::new(process)),
                    mono,
                    ..Edge::new(self.nodes.len(), edge.keeps_journal)
                };
            }
            Err(error) => {
                return (self.truth).fail("I10 journal", None, format!("e{number}: {error}"));
            }
        }
        self.story.tell(self.now, || format!("* e{number} starts"));
        self.run_edge(number);
    }

    pub(super) fn start_edge_later(&mut self, number: usize, most_ms: u64) {
        let delay = 10 + self.random.faults.below(most_ms);
        self.at(delay, Event::StartEdge { edge: number });
    }

    /// Kills an edge. Its journal keeps what was synced, unless the disk is lost too.
    pub(super) fn crash_edge(&mut self, number: usize) {
        if self.edges[number].process.is_none() {
            return;
        }
        let is_lost =
            self.edges[number].keeps_journal && self.random.disk.chance(JOURNAL_LOST_PER_MILLE);
        self.crash_running_edge(number, is_lost);
    }

    /// `is_lost` says whether its journal is lost too.
    pub(super) fn crash_running_edge(&mut self, number: usize, is_lost: bool) {
        let keeps_journal = self.edges[number].keeps_journal;
        self.story.tell(self.now, || {
            format!(
                "* e{number} crashes{}",
                if is_lost {
                    " and loses its journal"
                } else {
                    ""
                }
            )
        });
        self.end_process(number);
        if is_lost {
            self.edges[number].disk.clear();
            self.reach(Situation::JournalLost);
        }
        (self.truth).edge_crashed(number, keeps_journal && !is_lost, self.now);
    }

    fn end_process(&mut self, number: usize) {
        self.end_pause_by_crash(number);
        self.lose_requests(number);
        self.forget_cells(number);
        let (edge, per_mille) = (&mut self.edges[number], self.random.disk.index(1001));
        edge.disk = (edge.process.take().and_then(|it| it.crash(per_mille))).unwrap_or_default();
        for check in std::mem::take(&mut edge.tasks)
            .into_iter()
            .filter_map(|task| task.check)
        {
            self.check_lost(number, &check);
        }
        self.close_all(Actor::Edge(number), None);
        // Half of the nodes notice at once.
        for node in 0..self.nodes.len() {
            if self.random.network.chance(500) {
                self.close_all(Actor::Node(node), Some(Actor::Edge(number)));
            }
        }
    }

    /// Lets an edge handle its timers.
    pub(super) fn wake_edge(&mut self, number: usize, start: u32) {
        let edge = &mut self.edges[number];
        if edge.start == start
            && edge.wakes_at <= self.now
            && let Some(process) = edge.at(self.now)
        {
            process.handle_timeout();
            self.run_edge(number);
        }
    }

    pub(super) fn finish_write(&mut self, number: usize, start: u32) {
        let edge = &mut self.edges[number];
        if edge.start == start
            && let Some(process) = edge.at(self.now)
        {
            process.finish_write();
            self.run_edge(number);
        }
    }

    pub(super) fn tell_edge(&mut self, number: usize, event: LinkEvent) {
        if let Some(process) = self.edges[number].at(self.now) {
            process.handle_event(event);
            self.run_edge(number);
        }
    }

    /// Carries out what an edge does, and polls its tasks, until it has to wait.
    pub(super) fn run_edge(&mut self, number: usize) {
        for round in 0.. {
            if round == ROUNDS_MAX {
                let checks: Vec<_> = self.edges[number].checks().collect();
                let text = format!("e{number} spins without waiting, with the checks {checks:?}");
                return self.truth.fail("L liveness", None, text);
            }
            while let Some(action) = self.edges[number]
                .at(self.now)
                .and_then(|it| it.poll_action())
            {
                self.carry_out(number, action);
            }
            if !self.poll_due_task(number) && !self.begin_to_close(number) {
                break;
            }
        }
        self.inspect(number);
        let edge = &mut self.edges[number];
        let Some(process) = &edge.process else { return };
        let deadlines = edge.tasks.iter().map(|task| task.deadline);
        let due = deadlines.fold(process.poll_timeout(), Mono::min);
        let delay = edge.mono.ms_until(self.now, due).max(1);
        if edge.wakes_at <= self.now || self.now + delay < edge.wakes_at {
            edge.wakes_at = self.now + delay;
            let start = edge.start;
            self.at(
                delay,
                Event::EdgeWake {
                    edge: number,
                    start,
                },
            );
        }
    }

    /// Polls the oldest task that is due, and returns `false` if there is none.
    fn poll_due_task(&mut self, number: usize) -> bool {
        let edge = &self.edges[number];
        let mono = edge.mono(self.now);
        let due = (edge.tasks.iter()).position(|task| task.woken_as() > 0 || task.deadline <= mono);
        due.map(|index| self.poll_task(number, index, self.now))
            .is_some()
    }

    /// Polls the task that was added last. A check finds that the clock shows `read_at`.
    pub(super) fn poll_newest_task(&mut self, number: usize, read_at: u64) {
        self.poll_task(number, self.edges[number].tasks.len() - 1, read_at);
    }

    fn poll_task(&mut self, number: usize, index: usize, read_at: u64) {
        let edge = &mut self.edges[number];
        let Some(process) = &mut edge.process else {
            return edge.tasks.clear();
        };
        process.set_time(edge.mono.nanos(self.now), edge.mono.read(read_at));
        let task = &mut edge.tasks[index];
        let is_watched = task
            .check
            .is_some_and(|it| it.may_pass_without_units(&self.scenario));
        let cells = process.quotas().take_while(|_| is_watched);
        let before: Vec<_> = cells
            .map(|(account, cell)| (account.clone(), cell.used))
            .collect();
        task.woken.0.store(0, Ordering::Relaxed);
        match process.poll(&mut task.work, &task.woken.clone().into()) {
            Err(deadline) => task.deadline = deadline,
            Ok(decided) => {
                // The grants that it has not used are returned in the driver's next actions.
                task.deadline = Mono(u64::MAX);
                while let Some(action) = self.edges[number]
                    .at(self.now)
                    .and_then(|it| it.poll_action())
                {
                    self.carry_out(number, action);
                }
                let tasks = &mut self.edges[number].tasks;
                if let Some(task) = (index < tasks.len()).then(|| tasks.remove(index))
                    && let Some((check, decided)) = task.check.zip(decided)
                {
                    self.judge(number, &check, decided, &before, &task.grants, read_at);
                }
            }
        }
    }

    /// Closes an edge that is leaving, once its requests have ended.
    fn begin_to_close(&mut self, number: usize) -> bool {
        let edge = &mut self.edges[number];
        let is_drained = edge.leaving == Leaving::Draining
            && edge.tasks.is_empty()
            && !edge.requests.values().any(Request::has_permit);
        let Some(process) = edge.process.as_ref().filter(|_| is_drained) else {
            return false;
        };
        let handle = process.with(Clone::clone);
        let close = async move {
            handle.close(Duration::from_millis(CLOSE_MS)).await;
            None
        };
        edge.leaving = Leaving::Closing;
        edge.spawn(Box::pin(close), None);
        true
    }

    fn carry_out(&mut self, number: usize, action: EdgeAction) {
        let (edge, me) = (&mut self.edges[number], Actor::Edge(number));
        match action {
            EdgeAction::Link(LinkOutput::Send(node, message)) => {
                self.send_to_node(number, node_number(node), message);
            }
            EdgeAction::Link(LinkOutput::Accept(node)) => {
                edge.links[node_number(node)].is_up = true;
            }
            // A replica that is behind may not know the id that a raise has given to the cluster.
            EdgeAction::Link(LinkOutput::Disconnect(node, _)) if self.scenario.version == 1 => {
                self.close_all(me, Some(Actor::Node(node_number(node))));
            }
            EdgeAction::Link(
                LinkOutput::Disconnect(node, reason) | LinkOutput::Unrelated(node, reason),
            ) => {
                (self.truth).fail("session", None, format!("{me} drops node {node}: {reason}"));
            }
            // The members and their certificates never change.
            EdgeAction::Link(LinkOutput::Dial(_) | LinkOutput::Distrust(_)) => {}
            EdgeAction::Write { has_report } => {
                let (start, delay) = (edge.start, self.random.disk.between(SYNC_MS.0, SYNC_MS.1));
                if has_report && std::mem::take(&mut edge.crashes_at_next_write) && self.busy {
                    let before_sync = self.random.disk.below(delay);
                    self.at(before_sync, Event::Undo(Undo::CrashEdge(number)));
                    self.reach(Situation::JournalCutShort);
                }
                self.at(
                    delay,
                    Event::JournalSynced {
                        edge: number,
                        start,
                    },
                );
            }
            EdgeAction::Granted(ask) => {
                let boot = edge.seen.answered.get(&ask).copied().unwrap_or_default();
                if let Some(task) = edge.tasks.iter_mut().max_by_key(|task| task.woken_as()) {
                    task.grants.push((boot, ask));
                }
            }
            EdgeAction::Unused(ask) => {
                (edge.tasks.iter_mut()).for_each(|task| task.grants.retain(|it| it.1 != ask));
            }
            EdgeAction::Published => self.see_status(number),
            EdgeAction::Stopped(left) => {
                self.story
                    .tell(self.now, || format!("* {me} stops: {left:?}"));
                self.inspect(number);
                match left.is_nothing() {
                    true => {
                        self.reach(Situation::EdgeLeft);
                        self.end_process(number);
                    }
                    false if self.edges[number].must_close_cleanly => {
                        let text = format!("{me} could not close on a healthy network: {left:?}");
                        self.truth.fail("L liveness", None, text);
                    }
                    false => self.crash_edge(number),
                }
                self.edges[number].left = Some(left);
                self.start_edge_later(number, 500);
            }
        }
    }
}
