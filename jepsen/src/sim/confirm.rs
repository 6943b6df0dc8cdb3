//! Connects each node's confirmer to the leader's coordinator, by a model of Raft's ReadIndex.
//!
//! Only a leader that can reach a majority at that moment answers.

use super::network::Actor;
use super::proposals::Proposer;
use super::situations::Situation;
use super::wire::Wire;
use super::world::World;
use tollgate_core::base::time::Mono;
use tollgate_node_core::cluster::Alarm;
use tollgate_node_core::cluster::confirmer::Circumstances;
use tollgate_node_core::cluster::coordinator::Surroundings;
use tollgate_node_core::cluster::digest_check::{DigestAnswer, DigestQuestion};

impl World {
    /// Sends a node's question if one is due, and returns when the next one is.
    pub(super) fn run_confirmer(&mut self, number: usize) -> Option<Mono> {
        let (wall, node) = (self.wall(number), &mut self.nodes[number]);
        let circumstances = Circumstances {
            wall,
            standing: &node.standing,
            given_up: &node.service.as_ref()?.handover().given_up,
            digest_at: &|index| node.digests.get(&index).copied(),
        };
        let (confirmer, now) = (node.confirmer.as_mut()?, node.mono.read(self.now));
        if let Some(question) = confirmer.poll_question(now, &mut node.proofs, &circumstances) {
            node.question += 1;
            let asked = node.question;
            match node.raft.believes {
                Some((_, leader)) if leader == number => {
                    self.answer_question(number, number, asked, question);
                }
                Some((_, leader)) => {
                    self.send(
                        Actor::Node(number),
                        Actor::Node(leader),
                        Wire::Question(asked, question),
                    );
                }
                None => confirmer.handle_failure(),
            }
        }
        Some(self.nodes[number].confirmer.as_ref()?.poll_timeout())
    }

    pub(super) fn answer_question(
        &mut self,
        number: usize,
        other: usize,
        asked: u64,
        question: DigestQuestion,
    ) {
        let mut answer = None;
        if self.leads(number) {
            let (wall, from) = (self.wall(number), self.nodes[other].id());
            let node = &mut self.nodes[number];
            let mut told =
                (node.coordinator).handle_question(node.mono.read(self.now), wall, from, question);
            node.must_look = true;
            told.time = self.leader_time(number);
            self.truth.hear_time(self.now, told.time, self.raft.term);
            answer = Some((self.raft.index(), Box::new(told)));
        }
        match other == number {
            true => self.take_answer(number, asked, answer),
            false => self.send(
                Actor::Node(number),
                Actor::Node(other),
                Wire::Confirmed(asked, answer),
            ),
        }
    }

    pub(super) fn take_answer(
        &mut self,
        number: usize,
        asked: u64,
        answer: Option<(u64, Box<DigestAnswer>)>,
    ) {
        let node = &mut self.nodes[number];
        let now = node.mono(self.now);
        let Some(confirmer) = node.confirmer.as_mut().filter(|_| asked == node.question) else {
            return;
        };
        let Some((read_index, answer)) = answer else {
            return confirmer.handle_failure();
        };
        let told = confirmer.handle_answer(now, read_index, *answer, &mut node.proofs);
        if let Some(service) = node.service.as_mut().filter(|_| !told.release.is_empty()) {
            service.release(now, &node.ledger, told.release);
            // The release may be done at once.
            self.run_service(number);
        }
        told.alarm
            .into_iter()
            .for_each(|alarm| self.see_alarm(number, &alarm));
    }

    /// Lets a node's coordinator look around if that is due, and returns when it next is.
    pub(super) fn run_coordinator(&mut self, number: usize) -> Option<Mono> {
        let (wall, node) = (self.wall(number), &mut self.nodes[number]);
        let (now, due) = (node.mono(self.now), node.coordinator.poll_timeout());
        if !std::mem::take(&mut node.must_look) && due.is_none_or(|due| now < due) {
            return due;
        }
        if node.standing.is_leader {
            node.standing.committed_index = node.heard_index;
            node.standing.stored.clone_from(&self.raft.stored);
        }
        let surroundings = Surroundings {
            wall,
            standing: &node.standing,
            ledger: &node.ledger,
            digest: node
                .digests
                .last_key_value()
                .map(|(index, digest)| (*index, *digest)),
        };
        for command in node.coordinator.look(now, surroundings) {
            self.propose_for(number, Proposer::Coordinator, command, 0);
        }
        while let Some(alarm) = self.nodes[number].coordinator.poll_alarm() {
            self.see_alarm(number, &alarm);
        }
        if !self.nodes[number].coordinator.stalled().is_empty() {
            self.reach(Situation::NodeStalled);
        }
        self.nodes[number].coordinator.poll_timeout()
    }

    /// Tells the coordinators which slots need an issuer.
    pub(super) fn place_slots(&mut self) {
        let slots = self.slots.iter().filter(|_| !self.script.holds_slots);
        for node in &mut self.nodes {
            node.coordinator
                .place_only(slots.clone().copied().collect());
        }
    }

    fn see_alarm(&mut self, number: usize, alarm: &Alarm) {
        // A question that arrives after a sleep tells a clock that is far behind.
        let are_clocks_right =
            self.scenario.is_judged && self.scenario.is_calm() && self.slept_ms == 0;
        if *alarm != Alarm::Clock || are_clocks_right {
            (self.truth).fail("alarm", None, format!("n{number} raises {alarm:?}"));
        }
    }
}
