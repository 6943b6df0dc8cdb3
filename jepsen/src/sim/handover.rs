//! Simulates planned slot handovers: graceful node restarts, and slots that move between live nodes.
//!
//! Safety does not depend on a handover finishing. A leaving node stops at its deadline anyway, and a
//! node that stays resumes leasing from slots that no other node took.

use super::nemesis::Undo;
use super::network::Actor;
use super::situations::Situation;
use super::world::{Event, World};
use tollgate_core::base::ids::Slot;
use tollgate_node_core::issuing::handover::LEAVE_MS;

/// How long a node that has left stays away.
const AWAY_MS: [u64; 4] = [20, 300, 1500, 4000];

/// How far a node is with a graceful shutdown.
#[derive(Clone, Copy, Debug)]
pub(super) struct Leaving {
    /// False while it waits for other nodes to take its slots, and true while it returns its last pools.
    pub(super) is_stopping: bool,
    /// When that wait ends, by [`World::awake`].
    until: u64,
}

impl World {
    /// Somebody restarts a node, or a leader spreads slots; and the next one's time.
    pub(super) fn next_handover(&mut self) {
        let (true, Some((low, high))) = (self.busy, self.scenario.handover_gap_ms) else {
            return;
        };
        let is_played = self.script.handovers.begin(&mut self.random.handovers);
        let rng = &mut self.random.handovers;
        let gap = rng.between(low, high);
        let any = rng.index(self.nodes.len());
        let leads = self.raft.leader.filter(|_| rng.chance(300));
        let slots: Vec<Slot> = self.slots.iter().copied().collect();
        let (leaves, slot) = (rng.chance(600), rng.pick(&slots));
        self.at(gap, Event::HandOver);
        if !is_played {
            return;
        }
        if leaves {
            self.leave_node(leads.unwrap_or(any));
        } else {
            self.release_slot(slot);
        }
    }

    /// A node is to stop: others lead and issue in its place before.
    fn leave_node(&mut self, number: usize) {
        let stays = |node: &super::node::Node| node.up && node.leaving.is_none();
        // Who looks after a healthy cluster restarts one node after the other.
        let may_leave = !self.scenario.is_calm() || self.nodes.iter().all(stays);
        if !(may_leave && stays(&self.nodes[number]) && self.runs(Actor::Node(number))) {
            return;
        }
        self.story.tell(self.now, || format!("* n{number} leaves"));
        self.hand_over_leadership(number);
        let until = self.awake() + LEAVE_MS;
        self.nodes[number].leaving = Some(Leaving {
            is_stopping: false,
            until,
        });
        self.nodes[number].serve(self.now, |service, _, _| service.leave());
        self.run_node(number);
    }

    /// The issuer of a slot is to release it for another, as a leader asks who has more than its part.
    fn release_slot(&mut self, slot: Slot) {
        let owner = |node: &super::node::Node| {
            let owner = node.ledger.route(slot).owner;
            owner.is_some_and(|(id, boot)| id == node.id() && node.boot == Some(boot))
        };
        let Some(number) = self.nodes.iter().position(owner) else {
            return;
        };
        if !self.runs(Actor::Node(number)) {
            return;
        }
        self.story.tell(self.now, || {
            format!("* n{number} is to release slot {slot}")
        });
        self.nodes[number].serve(self.now, |service, now, view| {
            service.release(now, view.ledger, [slot]);
        });
        self.run_node(number);
    }

    /// Takes the next step of a graceful shutdown if it is due, and returns when it next is.
    pub(super) fn go_on_leaving(&mut self, number: usize) -> Option<u64> {
        let (now, node) = (self.awake(), &mut self.nodes[number]);
        let Leaving { is_stopping, until } = node.leaving?;
        let is_done = node
            .service
            .as_ref()
            .is_none_or(|service| match is_stopping {
                true => service.has_stopped(),
                false => service.handover().has_left,
            });
        if !is_done && now < until {
            return Some(until);
        }
        if is_stopping {
            let (mono, service) = (node.mono(self.now), node.service.take());
            (node.saved_buckets).extend(
                service
                    .into_iter()
                    .flat_map(|it| it.into_saved_buckets(mono, &node.ledger)),
            );
            self.crash_node(number);
            let away = self.random.handovers.pick(&AWAY_MS);
            self.at(away, Event::Undo(Undo::StartNode(number)));
            return None;
        }
        let patience_ms = node.serve(self.now, |service, now, view| {
            service.stop(now, view.ledger)
        });
        node.leaving = Some(Leaving {
            is_stopping: true,
            until: now + patience_ms.unwrap_or(0),
        });
        if is_done {
            self.reach(Situation::NodeLeft);
        }
        self.close_all(Actor::Node(number), None);
        for edge in 0..self.edges.len() {
            if self.network.reaches(Actor::Node(number), Actor::Edge(edge)) {
                self.close_all(Actor::Edge(edge), Some(Actor::Node(number)));
            }
        }
        Some(now)
    }
}
