//! Validates what a license's entry says about the beginning and the end of its period, and its
//! scheduled change.

use super::Check;
use super::value::shown;
use crate::base::tagged::is_default;
use crate::base::time::LedgerTime;
use crate::catalog::file::field::Field;
use crate::catalog::file::{LicenseEntry, ScheduledEntry};
use crate::model::problem::Problem;
use crate::model::schedule::{PERIOD_END, ScheduledChange};
use crate::protocol::admin::Item;
use crate::protocol::item::ItemView;
use crate::protocol::resources::ResourceItem;

/// True if a field names the end of the running billing period.
pub(super) fn is_period_end(field: &Field) -> bool {
    matches!(field, Field::Text(text) if text == PERIOD_END)
}

impl Check {
    /// The items that accompany that of a license, if its entry begins a period or expires with one.
    pub(super) fn period_items(
        &mut self,
        path: &str,
        entry: &LicenseEntry,
        license: Option<&Item>,
    ) -> Vec<Item> {
        let begins = self.flag(format!("{path}.new_period"), entry.new_period.as_ref());
        let Some(ItemView::License(license)) = license.map(Item::view) else {
            return Vec::new();
        };
        let ends = entry.expires.as_ref().is_some_and(is_period_end);
        let items = [
            begins.then(|| ResourceItem::NewPeriod(license.id.clone())),
            ends.then(|| ResourceItem::ExpireAtPeriodEnd(license.id.clone())),
        ];
        items.into_iter().flatten().map(Item::from).collect()
    }

    /// The item that accompanies that of a license, if its entry has `scheduled`.
    pub(super) fn schedule(
        &mut self,
        path: &str,
        entry: &LicenseEntry,
        license: Option<&Item>,
    ) -> Option<Item> {
        let (path, entry) = (format!("{path}.scheduled"), entry.scheduled.as_ref()?);
        let change = (!is_default(entry)).then(|| self.scheduled_change(&path, entry));
        let ItemView::License(license) = license?.view() else {
            return None;
        };
        let license = license.id.clone();
        Some(ResourceItem::Schedule { license, change }.into())
    }

    fn scheduled_change(&mut self, path: &str, entry: &ScheduledEntry) -> ScheduledChange {
        let at = |word: &str| format!("{path}.{word}");
        let (plan, version) = (entry.plan.as_ref(), entry.plan_version.as_ref());
        let change = ScheduledChange {
            at: self.scheduled_time(at("at"), entry.at.as_ref()),
            plan: plan.and_then(|plan| self.name(at("plan"), Some(plan))),
            version: version.and_then(|version| self.version(at("plan_version"), version)),
            on_switch: self.on_switch(path, entry.on_switch.as_ref()),
            seats: self.seat_count(path, entry.seats.as_ref()),
            unset_seats: self.flag(at("unset_seats"), entry.unset_seats.as_ref()),
        };
        if plan.is_none() {
            let help = "it applies only to a new plan: state the plan too, or remove it";
            self.refuse(at("plan_version"), version, "nothing", help);
            self.refuse(at("on_switch"), entry.on_switch.as_ref(), "nothing", help);
        }
        if change.unset_seats {
            let help = "either set the seats or unset them";
            self.refuse(at("seats"), entry.seats.as_ref(), "nothing", help);
        } else if plan.is_none() && entry.seats.is_none() {
            let help = "state what changes at that time";
            self.problems
                .add(Problem::new(path, "no change", "a plan or seats", help));
        }
        change
    }

    fn scheduled_time(&mut self, path: String, field: Option<&Field>) -> Option<LedgerTime> {
        if field.is_some_and(is_period_end) {
            return None;
        }
        let time = Self::default().time(String::new(), field);
        if time.is_none() {
            self.problems.add(Problem::new(
                path,
                shown(field),
                "period-end, a date such as 2027-12-31, or a time such as 2027-12-31T18:00:00Z",
                "say in one of these forms when the change takes effect",
            ));
        }
        time
    }
}
