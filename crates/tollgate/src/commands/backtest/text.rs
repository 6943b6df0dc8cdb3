//! Formats a backtest report as text and tables of at most 100 columns.

use super::report::{BacktestReport, PlanTotals, SubjectRow};
use crate::cli::output::{number, table};
use crate::cli::terminal::is_active;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use tollgate_core::backtest::Second;
use tollgate_core::model::account::Name;

/// The number of subjects shown in each table.
const SUBJECTS_SHOWN: usize = 10;

/// The maximum width of a subject name, and of a plan or limit name, in characters.
const SUBJECT_WIDTH: usize = 24;
const NAME_WIDTH: usize = 12;

/// Formats the whole report.
pub(super) fn text(report: &BacktestReport<'_>) -> String {
    let mut parts = Vec::from_iter(report.unreadable.notice());
    parts.push(format!("{}\n{}", heading(report), totals(report)));
    let hurt = report
        .by_subject
        .rows
        .iter()
        .filter(|row| row.refused() > 0);
    let hurt: Vec<&SubjectRow<'_>> = hurt.collect();
    if hurt.is_empty() {
        parts.push("No request would have been refused.".to_owned());
    } else {
        parts.push(subjects(report, &hurt));
    }
    if report.against.is_some() {
        parts.push(differences(report));
    }
    parts.extend(remarks(report));
    parts.join("\n\n")
}

/// Summarizes the number of requests and subjects and the period that they cover.
pub(super) fn heading(report: &BacktestReport<'_>) -> String {
    let (Some(first), Some(last)) = (report.first, report.last) else {
        return "No requests.".to_owned();
    };
    let counted = |count: u64, what| {
        let plural = if count == 1 { "" } else { "s" };
        format!("{} {what}{plural}", number(count))
    };
    format!(
        "{} of {}, {} to {} UTC",
        counted(report.requests, "request"),
        counted(report.by_subject.rows.len() as u64, "subject"),
        minute(first),
        minute(last)
    )
}

/// Formats a time to the minute, such as `2015-05-17 10:05`.
pub(super) fn minute(at: Second) -> String {
    let text = at.to_string().replace('T', " ");
    text.get(..16).unwrap_or(&text).to_owned()
}

/// Shortens a name to `width` characters by omitting its middle, and replaces control and direction characters.
pub(super) fn short(name: &str, width: usize) -> String {
    let shown = |c: char| {
        if is_active(c) {
            char::REPLACEMENT_CHARACTER
        } else {
            c
        }
    };
    let length = name.chars().count();
    if length <= width {
        return name.chars().map(shown).collect();
    }
    let (head, tail) = (width / 2, width - width / 2 - 1);
    let head = name.chars().take(head).map(shown);
    let tail = name.chars().skip(length - tail).map(shown);
    head.chain(['…']).chain(tail).collect()
}

/// Formats a count with its percentage of `whole`, such as `1,495 (14.9 %)`.
pub(super) fn share(part: u64, whole: u64) -> String {
    let thousandths = u128::from(part) * 1000 / u128::from(whole.max(1));
    format!(
        "{} ({}.{} %)",
        number(part),
        thousandths / 10,
        thousandths % 10
    )
}

/// Formats the signed difference between two numbers.
fn difference(number_of: u64, against: u64) -> String {
    let apart = number(number_of.abs_diff(against));
    match number_of.cmp(&against) {
        std::cmp::Ordering::Less => format!("-{apart}"),
        std::cmp::Ordering::Equal => apart,
        std::cmp::Ordering::Greater => format!("+{apart}"),
    }
}

fn totals(report: &BacktestReport<'_>) -> String {
    let (outcome, against) = (&report.outcome, report.against.as_ref());
    let plan = |outcome: &PlanTotals<'_>| short(outcome.plan.as_str(), NAME_WIDTH);
    let mut head = vec![String::new(), plan(outcome)];
    if let Some(against) = against {
        head.extend([
            format!("against {}", plan(against)),
            "difference".to_owned(),
        ]);
    }
    let row = |name: &str, count: &dyn Fn(&PlanTotals<'_>) -> Option<u64>, whole: Option<u64>| {
        let cell = |count: Option<u64>| match (count, whole) {
            (None, _) => "-".to_owned(),
            (Some(count), None) => number(count),
            (Some(count), Some(whole)) => share(count, whole),
        };
        let mut cells = vec![name.to_owned(), cell(count(outcome))];
        if let Some(against) = against {
            let (ours, theirs) = (count(outcome), count(against));
            let apart = difference(ours.unwrap_or(0), theirs.unwrap_or(0));
            cells.extend([cell(theirs), apart]);
        }
        cells
    };
    let mut limits: Vec<&Name> = outcome.by_limit.limits.iter().collect();
    let others = against.map_or(&[][..], |against| against.by_limit.limits);
    limits.extend(
        others
            .iter()
            .filter(|name| !outcome.by_limit.limits.contains(name)),
    );

    let all = Some(report.requests);
    let mut rows = vec![
        row(
            "admitted, and so billed",
            &|outcome| Some(outcome.admitted),
            None,
        ),
        row("refused", &|outcome| Some(outcome.refused), all),
    ];
    for limit in limits {
        let name = format!("· by {}", short(limit.as_str(), SUBJECT_WIDTH));
        rows.push(row(&name, &|outcome| outcome.by_limit.of(limit), None));
    }
    let both = || std::iter::once(outcome).chain(against);
    // Without routes, each admitted request is one unit, and the first row says it all.
    let is_plain = |o: &PlanTotals<'_>| o.usage.values().eq([&o.admitted]);
    if !both().all(is_plain) {
        rows[0][0] = "admitted".to_owned();
        for meter in both().flat_map(|o| o.usage.keys()).collect::<BTreeSet<_>>() {
            let name = format!("usage of {}", short(meter.as_str(), SUBJECT_WIDTH));
            rows.push(row(&name, &|o| o.usage.get(meter).copied(), None));
        }
    }
    for limit in both()
        .flat_map(|o| o.overage.keys())
        .collect::<BTreeSet<_>>()
    {
        let name = format!("overage on {}", short(limit.as_str(), SUBJECT_WIDTH));
        rows.push(row(&name, &|o| o.overage.get(limit).copied(), None));
    }
    let subjects = report.by_subject.rows.len() as u64;
    rows.push(row(
        "subjects refused",
        &|outcome| Some(outcome.subjects_refused),
        Some(subjects),
    ));
    let head: Vec<&str> = head.iter().map(String::as_str).collect();
    table(&head, rows)
}

/// Formats the table of the subjects with the most refusals.
fn subjects(report: &BacktestReport<'_>, hurt: &[&SubjectRow<'_>]) -> String {
    let limits = report.outcome.by_limit.limits;
    let rows = hurt.iter().take(SUBJECTS_SHOWN).filter_map(|row| {
        let harm = row.harm?;
        let limit = limits.get(harm.mostly_by())?;
        Some(vec![
            short(row.subject, SUBJECT_WIDTH),
            number(row.requests),
            number(row.refused()),
            short(limit.as_str(), NAME_WIDTH),
            minute(harm.first),
            minute(harm.worst.start),
        ])
    });
    let head = [
        "refused most",
        "requests",
        "refused",
        "mostly by",
        "first refused",
        "worst hour",
    ];
    with_rest(table(&head, rows), hurt.len())
}

/// Formats the table of the subjects that the two plans treat differently.
fn differences(report: &BacktestReport<'_>) -> String {
    let apart = |row: &SubjectRow<'_>| row.refused().abs_diff(row.refused_against());
    let rows = report.by_subject.rows.iter();
    let mut changed: Vec<&SubjectRow<'_>> = rows.filter(|row| apart(row) > 0).collect();
    if changed.is_empty() {
        return "Both plans refuse the same subjects equally often.".to_owned();
    }
    changed.sort_by_key(|row| Reverse(apart(row)));
    let rows = changed.iter().take(SUBJECTS_SHOWN).map(|row| {
        let (refused, against) = (row.refused(), row.refused_against());
        vec![
            short(row.subject, SUBJECT_WIDTH),
            number(row.requests),
            number(refused),
            number(against),
            difference(refused, against),
        ]
    });
    let head = [
        "changes most",
        "requests",
        "refused",
        "against",
        "difference",
    ];
    with_rest(table(&head, rows), changed.len())
}

/// Appends to a table how many subjects it omits.
fn with_rest(table: String, subjects: usize) -> String {
    match subjects.saturating_sub(SUBJECTS_SHOWN) {
        0 => table,
        rest => format!(
            "{table}\n {} more. Use --output json to see all of them.",
            number(rest as u64)
        ),
    }
}

/// Formats notes on the limits and lines that were not fully evaluated.
fn remarks(report: &BacktestReport<'_>) -> Option<String> {
    let mut remarks = Vec::new();
    let list = |limits: &[Name]| {
        let names: Vec<&str> = limits.iter().map(Name::as_str).collect();
        names.join(", ")
    };
    for outcome in std::iter::once(&report.outcome).chain(&report.against) {
        if !outcome.not_judged.is_empty() {
            remarks.push(format!(
                "Not evaluated: {} of plan {}.\nConcurrency limits cannot be evaluated, because \
                 a log does not say when requests end.\nLimits per user need --by user, and \
                 limits per IP address need --by ip or --by forwarded-for.\nLogs do not have attributes.",
                list(outcome.not_judged),
                outcome.plan
            ));
        }
        if !outcome.judged_strictly.is_empty() {
            remarks.push(format!(
                "Evaluated too strictly: {} of plan {}.\nThe burst is smaller than the rate per \
                 second, and log times are whole seconds.",
                list(outcome.judged_strictly),
                outcome.plan
            ));
        }
    }
    let left_out = &report.left_out;
    let counts = [
        (left_out.bad_lines, "lines that are not requests"),
        (left_out.unnamed, "requests without a subject"),
        (left_out.late, "requests too far out of order"),
    ];
    let counts = counts.iter().filter(|(count, _)| *count > 0);
    let counts: Vec<String> = counts
        .map(|(count, what)| format!("{} {what}", number(*count)))
        .collect();
    if !counts.is_empty() {
        remarks.push(format!("Skipped: {}.", counts.join(", ")));
    }
    (!remarks.is_empty()).then(|| remarks.join("\n"))
}
