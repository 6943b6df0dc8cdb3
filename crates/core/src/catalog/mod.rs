//! The part of the replicated ledger that holds plans, customers, licenses and keys.
//!
//! Queries are answered from indexes, because [`Catalog::limit`] runs once for every account that a
//! command touches. Changes are validated and applied by [`crate::ledger::admin`]. The tables that
//! it needs for that, [`staging`] and [`idempotency`], are kept here because they belong to the
//! same replicated [`records`].
//!
//! Plans are versioned and never changed in place. A limit keeps its name in all versions, so a
//! plan change alters the amount allowed but never opens a new account. The record types are in
//! [`crate::model::catalog`], and the format that operators write is in [`mod@file`].

#![cfg_attr(
    not(test),
    warn(
        clippy::arithmetic_side_effects,
        clippy::iter_over_hash_type,
        clippy::float_arithmetic
    )
)]

mod billing;
mod calendar_warnings;
pub mod calendars;
mod caller;
mod changes;
mod conversions;
mod copy;
mod credentials;
pub mod expiries;
pub mod file;
mod former_callers;
pub mod history;
pub mod idempotency;
mod index;
mod key_import;
mod licensing;
mod limiter;
mod models;
mod month_warnings;
mod overage;
pub mod records;
mod resources;
mod reversal_warnings;
pub mod staging;
mod standing;
pub mod switch;
mod switch_warnings;
mod warnings;

pub use caller::CallerRefusal;
pub use changes::{CHANGED_CUSTOMERS_MAX, CHANGES_MAX};
pub use former_callers::ProvenKey;
pub(crate) use index::pin_of;
pub use key_import::ImportPlan;
pub use licensing::RoutesMeta;
pub use overage::QuotaTerms;
pub use standing::LicenseRecord;
pub(crate) use standing::is_stopped;

// The supported API names these types by this path too. This workspace imports them from `model`.
pub use crate::model::catalog::{self as model, Allowance, LicenseStatus, Overage, Pace, Quota};

use crate::base::ids::{Incarnation, Revision, Units};
use crate::base::table::Table;
use crate::base::tagged::Tagged;
use crate::base::time::LedgerTime;
use crate::catalog::idempotency::RememberedReplies;
use crate::catalog::staging::Staging;
use crate::model::account::{AccountId, AccountParts, Name, Subject};
use crate::model::calendar::Span;
use crate::model::catalog::{Customer, Key, License, Limit, Plan, SwitchedWindow};
use crate::model::labels::{LabelOwner, Labels};
use crate::model::share;
use crate::planted::planted;
use crate::protocol::command::UsageLine;
use crate::protocol::rules::Rule;
use crate::protocol::version::CLUSTER_VERSION_FIRST;
use changes::ChangeLog;
use credentials::Credentials;
use index::Index;
use licensing::Licensing;
use records::CatalogMeta;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

/// All plans, customers, licenses and keys. Only the [`crate::ledger::Ledger`] that owns it changes
/// it.
#[derive(Clone, Debug)]
pub struct Catalog {
    meta: Table<(), CatalogMeta>,
    plans: Table<(Name, u32), Arc<Plan>>,
    customers: Table<Name, Customer>,
    licenses: Table<Name, License>,
    keys: Table<Name, Key>,
    licensing: Licensing,
    credentials: Credentials,
    labels: Table<LabelOwner, Tagged<Labels>>,
    history: history::History,
    calendars: calendars::Calendars,
    pub(crate) staging: Staging,
    pub(crate) replies: RememberedReplies,
    index: Index,
    changes: ChangeLog,
    credited: overage::CreditedMeters,
    pub(crate) expiries: expiries::Expiries,
    /// Moves with every change of a record that [`Self::limit`] reads; of this process alone.
    generation: u64,
    /// What the whole catalog counts, where this is a part of it for a trial.
    whole: Option<[usize; 4]>,
    /// A copy of the ledger's cluster version.
    cluster_version: u32,
}

impl Catalog {
    /// The empty catalog of a new life of a cluster.
    #[must_use]
    pub fn new(incarnation: Incarnation) -> Self {
        let mut meta = Table::new(records::KIND_META);
        meta.put(
            (),
            CatalogMeta {
                revision: Revision {
                    incarnation,
                    index: 0,
                },
            },
        );
        Self {
            meta,
            plans: Table::new(records::KIND_PLAN),
            customers: Table::new(records::KIND_CUSTOMER),
            licenses: Table::new(records::KIND_LICENSE),
            keys: Table::new(records::KIND_KEY),
            licensing: Licensing::new(),
            credentials: Credentials::new(),
            labels: Table::new(records::KIND_LABELS),
            history: history::History::new(),
            calendars: calendars::Calendars::new(),
            staging: Staging::new(records::KIND_STAGED),
            replies: RememberedReplies::new(),
            index: Index::default(),
            changes: ChangeLog::default(),
            credited: overage::CreditedMeters::default(),
            expiries: expiries::Expiries::new(),
            generation: 0,
            whole: None,
            cluster_version: CLUSTER_VERSION_FIRST,
        }
    }

    /// The units that an account's quota includes now, with overrides. Returns `None` if its owner
    /// or limit is not known, the license does not allow use, or the key was revoked.
    ///
    /// A customer's account has the largest among the limits of the customer's active licenses. In
    /// a window that was open when plans were switched, [`switch`] says what is left of it. O(log
    /// n) and the few plans of one customer; no allocation but for the calendar of who switched.
    #[must_use]
    pub fn limit(&self, account: &AccountId) -> Option<Units> {
        let parts = account.parts();
        let units = self.greatest(&parts, |allowance| {
            allowance.quota().map(|quota| quota.units)
        })?;
        switch::in_force(self.switched_window(&parts), parts.window, units)
    }

    /// What a switch of plans made of the window that an account's limit counts in.
    fn switched_window(&self, parts: &AccountParts<'_>) -> Option<&SwitchedWindow> {
        let switched = self.switched_of(parts)?;
        let per = parts.subject.per();
        let known = switch::find(switched, parts.limit, per, parts.window.window())?;
        known.is_in(&self.calendar_of(parts)?.0).then_some(known)
    }

    /// What the owner of an account carries of windows that switches changed.
    fn switched_of(&self, parts: &AccountParts<'_>) -> Option<&[SwitchedWindow]> {
        Some(match parts.subject {
            Subject::Customer => &self.customers.get(parts.customer)?.switched,
            Subject::License | Subject::User(_) | Subject::Ip(_) | Subject::Attribute(_) => {
                &self.license_of(parts)?.switched
            }
            Subject::Key(id) => &self.key_owner(id)?.license.switched,
        })
    }

    /// The rate or the permits that an account allows, as [`Self::limit`] says for quotas.
    #[must_use]
    pub fn bound(&self, account: &AccountId) -> Option<share::Bound> {
        let parts = account.parts();
        let pace = self.greatest(&parts, |allowance| match allowance {
            Allowance::Rate(pace) => Some((pace.rate, pace.burst)),
            Allowance::Quota(_) | Allowance::Permits(_) => None,
        });
        if let Some((rate, burst)) = pace {
            return Some(share::Bound::Rate { rate, burst });
        }
        let permits = self.greatest(&parts, |allowance| match allowance {
            Allowance::Permits(permits) => Some(permits),
            Allowance::Quota(_) | Allowance::Rate(_) => None,
        });
        permits.map(share::Bound::Permits)
    }

    /// What `pick` finds in the allowance of the account's limit; the greatest, where several
    /// licenses count.
    fn greatest<T: Ord>(
        &self,
        parts: &AccountParts<'_>,
        pick: impl Fn(Allowance) -> Option<T>,
    ) -> Option<T> {
        if let Some(allowance) = self.limiter_allowance(parts) {
            return pick(allowance);
        }
        let of_license = |license: &License| {
            let limit = limit_of(self.plan_in_force(license)?, parts)?;
            pick(self.license_record(license.id.as_str()).allowance(limit))
        };
        match parts.subject {
            Subject::Customer => self
                .index
                .active_plans(parts.customer)
                .filter_map(|standing| {
                    let plan = self.plan_of(&standing.plan, standing.version)?;
                    pick(standing.allowance(limit_of(plan, parts)?))
                })
                .max(),
            Subject::License | Subject::User(_) | Subject::Ip(_) | Subject::Attribute(_) => {
                of_license(self.license_of(parts)?)
            }
            Subject::Key(id) => {
                let key = self.key_owner(id)?;
                if key.environment != parts.environment
                    || key.license.customer.as_str() != parts.customer
                    || key.is_revoked
                {
                    return None;
                }
                of_license(key.license)
            }
        }
    }

    /// When the window of an account begins and ends; `None` where its owner is not known, or
    /// neither a window of the owner's calendar nor, after a reset, a part of one begins then. A
    /// part ends with the window: its plan may come back.
    #[must_use]
    pub fn span(&self, account: &AccountId) -> Option<Span> {
        if account.is_endless() {
            return Some(Span::ENDLESS);
        }
        let parts = account.parts();
        let (calendar, replaced_at) = self.calendar_of(&parts)?;
        let start = parts.window.start();
        let whole = calendar.whole_span(parts.window.window(), start)?;
        let has_part = |switched: &SwitchedWindow| switched.has_part(start);
        let begins = start == whole.start
            || calendar.anew == Some(start)
            || self.switched_window(&parts).is_some_and(has_part);
        let end = whole.end.min(replaced_at);
        begins.then_some(Span { start, end })
    }

    /// The same for a part of a window that is over. Records carry those of the last window alone
    /// that a switch changed; by then an account's name is all that is left of the others, and late
    /// use must find its account. Who never had a switch has no parts.
    pub(crate) fn past_part(&self, account: &AccountId, time: LedgerTime) -> Option<Span> {
        let parts = account.parts();
        let start = parts.window.start();
        let (calendar, _) = self.calendar_of(&parts)?;
        let whole = calendar.whole_span(parts.window.window(), start)?;
        let had_switch = !self.switched_of(&parts)?.is_empty();
        (had_switch && whole.end <= time).then_some(Span { start, ..whole })
    }

    /// Whether the owner of an account exists and its limit was ever part of a plan of it, in force
    /// or not: use of such an account is settled, whatever changed since; use of any other is in
    /// suspense.
    #[must_use]
    pub fn knows(&self, account: &AccountId) -> bool {
        let parts = account.parts();
        let per = parts.subject.per();
        let counter = (name_in_plans(parts.limit), per, parts.window.window());
        match parts.subject {
            _ if self.limiter_allowance(&parts).is_some() => true,
            Subject::Customer => self.index.customer_had(parts.customer, counter),
            Subject::License | Subject::User(_) | Subject::Ip(_) | Subject::Attribute(_) => self
                .license_of(&parts)
                .is_some_and(|license| self.index.license_had(license, counter)),
            Subject::Key(id) => self.key_owner(id).is_some_and(|key| {
                key.environment == parts.environment
                    && key.license.customer.as_str() == parts.customer
                    && self.index.license_had(key.license, counter)
            }),
        }
    }

    /// Whether a line of usage names what may have been counted: a key of the license, and a meter
    /// of the catalog or of a plan that the license has or had. Use of anything else is in suspense.
    #[must_use]
    pub fn knows_use(&self, line: &UsageLine) -> bool {
        let key = self
            .key_owner(line.key.as_str())
            .filter(|key| key.license.id == line.license && key.environment == line.environment);
        let is_metered = self.has_licensing() && self.has_meter(line.meter.as_str());
        key.is_some_and(|key| is_metered || self.index.license_counted(key.license, &line.meter))
    }

    /// The incarnation and the number of the last change of what edges act on.
    #[must_use]
    pub fn revision(&self) -> Revision {
        match self.meta.get(&()) {
            Some(meta) => meta.revision,
            None => unreachable!("the meta record is made with the catalog and never removed"),
        }
    }

    /// Customers whose principals or limits may differ from what they were at `since`, at most
    /// [`CHANGED_CUSTOMERS_MAX`]; `None` when that cannot be told: then all may. A customer need not
    /// be named for the change that created it.
    #[must_use]
    pub fn customers_changed_since(&self, since: Revision) -> Option<Vec<Name>> {
        if since.incarnation != self.revision().incarnation {
            return None;
        }
        self.changes.since(since.index)
    }

    /// A version of a plan.
    #[must_use]
    pub fn plan(&self, id: &Name, version: u32) -> Option<&Plan> {
        self.plans.get(&(id.clone(), version)).map(AsRef::as_ref)
    }

    /// The newest version of a plan.
    #[must_use]
    pub fn newest_plan(&self, id: &str) -> Option<&Plan> {
        self.index.plan(id).map(|plan| plan.newest.as_ref())
    }

    /// The newest version of each plan, by id.
    pub(crate) fn newest_plans(&self) -> impl Iterator<Item = &Plan> {
        self.index.newest_plans()
    }

    /// The number of licenses that are pinned to each plan version and are not cancelled.
    pub(crate) fn pins(&self) -> &BTreeMap<(Name, u32), u32> {
        &self.index.pinned
    }

    /// A customer.
    #[must_use]
    pub fn customer(&self, id: &str) -> Option<&Customer> {
        self.customers.get(id)
    }

    /// True if a customer has any license, whatever its status.
    pub(crate) fn has_licenses(&self, customer: &Name) -> bool {
        self.index.plans_of(customer.as_str()).next().is_some()
    }

    /// The licenses of a customer, by id.
    pub fn licenses_of<'a>(
        &'a self,
        customer: &Name,
    ) -> impl Iterator<Item = &'a License> + use<'a> {
        let ids = self.index.licenses_of(customer.clone());
        ids.filter_map(|id| self.licenses.get(id))
    }

    /// The keys of a license after one, by public id.
    pub fn keys_of<'a>(
        &'a self,
        license: &'a Name,
        after: Option<&Name>,
    ) -> impl Iterator<Item = &'a Key> + use<'a> {
        self.keys.in_group(&self.index.keys, license, after)
    }

    /// The customer whom a key belongs to.
    #[must_use]
    pub fn customer_of_key(&self, id: &str) -> Option<&Name> {
        Some(&self.licenses.get(&self.keys.get(id)?.license)?.customer)
    }

    /// A license.
    #[must_use]
    pub fn license(&self, id: &str) -> Option<&License> {
        self.licenses.get(id)
    }

    /// A key, by public id.
    #[must_use]
    pub fn key(&self, id: &str) -> Option<&Key> {
        self.keys.get(id)
    }

    /// All versions of all plans, by id and version.
    pub fn plans(&self) -> impl DoubleEndedIterator<Item = &Plan> {
        self.plans.iter().map(|(_, plan)| plan.as_ref())
    }

    /// All customers, by id.
    pub fn customers(&self) -> impl DoubleEndedIterator<Item = &Customer> {
        self.customers.iter().map(|(_, customer)| customer)
    }

    /// All licenses, by id.
    pub fn licenses(&self) -> impl DoubleEndedIterator<Item = &License> {
        self.licenses.iter().map(|(_, license)| license)
    }

    /// All keys, by public id.
    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &Key> {
        self.keys.iter().map(|(_, key)| key)
    }

    /// The versions of plans after one, by id and version: for listings in pages.
    pub fn plans_after(&self, after: Option<&(Name, u32)>) -> impl Iterator<Item = &Plan> {
        self.plans.range(past(after)).map(|(_, plan)| plan.as_ref())
    }

    /// The customers after one.
    pub fn customers_after(&self, after: Option<&Name>) -> impl Iterator<Item = &Customer> {
        self.customers
            .range(past(after))
            .map(|(_, customer)| customer)
    }

    /// The licenses after one.
    pub fn licenses_after(&self, after: Option<&Name>) -> impl Iterator<Item = &License> {
        self.licenses.range(past(after)).map(|(_, license)| license)
    }

    /// The keys after one.
    pub fn keys_after(&self, after: Option<&Name>) -> impl Iterator<Item = &Key> {
        self.keys.range(past(after)).map(|(_, key)| key)
    }

    /// How many plan versions, customers, licenses and keys there are.
    pub(crate) fn sizes(&self) -> [usize; 4] {
        self.whole.unwrap_or([
            self.plans.len(),
            self.customers.len(),
            self.licenses.len(),
            self.keys.len(),
        ])
    }

    /// The newest version of a plan that has a limit of a name, and that limit.
    pub(crate) fn last_with_limit(&self, plan: &Name, limit: &Name) -> Option<(u32, &Limit)> {
        let versions = self
            .plans
            .range((plan.clone(), 0)..=(plan.clone(), u32::MAX))
            .rev();
        let mut having = versions.filter_map(|(_, plan)| {
            let found = plan.limits.iter().find(|known| known.name == *limit)?;
            Some((plan.version, found))
        });
        having.next()
    }

    pub(crate) fn plan_of(&self, id: &Name, version: Option<u32>) -> Option<&Plan> {
        match version {
            None => self.newest_plan(id.as_str()),
            Some(version) => self.plan(id, version),
        }
    }

    /// The plan version of a license that allows use.
    fn plan_in_force(&self, license: &License) -> Option<&Plan> {
        let allows_use = self.license_record(license.id.as_str()).allows_use(license);
        self.plan_of(&license.plan, license.version)
            .filter(|_| allows_use)
    }

    fn license_of(&self, parts: &AccountParts<'_>) -> Option<&License> {
        let license = self.licenses.get(parts.license?)?;
        (license.customer.as_str() == parts.customer).then_some(license)
    }

    pub(crate) fn put_plan(&mut self, plan: impl Into<Arc<Plan>>) {
        let plan = plan.into();
        self.limits_may_change();
        self.index.add_plan(&plan);
        self.plans.put((plan.id.clone(), plan.version), plan);
    }

    pub(crate) fn put_customer(&mut self, mut customer: Customer) {
        self.limits_may_change();
        self.customers.share_key(&mut customer.id);
        self.customers.put(customer.id.clone(), customer);
    }

    pub(crate) fn put_license(&mut self, mut license: License) {
        self.limits_may_change();
        self.licenses.share_key(&mut license.id);
        self.customers.share_key(&mut license.customer);
        if let Some(plan) = self.newest_plan(license.plan.as_str()) {
            license.plan = plan.id.clone();
        }
        let record = self.license_record(license.id.as_str()).clone();
        if let Some(old) = self.licenses.get(&license.id) {
            self.index.remove_license(old, &record);
        }
        self.index.add_license(&license, &record);
        self.credentials.note_license(&license.id);
        self.licenses.put(license.id.clone(), license);
    }

    pub(crate) fn put_key(&mut self, mut key: Key) {
        self.limits_may_change();
        self.keys.share_key(&mut key.id);
        self.licenses.share_key(&mut key.license);
        self.keys
            .put_grouped(&mut self.index.keys, &key.id.clone(), key);
    }

    fn limits_may_change(&mut self) {
        self.generation = self.generation.wrapping_add(1);
    }

    /// A number that is another one whenever an account's limit may be, or what [`Self::knows_use`]
    /// says.
    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }

    /// Moves the revision on and remembers whom the change touches.
    pub(crate) fn changed(&mut self, index: u64, customers: BTreeSet<Name>) {
        self.meta.update(&(), |meta| meta.revision.index = index);
        self.changes.add(index, customers);
    }

    /// Moves the revision for a change that affects every customer.
    pub(crate) fn changed_for_all(&mut self, index: u64) {
        self.meta.update(&(), |meta| meta.revision.index = index);
        self.changes.add_for_all(index);
    }

    /// The revision of a change that is made by the log entry at this index.
    pub(crate) fn next_revision(&self, log_index: u64) -> Revision {
        let last = self.revision();
        Revision {
            // Changes that share a log entry each need their own number, because the sender of one
            // has not seen the others.
            index: log_index.max(last.index.saturating_add(1)),
            ..last
        }
    }

    /// Tells the catalog the ledger's cluster version.
    pub(crate) fn set_cluster_version(&mut self, version: u32) {
        self.limits_may_change();
        self.cluster_version = version;
    }

    /// True if the ledger follows [`Rule::Licensing`].
    pub(crate) fn has_licensing(&self) -> bool {
        Rule::Licensing.applies_at(self.cluster_version)
    }

    /// Customers with a license on one of these plans; stops when there are too many to name.
    pub(crate) fn customers_on<'a>(
        &self,
        plans: impl Iterator<Item = &'a Name>,
        into: &mut BTreeSet<Name>,
    ) {
        for customer in plans.flat_map(|plan| self.index.customers_on(plan)) {
            into.insert(customer.clone());
            if into.len() > CHANGED_CUSTOMERS_MAX {
                return;
            }
        }
    }
}

/// The range of what comes after a key, or of everything.
fn past<K: Clone>(after: Option<&K>) -> (Bound<K>, Bound<K>) {
    let from = after.map_or(Bound::Unbounded, |after| Bound::Excluded(after.clone()));
    (from, Bound::Unbounded)
}

/// The limit of a plan that an account counts for.
fn limit_of<'a>(plan: &'a Plan, parts: &AccountParts<'_>) -> Option<&'a Limit> {
    plan.limits.iter().find(|limit| {
        limit.per == parts.subject.per()
            && limit.allowance.window() == parts.window.window()
            && name_in_accounts(plan, limit) == parts.limit
    })
}

/// The name that a limit has in account ids. It is the same in every version of the plan.
fn name_in_accounts<'a>(plan: &Plan, limit: &'a Limit) -> Cow<'a, str> {
    planted!(plan_change_opens_a_new_account, {
        return format!("{}.v{}", limit.name, plan.version).into();
    });
    limit.name.as_str().into()
}

/// The inverse of [`name_in_accounts`].
fn name_in_plans(name: &str) -> &str {
    planted!(plan_change_opens_a_new_account, {
        return name.rsplit_once(".v").map_or(name, |(name, _)| name);
    });
    name
}
