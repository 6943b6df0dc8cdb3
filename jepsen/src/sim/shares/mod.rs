//! Simulates rate and concurrency limits alongside the quotas and under the same faults.
//!
//! `holdings.rs` reads the shares of the edges for the
//! [`observer`]. [`usable`] checks that the limits can be used again after all faults have healed.
//! The scenarios in `jepsen/tests/suite/rates` use `scripted.rs` and `clients.rs`.

mod clients;
mod holdings;
mod observer;
mod scripted;
mod usable;
mod watch;

pub use clients::{Call, Patience, Tally};
pub use scripted::Limit;

pub(super) use clients::Clients;
pub(super) use holdings::{Holdings, Permit};
pub(super) use observer::Limits;
pub(super) use usable::Usable;
pub(super) use watch::Watch;

use super::check::Check;
use super::rng::Rng;

/// Rates per second that a customer draws from, and permits.
const RATES: [u64; 4] = [1, 3, 10, 30];
const PERMITS: [u64; 4] = [1, 3, 10, 40];

/// Units an hour of one a second.
const HOURLY: u64 = 3600;

/// What a check wants of its customer's rate and permits.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Wants {
    /// Units of the rate.
    pub(super) rate: u64,
    pub(super) permit: bool,
}

impl Wants {
    pub(super) fn draw(rng: &mut Rng, cost: u64) -> Self {
        Self {
            rate: u64::from(rng.chance(500)) * cost.min(3),
            permit: rng.chance(300),
        }
    }

    pub(super) fn is_any(self) -> bool {
        self.rate > 0 || self.permit
    }
}

/// What a run knows of rates and permits; one without them has no customer in `limits`.
#[derive(Clone, Debug, Default)]
pub(super) struct Setup {
    /// Each customer's.
    pub(super) limits: Vec<Limits>,
    /// How long a request with a permit lasts at most.
    pub(super) lasts_ms: u64,
    /// The plan of a scripted run in TOML, and whether its rate refunds its burst after a crash.
    plan: String,
    pub(super) refunds: bool,
    /// True if the rates count per user.
    pub(super) per_user: bool,
}

/// A customer, and the user that has a rate of its own. That is 0 for any other limit.
pub(super) type Owner = (usize, usize);

impl Setup {
    /// In half of the seeds.
    pub(super) fn draw(seed: u64, customers: usize) -> Self {
        let mut rng = Rng::stream(seed, "shares");
        if rng.chance(500) {
            return Self::default();
        }
        let limits = |rng: &mut Rng| {
            let all = draw_limits(rng);
            match rng.below(4) {
                0 => Limits { permits: 0, ..all },
                1 => Limits {
                    permits: all.permits,
                    ..Limits::default()
                },
                _ => all,
            }
        };
        Self {
            limits: (0..customers).map(|_| limits(&mut rng)).collect(),
            // Longer than a contact lives without keepalives, too.
            lasts_ms: rng.pick(&[100, 1000, 4000, 9000]),
            per_user: Rng::stream(seed, "subjects").chance(400),
            ..Self::default()
        }
    }

    pub(super) fn is_on(&self) -> bool {
        !self.limits.is_empty()
    }

    /// Whose rate a check counts against.
    pub(super) fn owner(&self, check: &Check) -> Owner {
        (check.customer, if self.per_user { check.user } else { 0 })
    }

    /// Other limits for a customer, of the same kinds.
    pub(super) fn change(&mut self, rng: &mut Rng, customer: usize) {
        let changed = draw_limits(rng);
        let Some(limits) = self.limits.get_mut(customer) else {
            return;
        };
        if limits.rate > 0 {
            (limits.rate, limits.burst) = (changed.rate, changed.burst);
        }
        if limits.permits > 0 {
            limits.permits = changed.permits;
        }
    }
}

fn draw_limits(rng: &mut Rng) -> Limits {
    let rate = rng.pick(&RATES);
    Limits {
        rate: rate * HOURLY,
        burst: rng.pick(&[1, 3, 10, 2 * rate, 100]),
        permits: rng.pick(&PERMITS),
    }
}
