//! The customers, limits and keys of a run, as plain data from which the checker works.
//!
//! `customers` chooses them, and `file` writes them as the catalog files that the cluster gets.

mod customers;
mod file;

pub use customers::{
    CONTESTED, DAILY, HELD, HOT, KEYLESS, NEW_ADDRESSES, NEW_USERS, SLOW, UNKNOWN,
};

use serde::{Deserialize, Serialize};

/// The meters. Costs and limits refer to them by position.
pub const METERS: [&str; 3] = ["requests", "pages", "tokens"];

/// The cost of a request on each of the [`METERS`].
pub type Cost = [u16; 3];

/// The method, the path and the cost of each route of the API behind the gateways. Route N is the
/// first that has a cost on meter N.
pub const ROUTES: [(&str, &str, Cost); 3] = [
    ("GET", "/v1/search", [1, 0, 0]),
    ("POST", "/v1/render", [1, 3, 0]),
    ("POST", "/v1/complete", [2, 0, 50]),
];

/// A quota that no run can use up.
pub const AMPLE: u64 = 100_000_000;

/// The midnight that the nodes' clocks cross in a scenario, in seconds since 1970.
pub const MIDNIGHT_S: i64 = 1_893_456_000;

/// The days before and after that midnight, as the names of accounts have them.
pub const DAYS: [&str; 2] = ["day-2029-12-31T00:00:00Z", "day-2030-01-01T00:00:00Z"];

/// Whom a limit counts for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs, reason = "the variants are the values of `per`")]
pub enum Per {
    Customer,
    License,
    Key,
    User,
    Ip,
}

/// When a quota begins again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs, reason = "the variants are the values of `window`")]
pub enum Window {
    Open,
    Minute,
    Day,
    Month,
}

/// What a customer's limits do while no node answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[allow(
    missing_docs,
    reason = "the variants are the values of `on_unavailable`"
)]
pub enum OnUnavailable {
    Deny,
    Emergency,
    Allow,
}

/// A quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quota {
    /// The customer, each license or each key has its own account.
    pub per: Per,
    /// The position of its meter.
    pub meter: usize,
    /// Its window.
    pub window: Window,
    /// The included units at the start. If there are none, credits pay for everything.
    pub units: u64,
    /// The overage cap.
    pub cap: u64,
    /// True if the overage is free.
    pub is_grace: bool,
    /// The units that one raise or one credit adds. It is 0 for a quota that is never raised.
    pub step: u64,
}

impl Quota {
    /// The name of the limit. No two quotas of a plan have the same.
    #[must_use]
    pub fn name(&self) -> String {
        format!("{}-per-{:?}", METERS[self.meter], self.per).to_lowercase()
    }
}

/// A rate on the meter `requests`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rate {
    /// If the rate is for each user or each address, every request names a new one.
    pub per: Per,
    /// The units that are added in an hour.
    pub per_hour: u64,
    /// The units that may be used at once after a pause.
    pub burst: u64,
}

/// A customer with its plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Customer {
    /// Its id, which is also the id of its first license.
    pub id: String,
    /// The id of its plan. Customers on the same plan have the same limits.
    pub plan: String,
    /// Its quotas. Only the first can be raised.
    pub quotas: Vec<Quota>,
    /// Its rate, if it has one.
    pub rate: Option<Rate>,
    /// What its limits do in an outage.
    pub on_unavailable: OnUnavailable,
    /// The costs that its requests choose from.
    pub costs: Vec<Cost>,
}

/// An API key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key {
    /// The position of its customer.
    pub customer: usize,
    /// The id of its license.
    pub license: String,
    /// The public id.
    pub id: String,
}

/// All customers and keys. Others refer to them by position.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    /// The seed from which the keys are derived.
    pub seed: u64,
    /// True if requests go through gateways to the [`ROUTES`]. Otherwise they go to the edges with
    /// their cost, and the catalog has nothing that cluster version 1 lacks.
    pub has_routes: bool,
    /// True if the quotas have `after_crash = "refund"`.
    pub refunds: bool,
    /// The customers. The first gets the keys that are created and revoked during the run.
    pub customers: Vec<Customer>,
    /// The keys.
    pub keys: Vec<Key>,
    /// The keys of the mixed load. A key that is listed more often is presented more often.
    pub mix: Vec<usize>,
    /// The keys that were created during the run, in order.
    pub created: Vec<usize>,
}

impl Catalog {
    /// The customer that has this key.
    #[must_use]
    pub fn owner(&self, key: usize) -> &Customer {
        &self.customers[self.keys[key].customer]
    }

    /// The first key of the customer with this id.
    #[must_use]
    pub fn key_of(&self, customer: &str) -> Option<usize> {
        self.keys.iter().position(|key| key.license == customer)
    }

    /// The customers whose quotas grow, each with the quota that it has at the start.
    #[must_use]
    pub fn raisable(&self) -> Vec<(usize, Quota)> {
        let quotas = self.customers.iter().map(|it| it.quotas.first().copied());
        let grows = |(n, quota): (usize, Option<Quota>)| Some((n, quota.filter(|q| q.step > 0)?));
        quotas.enumerate().filter_map(grows).collect()
    }
}
