//! `tollgate license`: creates, shows, lists and updates licenses.

use super::{ResourceView, create, get, given, list, or_dash, update};
use crate::cli::args;
use crate::cli::output::{Failure, OutputFormat, number};
use serde_json::json;
use tollgate_api::catalog::{
    Amount, License, LicensePatch, NewLicense, ScheduledChange, ScheduledEntry,
};
use tollgate_core::base::time::LedgerTime;

/// Runs the command.
///
/// # Errors
/// Fails with the node's error message.
pub async fn run(format: OutputFormat, command: &args::LicenseCommand) -> Result<(), Failure> {
    match command {
        args::LicenseCommand::Create {
            customer,
            plan,
            fields,
            target,
        } => {
            let fields = fields.clone();
            let request = NewLicense {
                id: target.id.clone(),
                customer: customer.clone(),
                plan: plan.clone(),
                plan_version: fields.plan_version,
                status: fields.status,
                time_zone: fields.time_zone,
                billing_day: fields.billing_day,
                billing_anchor: fields.billing_anchor,
                new_period: None,
                on_switch: None,
                expires: fields.expires,
                past_due_grace: fields.past_due_grace,
                seats: fields.seats,
                scheduled: None,
                overrides: given(fields.overrides),
                reason: Some(target.change.reason.clone()),
            };
            create::<License>(format, target, &request).await
        }
        args::LicenseCommand::Get(target) => get::<License>(format, target).await,
        args::LicenseCommand::List { customer, admin } => {
            list::<License>(format, admin, &[("customer", customer.as_deref())]).await
        }
        args::LicenseCommand::Update {
            at: at @ Some(_),
            plan,
            on_switch,
            fields,
            unset,
            target,
            cancel_scheduled: _,
            new_period: _,
        } => {
            if let Some(field) = unset.iter().find(|field| *field != "seats") {
                return Err(Failure::usage(format!(
                    "--unset {field} cannot be scheduled. --at applies only to the plan and the seats"
                )));
            }
            let scheduled = ScheduledEntry {
                at: at.clone(),
                plan: plan.clone(),
                plan_version: fields.plan_version,
                on_switch: on_switch.clone(),
                seats: fields.seats,
                unset_seats: (!unset.is_empty()).then_some(true),
            };
            let patch = LicensePatch {
                scheduled: Some(Some(scheduled)),
                reason: Some(target.change.reason.clone()),
                ..LicensePatch::default()
            };
            update::<License>(format, target, &patch, &[]).await
        }
        args::LicenseCommand::Update {
            at: None,
            cancel_scheduled,
            new_period,
            plan,
            on_switch,
            fields,
            unset,
            target,
        } => {
            let fields = fields.clone();
            let patch = LicensePatch {
                plan: plan.clone(),
                plan_version: fields.plan_version.map(Some),
                status: fields.status.map(Some),
                time_zone: fields.time_zone.map(Some),
                billing_day: fields.billing_day.map(Some),
                billing_anchor: fields.billing_anchor.map(Some),
                new_period: new_period.then_some(Some(true)),
                on_switch: on_switch.clone().map(Some),
                expires: fields.expires.map(Some),
                past_due_grace: fields.past_due_grace.map(Some),
                seats: fields.seats.map(Some),
                scheduled: cancel_scheduled.then_some(None),
                overrides: given(fields.overrides).map(Some),
                reason: Some(target.change.reason.clone()),
            };
            update::<License>(format, target, &patch, unset).await
        }
    }
}

impl ResourceView for License {
    const COLLECTION: &str = "licenses";
    const COLUMNS: &[&str] = &["license", "customer", "plan", "status", "expires"];

    fn row(&self) -> Vec<String> {
        let pinned = self.version.map(|version| format!("@{version}"));
        vec![
            self.id.clone(),
            self.customer.clone(),
            format!("{}{}", self.plan, pinned.unwrap_or_default()),
            json!(self.status).as_str().unwrap_or_default().to_owned(),
            or_dash(self.terms.expires.map(LedgerTime)),
        ]
    }

    fn details(&self) -> Vec<String> {
        let mut lines = Vec::new();
        lines.extend(
            self.calendar
                .time_zone
                .as_ref()
                .map(|zone| format!("time zone: {}", zone.name)),
        );
        lines.extend(
            self.calendar
                .billing_day
                .map(|day| format!("billing day: {day}")),
        );
        let anchor = self.terms.billing_anchor.map(LedgerTime);
        lines.extend(anchor.map(|at| format!("billing anchor: {at}")));
        for (limit, stated) in &self.terms.overrides {
            let amount = match &stated.amount {
                Amount::Quota(units) => format!("quota {}", number(*units)),
                Amount::Rate(it) => {
                    format!("rate {}/h, burst {}", number(it.rate), number(it.burst))
                }
                Amount::Permits(permits) => format!("{} permits", number(*permits)),
            };
            let until = stated.until.map(|at| format!(" until {}", LedgerTime(at)));
            lines.push(format!(
                "override {limit}: {amount}{}",
                until.unwrap_or_default()
            ));
        }
        lines.extend(self.terms.seats.map(|seats| format!("seats: {seats}")));
        lines.extend(self.scheduled.as_ref().map(scheduled_line));
        lines
    }
}

fn scheduled_line(change: &ScheduledChange) -> String {
    let parts = [
        change.plan.as_ref().map(|plan| format!("plan {plan}")),
        change.version.map(|version| format!("version {version}")),
        change
            .on_switch
            .and_then(|word| json!(word).as_str().map(str::to_owned)),
        change.seats.map(|seats| format!("seats {seats}")),
        change.unset_seats.then(|| "the plan's seats".to_owned()),
    ];
    let parts: Vec<_> = parts.into_iter().flatten().collect();
    let end = if change.at_period_end {
        "the period's end, "
    } else {
        ""
    };
    format!(
        "scheduled for {end}{}: {}",
        LedgerTime(change.at),
        parts.join(", ")
    )
}
