//! [`HandedOver`] holds the rate buckets that one issuer of a slot passes to the next.
//!
//! The buckets travel through the log but are not part of the replicated state. No reply depends on
//! them, they are not stored, and a restored replica does not have them. Losing them costs a rate
//! its burst for a while, but never lets it exceed its limit. `shares/divider/handover.rs` sends
//! and receives them.

use super::TableLayer;
use crate::base::ids::{Epoch, Slot};
use crate::base::time::LedgerTime;
use crate::model::account::AccountId;
use crate::planted::planted;
use crate::protocol::command::{BucketLine, Buckets, SubjectBuckets, SubjectLine};
use std::collections::{BTreeMap, BTreeSet};

/// They go with the first tick after so long: an epoch has opened by then.
const KEPT_MS: u64 = 20_000;
/// While so many lines are kept, of some 100 bytes each, no more are taken: those of two issuers
/// that were full of callers.
const LINES_KEPT_MAX: usize = 1 << 18;
/// The same for the lines of quiet subjects, of 24 bytes each. That is what an issuer holds with the
/// default budget.
pub(crate) const SUBJECT_LINES_MAX: usize = 10_000_000;

/// The last of each slot.
#[derive(Clone, Debug, Default)]
pub(super) struct HandedOver(BTreeMap<Slot, Gathered>);

/// What an issuer had left of the rates of one slot.
#[derive(Clone, Debug, Default)]
pub(crate) struct Levels {
    /// See [`Buckets::filled_ms`].
    pub(crate) filled_ms: u64,
    pub(crate) lines: Vec<BucketLine>,
    /// The buckets of quiet subjects, by the common account of their rate.
    pub(crate) subjects: BTreeMap<AccountId, Vec<SubjectLine>>,
}

impl Levels {
    /// Every bucket is full.
    pub(crate) const FULL: Self = Self {
        filled_ms: u64::MAX,
        lines: Vec::new(),
        subjects: BTreeMap::new(),
    };

    pub(crate) fn subject_lines(&self) -> usize {
        self.subjects.values().map(Vec::len).sum()
    }
}

/// The parts of one slot's [`Buckets`] that have come.
#[derive(Clone, Debug)]
struct Gathered {
    since: LedgerTime,
    epoch: Epoch,
    parts: usize,
    came: BTreeSet<u16>,
    levels: Levels,
}

impl TableLayer {
    pub(in crate::ledger) fn hand_over(&mut self, all: &[Buckets]) {
        let kept = self.handed_over.0.values().map(|it| it.levels.lines.len());
        if kept.sum::<usize>() >= LINES_KEPT_MAX {
            return;
        }
        for buckets in all {
            if let Some(levels) = self.take_part(buckets.slot, buckets.epoch, buckets.part) {
                levels.filled_ms = buckets.filled_ms;
                levels.lines.extend_from_slice(&buckets.lines);
            }
        }
    }

    pub(in crate::ledger) fn hand_over_subjects(&mut self, buckets: &SubjectBuckets) {
        let kept = self.handed_over.0.values();
        if kept.map(|it| it.levels.subject_lines()).sum::<usize>() >= SUBJECT_LINES_MAX {
            return;
        }
        if let Some(levels) = self.take_part(buckets.rate.slot(), buckets.epoch, buckets.part) {
            let lines = levels.subjects.entry(buckets.rate.clone()).or_default();
            lines.extend_from_slice(&buckets.lines);
        }
    }

    /// Returns the levels that a part must be added to, or `None` if it is late or a repeat.
    fn take_part(
        &mut self,
        slot: Slot,
        epoch: Epoch,
        (part, parts): (u16, u16),
    ) -> Option<&mut Levels> {
        if !is_for(epoch, self.route(slot).epoch) {
            return None;
        }
        let none = || Gathered {
            since: self.meta.time,
            epoch,
            parts: parts.into(),
            came: BTreeSet::new(),
            levels: Levels::default(),
        };
        let gathered = self.handed_over.0.entry(slot).or_insert_with(none);
        if gathered.epoch != epoch {
            *gathered = none();
        }
        gathered.came.insert(part).then_some(&mut gathered.levels)
    }

    /// Lets the epoch after this one start with full buckets, because the slot had no owner.
    pub(super) fn hand_over_full(&mut self, slot: Slot, epoch: Epoch) {
        let full = Gathered {
            // After a restore, ledger time is about to jump from that of the backup to the present.
            since: LedgerTime::NEVER,
            epoch,
            parts: 0,
            came: BTreeSet::new(),
            levels: Levels::FULL,
        };
        self.handed_over.0.insert(slot, full);
    }

    pub(in crate::ledger) fn forget_handed_over(&mut self) {
        let (kept, time) = (&mut self.handed_over.0, self.meta.time);
        kept.retain(|_, gathered| time.since_ms(gathered.since) < KEPT_MS);
    }

    /// What the issuer of a slot's epoch before this one left, once all parts have come.
    pub(crate) fn handed_over(&self, slot: Slot, epoch: Epoch) -> Option<&Levels> {
        let gathered = self.gathered(slot, epoch)?;
        (gathered.came.len() == gathered.parts).then_some(&gathered.levels)
    }

    /// True once the first part of [`Self::handed_over`] has come.
    pub(crate) fn is_handing_over(&self, slot: Slot, epoch: Epoch) -> bool {
        self.gathered(slot, epoch).is_some()
    }

    fn gathered(&self, slot: Slot, epoch: Epoch) -> Option<&Gathered> {
        let gathered = self.handed_over.0.get(&slot);
        gathered.filter(|gathered| is_for(gathered.epoch, epoch))
    }
}

/// Only the next epoch's: an issuer in between may have given away all that an earlier one left.
fn is_for(over: Epoch, epoch: Epoch) -> bool {
    planted!(buckets_of_any_epoch_inherited, {
        return true;
    });
    over.0.checked_add(1) == Some(epoch.0)
}
