//! [`Watch`] keeps one observer for each customer's rate and permits, or for each user's rate, and passes
//! it the events of the run.

use super::super::catalog;
use super::super::terms::USERS;
use super::super::world::World;
use super::Owner;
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
    /// By [`Owner`].
    customers: Vec<Vec<Observer>>,
    /// Whether each customer has a rate.
    has_rate: Vec<bool>,
    /// When issuers granted the asks of checks.
    decided: BTreeMap<(Boot, AskNo), u64>,
    /// Changes of limits that are in the log: a repeat changes nothing.
    changes: BTreeSet<Name>,
}

impl Watch {
    /// Limits of a customer are committed.
    fn limit(&mut self, now: u64, customer: usize, limits: Limits, users: usize) {
        match self.customers.get_mut(customer) {
            Some(all) => all.iter_mut().for_each(|it| it.limit(now * MS, limits)),
            // They are set up in their order, before anybody can ask.
            None => {
                (self.customers).push((0..users).map(|_| Observer::new(limits)).collect());
                self.has_rate.push(limits.rate > 0);
            }
        }
    }

    /// A customer's slot has another issuer. A rate that `refunds` may then get another burst.
    pub(in super::super) fn takeover(&mut self, now: u64, customer: usize, refunds: bool) {
        for observer in self.customers.get_mut(customer).into_iter().flatten() {
            observer.takeover(now * MS);
            observer.refunded_bursts += u64::from(refunds);
        }
    }

    /// Units of a customer's rate were admitted, and count at this time.
    pub(in super::super) fn pass(&mut self, at: u64, (customer, user): Owner, units: Units) {
        if units > 0 && self.has_rate.get(customer) == Some(&true) {
            self.customers[customer][user].pass(at * MS, units);
        }
    }

    /// An issuer grants an ask.
    pub(in super::super) fn decide(&mut self, now: u64, ask: (Boot, AskNo)) {
        if !self.customers.is_empty() {
            self.decided.insert(ask, now);
        }
    }

    /// An edge admits a check with a grant, which must be recent and unused. Returns when it was made.
    pub(super) fn follow(
        &mut self,
        now: u64,
        (customer, user): Owner,
        ask: (Boot, AskNo),
        round_trip_ms: u64,
    ) -> Option<u64> {
        let (observer, decided) = (
            &mut self.customers[customer][user],
            self.decided.get(&ask).copied(),
        );
        if let Some(at) = decided {
            observer.decide(at * MS, ask, 0);
        }
        observer.follow(now * MS, ask, round_trip_ms * MS);
        decided
    }

    /// What all edges together may use now.
    pub(super) fn see(&mut self, now: u64, valid: &BTreeMap<Owner, Valid>) {
        for (customer, all) in self.customers.iter_mut().enumerate() {
            for (user, observer) in all.iter_mut().enumerate() {
                let valid = valid.get(&(customer, user)).copied();
                observer.see(now * MS, valid.unwrap_or_default());
            }
        }
    }

    /// The first check that broke.
    pub(in super::super) fn take_broken(&mut self) -> Option<Broken> {
        let customers = self.customers.iter_mut().enumerate();
        let mut broken = customers.filter_map(|(customer, all)| {
            let (check, text) = all.iter_mut().find_map(|it| it.broken.take())?;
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
                    let users = if self.scenario.shares.per_user {
                        USERS
                    } else {
                        1
                    };
                    self.watch.limit(self.now, customer, limits, users);
                }
            }
        }
    }
}
