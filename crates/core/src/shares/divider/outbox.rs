//! [`DividerOutbox`] batches the divider's output into as few messages as possible.

use crate::base::ids::{Boot, ContactNo, Epoch, Slot};
use crate::model::share::SHARE_LINES_MAX;
use crate::protocol::message::{ShareLines, Shares, SharesOutcome, SlotShares};
use std::collections::BTreeMap;

/// Shares, answers and rejections that are waiting to be sent, grouped by edge.
#[derive(Default)]
pub(super) struct DividerOutbox {
    lines: BTreeMap<(Boot, Slot, Epoch, ContactNo), ShareLines>,
    /// Rejections for slots that this node does not own, and for fenced boots.
    refused: BTreeMap<(Boot, Slot), SharesOutcome>,
}

impl DividerOutbox {
    /// The pending lines for one edge and slot.
    pub(super) fn lines(
        &mut self,
        boot: Boot,
        (slot, epoch): (Slot, Epoch),
        contact: ContactNo,
    ) -> &mut ShareLines {
        self.lines
            .entry((boot, slot, epoch, contact))
            .or_insert_with(|| ShareLines {
                epoch,
                contact,
                rejoined: None,
                shares: Vec::new(),
                answers: Vec::new(),
            })
    }

    pub(super) fn refuse(&mut self, boot: Boot, slot: Slot, outcome: SharesOutcome) {
        self.refused.insert((boot, slot), outcome);
    }

    /// Takes the next message. It is for one edge and has at most [`SHARE_LINES_MAX`] lines.
    pub(super) fn pop(&mut self) -> Option<Shares> {
        let first = self.lines.keys().next().map(|(boot, ..)| *boot);
        let boot = first.or(self.refused.keys().next().map(|(boot, _)| *boot))?;
        let mut slots = Vec::new();
        let mut room = SHARE_LINES_MAX;
        while room > 0
            && let Some(mut entry) = self.lines.first_entry()
            && entry.key().0 == boot
        {
            let slot = entry.key().1;
            let lines = entry.get_mut();
            let rejoined = lines.rejoined.take();
            let shown = rejoined.as_ref().map_or(0, |rejoined| rejoined.held.len());
            room = room.saturating_sub(shown);
            let part = ShareLines {
                rejoined,
                shares: cut(&mut lines.shares, &mut room),
                answers: cut(&mut lines.answers, &mut room),
                ..*lines
            };
            if lines.shares.is_empty() && lines.answers.is_empty() {
                entry.remove();
            }
            let outcome = SharesOutcome::Lines(part);
            slots.push(SlotShares { slot, outcome });
        }
        while slots.len() < SHARE_LINES_MAX
            && let Some(entry) = self.refused.first_entry()
            && entry.key().0 == boot
        {
            let slot = entry.key().1;
            let outcome = entry.remove();
            slots.push(SlotShares { slot, outcome });
        }
        Some(Shares { boot, slots })
    }
}

/// Takes the first elements, as many as there is room for.
fn cut<T>(from: &mut Vec<T>, room: &mut usize) -> Vec<T> {
    let rest = from.split_off(from.len().min(*room));
    *room = room.saturating_sub(from.len());
    std::mem::replace(from, rest)
}
