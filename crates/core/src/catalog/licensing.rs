//! The tables of the licensing model: the terms of plans, licenses and keys, the meters, the
//! routes, the models and the namespaces.
//!
//! They stand beside the frozen tables and use the tagged encoding. Default terms have no record,
//! so a catalog that uses none of this has the digest that it had at cluster version 1.

use super::Catalog;
use super::expiries::Expiring;
use super::history::AsOf;
use super::records::{self, CatalogKey, CatalogRecord};
use super::standing::LicenseRecord;
use crate::base::ids::Revision;
use crate::base::table::Table;
use crate::base::tagged::{Tagged, is_default};
use crate::base::time::LedgerTime;
use crate::model::account::Name;
use crate::model::catalog::Plan;
use crate::model::limiter::namespace::NamespacePart;
use crate::model::llm::{LlmRoute, Model};
use crate::model::routes::{PathRules, Route};
use crate::model::terms::{KeyTerms, LicenseTerms, Meter, PlanTerms, REQUESTS, Seats};
use crate::protocol::item::NO_PLAN_TERMS;
use crate::protocol::rules::Rule;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::hash::Hash;
use std::sync::{Arc, LazyLock};

/// The most licenses whose ends take effect in one `Tick`. The leader ticks again for the rest.
const ENDS_PER_TICK_MAX: usize = 4096;

static NO_LICENSE_RECORD: LazyLock<LicenseRecord> = LazyLock::new(LicenseRecord::default);
static NO_KEY_TERMS: LazyLock<KeyTerms> = LazyLock::new(KeyTerms::default);

/// What the catalog records about its routes as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutesMeta {
    /// The index of the revision that last changed a route, a model, a namespace or `paths`.
    pub index: u64,
    /// How the API reads paths.
    #[serde(default, skip_serializing_if = "is_default")]
    pub paths: PathRules,
}

#[derive(Clone, Debug)]
pub(super) struct Licensing {
    pub(super) plans: Table<(Name, u32), Tagged<Arc<PlanTerms>>>,
    pub(super) licenses: Table<Name, Tagged<LicenseRecord>>,
    pub(super) keys: Table<Name, Tagged<KeyTerms>>,
    pub(super) meters: Table<Name, Tagged<Meter>>,
    pub(super) routes: Table<Name, Tagged<Arc<Route>>>,
    pub(super) routes_meta: Table<(), Tagged<RoutesMeta>>,
    pub(super) llm_routes: Table<Name, Tagged<LlmRoute>>,
    pub(super) models: Table<String, Tagged<Arc<Model>>>,
    pub(super) namespaces: Table<(String, u16), Tagged<Arc<NamespacePart>>>,
    /// The next end of each license that has one. It is derived from `licenses`.
    ends: BTreeSet<(LedgerTime, Name)>,
    /// When each scheduled change is due. It is derived from `licenses` too.
    scheduled: BTreeSet<(LedgerTime, Name)>,
}

impl Licensing {
    pub(super) fn new() -> Self {
        Self {
            plans: Table::new(records::KIND_PLAN_TERMS),
            licenses: Table::new(records::KIND_LICENSE_TERMS),
            keys: Table::new(records::KIND_KEY_TERMS),
            meters: Table::new(records::KIND_METER),
            routes: Table::new(records::KIND_ROUTE),
            routes_meta: Table::new(records::KIND_ROUTES_META),
            llm_routes: Table::new(records::KIND_LLM_ROUTE),
            models: Table::new(records::KIND_MODEL),
            namespaces: Table::new(records::KIND_NAMESPACE),
            ends: BTreeSet::new(),
            scheduled: BTreeSet::new(),
        }
    }

    pub(super) fn digest(&self) -> u128 {
        let digests = [
            self.plans.digest(),
            self.licenses.digest(),
            self.keys.digest(),
            self.meters.digest(),
            self.routes.digest(),
            self.routes_meta.digest(),
            self.llm_routes.digest(),
            self.models.digest(),
            self.namespaces.digest(),
        ];
        digests.into_iter().fold(0, u128::wrapping_add)
    }

    /// Adds the keys of the records that changed since the last call.
    pub(super) fn take_dirty(&mut self, keys: &mut Vec<CatalogKey>) {
        use CatalogKey as K;
        keys.extend(
            self.plans
                .take_dirty()
                .into_iter()
                .map(|(id, version)| K::PlanTerms(id, version)),
        );
        keys.extend(self.licenses.take_dirty().into_iter().map(K::LicenseTerms));
        keys.extend(self.keys.take_dirty().into_iter().map(K::KeyTerms));
        keys.extend(self.meters.take_dirty().into_iter().map(K::Meter));
        keys.extend(self.routes.take_dirty().into_iter().map(K::Route));
        keys.extend(self.llm_routes.take_dirty().into_iter().map(K::LlmRoute));
        keys.extend(self.models.take_dirty().into_iter().map(K::Model));
        keys.extend(self.namespaces.take_dirty().into_iter().map(K::Namespace));
        keys.extend(
            self.routes_meta
                .take_dirty()
                .into_iter()
                .map(|()| K::RoutesMeta),
        );
    }

    pub(super) fn records(&self) -> impl Iterator<Item = (CatalogKey, CatalogRecord)> + '_ {
        use CatalogKey as K;
        use CatalogRecord as R;
        listed(
            &self.plans,
            |(id, version)| K::PlanTerms(id, version),
            R::PlanTerms,
        )
        .chain(listed(&self.licenses, K::LicenseTerms, R::LicenseTerms))
        .chain(listed(&self.keys, K::KeyTerms, R::KeyTerms))
        .chain(listed(&self.meters, K::Meter, R::Meter))
        .chain(listed(&self.routes, K::Route, R::Route))
        .chain(listed(&self.routes_meta, |()| K::RoutesMeta, R::RoutesMeta))
        .chain(listed(&self.llm_routes, K::LlmRoute, R::LlmRoute))
        .chain(listed(&self.models, K::Model, R::Model))
        .chain(listed(&self.namespaces, K::Namespace, R::Namespace))
    }
}

pub(super) fn listed<K: Ord + Clone + Hash, V: Clone + Hash>(
    table: &Table<K, V>,
    key: fn(K) -> CatalogKey,
    record: fn(V) -> CatalogRecord,
) -> impl Iterator<Item = (CatalogKey, CatalogRecord)> {
    table
        .iter()
        .map(move |(k, v)| (key(k.clone()), record(v.clone())))
}

/// Writes terms, or removes their record if they are the default.
fn put_terms<T: Default + PartialEq + Serialize>(
    table: &mut Table<Name, Tagged<T>>,
    id: &Name,
    terms: T,
) {
    if is_default(&terms) {
        table.remove(id);
    } else {
        table.put(id.clone(), Tagged(terms));
    }
}

impl Catalog {
    /// All routes, by id.
    pub fn routes(&self) -> impl Iterator<Item = &Arc<Route>> {
        self.licensing.routes.iter().map(|(_, route)| &route.0)
    }

    /// The routes after one, for listings in pages.
    pub fn routes_after(&self, after: Option<&Name>) -> impl Iterator<Item = &Arc<Route>> {
        self.licensing
            .routes
            .range(super::past(after))
            .map(|(_, route)| &route.0)
    }

    /// A route.
    #[must_use]
    pub fn route(&self, id: &str) -> Option<&Arc<Route>> {
        self.licensing.routes.get(id).map(|route| &route.0)
    }

    /// True if the catalog has a route.
    #[must_use]
    pub fn has_routes(&self) -> bool {
        !self.licensing.routes.is_empty()
    }

    /// How the API reads paths.
    #[must_use]
    pub fn path_rules(&self) -> PathRules {
        let meta = self.licensing.routes_meta.get(&());
        meta.map(|meta| meta.paths).unwrap_or_default()
    }

    /// The revision of the last change of routes. Its index is 0 if there was none.
    #[must_use]
    pub fn routes_revision(&self) -> Revision {
        Revision {
            index: self
                .licensing
                .routes_meta
                .get(&())
                .map_or(0, |meta| meta.index),
            ..self.revision()
        }
    }

    /// The declared meters, by id. `requests` exists whether or not it is among them.
    pub fn meters(&self) -> impl Iterator<Item = &Meter> {
        self.licensing.meters.iter().map(|(_, meter)| &meter.0)
    }

    /// A declared meter.
    #[must_use]
    pub fn meter(&self, id: &str) -> Option<&Meter> {
        self.licensing.meters.get(id).map(|meter| &meter.0)
    }

    /// True for `requests` and for every declared meter.
    #[must_use]
    pub fn has_meter(&self, id: &str) -> bool {
        id == REQUESTS || self.licensing.meters.contains(id)
    }

    /// The further terms of a version of a plan.
    #[must_use]
    pub fn plan_terms(&self, plan: &Plan) -> &PlanTerms {
        match self.licensing.plans.get(&(plan.id.clone(), plan.version)) {
            Some(terms) => terms,
            None => &NO_PLAN_TERMS,
        }
    }

    /// The seats of a license, whatever its status.
    #[must_use]
    pub fn seats_of(&self, license: &str) -> Option<Seats> {
        let license = self.license(license)?;
        let plan = self.plan_of(&license.plan, license.version)?;
        let own = self.license_terms(license.id.as_str()).seats;
        Seats::of_license(self.plan_terms(plan).seats, own)
    }

    /// The licenses that have a scheduled change, each after the time at which it is due, earliest first.
    pub fn scheduled_changes(&self) -> impl ExactSizeIterator<Item = &(LedgerTime, Name)> {
        self.licensing.scheduled.iter()
    }

    /// The further terms of a license.
    #[must_use]
    pub fn license_terms(&self, id: &str) -> &LicenseTerms {
        &self.license_record(id).terms
    }

    /// The further terms of a license, with the time at which it became past due.
    #[must_use]
    pub fn license_record(&self, id: &str) -> &LicenseRecord {
        match self.licensing.licenses.get(id) {
            Some(record) => record,
            None => &NO_LICENSE_RECORD,
        }
    }

    /// The restrictions of a key.
    #[must_use]
    pub fn key_terms(&self, id: &str) -> &KeyTerms {
        match self.licensing.keys.get(id) {
            Some(terms) => terms,
            None => &NO_KEY_TERMS,
        }
    }

    /// The earliest end of a license, an override or a calendar that has not taken effect. The leader proposes
    /// a `Tick` when that time has come.
    #[must_use]
    pub fn next_end(&self) -> Option<LedgerTime> {
        let ends = [self.licensing.ends.first(), self.due_calendars().next()];
        ends.into_iter().flatten().map(|(at, _)| *at).min()
    }

    /// Lets the ends up to `now` take effect, and moves the revision if there were any.
    pub(crate) fn pass_ends(&mut self, now: LedgerTime, log_index: u64) {
        let mut room = ENDS_PER_TICK_MAX;
        while let Some(&(end, _)) = self.licensing.ends.first()
            && end <= now
            && room > 0
        {
            // The history needs a revision for each moment, even if several have passed at once.
            let has_history = Rule::CatalogHistory.applies_at(self.cluster_version);
            let until = if has_history { end } else { now };
            room = room.saturating_sub(self.pass_ends_together(until, log_index, room));
        }
    }

    /// Passes the ends of up to `most` licenses in one revision, and returns their number.
    fn pass_ends_together(&mut self, now: LedgerTime, log_index: u64, most: usize) -> usize {
        let due = self.licensing.ends.iter().take_while(|(at, _)| *at <= now);
        let due: Vec<Name> = due.take(most).map(|(_, id)| id.clone()).collect();
        let mut customers = BTreeSet::new();
        let revision = self.next_revision(log_index);
        for id in &due {
            let record = self.license_record(id.as_str()).clone().at(now);
            if let Some(customer) = self.licenses.get(id).map(|it| it.customer.clone()) {
                let time = record.ended_through.unwrap_or(now);
                self.remember_license(id, &customer, AsOf { revision, time });
                customers.insert(customer);
            }
            self.put_license_record(id, record);
        }
        self.changed(revision.index, customers);
        due.len()
    }

    pub(crate) fn put_plan_terms(&mut self, id: Name, version: u32, terms: Arc<PlanTerms>) {
        if !is_default(&*terms) {
            self.limits_may_change();
            self.licensing.plans.put((id, version), Tagged(terms));
        }
    }

    pub(crate) fn put_license_record(&mut self, id: &Name, record: LicenseRecord) {
        self.limits_may_change();
        let old = self.license_record(id.as_str()).clone();
        // While the catalog is restored, the license itself may come later.
        if let Some(license) = self.licenses.get(id) {
            self.index.remove_license(license, &old);
            self.index.add_license(license, &record);
        }
        if let Some(schedule) = &old.scheduled {
            self.licensing.scheduled.remove(&(schedule.due, id.clone()));
        }
        if let Some(schedule) = &record.scheduled {
            self.licensing.scheduled.insert((schedule.due, id.clone()));
        }
        if let Some(end) = old.next_end() {
            self.licensing.ends.remove(&(end, id.clone()));
        }
        self.licensing
            .ends
            .extend(record.next_end().map(|end| (end, id.clone())));
        self.expiries
            .set(&Expiring::License(id.clone()), record.terms.expires);
        put_terms(&mut self.licensing.licenses, id, record);
    }

    pub(crate) fn put_key_terms(&mut self, id: &Name, terms: KeyTerms) {
        self.expiries.set(&Expiring::Key(id.clone()), terms.expires);
        put_terms(&mut self.licensing.keys, id, terms);
    }

    pub(crate) fn put_meter(&mut self, meter: Meter) {
        self.limits_may_change();
        self.licensing.meters.put(meter.id.clone(), Tagged(meter));
    }

    pub(crate) fn put_route(&mut self, route: Arc<Route>) {
        self.licensing.routes.put(route.id.clone(), Tagged(route));
    }

    pub(crate) fn remove_route(&mut self, id: &Name) {
        self.licensing.routes.remove(id);
        self.licensing.llm_routes.remove(id);
    }

    /// Records the index of the revision that changed the routes.
    pub(crate) fn routes_changed(&mut self, index: u64, paths: PathRules) {
        self.licensing
            .routes_meta
            .put((), Tagged(RoutesMeta { index, paths }));
    }
}
