//! [`Tariff`]: decides whether a plan permits a request, and what the request costs under it.
//!
//! Edges, `backtest` and the simulator all use this code. It looks at no counter: its result is a
//! [`Charge`], which names the limits to take from and the amount on each meter.

use crate::base::ids::Units;
use crate::model::account::Name;
use crate::model::catalog::QUOTA_MAX;
use crate::model::routes::{NoRoute, Route};
use crate::model::terms::{
    CallerTerms, Feature, LIMITS_PER_REQUEST_MAX, METERS_PER_REQUEST_MAX, PLAN_LIMITS_MAX, REQUESTS,
};
use core::net::IpAddr;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A set of limits, identified by their indexes in the plan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LimitMask(u64);

const _: () = assert!(PLAN_LIMITS_MAX <= u64::BITS as usize);

impl LimitMask {
    /// No limit.
    pub const NONE: Self = Self(0);
    /// Every limit.
    pub const ALL: Self = Self(u64::MAX);

    /// Adds the limit at this index.
    #[inline]
    pub fn add(&mut self, limit: usize) {
        self.0 |= 1 << limit;
    }

    /// True if the set has the limit at this index.
    #[inline]
    #[must_use]
    pub fn has(self, limit: usize) -> bool {
        self.0 >> limit & 1 == 1
    }

    /// True if the set has no limit.
    #[inline]
    #[must_use]
    pub fn is_empty(self) -> bool {
        self == Self::NONE
    }

    /// The limits that are in either set.
    #[inline]
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// The limits that are in both sets.
    #[inline]
    #[must_use]
    pub fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    /// The limits that are not in `other`.
    #[inline]
    #[must_use]
    pub fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    /// The indexes, in ascending order.
    #[inline]
    pub fn indexes(mut self) -> impl Iterator<Item = usize> {
        std::iter::from_fn(move || {
            let lowest = (self.0 != 0).then(|| self.0.trailing_zeros() as usize)?;
            self.0 &= self.0 - 1;
            Some(lowest)
        })
    }
}

impl FromIterator<usize> for LimitMask {
    fn from_iter<I: IntoIterator<Item = usize>>(indexes: I) -> Self {
        let mut mask = Self::NONE;
        indexes.into_iter().for_each(|index| mask.add(index));
        mask
    }
}

/// What one request costs: the limits that apply to it, and its cost on each meter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Charge {
    /// The limits that apply.
    pub limits: LimitMask,
    len: u8,
    /// Indexes into [`Tariff::meters`].
    meters: [u8; METERS_PER_REQUEST_MAX],
    costs: [Units; METERS_PER_REQUEST_MAX],
}

impl Charge {
    /// The cost on the meter at this index of [`Tariff::meters`].
    #[inline]
    #[must_use]
    pub fn cost(&self, meter: usize) -> Units {
        let found = self.costs().find(|(index, _)| *index == meter);
        found.map_or(0, |(_, cost)| cost)
    }

    /// The index of each meter that the request names, with its cost.
    #[inline]
    pub fn costs(&self) -> impl Iterator<Item = (usize, Units)> + '_ {
        let meters = self.meters.iter().map(|meter| usize::from(*meter));
        meters.zip(self.costs.iter().copied()).take(self.len.into())
    }

    /// The same charge, except that it skips these limits.
    #[inline]
    #[must_use]
    pub fn without(mut self, limits: LimitMask) -> Self {
        self.limits = self.limits.without(limits);
        self
    }

    /// The same charge with each cost replaced by `cost(meter, former cost)`.
    #[must_use]
    pub fn map(mut self, cost: impl Fn(usize, Units) -> Units) -> Self {
        for at in 0..self.len.into() {
            self.costs[at] = cost(self.meters[at].into(), self.costs[at]);
        }
        self
    }

    /// Sets the cost on a meter. Returns `None` if that is one meter too many.
    #[inline]
    fn set(&mut self, meter: usize, cost: Units) -> Option<()> {
        let known = self.costs().position(|(index, _)| index == meter);
        let at = known.unwrap_or(self.len.into());
        *self.meters.get_mut(at)? = u8::try_from(meter).ok()?;
        self.costs[at] = cost;
        self.len += u8::from(known.is_none());
        Some(())
    }
}

/// What the application says about a request, in addition to its route.
#[derive(Clone, Copy, Debug, Default)]
pub struct Needs<'a> {
    /// The cost on `requests`, in place of the route's.
    pub cost: Option<Units>,
    /// Costs by meter, in place of the route's costs on those meters.
    pub costs: &'a [(&'a str, Units)],
    /// Scopes that the caller must have.
    pub scopes: &'a [&'a str],
    /// A feature that the plan must have.
    pub feature: Option<&'a str>,
    /// The client's address.
    pub source: Option<IpAddr>,
}

/// When a request is priced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The request is charged now, and its response will not be seen. What its route reserves counts
    /// in full.
    Check,
    /// The units are held until the request is settled. A meter that the route measures but does not
    /// reserve holds one unit, so that an exhausted quota refuses the request.
    Reserve,
    /// The usage has happened already. If any cost is named, only the named costs count.
    Report,
}

/// Why a request is refused before any limit is looked at. The message is for the API's customer,
/// except where [`Denied::field`] says that the application made a mistake.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// The catalog has routes, and none covers the request.
    #[error("This method and path match none of the API's routes.")]
    NoRoute,
    /// The path is spelled in a way that backends read differently.
    #[error(
        "The path is ambiguous. Write it exactly as the API's documentation does, with the same \
         letter case and trailing slash, and without //, dot segments, ;parameters or %2F."
    )]
    AmbiguousPath,
    /// The key is restricted to other addresses, or the client's address is not known.
    #[error("This key cannot be used from this IP address.")]
    Address,
    /// The caller lacks this scope.
    #[error("This request needs the scope {0}, which this key does not have.")]
    Scope(String),
    /// The plan lacks this feature.
    #[error("This request needs the feature {0}, which your plan does not include.")]
    Feature(String),
    /// A cost names a meter that the catalog does not have.
    #[error("the catalog has no meter `{0}`")]
    UnknownMeter(String),
    /// A cost is too large.
    #[error("the cost on `{0}` must be at most {QUOTA_MAX}")]
    CostTooLarge(String),
    /// The request has a cost on too many meters.
    #[error("a request may have a cost on at most {METERS_PER_REQUEST_MAX} meters")]
    TooManyMeters,
    /// Too many limits apply to the request.
    #[error("these meters have more than {LIMITS_PER_REQUEST_MAX} limits for one request")]
    TooManyLimits,
}

impl Denied {
    /// The field of the check that is wrong, if this is the application's mistake.
    #[must_use]
    pub fn field(&self) -> Option<&'static str> {
        match self {
            Self::NoRoute
            | Self::AmbiguousPath
            | Self::Address
            | Self::Scope(_)
            | Self::Feature(_) => None,
            Self::UnknownMeter(_)
            | Self::CostTooLarge(_)
            | Self::TooManyMeters
            | Self::TooManyLimits => Some("costs"),
        }
    }
}

impl From<NoRoute> for Denied {
    fn from(why: NoRoute) -> Self {
        match why {
            NoRoute::Unmatched => Self::NoRoute,
            NoRoute::Ambiguous => Self::AmbiguousPath,
        }
    }
}

/// The most characters of a name from a request that are repeated in a message.
const SHOWN_CHARS_MAX: usize = 200;

#[cold]
fn shown(name: &str) -> String {
    let printable = name.chars().filter(|c| !c.is_control());
    printable.take(SHOWN_CHARS_MAX).collect()
}

/// One caller's terms, prepared for pricing requests.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct Tariff {
    terms: Arc<CallerTerms>,
    /// `requests` comes first.
    meters: Box<[Name]>,
    /// The limits on each meter.
    by_meter: Box<[LimitMask]>,
    /// The limits that name no routes.
    unrouted: LimitMask,
    /// The limits that name each route.
    by_route: BTreeMap<Name, LimitMask>,
}

impl Tariff {
    /// Prepares a plan. `limits` gives the name and the meter of each limit, in the plan's order.
    #[must_use]
    pub fn new<'a>(
        limits: impl IntoIterator<Item = (&'a Name, &'a Name)>,
        terms: Arc<CallerTerms>,
    ) -> Self {
        let mut meters: Vec<Name> = Name::new(REQUESTS).into_iter().collect();
        meters.extend(terms.meters.iter().cloned());
        let mut by_meter = vec![LimitMask::NONE; meters.len()];
        let (mut unrouted, mut by_route) = (LimitMask::NONE, BTreeMap::<_, LimitMask>::new());
        for (index, (name, meter)) in limits.into_iter().enumerate().take(PLAN_LIMITS_MAX) {
            let known = meters.iter().position(|known| known == meter);
            let at = known.unwrap_or_else(|| {
                meters.push(meter.clone());
                by_meter.push(LimitMask::NONE);
                meters.len() - 1
            });
            by_meter[at].add(index);
            let routes = terms.plan.limits.get(name).map(|limit| &limit.routes);
            match routes.filter(|routes| !routes.is_empty()) {
                None => unrouted.add(index),
                Some(routes) => {
                    for route in routes {
                        by_route.entry(route.clone()).or_default().add(index);
                    }
                }
            }
        }
        Self {
            terms,
            meters: meters.into(),
            by_meter: by_meter.into(),
            unrouted,
            by_route,
        }
    }

    /// The caller's terms.
    #[must_use]
    pub fn terms(&self) -> &Arc<CallerTerms> {
        &self.terms
    }

    /// Every meter that the caller can have usage on. `requests` comes first.
    #[must_use]
    pub fn meters(&self) -> &[Name] {
        &self.meters
    }

    /// The index of a meter in [`Tariff::meters`].
    #[inline]
    #[must_use]
    pub fn meter(&self, name: &str) -> Option<usize> {
        self.meters.iter().position(|meter| meter.as_str() == name)
    }

    /// The limits that apply to every request with a cost on `requests`.
    #[must_use]
    pub fn general_limits(&self) -> LimitMask {
        self.by_meter[0].intersection(self.unrouted)
    }

    /// The limits on the meter at this index.
    #[inline]
    #[must_use]
    pub fn limits_on(&self, meter: usize) -> LimitMask {
        self.by_meter[meter]
    }

    /// Every set of the limits on a meter that can apply to a request, with duplicates. The first is
    /// that of a request without a route.
    pub fn limit_sets(&self, meter: usize) -> impl Iterator<Item = LimitMask> {
        let routed = std::iter::once(&LimitMask::NONE).chain(self.by_route.values());
        routed.map(move |it| it.union(self.unrouted).intersection(self.by_meter[meter]))
    }

    /// Checks the client's address, and the feature and scopes that the route and `needs` require.
    ///
    /// # Errors
    /// Returns the first requirement that is not met. A missing feature comes before a missing
    /// scope, because a key with more scopes would not help.
    #[inline(always)]
    pub fn permit(&self, route: Option<&Route>, needs: &Needs<'_>) -> Result<(), Denied> {
        let CallerTerms { plan, allow_ip, .. } = &*self.terms;
        let is_allowed = |source| allow_ip.iter().any(|network| network.contains(source));
        if !allow_ip.is_empty() && !needs.source.is_some_and(is_allowed) {
            return Err(Denied::Address);
        }
        if route.is_none() && needs.feature.is_none() && needs.scopes.is_empty() {
            return Ok(());
        }
        let of_route = route.and_then(|route| route.feature.as_ref());
        for feature in of_route.map(Name::as_str).into_iter().chain(needs.feature) {
            if !plan.features.get(feature).is_some_and(Feature::is_enabled) {
                return Err(Denied::Feature(shown(feature)));
            }
        }
        let of_route = route.into_iter().flat_map(|route| &route.scopes);
        let mut scopes = of_route
            .map(|scope| scope.as_str())
            .chain(needs.scopes.iter().copied());
        match scopes.find(|scope| !plan.scopes.contains(*scope)) {
            Some(scope) => Err(Denied::Scope(shown(scope))),
            None => Ok(()),
        }
    }

    /// Works out what a request costs and which limits apply. Without a route, a request costs one
    /// unit of `requests`. It does not allocate unless it fails.
    ///
    /// # Errors
    /// Returns [`Denied`] if the costs name an unknown meter or exceed a bound.
    #[inline(always)]
    pub fn price(
        &self,
        route: Option<&Route>,
        needs: &Needs<'_>,
        stage: Stage,
    ) -> Result<Charge, Denied> {
        let mut charge = Charge::default();
        let names_costs = needs.cost.is_some() || !needs.costs.is_empty();
        match route {
            _ if stage == Stage::Report && names_costs => {}
            None => (charge.len, charge.costs[0]) = (1, 1),
            Some(route) => {
                for meter in route.measure.keys().filter(|_| stage == Stage::Reserve) {
                    self.add(&mut charge, meter.as_str(), 1)?;
                }
                for (meter, cost) in route.cost.iter().chain(&route.reserve) {
                    self.add(&mut charge, meter.as_str(), *cost)?;
                }
            }
        }
        if let Some(cost) = needs.cost {
            self.add(&mut charge, REQUESTS, cost)?;
        }
        for (meter, cost) in needs.costs {
            self.add(&mut charge, meter, *cost)?;
        }
        self.with_limits(route, charge)
    }

    /// The charge with the costs on these meters replaced, and the limits that then apply.
    ///
    /// # Errors
    /// Fails in the same cases as [`Tariff::price`].
    pub fn reprice(
        &self,
        route: Option<&Route>,
        mut charge: Charge,
        costs: &[(&str, Units)],
    ) -> Result<Charge, Denied> {
        for (meter, cost) in costs {
            self.add(&mut charge, meter, *cost)?;
        }
        self.with_limits(route, charge)
    }

    #[inline]
    fn add(&self, charge: &mut Charge, meter: &str, cost: Units) -> Result<(), Denied> {
        let Some(index) = self.meter(meter) else {
            return Err(Denied::UnknownMeter(shown(meter)));
        };
        if cost > QUOTA_MAX {
            return Err(Denied::CostTooLarge(shown(meter)));
        }
        charge.set(index, cost).ok_or(Denied::TooManyMeters)
    }

    #[inline]
    fn with_limits(&self, route: Option<&Route>, mut charge: Charge) -> Result<Charge, Denied> {
        let mut limits = LimitMask::NONE;
        for (meter, _) in charge.costs().filter(|(_, cost)| *cost > 0) {
            limits = limits.union(self.by_meter[meter]);
        }
        let routed = route.and_then(|route| self.by_route.get(&route.id));
        charge.limits =
            limits.intersection(routed.map_or(self.unrouted, |r| r.union(self.unrouted)));
        let is_few = charge.limits.0 >> LIMITS_PER_REQUEST_MAX == 0
            || charge.limits.0.count_ones() as usize <= LIMITS_PER_REQUEST_MAX;
        is_few.then_some(charge).ok_or(Denied::TooManyLimits)
    }
}
