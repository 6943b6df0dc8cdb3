//! Stores the scheduled changes of licenses, and records the event of a change of plan.

use super::CatalogWriter;
use crate::base::time::LedgerTime;
use crate::ledger::tables::events::EventKind;
use crate::model::account::Name;
use crate::model::catalog::License;
use crate::model::schedule::Schedule;
use crate::protocol::rules::Rule;

impl CatalogWriter<'_> {
    /// The schedule that a license has after the change. If it is for the period's end, it gets its time
    /// from [`Self::follow_period_ends`].
    pub(super) fn schedule_of(&self, license: &Name) -> Option<Box<Schedule>> {
        let stored = self
            .ledger
            .catalog
            .license_record(license.as_str())
            .scheduled
            .clone();
        let Some(stated) = self.schedules.get(license) else {
            return stored;
        };
        let change = (*stated)?.clone();
        let due = change.at.unwrap_or(LedgerTime::NEVER);
        let kept = stored.filter(|it| it.is_stated_by(&change));
        kept.or_else(|| Some(Box::new(Schedule { change, due })))
    }

    /// Sets the time of each change at the period's end that is new, or whose calendar has changed.
    pub(super) fn follow_period_ends(&mut self) {
        let catalog = &self.ledger.catalog;
        let mut licenses: Vec<Name> = self.schedules.keys().copied().cloned().collect();
        if !self.moved.is_empty() {
            let all = catalog
                .scheduled_changes()
                .filter_map(|(_, id)| catalog.license(id.as_str()));
            let moved = all.filter(|license| self.moved.contains(&license.customer));
            licenses.extend(moved.map(|license| license.id.clone()));
        }
        for id in &licenses {
            let mut record = self.ledger.catalog.license_record(id.as_str()).clone();
            if let Some(schedule) = &mut record.scheduled
                && schedule.change.at.is_none()
                && let Some(period) = self.ledger.period_at(id, self.time)
                && schedule.due != period.end
            {
                schedule.due = period.end;
                self.ledger.catalog.put_license_record(id, record);
            }
        }
    }

    pub(super) fn record_plan_change(&mut self, old: &License, new: &License) {
        if !self.ledger.follows(Rule::LaterEvents) {
            return;
        }
        self.ledger.record_event(EventKind::PlanChanged {
            customer: new.customer.clone(),
            license: new.id.clone(),
            plan: new.plan.clone(),
            plan_version: new.version,
            previous_plan: old.plan.clone(),
            previous_plan_version: old.version,
            effective_ms: self.time,
        });
    }
}
