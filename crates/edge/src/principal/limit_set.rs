//! [`LimitSet`]: the cells of one caller's limits, and the one function that charges them.
//!
//! Every decision goes through [`LimitSet::charge`]: checks, reservations, peeks, reported usage
//! and checks during an outage. They differ only in their [`Charge`] and [`ChargePolicy`]. The cells are
//! created in `parts.rs`.

use super::plan::{CompiledPlan, PlanLimit};
use super::{Charge, LimitMask, PERMITS, Parts};
use crate::base::clock;
use crate::cells::quota::EdgeCell;
use crate::cells::share::{ShareCell, ShareCounter, SlotContacts, wait_ms};
use smallvec::SmallVec;
use std::sync::Arc;
use tollgate_core::base::ids::Units;
use tollgate_core::base::time::Mono;
use tollgate_core::model::catalog::{Allowance, Pace};
use tollgate_counters::{
    CellRef, LimitShort, PermitRef, RATES_MAX, RateRef, Take, TakePermits, TakeRate, UsageRef,
    hold_limits, take_all, take_limits,
};

/// How a [`Charge`] is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChargePolicy {
    /// Takes the cost from every limit and adds it to the meters.
    Take,
    /// Takes the cost from every limit, but only holds the quota units and meters nothing yet. A
    /// [`Reserved`](super::Reserved) must be created to finish the charge.
    Reserve,
    /// Takes the cost from the limits that are not `waived`. Waived quotas then give what they
    /// have, and waived rates are skipped. The usage must be metered separately, together with
    /// the units that were missing.
    Force { waived: LimitMask },
    /// Takes nothing. A limit that has too little here still passes if its issuer probably has
    /// enough at `now`, unless `local_only` is set.
    Peek { now: Mono, local_only: bool },
}

/// The limit that refused a charge, by its index in the plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shortfall {
    /// A quota.
    Quota(usize),
    /// A rate or a concurrency limit, and the ms until this edge's share has enough. The time is
    /// `None` for permits, and for a share that is missing or too small.
    Share(usize, Option<u64>),
}

/// The units that a forced charge used without a lease, by the index of the limit.
pub(crate) type Unleased = Vec<(usize, Units)>;

/// The cell of one limit.
#[derive(Clone)]
pub(crate) enum LimitCell {
    Quota(EdgeCell),
    /// This edge's share of a rate or of a concurrency limit.
    Share(ShareCell),
}

/// A counter, with the indexes of its limit and its meter in the plan.
struct Counter<C> {
    cell: C,
    limit: u8,
    meter: u8,
}

/// The counters that `charge` applies to.
fn selected<'a, C>(
    counters: &'a [Counter<C>],
    charge: &Charge,
) -> impl Iterator<Item = &'a Counter<C>> + Clone + use<'a, C> {
    let limits = charge.limits;
    counters
        .iter()
        .filter(move |counter| limits.has(counter.limit.into()))
}

/// The index in the plan of the counter at `position` among those that `charge` applies to.
fn limit_at<C>(counters: &[Counter<C>], charge: &Charge, position: usize) -> usize {
    let counter = selected(counters, charge).nth(position);
    counter.map_or(0, |counter| counter.limit.into())
}

/// The cells of one caller's limits and meters.
pub(crate) struct LimitSet {
    plan: Arc<CompiledPlan>,
    /// The contacts that the shares of rates and permits expire with.
    contacts: Arc<SlotContacts>,
    // The three lists are sorted by address. Checks that share cells must take from them in the
    // same order, or each could hold the units that another needs.
    quotas: SmallVec<[Counter<CellRef>; 2]>,
    rates: SmallVec<[Counter<RateRef>; 2]>,
    permits: Vec<Counter<PermitRef>>,
    /// In the order of the plan's `usages`.
    usages: SmallVec<[UsageRef; 1]>,
    /// True if a meter has several usage cells.
    has_routed_quotas: bool,
    /// In the order of the plan's limits.
    cells: Box<[LimitCell]>,
}

impl LimitSet {
    pub(super) fn new(plan: Arc<CompiledPlan>, parts: &Parts) -> Self {
        let mut quotas = parts.accounts.iter().map(|(_, cell)| cell.clone());
        let mut shares = parts.shares.iter().map(|(_, cell)| cell.clone());
        let cells = (0..plan.limits.len()).filter_map(|index| match plan.quotas.has(index) {
            true => quotas.next().map(LimitCell::Quota),
            false => shares.next().map(LimitCell::Share),
        });
        let mut set = Self {
            cells: cells.collect(),
            contacts: parts.contacts.clone(),
            quotas: SmallVec::new(),
            rates: SmallVec::new(),
            permits: Vec::new(),
            usages: parts.meters.iter().cloned().collect(),
            has_routed_quotas: plan.usages.len() > plan.tariff.meters().len(),
            plan,
        };
        for ((limit, of_plan), cell) in (0..).zip(&set.plan.limits).zip(&set.cells) {
            let meter = u8::try_from(of_plan.meter).expect("a catalog has at most 64 meters");
            match cell {
                LimitCell::Quota(cell) => {
                    let cell = cell.cell().clone();
                    set.quotas.push(Counter { cell, limit, meter });
                }
                LimitCell::Share(cell) => match cell.units().clone() {
                    ShareCounter::Rate(cell) => set.rates.push(Counter { cell, limit, meter }),
                    ShareCounter::Permits(cell) => set.permits.push(Counter { cell, limit, meter }),
                },
            }
        }
        for (_, pace, cell) in set.rates_among(LimitMask::ALL) {
            cell.set_pace(pace);
        }
        set.quotas.sort_by(|a, b| a.cell.cmp(&b.cell));
        set.rates.sort_by(|a, b| a.cell.cmp(&b.cell));
        set.permits.sort_by(|a, b| a.cell.cmp(&b.cell));
        set
    }

    pub(crate) fn plan(&self) -> &CompiledPlan {
        &self.plan
    }

    /// Every limit's cell, in the order of the plan.
    pub(crate) fn cells(&self) -> &[LimitCell] {
        &self.cells
    }

    /// The usage cells, in the order of the plan's `usages`.
    pub(crate) fn usages(&self) -> &[UsageRef] {
        &self.usages
    }

    /// True if the issuer of the limit at this index has just said that it has no room for the subject.
    pub(crate) fn lacks_room(&self, index: usize, now: Mono) -> bool {
        self.plan.per_subject.has(index)
            && match &self.cells[index] {
                LimitCell::Quota(cell) => cell.no_room().holds(now),
                LimitCell::Share(cell) => cell.no_room().holds(now),
            }
    }

    /// The limits that `charge` applies to, each with its index and its cell.
    pub(crate) fn charged(
        &self,
        charge: &Charge,
    ) -> impl Iterator<Item = (usize, &PlanLimit, &LimitCell)> + use<'_> {
        let limits = charge.limits;
        let all = self.plan.limits.iter().zip(&self.cells).enumerate();
        all.filter(move |(index, _)| limits.has(*index))
            .map(|(index, (limit, cell))| (index, limit, cell))
    }

    /// The quotas that `charge` applies to, each with its index, its cell and its cost.
    pub(crate) fn charged_quotas<'a>(
        &'a self,
        charge: &'a Charge,
    ) -> impl Iterator<Item = (usize, &'a EdgeCell, Units)> {
        let indexes = charge.limits.intersection(self.plan.quotas).indexes();
        indexes
            .filter_map(|at| Some((at, self.quota(at)?, charge.cost(self.plan.limits[at].meter))))
    }

    /// The rates among `limits`, each with its index, its pace and its cell.
    pub(crate) fn rates_among(
        &self,
        limits: LimitMask,
    ) -> impl Iterator<Item = (usize, Pace, &ShareCell)> {
        let indexes = limits.intersection(self.plan.rates).indexes();
        indexes.filter_map(
            |at| match (self.plan.limits[at].allowance, self.cells.get(at)?) {
                (Allowance::Rate(pace), LimitCell::Share(cell)) => Some((at, pace, cell)),
                _ => None,
            },
        )
    }

    /// What `charge` costs on the limit at this index, which is 0 if that limit does not apply.
    pub(crate) fn cost_on(&self, index: usize, charge: &Charge) -> Units {
        match charge.limits.has(index) {
            true => charge.cost(self.plan.limits[index].meter),
            false => 0,
        }
    }

    /// Counts usage that has happened against its rates, as far as it exceeds what was `paid` in
    /// advance. What a rate's share cannot supply becomes a debt.
    pub(crate) fn owe_rates(&self, used: &Charge, paid: &Charge) {
        for (at, pace, cell) in self.rates_among(used.limits) {
            let units = self
                .cost_on(at, used)
                .saturating_sub(self.cost_on(at, paid));
            if units > 0 {
                cell.open_balance(pace);
                cell.with_balance(|now, balance| balance.owe(now, units));
            }
        }
    }

    /// The cell of the limit at this index, if it is a quota.
    pub(crate) fn quota(&self, index: usize) -> Option<&EdgeCell> {
        match self.cells.get(index)? {
            LimitCell::Quota(cell) => Some(cell),
            LimitCell::Share(_) => None,
        }
    }

    /// True if the quota at this index cannot supply `units` more, by its estimate or its issuer's refusal.
    pub(crate) fn is_spent(&self, index: usize, now: Mono, units: Units) -> bool {
        self.quota(index).is_some_and(|cell| {
            self.plan.limits[index].unreserved(cell) < units || cell.refused(now, units).is_some()
        })
    }

    /// True if the quota at this index would cover all long requests at this edge together, if its
    /// reservations came back unused.
    pub(crate) fn covers_claims(&self, index: usize) -> bool {
        self.quota(index)
            .is_some_and(|cell| cell.covers_claims(self.plan.limits[index].admissible(cell)))
    }

    /// The rates of throttled overage that `charge` does not need, because its quota still has room.
    pub(crate) fn idle_throttles(&self, charge: &Charge) -> LimitMask {
        let is_idle = |quota| !(charge.limits.has(quota) && self.is_beyond(quota, Some(charge)));
        let idle = self.plan.throttles.iter().filter(|(at, _)| is_idle(*at));
        idle.map(|(_, rate)| *rate).collect()
    }

    /// The first quota of `charge` that is in overage. `is_taken` says whether the charge has been
    /// applied already.
    pub(crate) fn overage(&self, charge: &Charge, is_taken: bool) -> Option<usize> {
        let mut quotas = charge.limits.intersection(self.plan.overage).indexes();
        quotas.find(|at| self.is_beyond(*at, (!is_taken).then_some(charge)))
    }

    /// Estimates whether a quota's usage, with `further` added, exceeds what is included or prepaid.
    fn is_beyond(&self, index: usize, further: Option<&Charge>) -> bool {
        let limit = &self.plan.limits[index];
        let cost = further.map_or(0, |charge| charge.cost(limit.meter));
        let cell = self.quota(index);
        cell.is_some_and(|cell| limit.unreserved(cell) < limit.overage_cap.saturating_add(cost))
    }

    /// Applies `charge` to all of its limits, or changes nothing and names the limit that refused.
    ///
    /// It locks only a rate that has a debt or a credit, and allocates only for a forced charge that
    /// finds too few units. Permits that it takes must be released through [`Permits`](super::Permits).
    #[inline(always)]
    pub(crate) fn charge(
        &self,
        charge: &Charge,
        policy: ChargePolicy,
    ) -> Result<Unleased, Shortfall> {
        match policy {
            ChargePolicy::Take => {
                self.take(charge, policy)?;
                if self.has_routed_quotas {
                    self.meter_by_route(charge);
                } else {
                    for (meter, cost) in charge.costs() {
                        self.usages[meter].add(cost);
                    }
                }
            }
            ChargePolicy::Reserve => self.take(charge, policy)?,
            ChargePolicy::Force { waived } => {
                self.take(&charge.without(waived), policy)?;
                return Ok(self.drain(charge, waived));
            }
            ChargePolicy::Peek { now, local_only } => self.peek(charge, now, local_only)?,
        }
        Ok(Unleased::new())
    }

    /// Adds each cost to the usage cell of its meter and its quotas.
    #[inline(never)]
    fn meter_by_route(&self, charge: &Charge) {
        for (meter, cost) in charge.costs() {
            let kind = self.plan.usage_kind(meter, charge.limits);
            let cell = self.plan.usages.iter().position(|it| *it == kind);
            debug_assert!(cell.is_some() || cost == 0, "every route has a usage cell");
            self.usages[cell.unwrap_or(meter)].add(cost);
        }
    }

    /// Takes the cost from every limit of `charge`, or from none.
    fn take(&self, charge: &Charge, policy: ChargePolicy) -> Result<(), Shortfall> {
        let quotas = selected(&self.quotas, charge).map(|counter| Take {
            cell: &counter.cell,
            cost: charge.cost(counter.meter.into()),
        });
        // The one shortcut: quotas alone do not need the exact clock, which is slow to read.
        if policy != ChargePolicy::Reserve && charge.limits.without(self.plan.quotas).is_empty() {
            return take_all(quotas)
                .map_err(|short| self.shortfall(charge, LimitShort::Quota(short)));
        }
        if self.contacts.has_balances() {
            return self.take_with_balances(charge, policy, quotas);
        }
        self.take_cells(charge, policy, quotas, |_| 0)
    }

    /// Refuses if a rate has a debt. Otherwise spends the credits of rates before their shares.
    #[inline(never)]
    fn take_with_balances<'a>(
        &'a self,
        charge: &Charge,
        policy: ChargePolicy,
        quotas: impl Iterator<Item = Take<'a>> + Clone,
    ) -> Result<(), Shortfall> {
        let rates = || self.rates_among(charge.limits);
        for (at, _, cell) in rates() {
            let cost = self.cost_on(at, charge);
            if let Some(wait_ms) = cell.debt_wait_ms(cost).filter(|_| cost > 0) {
                return Err(Shortfall::Share(at, wait_ms));
            }
        }
        let spend = |(at, _, cell): (usize, Pace, &'a ShareCell)| {
            let cost = self.cost_on(at, charge);
            cell.if_uneven(|now, balance| (at, cell, balance.spend(now, cost), now))
        };
        let spent: SmallVec<[_; 4]> = rates().filter_map(spend).collect();
        let credited = |limit| {
            let found = spent.iter().find(|(at, ..)| *at == limit);
            found.map_or(0, |(_, _, units, _)| *units)
        };
        let taken = self.take_cells(charge, policy, quotas, credited);
        if taken.is_err() {
            for (_, cell, units, at) in spent {
                cell.with_balance(|now, balance| balance.give_back(now, units, at));
            }
        }
        taken
    }

    /// Takes from quotas, permits and rates. `credited` says how much of a rate's cost is paid.
    #[inline(always)]
    fn take_cells<'a>(
        &'a self,
        charge: &Charge,
        policy: ChargePolicy,
        quotas: impl Iterator<Item = Take<'a>> + Clone,
        credited: impl Fn(usize) -> Units,
    ) -> Result<(), Shortfall> {
        let permits = selected(&self.permits, charge).map(|counter| TakePermits {
            cell: &counter.cell,
            permits: PERMITS,
        });
        let rates = selected(&self.rates, charge).map(|counter| TakeRate {
            cell: &counter.cell,
            cost: charge.cost(counter.meter.into()) - credited(counter.limit.into()),
        });
        // Start loading the cells from memory while the clock is read.
        for counter in &self.rates {
            prefetch_index::prefetch_index(std::slice::from_ref(&*counter.cell), 0);
        }
        let (contacts, clock) = (self.contacts.table(), clock::nanos);
        let taken = if policy == ChargePolicy::Reserve {
            hold_limits::<RATES_MAX, _, _, _>(contacts, clock(), clock, quotas, permits, rates)
        } else {
            take_limits::<RATES_MAX, _, _, _>(contacts, clock(), clock, quotas, permits, rates)
        };
        taken.map_err(|short| self.shortfall(charge, short))
    }

    /// Translates a position in one of the sorted lists into an index in the plan.
    #[cold]
    fn shortfall(&self, charge: &Charge, short: LimitShort) -> Shortfall {
        match short {
            LimitShort::Quota(short) => {
                Shortfall::Quota(limit_at(&self.quotas, charge, short.index))
            }
            LimitShort::Permit { index, .. } => {
                Shortfall::Share(limit_at(&self.permits, charge, index), None)
            }
            LimitShort::Rate { index, short } => {
                let index = limit_at(&self.rates, charge, index);
                let rate = &self.plan.limits[index];
                // If a permit is missing too, report that first. Waiting for one takes longer than
                // a grant from the rate's issuer stays valid.
                let busy = selected(&self.permits, charge).find(|counter| {
                    let permits = counter.cell.read();
                    permits.cap.saturating_sub(permits.in_use) < PERMITS
                });
                match busy.filter(|_| !rate.exceeds_burst(charge.cost(rate.meter))) {
                    Some(busy) => Shortfall::Share(busy.limit.into(), None),
                    None => Shortfall::Share(index, wait_ms(short)),
                }
            }
        }
    }

    /// Uses what each waived quota has, up to its cost, and returns what was missing.
    #[cold]
    fn drain(&self, charge: &Charge, waived: LimitMask) -> Unleased {
        let quotas = self
            .charged_quotas(charge)
            .filter(|(at, ..)| waived.has(*at));
        let missing = quotas.filter_map(|(limit, cell, cost)| {
            let units = cell.hold_up_to(cost);
            cell.quota().commit(units);
            (units < cost).then(|| (limit, cost - units))
        });
        missing.collect()
    }

    #[cold]
    fn peek(&self, charge: &Charge, now: Mono, local_only: bool) -> Result<(), Shortfall> {
        // The order is that of `take`, so that both name the same limit.
        for (index, cell, cost) in self.charged_quotas(charge) {
            let may_come = || {
                self.plan.limits[index].admissible(cell) >= cost
                    && cell.can_lease(cost)
                    && cell.refused(now, cost).is_none()
            };
            if cell.quota().free() < cost && (local_only || !may_come()) {
                return Err(Shortfall::Quota(index));
            }
        }
        for (index, _, cell) in self.rates_among(charge.limits) {
            let cost = self.cost_on(index, charge);
            if self.plan.limits[index].exceeds_burst(cost) {
                return Err(Shortfall::Share(index, None));
            }
            if cell.level() >= cost {
                continue;
            }
            if local_only || cell.refused_for_ms(clock::now(), cost).is_some() {
                return Err(Shortfall::Share(index, cell.comes_in_ms(cost)));
            }
            if let wait_ms @ Some(_) = cell.expected_wait_ms(cost) {
                return Err(Shortfall::Share(index, wait_ms));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cells::share::End;
    use crate::principal::testing::{OWN, info, limited, priced, principal};
    use crate::principal::{CachedPrincipal, OpenCells, Plans};
    use std::collections::BTreeMap;
    use tollgate_core::model::account::AccountId;
    use tollgate_core::model::rate::Rate;
    use tollgate_core::model::share::Share;
    use tollgate_core::quota::lessee::LesseeCell;
    use tollgate_core::shares::sharer::{Deadline, SharerCell as _};

    const DAILY: &str = "live/acme/-/customer/daily/open";

    fn take(principal: &CachedPrincipal, cost: Units) -> Result<(), Shortfall> {
        let charge = priced(principal, cost);
        principal
            .limits
            .charge(&charge, ChargePolicy::Take)
            .map(drop)
    }

    fn metered(parts: &Parts) -> Vec<Units> {
        parts.meters.iter().map(|m| m.admitted()).collect()
    }

    fn used(parts: &Parts) -> Vec<Units> {
        parts.accounts.iter().map(|(_, cell)| cell.used()).collect()
    }

    #[test]
    fn quotas_are_charged_all_or_none() {
        let (principal, parts) = principal(&info("k1", &[(DAILY, "requests"), (OWN, "bytes")]));
        parts.accounts[0].1.deposit(5);
        assert_eq!(take(&principal, 1), Err(Shortfall::Quota(1)));
        assert_eq!(parts.accounts[0].1.free(), 5, "nothing was taken");
        parts.accounts[1].1.deposit(2);
        assert_eq!(take(&principal, 2), Ok(()));
        assert_eq!(take(&principal, 1), Err(Shortfall::Quota(1)));
        assert_eq!((used(&parts), metered(&parts)), (vec![2, 2], vec![2, 2]));
    }

    #[test]
    fn each_limit_is_charged_the_cost_of_its_own_meter() {
        let (principal, parts) = principal(&info("k1", &[(DAILY, "requests"), (OWN, "bytes")]));
        parts.accounts.iter().for_each(|(_, cell)| cell.deposit(10));
        let charge = priced(&principal, 1).map(|meter, _| [1, 7][meter]);
        let apply = |policy| principal.limits.charge(&charge, policy);
        assert_eq!(apply(ChargePolicy::Take), Ok(vec![]));
        assert_eq!((used(&parts), metered(&parts)), (vec![1, 7], vec![1, 7]));
        let (now, local_only, waived) = (Mono(0), true, LimitMask::NONE);
        let (peek, force) = (
            ChargePolicy::Peek { now, local_only },
            ChargePolicy::Force { waived },
        );
        for policy in [ChargePolicy::Take, ChargePolicy::Reserve, peek, force] {
            assert_eq!(apply(policy), Err(Shortfall::Quota(1)), "{policy:?}");
        }
        let waived = LimitMask::ALL;
        assert_eq!(apply(ChargePolicy::Force { waived }), Ok(vec![(1, 4)]));
        assert_eq!(used(&parts), [2, 10]);
    }

    #[test]
    fn a_refusal_names_the_limit_also_when_others_are_skipped() {
        let (principal, parts) = principal(&limited("rqr", "monday"));
        let take = |cost, skipped| {
            let charge = priced(&principal, cost).without(skipped);
            principal
                .limits
                .charge(&charge, ChargePolicy::Take)
                .map(drop)
        };
        let mut skipped = LimitMask::NONE;
        assert_eq!(take(1, skipped), Err(Shortfall::Quota(1)));
        parts.accounts[0].1.deposit(9);
        assert_eq!(take(1, skipped), Err(Shortfall::Share(0, None)));
        skipped.add(0);
        assert_eq!(take(1, skipped), Err(Shortfall::Share(2, None)));
        skipped.add(2);
        assert_eq!(take(4, skipped), Ok(()));
        assert_eq!(take(6, skipped), Err(Shortfall::Quota(1)));
        assert_eq!((metered(&parts), parts.accounts[0].1.free()), (vec![4], 5));
    }

    /// The shares of a principal, still open after its quotas' window has ended.
    impl OpenCells for Parts {
        fn quota(&self, _: &AccountId) -> Option<EdgeCell> {
            None
        }
        fn share(&self, account: &AccountId) -> Option<ShareCell> {
            let found = self.shares.iter().find(|(id, _)| id == account);
            found.map(|(_, cell)| cell.clone())
        }
        fn contacts(&self) -> Arc<SlotContacts> {
            self.contacts.clone()
        }
    }

    #[test]
    fn each_number_of_rates_and_quotas_is_charged_all_or_none_and_metered_once() {
        for limits in [
            "r", "rq", "rqq", "rr", "rrq", "qrr", "rrqq", "rrrq", "rrqqq",
        ] {
            for (poor, is_rolled) in (0..=limits.len()).flat_map(|at| [(at, false), (at, true)]) {
                let (mut principal, mut parts) = principal(&limited(limits, "monday"));
                if is_rolled {
                    // On the next day the rates keep their cells. Quotas and meters get new ones.
                    let caller = Plans::default().caller(&limited(limits, "tuesday"));
                    parts = Parts::gather(&caller, &parts, &[]);
                    principal = CachedPrincipal::new(caller, &parts, None);
                }
                let end = End::new(Mono(u64::MAX));
                for (limit, cell) in principal.limits.cells.iter().enumerate() {
                    let units = if limit == poor { 1 } else { 10 };
                    match cell {
                        LimitCell::Quota(cell) => cell.deposit(units),
                        LimitCell::Share(cell) => {
                            let (refill, cap) = (Rate::ZERO, 10);
                            cell.replace(Mono(0), Share { refill, cap }, units, &end);
                        }
                    }
                }
                let left = || {
                    let left = principal.limits.cells.iter().map(|cell| match cell {
                        LimitCell::Quota(cell) => cell.quota().free(),
                        LimitCell::Share(cell) => cell.level(),
                    });
                    left.collect::<Vec<_>>()
                };
                let expected = match poor == limits.len() {
                    true => (None, vec![2], vec![8; limits.len()]),
                    false => (Some(poor), vec![0], left()),
                };
                let refused = take(&principal, 2).err();
                let by = refused.map(|(Shortfall::Quota(at) | Shortfall::Share(at, _))| at);
                let case = format!("{limits}, limit {poor} is poor, rolled: {is_rolled}");
                assert_eq!((by, metered(&parts), left()), expected, "{case}");
            }
        }
    }

    #[test]
    fn keys_of_one_customer_share_its_cell_and_are_metered_separately() {
        let (first, first_parts) = principal(&info("k1", &[(DAILY, "requests")]));
        let open: BTreeMap<_, _> = first_parts.accounts.iter().cloned().collect();
        let own = "live/acme/-/key=k2/calls/open";
        let second =
            Plans::default().caller(&info("k2", &[(DAILY, "requests"), (own, "requests")]));
        let second_parts = Parts::gather(&second, &open, &[]);
        let second = CachedPrincipal::new(second, &second_parts, None);
        first_parts.accounts[0].1.deposit(3);
        second_parts.accounts[1].1.deposit(3);
        assert_eq!((take(&first, 1), take(&second, 2)), (Ok(()), Ok(())));
        assert_eq!(take(&first, 1), Err(Shortfall::Quota(0)));
        assert_eq!(take(&second, 1), Err(Shortfall::Quota(0)));
        assert_eq!([metered(&first_parts), metered(&second_parts)], [[1], [2]]);
    }

    #[test]
    fn a_changed_plan_keeps_the_cells_of_the_limits_that_remain() {
        let (before, parts) = principal(&info("k1", &[(OWN, "requests")]));
        parts.accounts[0].1.deposit(9);
        take(&before, 4).unwrap();
        let open: BTreeMap<_, _> = parts.accounts.iter().cloned().collect();
        let after = Plans::default().caller(&info("k1", &[(OWN, "requests"), (DAILY, "bytes")]));
        let next = Parts::gather(&after, &open, &[]);
        next.accounts[1].1.deposit(9);
        take(&CachedPrincipal::new(after, &next, None), 1).unwrap();
        assert_eq!((used(&next), metered(&next)), (vec![5, 1], vec![1, 1]));
    }
}
