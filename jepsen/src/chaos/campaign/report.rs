//! Turns the evidence of a campaign into its report, and saves both.

use super::Options;
use super::catalog::{CUSTOMERS, METERS, ROUTES, customer_id};
use super::checker::{self, limits};
use super::evidence::{Evidence, Request};
use super::load::REQUESTS_PER_SECOND;
use super::schedule::EDGES;
use super::testbed::DEADLINE;
use crate::chaos::history::Outcome;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;
use tollgate::chaos::report::{
    self, Fact, Fault, LimitChange, LimitUse, Recovery, Report, Traffic,
};

/// Judges the campaign. The caller adds its start, its duration and its problems.
pub(super) fn build(options: &Options, evidence: &Evidence, requests: &[Request]) -> Report {
    let mut report = Report {
        title: format!(
            "Chaos campaign with seed {} on {} nodes",
            options.seed, options.nodes
        ),
        replay: options.replay.clone(),
        setup: vec![
            Fact::new("Seed", options.seed),
            Fact::new("Nodes", options.nodes),
            Fact::new("Edges", format!("{EDGES}, each behind nginx")),
            Fact::new(
                "Load",
                format!(
                    "{REQUESTS_PER_SECOND} requests a second from {} customers, on {} routes with {} meters",
                    CUSTOMERS.len(),
                    ROUTES.len(),
                    METERS.len()
                ),
            ),
            Fact::new("Administrative changes", evidence.changes.len()),
        ],
        properties: checker::judge(evidence, requests),
        faults: faults(evidence),
        traffic: traffic(requests),
        limits: quotas(evidence, requests),
        ..Report::default()
    };
    report.notes.push(format!(
        "Each step of a recovery may take {} s, so that a busy machine does not decide the verdict.",
        DEADLINE.as_secs()
    ));
    if let Some(plant) = options.plant {
        report.notes.push(format!(
            "A bug was planted on purpose: {}",
            plant.describe()
        ));
    }
    report
}

/// A recovery belongs to the fault of its episode that was lifted last.
fn faults(evidence: &Evidence) -> Vec<Fault> {
    let mut faults: Vec<Fault> = evidence
        .faults
        .iter()
        .map(|fault| Fault {
            kind: fault.kind.clone(),
            detail: fault.detail.clone(),
            start_ms: fault.from_us / 1_000,
            end_ms: fault.to_us / 1_000,
            recovery: Recovery::NotMeasured,
        })
        .collect();
    for recovery in &evidence.recoveries {
        let lifted = faults
            .iter_mut()
            .rfind(|fault| fault.end_ms <= recovery.from_us / 1_000);
        if let Some(fault) = lifted.filter(|fault| fault.recovery == Recovery::NotMeasured) {
            let took_us = recovery.took_us.as_ref();
            fault.recovery = took_us.map_or(Recovery::Never, |us| Recovery::AfterMs(us / 1_000));
        }
    }
    faults.sort_by_key(|fault| fault.start_ms);
    faults
}

fn traffic(requests: &[Request]) -> Traffic {
    let mut traffic = Traffic::default();
    for request in requests {
        let (at_ms, latency_us) = (
            request.sent_us / 1_000,
            request.answered_us - request.sent_us,
        );
        match request.outcome {
            Outcome::Ok => traffic.record(at_ms, report::Outcome::Admitted, latency_us),
            Outcome::Refused(reason) => traffic.record_refusal(at_ms, reason, latency_us),
            Outcome::Unknown => traffic.record(at_ms, report::Outcome::Unknown, latency_us),
            Outcome::Unsent => traffic.record(at_ms, report::Outcome::Unsent, latency_us),
        }
    }
    traffic
}

fn quotas(evidence: &Evidence, requests: &[Request]) -> Vec<LimitUse> {
    let totals = checker::totals(evidence, requests);
    let mut quotas = Vec::new();
    for (customer, plan) in CUSTOMERS.iter().enumerate() {
        let Some(quota) = plan.quota() else { continue };
        let steps = limits::ceiling(evidence, requests, customer, quota);
        let change = |(at_us, limit): &(u64, u64)| LimitChange {
            at_ms: at_us / 1_000,
            limit: *limit,
        };
        let mut used = LimitUse {
            name: format!("{} of {}", METERS[quota.meter], customer_id(customer)),
            limit: steps[0].1,
            changes: steps[1..].iter().map(change).collect(),
            unknown: totals[customer][quota.meter].unknown,
            metered: evidence
                .books
                .as_ref()
                .map(|books| books.usage[customer][quota.meter]),
            ..LimitUse::default()
        };
        for request in limits::admitted(requests, customer) {
            used.admitted.add(
                request.answered_us / 1_000,
                ROUTES[request.route].cost[quota.meter],
            );
        }
        quotas.push(used);
    }
    quotas
}

/// Writes the report, and the raw evidence for whoever has to explain a violation.
pub(super) fn save(
    dir: &Path,
    report: &Report,
    evidence: &Evidence,
    requests: &[Request],
) -> io::Result<()> {
    report.write(dir)?;
    std::fs::write(dir.join("evidence.json"), serde_json::to_vec(evidence)?)?;
    let mut file = BufWriter::new(File::create(dir.join("requests.tsv"))?);
    writeln!(file, "sent_us\tanswered_us\tedge\tkey\tpath\toutcome")?;
    for Request {
        sent_us,
        answered_us,
        edge,
        key,
        route,
        outcome,
        ..
    } in requests
    {
        writeln!(
            file,
            "{sent_us}\t{answered_us}\t{edge}\t{key}\t{}\t{outcome:?}",
            ROUTES[*route].path
        )?;
    }
    file.flush()
}
