//! Derives the keys of a run from its seed, and writes its catalog files.

use super::super::random::Random;
use super::{Catalog, Customer, Key, METERS, ROUTES};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::Range;
use tollgate_core::base::ids::Slot;
use tollgate_core::model::account::Environment;
use tollgate_core::model::credential;

impl Catalog {
    /// Gives a customer another key, and returns its position.
    pub fn add_key(&mut self, customer: usize, license: String) -> usize {
        let (id, _) = self.compose(customer, self.keys.len() as u64);
        self.keys.push(Key {
            customer,
            license,
            id,
        });
        self.keys.len() - 1
    }

    /// The public id and the credential of a key with this number. The cluster knows the key only
    /// if the number is its position among the keys.
    pub(crate) fn compose(&self, customer: usize, number: u64) -> (String, String) {
        let mut random = Random::new(self.seed, 1_000_000 + number);
        let bytes = std::array::from_fn(|_| random.next().to_le_bytes()[0]);
        let slot = Slot::of(&self.customers[customer].id);
        let composed = credential::compose(Environment::Live, slot, &bytes);
        (composed.key.to_string(), composed.text)
    }

    /// A file that creates these keys with their licenses, customers and plans.
    #[must_use]
    pub fn file(&self, keys: Range<usize>) -> Value {
        let mut kinds = BTreeMap::<&str, BTreeMap<&str, Value>>::new();
        for number in keys {
            let (key, customer) = (&self.keys[number], self.owner(number));
            let (_, text) = self.compose(key.customer, number as u64);
            let hash = credential::parse(&text).map(|presented| presented.secret_sha256());
            let hash = tollgate_core::base::hex::encode(&hash.unwrap_or_default());
            for (kind, id, mut entry) in [
                ("plan", &customer.plan, self.plan(customer)),
                ("customer", &customer.id, json!({})),
                ("license", &key.license, license(customer)),
                (
                    "key",
                    &key.id,
                    json!({ "license": key.license, "secret_sha256": hash }),
                ),
            ] {
                entry["id"] = json!(id);
                kinds.entry(kind).or_default().insert(id, entry);
            }
        }
        let list = |entries: BTreeMap<_, Value>| entries.into_values().collect::<Value>();
        let kinds = kinds.into_iter();
        kinds.map(|(kind, entries)| (kind, list(entries))).collect()
    }

    /// The file with which a run starts.
    #[must_use]
    pub fn first_file(&self) -> Value {
        let mut file = self.file(0..self.keys.len());
        if self.has_routes {
            let routes = ROUTES.map(|(method, path, cost)| {
                let cost = METERS.into_iter().zip(cost).filter(|(_, units)| *units > 0);
                let (id, cost) = (path.trim_start_matches("/v1/"), cost.collect::<Value>());
                json!({ "id": id, "match": format!("{method} {path}"), "cost": cost })
            });
            file["route"] = json!(routes);
            file["meter"] = json!([{ "id": METERS[1] }, { "id": METERS[2] }]);
        }
        file
    }

    /// A file that sets a customer's first quota. Cluster version 1 has no overrides, so a
    /// scenario changes the customer's own plan.
    #[must_use]
    pub fn raise(&self, customer: usize, units: u64) -> Value {
        let mut customer = self.customers[customer].clone();
        if self.has_routes {
            let mut license = license(&customer);
            license["override"] = json!([{ "limit": customer.quotas[0].name(), "quota": units }]);
            return json!({ "license": [license] });
        }
        customer.quotas[0].units = units;
        json!({ "plan": [self.plan(&customer)] })
    }

    fn plan(&self, customer: &Customer) -> Value {
        let mut limits = Vec::new();
        for quota in &customer.quotas {
            let mut limit = json!({
                "name": quota.name(), "per": quota.per, "meter": METERS[quota.meter],
                "quota": quota.units, "window": quota.window,
            });
            if quota.cap > 0 {
                limit["overage"] = json!(if quota.is_grace { "grace" } else { "bill" });
                limit["overage_cap"] = json!(quota.cap);
            }
            if self.refunds {
                limit["after_crash"] = json!("refund");
            }
            limits.push(limit);
        }
        limits.extend(customer.rate.map(|rate| {
            let text = match rate.per_hour % 3_600 {
                0 => format!("{}/s", rate.per_hour / 3_600),
                _ => format!("{}/h", rate.per_hour),
            };
            json!({ "name": "pace", "per": rate.per, "rate": text, "burst": rate.burst })
        }));
        for limit in &mut limits {
            limit["on_unavailable"] = json!(customer.on_unavailable);
        }
        json!({ "id": customer.plan, "limit": limits })
    }
}

fn license(customer: &Customer) -> Value {
    json!({ "id": customer.id, "customer": customer.id, "plan": customer.plan })
}
