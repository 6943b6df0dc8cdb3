//! The terms of a run beyond its limits: the cluster version, routes, limits per user, seats, failing
//! open, shadow limits and throttling.

use super::catalog::{LIMITED_USERS, PER_USER};
use super::check::{Check, Purpose};
use super::rng::Rng;
use super::scenario::Scenario;
use tollgate_core::model::catalog::{OnUnavailable, Overage};
use tollgate_core::model::terms::Seats;
use tollgate_core::protocol::version::CLUSTER_VERSION;

/// The number of users of a customer whose plan has seats.
pub(super) const USERS: usize = 4;

/// The terms of one customer's plan.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Terms {
    pub(super) seats: Option<Seats>,
    /// What its quotas do while their issuer is unreachable.
    pub(super) on_unavailable: OnUnavailable,
    /// Its second quota only counts.
    pub(super) has_shadow: bool,
    /// Its second quota does not apply to [`Path::Unlimited`].
    pub(super) is_routed: bool,
}

/// Where a request goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Path {
    /// The request names its costs.
    Work,
    /// The same, on a route that some quotas leave out.
    Unlimited,
    /// The route has the costs of one unit of the first quota.
    Priced,
    /// Nothing is counted.
    Public,
    /// The route needs a scope that only an unused plan has.
    Forbidden,
    /// There is no such route.
    Unknown,
}

impl Path {
    /// All that have a route.
    pub(super) const ROUTED: [Self; 5] = [
        Self::Work,
        Self::Unlimited,
        Self::Priced,
        Self::Public,
        Self::Forbidden,
    ];

    pub(super) fn draw(rng: &mut Rng, check: &Check) -> Self {
        let is_plain = (check.only, check.cost) == (Some(0), 1) && !check.wants.is_any();
        match rng.below(20) {
            _ if check.purpose == Purpose::Reserve => Self::Work,
            0 => Self::Public,
            1 => Self::Forbidden,
            2 => Self::Unknown,
            3..=6 => Self::Unlimited,
            7..=15 if is_plain => Self::Priced,
            _ => Self::Work,
        }
    }

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Work => "/work",
            Self::Unlimited => "/unlimited",
            Self::Priced => "/priced",
            Self::Public => "/public",
            Self::Forbidden => "/forbidden",
            Self::Unknown => "/unknown",
        }
    }
}

impl Scenario {
    /// Most runs are at the newest cluster version, and half of those have further terms. Version 1 has
    /// only one meter, so it needs customers with a single limit. Each release has the edge protocol with
    /// the number of its cluster version.
    pub(super) fn draw_terms(&mut self) {
        let mut rng = Rng::stream(self.seed, "versions of a run");
        let is_simple = !self.shares.is_on() && self.customers.iter().all(|it| it.len() == 1);
        if rng.chance(500) && !self.licensing {
            let release = rng.pick(&[if is_simple { 1 } else { 2 }, 3, 4]);
            self.version = if rng.chance(800) {
                release.into()
            } else {
                CLUSTER_VERSION
            };
            let is_raised = self.version < CLUSTER_VERSION && rng.chance(600);
            self.raises_at = is_raised.then(|| rng.between(2000, self.run_ms - 2000));
            if rng.chance(500) && (release > 1 || self.version == 1) {
                self.older_protocol = release;
            }
        }
        let mut rng = Rng::stream(self.seed, "terms of a run");
        self.terms = vec![Terms::default(); self.customers.len()];
        if self.version == 1 || rng.chance(500) {
            return;
        }
        self.has_routes = rng.chance(500);
        for customer in 0..self.customers.len() {
            if self.is_revoked(customer) {
                continue;
            }
            let (limits, terms) = (&mut self.customers[customer], &mut self.terms[customer]);
            let has_two = limits.len() == PER_USER;
            terms.is_routed = self.has_routes && has_two && rng.chance(500);
            terms.has_shadow = has_two && rng.chance(250);
            if has_two && rng.chance(400) {
                // A limit per user is one quota for each user.
                let each = super::scenario::LimitSpec {
                    overage: Overage::Reject,
                    cap: 0,
                    ..limits[rng.index(2)]
                };
                limits.extend([each; LIMITED_USERS]);
            } else if rng.chance(400) {
                terms.seats = Some(Seats {
                    count: rng.pick(&[1, 2, 3]),
                    idle_ms: rng.pick(&[None, Some(1000), Some(4000)]),
                });
            }
            if !self.shares.is_on() && rng.chance(500) {
                terms.on_unavailable = rng.pick(&[OnUnavailable::Emergency, OnUnavailable::Allow]);
            }
            if limits[0].overage == Overage::Grace && !self.shares.is_on() && rng.chance(700) {
                limits[0].overage = Overage::Throttle;
            }
        }
    }

    /// Changes the number of a quota, which a limit per user has once for all users.
    pub(super) fn set_quota(&mut self, (customer, at): (usize, usize), quota: u64) {
        let limits = &mut self.customers[customer];
        let same = if at < PER_USER {
            at..at + 1
        } else {
            PER_USER..limits.len()
        };
        limits[same]
            .iter_mut()
            .for_each(|limit| limit.quota = quota);
    }

    /// True if a quota is a shadow limit.
    pub(super) fn is_shadow(&self, (customer, at): (usize, usize)) -> bool {
        at == 1 && self.terms[customer].has_shadow
    }
}
