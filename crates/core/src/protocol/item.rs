//! The items of a catalog change that use the tagged encoding. They need cluster version 2.
//!
//! [`ItemView`] lets other code read an [`Item`] without regard to its encoding.

use crate::base::tagged::{Tagged, is_default};
use crate::model::account::{Environment, Name};
use crate::model::calendar::StatedCalendar;
use crate::model::catalog::{LIMITS_PER_PLAN_MAX, LicenseStatus, Limit, OnSwitch, SecretMac};
use crate::model::limiter::namespace::NamespacePart;
use crate::model::llm::{LlmRoute, Model};
use crate::model::problem::Problem;
use crate::model::routes::{PathRules, Route};
use crate::model::terms::{ITEM_BYTES_MAX, KeyTerms, LicenseTerms, Meter, PlanTerms};
use crate::protocol::admin::Item;
use crate::protocol::credentials::CredentialItem;
use crate::protocol::needs::is_accepted_at_version_1;
use crate::protocol::resources::ResourceItem;
use serde::{Deserialize, Serialize};
use std::sync::LazyLock;

/// A record as a file states it, if it needs more than the first four variants of [`Item`] offer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TaggedItem {
    /// Like [`Item::Plan`]. Other terms than the newest version's also make the next version.
    Plan {
        /// Its id.
        id: Name,
        /// Its limits, in order. A plan without any is unlimited.
        limits: Vec<Limit>,
        /// Its further terms.
        #[serde(default, skip_serializing_if = "is_default")]
        terms: PlanTerms,
    },
    /// Like [`Item::License`], which states that a license has no further terms.
    License {
        /// Its id.
        id: Name,
        /// The customer, which cannot change.
        customer: Name,
        /// The plan.
        plan: Name,
        /// The version that it is pinned to. `None` follows the newest.
        version: Option<u32>,
        /// Its status. `None` keeps the present one.
        status: Option<LicenseStatus>,
        /// What its windows follow.
        calendar: StatedCalendar,
        /// What happens to open windows if it changes plans.
        on_switch: Option<OnSwitch>,
        /// Its further terms.
        #[serde(default, skip_serializing_if = "is_default")]
        terms: LicenseTerms,
    },
    /// Like [`Item::Key`], which leaves the restrictions of an existing key as they are.
    Key {
        /// Its public id.
        id: Name,
        /// The license, which cannot change.
        license: Name,
        /// Live or test, which cannot change.
        environment: Environment,
        /// The stored form of its secret. A new key needs it.
        mac: Option<SecretMac>,
        /// Its restrictions, which replace the present ones.
        #[serde(default, skip_serializing_if = "is_default")]
        terms: KeyTerms,
    },
    /// A meter.
    Meter(Meter),
    /// A route. The routes of one change replace all routes of the catalog.
    Route(Route),
    /// Removes all routes.
    NoRoutes,
    /// An identity provider or a declared caller.
    Credential(CredentialItem),
    /// Labels, or the guard of a change. It needs cluster version 3.
    Resource(ResourceItem),
    /// How the API reads paths. It needs cluster version 4.
    Paths(PathRules),
    /// A route that is metered by tokens. It needs cluster version 4, like the next two.
    LlmRoute(Route, LlmRoute),
    /// A model.
    Model(Model),
    /// Removes the model with this id.
    RemoveModel(String),
    /// A part of a namespace. One change has all of its parts. It needs cluster version 5, like the next one.
    Namespace(NamespacePart),
    /// Removes the namespace with this id.
    RemoveNamespace(String),
}

impl Item {
    /// The item that states a route, which may be metered by tokens.
    #[must_use]
    pub fn of_route(route: Route, llm: Option<LlmRoute>) -> Self {
        Self::from(match llm {
            Some(llm) => TaggedItem::LlmRoute(route, llm),
            None => TaggedItem::Route(route),
        })
    }
}

/// A generated key that has restrictions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestrictedKey {
    /// Its public id.
    pub id: Name,
    /// The license.
    pub license: Name,
    /// Live or test.
    pub environment: Environment,
    /// The stored form of its secret.
    pub mac: SecretMac,
    /// Its restrictions.
    #[serde(default, skip_serializing_if = "is_default")]
    pub terms: KeyTerms,
    /// If this is set, the key expires this many ms after it is created. The ledger computes the
    /// time, so that a repeated request has the same contents.
    #[serde(default, skip_serializing_if = "is_default")]
    pub lifetime_ms: Option<u64>,
}

impl From<TaggedItem> for Item {
    fn from(item: TaggedItem) -> Self {
        Self::Tagged(Box::new(Tagged(item)))
    }
}

/// The terms of a plan that states none.
pub(crate) static NO_PLAN_TERMS: LazyLock<PlanTerms> = LazyLock::new(PlanTerms::default);
/// The terms of a license that states none.
pub(crate) static NO_LICENSE_TERMS: LazyLock<LicenseTerms> = LazyLock::new(LicenseTerms::default);

/// What an [`Item`] states, whichever encoding it has.
#[derive(Clone, Copy, Debug)]
pub enum ItemView<'a> {
    /// A plan.
    Plan(PlanView<'a>),
    /// A customer and its calendar.
    Customer(&'a Name, &'a StatedCalendar),
    /// A license.
    License(LicenseView<'a>),
    /// A key.
    Key(KeyView<'a>),
    /// A meter.
    Meter(&'a Meter),
    /// A route, and how it is metered by tokens.
    Route(&'a Route, Option<&'a LlmRoute>),
    /// The id of a model, and the model unless it is removed.
    Model(&'a str, Option<&'a Model>),
    /// The id of a namespace, and one of its parts unless it is removed.
    Namespace(&'a str, Option<&'a NamespacePart>),
    /// The removal of all routes.
    NoRoutes,
    /// An identity provider or a declared caller.
    Credential(&'a CredentialItem),
    /// Labels, or the guard of a change.
    Resource(&'a ResourceItem),
    /// How the API reads paths.
    Paths(PathRules),
}

/// A plan as an item states it.
#[derive(Clone, Copy, Debug)]
pub struct PlanView<'a> {
    /// Its id.
    pub id: &'a Name,
    /// Its limits, in order.
    pub limits: &'a [Limit],
    /// Its further terms.
    pub terms: &'a PlanTerms,
}

/// A license as an item states it.
#[derive(Clone, Copy, Debug)]
pub struct LicenseView<'a> {
    /// Its id.
    pub id: &'a Name,
    /// The customer.
    pub customer: &'a Name,
    /// The plan.
    pub plan: &'a Name,
    /// The version that it is pinned to.
    pub version: Option<u32>,
    /// Its status. `None` keeps the present one.
    pub status: Option<LicenseStatus>,
    /// What its windows follow.
    pub calendar: &'a StatedCalendar,
    /// What happens to open windows if it changes plans.
    pub on_switch: Option<OnSwitch>,
    /// Its further terms.
    pub terms: &'a LicenseTerms,
}

/// A key as an item states it.
#[derive(Clone, Copy, Debug)]
pub struct KeyView<'a> {
    /// Its public id.
    pub id: &'a Name,
    /// The license.
    pub license: &'a Name,
    /// Live or test.
    pub environment: Environment,
    /// The stored form of its secret.
    pub mac: Option<&'a SecretMac>,
    /// Its restrictions. `None` keeps the present ones.
    pub terms: Option<&'a KeyTerms>,
}

impl ItemView<'_> {
    /// The item's name in messages, such as `plan[free]`.
    #[must_use]
    pub fn field(&self) -> String {
        match self {
            Self::Plan(plan) => format!("plan[{}]", plan.id),
            Self::Customer(id, _) => format!("customer[{id}]"),
            Self::License(license) => format!("license[{}]", license.id),
            Self::Key(key) => format!("key[{}]", key.id),
            Self::Meter(meter) => format!("meter[{}]", meter.id),
            Self::Model(id, _) => format!("model[{id}]"),
            Self::Namespace(id, _) => format!("namespace[{id}]"),
            Self::Route(route, _) => format!("route[{}]", route.id),
            Self::NoRoutes => "route".to_owned(),
            Self::Paths(_) => "paths".to_owned(),
            Self::Credential(item) => item.field(),
            Self::Resource(item) => item.field(),
        }
    }
}

impl PlanView<'_> {
    /// Builds the item. It has the tagged encoding only if cluster version 1 would not accept it.
    #[must_use]
    pub fn to_item(self) -> Item {
        let (id, limits) = (self.id.clone(), self.limits.to_vec());
        if is_default(self.terms)
            && (1..=LIMITS_PER_PLAN_MAX).contains(&limits.len())
            && limits.iter().all(is_accepted_at_version_1)
        {
            return Item::Plan { id, limits };
        }
        let terms = self.terms.clone();
        TaggedItem::Plan { id, limits, terms }.into()
    }
}

impl LicenseView<'_> {
    /// Builds the item. It has the tagged encoding only if the license has further terms.
    #[must_use]
    pub fn to_item(self) -> Item {
        let (id, customer, plan) = (self.id.clone(), self.customer.clone(), self.plan.clone());
        let (version, status, on_switch) = (self.version, self.status, self.on_switch);
        let calendar = self.calendar.clone();
        if is_default(self.terms) {
            return Item::License {
                id,
                customer,
                plan,
                version,
                status,
                calendar,
                on_switch,
            };
        }
        let terms = self.terms.clone();
        TaggedItem::License {
            id,
            customer,
            plan,
            version,
            status,
            calendar,
            on_switch,
            terms,
        }
        .into()
    }
}

impl KeyView<'_> {
    /// Builds the item. It has the tagged encoding only if it states the key's restrictions.
    #[must_use]
    pub fn to_item(self) -> Item {
        let (id, license) = (self.id.clone(), self.license.clone());
        let (environment, mac) = (self.environment, self.mac.cloned());
        match self.terms.cloned() {
            None => Item::Key {
                id,
                license,
                environment,
                mac,
            },
            Some(terms) => TaggedItem::Key {
                id,
                license,
                environment,
                mac,
                terms,
            }
            .into(),
        }
    }
}

impl Item {
    /// What the item states.
    #[must_use]
    pub fn view(&self) -> ItemView<'_> {
        match self {
            Self::Plan { id, limits } => ItemView::Plan(PlanView {
                id,
                limits,
                terms: &NO_PLAN_TERMS,
            }),
            Self::Customer { id, calendar } => ItemView::Customer(id, calendar),
            Self::License {
                id,
                customer,
                plan,
                version,
                status,
                calendar,
                on_switch,
            } => ItemView::License(LicenseView {
                id,
                customer,
                plan,
                version: *version,
                status: *status,
                calendar,
                on_switch: *on_switch,
                terms: &NO_LICENSE_TERMS,
            }),
            Self::Key {
                id,
                license,
                environment,
                mac,
            } => ItemView::Key(KeyView {
                id,
                license,
                environment: *environment,
                mac: mac.as_ref(),
                terms: None,
            }),
            Self::Tagged(item) => item.0.view(),
        }
    }

    /// Explains that the item is too large for a log entry, if it is.
    pub(crate) fn size_problem(&self, field: impl FnOnce() -> String) -> Option<Problem> {
        let bytes = self.size_bytes();
        (bytes > ITEM_BYTES_MAX).then(|| {
            Problem::new(
                field(),
                format!("a record of {bytes} bytes"),
                format!("at most {ITEM_BYTES_MAX}"),
                "shorten its lists, or the names in them",
            )
        })
    }
}

impl TaggedItem {
    fn view(&self) -> ItemView<'_> {
        match self {
            Self::Plan { id, limits, terms } => ItemView::Plan(PlanView { id, limits, terms }),
            Self::License {
                id,
                customer,
                plan,
                version,
                status,
                calendar,
                on_switch,
                terms,
            } => ItemView::License(LicenseView {
                id,
                customer,
                plan,
                version: *version,
                status: *status,
                calendar,
                on_switch: *on_switch,
                terms,
            }),
            Self::Key {
                id,
                license,
                environment,
                mac,
                terms,
            } => ItemView::Key(KeyView {
                id,
                license,
                environment: *environment,
                mac: mac.as_ref(),
                terms: Some(terms),
            }),
            Self::Meter(meter) => ItemView::Meter(meter),
            Self::Route(route) => ItemView::Route(route, None),
            Self::LlmRoute(route, llm) => ItemView::Route(route, Some(llm)),
            Self::Model(model) => ItemView::Model(&model.id, Some(model)),
            Self::RemoveModel(id) => ItemView::Model(id, None),
            Self::Namespace(part) => ItemView::Namespace(&part.id, Some(part)),
            Self::RemoveNamespace(id) => ItemView::Namespace(id, None),
            Self::NoRoutes => ItemView::NoRoutes,
            Self::Paths(rules) => ItemView::Paths(*rules),
            Self::Credential(item) => ItemView::Credential(item),
            Self::Resource(item) => ItemView::Resource(item),
        }
    }
}
