//! [`Reserved`] and [`Permits`]: what a running request holds of its caller's cells.
//!
//! Everything that is held must be counted as used or given back exactly once.

use super::{CachedPrincipal, Charge, LimitCell, Unleased};
use crate::cells::share::{ShareCell, ShareCounter};
use std::collections::BTreeMap;
use std::sync::Arc;
use tollgate_core::base::ids::Units;
use tollgate_core::base::time::{LedgerTime, Mono};
use tollgate_core::model::account::{AccountId, Name};
use tollgate_core::model::catalog::QUOTA_MAX;
use tollgate_core::model::routes::{Measure, Route};
use tollgate_core::model::tariff::Denied;

/// The permits that one request takes from each concurrency limit, whatever its cost.
pub(crate) const PERMITS: u64 = 1;

/// The permits of one request.
///
/// It keeps the whole cells, because the driver would otherwise drop an account whose caller has
/// left the cache and stop counting its permits.
#[derive(Default)]
#[must_use = "permits that are dropped are never released"]
pub(crate) struct Permits(Vec<(AccountId, ShareCell)>);

impl Permits {
    /// The permits that a successful `charge` took.
    pub(crate) fn taken_by(principal: &CachedPrincipal, charge: &Charge) -> Self {
        let held = principal
            .limits
            .charged(charge)
            .filter_map(|(index, _, cell)| match cell {
                LimitCell::Share(cell) if cell.is_of_permits() => {
                    Some((principal.caller.accounts[index].id.clone(), cell.clone()))
                }
                _ => None,
            });
        Self(held.collect())
    }

    pub(crate) fn count(&self) -> Units {
        self.0.len() as Units * PERMITS
    }

    /// Releases the permits, and returns the accounts on which another request is waiting.
    pub(crate) fn release(self) -> Vec<AccountId> {
        let mut awaited = Vec::new();
        for (account, cell) in self.0 {
            if let ShareCounter::Permits(permits) = cell.units() {
                permits.release(PERMITS);
            }
            awaited.extend(cell.is_awaited().then_some(account));
        }
        awaited
    }
}

/// The quota units and permits that a reservation holds until its real cost is known.
#[must_use = "units and permits that are dropped are never given back"]
pub(crate) struct Reserved {
    pub(crate) priced: Priced,
    /// The units that are held of each quota, by the index of the limit.
    holds: BTreeMap<usize, Units>,
    /// What a long request has used of each quota and is not counted yet, whether it is held or not.
    claims: BTreeMap<usize, Units>,
    pub(crate) permits: Permits,
    /// What the rates were charged in advance, and a time before any of those units was taken.
    paid: (Charge, Mono),
    pub(crate) watcher: Option<UsageWatcher>,
}

/// Is told each part of a reservation's usage, by meter, when it is counted.
type UsageWatcher = Box<dyn FnMut(Vec<(Name, Units)>) + Send>;

/// An admitted request with what it costs unless its response says otherwise.
#[derive(Clone)]
pub(crate) struct Priced {
    pub(crate) principal: Arc<CachedPrincipal>,
    /// The hash of the credential that was presented.
    pub(crate) credential: super::credential::Hash,
    pub(crate) route: Option<Arc<Route>>,
    pub(crate) full: Charge,
    /// When it was admitted, or when the present piece of a long request began.
    pub(crate) admitted: LedgerTime,
}

impl Priced {
    /// The charge with the costs on these meters replaced.
    pub(crate) fn with_costs(&self, costs: &[(&str, Units)]) -> Result<Charge, Denied> {
        let tariff = &self.principal.limits.plan().tariff;
        tariff.reprice(self.route.as_deref(), self.full, costs)
    }

    /// What the request came to, by its route's `charge_on` and `measure`. A meter that `read` has
    /// no value for counts in full.
    pub(crate) fn with_response(
        &self,
        status: u16,
        mut read: impl FnMut(&Name, &Measure) -> Option<Units>,
    ) -> Result<Charge, Denied> {
        let Some(route) = &self.route else {
            return Ok(self.full);
        };
        if !route.charge_on.charges(status) {
            return Ok(Charge::default());
        }
        let measured = route.measure.iter().filter_map(|(meter, measure)| {
            let units = read(meter, measure).filter(|units| *units <= QUOTA_MAX)?;
            Some((meter.as_str(), units))
        });
        self.with_costs(&measured.collect::<Vec<_>>())
    }

    /// Lowers what the request still costs by a part that has been counted.
    pub(crate) fn deduct(&mut self, part: &Charge) {
        self.full = less(self.full, part);
    }

    /// The costs of a charge, by the name of the meter.
    pub(crate) fn named(&self, charge: &Charge) -> Vec<(Name, Units)> {
        let meters = self.principal.limits.plan().tariff.meters();
        let named = |(meter, units): (usize, Units)| (meters[meter].clone(), units);
        charge.costs().map(named).collect()
    }
}

fn less(charge: Charge, part: &Charge) -> Charge {
    charge.map(|meter, cost| cost.saturating_sub(part.cost(meter)))
}

impl Reserved {
    /// What a successful charge of `taken` under [`Policy::Reserve`](super::ChargePolicy::Reserve) holds.
    /// `paid` also includes the rates whose issuers supplied the units.
    pub(crate) fn new(priced: Priced, taken: &Charge, paid: (Charge, Mono)) -> Self {
        for (_, pace, cell) in priced.principal.limits.rates_among(paid.0.limits) {
            cell.open_balance(pace);
        }
        let quotas = priced.principal.limits.charged_quotas(taken);
        Self {
            holds: quotas.map(|(limit, _, cost)| (limit, cost)).collect(),
            claims: BTreeMap::new(),
            permits: Permits::taken_by(&priced.principal, taken),
            priced,
            paid,
            watcher: None,
        }
    }

    fn tell_watcher(&mut self, counted: &Charge) {
        if let Some(watcher) = &mut self.watcher {
            watcher(self.priced.named(counted));
        }
    }

    /// Holds further units, as far as this edge has them, until `charge` is covered. Returns the
    /// quotas that still lack units.
    pub(crate) fn cover(&mut self, charge: &Charge) -> Unleased {
        let quotas = self.priced.principal.limits.charged_quotas(charge);
        let lacking = quotas.filter_map(|(limit, cell, cost)| {
            let held = self.holds.entry(limit).or_default();
            *held += cell.hold_up_to(cost.saturating_sub(*held));
            (*held < cost).then(|| (limit, cost - *held))
        });
        lacking.collect()
    }

    /// Tells each quota what the request has used so far and is not counted yet.
    pub(crate) fn claim(&mut self, used: &Charge) {
        for (limit, cell, cost) in self.priced.principal.limits.charged_quotas(used) {
            cell.change_claim(self.claims.insert(limit, cost).unwrap_or(0), cost);
        }
    }

    /// Lowers each claim by what is `settled` of its meter. The `unleased` units stay claimed, so that
    /// other requests cannot use them a second time while they wait for a reservation.
    fn settle_claims(&mut self, settled: impl Fn(usize) -> Units, unleased: &Unleased) {
        let limits = &self.priced.principal.limits;
        for (&limit, claim) in &mut self.claims {
            let units = settled(limits.plan().limits[limit].meter).min(*claim);
            let lacking = unleased.iter().find(|(at, _)| *at == limit);
            *claim -= units;
            if let Some(cell) = limits.quota(limit) {
                cell.change_claim(units, lacking.map_or(0, |(_, lacking)| units.min(*lacking)));
            }
        }
    }

    /// Puts back the units that `charge` does not need.
    pub(crate) fn trim(&mut self, charge: &Charge) {
        let limits = &self.priced.principal.limits;
        for (&limit, held) in &mut self.holds {
            let needed = match charge.limits.has(limit) {
                true => charge.cost(limits.plan().limits[limit].meter).min(*held),
                false => 0,
            };
            if let Some(cell) = limits.quota(limit) {
                cell.quota().put_back(*held - needed);
            }
            *held = needed;
        }
    }

    /// Gives each rate back what was paid and not used, and owes it what was used and not paid.
    fn settle_rates(&self, used: &Charge) {
        let (limits, (paid, paid_at)) = (&self.priced.principal.limits, &self.paid);
        for (at, _, cell) in limits.rates_among(paid.limits) {
            let used = used.cost(limits.plan().limits[at].meter);
            let unused = limits.cost_on(at, paid).saturating_sub(used);
            if unused > 0 {
                cell.give_back(unused, *paid_at);
            }
        }
        self.owe_rates(used);
    }

    fn owe_rates(&self, used: &Charge) {
        let (limits, (paid, _)) = (&self.priced.principal.limits, &self.paid);
        // A throttle that let the request pass freely is not charged for it afterwards.
        let throttles = limits.plan().throttles.iter().map(|(_, rate)| *rate);
        let idle = throttles.filter(|rate| !paid.limits.has(*rate)).collect();
        limits.owe_rates(&used.without(idle), paid);
    }

    /// Counts a part of the usage on each rate and quota, and keeps the rest reserved. Returns the units
    /// that no lease covered. The part still has to be metered.
    pub(crate) fn count_part(&mut self, part: &Charge) -> Unleased {
        self.tell_watcher(part);
        self.owe_rates(part);
        self.paid.0 = less(self.paid.0, part);
        let unleased = self.cover(part);
        self.settle_claims(|meter| part.cost(meter), &unleased);
        for (limit, cell, cost) in self.priced.principal.limits.charged_quotas(part) {
            let held = self.holds.entry(limit).or_default();
            let units = cost.min(*held);
            cell.quota().commit(units);
            *held -= units;
        }
        self.priced.deduct(part);
        unleased
    }

    /// Passes the request on to a reservation with other windows or terms, which holds nothing yet. This
    /// one then costs nothing, and must be finished. Under the same plan, the rates stay paid.
    pub(crate) fn hand_over(&mut self, priced: Priced) -> Self {
        self.priced.full = Charge::default();
        let (former, next) = (&self.priced.principal.caller, &priced.principal.caller);
        let paid = match Arc::ptr_eq(&former.plan, &next.plan) {
            true => std::mem::take(&mut self.paid.0),
            false => Charge::default(),
        };
        Self {
            watcher: self.watcher.take(),
            ..Self::new(priced, &Charge::default(), (paid, self.paid.1))
        }
    }

    /// Counts `used` on each rate and quota and puts the rest back. Returns the units that no lease covered,
    /// and the permits, which still have to be released. The usage still has to be metered.
    pub(crate) fn finish(mut self, used: &Charge) -> (Priced, Unleased, Permits) {
        self.tell_watcher(used);
        self.settle_rates(used);
        let unleased = self.cover(used);
        self.settle_claims(|_| Units::MAX, &unleased);
        self.trim(used);
        for (limit, held) in self.holds {
            if let Some(cell) = self.priced.principal.limits.quota(limit) {
                cell.quota().commit(held);
            }
        }
        (self.priced, unleased, self.permits)
    }
}
