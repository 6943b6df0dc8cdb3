//! `tollgate usage reconcile`: compares the statements and the ledger's counts with the usage
//! records that an export contains.
//!
//! The ledger's totals are read first. They name the newest entry of the archive at their moment,
//! and later entries are ignored, so usage that arrives meanwhile causes no difference.

use super::{hashed, page};
use crate::admin::client::AdminClient;
use crate::admin::responses::filtered;
use crate::cli::output::{Failure, OutputFormat, number, show};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use tollgate_api::statements::{AdjustmentKind, Statement, StatementPage};
use tollgate_api::usage::{LicenseTotals, LicenseTotalsPage, UsageRecord, UsageRecordPage};
use tollgate_core::protocol::audit::AuditEntry;

/// How long before its period a statement can have received late usage, after an early close.
const LATE_USAGE_LEAD_MS: u64 = 62 * 24 * 3_600_000;

/// The result of the comparison.
#[derive(Debug, Default, Serialize)]
struct ReconcileReport {
    agrees: bool,
    licenses: u64,
    closed_statements: u64,
    records: u64,
    /// The units in those records.
    units: u64,
    /// The units that were in no record yet.
    unsealed_units: u64,
    /// The closed statements whose records are partly past the retention.
    skipped_statements: u64,
    differences: Vec<String>,
}

/// The units that a statement or the ledger states, and the units found in records.
#[derive(Clone, Copy, Debug, Default)]
struct Pair {
    stated: Option<u64>,
    recorded: u64,
}

impl Pair {
    fn state(&mut self, units: u64) {
        self.stated = Some(self.stated.unwrap_or(0).saturating_add(units));
    }

    fn record(&mut self, units: u64) {
        self.recorded = self.recorded.saturating_add(units);
    }
}

/// The sums of one license.
#[derive(Debug, Default)]
struct LicenseSums {
    newest: u64,
    counted_from_ms: u64,
    /// By period and meter.
    statements: BTreeMap<(String, String), Pair>,
    /// By meter.
    ledger: BTreeMap<String, Pair>,
    skipped: BTreeSet<String>,
}

/// Collects the totals, then the statements and the records, and compares them.
#[derive(Debug, Default)]
struct Reconciliation {
    licenses: BTreeMap<String, LicenseSums>,
    records_from_ms: u64,
    /// The resource and the hash that each audit entry must have, by its number.
    hashes: BTreeMap<u64, (String, String)>,
    report: ReconcileReport,
}

impl Reconciliation {
    fn add_totals(&mut self, totals: LicenseTotals) {
        let sums = self.licenses.entry(totals.license).or_default();
        (sums.newest, sums.counted_from_ms) = (totals.newest, totals.counted_from_ms);
        for total in totals.counted {
            let pair = sums.ledger.entry(total.meter).or_default();
            pair.state(total.units);
        }
        for total in totals.unsealed_counted {
            let pair = sums.ledger.entry(total.meter).or_default();
            pair.record(total.units);
        }
        for total in totals.open {
            let key = (total.statement.unwrap_or_default(), total.meter);
            sums.statements.entry(key).or_default().state(total.units);
        }
        for total in totals.unsealed {
            let key = (total.statement.unwrap_or_default(), total.meter);
            sums.statements.entry(key).or_default().record(total.units);
            self.report.unsealed_units = self.report.unsealed_units.saturating_add(total.units);
        }
    }

    fn add_statement(&mut self, statement: &Statement) {
        let (license, period) = (&statement.license, &statement.period);
        for usage in &statement.meters {
            let parts = [usage.included, usage.credits, usage.grace, usage.overage];
            if parts.into_iter().map(u128::from).sum::<u128>() != u128::from(usage.units) {
                self.report.differences.push(format!(
                    "{license}, period {period}, {}: the parts do not add up to {} units",
                    usage.meter, usage.units
                ));
            }
        }
        let Some(sums) = self.licenses.get_mut(license) else {
            return;
        };
        // The totals cover a statement that was still open at their moment.
        let Some(closing) = (statement.closed.as_ref()).filter(|it| it.number <= sums.newest)
        else {
            return;
        };
        self.report.closed_statements += 1;
        if let Err(difference) = hashed::check(statement, closing) {
            let difference = format!("{license}, period {period}: {difference}");
            self.report.differences.push(difference);
        }
        let audited = (
            format!("statement/{license}/{period}"),
            closing.hash.clone(),
        );
        self.hashes.insert(closing.audit_entry, audited);
        let late: Vec<_> = (statement.adjustments.iter())
            .filter(|it| it.kind == AdjustmentKind::LateUsage)
            .map(|it| (&it.meter, it.units.unsigned_abs()))
            .collect();
        let lead_ms = u64::from(!late.is_empty()) * LATE_USAGE_LEAD_MS;
        if statement.start_ms.saturating_sub(lead_ms) < self.records_from_ms {
            self.report.skipped_statements += 1;
            sums.skipped.insert(period.clone());
            return;
        }
        let own = statement.meters.iter().map(|it| (&it.meter, it.units));
        for (meter, units) in own.chain(late) {
            let key = (period.clone(), meter.clone());
            sums.statements.entry(key).or_default().state(units);
        }
    }

    fn add_record(&mut self, record: UsageRecord) {
        let sums = self.licenses.get_mut(&record.license);
        let Some(sums) = sums.filter(|sums| record.number <= sums.newest) else {
            return;
        };
        self.report.records += 1;
        self.report.units = self.report.units.saturating_add(record.units);
        if record.time_ms >= sums.counted_from_ms {
            let pair = sums.ledger.entry(record.meter.clone()).or_default();
            pair.record(record.units);
        }
        let key = (record.statement.unwrap_or_default(), record.meter);
        // The statement of a record from before this time may have been deleted.
        if record.received_ms >= self.records_from_ms || sums.statements.contains_key(&key) {
            sums.statements.entry(key).or_default().record(record.units);
        }
    }

    /// Checks the hashes that some consecutive audit entries should hold, from the first one that is
    /// still unchecked on.
    fn add_audit(&mut self, entries: &[AuditEntry]) {
        let last = entries.last().map_or(u64::MAX, |entry| entry.seq);
        while let Some(first) = self.hashes.first_entry().filter(|it| *it.key() <= last) {
            let (seq, (resource, hash)) = first.remove_entry();
            let entry = entries.iter().find(|entry| entry.seq == seq);
            let after = entry
                .filter(|entry| *entry.resource == resource && entry.hash == entry.computed_hash())
                .and_then(|entry| serde_json::from_str::<Value>(entry.after.as_ref()?).ok());
            if after.is_none_or(|after| after["hash"] != hash) {
                let difference = format!("{resource}: audit entry {seq} does not hold its hash");
                self.report.differences.push(difference);
            }
        }
    }

    fn finish(self) -> ReconcileReport {
        let mut report = self.report;
        for (license, sums) in &self.licenses {
            report.licenses += 1;
            let on_statements = (sums.statements.iter())
                .filter(|((period, _), _)| !sums.skipped.contains(period))
                .map(|((period, meter), pair)| (format!("the statement of {period}"), meter, pair));
            let in_ledger = sums.ledger.iter();
            let in_ledger = in_ledger.map(|(meter, pair)| ("the ledger".to_owned(), meter, pair));
            for (source, meter, pair) in on_statements.chain(in_ledger) {
                let (stated, recorded) = (pair.stated.unwrap_or(0), pair.recorded);
                if stated != recorded {
                    report.differences.push(format!(
                        "{license}, {meter}: {source} has {stated} units, but the records have \
                         {recorded}"
                    ));
                }
            }
        }
        report.agrees = report.differences.is_empty();
        report
    }
}

#[derive(Deserialize)]
struct AuditEntries {
    entries: Vec<AuditEntry>,
}

async fn compare(client: &AdminClient, license: Option<&str>) -> Result<ReconcileReport, Failure> {
    let path = |listing: &str| filtered(&format!("/admin/v1/{listing}"), &[("license", license)]);
    let mut comparison = Reconciliation::default();
    let mut after = None;
    loop {
        let found: LicenseTotalsPage =
            page(client, &path("usage/totals"), after.as_deref()).await?;
        comparison.records_from_ms = found.records_from_ms;
        for totals in found.totals {
            comparison.add_totals(totals);
        }
        after = found.next;
        if after.is_none() {
            break;
        }
    }
    let statements = filtered(&path("statements"), &[("hashed_json", Some("true"))]);
    loop {
        let found: StatementPage = page(client, &statements, after.as_deref()).await?;
        for statement in &found.statements {
            comparison.add_statement(statement);
        }
        after = found.next;
        if after.is_none() {
            break;
        }
    }
    loop {
        let found: UsageRecordPage = page(client, &path("usage/records"), after.as_deref()).await?;
        for record in found.records {
            comparison.add_record(record);
        }
        after = found.next;
        if after.is_none() {
            break;
        }
    }
    while let Some(seq) = comparison.hashes.keys().next() {
        let before = seq.saturating_sub(1).to_string();
        let found: AuditEntries = page(client, "/admin/v1/audit", Some(&before)).await?;
        comparison.add_audit(&found.entries);
    }
    Ok(comparison.finish())
}

pub(super) async fn run(
    format: OutputFormat,
    client: &AdminClient,
    license: Option<&str>,
) -> Result<(), Failure> {
    // Another node might not have the newest audit entries yet.
    let report = compare(&client.first_that_answers().await?, license).await?;
    show(format, &report, to_text)?;
    if report.agrees {
        return Ok(());
    }
    Err(Failure::failed(
        "the statements, the records and the ledger do not agree. Run the command against each \
         node with --addr: if only one node differs, its data is damaged and it must be rebuilt",
    ))
}

fn to_text(report: &ReconcileReport) -> String {
    let mut lines = vec![
        format!("Licenses:           {}", number(report.licenses)),
        format!("Closed statements:  {}", number(report.closed_statements)),
        format!("Usage records:      {}", number(report.records)),
        format!("Units in records:   {}", number(report.units)),
        format!("Units not sealed:   {}", number(report.unsealed_units)),
    ];
    if report.skipped_statements > 0 {
        lines.push(format!(
            "The records of {} statements are past the retention, so only their hashes were checked.",
            number(report.skipped_statements)
        ));
    }
    lines.extend(report.differences.iter().cloned());
    if report.agrees {
        lines.push("The statements, the records and the ledger agree.".to_owned());
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_api::usage::MeterTotal;

    /// Compares 10 units, of which 3 are not sealed, with records of these numbers and units.
    fn differences(records: &[(u64, u64)]) -> Vec<String> {
        let total = |statement: Option<&str>, units| {
            vec![MeterTotal {
                statement: statement.map(str::to_owned),
                meter: "requests".into(),
                units,
            }]
        };
        let mut comparison = Reconciliation::default();
        comparison.add_totals(LicenseTotals {
            license: "acme".into(),
            newest: 2,
            counted_from_ms: 0,
            counted: total(None, 10),
            open: total(Some("2027-01"), 10),
            unsealed: total(Some("2027-01"), 3),
            unsealed_counted: total(None, 3),
        });
        for &(number, units) in records {
            comparison.add_record(UsageRecord {
                number,
                units,
                license: "acme".into(),
                meter: "requests".into(),
                statement: Some("2027-01".into()),
                ..UsageRecord::default()
            });
        }
        comparison.finish().differences
    }

    #[test]
    fn a_missing_record_is_a_difference_and_a_later_one_is_not() {
        assert_eq!(differences(&[(1, 5), (2, 2), (3, 99)]), [""; 0]);
        assert_eq!(
            differences(&[(1, 5)]),
            [
                "acme, requests: the statement of 2027-01 has 10 units, but the records have 8",
                "acme, requests: the ledger has 10 units, but the records have 8"
            ]
        );
    }

    #[test]
    fn a_statement_without_its_audit_entry_is_a_difference() {
        let mut comparison = Reconciliation::default();
        let audited = ("statement/acme/2027-01".to_owned(), "00".to_owned());
        comparison.hashes.insert(7, audited);
        comparison.add_audit(&[]);
        assert!(!comparison.finish().agrees);
    }
}
