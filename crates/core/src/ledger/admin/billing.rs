//! Applies the administrative changes of billing: sealing, closing, corrections, imports and settings.

use super::AdminLayer;
use crate::ledger::billing::audit::AuditedChange;
use crate::ledger::billing::periods::BillingPeriod;
use crate::ledger::billing::sealing::SEALED_AT_ONCE_MAX;
use crate::ledger::billing::statement::{CORRECTIONS_PER_STATEMENT_MAX, Correction};
use crate::ledger::billing::{GRACE_MS, RETENTION_DAYS, Settings};
use crate::model::account::Name;
use crate::model::problem::Problem;
use crate::protocol::admin::{AdminCommand, AdminReply};
use crate::protocol::billing::BillingChange;
use crate::protocol::rules::Rule;
use crate::protocol::set_aside::{
    SetAsideLine, SetAsidePart, units_by_account, units_by_license, units_by_meter,
};
use serde_json::json;

/// A change that is valid and would have an effect.
enum Checked<'a> {
    Seal,
    Close(&'a Name, BillingPeriod),
    /// The period is the one whose statement bills the correction.
    Correct(&'a Name, BillingPeriod, Correction),
    Settings(Settings),
    Import(&'a SetAsidePart, Vec<SetAsideLine>),
}

pub(super) fn apply(
    ledger: &mut AdminLayer,
    command: &AdminCommand,
    change: &BillingChange,
) -> AdminReply {
    let checked = match check(ledger, command, change) {
        Ok(checked) => checked,
        Err(reply) => return reply,
    };
    let (author, described) = (
        (&command.principal, &command.reason),
        checked.describe(ledger),
    );
    match checked {
        Checked::Seal => {
            ledger.audit_billing(author, described);
            ledger.seal_now();
        }
        Checked::Close(license, period) => {
            let mut sealable = SEALED_AT_ONCE_MAX;
            ledger.close_period(license, period, author, &mut sealable);
        }
        Checked::Correct(license, period, correction) => {
            ledger.audit_billing(author, described);
            ledger.add_correction(license, &period, correction);
        }
        Checked::Import(part, entries) => {
            ledger.audit_billing(author, described);
            ledger.import_usage(&part.id, entries);
        }
        Checked::Settings(settings) => {
            ledger.audit_billing(author, described);
            ledger.billing.update_head(|head| head.settings = settings);
        }
    }
    AdminReply::Done {
        revision: ledger.catalog.revision(),
        changed: 1,
    }
}

/// What a change would do, for the person who approves it. Further usage does not alter this.
pub(super) fn preview(
    ledger: &AdminLayer,
    command: &AdminCommand,
    change: &BillingChange,
) -> Result<AuditedChange, AdminReply> {
    Ok(check(ledger, command, change)?.describe(ledger))
}

impl Checked<'_> {
    fn describe(&self, ledger: &AdminLayer) -> AuditedChange {
        let status = |status| json!({ "status": status });
        match self {
            Self::Seal => ("billing/seal".to_owned(), None, status("sealed")),
            Self::Close(license, period) => {
                let resource = format!("statement/{license}/{}", period.name);
                (resource, Some(status("draft")), status("closed"))
            }
            Self::Correct(license, period, new) => {
                let after = json!({
                    "meter": new.meter, "part": new.part, "units": new.units,
                    "statement": period.name,
                });
                (format!("adjustment/{license}/{}", new.period), None, after)
            }
            Self::Import(part, entries) => {
                let units = units_by_meter(entries);
                let mut after =
                    json!({ "edge": part.edge, "session": part.session, "units": units });
                if ledger.follows(Rule::CheckedImports) {
                    after["licenses"] = json!(units_by_license(entries));
                    after["quotas"] = json!(units_by_account(entries));
                }
                (format!("usage/import/{}", part.id), None, after)
            }
            Self::Settings(settings) => {
                let before = Some(json!(ledger.billing_settings()));
                ("billing/settings".to_owned(), before, json!(settings))
            }
        }
    }
}

/// Validates a change. The error is the reply to a change that is invalid or has no effect.
fn check<'a>(
    ledger: &AdminLayer,
    command: &AdminCommand,
    change: &'a BillingChange,
) -> Result<Checked<'a>, AdminReply> {
    match change {
        BillingChange::Seal if ledger.has_unsealed_usage() => Ok(Checked::Seal),
        BillingChange::Seal => Err(unchanged(ledger)),
        BillingChange::Import(import) => match ledger.plan_import(import).map_err(invalid)? {
            entries if entries.is_empty() => Err(unchanged(ledger)),
            entries => Ok(Checked::Import(&import.part, entries)),
        },
        BillingChange::Close { license, period } => check_close(ledger, license, period),
        BillingChange::Correct {
            license,
            period,
            meter,
            part,
            units,
        } => {
            let correction = Correction {
                period: period.clone(),
                meter: meter.clone(),
                part: *part,
                units: *units,
                reason: command.reason.clone(),
                by: command.principal.clone(),
                time: ledger.time(),
            };
            check_correction(ledger, license, correction)
        }
        BillingChange::Settings {
            grace_ms,
            retention_days,
        } => {
            let before = ledger.billing_settings();
            let settings = Settings {
                grace_ms: grace_ms.unwrap_or(before.grace_ms),
                retention_days: retention_days.unwrap_or(before.retention_days),
            };
            if settings == before {
                return Err(unchanged(ledger));
            }
            check_settings(settings)
        }
    }
}

fn unchanged(ledger: &AdminLayer) -> AdminReply {
    let revision = ledger.catalog.revision();
    AdminReply::Unchanged { revision }
}

fn invalid(problem: Problem) -> AdminReply {
    AdminReply::Invalid(vec![problem])
}

fn no_period(license: &Name, period: &Name) -> AdminReply {
    AdminReply::NotFound(format!("period {period} of license {license}").into())
}

/// True if the name is that of the license's last closed period or of an earlier one. Names sort by
/// time, and the node has looked the statement up in the archive, which the ledger cannot read.
fn is_closed(ledger: &AdminLayer, license: &Name, period: &Name) -> bool {
    let month = |name: &'_ Name| name.as_str().get(.."2027-01".len()).map(str::to_owned);
    let last = ledger.recently_closed(license).last();
    last.is_some_and(|last| month(period).is_some() && month(period) <= month(&last.name))
}

fn check_close<'a>(
    ledger: &AdminLayer,
    license: &'a Name,
    name: &Name,
) -> Result<Checked<'a>, AdminReply> {
    let Some(period) = ledger.unclosed_period(license, name) else {
        if is_closed(ledger, license, name) {
            return Err(unchanged(ledger));
        }
        return Err(no_period(license, name));
    };
    let first = ledger.open_periods(license).next();
    if let Some(earlier) = first.filter(|first| first.start < period.start) {
        let expected = format!("the oldest open period, which is {}", earlier.name);
        let help = "periods close in order: close that one first";
        return Err(invalid(Problem::new("period", name, expected, help)));
    }
    Ok(Checked::Close(license, period))
}

fn check_correction<'a>(
    ledger: &AdminLayer,
    license: &'a Name,
    new: Correction,
) -> Result<Checked<'a>, AdminReply> {
    let has_begun = || {
        is_closed(ledger, license, &new.period)
            || ledger.period_named(license, &new.period).is_some()
    };
    let billing = match ledger.unclosed_period(license, &new.period) {
        None if has_begun() => ledger.period_of_adjustments(license),
        unclosed => unclosed,
    };
    let billing = billing.ok_or_else(|| no_period(license, &new.period))?;
    if new.units == 0 {
        let help = "give the units to add, or a negative number to take units off";
        return Err(invalid(Problem::new("units", 0, "any other number", help)));
    }
    if !ledger.catalog.bills_meter(license, &new.meter) {
        let expected = "a meter of the catalog or of the license's plans";
        let help = "see `tollgate export`";
        return Err(invalid(Problem::new("meter", &new.meter, expected, help)));
    }
    if ledger.corrections(license, &billing).count() >= CORRECTIONS_PER_STATEMENT_MAX {
        return Err(invalid(Problem::new(
            "period",
            "one correction too many",
            format!("at most {CORRECTIONS_PER_STATEMENT_MAX} corrections on one statement"),
            format!("make this one after period {} is closed", billing.name),
        )));
    }
    Ok(Checked::Correct(license, billing, new))
}

fn check_settings(settings: Settings) -> Result<Checked<'static>, AdminReply> {
    let (grace_help, retention_help) = (
        "choose a time from one minute to 30 days",
        "choose a time from 90 days to 100 years",
    );
    let days = settings.retention_days;
    for (field, found, allowed, help) in [
        ("grace_ms", settings.grace_ms, GRACE_MS, grace_help),
        ("retention_days", days, RETENTION_DAYS, retention_help),
    ] {
        if !allowed.contains(&found) {
            let expected = format!("{} to {}", allowed.start(), allowed.end());
            return Err(invalid(Problem::new(field, found, expected, help)));
        }
    }
    Ok(Checked::Settings(settings))
}
