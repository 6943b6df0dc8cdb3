//! [`Turn`] keeps one edge from winning every unit of a slow rate.
//!
//! The queue of the central bucket is fair only among the checks that wait in it together. A distant
//! edge may always ask too early to wait for the next unit, and return after another edge has taken
//! it. When that has happened a few times, the next unit is kept for it.

use crate::base::ids::{Boot, Units};
use crate::base::time::Mono;

/// How many checks of other edges may pass while an edge is refused every time.
const PASSED_OVER_MAX: u64 = 3;
/// How long an edge has to ask again, once the unit is there. An edge caches a refusal for a second
/// at most.
const RETURN_MS: u64 = 2000;

/// The edge that has been refused for longest, and has gone on asking.
#[derive(Default)]
pub(super) struct Turn(Option<PassedOver>);

struct PassedOver {
    boot: Boot,
    /// How many checks of the account had passed when it was first refused.
    served: u64,
    /// The units that are kept for it.
    kept: Units,
    /// Without this condition, one costly check could hold up the cheap ones for minutes.
    comes_soon: bool,
    until: Mono,
}

impl Turn {
    /// Notes that an edge was refused units that will be there in `wait_ms`.
    pub(super) fn note_refusal(
        &mut self,
        now: Mono,
        ask: (Boot, Units),
        wait_ms: u64,
        served: u64,
    ) {
        let (boot, cost) = ask;
        self.0.take_if(|it| now >= it.until);
        let until = now.plus_ms(wait_ms.min(RETURN_MS)).plus_ms(RETURN_MS);
        let first = self.0.get_or_insert(PassedOver {
            boot,
            served,
            kept: 0,
            comes_soon: false,
            until,
        });
        if first.boot == boot {
            first.until = until;
            first.comes_soon = wait_ms <= RETURN_MS;
            let is_due = served.saturating_sub(first.served) >= PASSED_OVER_MAX;
            first.kept = if is_due && first.comes_soon { cost } else { 0 };
        }
    }

    /// Until when an edge is expected back for units that come soon.
    pub(super) fn awaited_until(&self, now: Mono) -> Option<Mono> {
        let awaited = self.0.as_ref().filter(|it| it.comes_soon && now < it.until);
        awaited.map(|it| it.until)
    }

    pub(super) fn note_served(&mut self, boot: Boot) {
        self.0.take_if(|it| it.boot == boot);
    }

    /// The units that an edge must leave in the bucket.
    pub(super) fn kept_from(&self, now: Mono, boot: Boot) -> Units {
        let other = self
            .0
            .as_ref()
            .filter(|it| it.boot != boot && now < it.until);
        other.map_or(0, |it| it.kept)
    }
}
