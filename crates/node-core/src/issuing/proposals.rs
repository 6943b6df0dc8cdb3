//! Bounds what the issuer and the divider propose while the log is slow.
//!
//! The issuer repeats a position after half a second, because it cannot tell a slow proposal from a
//! failed one. The node can, and repeating thousands of lines would make the log slower still. The
//! commands that hand rate buckets to the next issuer are different, because nothing repeats them.

use crate::output::{Awaiting, Outbox, Retry};
use std::collections::VecDeque;
use tollgate_core::base::ids::{Epoch, Units};
use tollgate_core::model::account::AccountId;
use tollgate_core::protocol::command::{Command, Position, PositionLine};

/// The most positions in flight. Further ones wait in the issuer, which merges them by account.
const POSITIONS_MAX: usize = 512;
/// How many times buckets are proposed. A drained node transfers its leadership at the same moment.
const BUCKET_ATTEMPTS: usize = 3;
/// The most commands with buckets in flight, at up to 32 KiB each.
const BUCKET_COMMANDS_MAX: usize = 64;

type Line = (Epoch, AccountId, Units, Units);

fn key(epoch: Epoch, line: &PositionLine) -> Line {
    (
        epoch,
        line.account.clone(),
        line.acquired_total,
        line.returned_total,
    )
}

/// The commands that their state machine repeats, which are mostly positions.
#[derive(Default)]
pub(super) struct Positions {
    in_flight: usize,
    // HASH ORDER: it is never iterated.
    lines: std::collections::HashSet<Line>,
    /// Once the node stops, nothing repeats a command, so those without room wait here.
    last: Option<VecDeque<Command>>,
}

impl Positions {
    /// Proposes a command without the lines that are in flight, or drops it if there is no room.
    pub(super) fn propose(&mut self, mut command: Command, outbox: &mut Outbox) {
        if self.in_flight >= POSITIONS_MAX {
            if let Some(last) = &mut self.last {
                last.push_back(command);
            }
            return;
        }
        let mut proposed = None;
        if let Command::Position(position) = &mut command {
            (position.lines).retain(|line| self.lines.insert(key(position.epoch, line)));
            if position.lines.is_empty() {
                return;
            }
            outbox.counts.positions += 1;
            proposed = Some(position.clone());
        }
        self.in_flight += 1;
        outbox.propose(command, Awaiting::Issuer(proposed));
    }

    pub(super) fn end(&mut self, position: Option<&Position>, outbox: &mut Outbox) {
        self.in_flight -= 1;
        if let Some(position) = position {
            for line in &position.lines {
                self.lines.remove(&key(position.epoch, line));
            }
        }
        while self.in_flight < POSITIONS_MAX
            && let Some(command) = self.last.as_mut().and_then(VecDeque::pop_front)
        {
            self.propose(command, outbox);
        }
    }

    /// Prepares for the last attempts, which are made even while earlier ones are in flight.
    pub(super) fn stop(&mut self) {
        self.lines.clear();
        self.last = Some(VecDeque::new());
    }

    pub(super) fn is_idle(&self) -> bool {
        self.in_flight == 0
    }
}

/// The commands that hand rate buckets over, which are proposed in their order.
#[derive(Default)]
pub(super) struct Buckets {
    waiting: VecDeque<Command>,
    in_flight: usize,
    /// The quiet subjects in the commands, and the commands that got no reply, since it was last idle.
    pub(super) subjects: usize,
    lost: usize,
}

impl Buckets {
    pub(super) fn push(&mut self, command: Command, outbox: &mut Outbox) {
        if let Command::HandOverSubjects(buckets) = &command {
            self.subjects += buckets.lines.len();
        }
        self.waiting.push_back(command);
        self.propose_next(outbox);
    }

    pub(super) fn end(&mut self, mut retry: Retry, is_accepted: bool, outbox: &mut Outbox) {
        if !is_accepted && retry.attempts_left > 0 {
            retry.attempts_left -= 1;
            return outbox.propose((*retry.command).clone(), Awaiting::Buckets(retry));
        }
        self.in_flight -= 1;
        self.lost += usize::from(!is_accepted);
        self.propose_next(outbox);
        if self.is_idle() && std::mem::take(self).lost > 0 {
            tracing::warn!(
                "rate buckets may not have been handed over; if not, the rates of these slots start \
                 as after a crash"
            );
        }
    }

    fn propose_next(&mut self, outbox: &mut Outbox) {
        if self.in_flight < BUCKET_COMMANDS_MAX
            && let Some(command) = self.waiting.pop_front()
        {
            self.in_flight += 1;
            let retry = Retry {
                command: Box::new(command.clone()),
                attempts_left: BUCKET_ATTEMPTS - 1,
            };
            outbox.propose(command, Awaiting::Buckets(retry));
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.in_flight == 0
    }
}
