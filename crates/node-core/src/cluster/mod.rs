//! Keeps the nodes of a cluster working together.
//!
//! Every node's [`confirmer`] regularly asks the leader to confirm that its replica is current. On the
//! leader, the [`coordinator`] uses those requests to detect failed nodes, to assign slots and to
//! compare the replicas' digests.

pub mod confirmer;
pub mod coordinator;
pub mod digest_check;
pub mod failure_detector;

/// Something that an operator must hear of. The machine that raises it has logged the details.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Alarm {
    /// A wall clock deviates from the majority's, no majority agrees, or a monotonic clock stood still.
    Clock,
    /// This node's state differs from the majority's, so it must stop.
    Diverged(digest_check::Diverged),
}
