//! Checks that customers get what their quotas have left.
//!
//! A check takes from all accounts of its key or from none, so a refusal is correct if any one of
//! them had less left than the check costs.

use super::super::evidence::{Outcome, Request, What};
use super::accounts::Run;
use std::collections::{BTreeMap, BTreeSet};
use tollgate::chaos::report::Property;

/// An edge reuses the issuer's refusal for a second. This is twice that.
const REFUSAL_AGE_US_MAX: u64 = 2_000_000;

fn refusals<'a>(run: &Run<'a>) -> impl Iterator<Item = &'a Request> + use<'a> {
    let requests = run.requests.iter();
    requests.filter(|request| request.outcome == Outcome::Refused("quota_exceeded"))
}

/// The requests that took from an account, or may have.
fn takers<'a>(run: &Run<'a>) -> Vec<Vec<&'a Request>> {
    let mut takers = vec![Vec::new(); run.accounts.len()];
    for request in run.requests {
        if matches!(request.outcome, Outcome::Ok | Outcome::Unknown) {
            for account in run.accounts_of(request) {
                takers[account].push(request);
            }
        }
    }
    takers
}

/// Examines the first refusal of each quota that is never raised. After it, the remainder may be at
/// one edge, and too small for the check that was refused there.
pub(super) fn used_before_refused(run: &Run<'_>) -> Property {
    let mut it = Property::new("99.9% of a quota is usable before its first refusal", "");
    let (takers, mut ended) = (takers(run), BTreeSet::new());
    let (mut units, mut used) = (0, 0);
    for refusal in refusals(run) {
        let own = run.accounts_of(refusal);
        if own
            .iter()
            .any(|n| ended.contains(n) || run.accounts[*n].quota.step > 0)
        {
            continue;
        }
        let mut words = Vec::new();
        for position in &own {
            let account = &run.accounts[*position];
            let (limit, meter) = (account.quota.units, account.quota.meter);
            let earlier = takers[*position]
                .iter()
                .filter(|it| it.sent_us <= refusal.answered_us);
            let taken: u64 = earlier.map(|request| request.units(meter)).sum();
            if taken + refusal.units(meter) > limit || taken * 1_000 >= limit * 999 {
                ended.insert(*position);
                (units, used) = (units + limit, used + taken);
            }
            words.push(format!("{taken} of {limit} units of {}", account.name));
        }
        if !own.iter().any(|position| ended.contains(position)) {
            let words = format!(
                "a check of {} was refused after {}",
                refusal.units(0),
                words.join(" and ")
            );
            it.violate(Some(refusal.answered_us / 1_000), words);
        }
    }
    it.measured = format!(
        "{} quotas ran out after {used} of their {units} units.",
        ended.len()
    );
    if ended.is_empty() {
        it.untested("no quota was used up");
    }
    it
}

/// Examines the refusals at the end of the run whose accounts had not changed for two seconds.
/// Edges have returned their units since, so the ledger shows what was really left.
pub(super) fn refused_is_used_up(run: &Run<'_>) -> Property {
    let mut it = Property::new("A quota that still refuses at the end is used up", "");
    let end_us = run.requests.last().map_or(0, |last| last.answered_us);
    let last_us = |takers: &Vec<&Request>| takers.last().map_or(0, |last| last.answered_us);
    let mut changed_us: Vec<u64> = takers(run).iter().map(last_us).collect();
    for change in &run.evidence.changes {
        for (account, changed_us) in run.accounts.iter().zip(&mut changed_us) {
            if matches!(change.what, What::Raise { customer, .. } if customer == account.position && account.is_first)
            {
                *changed_us = change.acknowledged_us.unwrap_or(u64::MAX).max(*changed_us);
            }
        }
    }
    let mut wrong = BTreeMap::new();
    let mut keys = BTreeSet::new();
    for refusal in refusals(run).filter(|it| it.answered_us + REFUSAL_AGE_US_MAX >= end_us) {
        let own = run.accounts_of(refusal);
        let is_quiet =
            |n: &usize| changed_us[*n].saturating_add(REFUSAL_AGE_US_MAX) <= refusal.answered_us;
        // An account without a row has never been leased from, so all of it is left.
        let has_room = |n: &usize| {
            let account = &run.accounts[*n];
            account.rows.iter().all(|row| {
                let taken = (row.settled + row.out).saturating_sub(row.excess);
                taken + refusal.units(account.quota.meter) <= row.limit.unwrap_or(0)
            })
        };
        if own.iter().all(is_quiet) {
            keys.insert(refusal.key);
            wrong.extend(own.iter().all(has_room).then_some((refusal.key, refusal)));
        }
    }
    for (key, refusal) in wrong {
        let (customer, cost) = (&run.evidence.catalog.owner(key).id, refusal.units(0));
        let words =
            format!("{customer} was refused a check of {cost}, although its accounts had room");
        it.violate(Some(refusal.answered_us / 1_000), words);
    }
    it.measured = format!("{} keys were refused until the end.", keys.len());
    it
}
