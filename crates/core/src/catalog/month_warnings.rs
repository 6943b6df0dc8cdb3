//! Warns of billed overage on a `month` quota, if a license's statements do not follow the months.
//!
//! Such a statement has usage from two windows. It can bill overage although the customer has used less
//! in the period than the plan includes.

use super::Catalog;
use super::calendars::{is_over, phase_of};
use crate::base::time::LedgerTime;
use crate::model::account::Name;
use crate::model::calendar::{BillingDay, StatedCalendar};
use crate::model::catalog::{License, LicenseStatus, Limit, Overage};
use crate::model::window::Window;
use crate::protocol::admin::Item;
use crate::protocol::item::{ItemView, LicenseView};
use crate::protocol::resources::ResourceItem;
use std::collections::{BTreeMap, BTreeSet};

/// The first `month` quota with billed overage among some limits.
fn billed_month(limits: &[Limit]) -> Option<&Name> {
    let is_billed = |limit: &&Limit| {
        let quota = limit.allowance.quota();
        quota.is_some_and(|it| (it.window, it.overage) == (Window::Month, Overage::Bill))
    };
    limits.iter().find(is_billed).map(|limit| &limit.name)
}

impl Catalog {
    /// Gives one warning for each plan with such a quota, and names one of the licenses concerned.
    pub(super) fn month_warnings(&self, items: &[Item], now: LedgerTime) -> Vec<String> {
        let (mut plans, mut customers) = (BTreeMap::new(), BTreeMap::new());
        let (mut stated, mut restarted) = (BTreeMap::new(), BTreeSet::new());
        for item in items {
            match item.view() {
                ItemView::Plan(it) => _ = plans.insert(it.id, it.limits),
                ItemView::Customer(id, calendar) => _ = customers.insert(id, calendar),
                ItemView::License(it) => _ = stated.insert(it.id, it),
                ItemView::Resource(ResourceItem::NewPeriod(id)) => _ = restarted.insert(id),
                _ => {}
            }
        }
        let billing = plans.iter().filter(|(_, it)| billed_month(it).is_some());
        let on_plans = billing.flat_map(|(plan, _)| self.index.customers_on(plan));
        let stored = (customers.keys().copied().chain(on_plans))
            .flat_map(|customer| self.licenses_of(customer))
            .filter(|it| !stated.contains_key(&it.id))
            .map(|it| self.view_of(it));

        let (mut warnings, standard) = (BTreeMap::new(), StatedCalendar::default());
        for license in stated.values().copied().chain(stored) {
            let new = plans
                .get(license.plan)
                .filter(|_| license.version.is_none());
            let known = || Some(&self.plan_of(license.plan, license.version)?.limits[..]);
            let Some(quota) = new.copied().or_else(known).and_then(billed_month) else {
                continue;
            };
            let known = self.customers.get(license.customer).map(|it| &it.calendar);
            let inherited = customers.get(license.customer).copied().or(known);
            let phase = phase_of(license.calendar, inherited.unwrap_or(&standard));
            let follows_months = phase.calendar.billing_day == BillingDay::FIRST
                && license.terms.billing_anchor.is_none()
                && !restarted.contains(license.id);
            let status = license.status.unwrap_or(LicenseStatus::Active);
            if !follows_months && !is_over(status, license.terms.expires, now) {
                warnings.entry(license.plan).or_insert_with(|| {
                    format!(
                        "plan[{}]: the quota {quota} bills overage by the calendar month, but the \
                         statements of license {} begin on another day. A statement can then bill \
                         overage within the plan's allowance. Set window = \"billing_period\"",
                        license.plan, license.id
                    )
                });
            }
        }
        warnings.into_values().collect()
    }

    fn view_of<'a>(&'a self, license: &'a License) -> LicenseView<'a> {
        LicenseView {
            id: &license.id,
            customer: &license.customer,
            plan: &license.plan,
            version: license.version,
            status: Some(license.status),
            calendar: &license.calendar,
            on_switch: None,
            terms: self.license_terms(license.id.as_str()),
        }
    }
}
