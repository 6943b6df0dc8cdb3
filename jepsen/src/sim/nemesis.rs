//! Injects the faults of a scenario, such as partitions, crashes and forced takeovers, and
//! schedules their repair.

use super::catalog;
use super::edge::Leaving;
use super::network::Actor;
use super::scenario::Fault;
use super::situations::Situation;
use super::world::{Event, World};
use tollgate_core::base::ids::{Incarnation, Slot};
use tollgate_core::protocol::command::{Assign, Command, OpenSession};
use tollgate_core::protocol::message::Lease;

/// The end of a fault.
#[derive(Clone, Debug)]
pub(super) enum Undo {
    Mend(Vec<(Actor, Actor)>),
    StartNode(usize),
    MendDisk(usize),
    /// Not an end: a crash that was planned for a certain moment.
    CrashEdge(usize),
}

/// How long a cut lasts.
const CUTS_MS: [u64; 4] = [200, 800, 2500, 6000];
/// Pause longer than an account takes to be idle.
const SILENCE_MS: u64 = 36_000;

impl World {
    /// One fault, and the next one's time.
    pub(super) fn next_fault(&mut self) {
        if !self.busy || self.scenario.faults.is_empty() {
            return;
        }
        let is_played = self.script.faults.begin(&mut self.random.faults);
        let (low, high) = self.scenario.fault_gap_ms;
        let gap = self.random.faults.between(low, high);
        self.at(gap, Event::Fault);
        let fault = self.random.faults.pick(&self.scenario.faults.clone());
        if is_played {
            self.inject(fault);
        }
    }

    fn inject(&mut self, fault: Fault) {
        let nodes = self.nodes.len();
        let node = self.random.faults.index(nodes);
        let edge = self.random.faults.index(self.edges.len());
        match fault {
            Fault::IsolateNode => self.isolate(&[node]),
            Fault::IsolateLeader => {
                if let Some(leader) = self.raft.leader {
                    self.isolate(&[leader]);
                }
            }
            Fault::SplitNodes => {
                let half: Vec<usize> = (0..nodes)
                    .filter(|_| self.random.faults.chance(500))
                    .collect();
                self.isolate(&half);
            }
            Fault::CutEdge => {
                let lasts_ms = self.random.faults.pick(&CUTS_MS);
                self.cut_edge(edge, lasts_ms);
            }
            Fault::CutLink => {
                let mut links = both(Actor::Edge(edge), Actor::Node(node)).to_vec();
                match self.random.faults.below(3) {
                    0 => drop(links.pop()),
                    1 => drop(links.remove(0)),
                    _ => {}
                }
                self.cut(links);
            }
            Fault::CutNodeOneWay => {
                let (is_deaf, lasts_ms) = (
                    self.random.faults.chance(500),
                    self.random.faults.pick(&CUTS_MS),
                );
                self.cut_one_way(node, is_deaf, lasts_ms);
            }
            Fault::HangDisk => {
                let lasts_ms = self.random.faults.pick(&CUTS_MS);
                self.hang_disk(node, lasts_ms);
            }
            Fault::CrashNode => {
                self.crash_node(node);
                let delay = self.random.faults.pick(&[20, 300, 1500, 4000]);
                self.at(delay, Event::Undo(Undo::StartNode(node)));
            }
            Fault::CrashEdge => {
                if self.edges[edge].keeps_journal && self.random.faults.chance(400) {
                    // In the middle of its next write to the journal.
                    self.edges[edge].crashes_at_next_write = true;
                } else {
                    self.crash_and_restart(edge);
                }
            }
            Fault::ForceTakeover => {
                let slot = self.any_slot();
                self.force_takeover(slot);
            }
            Fault::ChangeLeader => {
                let leader = self.raft.leader;
                self.elect(leader);
            }
            Fault::ChangeLimit => self.change_limit(),
            Fault::LagReplica => {
                self.nodes[node].lags_until = self.now + self.random.faults.between(300, 4000);
            }
            Fault::Reconnect => {
                if self.random.faults.chance(500) {
                    self.close_all(Actor::Edge(edge), Some(Actor::Node(node)));
                }
                self.close_all(Actor::Node(node), Some(Actor::Edge(edge)));
            }
            Fault::LeaveEdge => {
                if self.edges[edge].serves() {
                    self.edges[edge].leaving = Leaving::Draining;
                    self.story.tell(self.now, || format!("* e{edge} leaves"));
                }
            }
            Fault::FenceEdge => self.fence_edge(edge),
            Fault::LoseSurrender => self.loses_surrender = true,
            Fault::Silence => {
                if self.silent_until == 0 {
                    self.silent_until = self.now + SILENCE_MS;
                    self.story.tell(self.now, || "* silence".to_owned());
                    let rest = self.scenario.run_ms.saturating_sub(self.now);
                    self.postpone_end(SILENCE_MS.saturating_sub(rest) + 2000);
                }
            }
        }
    }

    /// An edge crashes and, in most runs, starts again some time later.
    pub(super) fn crash_and_restart(&mut self, edge: usize) {
        self.crash_edge(edge);
        // The end of a run needs the first edge, which may notice its twin only after the healing.
        let is_needed = edge == 0 && !self.busy;
        if is_needed || !self.scenario.edges_stay_dead || self.random.faults.chance(500) {
            self.start_edge_later(edge, 3000);
        }
    }

    fn isolate(&mut self, side: &[usize]) {
        let mut links = Vec::new();
        for inside in side {
            for outside in (0..self.nodes.len()).filter(|node| !side.contains(node)) {
                links.extend(both(Actor::Node(*inside), Actor::Node(outside)));
            }
        }
        self.cut(links);
    }

    /// Lets a node hear no other node, or lets none hear it.
    pub(super) fn cut_one_way(&mut self, node: usize, is_deaf: bool, lasts_ms: u64) {
        let others = (0..self.nodes.len()).filter(|other| *other != node);
        let link = |other| both(Actor::Node(node), Actor::Node(other))[usize::from(is_deaf)];
        self.cut_for(others.map(link).collect(), lasts_ms);
    }

    pub(super) fn hang_disk(&mut self, node: usize, lasts_ms: u64) {
        (self.story).tell(self.now, || {
            format!("* the disk of n{node} hangs for {lasts_ms} ms")
        });
        self.nodes[node].disk_hangs += 1;
        self.at(lasts_ms, Event::Undo(Undo::MendDisk(node)));
    }

    /// Ends so many of the hangs of a disk, after which the replica catches up.
    pub(super) fn mend_disk(&mut self, number: usize, hangs: u32) {
        let node = &mut self.nodes[number];
        node.disk_hangs = node.disk_hangs.saturating_sub(hangs);
        let (start, index) = (node.start, node.heard_index);
        self.at(
            0,
            Event::Apply {
                node: number,
                start,
                index,
            },
        );
    }

    /// An edge reaches no node for so long.
    pub(super) fn cut_edge(&mut self, edge: usize, lasts_ms: u64) {
        let nodes = 0..self.nodes.len();
        let links = nodes.flat_map(|node| both(Actor::Edge(edge), Actor::Node(node)));
        self.cut_for(links.collect(), lasts_ms);
    }

    fn cut(&mut self, links: Vec<(Actor, Actor)>) {
        let lasts_ms = self.random.faults.pick(&CUTS_MS);
        self.cut_for(links, lasts_ms);
    }

    pub(super) fn cut_for(&mut self, links: Vec<(Actor, Actor)>, lasts_ms: u64) {
        self.story
            .tell(self.now, || format!("* cut {}", spell(&links)));
        self.network.cut(&links);
        self.note_windows_that_end_in(lasts_ms);
        self.at(lasts_ms, Event::Undo(Undo::Mend(links)));
    }

    pub(super) fn undo(&mut self, undo: Undo) {
        match undo {
            Undo::Mend(links) => {
                self.story
                    .tell(self.now, || format!("* mend {}", spell(&links)));
                self.network.mend(&links);
            }
            Undo::MendDisk(node) => self.mend_disk(node, 1),
            Undo::StartNode(node) => self.start_node(node),
            Undo::CrashEdge(edge) => self.crash_and_restart(edge),
        }
    }

    /// A lease leaves an edge. The first that hands units in after [`Fault::LoseSurrender`] still arrives; the answer
    /// does not, and meanwhile the slot is given away, of which the issuer hears late.
    pub(super) fn surrenders(&mut self, edge: usize, node: usize, lease: &Lease) {
        let told = &mut self.edges[edge].seen.surrendered;
        let mut surrendering = None;
        for part in &lease.slots {
            for line in &part.lines {
                let total = (line.lease_no, line.surrendered_total);
                let before = told.insert(line.account.clone(), total);
                let before = before.filter(|(lease_no, _)| *lease_no == line.lease_no);
                if line.surrendered_total > before.map_or(0, |(_, units)| units) {
                    surrendering = Some(part.slot);
                }
            }
        }
        if let Some(slot) = surrendering
            && std::mem::take(&mut self.loses_surrender)
        {
            self.reach(Situation::SurrenderUnanswered);
            self.cut(vec![(Actor::Node(node), Actor::Edge(edge))]);
            self.nodes[node].lags_until = self.now + self.random.faults.between(300, 4000);
            self.force_takeover(slot);
        }
    }

    fn any_slot(&mut self) -> Slot {
        let slots: Vec<_> = self.slots.iter().copied().collect();
        self.random.faults.pick(&slots)
    }

    /// A slot moves although its owner lives; sometimes as a leader would ask that knows an old table.
    fn force_takeover(&mut self, slot: Slot) {
        let to = self.random.faults.index(self.nodes.len());
        let from = self.random.faults.index(self.nodes.len());
        let (now_boot, former, id) = (
            self.nodes[to].boot,
            self.nodes[to].former_boot,
            self.nodes[to].id(),
        );
        // A leader that stalled may even name a boot that is dead.
        let stale = self.random.faults.chance(300);
        let Some(boot) = former.filter(|_| stale).or(now_boot) else {
            return;
        };
        // The epoch that the asking node's replica shows: a lagging one asks in vain.
        let epoch = self.nodes[from].ledger.route(slot).epoch;
        let assign = Assign {
            slots: vec![(slot, epoch)],
            node: id,
            boot,
        };
        if self.runs(Actor::Node(from)) {
            self.propose(from, Command::Assign(assign));
        }
    }

    fn change_limit(&mut self) {
        let customer = self.random.faults.index(self.scenario.customers.len());
        let limits = &self.scenario.customers[customer];
        let at = self.random.faults.index(limits.len());
        let old = limits[at].quota;
        let quota = match self.random.faults.below(4) {
            0 => old / 2,
            1 => old + 1,
            2 => old.saturating_mul(2),
            _ => old.saturating_sub(old / 10),
        };
        self.scenario.set_quota((customer, at), quota);
        if self.scenario.shares.is_on() {
            let rng = &mut self.random.shares;
            self.scenario.shares.change(rng, customer);
        }
        self.change_limits(customer);
    }

    /// Another process opens the edge's session under a later start number.
    fn fence_edge(&mut self, edge: usize) {
        let target = &mut self.edges[edge];
        let (Some((session, _)), true) =
            (target.seen.session, target.serves() && target.keeps_journal)
        else {
            return;
        };
        target.seen.has_twin = true;
        let open = OpenSession {
            session: Some(session),
            nonce: target.seen.nonce.next(),
            identity: catalog::name(&super::edge::Edge::identity(edge)),
            incarnation: Incarnation(1),
        };
        let leader = self.raft.leader;
        if let Some(leader) = leader.filter(|leader| self.runs(Actor::Node(*leader))) {
            self.propose(leader, Command::OpenSession(open));
        }
    }
}

fn both(a: Actor, b: Actor) -> [(Actor, Actor); 2] {
    [(a, b), (b, a)]
}

fn spell(links: &[(Actor, Actor)]) -> String {
    let links: Vec<String> = links
        .iter()
        .map(|(from, to)| format!("{from}→{to}"))
        .collect();
    links.join(" ")
}
