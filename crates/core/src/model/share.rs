//! A [`Share`] is one edge's part of a rate or of a number of permits.
//!
//! This module also defines the timeouts that [`crate::shares::divider`] on the issuer and
//! [`crate::shares::sharer`] on the edge must agree on. They follow one rule. The holder of a
//! time-limited grant starts counting before it sends its request. The issuer starts counting after
//! it receives the request, and waits one percent longer ([`outlast`]) before it gives the same
//! share to another edge.

use crate::base::ids::Units;
use crate::base::time::DRIFT_PART;
use crate::model::rate::Rate;
use crate::planted::planted;
use serde::{Deserialize, Serialize};

/// How long a contact lasts without a keepalive. The edge counts from sending the last answered
/// keepalive, and the node from receiving the latest one.
pub const CONTACT_TTL_MS: u64 = 5000;

/// How long a node's confirmation is valid, counted from when the node requested it.
pub const CONFIRMATION_TTL_MS: u64 = 2000;

/// How long an edge near its cluster may use the answer to an ask, from the sending of the ask. See
/// [`patience_ms`] for one that is far away.
pub const ASK_TTL_MS: u64 = 300;

/// A longer round trip does not make any wait longer.
const ROUND_TRIP_MS_MAX: u64 = 1000;

/// How long to wait for an answer over a link with this round trip, if `nearby_ms` is enough on a short
/// one. There is time for the question or the answer to be lost once.
#[must_use]
pub fn patience_ms(nearby_ms: u64, round_trip_ms: u64) -> u64 {
    nearby_ms.max(round_trip_ms.min(ROUND_TRIP_MS_MAX).saturating_mul(3))
}

/// How many times more asks an edge needs in flight over a link with this round trip, to make as many
/// in a second as a nearby one.
#[must_use]
#[expect(clippy::cast_possible_truncation, reason = "the factor is at most 25")]
pub const fn distance_factor(round_trip_ms: u64) -> usize {
    const NEARBY_MS: u64 = 40;
    match round_trip_ms {
        ..=NEARBY_MS => 1,
        ROUND_TRIP_MS_MAX.. => (ROUND_TRIP_MS_MAX / NEARBY_MS) as usize,
        _ => round_trip_ms.div_ceil(NEARBY_MS) as usize,
    }
}

/// The interval at which demand is measured. While checks are waiting, demand is also reported and
/// limits are divided at this interval.
pub const DIVIDE_MS: u64 = 250;

/// The length of a tick: the interval at which demand is reported and rates are divided while no
/// check is waiting. All accounts share the tick, so more accounts do not cause more messages.
pub const BEAT_MS: u64 = 1000;

/// An edge returns the share of a rate that it has not used for this long. That is a little more than
/// the ten minutes after which a node of release 0.2.0 takes the share back by itself.
pub(crate) const SHARE_IDLE_MS: u64 = 610_000;

/// A user or an address keeps its share for this long after it was last busy.
pub const SUBJECT_IDLE_MS: u64 = 5000;

/// The same for one whose checks cannot wait for the issuer, counted from its last check.
pub const HURRIED_SUBJECT_IDLE_MS: u64 = 60_000;

/// The most lines of all kinds in one message about shares, in either direction. It is enough for
/// the random changes in one tick among 3,334 rates, which is what an edge with 10,000 rates has
/// from one issuer. With the longest names, these lines fill three quarters of a frame.
pub const SHARE_LINES_MAX: usize = 1024;

/// How long to wait on one clock to be sure that `ms` have passed on every other clock. It allows
/// for the readings at both ends being up to a millisecond old.
#[must_use]
pub fn outlast(ms: u64) -> u64 {
    planted!(waits_without_drift, {
        return ms;
    });
    most_by_another(ms)
}

/// The most that any other clock shows when this one shows that `ms` have passed.
#[must_use]
pub fn most_by_another(ms: u64) -> u64 {
    ms.saturating_add(ms.div_ceil(DRIFT_PART)).saturating_add(2)
}

/// The least that any other clock shows when this one shows that `ms` have passed.
pub(crate) fn least_by_another(ms: u64) -> u64 {
    ms.saturating_sub(ms.div_ceil(DRIFT_PART)).saturating_sub(2)
}

/// A limit that is divided into shares. Its units become available again after use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Bound {
    /// Units come back with time.
    Rate {
        /// The refill rate.
        rate: Rate,
        /// How many can be used at once after a pause; at most
        /// [`crate::model::rate::HIGH_BURST_MAX`].
        burst: Units,
    },
    /// Units come back when their request ends.
    Permits(Units),
}

impl Bound {
    /// The whole limit, as one share.
    #[must_use]
    pub fn whole(self) -> Share {
        match self {
            Self::Rate { rate, burst } => Share {
                refill: rate,
                cap: burst,
            },
            Self::Permits(permits) => Share {
                refill: Rate::ZERO,
                cap: permits,
            },
        }
    }
}

/// A part of a rate or of permits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Share {
    /// The refill rate, which is [`Rate::ZERO`] for permits.
    pub refill: Rate,
    /// The most units that can be held at once, or the most permits that can be in use.
    pub cap: Units,
}

impl Share {
    /// The empty share.
    pub const NONE: Self = Self {
        refill: Rate::ZERO,
        cap: 0,
    };

    /// True if the share is empty.
    #[must_use]
    pub fn is_none(self) -> bool {
        self == Self::NONE
    }

    /// Subtracts `part`, stopping at zero.
    #[must_use]
    pub fn less(self, part: Self) -> Self {
        Self {
            refill: self.refill.less(part.refill),
            cap: self.cap.saturating_sub(part.cap),
        }
    }

    /// Adds two shares.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        let refill = self.refill.units_per_hour();
        let refill = refill.saturating_add(other.refill.units_per_hour());
        Self {
            refill: Rate::per_hour_at_most(refill),
            cap: self.cap.saturating_add(other.cap),
        }
    }

    /// The larger refill and the larger cap, which is what counts while either share may be in use.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        Self {
            refill: self.refill.max(other.refill),
            cap: self.cap.max(other.cap),
        }
    }
}
