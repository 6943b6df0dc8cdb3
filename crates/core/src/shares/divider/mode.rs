//! [`Mode`] decides whether a rate is divided into shares, and how much of it.
//!
//! A share answers from the edge's memory, but can run out while another edge has units. The
//! issuer's central bucket is exact but costs one round trip per check. The four modes are:
//!
//! * `Shared`: edges hold shares, and ask the central bucket when theirs is empty.
//! * `Remote`: the burst is too small to divide, so every check asks the central bucket.
//! * `Recalled`: shares served the demand badly, so for a while every check asks the central
//!   bucket.
//! * `Saturated`: demand exceeds the rate, so edges refuse locally and abuse causes no traffic.
//!
//! Safety does not depend on the mode. `docs/internals/rates.md` explains the transitions. The set
//! of modes and tuning constants is frozen.

use super::targets::{self, DemandingEdge, percent};
use crate::base::ids::Units;
use crate::base::time::Mono;
use crate::model::rate::Rate;
use crate::model::share::Share;

/// The percentage of a rate and its burst that is divided into shares. The rest serves checks whose
/// edge has an empty share or none.
const DIVIDED_PERCENT: u64 = 95;
/// The percentage of the refill that is divided when the rate is saturated. Only edges without a
/// share ask for the rest.
const SATURATED_PERCENT: u64 = 99;
/// A rate can become saturated when edges want more than this percentage of it. What an edge wants
/// is its measured demand plus a tenth.
const WANTED_PERCENT: u64 = 115;
/// A rate stays saturated while edges want more than this percentage of it.
const STILL_WANTED_PERCENT: u64 = 100;
/// Caps with room for this many checks or batches each overflow too rarely to matter.
const ROOMY_BATCHES: u64 = 8;
/// A rate below this many units per hour (one per second) never becomes saturated, because its
/// shares would change before they held a whole unit.
pub(super) const SATURATED_PER_HOUR_MIN: u64 = 3600;

/// Shares are recalled only for rates of up to this many checks per hour (200 per second). Every
/// check is then a round trip, and an edge makes at most [`crate::protocol::message::ASKS_MAX`] in 40 ms.
const RECALLED_PER_HOUR_MAX: u64 = 720_000;
/// A recall lasts as long as the rate takes to allow this many checks, because each recalled share
/// loses its fraction of a unit. The next two constants bound that duration.
const RECALLED_CHECKS: u64 = 200;
const RECALLED_MS_MIN: u64 = 5000;
const RECALLED_MS_MAX: u64 = 600_000;

/// How the checks of one rate are served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// Edges hold shares, and ask the issuer when theirs is empty. Permits always use this mode.
    Shared,
    /// Every check asks the issuer, because the burst is too small to divide.
    Remote,
    /// Every check asks the issuer until this time, because a check lacked units that other edges
    /// may have had.
    Recalled(Mono),
    /// Demand exceeds the rate. Edges with a share refuse without asking.
    Saturated,
}

impl Mode {
    /// The next mode for the given demand. `has_cheap` is true if some checks are so cheap that
    /// there would be [too many](Self::are_too_many) to ask for.
    pub(super) fn next(
        self,
        now: Mono,
        whole: Share,
        askers: &[DemandingEdge],
        has_cheap: bool,
    ) -> Self {
        let least = if self == Self::Saturated {
            STILL_WANTED_PERCENT
        } else {
            WANTED_PERCENT
        };
        let wanted = self.wanted_of_shares(whole, askers, has_cheap);
        let rate = whole.refill.units_per_hour();
        let is_contested = rate >= SATURATED_PER_HOUR_MIN && wanted > percent(rate, least);
        if targets::is_too_small(whole.cap, askers, self == Self::Remote) {
            Self::Remote
        } else if is_contested && askers.iter().any(|asker| asker.pressed) {
            Self::Saturated
        } else if matches!(self, Self::Recalled(until) if now < until)
            && !askers.iter().any(|asker| asker.needs_share)
        {
            self
        } else {
            Self::Shared
        }
    }

    /// The demand that counts towards saturation. If caps are small and every check could be a
    /// round trip, only demand that shares would serve well counts. That is none if the caps have
    /// room for just one check, and otherwise the [usable](targets::usable) part.
    fn wanted_of_shares(self, whole: Share, askers: &[DemandingEdge], has_cheap: bool) -> u64 {
        let wanted = targets::sum(askers.iter().map(|asker| asker.want));
        let batches = targets::sum(askers.iter().map(|asker| asker.batch));
        let cap = self.divided(whole).cap;
        let cannot_ask =
            |asker: &DemandingEdge| asker.needs_share || Self::are_too_many(whole, asker.cost);
        if cap >= batches.saturating_mul(ROOMY_BATCHES)
            || has_cheap
            || askers.iter().any(cannot_ask)
        {
            wanted
        } else if targets::is_too_small(cap, askers, false) {
            0
        } else {
            targets::usable(wanted, cap, batches)
        }
    }

    /// The mode for a recall that starts now, or `None` if checks of this cost would be too many.
    pub(super) fn recalled(now: Mono, whole: Share, cost: Units) -> Option<Self> {
        let checks = whole.refill.units_per_hour().checked_div(cost)?;
        let ms = (RECALLED_CHECKS * 3_600_000).checked_div(checks)?;
        (!Self::are_too_many(whole, cost))
            .then(|| Self::Recalled(now.plus_ms(ms.clamp(RECALLED_MS_MIN, RECALLED_MS_MAX))))
    }

    /// Whether a rate allows so many checks of this cost that they cannot all be round trips.
    pub(super) fn are_too_many(whole: Share, cost: Units) -> bool {
        whole.refill.units_per_hour().checked_div(cost) > Some(RECALLED_PER_HOUR_MAX)
    }

    /// Whether all checks ask the issuer.
    pub(super) fn is_undivided(self) -> bool {
        matches!(self, Self::Remote | Self::Recalled(_))
    }

    /// The part of `of` that may be granted to edges.
    pub(super) fn divided(self, of: Share) -> Share {
        let part = if self == Self::Saturated {
            SATURATED_PERCENT
        } else {
            DIVIDED_PERCENT
        };
        Share {
            refill: Rate::per_hour_at_most(percent(of.refill.units_per_hour(), part)),
            cap: percent(of.cap, DIVIDED_PERCENT),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caps_that_are_small_for_costly_checks_keep_no_rate_with_cheap_ones_from_being_used_up() {
        let whole = Share {
            refill: Rate::per_hour(1000 * 3600).unwrap(),
            cap: 120,
        };
        let asker = DemandingEdge {
            want: 2000 * 3600,
            cost: 20,
            batch: 20,
            served: 0,
            pressed: true,
            needs_share: false,
        };
        let next = |has_cheap| Mode::Shared.next(Mono(0), whole, &[asker; 3], has_cheap);
        assert_eq!((next(false), next(true)), (Mode::Shared, Mode::Saturated));
    }
}
