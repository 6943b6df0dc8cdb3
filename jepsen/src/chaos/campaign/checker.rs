//! Judges a campaign by comparing what clients were told with what the cluster recorded.
//!
//! The checker uses no code of the product except the types of the report. Only definite answers
//! count against a promise, and no latency decides a verdict.

mod changes;
pub mod limits;

use super::catalog::{CUSTOMERS, METERS, ROUTES, customer_id, owner};
use super::evidence::{Evidence, Request, What};
use crate::chaos::history::Outcome;
use tollgate::chaos::report::Property;

/// A killed edge may lose the usage of its last `journal_interval`.
const KILL_LOSES_US: u64 = 1_000_000;

/// How far ledger time may be ahead of the true time. The smallest clock jump is much larger.
const TIME_AHEAD_MS_MAX: u64 = 30_000;

const NO_BOOKS: &str = "the cluster's final state could not be read";

/// Judges every promise. `requests` must be in the order of their responses.
#[must_use]
pub fn judge(evidence: &Evidence, requests: &[Request]) -> Vec<Property> {
    let totals = totals(evidence, requests);
    vec![
        limits::quotas_hold(evidence, requests),
        limits::rates_hold(evidence, requests),
        nothing_is_overbilled(evidence, &totals),
        usage_is_billed(evidence, &totals),
        command_passed(
            "Statements, usage records and the ledger agree",
            evidence.books.as_ref().map(|books| &books.reconciliation),
        ),
        changes::changes_are_kept(evidence),
        changes::revoked_keys_stop(evidence, requests),
        command_passed(
            "The audit log verifies on every node",
            evidence.books.as_ref().map(|books| &books.audit),
        ),
        replicas_agree(evidence),
        time_follows_the_majority(evidence),
        processes_survive(evidence),
        service_returns(evidence),
    ]
}

/// The units of one customer on one meter, as the clients know them.
#[derive(Debug, Clone, Copy, Default)]
pub struct Total {
    /// The units that were admitted.
    pub admitted: u64,
    /// The units of requests without an answer, which may have been admitted.
    pub unknown: u64,
    /// The admitted units that the kill of an edge or a restore may have lost.
    pub at_risk: u64,
}

/// Adds up the requests by customer and meter.
#[must_use]
pub fn totals(evidence: &Evidence, requests: &[Request]) -> Vec<[Total; 3]> {
    let lost_keys: Vec<usize> = evidence
        .changes
        .iter()
        .filter_map(|change| match change.what {
            What::CreateKey(key) if changes::may_be_undone(evidence, change) => Some(key),
            _ => None,
        })
        .collect();
    let mut totals = vec![[Total::default(); 3]; CUSTOMERS.len()];
    for request in requests {
        let overlaps = |from_us, to_us| request.answered_us >= from_us && request.sent_us <= to_us;
        let killed = evidence.edge_kills.iter().any(|kill| {
            let from_us = kill.before_us.saturating_sub(KILL_LOSES_US);
            kill.edge == request.edge && overlaps(from_us, kill.after_us)
        });
        // Edges offer later usage again, but a restored cluster cannot bill a key that it lacks.
        let restored = evidence.restores.iter().any(|restore| {
            overlaps(restore.backup_us, restore.lost_us)
                || overlaps(restore.lost_us, restore.recovered_us)
                    && lost_keys.contains(&request.key)
        });
        let costs = ROUTES[request.route].cost;
        for (total, cost) in totals[owner(request.key)].iter_mut().zip(costs) {
            match request.outcome {
                Outcome::Ok => {
                    total.admitted += cost;
                    total.at_risk += if killed || restored { cost } else { 0 };
                }
                Outcome::Unknown => total.unknown += cost,
                Outcome::Refused(_) | Outcome::Unsent => {}
            }
        }
    }
    totals
}

/// The name, the clients' total and the metered units of each meter of each customer.
fn lines(evidence: &Evidence, totals: &[[Total; 3]]) -> Vec<(String, Total, u64)> {
    let mut lines = Vec::new();
    let usage = evidence.books.iter().flat_map(|books| &books.usage);
    for (customer, (totals, metered)) in totals.iter().zip(usage).enumerate() {
        for ((meter, total), metered) in METERS.iter().zip(totals).zip(metered) {
            lines.push((
                format!("{meter} of {}", customer_id(customer)),
                *total,
                *metered,
            ));
        }
    }
    lines
}

fn nothing_is_overbilled(evidence: &Evidence, totals: &[[Total; 3]]) -> Property {
    let lines = lines(evidence, totals);
    let billed: u64 = lines.iter().map(|line| line.2).sum();
    let admitted: u64 = lines.iter().map(|line| line.1.admitted).sum();
    let unknown: u64 = lines.iter().map(|line| line.1.unknown).sum();
    let mut property = Property::new(
        "Nobody is billed for more than was admitted",
        format!(
            "{billed} units were billed and {admitted} admitted. Another {unknown} got no answer."
        ),
    );
    for (
        name,
        Total {
            admitted, unknown, ..
        },
        billed,
    ) in lines
    {
        if billed > admitted + unknown {
            let words = format!(
                "{name}: {billed} billed, but {admitted} admitted and {unknown} without an answer"
            );
            property.violate(None, words);
        }
    }
    if evidence.books.is_none() {
        property.untested(NO_BOOKS);
    }
    property
}

fn usage_is_billed(evidence: &Evidence, totals: &[[Total; 3]]) -> Property {
    let lines = lines(evidence, totals);
    let lost: u64 = lines
        .iter()
        .map(|line| line.1.admitted.saturating_sub(line.2))
        .sum();
    let at_risk: u64 = lines.iter().map(|line| line.1.at_risk).sum();
    let mut property = Property::new(
        "All usage is billed, except for what a killed edge or a restore may lose",
        format!(
            "{lost} units were not billed. The {} kills of edges and {} restores could have lost {at_risk}.",
            evidence.edge_kills.len(),
            evidence.restores.len()
        ),
    );
    for (
        name,
        Total {
            admitted, at_risk, ..
        },
        billed,
    ) in lines
    {
        if billed + at_risk < admitted {
            let words = format!(
                "{name}: {admitted} admitted and {billed} billed, but only {at_risk} may be lost"
            );
            property.violate(None, words);
        }
    }
    if evidence.books.is_none() {
        property.untested(NO_BOOKS);
    }
    property
}

fn command_passed(name: &str, output: Option<&Result<String, String>>) -> Property {
    let passed = output.and_then(|output| output.as_ref().ok());
    let mut property = Property::new(name, passed.cloned().unwrap_or_default());
    match output {
        Some(Ok(_)) => {}
        Some(Err(words)) => property.violate(None, words.clone()),
        None => property.untested(NO_BOOKS),
    }
    property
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
