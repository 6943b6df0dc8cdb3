//! The state that a node's tasks share while it hands slots over to other nodes.
//!
//! The issuer releases slots ([`tollgate_core::quota::issuer`]) and records here which ones are free. The
//! next confirmation request reports them to the leader, which reassigns them
//! ([`crate::cluster::coordinator`]). During a graceful shutdown, [`Handover::leave`] releases all
//! slots. [`tollgate_core::cluster::placement`] chooses their new issuers.

use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tollgate_core::base::ids::Slot;

/// How long a graceful shutdown waits for other nodes to take its slots.
pub const LEAVE_DEADLINE: Duration = Duration::from_secs(2);

/// A node's progress in giving up slots.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HandoverState {
    /// Slots that lease no more units and whose pools are back in the ledger.
    pub released: Vec<Slot>,
    /// How many slots the node owns, including released ones. It is `None` until the issuer has
    /// counted them.
    owned: Option<usize>,
    /// True while units of slots that other nodes now own are being returned to the ledger.
    brings_back: bool,
    /// True if the node is shutting down.
    leaving: bool,
    /// The slot up to which a node that is shutting down has returned its reserves.
    winding: Option<Slot>,
}

impl HandoverState {
    /// True if the node is shutting down and has released all its slots, so that no units are
    /// stranded.
    #[must_use]
    pub fn may_leave(&self) -> bool {
        self.leaving && Some(self.released.len()) == self.owned
    }

    /// True if the node is shutting down, so that the issuer must release all slots.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.leaving
    }
}

/// Records which slots this node is giving up and which it has released. Clones share the same
/// state.
#[derive(Clone, Debug)]
pub struct Handover(Arc<watch::Sender<HandoverState>>);

impl Default for Handover {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(HandoverState::default())))
    }
}

impl Handover {
    /// Subscribes to the progress of the handover.
    #[must_use]
    pub fn standing(&self) -> watch::Receiver<HandoverState> {
        self.0.subscribe()
    }

    /// Records how many slots the issuer owns, which it has released, and whether it is still
    /// returning units.
    pub fn note(&self, owned: usize, released: Vec<Slot>, brings_back: bool) {
        self.0.send_if_modified(|standing| {
            let next = HandoverState {
                released,
                owned: Some(owned),
                brings_back,
                leaving: standing.leaving,
                winding: standing.winding,
            };
            std::mem::replace(standing, next.clone()) != next
        });
    }

    /// Records the progress of returning the reserves, which comes before the release.
    pub(super) fn note_winding(&self, slot: Slot) {
        // Only the deadline of `leave` looks at this, so nobody is woken.
        self.0.send_if_modified(|standing| {
            standing.winding = Some(slot);
            false
        });
    }

    /// Gives up all slots. Returns true if other nodes have taken them all, and their pools are
    /// back in the ledger, within [`LEAVE_DEADLINE`]. The time starts again while reserves are being returned.
    pub async fn leave(&self) -> bool {
        self.0.send_modify(|standing| {
            standing.leaving = true;
            // The recorded count may be old, so the issuer must count again.
            standing.owned = None;
        });
        let mut standing = self.0.subscribe();
        let mut winding = None;
        loop {
            let left =
                standing.wait_for(|standing| standing.owned == Some(0) && !standing.brings_back);
            if matches!(tokio::time::timeout(LEAVE_DEADLINE, left).await, Ok(Ok(_))) {
                return true;
            }
            let reached = standing.borrow().winding;
            if std::mem::replace(&mut winding, reached) == reached {
                return false;
            }
        }
    }
}
