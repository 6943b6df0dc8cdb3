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

/// How long a stop waits until others issue its slots.
pub const LEAVE_DEADLINE: Duration = Duration::from_secs(2);

/// Where a node stands with the slots it gives up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    /// Slots that lease no more units and whose pools are back in the ledger.
    pub released: Vec<Slot>,
    /// How many slots the node owns, including released ones. It is `None` until the issuer has
    /// counted them.
    owned: Option<usize>,
    /// True while units of slots that other nodes now own are being returned to the ledger.
    brings_back: bool,
    /// Whether it is about to stop.
    leaving: bool,
}

impl Standing {
    /// Whether the node is about to stop and nothing would be stranded by it.
    #[must_use]
    pub fn may_leave(&self) -> bool {
        self.leaving && Some(self.released.len()) == self.owned
    }

    /// Whether it is to release everything.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.leaving
    }
}

/// Records which slots this node is giving up and which it has released. Clones share the same
/// state.
#[derive(Clone, Debug)]
pub struct Handover(Arc<watch::Sender<Standing>>);

impl Default for Handover {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(Standing::default())))
    }
}

impl Handover {
    /// Where it stands, and when that changes.
    #[must_use]
    pub fn standing(&self) -> watch::Receiver<Standing> {
        self.0.subscribe()
    }

    /// Records how many slots the issuer owns, which it has released, and whether it is still
    /// returning units.
    pub fn note(&self, owned: usize, released: Vec<Slot>, brings_back: bool) {
        self.0.send_if_modified(|standing| {
            let next = Standing {
                released,
                owned: Some(owned),
                brings_back,
                leaving: standing.leaving,
            };
            std::mem::replace(standing, next.clone()) != next
        });
    }

    /// Gives up all slots. Returns true if other nodes have taken them all, and their pools are
    /// back in the ledger, within [`LEAVE_DEADLINE`].
    pub async fn leave(&self) -> bool {
        self.0.send_modify(|standing| {
            standing.leaving = true;
            // What was noted may be from long ago: the issuer looks again.
            standing.owned = None;
        });
        let mut standing = self.0.subscribe();
        let left = standing.wait_for(|standing| standing.owned == Some(0) && !standing.brings_back);
        matches!(tokio::time::timeout(LEAVE_DEADLINE, left).await, Ok(Ok(_)))
    }
}
