//! Simulates planned slot handovers: graceful node restarts, and slots that move between live
//! nodes.
//!
//! As in a real node, `Issuer::release` frees the slots, each heartbeat reports them, and the
//! leader assigns them to other nodes. Safety does not depend on this finishing. A leaving node
//! stops at its deadline anyway, and a node that stays resumes leasing from slots that no other
//! node took.

use super::nemesis::Undo;
use super::network::Actor;
use super::situations::Situation;
use super::world::{Event, World};
use std::collections::BTreeSet;
use tollgate_core::base::ids::Slot;

/// A node that leaves stops after so long, whoever has its slots by then.
const LEAVE_DEADLINE_MS: u64 = 2000;
/// How long it stays away.
const AWAY_MS: [u64; 4] = [20, 300, 1500, 4000];

/// What a node says of the slots that it gives up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct GivenUp {
    /// Nothing more is leased of them, and their pools are back in the ledger.
    pub(super) released: BTreeSet<Slot>,
    /// It is about to stop, and has released all that it owns.
    pub(super) leaves: bool,
}

/// How far a node is with it.
#[derive(Clone, Debug, Default)]
pub(super) struct Handover {
    pub(super) leaving_since: Option<u64>,
    is_releasing: bool,
    pub(super) given_up: GivenUp,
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
        let stays = |node: &super::node::Node| node.up && node.handover.leaving_since.is_none();
        // Who looks after a healthy cluster restarts one node after the other.
        let may_leave = !self.scenario.is_calm() || self.nodes.iter().all(stays);
        if !(may_leave && stays(&self.nodes[number]) && self.runs(Actor::Node(number))) {
            return;
        }
        self.story.tell(self.now, || format!("* n{number} leaves"));
        self.hand_over_leadership(number);
        self.nodes[number].handover.leaving_since = Some(self.now);
        self.give_up(number);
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
        let node = &mut self.nodes[number];
        let mono = node.mono(self.now);
        if let Some(issuer) = &mut node.issuer {
            issuer.release(mono, &node.ledger, [slot]);
        }
        self.give_up(number);
    }

    /// Goes on with giving slots up, and tells the leader at once what is free.
    pub(super) fn give_up(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        let mono = node.mono(self.now);
        let Some(issuer) = &mut node.issuer else {
            return;
        };
        let leaves = node.handover.leaving_since.is_some();
        let is_releasing = leaves || issuer.is_releasing();
        // Once more when it is over: what was released then is nobody's to take any more.
        if !std::mem::replace(&mut node.handover.is_releasing, is_releasing) && !is_releasing {
            return;
        }
        if leaves {
            issuer.release(mono, &node.ledger, self.slots.iter().copied());
        }
        let owned = issuer.owned_slots(&node.ledger);
        let released: BTreeSet<Slot> = issuer.released().collect();
        let given_up = GivenUp {
            leaves: leaves && released.len() == owned,
            released,
        };
        let is_news = given_up != node.handover.given_up;
        node.handover.given_up = given_up;
        if !is_releasing && owned > 0 {
            self.reach(Situation::ReleasedInVain);
        }
        self.drain(number);
        if is_news {
            self.beat(number);
        }
    }

    /// A node that leaves is gone once others have its slots, or its time is over.
    pub(super) fn end_leaving(&mut self, number: usize) {
        let node = &self.nodes[number];
        let Some(since) = node.handover.leaving_since else {
            return;
        };
        let issuer = node.issuer.as_ref();
        let owned = issuer.map_or(0, |issuer| issuer.owned_slots(&node.ledger));
        let brings_back = issuer.is_some_and(|issuer| issuer.brings_back(node.mono(self.now)));
        if (owned > 0 || brings_back) && self.now < since + LEAVE_DEADLINE_MS {
            return;
        }
        if owned == 0 {
            self.reach(Situation::NodeLeft);
        }
        for edge in 0..self.edges.len() {
            // It closes its connections.
            if self.network.reaches(Actor::Node(number), Actor::Edge(edge)) {
                self.close_all(Actor::Edge(edge), Some(Actor::Node(number)));
            }
        }
        self.crash_node(number);
        let away = self.random.handovers.pick(&AWAY_MS);
        self.at(away, Event::Undo(Undo::StartNode(number)));
    }
}
