//! [`SharerOutbox`] batches the sharer's output into messages of at most [`SHARE_LINES_MAX`] lines.

use crate::base::ids::{AskNo, Boot, Epoch, NodeId, Slot};
use crate::model::account::AccountId;
use crate::model::share::SHARE_LINES_MAX;
use crate::protocol::message::{Ask, Demand, DemandLine, Rejoin, SlotDemand};
use std::collections::BTreeMap;

#[derive(Default)]
struct DemandBundle {
    slots: BTreeMap<Slot, SlotDemand>,
    lines: usize,
}

/// Lines that are waiting to be sent, grouped by node.
#[derive(Default)]
pub(super) struct SharerOutbox {
    open: BTreeMap<NodeId, DemandBundle>,
    full: Vec<(NodeId, DemandBundle)>,
}

impl SharerOutbox {
    pub(super) fn line(&mut self, to: NodeId, place: (Slot, Epoch), line: DemandLine) {
        self.part(to, place, 1).lines.push(line);
    }

    pub(super) fn ask(&mut self, to: NodeId, place: (Slot, Epoch), ask: Ask) {
        self.part(to, place, 1).asks.push(ask);
    }

    pub(super) fn unused(&mut self, to: NodeId, place: (Slot, Epoch), ask: (AccountId, AskNo)) {
        self.part(to, place, 1).unused.push(ask);
    }

    pub(super) fn rejoin(&mut self, to: NodeId, place: (Slot, Epoch), rejoin: Rejoin) {
        let lines = rejoin.held.len();
        self.part(to, place, lines).rejoin = Some(rejoin);
    }

    /// Reserves room for `lines` lines about a slot, and returns the part to add them to.
    fn part(&mut self, to: NodeId, (slot, epoch): (Slot, Epoch), lines: usize) -> &mut SlotDemand {
        let bundle = self.open.entry(to).or_default();
        let is_other = |part: &SlotDemand| part.epoch != epoch;
        if bundle.lines.saturating_add(lines) > SHARE_LINES_MAX
            || bundle.slots.get(&slot).is_some_and(is_other)
        {
            self.full.push((to, std::mem::take(bundle)));
        }
        bundle.lines = bundle.lines.saturating_add(lines);
        bundle.slots.entry(slot).or_insert_with(|| SlotDemand {
            slot,
            epoch,
            rejoin: None,
            lines: Vec::new(),
            asks: Vec::new(),
            unused: Vec::new(),
        })
    }

    /// Takes all messages. Those for one node are in the order in which their lines were added.
    pub(super) fn take(&mut self, boot: Boot) -> impl Iterator<Item = (NodeId, Demand)> + use<> {
        let full = std::mem::take(&mut self.full);
        let open = std::mem::take(&mut self.open);
        full.into_iter().chain(open).map(move |(to, bundle)| {
            let slots = bundle.slots.into_values().collect();
            (to, Demand { boot, slots })
        })
    }
}
