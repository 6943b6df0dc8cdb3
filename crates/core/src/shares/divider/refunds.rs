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
/// edges can have this many asks in flight.
const KEPT_MAX: usize = 2 * ASKS_MAX;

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

    /// Returns the refund for an ask in fractions of a unit. A repeated claim gets 0.
    pub(super) fn take_back(&mut self, now: Mono, rate: Rate, ask: (Boot, AskNo)) -> u64 {
        let at = self.0.iter().position(|taken| taken.ask == ask);
        planted!(unused_units_come_back_twice, {
            return at.map_or(0, |at| self.0[at].parts(now, rate));
        });
        let taken = at.and_then(|at| self.0.remove(at));
        taken.map_or(0, |taken| taken.parts(now, rate))
    }
}
