//! Records the nodes, their boots, which of them are drained, and the owner of each slot.
//!
//! An epoch numbers one period of ownership of a slot. It increases with every `Assign` and with
//! every restart of the owner, so a restarted issuer can never act under an epoch from before its
//! restart.

use super::TableLayer;
use crate::base::ids::{Boot, Epoch, NodeId, Nonce, Slot};
use crate::planted::planted;
use crate::protocol::command::{Assign, AssignReply, OpenNode, OpenNodeReply};
use crate::protocol::message::Route;
use serde::{Deserialize, Serialize};

/// A node that ever started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct NodeEntry {
    /// Its latest boot.
    pub boot: Boot,
    /// The start number of that boot.
    pub nonce: Nonce,
}

/// A slot's ownership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SlotEntry {
    /// The number of this ownership; 0 before the first.
    pub epoch: Epoch,
    /// The issuer.
    pub owner: Option<(NodeId, Boot)>,
}

impl TableLayer {
    /// Whether a node is to own no slots while another can ([`crate::cluster::placement`]).
    #[must_use]
    pub fn is_drained(&self, node: NodeId) -> bool {
        self.drained.contains(&node)
    }

    /// The nodes that are to own no slots, in order.
    pub fn drained(&self) -> impl Iterator<Item = NodeId> {
        self.drained.iter().map(|(node, ())| *node)
    }

    /// Drains a node or ends that; answers whether it was otherwise before.
    pub(crate) fn set_drained(&mut self, node: NodeId, drained: bool) -> bool {
        let changes = self.is_drained(node) != drained;
        if changes && drained {
            self.drained.put(node, ());
        } else if changes {
            self.drained.remove(&node);
        }
        changes
    }

    pub(crate) fn slot_entry(&self, slot: Slot) -> SlotEntry {
        match self.slots.get(&slot) {
            Some(entry) => *entry,
            None => unreachable!("every slot has an entry from the first index on"),
        }
    }

    pub(crate) fn open_node(&mut self, open: &OpenNode) -> OpenNodeReply {
        if let Some(entry) = self.nodes.get(&open.node) {
            if open.nonce == entry.nonce {
                return OpenNodeReply::Boot(entry.boot);
            }
            if open.nonce < entry.nonce {
                return OpenNodeReply::StaleNonce { last: entry.nonce };
            }
        }
        let boot = self.next_boot();
        self.nodes.put(
            open.node,
            NodeEntry {
                boot,
                nonce: open.nonce,
            },
        );
        let is_own = |route: &Route| route.owner.is_some_and(|(node, _)| node == open.node);
        let own: Vec<Route> = self.routes().filter(is_own).collect();
        for Route { slot, epoch, .. } in own {
            planted!(epoch_kept_across_a_restart, {
                let owner = Some((open.node, boot));
                self.slots.put(slot, SlotEntry { epoch, owner });
                self.meta.routes_index = self.meta.index;
                continue;
            });
            self.set_owner(slot, epoch.next(), open.node, boot);
        }
        OpenNodeReply::Boot(boot)
    }

    pub(crate) fn assign(&mut self, assign: &Assign) -> AssignReply {
        let mut latest = self.node_boot(assign.node);
        planted!(slot_given_to_a_dead_boot, {
            latest = Some(assign.boot);
        });
        if latest != Some(assign.boot) {
            return AssignReply::StaleBoot { latest };
        }
        let mut assigned = Vec::with_capacity(assign.slots.len());
        for &(slot, mut expected) in &assign.slots {
            let epoch = self.slot_entry(slot).epoch;
            planted!(assign_without_compare_and_set, {
                expected = epoch;
            });
            if epoch == expected {
                if epoch > Epoch(0) && self.slot_entry(slot).owner.is_none() {
                    // Only a restore takes the owner away. No backup has the levels of buckets.
                    self.hand_over_full(slot, epoch);
                }
                self.set_owner(slot, epoch.next(), assign.node, assign.boot);
                assigned.push((slot, epoch.next()));
            }
        }
        AssignReply::Assigned(assigned)
    }

    fn set_owner(&mut self, slot: Slot, epoch: Epoch, node: NodeId, boot: Boot) {
        debug_assert!(epoch > self.slot_entry(slot).epoch, "epochs only rise");
        self.slots.put(
            slot,
            SlotEntry {
                epoch,
                owner: Some((node, boot)),
            },
        );
        self.meta.routes_index = self.meta.index;
    }

    /// Who owns a slot.
    #[must_use]
    pub fn route(&self, slot: Slot) -> Route {
        let entry = self.slot_entry(slot);
        Route {
            slot,
            epoch: entry.epoch,
            owner: entry.owner,
        }
    }

    /// Who owns each slot, in their order: for all of them faster than one by one.
    pub fn routes(&self) -> impl Iterator<Item = Route> {
        self.slots.iter().map(|(slot, entry)| Route {
            slot: *slot,
            epoch: entry.epoch,
            owner: entry.owner,
        })
    }

    /// Log index of the newest change of the slot table.
    #[must_use]
    pub fn routes_index(&self) -> u64 {
        self.meta.routes_index
    }

    /// The latest boot of a node.
    #[must_use]
    pub fn node_boot(&self, node: NodeId) -> Option<Boot> {
        self.nodes.get(&node).map(|entry| entry.boot)
    }
}
