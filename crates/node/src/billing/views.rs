//! Converts the ledger's usage records, statements and events into the types of the admin API.

use serde_json::{Value, json};
use std::collections::BTreeMap;
use tollgate_api::usage::{RecordSegment, UsageRecord};
use tollgate_api::{ledger, statements as api};
use tollgate_core::base::hex;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::ledger::billing::sealing;
use tollgate_core::ledger::billing::split::MeterUsage;
use tollgate_core::ledger::billing::statement::{Correction, Line, Statement};
use tollgate_core::ledger::tables::events::Event;
use tollgate_core::model::account::{AccountId, Name};
use tollgate_core::protocol::billing::Part;

/// The milliseconds of an hour.
pub(crate) const HOUR_MS: u64 = 3_600_000;

/// The usage record with this number in the archive.
pub(crate) fn usage_record(number: u64, record: &sealing::UsageRecord) -> UsageRecord {
    let terms = record.terms.as_ref().zip(record.beyond);
    let segment = terms.map(|((plan, version, status), beyond)| RecordSegment {
        plan: plan.to_string(),
        plan_version: *version,
        status: *status,
        included: record.units.saturating_sub(beyond.total()),
        credits: beyond.credits,
        grace: beyond.grace,
        overage: beyond.overage,
    });
    UsageRecord {
        segment,
        id: record.id.clone(),
        number,
        hour: LedgerTime(record.time.hour() * HOUR_MS).to_string(),
        time: record.time.to_string(),
        time_ms: record.time.0,
        received_ms: record.received.0,
        customer: record.customer.to_string(),
        license: record.license.to_string(),
        key: record.key.to_string(),
        meter: record.meter.to_string(),
        units: record.units,
        environment: record.environment.to_string(),
        period: record.period.as_ref().map(Name::to_string),
        statement: record.statement.as_ref().map(Name::to_string),
    }
}

/// A draft, which closes `grace_ms` after the end of its period.
pub(crate) fn draft(statement: &Statement, grace_ms: u64) -> api::Statement {
    api::Statement {
        closes_at_ms: Some(statement.period.end.plus_ms(grace_ms).0),
        ..contents(statement, api::StatementStatus::Draft)
    }
}

/// The closed statement with this number in the archive. Its hash is computed from what was read,
/// so that a comparison with the audit log detects a change.
pub(crate) fn closed(number: u64, statement: &Statement, with_json: bool) -> api::Statement {
    let closed = statement.closing.as_ref().map(|closing| api::Closing {
        time_ms: closing.time.0,
        by: closing.by.to_string(),
        reason: closing.reason.to_string(),
        hash: hex::encode(&statement.hash()),
        hashed_json: with_json.then(|| statement.hashed_json()),
        audit_entry: closing.audit_entry,
        number,
    });
    api::Statement {
        closed,
        ..contents(statement, api::StatementStatus::Closed)
    }
}

/// A statement without what is known of its closing, and without its customer's name and metadata.
pub(crate) fn contents(statement: &Statement, status: api::StatementStatus) -> api::Statement {
    let own = &statement.period;
    let (mut meters, mut adjustments) = (Vec::new(), Vec::new());
    for line in statement.itemized_lines() {
        match line {
            Line::Usage(usage) => meters.push(meter_usage(usage)),
            Line::Late { period, usage } => adjustments.push(late_usage(&own.name, period, usage)),
            Line::LatePart(it) => adjustments.push(api::Adjustment {
                plan: Some(it.plan.to_string()),
                plan_version: Some(it.plan_version),
                status: Some(it.status),
                ..late_usage(&own.name, &it.period, &it.usage)
            }),
            Line::Correction(it) => adjustments.push(correction(&own.name, it)),
            Line::Segment(_) | Line::SegmentUsage(_) => {}
        }
    }
    let segments = statement
        .segments()
        .into_iter()
        .map(|(it, meters)| api::Segment {
            from: it.from.to_string(),
            to: it.to.to_string(),
            from_ms: it.from.0,
            to_ms: it.to.0,
            plan: it.plan.to_string(),
            plan_version: it.plan_version,
            status: it.status,
            seats: it.seats,
            seats_bought: it.seats_bought,
            meters: meters.into_iter().map(meter_usage).collect(),
        });
    api::Statement {
        customer: statement.customer.to_string(),
        license: statement.license.to_string(),
        period: own.name.to_string(),
        start_ms: own.start.0,
        end_ms: own.end.0,
        time_zone: own.time_zone.to_string(),
        plan: statement.plan.to_string(),
        status,
        meters,
        segments: segments.collect(),
        adjustments,
        incomplete_before_ms: statement.incomplete_before.map(|time| time.0),
        closes_at_ms: None,
        closed: None,
        later_adjustments: Vec::new(),
        customer_name: None,
        customer_external_id: statement.customer.external_id(),
        license_external_id: statement.license.external_id(),
        metadata: BTreeMap::new(),
    }
}

fn meter_usage(usage: &MeterUsage) -> api::MeterUsage {
    api::MeterUsage {
        meter: usage.meter.to_string(),
        units: usage.units,
        included: usage.included,
        credits: usage.credits,
        grace: usage.grace,
        overage: usage.overage,
    }
}

fn late_usage(statement: &Name, period: &Name, usage: &MeterUsage) -> api::Adjustment {
    let signed = |units: u64| i64::try_from(units).unwrap_or(i64::MAX);
    api::Adjustment {
        kind: api::AdjustmentKind::LateUsage,
        period: period.to_string(),
        statement: statement.to_string(),
        meter: usage.meter.to_string(),
        units: signed(usage.units),
        included: signed(usage.included),
        credits: signed(usage.credits),
        grace: signed(usage.grace),
        overage: signed(usage.overage),
        reason: format!("reported after period {period} was closed"),
        by: None,
        time_ms: None,
        plan: None,
        plan_version: None,
        status: None,
    }
}

fn correction(statement: &Name, correction: &Correction) -> api::Adjustment {
    let of = |part| i64::from(correction.part == part) * correction.units;
    api::Adjustment {
        kind: api::AdjustmentKind::Correction,
        period: correction.period.to_string(),
        statement: statement.to_string(),
        meter: correction.meter.to_string(),
        units: correction.units,
        included: of(Part::Included),
        credits: of(Part::Credits),
        grace: of(Part::Grace),
        overage: of(Part::Overage),
        reason: correction.reason.to_string(),
        by: Some(correction.by.to_string()),
        time_ms: Some(correction.time.0),
        plan: None,
        plan_version: None,
        status: None,
    }
}

/// An event as `GET /events` and webhooks show it.
pub(crate) fn event_row(number: u64, Event { time, kind }: &Event) -> ledger::Event {
    // The API has no types for the details, which differ for each kind of event.
    let mut details = match json!(kind) {
        Value::Object(fields) => BTreeMap::from_iter(fields),
        _ => BTreeMap::new(),
    };
    if let Some(parts) = kind.account().map(AccountId::parts) {
        let owner = [
            ("environment", json!(parts.environment)),
            ("customer", json!(parts.customer)),
            ("license", json!(parts.license)),
            ("limit", json!(parts.limit)),
        ];
        details.extend(owner.map(|(field, value)| (field.to_owned(), value)));
    }
    let kind = details.remove("type").unwrap_or_default();
    ledger::Event {
        number,
        time_ms: time.0,
        kind: kind.as_str().unwrap_or_default().to_owned(),
        details,
    }
}
