//! Checks that acknowledged changes were kept, and that revoked keys stopped working.

use super::super::evidence::{Change, Evidence, Request, What};
use super::NO_BOOKS;
use crate::chaos::history::Outcome;
use std::collections::BTreeMap;
use tollgate::chaos::report::Property;

/// An edge that is cut off may admit a revoked key for its `max_stale` of 30 s, plus clock drift.
const STALE_US_MAX: u64 = 30_500_000;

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

pub(super) fn changes_are_kept(evidence: &Evidence) -> Property {
    let undone = evidence
        .changes
        .iter()
        .filter(|change| may_be_undone(evidence, change));
    let mut property = Property::new(
        "Every acknowledged change is kept, applied once and audited",
        format!(
            "{} changes were checked. Another {} were made between a backup and its restore.",
            durable(evidence).count(),
            undone.count()
        ),
    );
    let Some(books) = &evidence.books else {
        property.untested(NO_BOOKS);
        return property;
    };
    let mut credited = BTreeMap::<usize, u64>::new();
    for (change, acknowledged_us) in durable(evidence) {
        let is_kept = match change.what {
            What::Raise { customer, units } => books.quotas.get(&customer) >= Some(&units),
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
    property
}

pub(super) fn revoked_keys_stop(evidence: &Evidence, requests: &[Request]) -> Property {
    let revoked: BTreeMap<usize, u64> = durable(evidence)
        .filter_map(|(change, at_us)| match change.what {
            What::RevokeKey(key) => Some((key, at_us)),
            _ => None,
        })
        .collect();
    let later = requests.iter().filter_map(|request| {
        Some((
            request,
            request.sent_us.checked_sub(*revoked.get(&request.key)?)?,
        ))
    });
    let later: Vec<(&Request, u64)> = later.collect();
    let admitted = || {
        later
            .iter()
            .filter(|(request, _)| request.outcome == Outcome::Ok)
    };
    let mut property = Property::new(
        "A revoked key stops working, at the latest when an edge's catalog is stale",
        format!(
            "{} keys were revoked and then presented {} times. The last admission came {} ms after a revocation.",
            revoked.len(),
            later.len(),
            admitted()
                .map(|(_, after_us)| after_us / 1_000)
                .max()
                .unwrap_or(0)
        ),
    );
    for (request, after_us) in admitted().filter(|(_, after_us)| *after_us > STALE_US_MAX) {
        let words = format!(
            "edge {} admitted key {} {} ms after its revocation",
            request.edge,
            request.key,
            after_us / 1_000
        );
        property.violate(Some(request.sent_us / 1_000), words);
    }
    property
}
