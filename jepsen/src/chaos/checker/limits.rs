//! Checks that quotas and rates held at every moment of a run.

use super::super::catalog::{Per, Rate, Window};
use super::super::evidence::{Evidence, Outcome, Request, What};
use super::accounts::{Account, Run};
use std::collections::BTreeSet;
use tollgate::chaos::report::Property;

const MINUTE_US: u64 = 60_000_000;

/// A rate is checked over every period that has up to this many admissions, and over the whole run.
const RATE_PERIOD_REQUESTS: usize = 20_000;

/// The most units that an account may have admitted, as steps of a time and a total.
///
/// A raise or a credit counts from the moment at which it was sent. A restore forgets what was used
/// after its backup, so those units may be admitted a second time. They are at most what the lost
/// cluster had left at the backup, so the restored one cannot excuse its own admissions.
/// A refund gives back units that a killed edge may have admitted without reporting them.
pub(crate) fn ceiling(run: &Run<'_>, account: &Account<'_>) -> Vec<(u64, u64)> {
    let (evidence, customer, quota) = (run.evidence, account.position, account.quota);
    let days = 1 + u64::from(quota.window == Window::Day && account.day.is_none());
    let refunded = match evidence.catalog.refunds {
        true => account
            .sum(|row| row.written_off)
            .min(account.total.at_risk),
        false => 0,
    };
    let mut additions = vec![(0, quota.units * days + quota.cap + refunded)];
    let mut highest = quota.units;
    for change in evidence.changes.iter().filter(|_| account.is_first) {
        match change.what {
            What::Raise {
                customer: whose,
                units,
            } if whose == customer && units > highest => {
                additions.push((change.sent_us, units - highest));
                highest = units;
            }
            What::Credit {
                customer: whose,
                units,
            } if whose == customer => {
                additions.push((change.sent_us, units));
            }
            _ => {}
        }
    }
    if quota.window == Window::Minute {
        // The second window may begin right after the start.
        let minutes = run
            .requests
            .last()
            .map_or(0, |last| last.answered_us / MINUTE_US);
        additions.extend((0..=minutes).map(|minute| (minute * MINUTE_US, quota.units)));
    }
    for restore in &evidence.restores {
        let units = |counts: &dyn Fn(&Request) -> bool| -> u64 {
            let counted = account.admitted.iter().filter(|r| counts(r));
            counted.map(|r| r.units(quota.meter)).sum()
        };
        let saved = units(&|r| r.answered_us < restore.backup_us);
        let forgotten =
            units(&|r| r.answered_us >= restore.backup_us && r.sent_us <= restore.recovered_us);
        let before_loss = additions.iter().filter(|(at, _)| *at <= restore.lost_us);
        let allowed: u64 = before_loss.map(|(_, units)| units).sum();
        let left = allowed.saturating_sub(saved);
        additions.push((restore.lost_us, forgotten.min(left)));
    }
    additions.sort_unstable();
    let mut total = 0;
    for (_, units) in &mut additions {
        total += *units;
        *units = total;
    }
    additions
}

pub(super) fn quotas_hold(run: &Run<'_>) -> Property {
    let count = |is: fn(&Request) -> bool| run.requests.iter().filter(|r| is(r)).count();
    let refused = count(|r| r.outcome == Outcome::Refused("quota_exceeded"));
    let mut property = Property::new(
        "No quota is exceeded beyond its credits and its overage cap",
        format!(
            "{} requests were admitted, {} of them as overage, and {refused} were refused because a quota was used up.",
            count(|r| r.outcome == Outcome::Ok),
            count(|r| r.is_overage)
        ),
    );
    if refused == 0 {
        property.untested("no quota was ever used up");
    }
    let spans_accounts = |it: &Account<'_>| !it.is_first && it.total.admitted > 0;
    if count(|r| r.outcome == Outcome::Ok && r.units(0) > 1) == 0
        || !run.accounts.iter().any(spans_accounts)
    {
        property.untested("no request of several units, or none on several accounts, was admitted");
    }
    for account in &run.accounts {
        let (steps, mut used) = (ceiling(run, account), 0);
        for request in &account.admitted {
            used += request.units(account.quota.meter);
            let (_, most) = steps[steps.partition_point(|step| step.0 <= request.answered_us) - 1];
            if used > most {
                let words = format!(
                    "{} was admitted {used} units when at most {most} were allowed",
                    account.name
                );
                property.violate(Some(request.answered_us / 1_000), words);
                break;
            }
        }
    }
    property
}

pub(super) fn rates_hold(run: &Run<'_>) -> Property {
    let mut property = Property::new("No rate is exceeded across the edges", "");
    let (mut measured, mut is_contested) = (Vec::new(), true);
    for (customer, requests) in run.evidence.catalog.customers.iter().zip(&run.by_customer) {
        let rate = customer.rate.filter(|rate| rate.per == Per::Customer);
        let Some(rate) = rate.filter(|_| !requests.is_empty()) else {
            continue;
        };
        let having = |outcome| requests.iter().filter(move |it| it.outcome == outcome);
        let admitted: Vec<Request> = having(Outcome::Ok).map(|it| **it).collect();
        let refused = having(Outcome::Refused("rate_limited")).count();
        let edges: BTreeSet<u64> = admitted.iter().map(|request| request.edge).collect();
        is_contested &= refused > 0 && edges.len() > 1;
        measured.push(format!(
            "{} had {} requests admitted and {refused} refused.",
            customer.id,
            admitted.len()
        ));
        let found = admitted.iter().find_map(|first| {
            let later = &admitted[admitted.partition_point(|it| it.answered_us < first.sent_us)..];
            let is_whole_run = later.len() == admitted.len();
            let length = if is_whole_run {
                later.len()
            } else {
                later.len().min(RATE_PERIOD_REQUESTS)
            };
            excess(run.evidence, rate, first.sent_us, &later[..length])
        });
        if let Some((at_us, words)) = found {
            property.violate(Some(at_us / 1_000), format!("{} {words}", customer.id));
        }
    }
    property.measured = match measured.is_empty() {
        true => "The load has no rate for a whole customer.".to_owned(),
        false => measured.join(" "),
    };
    if !is_contested {
        property.untested("a rate was never used up, or only one edge admitted requests for it");
    }
    property
}

/// Finds a period that begins at `from_us`, and in which more was admitted than the rate allows. A
/// request that was both sent and answered in a period was admitted in it.
fn excess(
    evidence: &Evidence,
    rate: Rate,
    from_us: u64,
    admitted: &[Request],
) -> Option<(u64, String)> {
    let mut units = 0;
    for request in admitted.iter().filter(|request| request.sent_us >= from_us) {
        units += request.units(0);
        let (to_us, took_us) = (
            request.answered_us,
            request.answered_us.saturating_sub(from_us),
        );
        // Clocks may differ by 1%, and a restored cluster may start with full buckets.
        let mut most = rate.burst + (rate.per_hour * took_us * 101).div_ceil(360_000_000_000);
        if units > most {
            let restores = evidence.restores.iter();
            let restores = restores.filter(|r| r.lost_us <= to_us && r.recovered_us >= from_us);
            most += rate.burst * restores.count() as u64;
        }
        if units > most {
            let ms = took_us / 1_000;
            let words =
                format!("was admitted {units} units in {ms} ms, when at most {most} were allowed");
            return Some((to_us, words));
        }
    }
    None
}
