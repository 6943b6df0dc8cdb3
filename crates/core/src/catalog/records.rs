//! Converts the catalog to and from individual records, for checkpoints and snapshots.
//!
//! The order of enum variants is stored on disk. Add new variants only at the end.

use super::Catalog;
use super::calendars::{CalendarKey, CalendarRecord};
use super::changes::ChangeLog;
use super::history::{Former, FormerKey};
use super::{LicenseRecord, RoutesMeta};
use crate::base::ids::Revision;
use crate::base::table::KIND_CATALOG;
use crate::base::tagged::Tagged;
use crate::catalog::idempotency::{Holder, Remembered};
use crate::catalog::staging::{Part, PartKey};
use crate::model::account::Name;
use crate::model::catalog::{Customer, Key, License, Plan};
use crate::model::identity::ProviderRecord;
use crate::model::key_details::KeyDetails;
use crate::model::labels::{LabelOwner, Labels};
use crate::model::limiter::namespace::NamespacePart;
use crate::model::llm::{LlmRoute, Model};
use crate::model::routes::Route;
use crate::model::terms::{KeyTerms, Meter, PlanTerms};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

pub(super) const KIND_META: u8 = KIND_CATALOG;
pub(super) const KIND_PLAN: u8 = KIND_CATALOG + 1;
pub(super) const KIND_CUSTOMER: u8 = KIND_CATALOG + 2;
pub(super) const KIND_LICENSE: u8 = KIND_CATALOG + 3;
pub(super) const KIND_KEY: u8 = KIND_CATALOG + 4;
pub(super) const KIND_STAGED: u8 = KIND_CATALOG + 5;
pub(super) const KIND_REPLY: u8 = KIND_CATALOG + 6;
pub(super) const KIND_PLAN_TERMS: u8 = KIND_CATALOG + 7;
pub(super) const KIND_LICENSE_TERMS: u8 = KIND_CATALOG + 8;
pub(super) const KIND_KEY_TERMS: u8 = KIND_CATALOG + 9;
pub(super) const KIND_METER: u8 = KIND_CATALOG + 10;
pub(super) const KIND_ROUTE: u8 = KIND_CATALOG + 11;
pub(super) const KIND_ROUTES_META: u8 = KIND_CATALOG + 12;
pub(super) const KIND_IDENTITY_PROVIDER: u8 = KIND_CATALOG + 13;
pub(super) const KIND_KEY_DETAILS: u8 = KIND_CATALOG + 14;
pub(super) const KIND_LABELS: u8 = 130;
pub(super) const KIND_REPLY_HOLDER: u8 = 131;
pub(super) const KIND_FORMER: u8 = 150;
pub(super) const KIND_CALENDAR: u8 = 160;
pub(super) const KIND_LLM_ROUTE: u8 = 170;
pub(super) const KIND_MODEL: u8 = 171;
pub(super) const KIND_NAMESPACE: u8 = 180;

/// What the catalog knows of itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CatalogMeta {
    /// The last change.
    pub revision: Revision,
}

/// The name of a record of the catalog.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum CatalogKey {
    /// The one [`CatalogMeta`].
    Meta,
    /// A version of a plan.
    Plan(Name, u32),
    /// A customer.
    Customer(Name),
    /// A license.
    License(Name),
    /// A key, by public id.
    Key(Name),
    /// A staged part of a catalog file.
    Staged(PartKey),
    /// A remembered answer, by its number.
    Reply(u64),
    /// The further terms of a version of a plan.
    PlanTerms(Name, u32),
    /// The further terms of a license.
    LicenseTerms(Name),
    /// The restrictions of a key.
    KeyTerms(Name),
    /// A meter.
    Meter(Name),
    /// A route.
    Route(Name),
    /// The one [`RoutesMeta`].
    RoutesMeta,
    /// An identity provider.
    IdentityProvider(Name),
    /// The details of a key.
    KeyDetails(Name),
    /// The name and metadata of a customer or key.
    Labels(LabelOwner),
    /// The holder of the remembered answer with this number.
    ReplyHolder(u64),
    /// The state of a plan, a customer or a license before a change.
    Former(FormerKey),
    /// The calendars that a customer or a license has followed and will follow.
    Calendar(CalendarKey),
    /// How a route is metered by tokens.
    LlmRoute(Name),
    /// A model.
    Model(String),
    /// A part of a namespace, by its id and number.
    Namespace((String, u16)),
}

/// A record of the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum CatalogRecord {
    /// See [`CatalogKey::Meta`].
    Meta(CatalogMeta),
    /// See [`CatalogKey::Plan`].
    Plan(Arc<Plan>),
    /// See [`CatalogKey::Customer`].
    Customer(Customer),
    /// See [`CatalogKey::License`].
    License(License),
    /// See [`CatalogKey::Key`].
    Key(Key),
    /// See [`CatalogKey::Staged`].
    Staged(Part),
    /// See [`CatalogKey::Reply`].
    Reply(Remembered),
    /// See [`CatalogKey::PlanTerms`].
    PlanTerms(Tagged<Arc<PlanTerms>>),
    /// See [`CatalogKey::LicenseTerms`].
    LicenseTerms(Tagged<LicenseRecord>),
    /// See [`CatalogKey::KeyTerms`].
    KeyTerms(Tagged<KeyTerms>),
    /// See [`CatalogKey::Meter`].
    Meter(Tagged<Meter>),
    /// See [`CatalogKey::Route`].
    Route(Tagged<Arc<Route>>),
    /// See [`CatalogKey::RoutesMeta`].
    RoutesMeta(Tagged<RoutesMeta>),
    /// See [`CatalogKey::IdentityProvider`].
    IdentityProvider(Tagged<ProviderRecord>),
    /// See [`CatalogKey::KeyDetails`].
    KeyDetails(Tagged<KeyDetails>),
    /// See [`CatalogKey::Labels`].
    Labels(Tagged<Labels>),
    /// See [`CatalogKey::ReplyHolder`].
    ReplyHolder(Tagged<Holder>),
    /// See [`CatalogKey::Former`].
    Former(Former),
    /// See [`CatalogKey::Calendar`].
    Calendar(Box<Tagged<CalendarRecord>>),
    /// See [`CatalogKey::LlmRoute`].
    LlmRoute(Tagged<LlmRoute>),
    /// See [`CatalogKey::Model`].
    Model(Tagged<Arc<Model>>),
    /// See [`CatalogKey::Namespace`].
    Namespace(Tagged<Arc<NamespacePart>>),
}

impl Catalog {
    /// Digest of all records.
    pub(crate) fn digest(&self) -> u128 {
        [
            self.meta.digest(),
            self.plans.digest(),
            self.customers.digest(),
            self.licenses.digest(),
            self.keys.digest(),
            self.staging.digest(),
            self.replies.records.digest(),
            self.replies.holders.digest(),
            self.licensing.digest(),
            self.credentials.digest(),
            self.labels.digest(),
            self.history.records.digest(),
            self.calendars.records.digest(),
        ]
        .into_iter()
        .fold(0, u128::wrapping_add)
    }

    /// Keys of the records that changed since the last call.
    pub(crate) fn take_dirty(&mut self) -> Vec<CatalogKey> {
        let mut keys = Vec::new();
        keys.extend(
            self.meta
                .take_dirty()
                .into_iter()
                .map(|()| CatalogKey::Meta),
        );
        keys.extend(
            self.plans
                .take_dirty()
                .into_iter()
                .map(|(id, v)| CatalogKey::Plan(id, v)),
        );
        keys.extend(
            self.customers
                .take_dirty()
                .into_iter()
                .map(CatalogKey::Customer),
        );
        keys.extend(
            self.licenses
                .take_dirty()
                .into_iter()
                .map(CatalogKey::License),
        );
        keys.extend(self.keys.take_dirty().into_iter().map(CatalogKey::Key));
        keys.extend(
            self.staging
                .take_dirty()
                .into_iter()
                .map(CatalogKey::Staged),
        );
        let replies = self.replies.records.take_dirty().into_iter();
        keys.extend(replies.map(CatalogKey::Reply));
        let holders = self.replies.holders.take_dirty().into_iter();
        keys.extend(holders.map(CatalogKey::ReplyHolder));
        keys.extend(
            self.history
                .records
                .take_dirty()
                .into_iter()
                .map(CatalogKey::Former),
        );
        let calendars = self.calendars.records.take_dirty().into_iter();
        keys.extend(calendars.map(CatalogKey::Calendar));
        self.licensing.take_dirty(&mut keys);
        self.credentials.take_dirty(&mut keys);
        keys.extend(self.labels.take_dirty().into_iter().map(CatalogKey::Labels));
        keys
    }

    /// The record under a key; `None` when it was removed.
    pub(crate) fn record(&self, key: &CatalogKey) -> Option<CatalogRecord> {
        match key {
            CatalogKey::Meta => self.meta.get(&()).copied().map(CatalogRecord::Meta),
            CatalogKey::Plan(id, version) => self
                .plans
                .get(&(id.clone(), *version))
                .cloned()
                .map(CatalogRecord::Plan),
            CatalogKey::Customer(id) => {
                self.customers.get(id).cloned().map(CatalogRecord::Customer)
            }
            CatalogKey::License(id) => self.licenses.get(id).cloned().map(CatalogRecord::License),
            CatalogKey::Key(id) => self.keys.get(id).cloned().map(CatalogRecord::Key),
            CatalogKey::Staged(key) => self.staging.part(key).cloned().map(CatalogRecord::Staged),
            CatalogKey::Reply(number) => {
                let found = self.replies.records.get(number);
                found.cloned().map(CatalogRecord::Reply)
            }
            CatalogKey::ReplyHolder(number) => {
                let found = self.replies.holders.get(number);
                found.cloned().map(CatalogRecord::ReplyHolder)
            }
            CatalogKey::PlanTerms(id, version) => {
                let terms = self.licensing.plans.get(&(id.clone(), *version));
                terms.cloned().map(CatalogRecord::PlanTerms)
            }
            CatalogKey::LicenseTerms(id) => {
                let found = self.licensing.licenses.get(id);
                found.cloned().map(CatalogRecord::LicenseTerms)
            }
            CatalogKey::KeyTerms(id) => {
                let found = self.licensing.keys.get(id);
                found.cloned().map(CatalogRecord::KeyTerms)
            }
            CatalogKey::Meter(id) => {
                let found = self.licensing.meters.get(id);
                found.cloned().map(CatalogRecord::Meter)
            }
            CatalogKey::Route(id) => {
                let found = self.licensing.routes.get(id);
                found.cloned().map(CatalogRecord::Route)
            }
            CatalogKey::LlmRoute(id) => self
                .llm_route(id)
                .cloned()
                .map(Tagged)
                .map(CatalogRecord::LlmRoute),
            CatalogKey::Model(id) => self
                .licensing
                .models
                .get(id)
                .cloned()
                .map(CatalogRecord::Model),
            CatalogKey::Namespace(key) => {
                let found = self.licensing.namespaces.get(key);
                found.cloned().map(CatalogRecord::Namespace)
            }
            CatalogKey::RoutesMeta => {
                let found = self.licensing.routes_meta.get(&());
                found.cloned().map(CatalogRecord::RoutesMeta)
            }
            CatalogKey::IdentityProvider(id) => {
                let found = self.credentials.providers.get(id);
                found.cloned().map(CatalogRecord::IdentityProvider)
            }
            CatalogKey::KeyDetails(id) => {
                let found = self.credentials.details.get(id);
                found.cloned().map(CatalogRecord::KeyDetails)
            }
            CatalogKey::Former(key) => self
                .history
                .records
                .get(key)
                .cloned()
                .map(CatalogRecord::Former),
            CatalogKey::Calendar(key) => {
                let found = self.calendars.records.get(key);
                found.cloned().map(Box::new).map(CatalogRecord::Calendar)
            }
            CatalogKey::Labels(owner) => self.labels.get(owner).cloned().map(CatalogRecord::Labels),
        }
    }

    /// Every record.
    pub(crate) fn records(&self) -> impl Iterator<Item = (CatalogKey, CatalogRecord)> + '_ {
        use CatalogKey as K;
        use CatalogRecord as R;
        let meta = self.meta.iter().map(|((), v)| (K::Meta, R::Meta(*v)));
        let plans = self
            .plans
            .iter()
            .map(|((id, version), v)| (K::Plan(id.clone(), *version), R::Plan(Arc::clone(v))));
        let customers = self
            .customers
            .iter()
            .map(|(k, v)| (K::Customer(k.clone()), R::Customer(v.clone())));
        let licenses = self
            .licenses
            .iter()
            .map(|(k, v)| (K::License(k.clone()), R::License(v.clone())));
        let keys = self
            .keys
            .iter()
            .map(|(k, v)| (K::Key(k.clone()), R::Key(v.clone())));
        let staged = self
            .staging
            .parts()
            .map(|(k, v)| (K::Staged(k.clone()), R::Staged(v.clone())));
        let replies = self
            .replies
            .iter()
            .map(|(k, v)| (K::Reply(*k), R::Reply(v.clone())));
        let calendars = (self.calendars.records.iter())
            .map(|(k, v)| (K::Calendar(k.clone()), R::Calendar(Box::new(v.clone()))));
        meta.chain(plans)
            .chain(customers)
            .chain(licenses)
            .chain(keys)
            .chain(staged)
            .chain(replies)
            .chain(self.licensing.records())
            .chain(self.credentials.records())
            .chain(calendars)
            .chain(super::licensing::listed(
                &self.history.records,
                K::Former,
                R::Former,
            ))
            .chain(super::licensing::listed(&self.labels, K::Labels, R::Labels))
            .chain(super::licensing::listed(
                &self.replies.holders,
                K::ReplyHolder,
                R::ReplyHolder,
            ))
    }

    /// Takes one record in, in whatever order they come; `false` when it does not fit its key.
    pub(crate) fn restore(&mut self, key: CatalogKey, record: CatalogRecord) -> bool {
        match (key, record) {
            (CatalogKey::Meta, CatalogRecord::Meta(meta)) => {
                self.meta.put((), meta);
                self.changes = ChangeLog::starting_after(meta.revision.index);
            }
            (CatalogKey::Plan(id, version), CatalogRecord::Plan(plan))
                if plan.id == id && plan.version == version =>
            {
                self.put_plan(plan);
            }
            (CatalogKey::Customer(id), CatalogRecord::Customer(customer)) if customer.id == id => {
                self.put_customer(customer);
            }
            (CatalogKey::License(id), CatalogRecord::License(license)) if license.id == id => {
                self.put_license(license);
            }
            (CatalogKey::Key(id), CatalogRecord::Key(key)) if key.id == id => self.put_key(key),
            (CatalogKey::Staged(key), CatalogRecord::Staged(part)) => self.staging.put(key, part),
            (CatalogKey::Reply(number), CatalogRecord::Reply(reply)) => {
                self.replies.put(number, reply);
            }
            (CatalogKey::ReplyHolder(number), CatalogRecord::ReplyHolder(holder)) => {
                self.replies.set_holder(number, holder.0);
            }
            (CatalogKey::PlanTerms(id, version), CatalogRecord::PlanTerms(terms)) => {
                self.put_plan_terms(id, version, terms.0);
            }
            (CatalogKey::LicenseTerms(id), CatalogRecord::LicenseTerms(record)) => {
                self.put_license_record(&id, record.0);
            }
            (CatalogKey::KeyTerms(id), CatalogRecord::KeyTerms(terms)) => {
                self.put_key_terms(&id, terms.0);
            }
            (CatalogKey::Meter(id), CatalogRecord::Meter(meter)) if meter.id == id => {
                self.put_meter(meter.0);
            }
            (CatalogKey::Route(id), CatalogRecord::Route(route)) if route.id == id => {
                self.put_route(route.0);
            }
            (CatalogKey::LlmRoute(id), CatalogRecord::LlmRoute(llm)) => {
                self.set_llm_route(id, Some(llm.0));
            }
            (CatalogKey::Model(id), CatalogRecord::Model(model)) if model.id == id => {
                self.set_model(id, Some(model.0));
            }
            (CatalogKey::Namespace(key), CatalogRecord::Namespace(part))
                if (&part.id, part.part) == (&key.0, key.1) =>
            {
                self.set_namespace_part(key, Some(part.0));
            }
            (CatalogKey::RoutesMeta, CatalogRecord::RoutesMeta(meta)) => {
                self.routes_changed(meta.index, meta.paths);
            }
            (CatalogKey::IdentityProvider(id), CatalogRecord::IdentityProvider(provider))
                if provider.id == id =>
            {
                self.put_identity_provider(provider.0);
            }
            (CatalogKey::KeyDetails(id), CatalogRecord::KeyDetails(details)) => {
                self.put_key_details(&id, details.0);
            }
            (CatalogKey::Labels(owner), CatalogRecord::Labels(labels)) => {
                self.put_labels(owner, labels.0);
            }
            (CatalogKey::Former(key), CatalogRecord::Former(former)) => {
                self.history.put(key, former);
            }
            (CatalogKey::Calendar(key), CatalogRecord::Calendar(record)) => {
                self.put_calendar(key, record.0);
            }
            _ => return false,
        }
        true
    }
}
