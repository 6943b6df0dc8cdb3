//! Copies the part of the catalog that a dry run needs. See [`crate::ledger::admin::Trial`].

use super::Catalog;
use super::calendars::CalendarKey;
use crate::model::account::Name;
use crate::model::labels::LabelOwner;
use crate::protocol::admin::Item;
use crate::protocol::credentials::CredentialItem;
use crate::protocol::item::ItemView;
use crate::protocol::resources::ResourceItem;
use std::sync::Arc;

impl Catalog {
    /// A catalog that has only the meters, routes, models, namespaces and identity providers of this one, but gives the same answers to
    /// [`Self::sizes`] and [`Self::revision`].
    pub(crate) fn bare_copy(&self) -> Self {
        let mut copy = Self {
            meta: self.meta.clone(),
            whole: Some(self.sizes()),
            cluster_version: self.cluster_version,
            ..Self::new(self.revision().incarnation)
        };
        copy.licensing.meters = self.licensing.meters.clone();
        copy.licensing.routes = self.licensing.routes.clone();
        copy.licensing.llm_routes = self.licensing.llm_routes.clone();
        copy.licensing.models = self.licensing.models.clone();
        copy.licensing.namespaces = self.licensing.namespaces.clone();
        copy.licensing.routes_meta = self.licensing.routes_meta.clone();
        copy.credentials.providers = self.credentials.providers.clone();
        copy.index.pinned = self.index.pinned.clone();
        copy
    }

    /// Copies the records that an item would change, and those that it is validated against.
    pub(crate) fn copy_named(&self, item: &Item, into: &mut Self) {
        match item.view() {
            // Plans, routes and models are validated against all plans.
            ItemView::Plan(_) | ItemView::Route(..) | ItemView::NoRoutes | ItemView::Model(..) => {
                self.copy_plans(into);
            }
            ItemView::Customer(id, _) => self.copy_customer(id, into),
            ItemView::License(license) => {
                self.copy_customer(license.customer, into);
                self.copy_license(license.id, into);
                self.copy_stated_plan(license.plan, into);
            }
            ItemView::Resource(ResourceItem::Schedule { change, .. }) => {
                if let Some(plan) = change.as_ref().and_then(|it| it.plan.as_ref()) {
                    self.copy_stated_plan(plan, into);
                }
            }
            ItemView::Key(key) => {
                self.copy_license(key.license, into);
                self.copy_key(key.id, into);
            }
            ItemView::Credential(item) => self.copy_credential(item, into),
            ItemView::Meter(_)
            | ItemView::Namespace(..)
            | ItemView::Paths(_)
            | ItemView::Resource(_) => {}
        }
    }

    fn copy_stated_plan(&self, id: &Name, into: &mut Self) {
        match self.newest_plan(id.as_str()) {
            Some(_) => self.copy_plan(id, into),
            // The error for an unknown plan suggests the nearest one.
            None => self.copy_plans(into),
        }
    }

    fn copy_credential(&self, item: &CredentialItem, into: &mut Self) {
        if let CredentialItem::Caller { caller, .. } | CredentialItem::RemoveCaller(caller) = item
            && let Some(key) = self.key_of_identity(caller.digest())
        {
            self.copy_key(&key.id, into);
        }
        match item {
            CredentialItem::RemoveProvider(id) => {
                self.clients_of(id).for_each(|key| self.copy_key(key, into));
            }
            CredentialItem::Caller {
                caller, license, ..
            } => {
                let Some(license) = self.licenses.get(license) else {
                    return;
                };
                self.copy_license(&license.id, into);
                // The caller's former keys under this license decide which id it gets.
                let ids = caller.digest().key_ids(&license.id, &license.customer);
                ids.take_while(|id| self.keys.contains(id))
                    .for_each(|id| self.copy_key(&id, into));
            }
            CredentialItem::Provider(_) | CredentialItem::RemoveCaller(_) => {}
        }
    }

    fn copy_key(&self, id: &Name, into: &mut Self) {
        if let Some(known) = self.keys.get(id) {
            into.put_key(known.clone());
            into.put_key_terms(id, self.key_terms(id.as_str()).clone());
            into.put_key_details(id, self.key_details(id.as_str()).clone());
            into.put_labels(LabelOwner::Key(id.clone()), self.key_labels(id).clone());
        }
    }

    fn copy_calendar(&self, key: CalendarKey, into: &mut Self) {
        if let Some(record) = self.calendar_record(&key) {
            into.put_calendar(key, record.clone());
        }
    }

    fn copy_plans(&self, into: &mut Self) {
        if into.plans.len() < self.plans.len() {
            self.newest_plans()
                .for_each(|plan| self.copy_plan(&plan.id, into));
        }
    }

    pub(super) fn copy_plan(&self, id: &Name, into: &mut Self) {
        if into.newest_plan(id.as_str()).is_some() {
            return;
        }
        let versions = self.plans.range((id.clone(), 0)..=(id.clone(), u32::MAX));
        for (key, plan) in versions {
            into.index.add_plan(plan);
            into.plans.put(key.clone(), Arc::clone(plan));
            if let Some(terms) = self.licensing.plans.get(key) {
                into.licensing.plans.put(key.clone(), terms.clone());
            }
        }
    }

    /// With its plans, which say what is and was in force for it, though not with its licenses.
    pub(super) fn copy_customer(&self, id: &Name, into: &mut Self) {
        if let Some(customer) = self.customers.get(id) {
            into.put_customer(customer.clone());
            into.put_labels(
                LabelOwner::Customer(id.clone()),
                self.customer_labels(id).clone(),
            );
            into.index.copy_customer(&self.index, id);
            self.copy_calendar(CalendarKey::Customer(id.clone()), into);
            for plan in self.index.plans_of(id.as_str()) {
                self.copy_plan(plan, into);
            }
        }
    }

    pub(super) fn copy_license(&self, id: &Name, into: &mut Self) {
        if let Some(license) = self.licenses.get(id) {
            self.copy_plan(&license.plan, into);
            into.licenses.put(id.clone(), license.clone());
            into.index.note_owner(license);
            self.copy_calendar(CalendarKey::License(id.clone()), into);
            if let Some(record) = self.licensing.licenses.get(id) {
                into.licensing.licenses.put(id.clone(), record.clone());
            }
        }
    }
}
