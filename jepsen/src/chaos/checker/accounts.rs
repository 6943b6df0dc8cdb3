//! Works out which accounts the ledger must have, and what clients know was taken from each.

use super::super::catalog::{Customer, DAYS, Per, Quota, Window};
use super::super::evidence::{Evidence, Outcome, Request, Row, What};
use super::changes::may_be_undone;
use std::collections::{BTreeMap, BTreeSet};

/// A killed edge may lose the usage of its last `journal_interval`.
const KILL_LOSES_US: u64 = 1_000_000;

/// An edge counts in a window that is over until it hears of that. One that has just started hears
/// ledger time from a node, where it stands still during an election.
const LATE_US_MAX: u64 = 3_000_000;

/// How much the machine's wall clock may be set while the clients' monotonic clock runs.
const CLOCK_SET_US_MAX: u64 = 100_000;

/// The units on one meter, as the clients know them.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Total {
    /// The units that were certainly admitted.
    pub(crate) admitted: u64,
    /// The units that may have been admitted, or may have counted in another window.
    pub(crate) unknown: u64,
    /// The admitted units that the kill of an edge or a restore may have lost.
    pub(crate) at_risk: u64,
}

/// One quota of a customer, of one of its licenses or of one of its keys, over all its windows. A
/// daily quota also has an account for each of its two days.
pub(crate) struct Account<'a> {
    /// The position of its customer.
    pub(crate) position: usize,
    pub(crate) customer: &'a Customer,
    pub(crate) quota: Quota,
    /// True for the customer's first quota, which raises and credits are for.
    pub(crate) is_first: bool,
    /// 0 for the day before midnight, and 1 for the day after it.
    pub(crate) day: Option<usize>,
    /// What the names of its rows in the ledger begin with.
    pub(crate) name: String,
    pub(crate) rows: Vec<&'a Row>,
    /// The keys whose requests take from it.
    pub(crate) keys: BTreeSet<usize>,
    /// The requests that were certainly admitted on it, in the order of their responses.
    pub(crate) admitted: Vec<&'a Request>,
    pub(crate) total: Total,
}

impl Account<'_> {
    /// Adds up a column of its rows.
    pub(super) fn sum(&self, column: fn(&Row) -> u64) -> u64 {
        self.rows.iter().map(|row| column(row)).sum()
    }

    /// Whether a request takes from the account if it is admitted: certainly, perhaps
    /// (`Some(false)`) or certainly not.
    fn counts(&self, request: &Request, midnight_us: u64) -> Option<bool> {
        let is_before = request.answered_us + CLOCK_SET_US_MAX < midnight_us;
        let is_after = request.sent_us > midnight_us + LATE_US_MAX;
        match self.day {
            _ if !self.keys.contains(&request.key) => None,
            None => Some(true),
            Some(0) => (!is_after).then_some(is_before),
            Some(_) => (!is_before).then_some(is_after),
        }
    }
}

/// The evidence of a run, arranged for the checks.
pub struct Run<'a> {
    pub(crate) evidence: &'a Evidence,
    /// All requests, in the order of their responses.
    pub(crate) requests: &'a [Request],
    /// The same by customer.
    pub(crate) by_customer: Vec<Vec<&'a Request>>,
    /// The accounts, in the order of their customers.
    pub(crate) accounts: Vec<Account<'a>>,
    /// The keys whose creation a restore may have undone.
    lost_keys: BTreeSet<usize>,
}

impl<'a> Run<'a> {
    /// Arranges the evidence. `requests` must be in the order of their responses.
    #[must_use]
    pub fn new(evidence: &'a Evidence, requests: &'a [Request]) -> Self {
        let changes = evidence.changes.iter();
        let lost_keys = changes.filter_map(|change| match change.what {
            What::CreateKey(key) if may_be_undone(evidence, change) => Some(key),
            _ => None,
        });
        let mut run = Self {
            evidence,
            requests,
            by_customer: vec![Vec::new(); evidence.catalog.customers.len()],
            accounts: Vec::new(),
            lost_keys: lost_keys.collect(),
        };
        for request in requests {
            run.by_customer[evidence.catalog.keys[request.key].customer].push(request);
        }
        for mut account in accounts(evidence) {
            for request in &run.by_customer[account.position] {
                if let Some(is_certain) = account.counts(request, evidence.midnight_us) {
                    run.add(&mut account.total, request, account.quota.meter, is_certain);
                    let is_admitted = is_certain && request.outcome == Outcome::Ok;
                    account.admitted.extend(is_admitted.then_some(request));
                }
            }
            run.accounts.push(account);
        }
        run
    }

    /// What clients know of one customer's usage on one meter.
    pub(super) fn total(&self, customer: usize, meter: usize) -> Total {
        let mut total = Total::default();
        for request in &self.by_customer[customer] {
            self.add(&mut total, request, meter, true);
        }
        total
    }

    /// The units that the cluster metered for a customer, if its final state could be read.
    pub(crate) fn metered(&self, customer: &str, meter: usize) -> Option<u64> {
        let usage = self.evidence.books.as_ref()?.usage.get(customer);
        Some(usage.map_or(0, |usage| usage[meter]))
    }

    /// The requests of the customer with this id.
    pub(super) fn requests_of(&self, customer: &str) -> &[&'a Request] {
        let mut customers = self.evidence.catalog.customers.iter();
        let position = customers.position(|it| it.id == customer);
        position.map_or(&[], |position| &self.by_customer[position])
    }

    /// The positions of the accounts that a request may take from, each of a single window.
    pub(super) fn accounts_of(&self, request: &Request) -> Vec<usize> {
        let customer = self.evidence.catalog.keys[request.key].customer;
        let first = self.accounts.partition_point(|it| it.position < customer);
        let own = (first..).zip(&self.accounts[first..]);
        own.take_while(|(_, it)| it.position == customer)
            .filter(|(_, it)| it.day.is_some() || it.quota.window != Window::Day)
            .filter(|(_, it)| it.counts(request, self.evidence.midnight_us).is_some())
            .map(|(position, _)| position)
            .collect()
    }

    fn add(&self, total: &mut Total, request: &Request, meter: usize, is_certain: bool) {
        let units = request.units(meter);
        match request.outcome {
            Outcome::Ok if is_certain => total.admitted += units,
            Outcome::Ok | Outcome::Unknown => total.unknown += units,
            Outcome::Refused(_) | Outcome::Unsent => {}
        }
        if units > 0 && request.outcome == Outcome::Ok && self.is_at_risk(request) {
            total.at_risk += units;
        }
    }

    fn is_at_risk(&self, request: &Request) -> bool {
        let overlaps = |from_us, to_us| request.answered_us >= from_us && request.sent_us <= to_us;
        let killed = self.evidence.edge_kills.iter().any(|kill| {
            let from_us = kill.before_us.saturating_sub(KILL_LOSES_US);
            kill.edge == request.edge && overlaps(from_us, kill.after_us)
        });
        // Edges offer later usage again, but a restored cluster cannot bill a key that it lacks.
        let is_key_lost = self.lost_keys.contains(&request.key);
        let restored = self.evidence.restores.iter().any(|restore| {
            overlaps(restore.backup_us, restore.lost_us)
                || overlaps(restore.lost_us, restore.recovered_us) && is_key_lost
        });
        killed || restored
    }
}

/// The accounts that the catalog calls for, with their rows but without any usage.
fn accounts(evidence: &Evidence) -> Vec<Account<'_>> {
    let rows = evidence.books.iter().flat_map(|books| &books.rows);
    let rows: BTreeMap<&str, &Row> = rows.map(|row| (row.account.as_str(), row)).collect();
    let mut accounts = BTreeMap::new();
    for (number, key) in evidence.catalog.keys.iter().enumerate() {
        let customer = evidence.catalog.owner(number);
        for (place, quota) in customer.quotas.iter().enumerate() {
            let subject = match quota.per {
                Per::License => format!("{}/license", key.license),
                Per::Key => format!("-/key={}", key.id),
                _ => "-/customer".to_owned(),
            };
            let count = if quota.window == Window::Day { 3 } else { 1 };
            for day in [None, Some(0), Some(1)].into_iter().take(count) {
                let window = day.map_or("", |day| DAYS[day]);
                let name = format!("live/{}/{subject}/{}/{window}", customer.id, quota.name());
                let own = rows.range::<&str, _>(name.as_str()..).map(|(_, row)| *row);
                let own = own
                    .take_while(|row| row.account.starts_with(&name))
                    .collect();
                let account = accounts
                    .entry((key.customer, name.clone()))
                    .or_insert(Account {
                        position: key.customer,
                        customer,
                        quota: *quota,
                        is_first: place == 0,
                        day,
                        name,
                        rows: own,
                        keys: BTreeSet::new(),
                        admitted: Vec::new(),
                        total: Total::default(),
                    });
                account.keys.insert(number);
            }
        }
    }
    accounts.into_values().collect()
}
