//! [`Callers`]: adds callers to the cache, keeps them current, and removes them again.
//!
//! A caller comes from a node's answer to a lookup (`lookups.rs`), from its compact form after a
//! time without use (`idle.rs`), or from its credential if it is a user or an address
//! (`subjects.rs`). It gets new accounts when a window ends (`windows.rs`).

mod counters;
mod guesses;
mod idle;
mod lookups;
mod registry;
mod resolve;
mod subjects;
#[cfg(test)]
mod testing;
mod windows;

pub(super) use registry::Registry;
pub(crate) use resolve::Asker;

use super::catalog::CatalogView;
use super::interface::Replies;
use super::leases::Leases;
use super::links::Links;
use super::rates::Rates;
use super::reports::Reports;
use super::{DriverReply, Output, Wake};
use crate::api::status::TrafficCounts;
use crate::base::planted;
use crate::cache::touched::Group;
use crate::cache::{DENIALS_MAX, Denial, PRINCIPALS_MAX, PrincipalCache};
use crate::principal::credential::Hash;
use crate::principal::{CachedPrincipal, Caller, CompiledPlan, Parts, Plans, Usage};
use guesses::HeldLookups;
use idle::IdleCache;
use registry::Origin;
use resolve::Resolves;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use tollgate_core::base::frequent::Frequent;
use tollgate_core::base::ids::Units;
use tollgate_core::base::time::Mono;
use tollgate_core::model::account::Name;
use tollgate_core::quota::lessee::LesseeCell as _;

/// The time, and the other parts of the driver that callers need.
pub(super) struct Context<'a> {
    pub(super) now: Mono,
    pub(super) leases: &'a mut Leases,
    pub(super) rates: &'a mut Rates,
    pub(super) links: &'a mut Links,
    pub(super) catalog: &'a CatalogView,
    pub(super) reports: &'a Reports,
}

/// The active, idle and denied callers, and the lookups of unknown ones.
pub(super) struct Callers {
    cache: Arc<PrincipalCache>,
    registry: Registry,
    plans: Plans,
    idle: IdleCache,
    /// The denied credentials in the cache, oldest first.
    denials: VecDeque<Hash>,
    resolves: Resolves,
    held: HeldLookups,
    /// Counts the checks of visitors.
    frequent: Frequent,
    replies: Replies,
}

impl Callers {
    pub(super) fn new(cache: Arc<PrincipalCache>) -> Self {
        Self {
            cache,
            registry: Registry::default(),
            plans: Plans::default(),
            idle: IdleCache::default(),
            denials: VecDeque::new(),
            resolves: Resolves::default(),
            held: HeldLookups::default(),
            frequent: Frequent::default(),
            replies: Replies::default(),
        }
    }

    /// Forgets every caller and every lookup.
    pub(super) fn clear(&mut self) {
        self.registry.hashes().for_each(|it| self.cache.forget(it));
        (self.denials.iter()).for_each(|it| self.cache.forget_denial(*it));
        self.cache.set_admits_when_stale(false);
        *self = Self {
            held: std::mem::take(&mut self.held),
            ..Self::new(self.cache.clone())
        };
    }

    /// Adds a caller to the cache without asking a node, reusing the cells that are open.
    fn set_up(&mut self, cx: &mut Context<'_>, hash: Hash, caller: Arc<Caller>, origin: Origin) {
        let former = self.registry.meters(hash, &caller);
        let parts = Parts::gather(
            &caller,
            &cx.rates.open_cells(cx.leases.lessee(), &caller),
            &former,
        );
        for account in &parts.accounts {
            cx.leases.open(cx.now, account, None);
        }
        self.install(cx, hash, caller, origin, parts);
    }

    /// Adds a caller to the cache with these cells.
    fn install(
        &mut self,
        cx: &mut Context<'_>,
        hash: Hash,
        caller: Arc<Caller>,
        origin: Origin,
        parts: Parts,
    ) {
        planted!(journal_resume_with_the_old_lease_book, {
            for (account, cell) in parts.accounts.iter().filter(|(_, it)| it.used() == 0) {
                cell.deposit(cx.reports.unsettled(account, None));
            }
        });
        cx.rates.open(cx.now, &parts.shares);
        let principal = CachedPrincipal::new(caller.clone(), &parts, None);
        let ends_at = principal.ends_at;
        // Update the cache first, so that no later check can find the usage cells that are retired.
        self.cache.admit(hash, principal);
        self.registry
            .put(cx.now, hash, caller, origin, parts.meters);
        self.schedule_windows(hash, ends_at);
    }

    /// Evicts callers until the cache has room for `hash`.
    fn make_room(&mut self, cx: &mut Context<'_>, hash: Hash) {
        if self.registry.presented(hash).is_some() {
            return;
        }
        while self.registry.len() >= PRINCIPALS_MAX {
            let Some(hash) = self.registry.give_way(cx.now) else {
                return;
            };
            self.deactivate(cx, hash);
        }
    }

    /// Requests `cost` units of the quotas that every request of this caller needs.
    fn want_all(&mut self, cx: &mut Context<'_>, hash: Hash, cost: Units, wake: Option<Wake>) {
        match self.registry.caller(hash) {
            Some((caller, _)) => (cx.leases).want(cx.now, caller.prefetched(cost), wake, cx.links),
            // The credential was removed in the meantime, which the check will find out.
            None => self.replies.push(wake, DriverReply::LookAgain),
        }
    }

    /// Removes a principal from the cache.
    pub(super) fn forget(&mut self, hash: Hash) {
        self.cache.forget(hash);
        self.registry.remove(hash);
    }

    /// Refuses a credential until the catalog is newer than the denial. If there are too many denials,
    /// the oldest is evicted.
    fn deny(&mut self, hash: Hash, denial: Denial) {
        if self.denials.len() >= DENIALS_MAX
            && let Some(oldest) = self.denials.pop_front()
        {
            self.cache.forget_denial(oldest);
        }
        self.denials.push_back(hash);
        self.cache.deny(hash, denial);
        self.registry.remove(hash);
    }

    /// Looks up the callers of these customers again, or of all customers for `None`.
    pub(super) fn refresh(&mut self, customers: Option<&[Name]>) {
        self.resolves.refresh(self.registry.of_customers(customers));
        self.idle.note_changes(customers);
    }

    /// True while some caller has not been updated since its customer changed.
    pub(super) fn is_refreshing(&self) -> bool {
        self.resolves.refreshes() > 0 || self.registry.is_following()
    }

    /// Removes the callers that have not been used for a while. It does nothing during an outage, so
    /// that as many as possible can continue.
    pub(super) fn remove_idle(&mut self, cx: &mut Context<'_>) {
        if self.cache.is_ready(cx.now) {
            self.forget_idle_subjects(cx);
            self.deactivate_idle(cx);
        }
    }

    /// Frees the principals that were removed from the cache, and after a full pass their plans too.
    pub(super) fn sweep(&mut self, was_full: bool) {
        self.cache.sweep();
        if was_full {
            self.plans.sweep();
        }
    }

    /// Passes the usage since the last call to `add`, of some groups of principals or of all.
    pub(super) fn collect(
        &mut self,
        now: Mono,
        groups: Option<&BTreeSet<Group>>,
        add: impl FnMut(&Caller, &Usage),
    ) {
        let counts = &self.cache.counts;
        match groups {
            Some(groups) => {
                let ranges = groups.iter().map(|group| group.hashes());
                self.registry.collect_of(ranges, now, counts, add);
            }
            None => self.registry.collect(now, counts, add),
        }
    }

    /// See [`Registry::take_changed`].
    pub(super) fn take_changed(&mut self) -> Vec<(Hash, Arc<Caller>)> {
        self.registry.take_changed()
    }

    /// True if some active or idle caller is admitted although the cache is stale.
    pub(super) fn any_fails_open(&self) -> bool {
        let mut idle = self.idle.templates();
        (self.registry.callers()).any(|caller| caller.plan.continues_offline(false))
            || idle.any(|(info, terms)| CompiledPlan::of(info, terms).continues_offline(false))
    }

    pub(super) fn registry(&self) -> &Registry {
        &self.registry
    }

    pub(super) fn idle_count(&self) -> usize {
        self.idle.len()
    }

    /// True if there is no active and no idle caller.
    pub(super) fn is_empty(&self) -> bool {
        self.registry.len() == 0 && self.idle.len() == 0
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.resolves.is_empty() || !self.held.is_empty() || self.registry.is_following()
    }

    pub(super) fn add_counts(&self, counts: &mut TrafficCounts) {
        counts.resolves += self.resolves.sent;
    }

    pub(super) fn poll_reply(&mut self) -> Option<Output> {
        self.replies.poll()
    }
}
