//! [`HandedOver`] holds the rate buckets that one issuer of a slot passes to the next.
//!
//! The buckets travel through the log but are not part of the replicated state. No reply depends on
//! them, they are not stored, and a restored replica does not have them. Losing them costs a rate
//! its burst for a while, but never lets it exceed its limit. `shares/divider/handover.rs` sends
//! and receives them.

use super::TableLayer;
use crate::base::ids::{Epoch, Slot};
use crate::base::time::LedgerTime;
use crate::planted::planted;
use crate::protocol::command::{BucketLine, Buckets};
use std::collections::{BTreeMap, BTreeSet};

/// They go with the first tick after so long: an epoch has opened by then.
const KEPT_MS: u64 = 20_000;
/// While so many lines are kept, of some 100 bytes each, no more are taken: those of two issuers
/// that were full of callers.
const LINES_KEPT_MAX: usize = 1 << 18;

/// The last of each slot.
#[derive(Clone, Debug, Default)]
pub(super) struct HandedOver(BTreeMap<Slot, Gathered>);

/// The parts of one slot's [`Buckets`] that have come.
#[derive(Clone, Debug)]
struct Gathered {
    since: LedgerTime,
    epoch: Epoch,
    filled_ms: u64,
    parts: usize,
    came: BTreeSet<u16>,
    lines: Vec<BucketLine>,
}

impl TableLayer {
    pub(in crate::ledger) fn hand_over(&mut self, all: &[Buckets]) {
        let kept = self.handed_over.0.values().map(|slot| slot.lines.len());
        if kept.sum::<usize>() >= LINES_KEPT_MAX {
            return;
        }
        for buckets in all {
            if !is_for(buckets.epoch, self.route(buckets.slot).epoch) {
                continue;
            }
            let (part, parts) = buckets.part;
            let none = || Gathered {
                since: self.meta.time,
                epoch: buckets.epoch,
                filled_ms: buckets.filled_ms,
                parts: parts.into(),
                came: BTreeSet::new(),
                lines: Vec::new(),
            };
            let gathered = self.handed_over.0.entry(buckets.slot).or_insert_with(none);
            if gathered.epoch != buckets.epoch {
                *gathered = none();
            }
            if gathered.came.insert(part) {
                gathered.lines.extend_from_slice(&buckets.lines);
            }
        }
    }

    pub(in crate::ledger) fn forget_handed_over(&mut self) {
        let (kept, time) = (&mut self.handed_over.0, self.meta.time);
        kept.retain(|_, gathered| time.since_ms(gathered.since) < KEPT_MS);
    }

    /// What the issuer of a slot's epoch before this one left, once all parts have come:
    /// [`Buckets::filled_ms`] and the lines.
    pub(crate) fn handed_over(&self, slot: Slot, epoch: Epoch) -> Option<(u64, &[BucketLine])> {
        let gathered = self.handed_over.0.get(&slot)?;
        let is_whole = gathered.came.len() == gathered.parts;
        (is_whole && is_for(gathered.epoch, epoch)).then_some((gathered.filled_ms, &gathered.lines))
    }
}

/// Only the next epoch's: an issuer in between may have given away all that an earlier one left.
fn is_for(over: Epoch, epoch: Epoch) -> bool {
    planted!(buckets_of_any_epoch_inherited, {
        return true;
    });
    over.0.checked_add(1) == Some(epoch.0)
}
