//! Measures the demand on a leased account, and decides how many units its cell should hold.

use super::{LeasedAccount, NEARLY_EMPTY_UNITS};
use crate::base::ids::Units;
use crate::base::time::Mono;
use crate::protocol::message::HELD_PART;
use crate::quota::lessee::LesseeCell;

/// The periodic request for more units includes a cell that holds less than this many seconds of
/// demand.
const REFILL_BELOW_SECONDS: Units = 4;
/// A cell that holds less than this many seconds of demand asks at once, because it would be empty
/// before the next periodic request.
const URGENT_BELOW_SECONDS: Units = 1;
/// A cell that asks ahead of demand is filled for this many seconds.
const REFILL_TO_SECONDS: Units = 8;
/// An account with little demand asks for as many units as it has used so far, up to this number.
/// Its leases thus grow as 1, 2, 4 and so on.
const GROWTH_MAX: Units = 64;
/// A cell that was unused for this long surrenders everything to a recall, and asks for nothing
/// ahead of demand. Its smoothed demand is ignored, because that can take half a minute to decay.
const QUIET_MS: u64 = 1000;
/// The shortest idle time after which a cell with more than [`GROWTH_MAX`] units is surrendered.
const IDLE_MS: u64 = 30_000;
/// A cell is kept for this many times the longest recent pause between its uses. Otherwise an
/// account that is used every few minutes would cost two messages each time.
const IDLE_PAUSES: u64 = 4;
/// The longest time for which an idle cell is kept. Until then, a recall fetches the units that
/// other edges need.
const IDLE_MS_MAX: u64 = 600_000;
/// The usual time between two observations.
const SAMPLE_MS: u64 = 250;
/// A new sample of demand has the weight 1/2 if it is above the smoothed demand, and otherwise 1/8.
const RISE_DIVISOR: u64 = 2;
const FALL_DIVISOR: u64 = 8;

impl<C: LesseeCell> LeasedAccount<C> {
    /// The smoothed demand in units per second, and the number of units that the cell should hold.
    pub(in crate::quota::lessee) fn demand_profile(&self) -> (Units, Units) {
        (self.demand, self.target())
    }

    /// Takes over the demand of the previous window, and requests the units for it. With fewer
    /// units, all accounts whose window has just begun would soon ask again together. Returns true
    /// if the row has a message to send.
    pub(in crate::quota::lessee) fn request_ahead(
        &mut self,
        (demand, target): (Units, Units),
    ) -> bool {
        self.demand = self.demand.max(demand);
        let target = target.max(self.target()).min(self.held_max());
        let more = target.saturating_sub(self.cell.free());
        self.want_total = self.want_total.max(self.granted_seen.saturating_add(more));
        self.has_message()
    }

    /// The number of units that the cell should hold, given its usage so far.
    pub(super) fn target(&self) -> Units {
        let by_demand = self.demand.saturating_mul(REFILL_TO_SECONDS);
        let target = by_demand.max(self.cell.used().clamp(1, GROWTH_MAX));
        target.min(self.held_max())
    }

    /// The most free units that the cell may hold while no check needs more: 5 % of the quota with
    /// its credits. With overage it is 5 % of this edge's usage if that is more, and never a part of
    /// the cap. While the size is unknown, only the issuer limits a grant.
    fn held_max(&self) -> Units {
        let has_overage = self.cell.overage_cap() > 0;
        let used = if has_overage { self.cell.used() } else { 0 };
        match self.cell.included().max(self.remaining).max(used) {
            0 => Units::MAX,
            size => (size / HELD_PART).max(1),
        }
    }

    /// Takes the issuer's estimate of what is left, which includes credits and the overage cap.
    pub(in crate::quota::lessee) fn note_remaining(&mut self, remaining: Units) {
        let before_overage = remaining.saturating_sub(self.cell.overage_cap());
        self.remaining = self.remaining.max(before_overage);
    }

    /// Forgets the estimate, because the quota may have been lowered.
    pub(in crate::quota::lessee) fn forget_remaining(&mut self) {
        self.remaining = 0;
    }

    /// Moves the start of the window forward to `now`. Unused units count as idle from then on.
    pub(in crate::quota::lessee) fn begin(&mut self, now: Mono) {
        self.used_at = self.used_at.min(now);
        self.sampled_at = self.sampled_at.min(now);
    }

    pub(super) fn is_quiet(&self, now: Mono) -> bool {
        self.cell.used() == self.sampled_units && now.since_ms(self.used_at) >= QUIET_MS
    }

    /// Measures the cell's demand. It requests more units if the cell is low, or surrenders them if
    /// it is idle. `ahead` is true if the periodic request is due. Returns the surrendered units.
    pub(in crate::quota::lessee) fn observe(&mut self, now: Mono, ahead: bool) -> Units {
        let used = self.cell.used();
        let (at, before) = (self.sampled_at, self.sampled_units);
        let elapsed = now.since_ms(at);
        if now < at && used > before {
            // The window began sooner than expected, so measuring starts now.
            (self.sampled_at, self.sampled_units) = (now, used);
            self.used_at = now;
        }
        if elapsed == 0 {
            return 0;
        }
        let spent = used.saturating_sub(before);
        (self.sampled_at, self.sampled_units) = (now, used);
        // A quiet customer's refill can wait, as long as the cell covers another such use.
        let can_wait = match spent {
            0 => self.awaits_refill,
            _ => !self.has_demand() && self.cell.free() >= spent,
        };
        let is_refill_due = std::mem::take(&mut self.awaits_refill);
        if spent > 0 {
            let faded_ms = self.unused_ms.saturating_mul(3) / 4;
            self.unused_ms = faded_ms.max(now.since_ms(self.used_at));
            self.used_at = now;
        }
        // A first check just before an observation must not look like hundreds a second.
        let elapsed = if can_wait {
            elapsed.max(SAMPLE_MS)
        } else {
            elapsed
        };
        let sample = spent.saturating_mul(1000).checked_div(elapsed).unwrap_or(0);
        let weight = if sample > self.demand {
            RISE_DIVISOR
        } else {
            FALL_DIVISOR
        };
        let kept = self.demand.saturating_mul(weight.saturating_sub(1));
        self.demand = kept.saturating_add(sample).checked_div(weight).unwrap_or(0);
        if self.unbound() {
            return 0;
        }
        if ahead && now.since_ms(self.used_at) >= self.idle_ms() && !self.closing {
            return self.surrender_unused();
        }
        if self.may_be_one_off || (self.demand == 0 && !is_refill_due) {
            return 0;
        }
        let free = self.cell.free();
        let seconds = if ahead || free < NEARLY_EMPTY_UNITS {
            REFILL_BELOW_SECONDS
        } else {
            URGENT_BELOW_SECONDS
        };
        // A cell that its bound keeps small is refilled when it is half empty, not after each check.
        let most = self.held_max();
        let low = self.demand.saturating_mul(seconds).min(most.div_ceil(2));
        let is_low = is_refill_due || (free < low && !self.is_quiet(now));
        if self.refusal.is_some() || !is_low || self.closing {
            return 0;
        }
        self.awaits_refill = can_wait && !ahead;
        if !self.awaits_refill {
            let full = self.target().max(NEARLY_EMPTY_UNITS).min(most);
            let more = full.saturating_sub(free);
            self.want_total = self.want_total.max(self.granted_seen.saturating_add(more));
        }
        0
    }

    /// True if the cell was used so recently that its demand must still be measured.
    pub(in crate::quota::lessee) fn has_demand(&self) -> bool {
        self.demand > 0 || self.awaits_refill
    }

    /// When [`Self::observe`] next has something to do if no check uses the cell.
    pub(in crate::quota::lessee) fn observed_next(&self, now: Mono) -> Option<Mono> {
        if self.has_demand() {
            return Some(now);
        }
        (!self.unbound() && !self.closing).then(|| self.used_at.plus_ms(self.idle_ms()))
    }

    /// Starts the next sample at `at`, because the cell was not used before then.
    pub(in crate::quota::lessee) fn skip_until(&mut self, at: Mono) {
        self.sampled_at = self.sampled_at.max(at);
    }

    /// How long the cell may be unused before it is surrendered.
    fn idle_ms(&self) -> u64 {
        // Returning a few units gains nothing, and the next check would wait for a new lease.
        if self.cell.free() <= GROWTH_MAX {
            return IDLE_MS_MAX;
        }
        let usual_ms = self.unused_ms.saturating_mul(IDLE_PAUSES);
        usual_ms.clamp(IDLE_MS, IDLE_MS_MAX)
    }
}
