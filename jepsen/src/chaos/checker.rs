//! Judges a run by comparing what clients were told with what the cluster recorded.
//!
//! The checker uses no code of the product except the types of the report. Only definite answers
//! count against a promise, and no latency decides a verdict unless a requirement says so.

mod accounts;
mod billing;
mod changes;
pub(super) mod limits;
mod requirements;
mod usable;

pub use accounts::Run;

use super::evidence::{Books, Evidence};
use tollgate::chaos::report::{Property, Report};

/// How far ledger time may be ahead of the true time. The smallest clock jump is much larger.
const TIME_AHEAD_MS_MAX: u64 = 30_000;

/// Judges every promise. The report has only the properties and the problems.
#[must_use]
pub fn judge(run: &Run<'_>) -> Report {
    let (evidence, usage) = (run.evidence, billing::usage(run));
    let with_books = |name: &str, check: &dyn Fn(&Books, &mut Property)| {
        let mut property = Property::new(name, "");
        match &evidence.books {
            Some(books) => check(books, &mut property),
            None => property.untested("the cluster's final state could not be read"),
        }
        property
    };
    let always = [
        limits::quotas_hold(run),
        limits::rates_hold(run),
        with_books("The ledger issues no more than a limit", &|books, it| {
            billing::ledger_is_within_limits(run, books, it);
        }),
        with_books(
            "Nobody is billed for more than was admitted",
            &|books, it| billing::nothing_is_overbilled(run, books, &usage, it),
        ),
        with_books(
            "All usage is billed, except for what a killed edge or a restore may lose",
            &|books, it| billing::usage_is_billed(run, books, &usage, it),
        ),
        with_books(
            "Metered usage equals what each limit has settled",
            &|_, it| billing::metered_is_settled(run, it),
        ),
        with_books(
            "Units that a crash loses are forfeited or refunded as the plan says",
            &|books, it| billing::lost_units_follow_the_plan(run, books, it),
        ),
        with_books(
            "Statements, usage records and the ledger agree",
            &|books, it| command_passed(&books.reconciliation, it),
        ),
        with_books(
            "Every acknowledged change is kept, applied once and audited",
            &|books, it| changes::changes_are_kept(run, books, it),
        ),
        changes::revoked_keys_stop(run),
        with_books("The audit log verifies on every node", &|books, it| {
            command_passed(&books.audit, it);
        }),
        replicas_agree(evidence),
        time_follows_the_majority(evidence),
        processes_survive(evidence),
        service_returns(evidence),
    ];
    let own = evidence
        .requirements
        .iter()
        .flat_map(|it| requirements::judge(run, it));
    let problem = evidence.ended_early.iter();
    Report {
        properties: own.chain(always).collect(),
        problems: problem
            .map(|why| format!("The run ended early: {why}"))
            .collect(),
        ..Report::default()
    }
}

fn command_passed(output: &Result<String, String>, property: &mut Property) {
    match output {
        Ok(sentence) => property.measured.clone_from(sentence),
        Err(words) => property.violate(None, words),
    }
}

fn replicas_agree(evidence: &Evidence) -> Property {
    let pairs = evidence.digests.iter().zip(evidence.digests.iter().skip(1));
    let pairs: Vec<_> = pairs
        .filter(|(one, other)| one.position == other.position)
        .collect();
    let mut property = Property::new(
        "All nodes have the same ledger",
        format!(
            "{} pairs of digests at the same log index were compared.",
            pairs.len()
        ),
    );
    if pairs.is_empty() {
        property.untested("no two nodes were seen at the same log index");
    }
    for (one, other) in pairs {
        if one.digest != other.digest {
            let words = format!(
                "at index {}, node {} has {} and node {} has {}",
                one.position.1, one.node, one.digest, other.node, other.digest
            );
            property.violate(None, words);
        }
    }
    property
}

fn time_follows_the_majority(evidence: &Evidence) -> Property {
    let words = format!(
        "Ledger time was at most {} ms ahead of the true time.",
        evidence.time_ahead_ms
    );
    let mut property = Property::new(
        "One wrong clock does not move the cluster's time ahead",
        words.clone(),
    );
    if evidence.time_ahead_ms > TIME_AHEAD_MS_MAX {
        property.violate(None, words);
    }
    property
}

fn processes_survive(evidence: &Evidence) -> Property {
    let mut property = Property::new(
        "No process exits unasked or panics",
        format!(
            "There were {} such exits and panics.",
            evidence.deaths.len()
        ),
    );
    for death in &evidence.deaths {
        property.violate(None, death.clone());
    }
    property
}

fn service_returns(evidence: &Evidence) -> Property {
    let recoveries = evidence.recoveries.iter();
    let mut times: Vec<u64> = recoveries
        .filter_map(|one| one.took_us.clone().ok())
        .collect();
    times.sort_unstable();
    let ms = |time: Option<&u64>| time.map_or(0, |us| us / 1_000);
    let mut property = Property::new(
        "Full service returns after every fault",
        format!(
            "{} recoveries took {} ms in the median and {} ms at most.",
            times.len(),
            ms(times.get(times.len() / 2)),
            ms(times.last())
        ),
    );
    for recovery in &evidence.recoveries {
        if let Err(words) = &recovery.took_us {
            property.violate(Some(recovery.from_us / 1_000), words.clone());
        }
    }
    property
}
