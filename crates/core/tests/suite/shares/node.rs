//! A node in the model, with its replica of the ledger, its confirmations and the driver of its
//! [`Divider`].

use crate::shares::clock::{Chance, Clock, MS, Time};
use crate::shares::edge::Down;
use crate::shares::world::{Event, PERMITS, RATE, World, slot};
use std::collections::VecDeque;
use tollgate_core::base::ids::{Boot, NodeId, Nonce};
use tollgate_core::base::time::{Mono, Received, Sent};
use tollgate_core::ledger::Ledger;
use tollgate_core::model::account::AccountId;
use tollgate_core::model::rate::Rate;
use tollgate_core::model::share::Bound;
use tollgate_core::planted;
use tollgate_core::protocol::command::{Command, OpenNode, OpenNodeReply, Reply};
use tollgate_core::protocol::message::{Demand, SharesOutcome};
use tollgate_core::shares::divider::{Divider, View};

/// Between two questions for a confirmation.
const CONFIRM: Time = 250 * MS;
/// Between two looks at the time.
const TICK: Time = 50 * MS;

/// What an edge says.
#[derive(Clone, Debug)]
pub(crate) enum Up {
    Keepalive(Boot, u64),
    Demand(Demand),
}

/// What wakes a node.
#[derive(Clone, Copy, Debug)]
pub(crate) enum NodeWake {
    Tick,
    /// The divider named this moment.
    Due,
    Confirm,
    /// The leader's answer, with its read index.
    Confirmed(Sent, u64),
}

pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) boot: Boot,
    nonce: u64,
    /// Counts starts: what was meant for a former one is void.
    life: u32,
    pub(crate) is_up: bool,
    /// Whether it is cut off from the leader.
    pub(crate) is_cut: bool,
    /// Whether its replica stands still, although it reaches the leader.
    pub(crate) is_stuck: bool,
    /// What it says of who issues is lost.
    pub(crate) hides_routes: bool,
    /// What it proposes is lost.
    pub(crate) loses_commands: bool,
    pub(crate) paused_until: Time,
    pub(crate) clock: Clock,
    pub(crate) divider: Divider,
    replica: Ledger,
    proofs: VecDeque<(Sent, u64)>,
    /// When it began to wait for what comes next.
    waits_since: Mono,
    due_at: Time,
}

impl World {
    pub(crate) fn add_node(&mut self, chance: &mut Chance) {
        let place = self.nodes.len();
        let id = NodeId(place as u64 + 1);
        let boot = self.open_node(id, 1);
        self.nodes.push(Node {
            id,
            boot,
            nonce: 1,
            life: 1,
            is_up: true,
            is_cut: false,
            is_stuck: false,
            hides_routes: false,
            loses_commands: false,
            paused_until: 0,
            clock: Clock::new(chance),
            divider: Divider::new(id, boot),
            replica: self.ledger.clone(),
            proofs: VecDeque::new(),
            waits_since: Mono(0),
            due_at: 0,
        });
        self.begin_node(place);
    }

    fn open_node(&mut self, node: NodeId, nonce: u64) -> Boot {
        let nonce = Nonce(nonce);
        match self.commit(Command::OpenNode(OpenNode { node, nonce })) {
            Reply::OpenNode(OpenNodeReply::Boot(boot)) => boot,
            other => panic!("{other:?}"),
        }
    }

    fn begin_node(&mut self, node: usize) {
        let life = self.nodes[node].life;
        let first = self.now + self.net.between(0, CONFIRM);
        self.schedule(first, Event::Node(node, life, NodeWake::Confirm));
        self.schedule(self.now, Event::Node(node, life, NodeWake::Tick));
    }

    /// A node dies and starts again: only its replica is left.
    pub(crate) fn restart_node(&mut self, node: usize) {
        let (id, nonce) = (self.nodes[node].id, self.nodes[node].nonce + 1);
        let boot = self.open_node(id, nonce);
        let this = &mut self.nodes[node];
        this.boot = boot;
        this.nonce = nonce;
        this.life += 1;
        this.is_up = true;
        this.divider = Divider::new(id, boot);
        this.proofs.clear();
        this.due_at = 0;
        self.begin_node(node);
    }

    /// The log reached an index, which a node hears of unless it is cut off.
    pub(crate) fn follow_log(&mut self, node: usize, index: usize) {
        let this = &mut self.nodes[node];
        let from = usize::try_from(this.replica.index()).unwrap();
        if this.is_cut || this.is_stuck || from >= index {
            return;
        }
        for (place, entry) in self.log.iter().enumerate().take(index).skip(from) {
            this.replica.apply(place as u64 + 1, entry);
        }
        self.drive(node, |divider, now, view| divider.handle_applied(now, view));
    }

    /// A cut node reaches the leader again.
    pub(crate) fn mend_node(&mut self, node: usize) {
        self.nodes[node].is_cut = false;
        self.nodes[node].is_stuck = false;
        self.schedule(self.now, Event::Log(node, self.log.len()));
    }

    /// The leader proves by a quorum, after the question came, how far the log is.
    pub(crate) fn confirm(&mut self, node: usize, life: u32, sent: Sent) {
        let read_index = if !self.nodes[node].is_cut {
            self.log.len() as u64
        } else if planted::confirmation_from_a_cached_quorum() {
            self.nodes[node].replica.index()
        } else {
            return;
        };
        let at = self.now + self.net.between(MS / 5, 3 * MS);
        self.schedule(
            at,
            Event::Node(node, life, NodeWake::Confirmed(sent, read_index)),
        );
    }

    pub(crate) fn wake_node(&mut self, node: usize, life: u32, wake: NodeWake) {
        let this = &mut self.nodes[node];
        if this.life != life || !this.is_up {
            return;
        }
        match wake {
            NodeWake::Confirm => {
                let sent = Sent(this.clock.read(self.now));
                let at = self.now + self.net.between(MS / 5, 3 * MS);
                self.schedule(at, Event::Leader(node, life, sent));
                self.schedule(
                    self.now + CONFIRM,
                    Event::Node(node, life, NodeWake::Confirm),
                );
            }
            NodeWake::Confirmed(sent, read_index) => {
                this.proofs.push_back((sent, read_index));
                if this.proofs.len() > 16 {
                    this.proofs.pop_front();
                }
            }
            NodeWake::Tick => {
                self.schedule(self.now + TICK, Event::Node(node, life, NodeWake::Tick));
                self.drive(node, |divider, now, view| divider.handle_timeout(now, view));
            }
            NodeWake::Due => {
                this.due_at = 0;
                self.drive(node, |divider, now, view| divider.handle_timeout(now, view));
            }
        }
    }

    /// A message of an edge was taken in.
    pub(crate) fn take_up(&mut self, node: usize, edge: usize, message: Up) {
        if !self.nodes[node].is_up {
            return;
        }
        match message {
            Up::Keepalive(boot, sent_mark) => {
                let mut standing = None;
                self.drive(node, |divider, now, view| {
                    standing = divider.handle_keepalive(Received(now), view, boot, sent_mark);
                });
                let replica = &self.nodes[node].replica;
                let routes = Down::Routes(replica.routes_index(), replica.route(slot()));
                if !self.nodes[node].hides_routes {
                    self.send_down(node, edge, &routes);
                }
                if let Some(standing) = standing {
                    self.send_down(node, edge, &Down::Standing(standing));
                }
            }
            Up::Demand(demand) => {
                self.drive(node, |divider, now, view| {
                    divider.handle_demand(now, view, &demand);
                });
            }
        }
    }

    /// Hands something to a node's divider, and carries out what it wants.
    fn drive(&mut self, node: usize, input: impl FnOnce(&mut Divider, Mono, &View<'_>)) {
        let this = &mut self.nodes[node];
        if !this.is_up {
            return;
        }
        let read = this.clock.read(self.now);
        let now = if planted::clock_read_before_the_frame() {
            this.waits_since
        } else {
            read
        };
        this.waits_since = read;
        let applied = this.replica.index();
        let in_force = self.limits.iter().rev();
        let in_force = in_force.map(|(from, limits)| (*from as u64, *limits));
        let (_, limits) = in_force
            .into_iter()
            .find(|(from, _)| *from <= applied)
            .unwrap();
        let bounds = |account: &AccountId| {
            if account.as_str() == RATE {
                let bound = Bound::Rate {
                    rate: Rate::per_hour(limits.rate).unwrap(),
                    burst: limits.burst,
                };
                (limits.rate > 0).then_some(bound)
            } else if account.as_str() == PERMITS {
                (limits.permits > 0).then_some(Bound::Permits(limits.permits))
            } else {
                None
            }
        };
        let early = planted::confirmation_before_its_index_is_applied();
        let proved = this.proofs.iter().rev();
        let proved = proved.filter(|(_, read_index)| *read_index <= applied || early);
        let view = View {
            ledger: &this.replica,
            bounds: &bounds,
            confirmed: proved.map(|(sent, _)| *sent).max(),
        };
        input(&mut this.divider, now, &view);
        let mut told = Vec::new();
        while let Some(shares) = this.divider.poll() {
            told.push(shares);
        }
        if let Some(due) = this.divider.next_due() {
            let at = this.clock.time_of(due).max(self.now + MS / 10);
            if this.due_at <= self.now || at < this.due_at {
                this.due_at = at;
                let life = this.life;
                self.schedule(at, Event::Node(node, life, NodeWake::Due));
            }
        }
        while let Some(command) = self.nodes[node].divider.poll_command() {
            self.propose(node, &command);
        }
        for shares in told {
            for part in &shares.slots {
                if let SharesOutcome::Lines(lines) = &part.outcome {
                    let passes = lines
                        .answers
                        .iter()
                        .filter(|answer| answer.retry_ms.is_none());
                    for answer in passes {
                        let ask = (shares.boot, answer.number);
                        self.observer.decide(self.now, ask, 1);
                    }
                }
            }
            // An edge that started again is another one.
            if let Some(edge) = self.edges.iter().position(|edge| edge.boot == shares.boot) {
                self.send_down(node, edge, &Down::Shares(shares));
            }
        }
    }
}
