//! [`EdgeCell`]: the units of one quota account at this edge, with the issuer's last answer.
//!
//! It caches the issuer's refusal, which a check reads only when the cell has too few units, and an
//! estimate of what is left across all edges. The core's lessee decides how many units to request.

use super::no_room::NoRoomMark;
use crate::base::clock::LATE_MS;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering, fence};
use tollgate_core::base::ids::Units;
use tollgate_core::base::time::{LedgerTime, Mono};
use tollgate_core::protocol::message::LeaseState;
use tollgate_core::quota::lessee::{LesseeCell, Refusal};
use tollgate_counters::{CellRef, QuotaCell};

/// No refusal is cached.
const NO_REFUSAL: u64 = 0;
/// A refusal keeps the issuer's state in the low bits, and its expiry in ms above them.
const STATE_BITS: u32 = 2;
/// The expiry of a refusal that lasts until the catalog changes.
const FOR_GOOD_MS: u64 = u64::MAX >> STATE_BITS;
/// The issuer has not sent an estimate yet.
const NOTHING_TOLD: Units = Units::MAX;

/// The cell of one quota account. Clones share the cell.
#[derive(Clone, Debug)]
pub(crate) struct EdgeCell {
    cell: CellRef,
    word: Arc<QuotaVerdict>,
}

/// The issuer's last answer. Only the driver writes it, except for `is_shown` and `claimed`.
#[derive(Debug)]
struct QuotaVerdict {
    /// When the window of the account ends, in ledger time.
    ends_at: AtomicU64,
    refusal: AtomicU64,
    /// The number of missing units that was refused. It is written before `refusal`.
    refused_need: AtomicU64,
    /// The usage of this cell at which the quota is spent, if no other edge uses any more of it.
    spent_at: AtomicU64,
    /// The index of the catalog revision that `spent_at` is from.
    revision: AtomicU64,
    /// The units that no issuer or edge held at the last estimate.
    unleased: AtomicU64,
    /// The units that reservations at other edges held at the last estimate.
    reserved_elsewhere: AtomicU64,
    /// True once the estimate has been read for a caller, so that it must be kept current.
    is_shown: AtomicBool,
    /// Units that came into the cell and were not withdrawn.
    received: AtomicU64,
    /// The usage that the driver has passed to the reporter.
    reported: AtomicU64,
    /// What long requests have used and the quota has not counted. Those requests write it. Usage that
    /// was settled without units stays in it, because the quota never counts that.
    claimed: AtomicU64,
    /// The plan's quota and overage cap, by which the lessee bounds what the cell holds.
    included: AtomicU64,
    overage_cap: AtomicU64,
    no_room: NoRoomMark,
}

/// A cached refusal by the issuer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QuotaRefusal {
    /// Nothing is left at the moment, but other edges may return units.
    Now { retry_after_ms: u64 },
    /// The quota is spent or no limit is in force. Only a change to the catalog can help.
    ForGood,
}

impl EdgeCell {
    /// Wraps an unused cell for an account whose window ends at `ends_at`.
    pub(crate) fn new(cell: CellRef, ends_at: LedgerTime) -> Self {
        let word = Arc::new(QuotaVerdict {
            ends_at: AtomicU64::new(ends_at.0),
            refusal: AtomicU64::new(NO_REFUSAL),
            refused_need: AtomicU64::new(0),
            spent_at: AtomicU64::new(NOTHING_TOLD),
            revision: AtomicU64::new(0),
            unleased: AtomicU64::new(NOTHING_TOLD),
            reserved_elsewhere: AtomicU64::new(0),
            is_shown: AtomicBool::new(false),
            received: AtomicU64::new(0),
            reported: AtomicU64::new(0),
            claimed: AtomicU64::new(0),
            included: AtomicU64::new(0),
            overage_cap: AtomicU64::new(0),
            no_room: NoRoomMark::default(),
        });
        Self { cell, word }
    }

    /// Stores the size of the quota in the caller's plan.
    pub(crate) fn set_size(&self, included: Units, overage_cap: Units) {
        self.word.included.store(included, Ordering::Relaxed);
        self.word.overage_cap.store(overage_cap, Ordering::Relaxed);
    }

    pub(crate) fn no_room(&self) -> &NoRoomMark {
        &self.word.no_room
    }

    /// The usage that has been passed to the reporter.
    pub(crate) fn reported(&self) -> Units {
        self.word.reported.load(Ordering::Relaxed)
    }

    /// Notes that further leased units have been passed to the reporter.
    pub(crate) fn add_reported(&self, units: Units) {
        self.word.reported.fetch_add(units, Ordering::Relaxed);
    }

    pub(crate) fn ends_at(&self) -> LedgerTime {
        LedgerTime(self.word.ends_at.load(Ordering::Relaxed))
    }

    /// Stores the end of the window, which a new calendar can move after the account was opened.
    pub(crate) fn set_end(&self, ends_at: LedgerTime) {
        self.word.ends_at.store(ends_at.0, Ordering::Relaxed);
    }

    pub(crate) fn quota(&self) -> &QuotaCell {
        &self.cell
    }

    /// The cell, which sorts by its address.
    pub(crate) fn cell(&self) -> &CellRef {
        &self.cell
    }

    /// True if this is the only reference. No principal or running check can then change the cell,
    /// so its values are final.
    pub(crate) fn is_unshared(&self) -> bool {
        let unshared = Arc::strong_count(&self.word) == 1;
        // ORDERING: Acquire, paired with the Release of each dropped reference, so that its
        // holder's changes to the cell are visible.
        fence(Ordering::Acquire);
        unshared
    }

    /// The cached refusal that applies to a check of `cost`, for which the cell has too few units.
    /// `now` may be up to [`LATE_MS`] late.
    pub(crate) fn refused(&self, now: Mono, cost: Units) -> Option<QuotaRefusal> {
        // ORDERING: Acquire, paired with the Release in `set_refusal`, so a refusal is seen with
        // its own need or a newer one. At worst a new need is paired with the earlier expiry of the
        // previous refusal. A need never outlives its refusal.
        let refusal = self.word.refusal.load(Ordering::Acquire);
        if refusal == NO_REFUSAL {
            return None;
        }
        let lacking = cost.saturating_sub(self.quota().free());
        if lacking < self.word.refused_need.load(Ordering::Relaxed) {
            return None;
        }
        match refusal >> STATE_BITS {
            FOR_GOOD_MS => Some(QuotaRefusal::ForGood),
            until if now.0.saturating_add(LATE_MS) < until => Some(QuotaRefusal::Now {
                retry_after_ms: until - now.0,
            }),
            _ => None,
        }
    }

    /// The usage of this cell at which the quota is spent, and the index of the catalog revision
    /// that this is from. It is `None` until the issuer has sent an estimate.
    pub(crate) fn spent_at(&self) -> Option<(Units, u64)> {
        let units = self.word.spent_at.load(Ordering::Relaxed);
        (units != NOTHING_TOLD).then(|| (units, self.word.revision.load(Ordering::Relaxed)))
    }

    /// Stores what [`EdgeCell::spent_at`] returns.
    pub(crate) fn set_spent_at(&self, units: Units, revision: u64) {
        self.word.spent_at.store(units, Ordering::Relaxed);
        self.word.revision.store(revision, Ordering::Relaxed);
    }

    /// Stores how many units nobody has leased, and how many are reserved at other edges.
    pub(crate) fn tell_elsewhere(&self, unleased: Units, reserved: Units) {
        let word = &self.word;
        word.unleased.store(unleased, Ordering::Relaxed);
        word.reserved_elsewhere.store(reserved, Ordering::Relaxed);
    }

    /// True if the issuer could probably fill the cell up to `cost` without recalling any units.
    pub(crate) fn can_lease(&self, cost: Units) -> bool {
        cost.saturating_sub(self.quota().free()) <= self.word.unleased.load(Ordering::Relaxed)
    }

    /// Returns the units that reservations at other edges hold, and marks the estimate as shown.
    pub(crate) fn show_reserved_elsewhere(&self) -> Units {
        if !self.is_shown() {
            self.word.is_shown.store(true, Ordering::Relaxed);
        }
        self.word.reserved_elsewhere.load(Ordering::Relaxed)
    }

    pub(crate) fn is_shown(&self) -> bool {
        self.word.is_shown.load(Ordering::Relaxed)
    }

    /// Holds as many free units as there are, up to `most`, and returns their number. They must be
    /// committed or put back.
    pub(crate) fn hold_up_to(&self, most: Units) -> Units {
        let mut units = most;
        // Each round asks for less than the one before, and taking 0 units always succeeds.
        while let Err(short) = self.quota().try_take(units) {
            units = short.free;
        }
        units
    }

    /// The units that running requests hold. It is an estimate while the driver moves units.
    pub(crate) fn reserved(&self) -> Units {
        // Reading in this order errs towards too few, if a check takes units in between.
        let free = self.quota().free();
        self.held().saturating_sub(free)
    }

    /// Replaces one request's part of the usage that the quota has not counted.
    pub(crate) fn change_claim(&self, from: Units, to: Units) {
        let change = |sum: Units| Some(sum.saturating_sub(from).saturating_add(to));
        let claimed = &self.word.claimed;
        // This cannot fail, because `change` always returns a value.
        let _ = claimed.fetch_update(Ordering::Relaxed, Ordering::Relaxed, change);
    }

    /// True if the units at this edge, free or reserved, are enough for every claim, and `left` is too.
    pub(crate) fn covers_claims(&self, left: Units) -> bool {
        self.word.claimed.load(Ordering::Relaxed) <= self.held().min(left)
    }

    /// True once the issuer has said how much is left.
    pub(crate) fn has_estimate(&self) -> bool {
        self.word.spent_at.load(Ordering::Relaxed) != NOTHING_TOLD
    }

    /// The estimate of what is left for all edges, or 0 until the issuer has sent one.
    pub(crate) fn known_remaining(&self) -> Units {
        self.remaining_of(0)
    }

    /// The last estimate of what is left across all edges, minus the local usage since then.
    pub(crate) fn remaining(&self, limit: Units) -> Units {
        self.remaining_of(limit).min(limit)
    }

    /// What is left according to the issuer, or of `assumed` if it has not said anything.
    fn remaining_of(&self, assumed: Units) -> Units {
        let spent_at = match self.word.spent_at.load(Ordering::Relaxed) {
            NOTHING_TOLD => assumed,
            told => told,
        };
        spent_at.saturating_sub(self.quota().used())
    }
}

impl LesseeCell for EdgeCell {
    fn deposit(&self, units: Units) {
        if let Err(overfull) = self.quota().deposit(units) {
            // Nothing is issued twice, because the units stay outstanding in the ledger.
            tracing::error!(%overfull, "granted units do not fit into the account's counter and were dropped");
        } else if units > 0 {
            self.word.received.fetch_add(units, Ordering::Relaxed);
            self.word.no_room.clear();
        }
    }

    fn withdraw(&self, at_most: Units) -> Units {
        let units = self.quota().withdraw(at_most);
        self.word.received.fetch_sub(units, Ordering::Relaxed);
        units
    }

    fn free(&self) -> Units {
        self.quota().free()
    }

    fn held(&self) -> Units {
        let received = self.word.received.load(Ordering::Relaxed);
        received.saturating_sub(self.used())
    }

    fn used(&self) -> Units {
        self.quota().used()
    }

    fn included(&self) -> Units {
        self.word.included.load(Ordering::Relaxed)
    }

    fn overage_cap(&self) -> Units {
        self.word.overage_cap.load(Ordering::Relaxed)
    }

    fn set_refusal(&self, refusal: Option<Refusal>) {
        if let Some(refusal) = refusal {
            let need = &self.word.refused_need;
            need.store(refusal.need, Ordering::Relaxed);
        }
        let word = refusal.map_or(NO_REFUSAL, |refusal| {
            let state = match refusal.state {
                LeaseState::NoneNow => 1,
                LeaseState::NoneForGood => 2,
                _ => 3,
            };
            let until = refusal
                .until
                .map_or(FOR_GOOD_MS, |until| until.0.min(FOR_GOOD_MS - 1));
            (until << STATE_BITS) | state
        });
        // ORDERING: Release, paired with the Acquire in `refused`.
        self.word.refusal.store(word, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_counters::CellBlock;

    fn cell() -> EdgeCell {
        let cell = CellRef::new(Arc::new(CellBlock::new()), 1).unwrap();
        EdgeCell::new(cell, LedgerTime::NEVER)
    }

    #[test]
    fn what_a_reservation_has_in_hand_is_held_until_it_is_used() {
        let cell = cell();
        cell.deposit(10);
        assert_eq!(cell.withdraw(1), 1);
        cell.quota().try_take(4).unwrap();
        assert_eq!((cell.free(), cell.held()), (5, 9));
        cell.quota().commit(3);
        cell.quota().put_back(1);
        assert_eq!((cell.free(), cell.held()), (6, 6));
    }

    #[test]
    fn a_refusal_ends_by_time_by_word_or_not_at_all() {
        let cell = cell();
        assert_eq!(cell.refused(Mono(0), 1), None);
        let now = Refusal {
            state: LeaseState::NoneNow,
            until: Some(Mono(1000)),
            need: 1,
        };
        cell.set_refusal(Some(now));
        assert_eq!(
            cell.refused(Mono(400), 1),
            Some(QuotaRefusal::Now {
                retry_after_ms: 600
            })
        );
        assert_eq!(cell.refused(Mono(1000 - LATE_MS), 1), None);
        cell.set_refusal(Some(Refusal {
            state: LeaseState::NoneForGood,
            until: None,
            need: 1,
        }));
        assert_eq!(cell.refused(Mono(u64::MAX), 1), Some(QuotaRefusal::ForGood));
        cell.set_refusal(None);
        assert_eq!(cell.refused(Mono(0), 1), None);
    }

    #[test]
    fn a_refusal_is_about_what_was_asked_for_and_more() {
        let cell = cell();
        cell.deposit(5);
        // A check of 45 lacked 40.
        cell.set_refusal(Some(Refusal {
            state: LeaseState::NoneNow,
            until: Some(Mono(1000)),
            need: 40,
        }));
        let refused = |cost| cell.refused(Mono(0), cost).is_some();
        assert!(refused(45) && refused(46) && refused(u64::MAX));
        assert!(!refused(44) && !refused(6));
        // With fewer units in the cell, a smaller check lacks as much. One that lacks less may
        // still ask.
        assert_eq!(cell.withdraw(5), 5);
        assert!(refused(40) && !refused(39) && !refused(1));
    }

    #[test]
    fn the_estimate_is_the_issuers_word_less_the_own_use_since() {
        let cell = cell();
        cell.deposit(10);
        assert_eq!(cell.remaining(1000), 1000);
        cell.set_spent_at(900, 0);
        cell.quota().try_take(4).unwrap();
        cell.quota().commit(4);
        assert_eq!(cell.remaining(1000), 896);
        assert_eq!(cell.remaining(500), 500, "a lowered limit bounds it");
    }
}
