//! An administrator who raises quotas, sells credits, and creates and revokes keys throughout a
//! campaign.
//!
//! It makes one change at a time, and repeats it under the same idempotency key until a node answers.

use super::catalog::{self, CUSTOMERS, Key, Plan};
use super::evidence::{Change, What};
use super::load::Clients;
use super::testbed::{Testbed, until};
use crate::chaos::plan::Random;
use serde_json::{Value, json};
use std::cell::Cell;
use std::collections::VecDeque;
use std::time::Duration;
use tollgate::admin_client::IDEMPOTENCY_KEY;
use tollgate::output::{Exit, Failure};

/// The pause between two changes.
const PAUSE: Duration = Duration::from_millis(400);

/// The number of created keys that stay valid. The oldest one beyond them is revoked.
const VALID_KEYS: usize = 8;

/// The last raise is this many ordinary ones, so that the load cannot have overdrawn it.
const LAST_RAISE_STEPS: u64 = 10;

pub(super) const APPLY: &str = "/admin/v1/apply";

pub(super) struct Administrator<'a> {
    bed: &'a Testbed,
    clients: &'a Clients,
    seed: u64,
    /// The latest quota of each customer.
    quotas: Vec<u64>,
}

/// The customers whose quotas grow, each with the units of one raise.
pub(super) fn raisable() -> Vec<(usize, u64)> {
    let steps = CUSTOMERS
        .iter()
        .map(|plan| plan.quota().map_or(0, |quota| quota.step));
    steps.enumerate().filter(|(_, step)| *step > 0).collect()
}

/// Repeats a change until it is acknowledged, and returns false if its record does not exist. The
/// idempotency key `key` is also the reason in the audit log.
pub(super) async fn submit(
    bed: &Testbed,
    key: &str,
    path: &str,
    mut body: Value,
) -> Result<bool, Failure> {
    body["reason"] = json!(key);
    until(&format!("the change {key} is acknowledged"), async || {
        // Any node accepts a change, so each takes its turn.
        let mut nodes = bed.members();
        let first = bed.evidence.borrow().changes.len() % nodes.len();
        nodes.rotate_left(first);
        let admin = bed.admin(&nodes).map_err(|failure| failure.message)?;
        match admin
            .post::<Value>(path, &[(IDEMPOTENCY_KEY, key)], &body)
            .await
        {
            Ok(_) => Ok(Ok(true)),
            Err(failure) if failure.exit == Exit::NotFound => Ok(Ok(false)),
            Err(failure) if matches!(failure.status, Some(400 | 409 | 422)) => Ok(Err(failure)),
            Err(failure) => Err(failure.message),
        }
    })
    .await?
}

impl<'a> Administrator<'a> {
    pub(super) fn new(bed: &'a Testbed, clients: &'a Clients, seed: u64) -> Self {
        let quotas = CUSTOMERS
            .iter()
            .map(|plan| plan.quota().map_or(0, |quota| quota.units));
        Self {
            bed,
            clients,
            seed,
            quotas: quotas.collect(),
        }
    }

    /// Makes changes until `is_done` is set.
    pub(super) async fn run(&mut self, is_done: &Cell<bool>) -> Result<(), Failure> {
        let (mut random, mut valid, raisable) =
            (Random::new(self.seed, 3), VecDeque::new(), raisable());
        while !is_done.get() {
            tokio::time::sleep(PAUSE).await;
            if random.index(4) > 0 {
                let (customer, step) = raisable[random.index(raisable.len())];
                self.raise(customer, step).await?;
                continue;
            }
            let number = self.clients.key_count();
            self.change(What::CreateKey(number)).await?;
            self.clients.add_key(&Key::numbered(self.seed, number));
            valid.push_back(number);
            if valid.len() > VALID_KEYS
                && let Some(oldest) = valid.pop_front()
            {
                self.change(What::RevokeKey(oldest)).await?;
            }
        }
        Ok(())
    }

    /// Gives every customer with a growing quota plenty of new units.
    pub(super) async fn raise_all(&mut self) -> Result<(), Failure> {
        for (customer, step) in raisable() {
            self.raise(customer, step * LAST_RAISE_STEPS).await?;
        }
        Ok(())
    }

    async fn raise(&mut self, customer: usize, units: u64) -> Result<(), Failure> {
        if CUSTOMERS[customer] == Plan::Prepaid {
            return self.change(What::Credit { customer, units }).await;
        }
        self.quotas[customer] += units;
        self.change(What::Raise {
            customer,
            units: self.quotas[customer],
        })
        .await
    }

    async fn change(&self, what: What) -> Result<(), Failure> {
        let (path, body) = match what {
            What::Raise { customer, units } => (
                APPLY.to_owned(),
                json!({ "file": catalog::raise(customer, units) }),
            ),
            What::Credit { customer, units } => (
                "/admin/v1/credits".to_owned(),
                json!({ "license": catalog::customer_id(customer), "meter": "pages", "units": units }),
            ),
            What::CreateKey(key) => (
                APPLY.to_owned(),
                json!({ "file": { "key": [Key::numbered(self.seed, key).entry] } }),
            ),
            What::RevokeKey(key) => (
                format!("/admin/v1/keys/{}/revoke", Key::numbered(self.seed, key).id),
                json!({}),
            ),
        };
        let number = self.bed.evidence.borrow().changes.len();
        let reason = format!("change-{number}");
        let change = Change {
            what,
            reason: reason.clone(),
            sent_us: self.bed.now_us(),
            acknowledged_us: None,
        };
        self.bed.evidence.borrow_mut().changes.push(change);
        // A key can be missing after a restore. The checker decides whether that was allowed.
        if submit(self.bed, &reason, &path, body).await? {
            self.bed.evidence.borrow_mut().changes[number].acknowledged_us =
                Some(self.bed.now_us());
        }
        Ok(())
    }
}
