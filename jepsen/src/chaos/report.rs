//! Turns the evidence of a run into its report.

use super::catalog::{AMPLE, METERS};
use super::checker::{self, Run, limits};
use super::evidence::{Evidence, Outcome, Request};
use super::run::Options;
use super::schedule::EDGES;
use super::testbed::DEADLINE;
use clap::ValueEnum;
use tollgate::chaos::report::{
    self, Fact, Fault, LimitChange, LimitUse, Recovery, Report, Traffic,
};

/// Judges the run. The caller adds its start.
pub(super) fn build(options: &Options, evidence: &Evidence, requests: &[Request]) -> Report {
    let (seed, nodes) = (options.seed, options.schedule.nodes);
    let duration_ms = requests.last().map_or(0, |last| last.answered_us / 1_000);
    let gateways = if evidence.catalog.has_routes {
        ", each behind nginx"
    } else {
        ""
    };
    let run = Run::new(evidence, requests);
    let mut report = Report {
        title: format!(
            "Chaos {} with seed {seed} on {nodes} nodes",
            options.replay[1]
        ),
        duration_ms,
        replay: options.replay.clone(),
        setup: vec![
            Fact::new("Seed", seed),
            Fact::new("Nodes", nodes),
            Fact::new("Edges", format!("{EDGES}{gateways}")),
            Fact::new("Customers", evidence.catalog.customers.len()),
            Fact::new("Administrative changes", evidence.changes.len()),
        ],
        faults: faults(evidence),
        traffic: traffic(requests),
        limits: quotas(&run),
        ..checker::judge(&run)
    };
    if !options.schedule.is_scenario {
        report.notes.push(format!(
            "Each step of a recovery may take {} s, so that a busy machine does not decide the verdict.",
            DEADLINE.as_secs()
        ));
    }
    let plant = options.plant.and_then(|plant| plant.to_possible_value());
    if let Some(help) = plant.as_ref().and_then(|plant| plant.get_help()) {
        report
            .notes
            .push(format!("A bug was planted on purpose: {help}"));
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

fn quotas(run: &Run<'_>) -> Vec<LimitUse> {
    let mut quotas = Vec::new();
    for account in &run.accounts {
        if !account.is_first || account.day.is_some() || account.quota.units >= AMPLE {
            continue;
        }
        let (steps, meter) = (limits::ceiling(run, account), account.quota.meter);
        let change = |(at_us, limit): &(u64, u64)| LimitChange {
            at_ms: at_us / 1_000,
            limit: *limit,
        };
        let mut used = LimitUse {
            name: format!("{} of {}", METERS[meter], account.customer.id),
            limit: steps[0].1,
            changes: steps[1..].iter().map(change).collect(),
            unknown: account.total.unknown,
            metered: run.metered(&account.customer.id, meter),
            ..LimitUse::default()
        };
        for request in &account.admitted {
            used.admitted
                .add(request.answered_us / 1_000, request.units(meter));
        }
        quotas.push(used);
    }
    quotas
}
