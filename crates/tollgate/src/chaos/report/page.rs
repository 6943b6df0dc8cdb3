//! Lays a report out as an HTML page. Every string of the report passes through [`escape`].

use super::model::{Fault, LimitUse, Property, Recovery, Report, Status, Verdict};
use super::series::Outcome;
use super::svg::{decade_above, round_up};
use super::text::{count, escape, latency, moment, outcome_style, percent, span};
use super::{charts, timeline};
use crate::cli::output::{command_line, number};
use std::cmp::Reverse;
use tollgate_core::base::time::LedgerTime;

/// The number of quotas that get a chart.
const QUOTAS_DRAWN: usize = 6;

/// The number of quotas that the table lists.
const QUOTAS_LISTED: usize = 200;

pub(super) fn render(report: &Report) -> String {
    let title = escape(&report.title);
    let started = LedgerTime(report.started_at.saturating_mul(1000)).to_string();
    let started = started.replace('T', " ").replace('Z', " UTC");
    let (class, verdict) = match report.verdict() {
        Verdict::Passed => ("good", "Passed"),
        Verdict::Failed => ("bad", "Failed"),
        Verdict::Inconclusive => ("unsure", "Inconclusive"),
    };
    let sections = [
        properties(report),
        timeline_section(report),
        latencies(report),
        quotas(report),
        recoveries(report),
        replay(report),
    ];
    format!(
        r#"<!doctype html>
<html lang="en"><head><meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<title>{verdict}: {title}</title>
<style>{style}</style></head>
<body><main>
<header><p class="eyebrow">Tollgate chaos report</p><h1>{title}</h1>
<p class="muted">Started {started} and ran for {duration}</p></header>
<div class="verdict {class}"><strong>{verdict}</strong><div><p>{summary}</p>{problems}</div></div>
{figures}
{sections}
<footer>Written by Tollgate {version}. The same data is in report.json.</footer>
</main></body></html>
"#,
        style = include_str!("page.css"),
        duration = span(report.duration_ms),
        summary = summary(report),
        problems = list(&report.problems),
        figures = figures(report),
        sections = sections.join("\n"),
        version = env!("CARGO_PKG_VERSION"),
    )
}

fn section(heading: &str, introduction: &str, body: &str) -> String {
    format!(r#"<section><h2>{heading}</h2><p class="muted">{introduction}</p>{body}</section>"#)
}

/// Makes a table from cells that are markup already.
fn table(class: &str, head: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let rows = rows.map(|cells| format!("<tr><td>{}</td></tr>\n", cells.join("</td><td>")));
    format!(
        r#"<div class="scroll"><table class="{class}"><thead><tr><th>{}</th></tr></thead><tbody>{}</tbody></table></div>"#,
        head.join("</th><th>"),
        rows.collect::<String>()
    )
}

fn list(items: &[String]) -> String {
    if items.is_empty() {
        return String::new();
    }
    let items: Vec<String> = items.iter().map(|item| escape(item)).collect();
    format!("<ul><li>{}</li></ul>", items.join("</li><li>"))
}

fn with_status(report: &Report, status: Status) -> impl Iterator<Item = &Property> {
    (report.properties.iter()).filter(move |property| property.status == status)
}

fn summary(report: &Report) -> String {
    let load = format!(
        "{} and {}",
        count(report.faults.len() as u64, "fault"),
        count(report.traffic.total(), "request")
    );
    match report.verdict() {
        Verdict::Passed => format!("Every guarantee that was checked held through {load}."),
        Verdict::Inconclusive => format!(
            "No violation was found in {load}, but the run did not test all that it should have."
        ),
        Verdict::Failed => {
            let violated = with_status(report, Status::Violated).count();
            let verb = if violated == 1 { "was" } else { "were" };
            let mut first = with_status(report, Status::Violated).flat_map(|it| &it.violations);
            format!(
                "{violated} of {} {verb} violated.</p><p class=\"first\">{}",
                count(report.properties.len() as u64, "guarantee"),
                escape(first.next().map_or("", |it| &it.evidence))
            )
        }
    }
}

/// The measured recovery times of these faults, in ascending order.
fn recovery_times<'a>(faults: impl IntoIterator<Item = &'a Fault>) -> Vec<u64> {
    let time = |fault: &Fault| match fault.recovery {
        Recovery::AfterMs(ms) => Some(ms),
        Recovery::NotMeasured | Recovery::Never => None,
    };
    let mut times: Vec<u64> = faults.into_iter().filter_map(time).collect();
    times.sort_unstable();
    times
}

fn slowest_recovery<'a>(faults: impl IntoIterator<Item = &'a Fault> + Clone) -> String {
    let mut all = faults.clone().into_iter();
    if all.any(|fault| fault.recovery == Recovery::Never) {
        return r#"<span class="alarm">No recovery</span>"#.to_owned();
    }
    or_dash(recovery_times(faults).last().copied().map(span))
}

fn or_dash(value: Option<String>) -> String {
    value.unwrap_or_else(|| "–".to_owned())
}

fn figures(report: &Report) -> String {
    let traffic = &report.traffic;
    let held = with_status(report, Status::Held).count();
    let decided = traffic.count(Outcome::Admitted) + traffic.count(Outcome::Refused);
    let admitted = traffic.latency.get(&Outcome::Admitted);
    let tail = admitted.and_then(|histogram| histogram.quantile_us(990));
    let figures = [
        (
            format!("{held} of {}", report.properties.len()),
            "guarantees held",
        ),
        (number(report.faults.len() as u64), "faults injected"),
        (percent(decided, traffic.total()), "of requests decided"),
        (or_dash(tail.map(latency)), "p99 when admitted"),
        (slowest_recovery(&report.faults), "slowest recovery"),
    ];
    let figures = figures.map(|(value, label)| format!("<div><b>{value}</b>{label}</div>"));
    format!(r#"<div class="figures">{}</div>"#, figures.concat())
}

fn properties(report: &Report) -> String {
    let mut body = String::new();
    for (status, class, label) in [
        (Status::Violated, "bad", "Violated"),
        (Status::Untested, "unsure", "Not tested"),
        (Status::Held, "good", "Held"),
    ] {
        for property in with_status(report, status) {
            let violations = property.violations.iter();
            let mut evidence: Vec<String> = violations
                .map(|violation| match violation.at_ms {
                    Some(ms) => format!("At {}: {}", moment(ms), violation.evidence),
                    None => violation.evidence.clone(),
                })
                .collect();
            let more = (property.violation_count).saturating_sub(evidence.len() as u64);
            if more > 0 {
                evidence.push(format!("{} not shown.", count(more, "further violation")));
            }
            body.push_str(&format!(
                r#"<div class="property {class}"><span class="badge">{label}</span><h3>{}</h3><p>{}</p>{}</div>"#,
                escape(&property.name),
                escape(&property.measured),
                list(&evidence)
            ));
        }
    }
    let introduction =
        "Each one is checked by comparing what clients were told with what the cluster recorded.";
    section("Guarantees", introduction, &body)
}

fn timeline_section(report: &Report) -> String {
    let body = format!(
        r#"<div class="scroll timeline">{}</div>"#,
        timeline::draw(report)
    );
    let introduction =
        "Each bar at the top is one fault, and the charts are shaded while a fault is active.";
    section("Timeline", introduction, &body)
}

fn latencies(report: &Report) -> String {
    let traffic = &report.traffic;
    let slowest = traffic.latency.values().map(|it| it.max_us).max();
    let max_us = decade_above(slowest.unwrap_or(0).max(10_000));
    let total = traffic.total();
    let rows = traffic.latency.iter().map(|(outcome, histogram)| {
        let (label, class) = outcome_style(*outcome);
        let mut cells = vec![
            format!(r#"<i class="swatch {class}"></i>{label}"#),
            number(histogram.count()),
            percent(histogram.count(), total),
        ];
        let quantiles = [500, 990, 999, 1000].map(|it| histogram.quantile_us(it));
        cells.extend(quantiles.map(|us| or_dash(us.map(latency))));
        cells.push(charts::distribution(histogram, class, max_us));
        cells
    });
    let axis = charts::distribution_axis(max_us);
    let head = [
        "Outcome", "Requests", "Share", "Median", "p99", "p99.9", "Slowest", &axis,
    ];
    let mut body = table("numbers", &head, rows);
    let mut reasons: Vec<_> = traffic.reasons.iter().collect();
    reasons.sort_by_key(|(_, count)| Reverse(**count));
    let reasons: Vec<String> = (reasons.into_iter())
        .map(|(reason, count)| format!("<code>{}</code> {}", escape(reason), number(*count)))
        .collect();
    if !reasons.is_empty() {
        let reasons = reasons.join(", ");
        body.push_str(&format!(
            r#"<p class="muted">Refusals by reason: {reasons}.</p>"#
        ));
    }
    let introduction =
        "The test uses up quotas and revokes keys on purpose, so refusals by a rule are expected.";
    section("Latency by outcome", introduction, &body)
}

fn quotas(report: &Report) -> String {
    if report.limits.is_empty() {
        return String::new();
    }
    let mut quotas: Vec<&LimitUse> = report.limits.iter().collect();
    quotas.sort_by_cached_key(|quota| {
        let (admitted, limit) = (quota.admitted.total(), quota.final_limit());
        let used = u128::from(admitted) * 1_000_000_000 / u128::from(limit.max(1));
        Reverse((admitted > limit, used))
    });
    let figures = quotas.iter().take(QUOTAS_DRAWN).map(|quota| {
        let (admitted, limit) = (quota.admitted.total(), quota.final_limit());
        let outcome = match admitted.saturating_sub(limit) {
            0 => percent(admitted, limit),
            excess => format!(r#"<span class="alarm">{} too many</span>"#, number(excess)),
        };
        format!(
            "<figure><figcaption><b>{}</b>{} of {} admitted ({outcome})</figcaption>{}</figure>",
            escape(&quota.name),
            number(admitted),
            number(limit),
            charts::quota(report, quota)
        )
    });
    let rows = quotas.iter().take(QUOTAS_LISTED).map(|quota| {
        vec![
            escape(&quota.name),
            number(quota.final_limit()),
            number(quota.admitted.total()),
            number(quota.unknown),
            or_dash(quota.metered.map(number)),
        ]
    });
    let head = ["Account", "Limit", "Admitted", "Outcome unknown", "Metered"];
    let body = format!(
        r#"<div class="quotas">{}</div><details><summary>Table of {}</summary>{}</details>"#,
        figures.collect::<String>(),
        count(quotas.len().min(QUOTAS_LISTED) as u64, "quota"),
        table("numbers", &head, rows)
    );
    let introduction = "These quotas came closest to their limits. The curve is the total that all edges admitted, and the dashed line is the limit.";
    section("Admitted units against the limit", introduction, &body)
}

fn recoveries(report: &Report) -> String {
    if report.faults.is_empty() {
        return String::new();
    }
    let target_ms = report.recovery_target_ms;
    let slowest = recovery_times(&report.faults).last().copied().unwrap_or(0);
    // A target far above every measurement would squeeze the dots into a corner.
    let near_target = target_ms.filter(|target| target / 4 <= slowest);
    let max_ms = round_up(slowest.max(near_target.unwrap_or(0)).max(10));
    let kinds = timeline::faults_by_kind(report);
    let rows = kinds.iter().map(|(kind, faults)| {
        let times = recovery_times(faults.iter().copied());
        vec![
            escape(kind),
            number(faults.len() as u64),
            or_dash(times.get(times.len() / 2).copied().map(span)),
            slowest_recovery(faults.iter().copied()),
            charts::recoveries(faults, max_ms, target_ms),
        ]
    });
    let axis = charts::recovery_axis(max_ms);
    let by_kind = table(
        "numbers",
        &["Fault", "Injected", "Median", "Slowest", &axis],
        rows,
    );
    let rows = report.faults.iter().map(|fault| {
        vec![
            moment(fault.start_ms),
            escape(&fault.kind),
            escape(&fault.detail),
            span(fault.end_ms.saturating_sub(fault.start_ms)),
            slowest_recovery([fault]),
        ]
    });
    let body = format!(
        "{by_kind}<details><summary>Table of {}</summary>{}</details>",
        count(report.faults.len() as u64, "fault"),
        table(
            "",
            &["Start", "Fault", "Target", "Length", "Recovery"],
            rows
        )
    );
    let mut introduction = "The time from the end of each fault until service was back.".to_owned();
    if let Some(target_ms) = target_ms {
        introduction.push_str(&format!(" The target is {}.", span(target_ms)));
    }
    section("Recovery", &introduction, &body)
}

fn replay(report: &Report) -> String {
    let facts = report.setup.iter().map(|fact| {
        let (name, value) = (escape(&fact.name), escape(&fact.value));
        format!("<dt>{name}</dt><dd>{value}</dd>")
    });
    let body = format!(
        "<pre>{}</pre><dl>{}</dl>{}",
        escape(&command_line(report.replay.iter().cloned())),
        facts.collect::<String>(),
        list(&report.notes)
    );
    let introduction =
        "This command repeats the schedule of faults. The timing of single requests will differ.";
    section("Replay and setup", introduction, &body)
}
