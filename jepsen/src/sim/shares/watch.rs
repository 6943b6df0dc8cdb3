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
    /// What issuers were asked for: by which customer's check, and how many units.
    asked: BTreeMap<(Boot, AskNo), (usize, Units)>,
    /// Changes of limits that are in the log: a repeat changes nothing.
    changes: BTreeSet<Name>,
}

impl Watch {
    /// Limits of a customer are committed.
    fn limit(&mut self, now: u64, customer: usize, limits: Limits) {
        match self.customers.get_mut(customer) {
            Some(observer) => observer.limit(now * MS, limits),
            // They are set up in their order, before anybody can ask.
            None => self.customers.push(Observer::new(limits)),
        }
    }

    /// A customer's slot has another issuer. A rate that `refunds` may then get another burst.
    pub(in super::super) fn takeover(&mut self, now: u64, customer: usize, refunds: bool) {
        if let Some(observer) = self.customers.get_mut(customer) {
            observer.takeover(now * MS);
            observer.refunded_bursts += u64::from(refunds);
        }
    }

    /// An edge passes units by what it holds.
    pub(super) fn pass(&mut self, now: u64, customer: usize, units: Units) {
        self.customers[customer].pass(now * MS, units);
    }

    /// A check asks an issuer.
    pub(super) fn ask(&mut self, ask: (Boot, AskNo), customer: usize, units: Units) {
        self.asked.insert(ask, (customer, units));
    }

    /// An issuer lets a check pass.
    pub(super) fn decide(&mut self, now: u64, ask: (Boot, AskNo)) {
        if let Some((customer, units)) = self.asked.get(&ask) {
            self.customers[*customer].decide(now * MS, ask, *units);
        }
    }

    /// An edge hears that a check passes.
    pub(super) fn follow(&mut self, now: u64, ask: (Boot, AskNo)) {
        if let Some((customer, _)) = self.asked.get(&ask) {
            self.customers[*customer].follow(now * MS, ask);
        }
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
