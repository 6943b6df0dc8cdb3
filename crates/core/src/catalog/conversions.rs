//! Recognizes the changes with which a customer starts to pay: the end of a trial, and a new period.

use super::Catalog;
use super::calendars::CalendarOwner;
use crate::base::time::LedgerTime;
use crate::model::account::Name;
use crate::model::catalog::LicenseStatus;
use crate::protocol::admin::Item;
use crate::protocol::item::{ItemView, LicenseView};
use crate::protocol::resources::ResourceItem;
use std::collections::{BTreeMap, BTreeSet};

fn restarted(item: &Item) -> Option<&Name> {
    match item.view() {
        ItemView::Resource(ResourceItem::NewPeriod(id)) => Some(id),
        _ => None,
    }
}

/// The licenses that are to expire with their running period.
pub(super) fn expiring(items: &[Item]) -> BTreeSet<&Name> {
    let ids = items.iter().filter_map(|item| match item.view() {
        ItemView::Resource(ResourceItem::ExpireAtPeriodEnd(id)) => Some(id),
        _ => None,
    });
    ids.collect()
}

fn licenses(items: &[Item]) -> impl Iterator<Item = LicenseView<'_>> {
    items.iter().filter_map(|item| match item.view() {
        ItemView::License(it) => Some(it),
        _ => None,
    })
}

impl Catalog {
    /// The licenses that leave a trial or begin a new period, each with the expiry that it keeps from before.
    pub(super) fn conversions<'a>(
        &self,
        items: &'a [Item],
    ) -> BTreeMap<&'a Name, Option<LedgerTime>> {
        let restarted: BTreeSet<_> = items.iter().filter_map(restarted).collect();
        let converts = |stated: &LicenseView<'_>| {
            let change = (
                self.licenses.get(stated.id).map(|it| it.status),
                stated.status,
            );
            change == (Some(LicenseStatus::Trialing), Some(LicenseStatus::Active))
                || restarted.contains(stated.id)
        };
        let with_expiry = |stated: LicenseView<'a>| {
            let before = self.license_terms(stated.id.as_str()).expires;
            (
                stated.id,
                before.filter(|at| stated.terms.expires == Some(*at)),
            )
        };
        licenses(items).filter(converts).map(with_expiry).collect()
    }

    /// Removes a request for a new period if the license already runs on the stated plan, status and anchor.
    /// A billing system that repeats a message then gives no second quota.
    pub fn drop_repeated_new_periods(&self, items: &mut Vec<Item>, now: LedgerTime) {
        let is_in_force = |stated: &LicenseView<'_>| {
            self.licenses.get(stated.id).is_some_and(|stored| {
                let running = self.timeline(CalendarOwner::License(stored)).at(now).anchor;
                (&stored.plan, Some(stored.status)) == (stated.plan, stated.status)
                    && running.is_some()
                    && running == stated.terms.billing_anchor
            })
        };
        let repeated: BTreeSet<Name> = licenses(items)
            .filter(is_in_force)
            .map(|it| it.id.clone())
            .collect();
        items.retain(|item| restarted(item).is_none_or(|id| !repeated.contains(id)));
    }
}
