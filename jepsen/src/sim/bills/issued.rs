//! Reads the statements that the product has issued, in the form that the model gives them.

use super::model::{Meters, Parts, Segment, Statement, Statements};
use crate::sim::Cluster;
use crate::sim::catalog::name;
use std::collections::BTreeMap;
use tollgate_core::base::ids::Incarnation;
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::billing::archive::ArchiveEntry;
use tollgate_core::ledger::billing::split::MeterUsage;
use tollgate_core::ledger::billing::statement::{self, Line};
use tollgate_core::model::account::Name;

/// The closed statements, and those that `--include-empty` adds for the licenses with these numbers.
///
/// # Panics
/// Panics if a period has two statements, or the usage records do not add up to their statement.
pub(super) fn statements(cluster: &Cluster, licenses: impl Iterator<Item = usize>) -> Statements {
    // A replica that never writes a checkpoint keeps the whole archive in memory.
    let mut ledger = Ledger::new(Incarnation(1));
    for (index, committed) in (1..).zip(&cluster.world.raft.log) {
        ledger.apply(index, &committed.entry);
    }
    let mut closed: Vec<statement::Statement> = Vec::new();
    let mut records = BTreeMap::<(usize, String), Meters>::new();
    for entry in (1..).map_while(|number| ledger.recent_archive_entry(number)) {
        match entry.clone() {
            ArchiveEntry::Statement { statement, .. } => closed.push(statement),
            ArchiveEntry::Lines(lines) => closed
                .last_mut()
                .expect("lines follow a statement")
                .lines
                .extend(lines),
            ArchiveEntry::Amendment(_) => {}
            ArchiveEntry::Usage(record) => {
                let (Some(period), Some(beyond)) = (record.statement, record.beyond) else {
                    continue;
                };
                let parts = Parts {
                    included: record.units - beyond.total(),
                    credits: beyond.credits,
                    grace: beyond.grace,
                    overage: beyond.overage,
                };
                let key = (number(&record.license), period.to_string());
                parts.add_to(records.entry(key).or_default(), record.meter.as_str());
            }
        }
    }
    let mut statements = Statements::new();
    for statement in &closed {
        let (key, statement) = (
            (
                number(&statement.license),
                statement.period.name.to_string(),
            ),
            convert(statement),
        );
        let mut billed = statement.meters.clone();
        for (meter, parts) in statement.late.values().flatten() {
            parts.add_to(&mut billed, meter);
        }
        assert_eq!(
            records.remove(&key).unwrap_or_default(),
            billed,
            "the usage records of {key:?}"
        );
        assert_eq!(
            statements.insert(key, statement),
            None,
            "a period has two statements"
        );
    }
    assert!(
        records.is_empty(),
        "usage records are on no statement: {records:?}"
    );
    for license in licenses.map(|it| name(&format!("l{it}"))) {
        let months = (0..36).map(|it| name(&format!("{}-{:02}", 2027 + it / 12, 1 + it % 12)));
        for period in months.flat_map(|month| ledger.periods_in_use(&license, &month)) {
            let empty = || convert(&ledger.draft(&license, &period).expect("the license exists"));
            statements
                .entry((number(&license), period.name.to_string()))
                .or_insert_with(empty);
        }
    }
    statements
}

/// The number in the id of a license or a plan.
fn number(id: &Name) -> usize {
    id.as_str()[1..]
        .parse()
        .expect("an id is a letter and a number")
}

fn add(meters: &mut Meters, usage: &MeterUsage) {
    let MeterUsage {
        included,
        credits,
        grace,
        overage,
        ..
    } = *usage;
    assert_eq!(
        included + credits + grace + overage,
        usage.units,
        "the parts of {usage:?}"
    );
    Parts {
        included,
        credits,
        grace,
        overage,
    }
    .add_to(meters, usage.meter.as_str());
}

fn convert(issued: &statement::Statement) -> Statement {
    let mut statement = Statement {
        bounds: (issued.period.start.0, issued.period.end.0),
        plan: number(&issued.plan),
        ..Statement::default()
    };
    for line in &issued.lines {
        match line {
            Line::Usage(usage) => add(&mut statement.meters, usage),
            Line::Late { period, usage } => {
                add(statement.late.entry(period.to_string()).or_default(), usage);
            }
            Line::LatePart(_) => {}
            Line::Correction(it) => {
                statement
                    .corrections
                    .push((it.period.to_string(), it.meter.to_string(), it.units));
            }
            Line::Segment(it) => statement.segments.push(Segment {
                from: it.from.0,
                to: it.to.0,
                terms: (
                    number(&it.plan),
                    it.plan_version as usize,
                    serde_json::json!(it.status)
                        .as_str()
                        .unwrap_or_default()
                        .to_owned(),
                ),
                seats: it.seats,
                meters: Meters::new(),
            }),
            Line::SegmentUsage(usage) => {
                let segment = statement.segments.last_mut();
                add(
                    &mut segment.expect("usage follows its segment").meters,
                    usage,
                );
            }
        }
    }
    statement
}
