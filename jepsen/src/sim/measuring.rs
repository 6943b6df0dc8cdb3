//! [`Measuring`]: what the world counts and does differently in the runs of [`super::figures`].
//!
//! One node issues all slots. Nodes write no checkpoints, because none of them crashes.

use super::figures::Clock;
use super::network::Actor;
use super::traffic::Traffic;
use super::world::{Event, World};

/// The settings and the counters of a measured run.
pub(super) struct Measuring {
    /// True if the leader commits a batch every millisecond, which produces the most entries. That is
    /// about what the commit benchmark measures with nodes that are close to each other.
    pub(super) commits_fast: bool,
    pub(super) clock: Option<Clock>,
    pub(super) traffic: Traffic,
}

impl World {
    /// True if a batch is committed one millisecond after its first command.
    pub(super) fn commits_fast(&self) -> bool {
        self.measuring.as_ref().is_some_and(|it| it.commits_fast)
    }

    /// Handles an event, and counts the processor time if it is a node's.
    pub(super) fn step_timed(&mut self, event: Event) {
        let is_of_node = |event: &Event| match event {
            Event::Deliver(envelope) => matches!(envelope.to, Actor::Node(_)),
            event => matches!(event, Event::NodeWake { .. } | Event::Apply { .. }),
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
