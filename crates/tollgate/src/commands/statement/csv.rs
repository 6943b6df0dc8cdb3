//! Formats statements as CSV. The rows of a statement add up to what it bills.

use crate::cli::output::Failure;
use crate::cli::spreadsheet;
use serde_json::{Value, json};
use tollgate_api::statements::{MeterUsage, Statement};
use tollgate_core::base::time::LedgerTime;

const COLUMNS: &str = "customer,license,period,statement_status,kind,from,to,plan,plan_version,status,\
                       seats,meter,units,included,credits,grace,overage,adjusts,reason,\
                       customer_name,customer_external_id,license_external_id,seats_bought";

/// One row for each meter of each segment, and one for each adjustment. Each key in `metadata`
/// adds a column at the end.
pub(super) fn list(statements: &[Statement], metadata: &[String]) -> Result<String, Failure> {
    let mut columns: Vec<String> = COLUMNS.split(',').map(str::to_owned).collect();
    for column in metadata.iter().map(|key| metadata_column(key)) {
        if !columns.contains(&column) {
            columns.push(column);
        }
    }
    let titles: Value = columns
        .iter()
        .map(|it| (it.as_str(), it.as_str()))
        .collect();
    let columns = columns.join(",");
    let mut text = spreadsheet::line(&columns, &[&titles])?;
    for it in statements {
        let mut heading = json!({
            "customer": it.customer, "license": it.license, "period": it.period,
            "statement_status": it.status, "customer_name": it.customer_name,
            "customer_external_id": it.customer_external_id,
            "license_external_id": it.license_external_id,
        });
        for (key, value) in &it.metadata {
            heading[metadata_column(key)] = json!(value);
        }
        let mut rows: Vec<_> = it
            .segments
            .iter()
            .flat_map(|it| usage_rows(&json!(it), &it.meters))
            .collect();
        if it.segments.is_empty() {
            let [from, to] = [it.start_ms, it.end_ms].map(|ms| LedgerTime(ms).to_string());
            rows = usage_rows(
                &json!({ "from": from, "to": to, "plan": it.plan }),
                &it.meters,
            );
        }
        rows.extend(
            it.adjustments
                .iter()
                .map(|it| [json!({ "adjusts": it.period }), json!(it)]),
        );
        let defaults = json!({
            "kind": "usage", "units": 0, "included": 0, "credits": 0, "grace": 0, "overage": 0,
        });
        for [span, amounts] in &rows {
            text.push_str(&spreadsheet::line(
                &columns,
                &[&heading, span, amounts, &defaults],
            )?);
        }
    }
    Ok(text)
}

/// The prefix keeps a key such as `plan` apart from the column of that name.
fn metadata_column(key: &str) -> String {
    format!("metadata_{key}")
}

/// A segment without usage has one row too, because its plan may have a fee.
fn usage_rows(segment: &Value, meters: &[MeterUsage]) -> Vec<[Value; 2]> {
    let row = |at| [segment.clone(), json!(meters.get(at))];
    (0..meters.len().max(1)).map(row).collect()
}
