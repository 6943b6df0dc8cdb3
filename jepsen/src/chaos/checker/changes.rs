//! Checks that acknowledged changes were kept, and that revoked keys stopped working.

use super::super::evidence::{Books, Change, Evidence, Outcome, What};
use super::accounts::Run;
use std::collections::BTreeMap;
use tollgate::chaos::report::Property;

/// An edge that is cut off may admit a revoked key for its `max_stale` of 30 s, plus clock drift.
const STALE_US_MAX: u64 = 30_300_000;

/// How long a revocation may take to reach an edge when nothing is wrong.
const PUSH_US_MAX: u64 = 1_000_000;

/// True if the change may have been made between a backup and the loss of the cluster.
pub(super) fn may_be_undone(evidence: &Evidence, change: &Change) -> bool {
    let made_by_us = change.acknowledged_us.unwrap_or(u64::MAX);
    let mut restores = evidence.restores.iter();
    restores.any(|restore| made_by_us >= restore.backup_us && change.sent_us <= restore.lost_us)
}

/// The changes that the cluster must still have, each with the time of its acknowledgement.
fn durable(evidence: &Evidence) -> impl Iterator<Item = (&Change, u64)> {
    let kept = evidence
        .changes
        .iter()
        .filter(|change| !may_be_undone(evidence, change));
    kept.filter_map(|change| Some((change, change.acknowledged_us?)))
}

pub(super) fn changes_are_kept(run: &Run<'_>, books: &Books, property: &mut Property) {
    let evidence = run.evidence;
    let undone = evidence
        .changes
        .iter()
        .filter(|change| may_be_undone(evidence, change));
    property.measured = format!(
        "{} changes were checked. Another {} were made between a backup and its restore.",
        durable(evidence).count(),
        undone.count()
    );
    let raised = run
        .accounts
        .iter()
        .filter(|it| it.is_first && it.quota.step > 0);
    let quotas = raised.filter_map(|it| Some((it.position, it.rows.first()?.limit?)));
    let quotas: BTreeMap<usize, u64> = quotas.collect();
    let mut credited = BTreeMap::<usize, u64>::new();
    for (change, acknowledged_us) in durable(evidence) {
        let is_kept = match change.what {
            What::Raise { customer, units } => quotas.get(&customer) >= Some(&units),
            What::Credit { customer, units } => {
                let sum = credited.entry(customer).or_default();
                *sum += units;
                books.credits.get(&customer) >= Some(&*sum)
            }
            What::CreateKey(key) => books.keys.contains_key(&key),
            What::RevokeKey(key) => books.keys.get(&key) == Some(&true),
        };
        let at_ms = Some(acknowledged_us / 1_000);
        if !is_kept {
            property.violate(
                at_ms,
                format!("{:?} was acknowledged and is lost", change.what),
            );
        } else if !books.audited.contains(&change.reason) {
            property.violate(at_ms, format!("{:?} is not in the audit log", change.what));
        }
    }
    for (customer, found) in &books.credits {
        let sent = evidence.changes.iter().map(|change| match change.what {
            What::Credit {
                customer: whose,
                units,
            } if whose == *customer => units,
            _ => 0,
        });
        let sent: u64 = sent.sum();
        if *found > sent {
            property.violate(
                None,
                format!("customer {customer} has {found} credits, but bought {sent}"),
            );
        }
    }
    for (customer, found) in quotas {
        let raises = evidence
            .changes
            .iter()
            .filter_map(|change| match change.what {
                What::Raise {
                    customer: whose,
                    units,
                } if whose == customer => Some(units),
                _ => None,
            });
        if let Some(highest) = raises.max().filter(|highest| found > *highest) {
            let words =
                format!("customer {customer} has a quota of {found}, but asked for {highest}");
            property.violate(None, words);
        }
    }
}

pub(super) fn revoked_keys_stop(run: &Run<'_>) -> Property {
    let name = "A revoked key stops working, at the latest when an edge's catalog is stale";
    admissions_end(run, name, 0, STALE_US_MAX)
}

pub(super) fn revocations_are_pushed(run: &Run<'_>) -> Property {
    let name = "When all faults are repaired, every edge refuses a revoked key within a second";
    admissions_end(run, name, run.evidence.calm_from_us, PUSH_US_MAX)
}

/// Checks that no key is admitted later than `within_us` after both its revocation and `from_us`.
fn admissions_end(run: &Run<'_>, name: &str, from_us: u64, within_us: u64) -> Property {
    let revoked: BTreeMap<usize, u64> = durable(run.evidence)
        .filter_map(|(change, at_us)| match change.what {
            What::RevokeKey(key) => Some((key, at_us.max(from_us))),
            _ => None,
        })
        .collect();
    let (mut property, mut presented, mut latest_ms) = (Property::new(name, ""), 0, 0);
    for request in run.requests {
        let since = revoked.get(&request.key);
        let Some(after_us) = since.and_then(|since| request.sent_us.checked_sub(*since)) else {
            continue;
        };
        presented += 1;
        if request.outcome == Outcome::Ok {
            let (edge, key, after_ms) = (request.edge, request.key, after_us / 1_000);
            latest_ms = after_ms.max(latest_ms);
            if after_us > within_us {
                let words =
                    format!("edge {edge} admitted the revoked key {key} after {after_ms} ms");
                property.violate(Some(request.sent_us / 1_000), words);
            }
        }
    }
    property.measured = format!(
        "{} keys were revoked and then presented {presented} times. The last admission came after {latest_ms} ms.",
        revoked.len()
    );
    property
}
