//! Admin API calls for the benchmarks that run complete servers: wait until the cluster is ready,
//! read the index of the last applied log entry, and add customers.

use std::time::Duration;

use serde_json::{Value, json};
use tollgate::admin_client::AdminClient;
use tollgate_benches::workload::Numbers;
use tollgate_core::base::ids::Slot;
use tollgate_core::model::account::{Environment, Name};
use tollgate_core::model::credential::{self, RANDOM_BYTES};

/// The longest wait for anything.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// A customer and its credential.
pub(crate) struct Key {
    pub(crate) customer: String,
    id: Name,
    secret_sha256: [u8; 32],
    pub(crate) credential: String,
}

/// Waits until every slot has an issuer; the leader's API.
pub(crate) async fn settled(admin: &AdminClient) -> AdminClient {
    let waiting = async {
        loop {
            for address in admin.addrs() {
                let one = admin.at(*address);
                // A process that has just started does not listen yet.
                if let Ok(status) = one.get::<Value>("/admin/v1/status").await
                    && status["role"] == "leader"
                    && status["unowned"] == 0
                {
                    return one;
                }
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    };
    let waited = tokio::time::timeout(PATIENCE, waiting).await;
    waited.unwrap_or_else(|_| panic!("not every slot has an issuer within {PATIENCE:?}"))
}

/// Log entries the leader has applied.
pub(crate) async fn applied(leader: &AdminClient) -> u64 {
    let status: Value = leader.get("/admin/v1/status").await.unwrap();
    status["ledger_index"].as_u64().unwrap()
}

/// Adds so many customers, each with a key and a quota that does not refill.
pub(crate) async fn add_customers(admin: &AdminClient, customers: usize, quota: u64) -> Vec<Key> {
    let keys = keys(customers);
    let body = json!({ "file": catalog(&keys, quota), "reason": "the bench's keys" });
    let _: Value = admin.post("/admin/v1/apply", &[], &body).await.unwrap();
    keys
}

fn keys(customers: usize) -> Vec<Key> {
    let mut numbers = Numbers::new(11);
    (0..customers)
        .map(|number| {
            let customer = format!("c{number}");
            let mut random = [0; RANDOM_BYTES];
            for chunk in random.chunks_mut(8) {
                chunk.copy_from_slice(&numbers.draw().to_le_bytes()[..chunk.len()]);
            }
            let composed = credential::compose(Environment::Live, Slot::of(&customer), &random);
            let secret_sha256 = credential::parse(&composed.text).unwrap().secret_sha256();
            Key {
                customer,
                id: composed.key,
                secret_sha256,
                credential: composed.text,
            }
        })
        .collect()
}

/// One plan, a customer and a license for each key.
fn catalog(keys: &[Key], quota: u64) -> Value {
    let limit = json!({
        "name": "quota", "meter": "requests", "per": "customer", "quota": quota, "window": "open",
    });
    let hex = |bytes: &[u8]| -> String { bytes.iter().map(|byte| format!("{byte:02x}")).collect() };
    let each = |entry: &dyn Fn(&Key) -> Value| -> Vec<Value> { keys.iter().map(entry).collect() };
    json!({
        "plan": [{ "id": "plan", "limit": [limit] }],
        "customer": each(&|key| json!({ "id": key.customer })),
        "license": each(&|key| json!({ "id": key.customer, "customer": key.customer, "plan": "plan" })),
        "key": each(&|key| json!({
            "id": key.id, "license": key.customer, "secret_sha256": hex(&key.secret_sha256),
        })),
    })
}
