//! Indexes for fast catalog queries.
//!
//! They depend only on the records, not on the order in which those were written, so a restored
//! replica gives the same answers as any other.

use super::standing::{EffectivePlan, LicenseRecord};
use crate::base::table::{GroupOrder, Grouped};
use crate::model::account::{Name, Per};
use crate::model::catalog::{Key, License, LicenseStatus, Plan};
use crate::model::window::Window;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What a limit counts in: its name, for whom, and the kind of window.
pub(super) type CounterKey<'a> = (&'a str, Per, Window);

#[derive(Clone, Debug, Default)]
pub(super) struct Index {
    plans: BTreeMap<Name, PlanIndex>,
    customers: BTreeMap<Name, CustomerEntry>,
    /// The latest entry of `customers` that was made for a license of each plan. Most customers of a
    /// plan have equal entries, and share this one instead of keeping a copy each.
    latest: BTreeMap<Name, Arc<CustomerIndex>>,
    /// Customers with a license on a plan now, in whatever status, each with how many.
    on_plan: BTreeMap<Name, BTreeMap<Name, u32>>,
    /// The number of licenses that are pinned to each plan version and are not cancelled.
    pub(super) pinned: BTreeMap<(Name, u32), u32>,
    /// Each customer with each of its licenses but the first. A license never moves to another customer.
    further_licenses: BTreeSet<(Name, Name)>,
    /// The keys by license. A key is never deleted, and never moves to another license.
    pub(super) keys: GroupOrder,
}

impl Grouped for Key {
    type Group = Name;

    fn group(&self) -> &Name {
        &self.license
    }
}

#[derive(Clone, Debug, Default)]
struct CustomerEntry {
    plans: Arc<CustomerIndex>,
    /// The license with the least id. Most customers have no other, and it takes less memory here.
    first_license: Option<Name>,
}

/// One plan over all its versions.
#[derive(Clone, Debug)]
pub(super) struct PlanIndex {
    pub(super) newest: Arc<Plan>,
    /// Every limit any version ever had.
    limits: Vec<(Name, Per, Window)>,
    /// Every meter any version ever counted on.
    meters: BTreeSet<Name>,
}

/// One customer over all its licenses. Lists, since a customer is on few plans, however many
/// licenses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct CustomerIndex {
    /// The plans and overrides in force, each with the number of licenses that have them.
    active: Vec<(EffectivePlan, u32)>,
    /// Plans any license is or was on, each with how many.
    ever: Vec<(Name, u32)>,
}

impl Index {
    pub(super) fn add_plan(&mut self, plan: &Arc<Plan>) {
        let entry = self
            .plans
            .entry(plan.id.clone())
            .or_insert_with(|| PlanIndex {
                newest: Arc::clone(plan),
                limits: Vec::new(),
                meters: BTreeSet::new(),
            });
        if plan.version > entry.newest.version {
            entry.newest = Arc::clone(plan);
        }
        for limit in &plan.limits {
            entry.meters.insert(limit.meter.clone());
            // Usage of an address is settled only where the address has a quota.
            if limit.per == Per::Ip && limit.allowance.quota().is_none() {
                continue;
            }
            let limit = (limit.name.clone(), limit.per, limit.allowance.window());
            if !entry.limits.contains(&limit) {
                entry.limits.push(limit);
            }
        }
    }

    /// Makes an earlier version the newest one, in a catalog of the past.
    pub(super) fn set_newest(&mut self, plan: &Arc<Plan>) {
        if let Some(entry) = self.plans.get_mut(&plan.id) {
            entry.newest = Arc::clone(plan);
        }
    }

    pub(super) fn add_license(&mut self, license: &License, record: &LicenseRecord) {
        self.note_owner(license);
        for pin in pins_of(license, record) {
            let count = self.pinned.entry(pin).or_default();
            *count = count.saturating_add(1);
        }
        let entry = self.customers.entry(license.customer.clone()).or_default();
        let entry = &mut entry.plans;
        let customer = Arc::make_mut(entry);
        if let Some(standing) = EffectivePlan::of(license, record) {
            count_up(&mut customer.active, standing);
        }
        for plan in plans_ever(license) {
            count_up(&mut customer.ever, plan.clone());
        }
        match self.latest.get(&license.plan) {
            Some(latest) if *latest == *entry => *entry = Arc::clone(latest),
            // Sharing a long list would make each of the customer's next licenses copy it.
            _ if entry.active.len() > 1 => {}
            _ => drop(self.latest.insert(license.plan.clone(), Arc::clone(entry))),
        }
        let on_plan = self.on_plan.entry(license.plan.clone()).or_default();
        let count = on_plan.entry(license.customer.clone()).or_default();
        *count = count.saturating_add(1);
    }

    /// Lists a license among those of its customer.
    pub(super) fn note_owner(&mut self, License { id, customer, .. }: &License) {
        let entry = self.customers.entry(customer.clone()).or_default();
        let first = entry.first_license.get_or_insert_with(|| id.clone());
        let further = match id.cmp(first) {
            Ordering::Less => std::mem::replace(first, id.clone()),
            Ordering::Equal => return,
            Ordering::Greater => id.clone(),
        };
        self.further_licenses.insert((customer.clone(), further));
    }

    /// The ids of a customer's licenses, in order.
    pub(super) fn licenses_of(&self, customer: Name) -> impl Iterator<Item = &Name> {
        let first = self
            .customers
            .get(&customer)
            .and_then(|it| it.first_license.as_ref());
        let further = self
            .further_licenses
            .range((customer.clone(), Name::least())..);
        let further = further.take_while(move |(owner, _)| *owner == customer);
        first.into_iter().chain(further.map(|(_, id)| id))
    }

    /// Takes over what another index has of a customer.
    pub(super) fn copy_customer(&mut self, from: &Self, customer: &Name) {
        if let Some(known) = from.customers.get(customer) {
            self.customers.insert(customer.clone(), known.clone());
        }
    }

    pub(super) fn remove_license(&mut self, license: &License, record: &LicenseRecord) {
        for pin in pins_of(license, record) {
            if let Some(count) = self.pinned.remove(&pin).filter(|count| *count > 1) {
                self.pinned.insert(pin, count.saturating_sub(1));
            }
        }
        if let Some(on_plan) = self.on_plan.get_mut(&license.plan)
            && let Some(count) = on_plan.get_mut(&license.customer)
        {
            *count = count.saturating_sub(1);
            if *count == 0 {
                on_plan.remove(&license.customer);
            }
            if on_plan.is_empty() {
                self.on_plan.remove(&license.plan);
            }
        }
        let Some(customer) = self.customers.get_mut(&license.customer) else {
            return;
        };
        let customer = Arc::make_mut(&mut customer.plans);
        if let Some(standing) = EffectivePlan::of(license, record) {
            count_down(&mut customer.active, &standing);
        }
        for plan in plans_ever(license) {
            count_down(&mut customer.ever, plan);
        }
    }

    /// The customers with a license on a plan.
    pub(super) fn customers_on(&self, plan: &Name) -> impl Iterator<Item = &Name> {
        self.on_plan.get(plan).into_iter().flat_map(BTreeMap::keys)
    }

    pub(super) fn newest_plans(&self) -> impl Iterator<Item = &Plan> {
        self.plans.values().map(|plan| plan.newest.as_ref())
    }

    pub(super) fn plan(&self, id: &str) -> Option<&PlanIndex> {
        self.plans.get(id)
    }

    /// The plans in force for a customer.
    pub(super) fn active_plans(&self, customer: &str) -> impl Iterator<Item = &EffectivePlan> {
        let customer = self.customers.get(customer);
        customer
            .into_iter()
            .flat_map(|customer| customer.plans.active.iter().map(|(plan, _)| plan))
    }

    /// The plans that any license of a customer is or was on.
    pub(super) fn plans_of(&self, customer: &str) -> impl Iterator<Item = &Name> {
        let customer = self.customers.get(customer).into_iter();
        customer.flat_map(|customer| customer.plans.ever.iter().map(|(plan, _)| plan))
    }

    /// Whether any plan that another license of the same customer is or was on ever had a limit,
    /// whatever its status.
    pub(super) fn others_had(&self, license: &License, limit: CounterKey<'_>) -> bool {
        let own = |plan: &Name| plans_ever(license).filter(|own| *own == plan).count();
        let customer = self.customers.get(&license.customer).into_iter();
        let mut ever = customer.flat_map(|customer| &customer.plans.ever);
        ever.any(|(plan, count)| {
            let is_others = u32::try_from(own(plan)).is_ok_and(|own| own < *count);
            is_others && self.plan(plan.as_str()).is_some_and(|plan| plan.had(limit))
        })
    }

    /// Whether any plan a customer is or was on ever had a limit.
    pub(super) fn customer_had(&self, customer: &str, limit: CounterKey<'_>) -> bool {
        let had = |plan: &Name| self.plan(plan.as_str()).is_some_and(|plan| plan.had(limit));
        self.customers
            .get(customer)
            .is_some_and(|c| c.plans.ever.iter().any(|(plan, _)| had(plan)))
    }

    /// Whether any plan a license is or was on ever counted on a meter.
    pub(super) fn license_counted(&self, license: &License, meter: &Name) -> bool {
        plans_ever(license).any(|plan| {
            self.plan(plan.as_str())
                .is_some_and(|plan| plan.meters.contains(meter))
        })
    }

    /// Whether any plan a license is or was on ever had a limit.
    pub(super) fn license_had(&self, license: &License, limit: CounterKey<'_>) -> bool {
        plans_ever(license).any(|plan| self.plan(plan.as_str()).is_some_and(|plan| plan.had(limit)))
    }
}

impl PlanIndex {
    fn had(&self, limit: CounterKey<'_>) -> bool {
        let mut known = self.limits.iter();
        known.any(|(name, per, window)| (name.as_str(), *per, *window) == limit)
    }
}

/// The plan version that a license is pinned to, unless the license is cancelled.
pub(crate) fn pin_of(license: &License) -> Option<(Name, u32)> {
    let version = license
        .version
        .filter(|_| license.status != LicenseStatus::Cancelled)?;
    Some((license.plan.clone(), version))
}

/// The plan versions that a license is pinned to now and after its scheduled change.
fn pins_of(license: &License, record: &LicenseRecord) -> impl Iterator<Item = (Name, u32)> {
    let scheduled = record.scheduled.as_ref().and_then(|it| it.change.pin());
    pin_of(license).into_iter().chain(scheduled)
}

fn plans_ever(license: &License) -> impl Iterator<Item = &Name> {
    let former = license.former_plans.iter().map(|former| &former.plan.0);
    std::iter::once(&license.plan).chain(former)
}

fn count_up<T: PartialEq>(counts: &mut Vec<(T, u32)>, what: T) {
    match counts.iter_mut().find(|(known, _)| *known == what) {
        Some((_, count)) => *count = count.saturating_add(1),
        None => {
            // A plain `push` would make room for four, and most lists never have a second entry.
            counts.reserve_exact(1);
            counts.push((what, 1));
        }
    }
}

fn count_down<T: PartialEq>(counts: &mut Vec<(T, u32)>, what: &T) {
    if let Some(at) = counts.iter().position(|(known, _)| known == what) {
        counts[at].1 = counts[at].1.saturating_sub(1);
        if counts[at].1 == 0 {
            counts.swap_remove(at);
        }
    }
}
