//! The former states of plans, customers and licenses, from cluster version 4 on.
//!
//! Usage can reach the ledger long after it was admitted, and is billed by the terms of its
//! admission. Every change therefore leaves a copy of the record that it replaces.
//! [`Catalog::as_of`] puts such copies back into a small catalog of one customer, which answers
//! questions about the past with the same code as the real one.

use super::{Catalog, LicenseRecord, records};
use crate::base::ids::Revision;
use crate::base::table::Table;
use crate::base::tagged::Tagged;
use crate::base::time::{HOUR_MS, LedgerTime};
use crate::model::account::Name;
use crate::model::catalog::{Customer, Key, License, LicenseStatus, PlanRef};
use crate::model::terms::Seats;
use crate::protocol::rules::Rule;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeSet;

/// How long a former state is kept at least: 400 days. The record's next change then removes it.
pub const HISTORY_MS: u64 = 400 * 24 * HOUR_MS;

/// A point in the catalog's history. It includes the changes up to its revision, and also those up
/// to its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AsOf {
    pub(crate) revision: Revision,
    pub(crate) time: LedgerTime,
}

impl AsOf {
    pub(crate) fn time(time: LedgerTime) -> Self {
        let revision = Revision::default();
        Self { revision, time }
    }

    fn includes(self, (key, former): Entry<'_>) -> bool {
        key.1 <= self.revision || former.until <= self.time
    }
}

/// A record that has a history.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Tracked {
    /// A customer.
    Customer(Name),
    /// A license.
    License(Name),
    /// A plan.
    Plan(Name),
}

/// A record, and the revision that changed it.
pub type FormerKey = (Tracked, Revision);
type Entry<'a> = (&'a FormerKey, &'a Former);

/// What a change has replaced.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Former {
    /// When the change took effect.
    pub until: LedgerTime,
    /// The state before it.
    pub state: FormerState,
}

/// The state of a record before a change. It is stored, so add new variants only at the end.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum FormerState {
    /// A customer.
    Customer(Box<Customer>),
    /// A license with its terms.
    License(Box<(License, Tagged<LicenseRecord>)>),
    /// The license did not exist, and was created for this customer.
    NoLicense(Name),
    /// The newest version of a plan.
    PlanVersion(u32),
}

impl FormerState {
    fn customer(&self) -> Option<&Name> {
        match self {
            Self::Customer(customer) => Some(&customer.id),
            Self::License(license) => Some(&license.0.customer),
            Self::NoLicense(customer) => Some(customer),
            Self::PlanVersion(_) => None,
        }
    }
}

/// The plan and the status of a license at some point.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Subscription {
    /// When the license or its plan had last changed, or 0 if that is not known.
    pub(crate) since: LedgerTime,
    pub(crate) plan: Name,
    pub(crate) version: u32,
    pub(crate) status: LicenseStatus,
    /// False if the license was suspended, cancelled or expired.
    pub(crate) allows_use: bool,
    /// When it expires, or when its `past_due` grace ends.
    pub(crate) ends: Option<LedgerTime>,
    /// How many seats it had.
    pub(crate) seats: u32,
    /// The plan that it really had, if it left that before the cluster reached version 4.
    pub(crate) unrecorded_plan: Option<PlanRef>,
}

#[derive(Clone, Debug)]
pub(super) struct History {
    pub(super) records: Table<FormerKey, Former>,
    /// The changes of each customer and its licenses, in order.
    by_customer: BTreeSet<(Name, Revision, Tracked)>,
}

impl History {
    pub(super) fn new() -> Self {
        Self {
            records: Table::new(records::KIND_FORMER),
            by_customer: BTreeSet::new(),
        }
    }

    pub(super) fn put(&mut self, key: FormerKey, former: Former) {
        let customer = former.state.customer().cloned();
        self.by_customer
            .extend(customer.map(|it| (it, key.1, key.0.clone())));
        self.records.put(key, former);
    }

    fn remove(&mut self, key: FormerKey) {
        let former = self.records.remove(&key);
        if let Some(customer) = former.as_ref().and_then(|it| it.state.customer()) {
            self.by_customer.remove(&(customer.clone(), key.1, key.0));
        }
    }

    /// The changes of one record, oldest first.
    fn of(&self, record: Tracked) -> impl DoubleEndedIterator<Item = Entry<'_>> {
        self.records
            .range((record.clone(), Revision::default())..(record, Revision::MAX))
    }

    /// The changes of a customer and its licenses, newest first.
    fn of_customer(&self, customer: &Name) -> impl Iterator<Item = (FormerKey, &Former)> {
        let bound = |revision| {
            (
                customer.clone(),
                revision,
                Tracked::Customer(customer.clone()),
            )
        };
        let all = self
            .by_customer
            .range(bound(Revision::default())..bound(Revision::MAX));
        all.rev().filter_map(|(_, revision, record)| {
            let key = (record.clone(), *revision);
            self.records.get(&key).map(|former| (key, former))
        })
    }

    /// When a record had last changed at some point, and its state then if it has changed since.
    fn state(&self, record: Tracked, as_of: AsOf) -> (LedgerTime, Option<&FormerState>) {
        let mut state = None;
        for entry in self.of(record).rev() {
            if as_of.includes(entry) {
                return (entry.1.until, state);
            }
            state = Some(&entry.1.state);
        }
        (LedgerTime(0), state)
    }

    /// Works like [`Self::state`] for the newest version of a plan.
    fn version(&self, plan: &Name, as_of: AsOf) -> (LedgerTime, Option<u32>) {
        match self.state(Tracked::Plan(plan.clone()), as_of) {
            (since, Some(FormerState::PlanVersion(version))) => (since, Some(*version)),
            (since, _) => (since, None),
        }
    }
}

impl Catalog {
    /// Keeps the state of a record that `change` is about to replace.
    pub(crate) fn remember(&mut self, record: Tracked, state: FormerState, change: AsOf) {
        let (history, key) = (&mut self.history, (record, change.revision));
        if !Rule::CatalogHistory.applies_at(self.cluster_version) || history.records.contains(&key)
        {
            return;
        }
        // A change that was due earlier cannot take effect before one that has been made since.
        let last = state
            .customer()
            .and_then(|it| history.of_customer(it).next());
        let until = last.map_or(change.time, |(_, last)| last.until.max(change.time));
        let old = history
            .of(key.0.clone())
            .take_while(|(_, it)| until.since_ms(it.until) > HISTORY_MS);
        for key in old.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            history.remove(key);
        }
        history.put(key, Former { until, state });
    }

    /// Works like [`Self::remember`] for a license, which need not exist yet.
    pub(crate) fn remember_license(&mut self, id: &Name, customer: &Name, change: AsOf) {
        let state = match self.licenses.get(id) {
            Some(license) => {
                let record = Tagged(self.license_record(id.as_str()).clone());
                FormerState::License(Box::new((license.clone(), record)))
            }
            None => FormerState::NoLicense(customer.clone()),
        };
        self.remember(Tracked::License(id.clone()), state, change);
    }

    /// When a license was created, or 0 if the history does not go back that far.
    #[must_use]
    pub fn created_at(&self, license: &Name) -> LedgerTime {
        let first = self.history.of(Tracked::License(license.clone())).next();
        let created = first.filter(|(_, it)| matches!(it.state, FormerState::NoLicense(_)));
        created.map_or(LedgerTime(0), |(_, it)| it.until)
    }

    /// The plan and the status of a license, or `None` if it did not exist.
    pub(crate) fn subscription(&self, id: &Name, as_of: AsOf) -> Option<Subscription> {
        let (changed, state) = self.history.state(Tracked::License(id.clone()), as_of);
        let (license, record) = match state {
            None => (self.licenses.get(id)?, self.license_record(id.as_str())),
            Some(FormerState::License(former)) => (&former.0, &former.1.0),
            Some(_) => return None,
        };
        let (renewed, version) = match license.version {
            None => self.history.version(&license.plan, as_of),
            pinned => (changed, pinned),
        };
        let left = license
            .former_plans
            .iter()
            .find(|it| it.left_at > as_of.time)
            .map(|it| it.plan.clone());
        let plan = self.plan_of(&license.plan, version)?;
        let seats = Seats::of_license(self.plan_terms(plan).seats, record.terms.seats);
        Some(Subscription {
            seats: seats.map_or(0, |it| it.count),
            unrecorded_plan: left,
            since: changed.max(renewed),
            plan: license.plan.clone(),
            version: plan.version,
            status: license.status,
            allows_use: record.allows_use(license),
            ends: record.end().map(|(at, _)| at),
        })
    }

    /// The last moment up to `time` at which a license could be used, or `time` if none is known.
    pub(crate) fn last_in_use(&self, id: &Name, time: LedgerTime) -> LedgerTime {
        let at = |time| Some((time, self.subscription(id, AsOf::time(time))?));
        let mut states = std::iter::successors(at(time), |(_, later)| {
            at(LedgerTime(later.since.0.checked_sub(1)?))
        });
        states
            .find(|(_, it)| it.allows_use)
            .map_or(time, |(last, _)| last)
    }

    /// A catalog that has one license, its customer and one of its keys as they were at some point.
    /// The key is not revoked in it.
    pub(crate) fn as_of(
        &self,
        license: &License,
        key: Option<&Name>,
        as_of: AsOf,
    ) -> Cow<'_, Self> {
        let (customer, key) = (&license.customer, key.and_then(|key| self.keys.get(key)));
        let changes = self.history.of_customer(customer);
        let mut later = changes
            .take_while(|(key, it)| !as_of.includes((key, it)))
            .peekable();
        let former_version = |plan: &Name| self.history.version(plan, as_of).1;
        if later.peek().is_none()
            && key.is_none_or(|key| key.revoked_at.is_none())
            && (self.followed_plans(customer)).all(|plan| former_version(plan).is_none())
        {
            return Cow::Borrowed(self);
        }
        let mut past = Self::new(self.revision().incarnation);
        past.cluster_version = self.cluster_version;
        self.copy_customer(customer, &mut past);
        self.copy_license(&license.id, &mut past);
        past.credentials.note_license(&license.id);
        if let Some(key) = key {
            past.put_key(Key {
                revoked_at: None,
                ..key.clone()
            });
        }
        for ((record, _), former) in later {
            self.undo(&record, &former.state, &mut past);
        }
        for plan in past
            .newest_plans()
            .map(|plan| plan.id.clone())
            .collect::<Vec<_>>()
        {
            if let Some(plan) = former_version(&plan).and_then(|it| self.plans.get(&(plan, it))) {
                past.index.set_newest(plan);
            }
        }
        Cow::Owned(past)
    }

    fn undo(&self, record: &Tracked, state: &FormerState, past: &mut Self) {
        if let Tracked::License(id) = record
            && !past.licenses.contains(id)
        {
            self.copy_license(id, past);
        }
        match (record, state) {
            (_, FormerState::Customer(customer)) => past.put_customer(Customer::clone(customer)),
            (_, FormerState::License(former)) => {
                let (license, Tagged(record)) = (**former).clone();
                self.copy_plan(&license.plan, past);
                past.put_license_record(&license.id, record);
                past.put_license(license);
            }
            (Tracked::License(id), _) => {
                let record = past.license_record(id.as_str()).clone();
                if let Some(license) = past.licenses.remove(id) {
                    past.index.remove_license(&license, &record);
                }
            }
            _ => {}
        }
    }

    /// When the quotas of a customer may last have changed. `past` is the catalog as of that point.
    pub(crate) fn last_change(&self, customer: &Name, past: &Self, as_of: AsOf) -> LedgerTime {
        let own = (self.history.of_customer(customer)).find(|(key, it)| as_of.includes((key, it)));
        let of_plans = past
            .followed_plans(customer)
            .map(|it| self.history.version(it, as_of).0);
        of_plans
            .chain(own.map(|(_, it)| it.until))
            .max()
            .unwrap_or_default()
    }

    /// The plans whose newest version is in force for a customer.
    fn followed_plans(&self, customer: &Name) -> impl Iterator<Item = &Name> {
        let active = self.index.active_plans(customer.as_str());
        active.filter(|it| it.version.is_none()).map(|it| &it.plan)
    }
}
