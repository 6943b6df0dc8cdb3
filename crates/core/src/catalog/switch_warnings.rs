//! Finds changes of plan that will probably not have the effect that their author expects.

use super::Catalog;
use crate::base::time::LedgerTime;
use crate::model::account::Name;
use crate::model::catalog::{Allowance, Limit};
use crate::model::terms::{Amount, LicenseTerms, Seats};
use crate::protocol::admin::Item;
use crate::protocol::item::{ItemView, PlanView};
use crate::protocol::resources::ResourceItem;
use crate::protocol::rules::Rule;
use std::collections::BTreeMap;

/// The most warnings about one change. An edit of a plan can concern very many licenses.
const WARNINGS_MAX: usize = 20;

impl Catalog {
    /// Warns of each override that would give less than a license's new plan, and of a scheduled change
    /// that would replace that plan. `earlier` are the items that will have been written before.
    #[must_use]
    pub fn switch_warnings(
        &self,
        earlier: &[Item],
        items: &[Item],
        now: LedgerTime,
    ) -> Vec<String> {
        let (mut plans, mut licenses, mut schedules) =
            (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        let (mut edits_plan, conversions) = (false, self.conversions(items));
        for (at, item) in earlier.iter().chain(items).enumerate() {
            match item.view() {
                ItemView::Plan(it) => {
                    let stored = self.plan_view(it.id, None);
                    edits_plan |= at >= earlier.len()
                        && stored
                            .is_some_and(|old| (old.limits, old.terms) != (it.limits, it.terms));
                    plans.insert(it.id, it);
                }
                ItemView::License(it) => {
                    licenses.insert(it.id, (it.plan, it.version, it.terms));
                }
                ItemView::Resource(ResourceItem::Schedule { license, change }) => {
                    schedules.insert(license, change.as_ref());
                }
                _ => {}
            }
        }
        if edits_plan {
            for (id, record) in self.licensing.licenses.iter() {
                if (record.terms.seats.is_some() || !record.terms.overrides.is_empty())
                    && let Some(it) = self
                        .licenses
                        .get(id)
                        .filter(|it| plans.contains_key(&it.plan))
                {
                    licenses
                        .entry(id)
                        .or_insert((&it.plan, it.version, &record.terms));
                }
            }
        }
        let plan_after = |id: &Name, version: Option<u32>| {
            let stated = plans.get(id).copied().filter(|_| version.is_none());
            stated.or_else(|| self.plan_view(id, version))
        };
        let mut warnings = Vec::new();
        for (id, (plan, version, terms)) in licenses {
            let Some(old) = self.licenses.get(id) else {
                continue;
            };
            let (record, switches) = (
                self.license_record(id.as_str()),
                (&old.plan, old.version) != (plan, version),
            );
            // The overrides that a better plan ends need no warning.
            let kept = |new: Option<PlanView<'_>>| {
                let mut terms = terms.clone();
                if let Some((old, new)) = self.plan_view(&old.plan, old.version).zip(new)
                    && Rule::OutgrownOverrides.applies_at(self.cluster_version)
                {
                    let ended = record.outgrown_by(old.limits, new.limits);
                    terms
                        .overrides
                        .retain(|name, it| ended.get(name) != Some(it));
                }
                terms
            };
            let after = plan_after(plan, version);
            let mut found = match switches {
                true => lower_amounts(&kept(after), after, now),
                false => lower_amounts(terms, after, now),
            };
            if !switches && !conversions.contains_key(id) {
                let known = lower_amounts(terms, self.plan_view(plan, version), now);
                found.retain(|warning| !known.contains(warning));
            }
            if let Some(Some(change)) = schedules.get(id)
                && let Some(plan) = &change.plan
            {
                // Seats that are stated together with the plan are meant.
                let seats = change
                    .seats_after(terms.seats)
                    .filter(|_| change.seats.is_none());
                let terms = LicenseTerms {
                    seats,
                    ..kept(plan_after(plan, change.version))
                };
                found.extend(lower_amounts(
                    &terms,
                    plan_after(plan, change.version),
                    change.at.unwrap_or(now),
                ));
            }
            if let Some(schedule) = &record.scheduled
                && let Some(plan) = &schedule.change.plan
                && switches
                && !schedules.contains_key(id)
            {
                found.push(format!(
                    "it is still scheduled to move to plan {plan} at {}. Cancel that change if it no \
                     longer applies", schedule.due));
            }
            if let Some(Some(expires)) = conversions.get(id) {
                found.push(format!(
                    "it still expires at {expires}. Remove `expires` if it is to go on"
                ));
            }
            warnings.extend(found.iter().map(|text| format!("license[{id}]: {text}")));
        }
        bounded(warnings)
    }

    fn plan_view(&self, id: &Name, version: Option<u32>) -> Option<PlanView<'_>> {
        let plan = self.plan_of(id, version)?;
        Some(PlanView {
            id: &plan.id,
            limits: &plan.limits,
            terms: self.plan_terms(plan),
        })
    }
}

pub(super) fn bounded(mut warnings: Vec<String>) -> Vec<String> {
    let more = warnings.len().saturating_sub(WARNINGS_MAX);
    warnings.truncate(WARNINGS_MAX);
    warnings.extend((more > 0).then(|| format!("and {more} more about other licenses")));
    warnings
}

/// Describes each of a license's own amounts that is in force at `time` and is below the plan's.
fn lower_amounts(
    terms: &LicenseTerms,
    plan: Option<PlanView<'_>>,
    time: LedgerTime,
) -> Vec<String> {
    let Some(plan) = plan else {
        return Vec::new();
    };
    let is_lower = |limit: &&Limit| {
        let own = terms.overrides.get(&limit.name);
        let own = own.filter(|it| it.until.is_none_or(|until| time < until));
        own.is_some_and(|own| match (own.amount, limit.allowance) {
            (Amount::Quota(own), Allowance::Quota(quota)) => own < quota.units,
            (Amount::Rate(own), Allowance::Rate(pace)) => {
                own.rate < pace.rate || own.burst < pace.burst
            }
            (Amount::Permits(own), Allowance::Permits(permits)) => own < permits,
            _ => false,
        })
    };
    let overrides = plan
        .limits
        .iter()
        .filter(is_lower)
        .map(|limit| format!("override of {}", limit.name));
    let seats = terms
        .seats
        .zip(plan.terms.seats)
        .filter(|(own, Seats { count, .. })| own < count);
    let lower = overrides.chain(seats.map(|_| "own number of seats".to_owned()));
    let id = plan.id;
    lower
        .map(|what| {
            format!("its {what} gives less than plan {id}. Remove it to give the plan's amount")
        })
        .collect()
}
