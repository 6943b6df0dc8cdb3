//! [`Refunds`] returns units that the central bucket granted to a check that another limit then
//! refused.
//!
//! The refund is `cost − rate × elapsed`, because the bucket might have overflowed by that much had
//! it kept the units. This preserves **invariant I4**. For fast rates the refund is usually 0.

use crate::base::ids::{AskNo, Boot, Units};
use crate::base::time::Mono;
use crate::model::rate::{Rate, parts_of};
use crate::model::share::most_by_another;
use crate::planted::planted;
use crate::protocol::message::ASKS_MAX;
use std::collections::VecDeque;

/// The number of grants remembered per account, at 32 bytes each. The oldest is dropped first. Two
/// nearby edges can have this many asks in flight.
const KEPT_MAX: usize = 2 * ASKS_MAX;
/// The same for all quiet subjects of a rate together, and for how long those grants are remembered.
const ABSORBED_MAX: usize = 4096;
const ABSORBED_MS: u64 = 1000;

#[derive(Clone, Copy, Debug)]
struct RefundableUnits {
    ask: (Boot, AskNo),
    cost: Units,
    at: Mono,
}

impl RefundableUnits {
    /// The refund if it were claimed now, in fractions of a unit.
    fn parts(self, now: Mono, rate: Rate) -> u64 {
        let came = rate
            .units_per_hour()
            .saturating_mul(most_by_another(now.since_ms(self.at)));
        planted!(unused_units_come_back_whole, {
            return parts_of(self.cost);
        });
        parts_of(self.cost).saturating_sub(came)
    }
}

/// Recent grants that can still be refunded. All were made under the current limit, while the
/// shares were within it.
#[derive(Default)]
pub(super) struct Refunds(VecDeque<RefundableUnits>);

impl Refunds {
    /// Records that units of `rate` were granted to an ask.
    pub(super) fn note(&mut self, now: Mono, rate: Rate, ask: (Boot, AskNo), cost: Units) {
        while let Some(oldest) = self.0.front()
            && (self.0.len() >= KEPT_MAX || oldest.parts(now, rate) == 0)
        {
            self.0.pop_front();
        }
        self.0.push_back(RefundableUnits { ask, cost, at: now });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes over the recent grants to a subject that becomes a bare bucket.
    pub(super) fn absorb(&mut self, now: Mono, other: Self) {
        let is_recent = |it: &RefundableUnits| now.since_ms(it.at) < ABSORBED_MS;
        self.0.extend(other.0.into_iter().filter(is_recent));
        self.0.drain(..self.0.len().saturating_sub(ABSORBED_MAX));
    }

    /// Forgets the absorbed grants that no edge will return any more.
    pub(super) fn forget_old(&mut self, now: Mono) {
        self.0.retain(|it| now.since_ms(it.at) < ABSORBED_MS);
        self.0.shrink_to_fit();
    }

    /// Returns the refund for an ask in fractions of a unit. A repeated claim gets 0.
    pub(super) fn take_back(&mut self, now: Mono, rate: Rate, ask: (Boot, AskNo)) -> u64 {
        let at = self.0.iter().rposition(|taken| taken.ask == ask);
        planted!(unused_units_come_back_twice, {
            return at.map_or(0, |at| self.0[at].parts(now, rate));
        });
        let taken = at.and_then(|at| self.0.remove(at));
        taken.map_or(0, |taken| taken.parts(now, rate))
    }
}
