//! [`Bundles`] batches lease lines into one [`Lease`] message per node, or into several if one
//! would exceed the size limits. The caller decides which lines are due.

use crate::base::ids::{Boot, Epoch, NodeId, Slot};
use crate::protocol::command::LINES_MAX;
use crate::protocol::message::{LEASE_BYTES_MAX, LEASE_LINES_MAX, Lease, LeaseLine, SlotLease};
use std::collections::BTreeMap;

/// The largest encoded size of a line without its account's name: a length, six numbers and a flag.
/// A line of the answer is smaller.
const LINE_BYTES: usize = 64;
/// The largest encoded size of a slot's header, which is that of an answer that names another
/// owner.
const SLOT_BYTES: usize = 48;

/// The lines that are waiting to be sent to one node.
#[derive(Default)]
struct LeaseBundle {
    slots: BTreeMap<Slot, SlotLease>,
    lines: usize,
    bytes: usize,
}

/// Lease lines that are waiting to be sent, grouped by node.
pub(super) struct Bundles {
    boot: Boot,
    open: BTreeMap<NodeId, LeaseBundle>,
    full: Vec<(NodeId, Lease)>,
}

impl Bundles {
    /// Creates an empty set of messages for an edge's boot.
    pub(super) fn new(boot: Boot) -> Self {
        Self {
            boot,
            open: BTreeMap::new(),
            full: Vec::new(),
        }
    }

    /// Adds a line for the node that owns its slot.
    pub(super) fn add(&mut self, to: NodeId, (slot, epoch): (Slot, Epoch), line: LeaseLine) {
        let bundle = self.open.entry(to).or_default();
        if !bundle.has_room(slot, &line) {
            let full = std::mem::take(bundle);
            self.full.push((to, full.close(self.boot)));
        }
        bundle.push((slot, epoch), line);
    }

    /// Returns all messages. Those for one node keep the order of their lines.
    pub(super) fn close(self) -> impl Iterator<Item = (NodeId, Lease)> {
        let boot = self.boot;
        let rest = self
            .open
            .into_iter()
            .map(move |(to, bundle)| (to, bundle.close(boot)));
        self.full.into_iter().chain(rest)
    }
}

impl LeaseBundle {
    fn bytes_with(&self, slot: Slot, line: &LeaseLine) -> usize {
        let slot_bytes = if self.slots.contains_key(&slot) {
            0
        } else {
            SLOT_BYTES
        };
        self.bytes
            .saturating_add(slot_bytes)
            .saturating_add(LINE_BYTES)
            .saturating_add(line.account.as_str().len())
    }

    fn has_room(&self, slot: Slot, line: &LeaseLine) -> bool {
        let part_is_full = self
            .slots
            .get(&slot)
            .is_some_and(|part| part.lines.len() == LINES_MAX);
        // The message's own header is no larger than a slot's.
        let bytes_max = LEASE_BYTES_MAX.saturating_sub(SLOT_BYTES);
        !part_is_full && self.lines < LEASE_LINES_MAX && self.bytes_with(slot, line) <= bytes_max
    }

    fn push(&mut self, (slot, epoch): (Slot, Epoch), line: LeaseLine) {
        self.bytes = self.bytes_with(slot, &line);
        self.lines = self.lines.saturating_add(1);
        let part = self.slots.entry(slot).or_insert_with(|| SlotLease {
            slot,
            epoch,
            lines: Vec::new(),
        });
        part.lines.push(line);
    }

    fn close(self, boot: Boot) -> Lease {
        Lease {
            boot,
            slots: self.slots.into_values().collect(),
        }
    }
}
