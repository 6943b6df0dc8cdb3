//! The cases that run the real `Edge::check` and `Edge::admit`, without a network.
//!
//! Unless a case says otherwise, each credential is a key of a customer with two quotas and one
//! meter. The handle, cache and cells are those of a connected edge. Only the driver is missing,
//! which would run on another thread.

use std::sync::Arc;
use tollgate_benches::Case;
use tollgate_benches::workload::{Credential, composed};
use tollgate_core::model::account::Name;
use tollgate_core::model::catalog::{Allowance, Pace};
use tollgate_core::model::rate::{BURST_MAX, Rate};
use tollgate_core::model::routes::{Route, Router};
use tollgate_core::model::terms::{CallerTerms, Feature, REQUESTS, Scope};
use tollgate_edge::{CheckRequest, Edge, FakeEdge, Request};

/// Units of a quota that no bench uses up.
const PLENTY: u64 = 1 << 40;

fn edge(credentials: &[Credential], second_quota: u64) -> Edge {
    let fake = FakeEdge::new();
    for (number, composed) in composed(credentials.len()).iter().enumerate() {
        let quotas = [("daily", PLENTY), ("monthly", second_quota)];
        fake.admit_key(composed, &Credential::customer(number), &quotas)
            .unwrap();
    }
    fake.into_edge()
}

/// The full decision with the caller and its limits, as an adapter needs it.
pub(crate) struct Check(Edge);

impl Check {
    pub(crate) fn new(credentials: &[Credential]) -> Self {
        Self(edge(credentials, PLENTY))
    }
}

impl Case for Check {
    #[inline]
    fn check(&self, credential: &Credential) -> bool {
        self.0
            .check(&CheckRequest::new(credential.text))
            .is_allowed()
    }
}

/// Only the outcome.
pub(crate) struct Admit(Edge);

impl Admit {
    pub(crate) fn new(credentials: &[Credential]) -> Self {
        Self(edge(credentials, PLENTY))
    }

    /// With the limits of [`Paced`].
    pub(crate) fn paced(credentials: &[Credential]) -> Self {
        Self(Paced::fake(credentials).into_edge())
    }
}

impl Case for Admit {
    #[inline]
    fn check(&self, credential: &Credential) -> bool {
        self.0
            .admit(&CheckRequest::new(credential.text))
            .is_allowed()
    }
}

/// As [`Check`], with rates.
pub(crate) struct Paced(Edge);

impl Paced {
    /// Two rates and a quota, as first admitted.
    pub(crate) fn new(credentials: &[Credential]) -> Self {
        Self(Self::fake(credentials).into_edge())
    }

    fn fake(credentials: &[Credential]) -> FakeEdge {
        let limits = [("second", rate()), ("minute", rate()), ("month", quota())];
        admitted(credentials, &[limits])
    }

    /// The same, where the second rate is used up.
    pub(crate) fn too_fast(credentials: &[Credential]) -> Self {
        let (rate_of_one, burst) = (Rate::per_hour_at_most(1), 1);
        let slow = Allowance::Rate(Pace {
            rate: rate_of_one,
            burst,
        });
        let limits = [("second", rate()), ("hour", slow), ("month", quota())];
        Self(admitted(credentials, &[limits]).into_edge())
    }

    /// Two rates and a day's quota, in the second day.
    pub(crate) fn next_day(credentials: &[Credential]) -> Self {
        let in_day = |day| [("second", rate()), ("minute", rate()), (day, quota())];
        Self(admitted(credentials, &[in_day("monday"), in_day("tuesday")]).into_edge())
    }

    /// A rate, a day's and a month's quota, in the second day. Its cells are in several blocks.
    pub(crate) fn rolled(credentials: &[Credential]) -> Self {
        let in_day = |day| [("second", rate()), (day, quota()), ("month", quota())];
        Self(admitted(credentials, &[in_day("monday"), in_day("tuesday")]).into_edge())
    }
}

/// Callers that had each of these limits, one list after the other.
fn admitted(credentials: &[Credential], each: &[[(&str, Allowance); 3]]) -> FakeEdge {
    let fake = FakeEdge::new();
    let composed = composed(credentials.len());
    for limits in each {
        for (number, composed) in composed.iter().enumerate() {
            fake.admit_limits(composed, &Credential::customer(number), limits)
                .unwrap();
        }
    }
    fake
}

/// A bucket that fills in an hour: none of the bench's checks is refused.
fn rate() -> Allowance {
    Allowance::Rate(Pace {
        rate: Rate::per_hour_at_most(BURST_MAX),
        burst: BURST_MAX,
    })
}

fn quota() -> Allowance {
    Allowance::balance(PLENTY)
}

impl Case for Paced {
    #[inline]
    fn check(&self, credential: &Credential) -> bool {
        self.0
            .check(&CheckRequest::new(credential.text))
            .is_allowed()
    }
}

/// Refused at the second quota from memory.
pub(crate) struct Refused(Edge);

impl Refused {
    pub(crate) fn new(credentials: &[Credential]) -> Self {
        Self(edge(credentials, 0))
    }
}

impl Case for Refused {
    #[inline]
    fn check(&self, credential: &Credential) -> bool {
        self.0
            .check(&CheckRequest::new(credential.text))
            .is_allowed()
    }
}

/// A check with a route out of 200, a scope, a feature, two rates and a quota.
pub(crate) struct Routed(Edge);

impl Routed {
    pub(crate) fn new(credentials: &[Credential]) -> Self {
        let (fake, mut terms) = (FakeEdge::new(), CallerTerms::default());
        let routes = (0..200).map(|number| {
            let (method, resource) = (["GET", "POST", "PUT", "DELETE"][number % 4], number / 4);
            let pattern = format!("{method} /v1/resource{resource}/{{id}}/items");
            let id = Name::new(&format!("route-{number}")).unwrap();
            let mut route = Route::new(id, pattern.parse().unwrap());
            let feature = Name::new(&format!("feature-{}", resource % 10)).unwrap();
            let scope = format!("resource{}:write", resource % 20)
                .parse::<Scope>()
                .unwrap();
            terms.plan.scopes.insert(scope.clone());
            terms
                .plan
                .features
                .insert(feature.clone(), Feature::Flag(true));
            route.scopes.insert(scope);
            route.feature = Some(feature);
            route.cost.insert(Name::new(REQUESTS).unwrap(), 1);
            Arc::new(route)
        });
        fake.set_routes(Router::new(routes).unwrap());
        let limits = [("second", rate()), ("minute", rate()), ("month", quota())];
        let limits = limits.map(|(name, allowance)| (name, REQUESTS, allowance));
        for (number, composed) in composed(credentials.len()).iter().enumerate() {
            let customer = Credential::customer(number);
            fake.admit_plan(composed, &customer, &limits, terms.clone())
                .unwrap();
        }
        Self(fake.into_edge())
    }
}

impl Case for Routed {
    #[inline]
    fn check(&self, credential: &Credential) -> bool {
        let path = std::hint::black_box("/v1/resource37/4711/items?page=2");
        let request = Request::new(credential.text).to("POST", path);
        self.0.on(&request).check().is_allowed()
    }
}
