//! Validates a catalog file, as far as that is possible without the stored catalog.

mod credentials;
mod labels;
mod model;
mod namespace;
mod plan;
mod route;
mod schedule;
mod terms;
mod value;

pub use terms::Expiry;

use super::field::Field;
use super::{CatalogFile, CustomerEntry, KeyEntry, LicenseEntry};
use crate::base::ids::{Slot, Units};
use crate::model::account::{Environment, Name};
use crate::model::calendar::{BillingDay, StatedCalendar, Zone};
use crate::model::catalog::{LicenseStatus, OnSwitch, SecretMac};
use crate::model::credential;
use crate::model::labels::LabelOwner;
use crate::model::problem::{Problem, Problems};
use crate::model::zone::ZoneRule;
use crate::protocol::admin::Item;
use crate::protocol::item::{ItemView, KeyView, LicenseView};
use std::collections::BTreeMap;

/// What a file states, checked. Keys still lack what only a node can compute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileItems {
    /// Meters, routes, plans, customers and licenses. A key with restrictions also has an item here,
    /// which lacks its secret.
    pub items: Vec<Item>,
    /// Keys.
    pub keys: Vec<FileKey>,
}

/// A key of a file: the SHA-256 of its secret is not what is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileKey {
    /// The public id.
    pub id: Name,
    /// The license.
    pub license: Name,
    /// Live or test.
    pub environment: Environment,
    /// SHA-256 of the secret; `None` for a key that exists.
    pub secret_sha256: Option<[u8; 32]>,
}

impl FileItems {
    /// All records, with the keys' secrets as a node stores them: `mac` computes the HMAC of a
    /// SHA-256 under the node's pepper.
    pub fn into_items(self, mut mac: impl FnMut(&[u8; 32]) -> SecretMac) -> Vec<Item> {
        let (mut items, mut restrictions) = (Vec::new(), BTreeMap::new());
        for item in self.items {
            match item.view() {
                ItemView::Key(KeyView {
                    id,
                    terms: Some(terms),
                    mac: None,
                    ..
                }) => {
                    restrictions.insert(id.clone(), terms.clone());
                }
                _ => items.push(item),
            }
        }
        for key in self.keys {
            let mac = key.secret_sha256.as_ref().map(&mut mac);
            let view = KeyView {
                id: &key.id,
                license: &key.license,
                environment: key.environment,
                mac: mac.as_ref(),
                terms: restrictions.get(&key.id),
            };
            items.push(view.to_item());
        }
        items
    }
}

impl CatalogFile {
    /// Checks everything that can be checked without a catalog.
    ///
    /// # Errors
    /// All problems, at most [`crate::model::problem::PROBLEMS_MAX`], in the order of the file.
    pub fn validate(&self) -> Result<FileItems, Vec<Problem>> {
        let mut check = Check::default();
        let mut items = Vec::new();
        for (at, meter) in self.meter.iter().enumerate() {
            items.extend(check.meter(&format!("meter[{at}]"), meter));
        }
        items.extend(self.paths.as_ref().map(|paths| check.paths(paths)));
        for (at, model) in self.model.iter().enumerate() {
            items.extend(check.model(&format!("model[{at}]"), model));
        }
        items.extend(check.namespaces(&self.namespace));
        // Routes come before plans, because the default burst of a throttle depends on them.
        if let Some(routes) = &self.routes {
            items.extend(check.routes(routes));
        }
        for (at, plan) in self.plan.iter().enumerate() {
            items.extend(check.plan(&format!("plan[{at}]"), plan));
        }
        for (at, customer) in self.customer.iter().enumerate() {
            let path = format!("customer[{at}]");
            let item = check.customer(&path, customer);
            let owner = match &item {
                Some(Item::Customer { id, .. }) => Some(LabelOwner::Customer(id.clone())),
                _ => None,
            };
            items.extend(item);
            let labels = (customer.name.as_ref(), customer.metadata.as_ref());
            items.extend(check.labels(&path, owner, labels));
        }
        for (at, license) in self.license.iter().enumerate() {
            let path = format!("license[{at}]");
            let item = check.license(&path, license);
            let schedule = check.schedule(&path, license, item.as_ref());
            let of_period = check.period_items(&path, license, item.as_ref());
            items.extend(item.into_iter().chain(schedule).chain(of_period));
        }
        let mut keys = Vec::new();
        for (at, entry) in self.key.iter().enumerate() {
            let path = format!("key[{at}]");
            let key = check.key(&path, entry);
            items.extend(check.restricted_key(&path, entry, key.as_ref()));
            let owner = key.as_ref().map(|key| LabelOwner::Key(key.id.clone()));
            items.extend(check.labels(
                &path,
                owner,
                (entry.name.as_ref(), entry.metadata.as_ref()),
            ));
            keys.extend(key);
        }
        items.extend(check.credentials(self));
        let help = "put routes into the field `routes` of CatalogFile";
        check.refuse("route".to_owned(), self.route.first(), "nothing", help);
        check.problems.into_result(FileItems { items, keys })
    }
}

#[derive(Default)]
struct Check {
    problems: Problems,
    /// Where each id of each kind stands first.
    ids: BTreeMap<(&'static str, Name), String>,
    /// Licenses of this file with their customers.
    customers: BTreeMap<Name, Name>,
    /// The largest cost or reservation of any route of this file, by meter.
    largest_costs: BTreeMap<Name, Units>,
}

impl Check {
    fn customer(&mut self, path: &str, customer: &CustomerEntry) -> Option<Item> {
        let id = self.id(path, "customer", customer.id.as_ref());
        let stated = (&customer.time_zone, &customer.billing_day);
        let calendar = self.calendar(path, stated);
        Some(Item::Customer {
            id: id?,
            calendar: calendar?,
        })
    }

    fn calendar(
        &mut self,
        path: &str,
        (time_zone, billing_day): (&Option<Field>, &Option<Field>),
    ) -> Option<StatedCalendar> {
        let time_zone = match time_zone {
            None => Some(None),
            Some(field) => self.zone(format!("{path}.time_zone"), field).map(Some),
        };
        let billing_day = match billing_day {
            None => Some(None),
            Some(field) => self.day(format!("{path}.billing_day"), field).map(Some),
        };
        Some(StatedCalendar {
            time_zone: time_zone?,
            billing_day: billing_day?,
        })
    }

    fn zone(&mut self, path: String, field: &Field) -> Option<Zone> {
        if let Field::Text(text) = field
            && let Some((name, rule)) = ZoneRule::of_zone(text)
        {
            return Some(Zone {
                name: name.into(),
                rule,
            });
        }
        self.problems.add(Problem::new(
            path,
            field,
            "the name of a time zone in the IANA database, such as \"Europe/Berlin\"",
            "correct the name, or remove time_zone to use UTC",
        ));
        None
    }

    fn day(&mut self, path: String, field: &Field) -> Option<BillingDay> {
        if let Field::Integer(number) = field
            && let Ok(day) = u8::try_from(*number)
            && let Ok(day) = BillingDay::try_from(day)
        {
            return Some(day);
        }
        self.problems.add(Problem::new(
            path,
            field,
            "a day of the month, 1 to 31",
            "use 31 for the last day of every month",
        ));
        None
    }

    fn license(&mut self, path: &str, license: &LicenseEntry) -> Option<Item> {
        let id = self.id(path, "license", license.id.as_ref());
        let customer = self.external_id(format!("{path}.customer"), license.customer.as_ref());
        let plan = self.name(format!("{path}.plan"), license.plan.as_ref());
        let version = match &license.plan_version {
            None => Some(None),
            Some(field) => self
                .version(format!("{path}.plan_version"), field)
                .map(Some),
        };
        let status = match &license.status {
            None => Some(None),
            status => self
                .word(
                    format!("{path}.status"),
                    status.as_ref(),
                    &[
                        ("active", LicenseStatus::Active),
                        ("trialing", LicenseStatus::Trialing),
                        ("past_due", LicenseStatus::PastDue),
                        ("suspended", LicenseStatus::Suspended),
                        ("cancelled", LicenseStatus::Cancelled),
                    ],
                    "the first three allow use",
                )
                .map(Some),
        };
        let on_switch = self.on_switch(path, license.on_switch.as_ref());
        let stated = (&license.time_zone, &license.billing_day);
        let calendar = self.calendar(path, stated);
        let terms = self.license_terms(path, license);
        let (id, customer) = (id?, customer?);
        self.customers.insert(id.clone(), customer.clone());
        let view = LicenseView {
            id: &id,
            customer: &customer,
            plan: &plan?,
            version: version?,
            status: status?,
            calendar: &calendar?,
            on_switch,
            terms: &terms,
        };
        self.fitting(path, view.to_item())
    }

    fn on_switch(&mut self, path: &str, field: Option<&Field>) -> Option<OnSwitch> {
        self.word(
            format!("{path}.on_switch"),
            Some(field?),
            &[
                ("keep", OnSwitch::Keep),
                ("prorate", OnSwitch::Prorate),
                ("reset", OnSwitch::Reset),
            ],
            "this decides what happens to usage in the current windows, and the default is keep",
        )
    }

    fn key(&mut self, path: &str, key: &KeyEntry) -> Option<FileKey> {
        // Someone may paste a whole credential, which no message may repeat.
        let id = match &key.id {
            Some(Field::Text(text)) if credential::parse(text).is_ok() => {
                self.problems.add(Problem::new(
                    format!("{path}.id"),
                    "a whole credential (not shown)",
                    "only its public id",
                    "keep the 12 characters after tg_live_ or tg_test_",
                ));
                None
            }
            id => self.id(path, "key", id.as_ref()),
        };
        let license = self.external_id(format!("{path}.license"), key.license.as_ref());
        let environment = match &key.environment {
            None => Some(Environment::Live),
            environment => self.word(
                format!("{path}.environment"),
                environment.as_ref(),
                &[("live", Environment::Live), ("test", Environment::Test)],
                "no other environment is supported",
            ),
        };
        if key.secret.is_some() {
            self.problems.add(Problem::new(
                format!("{path}.secret"),
                "a secret (not shown)",
                "nothing",
                "a catalog file must not contain secrets: set secret_sha256 to the SHA-256 of the secret's 32 characters instead",
            ));
        }
        let secret = match &key.secret_sha256 {
            None => Some(None),
            Some(field) => self.hash(format!("{path}.secret_sha256"), field).map(Some),
        };
        let (id, license) = (id?, license?);
        self.slot(format!("{path}.id"), &id, &license);
        Some(FileKey {
            id,
            license,
            environment: environment?,
            secret_sha256: secret?,
        })
    }

    /// A public id must be one that a presented key can have, and lead to its customer's slot.
    fn slot(&mut self, path: String, id: &Name, license: &Name) {
        let Some(found) = credential::slot_of_key(id.as_str()) else {
            self.problems.add(Problem::new(
                path,
                format!("\"{id}\""),
                "the id of a key that Tollgate generated: the 12 letters and digits after tg_live_ or tg_test_, of which the first two encode the customer's slot",
                "an id cannot be chosen freely: import keys of another system with `tollgate key import`, or create a key with `tollgate key create`",
            ));
            return;
        };
        let slot = self
            .customers
            .get(license)
            .map(|customer| (customer, Slot::of(customer.as_str())));
        if let Some((customer, slot)) = slot.filter(|(_, slot)| *slot != found) {
            self.problems.add(Problem::new(
                path,
                format!("\"{id}\", which encodes slot {found}"),
                format!("slot {slot}, the slot of customer {customer}"),
                "a key belongs to the customer it was created for: create a new key for this customer",
            ));
        }
    }

    fn version(&mut self, path: String, field: &Field) -> Option<u32> {
        if let Field::Integer(number) = field
            && let Some(version) = u32::try_from(*number).ok().filter(|version| *version > 0)
        {
            return Some(version);
        }
        let help = "remove plan_version to follow the newest version";
        self.problems.add(Problem::new(
            path,
            field,
            "a version number, 1 or higher",
            help,
        ));
        None
    }

    fn hash(&mut self, path: String, field: &Field) -> Option<[u8; 32]> {
        let found = match field {
            Field::Text(text) => {
                if let Some(hash) = crate::base::hex::decode32(text) {
                    return Some(hash);
                }
                // Not quoted: it may be the secret itself.
                format!(
                    "a string of {} characters (not shown)",
                    text.chars().count()
                )
            }
            other => other.to_string(),
        };
        self.problems.add(Problem::new(
            path,
            found,
            "64 hexadecimal digits",
            "compute the SHA-256 of the secret's 32 characters: printf %s SECRET | sha256sum",
        ));
        None
    }
}
