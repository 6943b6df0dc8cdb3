//! Estimates what is left of a whole rate or concurrency limit, of which a cell holds one share.
//!
//! The edge keeps a copy of the *rest* of a rate, which is the issuer's bucket and the shares of the
//! other edges. It applies its own grants to that copy, so the sum is exact while no other edge uses
//! the rate. The issuer's estimates correct it for what the others have used.
//!
//! The copy is behind a lock, which an allowed check never takes.

use super::{ShareCell, ShareCounter};
use crate::base::clock;
use std::sync::atomic::Ordering;
use std::sync::{MutexGuard, PoisonError};
use tollgate_core::base::ids::Units;
use tollgate_core::base::time::Mono;
use tollgate_core::model::catalog::Pace;
use tollgate_core::model::rate::{Bucket, Rate, parts_of};
use tollgate_core::model::share::Share;
use tollgate_core::protocol::estimates::ESTIMATE_INTERVAL_MS;
use tollgate_core::shares::divider::ASK_WAIT_MS;

/// What the edge knows about a limit beyond its own share.
#[derive(Debug)]
pub(super) struct Rest {
    /// The whole rate.
    whole: Share,
    /// This edge's share of it.
    share: Share,
    /// The units of the rate that are not in this edge's share.
    bucket: Bucket,
    /// What `bucket` would hold if the issuer had granted the asks that it has not answered.
    unclaimed: Option<Bucket>,
    /// The permits in use at other edges.
    in_use: Units,
    /// When the issuer last sent an estimate.
    told_at: Option<Mono>,
}

impl Default for Rest {
    fn default() -> Self {
        Self {
            whole: Share::NONE,
            share: Share::NONE,
            bucket: Bucket::empty(Mono(0), Rate::ZERO, 0),
            unclaimed: None,
            in_use: 0,
            told_at: None,
        }
    }
}

impl Rest {
    /// Follows a new share of a rate, which `brings` some units and has `surrendered` others.
    pub(super) fn follow_share(&mut self, share: Share, brings: Units, surrendered: Units) {
        let now = clock::now();
        self.take(now, brings);
        self.share = share;
        let rest = self.whole.less(share);
        self.bucket.reshape(now, rest.refill, rest.cap);
        self.bucket.put(now, surrendered);
    }

    fn take(&mut self, now: Mono, units: Units) {
        self.unclaimed = None;
        let units = units.min(self.bucket.units(now));
        self.bucket.take(now, units);
    }
}

/// What this edge has of a rate.
struct Own {
    share: Units,
    credit: Units,
    debt: Units,
}

impl ShareCell {
    /// Locks the rest. This lock is taken before that of the balance.
    pub(super) fn rest(&self) -> MutexGuard<'_, Rest> {
        let rest = self.word.rest.lock();
        rest.unwrap_or_else(PoisonError::into_inner)
    }

    /// Follows the limit of a rate. Until the issuer says otherwise, a new cell assumes a full bucket.
    pub(crate) fn set_pace(&self, pace: Pace) {
        self.with_balance(|now, balance| balance.set_pace(now, pace));
        let (refill, cap) = (pace.rate, pace.burst);
        let mut rest = self.rest();
        let before = std::mem::replace(&mut rest.whole, Share { refill, cap });
        if before != rest.whole {
            let (share, units) = (rest.share, if before.is_none() { cap } else { 0 });
            rest.follow_share(share, 0, units);
        }
    }

    /// Stores the issuer's estimate of the rest of a rate.
    pub(crate) fn tell_rest(&self, now: Mono, parts: u64) {
        let mut rest = self.rest();
        rest.bucket = Bucket::empty(now, rest.bucket.refill(), rest.bucket.cap());
        rest.bucket.put_parts(now, parts);
        rest.told_at = Some(now);
    }

    /// Stores how many permits are in use at other edges.
    pub(crate) fn tell_in_use(&self, now: Mono, permits: Units) {
        let mut rest = self.rest();
        (rest.in_use, rest.told_at) = (permits, Some(now));
    }

    /// True once the issuer has sent an estimate.
    pub(crate) fn has_estimate(&self) -> bool {
        self.rest().told_at.is_some()
    }

    /// Notes that the issuer has granted units of a rate to one check.
    pub(crate) fn note_granted(&self, units: Units) {
        self.rest().take(clock::now(), units);
    }

    /// Counts a check that the issuer has not answered against the rest of a rate. Returns
    /// `false` if that has too few, so that the issuer would have refused the check.
    pub(crate) fn claim_rest(&self, units: Units) -> bool {
        let (mut rest, now) = (self.rest(), clock::now());
        let mut bucket = rest.bucket;
        self.debt() == 0
            && bucket.units(now) >= units
            && rest.unclaimed.get_or_insert(bucket).take(now, units)
    }

    /// Notes that a check gives such units back to the issuer.
    pub(crate) fn note_unused(&self, units: Units) {
        self.rest().bucket.put(clock::now(), units);
    }

    /// Repays a part of the debt with units that the issuer has granted.
    pub(crate) fn repay_granted(&self, units: Units) {
        let mut rest = self.rest();
        rest.take(clock::now(), units);
        self.with_balance(|_, balance| balance.repay(units));
    }

    /// True once [`ShareCell::remaining`] was called, so that the estimate must be kept current.
    pub(crate) fn is_shown(&self) -> bool {
        self.word.is_shown.load(Ordering::Relaxed)
    }

    fn show(&self) {
        if !self.is_shown() {
            self.word.is_shown.store(true, Ordering::Relaxed);
        }
    }

    /// Estimates what all edges together could admit now. `limit` is the burst or the permits.
    pub(crate) fn remaining(&self, limit: Units) -> Units {
        self.show();
        let mut rest = self.rest();
        if self.is_of_permits() {
            return limit.saturating_sub(self.own_units().saturating_add(rest.in_use));
        }
        let own = self.own();
        let units = [own.share, own.credit, rest.bucket.units(clock::now())];
        let units = units.into_iter().fold(0, Units::saturating_add);
        units.saturating_sub(own.debt).min(limit)
    }

    /// Estimates what a rate lacks of its burst, in [parts](Bucket::parts) of a unit. A debt makes that more
    /// than the burst.
    pub(crate) fn lacking_parts(&self, burst: Units) -> u64 {
        self.show();
        let (mut rest, own) = (self.rest(), self.own());
        let lacking = burst
            .saturating_add(own.debt)
            .saturating_sub(own.share.saturating_add(own.credit));
        parts_of(lacking).saturating_sub(rest.bucket.parts(clock::now()))
    }

    /// True if all of these permits are in use, here or according to a recent estimate.
    pub(crate) fn is_full(&self, permits: Units) -> bool {
        let rest = self.rest();
        let is_recent = |at| clock::now().since_ms(at) <= ESTIMATE_INTERVAL_MS;
        let elsewhere = match rest.told_at.is_some_and(is_recent) {
            true => rest.in_use,
            false => 0,
        };
        self.own_units().saturating_add(elsewhere) >= permits
    }

    /// Estimates after how many ms a rate admits a check of this cost. Returns `None` if it
    /// probably does so now.
    pub(crate) fn expected_wait_ms(&self, cost: Units) -> Option<u64> {
        let (mut rest, own, now) = (self.rest(), self.own(), clock::now());
        let needed = cost.saturating_add(own.debt).saturating_sub(own.credit);
        if cost == 0 || needed <= own.share {
            return None;
        }
        // A debt is repaid from both parts of the rate, and the issuer recalls a share that has no
        // room for two checks. Otherwise one of the two parts must supply the whole cost.
        let issuer_ms = if own.debt > 0 || rest.share.cap < needed.saturating_mul(2) {
            let mut whole = Bucket::empty(now, rest.whole.refill, rest.whole.cap);
            whole.put_parts(now, rest.bucket.parts(now));
            whole.ms_until(now, needed - own.share)
        } else {
            let fits = needed <= rest.bucket.cap();
            rest.bucket.ms_until(now, needed).filter(|_| fits)
        };
        // The issuer lets a check wait for units that come soon.
        let issuer_ms = issuer_ms.map(|ms| ms.saturating_sub(ASK_WAIT_MS));
        let share_ms = (own.debt == 0).then(|| self.comes_in_ms(needed)).flatten();
        let wait_ms = issuer_ms.into_iter().chain(share_ms).min();
        wait_ms.filter(|ms| *ms > 0)
    }

    /// The share that checks may use now, and the number of its contact.
    #[cfg(feature = "simulation")]
    pub(crate) fn valid_share(&self) -> Option<(Share, usize)> {
        use tollgate_counters::{PermitShort, RateShort};
        let (contacts, now_ns) = (self.contacts.table(), clock::nanos());
        // No share has that many units, so these attempts take nothing.
        let (is_void, cap, contact) = match &self.units {
            ShareCounter::Rate(cell) => {
                let (taken, seen) = (
                    cell.try_take(contacts, now_ns, Units::MAX),
                    cell.read(now_ns),
                );
                (
                    matches!(taken, Err(RateShort::Void)),
                    seen.cap,
                    seen.contact,
                )
            }
            ShareCounter::Permits(cell) => {
                let (taken, seen) = (cell.try_take(contacts, now_ns, Units::MAX), cell.read());
                (
                    matches!(taken, Err(PermitShort::Void)),
                    seen.cap,
                    seen.contact,
                )
            }
        };
        let share = Share {
            cap,
            ..self.rest().share
        };
        contact.filter(|_| !is_void).map(|it| (share, it.number()))
    }

    fn own(&self) -> Own {
        // This first repays what the share can, so the share must be read afterwards.
        let debt = self.debt();
        let credit = self.if_uneven(|now, balance| balance.credit(now));
        Own {
            share: self.own_units(),
            credit: credit.unwrap_or(0),
            debt,
        }
    }

    /// What this edge tells the issuer: the units in the share of a rate, or the permits in use.
    pub(crate) fn own_units(&self) -> Units {
        match &self.units {
            ShareCounter::Rate(cell) => cell.read(clock::nanos()).level,
            ShareCounter::Permits(cell) => cell.read().in_use,
        }
    }

    /// True if this edge has used a part of the limit that is not available again yet.
    pub(crate) fn is_in_use(&self) -> bool {
        match &self.units {
            ShareCounter::Rate(cell) => {
                let seen = cell.read(clock::nanos());
                seen.level < seen.cap
            }
            ShareCounter::Permits(cell) => cell.read().in_use > 0,
        }
    }

    /// True if the number of permits in use has changed since this was last called.
    pub(crate) fn take_permits_changed(&self) -> bool {
        let ShareCounter::Permits(cell) = &self.units else {
            return false;
        };
        let in_use = cell.read().in_use;
        self.word.seen_in_use.swap(in_use, Ordering::Relaxed) != in_use
    }
}
