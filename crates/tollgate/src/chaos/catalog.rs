//! The plans, the customers and the keys of one run.
//!
//! In an operator's cluster, every id begins with the run's name, and no other record is ever
//! changed. The catalog cannot delete records, so the cleanup revokes the keys and cancels the
//! licenses.

use crate::admin::client::{AdminClient, IDEMPOTENCY_KEY, Patience, draw_key};
use crate::admin::responses::pages;
use crate::cli::output::{Exit, Failure};
use serde_json::{Value, json};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tollgate_api::access::{ApprovalPolicy, Me};
use tollgate_api::catalog::Route;
use tollgate_core::base::ids::Slot;
use tollgate_core::model::account::Environment;
use tollgate_core::model::credential::{self, RANDOM_BYTES};
use tollgate_core::protocol::version::CLUSTER_VERSION_3;

/// The number of customers whose quota the load uses up. They come first.
pub(super) const SMALL_CUSTOMERS: usize = 6;

/// The number of customers in an operator's cluster. Those after the small ones never run out.
pub(super) const CUSTOMERS: usize = 12;

/// The quota of the plan, which no run can use up.
pub(crate) const AMPLE_QUOTA: u64 = 1_000_000_000;

/// The name of the plan's only limit.
const LIMIT: &str = "tollgate-chaos";

/// The kinds of resource that a run changes, as an approval policy names them.
const KINDS: [&str; 4] = ["plans", "customers", "licenses", "keys"];

/// The delay before a failed request is repeated.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A key of the run. Its secret exists only in this process's memory.
#[derive(Clone)]
pub(crate) struct Key {
    pub(crate) id: String,
    pub(crate) credential: Arc<str>,
    /// The index of its customer.
    pub(crate) customer: usize,
}

impl Key {
    /// Makes a key for the customer with this index and id.
    pub(crate) fn new(
        environment: Environment,
        (customer, id): (usize, &str),
        random: &[u8; RANDOM_BYTES],
    ) -> Self {
        let composed = credential::compose(environment, Slot::of(id), random);
        Self {
            id: composed.key.to_string(),
            credential: composed.text.into(),
            customer,
        }
    }
}

/// A customer. Its one license has the same id.
#[derive(Clone)]
pub(crate) struct Customer {
    pub(crate) id: String,
    pub(crate) plan: String,
    /// The quota that its license has at the start.
    pub(crate) quota: u64,
    /// The name and the units of each further quota of its plan, which starts again every window.
    pub(crate) windows: &'static [(&'static str, u64)],
    pub(crate) key: Key,
}

/// The records of a run, and the client that creates them.
pub(crate) struct TestCatalog {
    pub(crate) admin: AdminClient,
    pub(crate) name: String,
    /// A run uses live keys only if the cluster is its own.
    pub(crate) environment: Environment,
    /// The name of the quota that every plan has.
    pub(crate) limit: &'static str,
    pub(crate) customers: Vec<Customer>,
    /// The customers that never run out, and so show whether the cluster serves.
    pub(crate) ample: Range<usize>,
}

/// Checks that the caller's role, the cluster's version and its approval policy allow a run.
pub(super) async fn check_access(admin: &AdminClient) -> Result<(), Failure> {
    let refuse = |why: String| Err(Failure::failed(format!("{why}. Nothing was changed")));
    let status: Value = admin.get("/admin/v1/status").await?;
    let version = status["cluster_version"].as_u64().unwrap_or(1);
    if version < u64::from(CLUSTER_VERSION_3) {
        return refuse(format!(
            "a chaos test needs cluster version {CLUSTER_VERSION_3}, but the cluster has version \
             {version}. Run `tollgate cluster upgrade` first"
        ));
    }
    let Me { name, role, .. } = admin.get("/admin/v1/me").await?;
    if role != "admin" {
        return refuse(format!(
            "a chaos test creates a plan and customers, which needs the role admin, but {name} \
             has the role {role}. Use an admin's certificate or token"
        ));
    }
    let ApprovalPolicy { mut kinds, .. } = admin.get("/admin/v1/approval-policy").await?;
    kinds.retain(|kind| KINDS.contains(&kind.as_str()));
    if !kinds.is_empty() {
        return refuse(format!(
            "changes to {} need a second person's approval, and a chaos test cannot wait for it. \
             Test a cluster without that policy, or lift it for the test with `tollgate change \
             policy`",
            kinds.join(" and ")
        ));
    }
    Ok(())
}

/// Chooses the route that the checks name, or `None` if the catalog has no routes.
pub(super) async fn choose_route(admin: &AdminClient) -> Result<Option<Route>, Failure> {
    let routes = pages(admin, "/admin/v1/routes", "routes", 1000).await?;
    let routes: Vec<Route> = serde_json::from_value(routes.into()).map_err(Failure::failed)?;
    if routes.is_empty() {
        return Ok(None);
    }
    let demands = |route: &Route| {
        let holds_units = !route.reserve.is_empty() || !route.measure.is_empty();
        (holds_units, route.feature.is_some(), route.scopes.len())
    };
    let guarded = routes.into_iter().filter(|route| !route.public);
    guarded.min_by_key(demands).map(Some).ok_or_else(|| {
        Failure::failed("every route of the catalog is public, so no request can use a quota")
    })
}

/// Repeats `attempt` while the cluster is unavailable, until `deadline`.
pub(super) async fn retry<T, F: Future<Output = Result<T, Failure>>>(
    deadline: Instant,
    mut attempt: impl FnMut() -> F,
) -> Result<T, Failure> {
    loop {
        match attempt().await {
            Err(failure) if failure.exit == Exit::Unavailable && Instant::now() < deadline => {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            result => return result,
        }
    }
}

fn generate_key(environment: Environment, customer: (usize, &str)) -> Result<Key, Failure> {
    let mut random = [0; RANDOM_BYTES];
    getrandom::fill(&mut random).map_err(Failure::failed)?;
    Ok(Key::new(environment, customer, &random))
}

/// The plan of a run in an operator's cluster. It has what `route` requires.
pub(super) fn plan_for(name: &str, route: Option<&Route>) -> Value {
    let mut plan = json!({
        "id": name,
        "limit": [{ "name": LIMIT, "quota": AMPLE_QUOTA, "window": "open" }],
    });
    if let Some(route) = route.filter(|route| !route.scopes.is_empty()) {
        plan["scopes"] = json!(route.scopes);
    }
    if let Some(feature) = route.and_then(|route| route.feature.as_ref()) {
        plan["features"] = json!([feature]);
    }
    plan
}

impl TestCatalog {
    /// Prepares the records for an operator's cluster. The small customers get quotas that run out
    /// one after the other if each customer sends `checks_each` checks.
    pub(super) fn new(admin: AdminClient, name: &str, checks_each: u64) -> Result<Self, Failure> {
        let customer = |index: usize| {
            let id = format!("{name}-{:02}", index + 1);
            let quota = match index < SMALL_CUSTOMERS {
                true => (checks_each * (index as u64 + 1) / (SMALL_CUSTOMERS as u64 + 1)).max(1),
                false => AMPLE_QUOTA,
            };
            Ok(Customer {
                key: generate_key(Environment::Test, (index, &id))?,
                id,
                plan: name.to_owned(),
                quota,
                windows: &[],
            })
        };
        Ok(Self {
            // A change must get past a node that a fault has frozen, while the fault is active.
            admin: admin.patient(Patience {
                handshake: Duration::from_secs(2),
                ..Patience::default()
            }),
            name: name.to_owned(),
            environment: Environment::Test,
            limit: LIMIT,
            customers: (0..CUSTOMERS)
                .map(customer)
                .collect::<Result<_, Failure>>()?,
            ample: SMALL_CUSTOMERS..CUSTOMERS,
        })
    }

    /// Creates `plans` and all other records in one change.
    pub(crate) async fn create(&self, plans: &[Value], deadline: Instant) -> Result<(), Failure> {
        let customer = |it: &Customer| match self.environment {
            Environment::Test => json!({ "id": it.id, "name": "Chaos test, never billed" }),
            Environment::Live => json!({ "id": it.id }),
        };
        let keys = self.customers.iter().map(|it| self.key_entry(&it.key));
        let file = json!({
            "plan": plans,
            "customer": self.customers.iter().map(customer).collect::<Vec<_>>(),
            "license": self.license_entries("active"),
            "key": keys.collect::<Result<Vec<_>, _>>()?,
        });
        self.apply(file, "set up", deadline).await
    }

    pub(super) async fn set_quota(
        &self,
        customer: usize,
        quota: u64,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let license = self.license_entry(&self.customers[customer], "active", quota);
        self.apply(json!({ "license": [license] }), "raise a quota", deadline)
            .await
    }

    /// Generates another key, for the ample customer whose turn it is in this round.
    pub(super) fn extra_key(&self, round: usize) -> Result<Key, Failure> {
        let customer = self.ample.start + round % self.ample.len();
        generate_key(self.environment, (customer, &self.customers[customer].id))
    }

    pub(super) async fn create_key(&self, key: &Key, deadline: Instant) -> Result<(), Failure> {
        let file = json!({ "key": [self.key_entry(key)?] });
        self.apply(file, "add a key", deadline).await
    }

    pub(super) async fn revoke(&self, key: &Key, deadline: Instant) -> Result<(), Failure> {
        let path = format!("/admin/v1/keys/{}/revoke", key.id);
        self.change(&path, json!({}), "revoke a key", deadline)
            .await
    }

    /// Cancels the licenses, and revokes the customers' keys and `extra_keys`.
    pub(super) async fn clean_up(
        &self,
        extra_keys: &[Key],
        deadline: Instant,
    ) -> Result<(), Failure> {
        let file = json!({ "license": self.license_entries("cancelled") });
        self.apply(file, "clean up", deadline).await?;
        for key in self.customers.iter().map(|it| &it.key).chain(extra_keys) {
            match self.revoke(key, deadline).await {
                // A key does not exist if the run ended while it was being created.
                Err(failure) if failure.exit != Exit::NotFound => return Err(failure),
                _ => {}
            }
        }
        Ok(())
    }

    fn license_entries(&self, status: &str) -> Vec<Value> {
        let entry = |customer: &Customer| self.license_entry(customer, status, customer.quota);
        self.customers.iter().map(entry).collect()
    }

    fn license_entry(&self, customer: &Customer, status: &str, quota: u64) -> Value {
        json!({
            "id": customer.id,
            "customer": customer.id,
            "plan": customer.plan,
            "status": status,
            "override": [{ "limit": self.limit, "quota": quota }],
        })
    }

    fn key_entry(&self, key: &Key) -> Result<Value, Failure> {
        let presented = credential::parse(&key.credential).map_err(Failure::failed)?;
        Ok(json!({
            "id": key.id,
            "license": self.customers[key.customer].id,
            "environment": self.environment.to_string(),
            "secret_sha256": tollgate_core::base::hex::encode(&presented.secret_sha256()),
        }))
    }

    async fn apply(&self, file: Value, why: &str, deadline: Instant) -> Result<(), Failure> {
        let mut body = json!({});
        body["file"] = file;
        self.change("/admin/v1/apply", body, why, deadline).await
    }

    /// Sends a change, and repeats it under the same idempotency key while there is no answer.
    async fn change(
        &self,
        path: &str,
        mut body: Value,
        why: &str,
        deadline: Instant,
    ) -> Result<(), Failure> {
        body["reason"] = json!(format!("chaos test {}: {why}", self.name));
        let key = draw_key()?;
        let headers = [(IDEMPOTENCY_KEY, key.as_str())];
        let answer = retry(deadline, || self.admin.post::<Value>(path, &headers, &body));
        answer.await.map(drop)
    }
}
