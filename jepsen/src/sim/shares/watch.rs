//! [`Watch`] keeps one observer for each customer's rate and permits, and passes it the events of
//! the run.

use super::super::catalog;
use super::super::world::World;
use super::observer::{Limits, MS, Observer, Valid};
use std::collections::{BTreeMap, BTreeSet};
use tollgate_core::base::ids::{AskNo, Boot, Units};
use tollgate_core::model::account::Name;
use tollgate_core::protocol::command::{Command, Entry};

/// What broke: the customer, the check, its words.
pub(in super::super) type Broken = (usize, &'static str, String);

/// The observers of all customers' rates and permits. Times are the run's virtual time, in
/// milliseconds.
#[derive(Default)]
pub(in super::super) struct Watch {
    customers: Vec<Observer>,
    /// Whether each customer has a rate.
    has_rate: Vec<bool>,
    /// When issuers granted the asks of checks.
    decided: BTreeMap<(Boot, AskNo), u64>,
    /// Changes of limits that are in the log: a repeat changes nothing.
    changes: BTreeSet<Name>,
}

impl Watch {
    /// Limits of a customer are committed.
    fn limit(&mut self, now: u64, customer: usize, limits: Limits) {
        match self.customers.get_mut(customer) {
            Some(observer) => observer.limit(now * MS, limits),
            // They are set up in their order, before anybody can ask.
            None => {
                self.customers.push(Observer::new(limits));
                self.has_rate.push(limits.rate > 0);
            }
        }
    }

    /// A customer's slot has another issuer. A rate that `refunds` may then get another burst.
    pub(in super::super) fn takeover(&mut self, now: u64, customer: usize, refunds: bool) {
        if let Some(observer) = self.customers.get_mut(customer) {
            observer.takeover(now * MS);
            observer.refunded_bursts += u64::from(refunds);
        }
    }

    /// Units of a customer's rate were admitted, and count at this time.
    pub(in super::super) fn pass(&mut self, at: u64, customer: usize, units: Units) {
        if units > 0 && self.has_rate.get(customer) == Some(&true) {
            self.customers[customer].pass(at * MS, units);
        }
    }

    /// An issuer grants an ask.
    pub(super) fn decide(&mut self, now: u64, ask: (Boot, AskNo)) {
        if !self.customers.is_empty() {
            self.decided.insert(ask, now);
        }
    }

    /// An edge admits a check with a grant, which must be recent and unused. Returns when it was made.
    pub(super) fn follow(&mut self, now: u64, customer: usize, ask: (Boot, AskNo)) -> Option<u64> {
        let (observer, decided) = (
            &mut self.customers[customer],
            self.decided.get(&ask).copied(),
        );
        if let Some(at) = decided {
            observer.decide(at * MS, ask, 0);
        }
        observer.follow(now * MS, ask);
        decided
    }

    /// What all edges together may use now of a customer's limits.
    pub(super) fn see(&mut self, now: u64, customer: usize, valid: Valid) {
        if let Some(observer) = self.customers.get_mut(customer) {
            observer.see(now * MS, valid);
        }
    }

    /// The first check that broke.
    pub(in super::super) fn take_broken(&mut self) -> Option<Broken> {
        let customers = self.customers.iter_mut().enumerate();
        let mut broken = customers.filter_map(|(customer, observer)| {
            let (check, text) = observer.broken.take()?;
            Some((customer, check, text))
        });
        broken.next()
    }
}

impl World {
    /// An entry is committed: from now on limits may be others.
    pub(in super::super) fn watch_commit(&mut self, entry: &Entry) {
        if !self.scenario.shares.is_on() {
            return;
        }
        for command in &entry.commands {
            let Command::Admin(admin) = command else {
                continue;
            };
            let change = catalog::change_of(admin);
            if change.is_some_and(|(key, _)| self.watch.changes.insert(key)) {
                for (customer, limits) in catalog::divided_by(admin) {
                    self.watch.limit(self.now, customer, limits);
                }
            }
        }
    }
}
