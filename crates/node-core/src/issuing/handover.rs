//! A node's progress in giving its slots to other nodes.
//!
//! The issuer releases slots ([`tollgate_core::quota::issuer`]). The next request for a confirmation
//! reports them to the leader, whose [coordinator](crate::cluster::coordinator) reassigns them.

use tollgate_core::base::ids::Slot;

/// How long a graceful shutdown waits for other nodes to take its slots. The time starts again while
/// [`Handover::winding`] advances.
pub const LEAVE_MS: u64 = 2000;

/// What a node tells the leader about the slots that it gives up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GivenUp {
    /// The slots that lease no more units, and whose pools are back in the ledger.
    pub released: Vec<Slot>,
    /// True if the node is shutting down and has released all its slots.
    pub leaves: bool,
}

/// How far a node is with giving up slots.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Handover {
    /// What the leader must hear.
    pub given_up: GivenUp,
    /// The slot up to which a node that is shutting down has returned its reserves.
    pub winding: Option<Slot>,
    /// True once other nodes own all slots of a node that is shutting down, and their pools are back in
    /// the ledger.
    pub has_left: bool,
}
