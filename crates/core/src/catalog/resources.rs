//! The labels of customers and keys, and what a change of single resources needs from the catalog.

use super::Catalog;
use crate::base::digest::StableHasher;
use crate::base::tagged::{Tagged, is_default};
use crate::model::account::Name;
use crate::model::labels::{LabelOwner, Labels};
use crate::model::routes::Route;
use crate::protocol::admin::Item;
use crate::protocol::credentials::CredentialItem;
use crate::protocol::item::ItemView;
use crate::protocol::resources::ResourceItem;
use std::borrow::Cow;
use std::hash::{Hash, Hasher};
use std::sync::LazyLock;

static NO_LABELS: LazyLock<Labels> = LazyLock::new(Labels::default);

impl Catalog {
    /// The name and metadata of a customer.
    #[must_use]
    pub fn customer_labels(&self, id: &Name) -> &Labels {
        self.labels(&LabelOwner::Customer(id.clone()))
    }

    /// The name and metadata of a key.
    #[must_use]
    pub fn key_labels(&self, id: &Name) -> &Labels {
        self.labels(&LabelOwner::Key(id.clone()))
    }

    pub(crate) fn labels(&self, owner: &LabelOwner) -> &Labels {
        match self.labels.get(owner) {
            Some(labels) => labels,
            None => &NO_LABELS,
        }
    }

    pub(crate) fn put_labels(&mut self, owner: LabelOwner, labels: Labels) {
        if is_default(&labels) {
            self.labels.remove(&owner);
        } else {
            self.labels.put(owner, Tagged(labels));
        }
    }

    /// A hash of what these items would overwrite. It changes when one of their records is created,
    /// or when a field changes that an item can state.
    ///
    /// The ledger compares this hash, so the way it is computed must not change.
    #[must_use]
    pub fn hash_of_replaced(&self, items: &[Item]) -> u64 {
        let mut hasher = StableHasher::default();
        for item in items {
            self.hash_record(item.view(), &mut hasher);
        }
        hasher.finish()
    }

    /// Like [`Self::hash_of_replaced`], but it also covers what the items of a file would remove. The way
    /// it is computed must not change either.
    #[must_use]
    pub fn hash_of_named(&self, items: &[Item]) -> u64 {
        let mut hasher = StableHasher::default();
        let mut replaces_routes = false;
        for item in items.iter().map(Item::view) {
            match item {
                ItemView::Route(..) | ItemView::NoRoutes => replaces_routes = true,
                ItemView::Credential(CredentialItem::RemoveProvider(id)) => {
                    let clients: Vec<_> = self.clients_of(id).collect();
                    Tagged((self.identity_provider(id.as_str()), clients)).hash(&mut hasher);
                }
                ItemView::Credential(CredentialItem::RemoveCaller(caller)) => {
                    let key = self.key_of_identity(caller.digest());
                    key.map(|key| &key.id).hash(&mut hasher);
                }
                _ => self.hash_record(item, &mut hasher),
            }
        }
        replaces_routes
            .then(|| {
                self.licensing
                    .routes
                    .digest()
                    .wrapping_add(self.licensing.llm_routes.digest())
            })
            .hash(&mut hasher);
        hasher.finish()
    }

    fn hash_record(&self, item: ItemView<'_>, hasher: &mut StableHasher) {
        match item {
            ItemView::Plan(plan) => {
                let newest = self.newest_plan(plan.id.as_str());
                newest.map(|plan| plan.version).hash(hasher);
            }
            ItemView::Customer(id, _) => {
                let calendar = self.customers.get(id).map(|known| &known.calendar);
                (calendar, Tagged(self.customer_labels(id))).hash(hasher);
            }
            ItemView::License(license) => {
                let known = self.licenses.get(license.id);
                let stated = known.map(|it| (&it.plan, it.version, it.status, &it.calendar));
                (stated, Tagged(self.license_terms(license.id.as_str()))).hash(hasher);
            }
            ItemView::Key(key) => {
                let stated = (self.key_terms(key.id.as_str()), self.key_labels(key.id));
                (self.keys.contains(key.id), Tagged(stated)).hash(hasher);
            }
            ItemView::Paths(_) => Tagged(self.path_rules()).hash(hasher),
            ItemView::Meter(meter) => Tagged(self.meter(meter.id.as_str())).hash(hasher),
            ItemView::Route(route, _) => {
                Tagged(self.route(route.id.as_str())).hash(hasher);
                if let Some(llm) = self.llm_route(&route.id) {
                    Tagged(llm).hash(hasher);
                }
            }
            ItemView::Namespace(id, _) => self.namespace(id).for_each(|it| Tagged(it).hash(hasher)),
            ItemView::Model(id, _) => Tagged(self.model(id)).hash(hasher),
            ItemView::Credential(CredentialItem::Provider(provider)) => {
                Tagged(self.identity_provider(provider.id.as_str())).hash(hasher);
            }
            ItemView::Credential(CredentialItem::Caller { caller, .. }) => {
                let key = self.key_of_identity(caller.digest());
                let stated = key.map(|key| (&key.license, &self.key_details(key.id.as_str()).kind));
                Tagged(stated).hash(hasher);
            }
            ItemView::Resource(ResourceItem::Schedule { license, .. }) => {
                Tagged(&self.license_record(license.as_str()).scheduled).hash(hasher);
            }
            ItemView::Credential(_) | ItemView::NoRoutes | ItemView::Resource(_) => {}
        }
    }

    /// If the items state any route, adds the catalog's other routes to them, so that those stay.
    pub(crate) fn with_other_routes<'a>(&self, items: &'a [Item]) -> Cow<'a, [Item]> {
        let stated = items.iter().filter_map(|item| match item.view() {
            ItemView::Route(route, _) => Some(&route.id),
            _ => None,
        });
        let stated: Vec<&Name> = stated.collect();
        if stated.is_empty() {
            return Cow::Borrowed(items);
        }
        let others = self.routes().filter(|route| !stated.contains(&&route.id));
        let others = others
            .map(|route| Item::of_route(Route::clone(route), self.llm_route(&route.id).cloned()));
        others.chain(items.iter().cloned()).collect()
    }
}
