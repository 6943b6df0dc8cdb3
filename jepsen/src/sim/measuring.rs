//! [`Measuring`]: what the world counts and does differently in the runs of [`super::figures`].
//!
//! One node issues all slots, and nodes gather reports and grants as real ones do. They write no
//! checkpoints, because none of them crashes.

use super::figures::Clock;
use super::network::Actor;
use super::raft::Proposal;
use super::traffic::Traffic;
use super::wire::Asker;
use super::world::{Event, World};
use tollgate_core::base::ids::NodeId;
use tollgate_core::protocol::command::Command;
use tollgate_core::quota::reporter::PATIENCE_MS;

/// The settings and the counters of a measured run.
pub(super) struct Measuring {
    /// The only node to which the leader gives slots.
    pub(super) issuer: NodeId,
    /// True if the leader commits a batch every millisecond, which produces the most entries. That is
    /// about what the commit benchmark measures with nodes that are close to each other.
    pub(super) commits_fast: bool,
    pub(super) clock: Option<Clock>,
    pub(super) traffic: Traffic,
    /// When each node proposes the reports that it has gathered.
    pub(super) reports_due: Vec<u64>,
}

impl World {
    /// True if a batch is committed one millisecond after its first command.
    pub(super) fn commits_fast(&self) -> bool {
        self.measuring.as_ref().is_some_and(|it| it.commits_fast)
    }

    /// Proposes a command of an edge. In a measured run, a report waits for others, and they reach
    /// the leader together.
    pub(super) fn propose_patiently(&mut self, node: usize, asker: Asker, command: Command) {
        let is_report = matches!(command, Command::Report(_) | Command::DatedReport(..));
        let (Some(measuring), Some(leader), true) =
            (&mut self.measuring, self.raft.leader, is_report)
        else {
            return self.propose(node, asker, command);
        };
        let due = &mut measuring.reports_due[node];
        if *due <= self.now {
            *due = self.now + PATIENCE_MS;
        }
        let (delay, start) = (*due - self.now, self.nodes[node].start);
        let proposed = Box::new((Proposal { node, start, asker }, command));
        self.at(delay, Event::Enqueue { leader, proposed });
    }

    /// Handles an event, and counts the processor time if it is a node's.
    pub(super) fn step_timed(&mut self, event: Event) {
        let is_of_node = |event: &Event| match event {
            Event::Deliver(envelope) => matches!(envelope.to, Actor::Node(_)),
            event => matches!(event, Event::NodeTick { .. } | Event::Apply { .. }),
        };
        let clock = self.measuring.as_ref().and_then(|it| it.clock);
        let Some(clock) = clock.filter(|_| is_of_node(&event)) else {
            return self.step(event);
        };
        let begun = clock();
        self.step(event);
        let took_ns = clock().saturating_sub(begun).as_nanos();
        if let Some(measuring) = &mut self.measuring {
            measuring.traffic.busy_ns += u64::try_from(took_ns).unwrap_or(u64::MAX);
        }
    }
}
