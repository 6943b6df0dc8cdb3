//! Works out those terms of a license that depend on the moment of the change: the anchor of a new period,
//! an expiry at the period's end, and the overrides that a better plan ends.

use super::{CatalogWriter, switches};
use crate::model::account::Name;
use crate::model::catalog::License;
use crate::model::terms::{LicenseTerms, Override};
use crate::planted::planted;
use crate::protocol::admin::Item;
use crate::protocol::item::ItemView;
use crate::protocol::resources::ResourceItem;
use crate::protocol::rules::Rule;
use std::collections::{BTreeMap, BTreeSet};

/// What a change asks for beside the records that it states.
#[derive(Default)]
pub(super) struct Intents<'a> {
    /// The licenses that begin a new period, and have not been written yet.
    pub(super) restarted: BTreeSet<&'a Name>,
    /// The licenses that expire when their period ends.
    expiring: BTreeSet<&'a Name>,
    /// True if the change is a request for single resources, and not a file.
    is_request: bool,
    /// True if the change begins a new period.
    has_begun_period: bool,
}

impl<'a> Intents<'a> {
    pub(super) fn of(items: &'a [Item]) -> Self {
        let mut intents = Self::default();
        for item in items {
            match item.view() {
                ItemView::Resource(ResourceItem::NewPeriod(id)) => _ = intents.restarted.insert(id),
                ItemView::Resource(ResourceItem::ExpireAtPeriodEnd(id)) => {
                    intents.expiring.insert(id);
                }
                ItemView::Resource(ResourceItem::Guard(_)) => intents.is_request = true,
                _ => {}
            }
        }
        intents.has_begun_period = !intents.restarted.is_empty();
        intents
    }
}

/// The terms that a license gets, and the overrides that it has outgrown.
pub(super) struct StoredTerms {
    pub(super) terms: LicenseTerms,
    pub(super) outgrown: BTreeMap<Name, Override>,
}

impl CatalogWriter<'_> {
    /// The terms to store for a license that becomes `new`, and for which the change states `stated`.
    pub(super) fn terms_to_store(
        &self,
        old: Option<&License>,
        new: &License,
        stated: &LicenseTerms,
    ) -> StoredTerms {
        let record = self.ledger.catalog.license_record(new.id.as_str());
        let mut terms = stated.clone();
        if self.intents.restarted.contains(&new.id) {
            terms.billing_anchor.get_or_insert(self.time.whole_second());
        }
        if self.intents.expiring.contains(&new.id) {
            // The period's end is known only once the calendars have been updated.
            terms.expires = record.terms.expires;
        }
        let switched = old.filter(|old| switches(old, &new.plan, new.version));
        let mut outgrown = match switched {
            Some(old) => self.outgrown(old, new),
            None => record.outgrown.clone(),
        };
        // A request states an ended override only if somebody wants it back.
        if switched.is_some() || !self.intents.is_request {
            (terms.overrides).retain(|name, it| outgrown.get(name) != Some(it));
        }
        outgrown.retain(|name, _| !terms.overrides.contains_key(name));
        StoredTerms { terms, outgrown }
    }

    /// The overrides that a switch of plans ends.
    fn outgrown(&self, old: &License, new: &License) -> BTreeMap<Name, Override> {
        planted!(outgrown_override_stays, {
            return BTreeMap::new();
        });
        let catalog = &self.ledger.catalog;
        // The same file may have given the old plan a new version, which the license never had.
        let version = old.version.or_else(|| self.plans.get(&old.plan).copied());
        let plans =
            (catalog.plan_of(&old.plan, version)).zip(catalog.plan_of(&new.plan, new.version));
        let record = catalog.license_record(new.id.as_str());
        plans
            .filter(|_| self.ledger.follows(Rule::OutgrownOverrides))
            .map(|(old, new)| record.outgrown_by(&old.limits, &new.limits))
            .unwrap_or_default()
    }

    /// Lets licenses expire with their running periods. One that has expired already stays expired unless
    /// it begins a new period, so that applying the same file a month later does not revive it.
    pub(super) fn expire_at_period_ends(&mut self) {
        for id in std::mem::take(&mut self.intents.expiring) {
            let catalog = &self.ledger.catalog;
            let mut record = catalog.license_record(id.as_str()).clone();
            let (license, period) = (
                catalog.license(id.as_str()),
                self.ledger.period_at(id, self.time),
            );
            if let Some((license, period)) = license.cloned().zip(period)
                && (self.intents.has_begun_period
                    || record.terms.expires.is_none_or(|at| self.time < at))
            {
                record.terms.expires = Some(period.end);
                let (terms, outgrown) = (record.terms, record.outgrown);
                self.license(
                    Some(&license),
                    license.clone(),
                    StoredTerms { terms, outgrown },
                );
                self.ledger.review_calendars(&license.customer);
            }
        }
    }
}
