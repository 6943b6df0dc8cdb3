//! Drives the divider of a simulated node next to its quota issuer, as a real node does. The
//! divider reads the limits from the node's replica.

use super::super::network::Actor;
use super::super::situations::Situation;
use super::super::wire::Asker;
use super::super::world::{Event, World};
use tollgate_core::base::ids::Boot;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::base::time::Mono;
use tollgate_core::model::account::AccountId;
use tollgate_core::planted;
use tollgate_core::protocol::command::Command;
use tollgate_core::protocol::message::{NoRoom, NodeMessage, Shares, SharesOutcome};
use tollgate_core::shares::divider::{Divider, View};

impl World {
    /// A boot begins with nothing.
    pub(in super::super) fn begin_dividing(&mut self, number: usize, boot: Boot) {
        let node = &mut self.nodes[number];
        node.divider = Some(Divider::new(node.id(), boot));
    }

    /// Has a node's divider do something with what the node knows now, and carries out what it wants.
    pub(in super::super) fn divide(
        &mut self,
        number: usize,
        what: impl FnOnce(&mut Divider, Mono, &View<'_>),
    ) {
        let now = self.now;
        let node = &mut self.nodes[number];
        let mut mono = node.mono(now);
        let waited_since = std::mem::replace(&mut node.divided_at, mono);
        if planted::clock_read_before_the_frame() {
            mono = waited_since;
        }
        let Some(divider) = &mut node.divider else {
            return;
        };
        let bounds = |account: &AccountId| node.ledger.catalog().bound(account);
        let view = View {
            ledger: &node.ledger,
            bounds: &bounds,
            confirmed: node.confirmation.newest(node.ledger.index()),
        };
        what(divider, mono, &view);
        let turned_away: Vec<_> = std::iter::from_fn(|| divider.poll_no_room()).collect();
        let mut told = Vec::new();
        while let Some(shares) = divider.poll() {
            told.push(shares);
        }
        let commands = std::iter::from_fn(|| divider.poll_command());
        let commands: Vec<_> = commands
            .filter(|_| !node.handicaps.loses_commands)
            .collect();
        let counts = divider.counts();
        if let Some(due) = divider.next_due() {
            let at = now + node.ms_until(now, due).max(1);
            if node.divides_at <= now || at < node.divides_at {
                node.divides_at = at;
                let start = node.start;
                self.at(
                    at - now,
                    Event::Divide {
                        node: number,
                        start,
                    },
                );
            }
        }
        if counts.adopted > 0 {
            self.reach(Situation::ShareAdopted);
        }
        if counts.used_up > 0 {
            self.reach(Situation::RateUsedUp);
        }
        if counts.recalled > 0 {
            self.reach(Situation::SharesRecalled);
        }
        if counts.contacts_ended > 0 {
            self.reach(Situation::ContactLost);
        }
        for no_room in turned_away {
            self.tell_no_room(number, no_room);
        }
        for shares in told {
            self.tell_shares(number, shares);
        }
        for command in commands {
            match &command {
                Command::Attendance(told) if !told.back.is_empty() => {
                    self.reach(Situation::EdgeBack);
                }
                Command::Attendance(told) if !told.gone.is_empty() => {
                    self.reach(Situation::EdgeGone);
                }
                Command::HandOver(all) if all.iter().any(|buckets| !buckets.lines.is_empty()) => {
                    self.reach(Situation::BucketsHandedOver);
                }
                Command::HandOverSubjects(_) => self.reach(Situation::SubjectsHandedOver),
                _ => {}
            }
            self.propose(number, Asker::Nobody, command);
        }
    }

    /// The moment that a divider named.
    pub(in super::super) fn divide_in_time(&mut self, number: usize, start: u32) {
        if self.start_of(Actor::Node(number)) == Some(start) {
            self.divide(number, Divider::handle_timeout);
        }
    }

    pub(in super::super) fn tell_no_room(&mut self, number: usize, no_room: NoRoom) {
        self.send_to_boot(number, no_room.boot, NodeMessage::NoRoom(Tagged(no_room)));
    }

    fn tell_shares(&mut self, number: usize, shares: Shares) {
        for part in &shares.slots {
            let SharesOutcome::Lines(lines) = &part.outcome else {
                continue;
            };
            let passes = lines.answers.iter().filter(|a| a.retry_ms.is_none());
            for answer in passes {
                self.watch.decide(self.now, (shares.boot, answer.number));
            }
        }
        self.send_to_boot(number, shares.boot, NodeMessage::Shares(shares));
    }
}
