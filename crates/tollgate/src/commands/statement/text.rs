//! Formats statements for the terminal.

use crate::cli::output::{number, table};
use tollgate_api::statements::{Adjustment, MeterUsage, Segment, Statement, StatementStatus};
use tollgate_core::base::time::LedgerTime;

const AMOUNTS: [&str; 5] = ["units", "included", "credits", "grace", "overage"];

fn amounts(usage: &MeterUsage) -> [String; 5] {
    let parts = [
        usage.units,
        usage.included,
        usage.credits,
        usage.grace,
        usage.overage,
    ];
    parts.map(number)
}

fn signed_amounts(it: &Adjustment) -> [String; 5] {
    [it.units, it.included, it.credits, it.grace, it.overage].map(|units| {
        let sign = match units {
            ..0 => "-",
            0 => "",
            1.. => "+",
        };
        format!("{sign}{}", number(units.unsigned_abs()))
    })
}

/// One statement with all its details.
pub(super) fn statement(it: &Statement) -> String {
    let mut lines = vec![
        format!("Statement {} of license {}", it.period, it.license),
        format!("Customer:  {}", it.customer),
        format!("Plan:      {}", it.plan),
        format!(
            "Period:    {} to {}, by the calendar of {}",
            LedgerTime(it.start_ms),
            LedgerTime(it.end_ms),
            it.time_zone
        ),
    ];
    if let Some(time) = it.closes_at_ms.map(LedgerTime) {
        lines.push(format!("Status:    draft, until {time}"));
    }
    if let Some(closed) = &it.closed {
        let (time, entry) = (LedgerTime(closed.time_ms), closed.audit_entry);
        let (by, reason) = (&closed.by, &closed.reason);
        lines.push(format!("Status:    closed at {time} by {by}: {reason}"));
        lines.push(format!("Hash:      {} (audit entry {entry})", closed.hash));
    }
    if let Some(time) = it.incomplete_before_ms.map(LedgerTime) {
        lines.push(format!(
            "\nINCOMPLETE: the cluster has kept statements only since {time}. Usage that was \
             recorded earlier is missing here. `tollgate usage` shows it for 35 days."
        ));
    }
    lines.push(String::new());
    if it.meters.is_empty() {
        lines.push("This statement has no usage.".to_owned());
    } else {
        let row = |usage: &MeterUsage| [&[usage.meter.clone()][..], &amounts(usage)].concat();
        let head = [&["meter"][..], &AMOUNTS].concat();
        lines.push(table(&head, it.meters.iter().map(row)));
    }
    if !it.segments.is_empty() {
        lines.push(format!("\nSegments:\n{}", segment_table(&it.segments)));
    }
    let later = "Adjustments of this period on later statements";
    for (title, adjustments) in [
        ("Adjustments on this statement", &it.adjustments),
        (later, &it.later_adjustments),
    ] {
        if !adjustments.is_empty() {
            lines.push(format!("\n{title}:\n{}", adjustment_table(adjustments)));
        }
    }
    lines.join("\n")
}

fn segment_table(segments: &[Segment]) -> String {
    let mut rows = Vec::new();
    for it in segments {
        let status = serde_json::json!(it.status)
            .as_str()
            .unwrap_or_default()
            .to_owned();
        let plan = format!("{}@{}", it.plan, it.plan_version);
        let taken = number(it.seats.into());
        let seats = match it.seats_bought {
            None | Some(0) => taken,
            Some(bought) => format!("{taken} of {}", number(bought.into())),
        };
        let terms = [it.from.clone(), plan, status, seats];
        let unused = it
            .meters
            .is_empty()
            .then(|| ("-".to_owned(), Default::default()));
        for (meter, amounts) in it
            .meters
            .iter()
            .map(|it| (it.meter.clone(), amounts(it)))
            .chain(unused)
        {
            rows.push([&terms[..], &[meter], &amounts].concat());
        }
    }
    table(
        &[&["from", "plan", "status", "seats", "meter"][..], &AMOUNTS].concat(),
        rows,
    )
}

fn adjustment_table(adjustments: &[Adjustment]) -> String {
    let row = |it: &Adjustment| {
        let names = [&it.period, &it.statement, &it.meter].map(String::clone);
        let mut cells = [&names[..], &signed_amounts(it)].concat();
        let plan = it.plan.as_ref().zip(it.plan_version);
        cells.push(plan.map_or_else(|| "-".to_owned(), |(id, version)| format!("{id}@{version}")));
        cells.push(it.reason.clone());
        cells
    };
    let head = [
        &["period", "statement", "meter"][..],
        &AMOUNTS,
        &["plan", "reason"],
    ]
    .concat();
    table(&head, adjustments.iter().map(row))
}

/// Several statements, with one row for each meter and for each adjustment.
pub(super) fn list(statements: &[Statement]) -> String {
    if statements.is_empty() {
        return String::new();
    }
    let mut rows = Vec::new();
    for it in statements {
        let mut status = match it.status {
            StatementStatus::Draft => "draft".to_owned(),
            StatementStatus::Closed => "closed".to_owned(),
        };
        if it.incomplete_before_ms.is_some() {
            status.push_str(", incomplete");
        }
        let meters = it.meters.iter().map(|it| (it.meter.clone(), amounts(it)));
        let adjustments = it.adjustments.iter().map(|it| {
            let what = format!("{} (adjusts {})", it.meter, it.period);
            (what, signed_amounts(it))
        });
        let mut lines: Vec<_> = meters.chain(adjustments).collect();
        if lines.is_empty() {
            lines.push(("-".to_owned(), Default::default()));
        }
        for (what, amounts) in lines {
            let names = [it.license.clone(), it.period.clone(), status.clone(), what];
            rows.push([&names[..], &amounts].concat());
        }
    }
    let head = [&["license", "period", "status", "meter"][..], &AMOUNTS].concat();
    table(&head, rows)
}
