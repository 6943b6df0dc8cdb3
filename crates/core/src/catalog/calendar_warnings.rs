//! Warns if a quota per customer cannot follow the billing periods of all licenses that share it.

use super::Catalog;
use super::calendars::{is_over, phase_of, shares_periods};
use crate::base::tagged::is_default;
use crate::base::time::LedgerTime;
use crate::model::account::Name;
use crate::model::calendar::StatedCalendar;
use crate::model::catalog::{LicenseStatus, Limit};
use crate::model::timeline::Phase;
use crate::protocol::admin::Item;
use crate::protocol::item::{ItemView, LicenseView};
use crate::protocol::resources::ResourceItem;
use std::collections::{BTreeMap, BTreeSet};

/// The most customers that the warnings of one change name.
const WARNINGS_MAX: usize = 20;

/// What a change states about one customer.
#[derive(Default)]
struct StatedCustomer<'a> {
    calendar: Option<&'a StatedCalendar>,
    licenses: BTreeMap<&'a Name, LicenseView<'a>>,
    /// Those of the licenses that begin a new period.
    restarted: BTreeSet<&'a Name>,
}

impl Catalog {
    /// Names the customers that these items concern, and whose licenses would share a `billing_period`
    /// quota although their calendars differ. It also warns of billed overage on a `month` quota.
    #[must_use]
    pub fn calendar_warnings(&self, items: &[Item], now: LedgerTime) -> Vec<String> {
        let mut plans = BTreeMap::new();
        let mut customers: BTreeMap<Name, StatedCustomer<'_>> = BTreeMap::new();
        for item in items {
            match item.view() {
                ItemView::Plan(plan) => {
                    plans.insert(plan.id, plan.limits);
                    for id in self.customers_moved_by(plan.id, plan.limits) {
                        customers.entry(id).or_default();
                    }
                }
                ItemView::Customer(id, calendar) => {
                    customers.entry(id.clone()).or_default().calendar = Some(calendar);
                }
                ItemView::License(license) => {
                    let customer = customers.entry(license.customer.clone()).or_default();
                    customer.licenses.insert(license.id, license);
                }
                ItemView::Resource(ResourceItem::NewPeriod(id)) => {
                    if let Some(license) = self.licenses.get(id) {
                        let customer = customers.entry(license.customer.clone()).or_default();
                        customer.restarted.insert(id);
                    }
                }
                _ => {}
            }
        }
        customers.retain(|id, stated| {
            let mut licenses = stated.licenses.values();
            self.has_calendar_records(id)
                || !stated.restarted.is_empty()
                || licenses.any(|it| !is_default(it.calendar) || it.terms.billing_anchor.is_some())
        });
        let warnings = customers.iter().filter_map(|(id, stated)| {
            let mut sharing = self.sharing(id, stated, &plans, now).into_iter();
            let first = sharing.next()?;
            let other = sharing.find(|it| !it.1.agrees_with(&first.1))?;
            let [first, other] = [first, other].map(|(license, it)| {
                let day = u8::from(it.calendar.billing_day);
                match it.anchor {
                    Some(anchor) => format!("{license} (billing anchor {anchor})"),
                    None => format!("{license} (billing day {day}, {})", it.time_zone),
                }
            });
            Some(format!(
                "customer {id}: the licenses {first} and {other} have different billing periods, but \
                 a billing_period quota per customer can follow only one of them. Give them the same \
                 calendar, or set per = \"license\""
            ))
        });
        let warnings = warnings.take(WARNINGS_MAX);
        warnings.chain(self.month_warnings(items, now)).collect()
    }

    /// The calendar of each license that would have a `billing_period` quota per customer after a change.
    fn sharing(
        &self,
        customer: &Name,
        stated: &StatedCustomer<'_>,
        plans: &BTreeMap<&Name, &[Limit]>,
        now: LedgerTime,
    ) -> BTreeMap<Name, Phase> {
        let standard = StatedCalendar::default();
        let stored = self.customers.get(customer).map(|it| &it.calendar);
        let inherited = stated.calendar.or(stored).unwrap_or(&standard);
        let shares = |plan: &Name, version: Option<u32>| {
            let stored = self.plan_of(plan, version).map(|it| &it.limits[..]);
            let new = plans
                .get(plan)
                .filter(|_| version.is_none() || stored.is_none());
            new.copied().or(stored).is_some_and(shares_periods)
        };
        let kept = (self.licenses_of(customer))
            .filter(|it| !stated.licenses.contains_key(&it.id))
            .filter(|it| !self.is_over(it, now) && shares(&it.plan, it.version));
        let written = stated.licenses.values().filter(|it| {
            let stored = self.licenses.get(it.id).map(|it| it.status);
            let status = it.status.or(stored).unwrap_or(LicenseStatus::Active);
            !is_over(status, it.terms.expires, now) && shares(it.plan, it.version)
        });
        (kept.map(|it| (&it.id, &it.calendar, self.license_terms(it.id.as_str()))))
            .chain(written.map(|it| (it.id, it.calendar, it.terms)))
            .map(|(id, own, terms)| {
                let begun = stated.restarted.contains(id).then(|| now.whole_second());
                let anchor = terms.billing_anchor.or(begun);
                (id.clone(), phase_of(own, inherited).anchored(anchor))
            })
            .collect()
    }
}
