//! The routes, meters, plans and customers of a campaign.
//!
//! Most quotas never reset. They start small, and the administrator raises them more slowly than
//! customers use them, so that they are nearly used up whenever a fault strikes.

use crate::chaos::plan::Random;
use crate::chaos::workload;
use serde_json::{Value, json};
use std::sync::Arc;

/// The meters. Costs and limits refer to them by position.
pub const METERS: [&str; 3] = ["requests", "pages", "tokens"];

/// A route of the API behind the gateway.
#[derive(Debug, Clone, Copy)]
pub struct Route {
    /// The HTTP method.
    pub method: &'static str,
    /// The path.
    pub path: &'static str,
    /// The cost of a request on each of the [`METERS`].
    pub cost: [u64; 3],
}

/// All routes.
pub const ROUTES: [Route; 3] = [
    Route {
        method: "GET",
        path: "/v1/search",
        cost: [1, 0, 0],
    },
    Route {
        method: "POST",
        path: "/v1/render",
        cost: [1, 3, 0],
    },
    Route {
        method: "POST",
        path: "/v1/complete",
        cost: [2, 0, 50],
    },
];

/// The rate of [`Plan::Paced`] on the meter `requests`, per second.
pub const RATE: u64 = 4;

/// The burst of [`Plan::Paced`].
pub const BURST: u64 = 8;

/// A quota that no campaign can use up.
const AMPLE: u64 = 100_000_000;

/// A plan. The checker watches its first limit, which has the same name as the plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Plan {
    /// An ample quota. The first customer on this plan gets the keys that are created and revoked.
    Ample,
    /// A quota of requests.
    Strict,
    /// A quota of pages, and an ample one of requests. A request takes from both or from neither.
    Pages,
    /// A quota of tokens with billed overage up to a cap.
    Billed,
    /// A quota of requests with free overage up to a cap.
    Grace,
    /// No included pages, so that credits pay for everything.
    Prepaid,
    /// A quota of requests per minute.
    Minute,
    /// A rate.
    Paced,
    /// An ample quota that fails open.
    FailOpen,
}

/// The plan of each customer. A customer is known by its position here.
pub const CUSTOMERS: [Plan; 24] = {
    use Plan::{Ample, Billed, FailOpen, Grace, Minute, Paced, Pages, Prepaid, Strict};
    [
        Ample, Ample, Strict, Strict, Strict, Strict, Pages, Pages, Pages, Billed, Billed, Billed,
        Billed, Grace, Grace, Prepaid, Prepaid, Prepaid, Minute, Minute, Paced, Paced, FailOpen,
        FailOpen,
    ]
};

/// The terms of a quota that customers use up.
#[derive(Debug, Clone, Copy)]
pub struct Quota {
    /// The position of its meter.
    pub meter: usize,
    /// The included units at the start.
    pub units: u64,
    /// The overage cap.
    pub cap: u64,
    /// The units that one raise or one credit adds. It is 0 for a quota that is never raised.
    pub step: u64,
}

impl Plan {
    /// The plan's quota, if customers can use it up.
    #[must_use]
    pub fn quota(self) -> Option<Quota> {
        let (meter, units, cap, step) = match self {
            Self::Strict => (0, 100, 0, 80),
            Self::Pages => (1, 100, 0, 60),
            Self::Billed => (2, 1_000, 2_000, 1_000),
            Self::Grace => (0, 50, 100, 80),
            Self::Prepaid => (1, 0, 0, 60),
            Self::Minute => (0, 200, 0, 0),
            Self::Ample | Self::Paced | Self::FailOpen => return None,
        };
        Some(Quota {
            meter,
            units,
            cap,
            step,
        })
    }

    fn id(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    fn entry(self) -> Value {
        let mut main = json!({ "quota": AMPLE, "window": "open" });
        if let Some(quota) = self.quota() {
            main["meter"] = json!(METERS[quota.meter]);
            main["quota"] = json!(quota.units);
            if quota.cap > 0 {
                main["overage"] = json!(if self == Self::Grace { "grace" } else { "bill" });
                main["overage_cap"] = json!(quota.cap);
            }
        }
        match self {
            Self::Minute => main["window"] = json!("minute"),
            Self::FailOpen => main["on_unavailable"] = json!("allow"),
            Self::Paced => main = json!({ "rate": format!("{RATE}/s"), "burst": BURST }),
            _ => {}
        }
        main["name"] = json!(self.id());
        let mut limits = vec![main];
        if self == Self::Pages {
            limits.push(
                json!({ "name": "per-key", "per": "key", "quota": AMPLE, "window": "month" }),
            );
        }
        json!({ "id": self.id(), "limit": limits })
    }
}

/// The id of a customer, which is also the id of its license.
#[must_use]
pub fn customer_id(customer: usize) -> String {
    format!("{}-{customer}", CUSTOMERS[customer].id())
}

/// The customer that owns a key. Each customer's first key has the customer's number, and all later
/// keys belong to customer 0.
#[must_use]
pub fn owner(key: usize) -> usize {
    if key < CUSTOMERS.len() { key } else { 0 }
}

/// An API key.
#[derive(Debug, Clone)]
pub struct Key {
    /// What a client presents.
    pub credential: Arc<str>,
    /// The public id.
    pub id: String,
    /// The key's entry in a catalog file.
    pub entry: Value,
}

impl Key {
    /// The key with this number. The same seed always gives the same key.
    #[must_use]
    pub fn numbered(seed: u64, key: usize) -> Self {
        Self::of(
            &customer_id(owner(key)),
            &mut Random::new(seed, 1_000_000 + key as u64),
        )
    }

    fn of(customer: &str, random: &mut Random) -> Self {
        let (credential, id, sha256) = workload::credential(customer, random);
        let sha256 = tollgate_core::base::hex::encode(&sha256);
        let entry = json!({ "id": id, "license": customer, "secret_sha256": sha256 });
        Self {
            credential,
            id,
            entry,
        }
    }
}

/// The catalog file with which a campaign starts.
#[must_use]
pub fn initial(seed: u64) -> Value {
    let routes = ROUTES.iter().map(|route| {
        let costs = METERS
            .iter()
            .zip(route.cost)
            .filter(|(_, units)| *units > 0);
        let cost: Value = costs.map(|(meter, units)| (*meter, units)).collect();
        let id = route.path.trim_start_matches("/v1/");
        json!({ "id": id, "match": format!("{} {}", route.method, route.path), "cost": cost })
    });
    let mut plans = CUSTOMERS.to_vec();
    plans.dedup();
    let each = |entry: &dyn Fn(usize) -> Value| (0..CUSTOMERS.len()).map(entry).collect::<Value>();
    json!({
        "meter": [{ "id": METERS[1] }, { "id": METERS[2] }],
        "route": routes.collect::<Value>(),
        "plan": plans.into_iter().map(Plan::entry).collect::<Value>(),
        "customer": each(&|customer| json!({ "id": customer_id(customer) })),
        "license": each(&|customer| license(&customer_id(customer), CUSTOMERS[customer])),
        "key": each(&|key| Key::numbered(seed, key).entry),
    })
}

/// A catalog file that gives a customer another quota.
#[must_use]
pub fn raise(customer: usize, units: u64) -> Value {
    let plan = CUSTOMERS[customer];
    let mut license = license(&customer_id(customer), plan);
    license["override"] = json!([{ "limit": plan.id(), "quota": units }]);
    json!({ "license": [license] })
}

/// A catalog file with `count` new customers, and their keys. Each `batch` gives other customers.
#[must_use]
pub fn newcomers(seed: u64, batch: u64, count: usize) -> (Value, Vec<Key>) {
    let mut random = Random::new(seed, 2_000_000 + batch);
    let ids: Vec<String> = (0..count).map(|n| format!("new-{batch}-{n}")).collect();
    let keys: Vec<Key> = ids.iter().map(|id| Key::of(id, &mut random)).collect();
    let file = json!({
        "customer": ids.iter().map(|id| json!({ "id": id })).collect::<Value>(),
        "license": ids.iter().map(|id| license(id, Plan::Ample)).collect::<Value>(),
        "key": keys.iter().map(|key| key.entry.clone()).collect::<Value>(),
    });
    (file, keys)
}

fn license(customer: &str, plan: Plan) -> Value {
    json!({ "id": customer, "customer": customer, "plan": plan.id() })
}
