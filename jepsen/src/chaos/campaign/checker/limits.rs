//! Checks that quotas and rates held at every moment of a campaign.

use super::super::catalog::{BURST, CUSTOMERS, Plan, Quota, RATE, ROUTES, customer_id, owner};
use super::super::evidence::{Evidence, Request, What};
use crate::chaos::history::Outcome;
use tollgate::chaos::report::Property;

const MINUTE_US: u64 = 60_000_000;

/// A rate is checked over every period that has up to this many admissions, and over the whole run.
const RATE_PERIOD_REQUESTS: usize = 200;

/// The admitted requests of a customer.
pub fn admitted(requests: &[Request], customer: usize) -> impl Iterator<Item = &Request> {
    let is_admitted = move |r: &&Request| r.outcome == Outcome::Ok && owner(r.key) == customer;
    requests.iter().filter(is_admitted)
}

/// The most units that a customer may have been admitted, as steps of a time and a total.
///
/// A raise or a credit counts from the moment at which it was sent. A restore forgets what was used
/// after its backup, so those units may be admitted a second time. They are at most what the lost
/// cluster had left at the backup, so the restored one cannot excuse its own admissions.
#[must_use]
pub fn ceiling(
    evidence: &Evidence,
    requests: &[Request],
    customer: usize,
    quota: Quota,
) -> Vec<(u64, u64)> {
    let mut additions = vec![(0, quota.units + quota.cap)];
    let mut highest = quota.units;
    for change in &evidence.changes {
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
    if CUSTOMERS[customer] == Plan::Minute {
        // The second window may begin right after the start.
        let minutes = requests
            .last()
            .map_or(0, |last| last.answered_us / MINUTE_US);
        additions.extend((0..=minutes).map(|minute| (minute * MINUTE_US, quota.units)));
    }
    for restore in &evidence.restores {
        let units = |counts: &dyn Fn(&Request) -> bool| -> u64 {
            let counted = admitted(requests, customer).filter(|r| counts(r));
            counted.map(|r| ROUTES[r.route].cost[quota.meter]).sum()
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

pub(super) fn quotas_hold(evidence: &Evidence, requests: &[Request]) -> Property {
    let count = |is: fn(&Request) -> bool| requests.iter().filter(|r| is(r)).count();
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
    for (customer, plan) in CUSTOMERS.iter().enumerate() {
        let Some(quota) = plan.quota() else { continue };
        let steps = ceiling(evidence, requests, customer, quota);
        let mut used = 0;
        for request in admitted(requests, customer) {
            used += ROUTES[request.route].cost[quota.meter];
            let (_, most) = steps[steps.partition_point(|step| step.0 <= request.answered_us) - 1];
            if used > most {
                let words = format!(
                    "{} was admitted {used} units when at most {most} were allowed",
                    customer_id(customer)
                );
                property.violate(Some(request.answered_us / 1_000), words);
                break;
            }
        }
    }
    property
}

pub(super) fn rates_hold(evidence: &Evidence, requests: &[Request]) -> Property {
    let refused = requests.iter().filter(|r| {
        r.outcome == Outcome::Refused("rate_limited") && CUSTOMERS[owner(r.key)] == Plan::Paced
    });
    let refused = refused.count();
    let mut property = Property::new(
        "No rate is exceeded across the edges",
        format!(
            "{refused} requests were refused for a rate of {RATE} units a second with a burst of {BURST}."
        ),
    );
    if refused == 0 {
        property.untested("no rate was ever used up");
    }
    for customer in (0..CUSTOMERS.len()).filter(|customer| CUSTOMERS[*customer] == Plan::Paced) {
        let mut all: Vec<&Request> = admitted(requests, customer).collect();
        all.sort_unstable_by_key(|request| request.sent_us);
        let periods =
            (0..all.len()).map(|first| &all[first..all.len().min(first + RATE_PERIOD_REQUESTS)]);
        let mut periods = periods.chain([&all[..]]);
        if let Some((at_us, words)) = periods.find_map(|period| excess(evidence, period)) {
            property.violate(
                Some(at_us / 1_000),
                format!("{} {words}", customer_id(customer)),
            );
        }
    }
    property
}

/// Finds a period that begins with the first request, and in which more was admitted than the rate
/// allows. The requests are in the order in which they were sent.
fn excess(evidence: &Evidence, requests: &[&Request]) -> Option<(u64, String)> {
    let from_us = requests.first()?.sent_us;
    let (mut units, mut to_us) = (0, from_us);
    for request in requests {
        units += ROUTES[request.route].cost[0];
        to_us = to_us.max(request.answered_us);
        // Clocks may differ by 1%, and a restored cluster may start with full buckets.
        let refill = (RATE * (to_us - from_us) * 101).div_ceil(100_000_000);
        let restores = evidence.restores.iter();
        let restores = restores.filter(|r| r.lost_us <= to_us && r.recovered_us >= from_us);
        let most = BURST * (1 + restores.count() as u64) + refill;
        if units > most {
            let ms = (to_us - from_us) / 1_000;
            return Some((
                to_us,
                format!("was admitted {units} units in {ms} ms, when at most {most} were allowed"),
            ));
        }
    }
    None
}
