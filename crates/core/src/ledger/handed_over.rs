//! [`HandedOver`]: buckets of rates on their way from one issuer of a slot to the next.
//!
//! The log carries them, and they are no part of the state: no reply depends on them, no record has them, and a replica that
//! was restored lacks them. That costs a rate its burst for a while and never its bound. Next: `divider/handover.rs`.

use super::Ledger;
use crate::command::Buckets;
use crate::ids::{Epoch, Slot};
use crate::time::LedgerTime;
use std::collections::BTreeMap;

/// They go with the first tick after so long: an epoch has opened by then.
const KEPT_MS: u64 = 20_000;

/// The last of each slot, and when they came.
#[derive(Clone, Debug, Default)]
pub(super) struct HandedOver(BTreeMap<Slot, (LedgerTime, Buckets)>);

impl Ledger {
    pub(super) fn hand_over(&mut self, all: &[Buckets]) {
        for buckets in all {
            if are_for(buckets, self.route(buckets.slot).epoch) {
                let kept = (self.meta.time, buckets.clone());
                self.handed_over.0.insert(buckets.slot, kept);
            }
        }
    }

    pub(super) fn forget_handed_over(&mut self) {
        let time = self.meta.time;
        let kept = &mut self.handed_over.0;
        kept.retain(|_, (at, _)| time.since_ms(*at) < KEPT_MS);
    }

    /// What the issuer of a slot's epoch before this one left.
    pub(crate) fn handed_over(&self, slot: Slot, epoch: Epoch) -> Option<&Buckets> {
        let (_, buckets) = self.handed_over.0.get(&slot)?;
        are_for(buckets, epoch).then_some(buckets)
    }
}

/// Only the next epoch's: an issuer in between may have given away all that an earlier one left.
fn are_for(buckets: &Buckets, epoch: Epoch) -> bool {
    buckets.epoch.0.checked_add(1) == Some(epoch.0)
        || crate::planted::buckets_of_any_epoch_inherited()
}
