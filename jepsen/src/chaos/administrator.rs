//! An administrator who raises quotas, sells credits, and creates and revokes keys throughout a
//! run.
//!
//! It makes one change at a time, and repeats it under the same idempotency key until a node answers.

use super::catalog::{METERS, Quota};
use super::evidence::{Change, What};
use super::random::Random;
use super::testbed::{Testbed, until};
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

/// The same in a scenario, which would otherwise be over before the first revocation.
const VALID_KEYS_IN_SCENARIO: usize = 1;

/// The last raise is this many ordinary ones, so that the load cannot have overdrawn it.
const LAST_RAISE_STEPS: u64 = 10;

pub(super) const APPLY: &str = "/admin/v1/apply";

pub(super) struct Administrator<'a> {
    bed: &'a Testbed,
    /// The customers whose quotas grow, each with its latest quota.
    quotas: Vec<(usize, Quota)>,
}

/// Creates customers that no edge has seen, and returns their keys.
pub(super) async fn sign_up(bed: &Testbed, count: usize) -> Result<Vec<usize>, Failure> {
    let keys = bed.clients.catalog().add_newcomers(count);
    let body = json!({ "file": bed.clients.catalog().file(keys.clone()) });
    submit(bed, &format!("sign-ups-{}", keys.start), APPLY, body).await?;
    Ok(keys.collect())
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
    pub(super) fn new(bed: &'a Testbed) -> Self {
        let quotas = bed.clients.catalog().raisable();
        Self { bed, quotas }
    }

    /// Makes changes until `is_done` is set.
    pub(super) async fn run(&mut self, is_done: &Cell<bool>) -> Result<(), Failure> {
        let (bed, mut valid) = (self.bed, VecDeque::new());
        let mut random = Random::new(bed.clients.catalog().seed, 3);
        let license = bed.clients.catalog().customers[0].id.clone();
        let valid_max = if bed.is_scenario {
            VALID_KEYS_IN_SCENARIO
        } else {
            VALID_KEYS
        };
        while !is_done.get() {
            tokio::time::sleep(PAUSE).await;
            let _turn = bed.administration.lock().await;
            if random.index(4) > 0 {
                self.raise(random.index(self.quotas.len()), 1).await?;
                continue;
            }
            let key = bed.clients.catalog().add_key(0, license.clone());
            self.change(What::CreateKey(key)).await?;
            bed.clients.catalog().created.push(key);
            valid.push_back(key);
            if valid.len() > valid_max
                && let Some(oldest) = valid.pop_front()
            {
                self.change(What::RevokeKey(oldest)).await?;
            }
        }
        Ok(())
    }

    /// Gives every customer with a growing quota plenty of new units, and returns their keys.
    pub(super) async fn raise_all(&mut self) -> Result<Vec<usize>, Failure> {
        for position in 0..self.quotas.len() {
            self.raise(position, LAST_RAISE_STEPS).await?;
        }
        let catalog = self.bed.clients.catalog();
        let key = |(customer, _): &(usize, _)| catalog.key_of(&catalog.customers[*customer].id);
        Ok(self.quotas.iter().filter_map(key).collect())
    }

    async fn raise(&mut self, position: usize, steps: u64) -> Result<(), Failure> {
        let (customer, quota) = &mut self.quotas[position];
        let (customer, mut units) = (*customer, quota.step * steps);
        if quota.units == 0 {
            return self.change(What::Credit { customer, units }).await;
        }
        units += quota.units;
        quota.units = units;
        self.change(What::Raise { customer, units }).await
    }

    /// The path and the body of the request that makes a change.
    fn request(&self, what: What) -> (String, Value) {
        let catalog = self.bed.clients.catalog();
        let apply = |file: Value| (APPLY.to_owned(), json!({ "file": file }));
        match what {
            What::Raise { customer, units } => apply(catalog.raise(customer, units)),
            What::Credit { customer, units } => {
                let customer = &catalog.customers[customer];
                let meter = METERS[customer.quotas[0].meter];
                let body = json!({ "license": customer.id, "meter": meter, "units": units });
                ("/admin/v1/credits".to_owned(), body)
            }
            What::CreateKey(key) => apply(json!({ "key": catalog.file(key..key + 1)["key"] })),
            What::RevokeKey(key) => {
                let id = &catalog.keys[key].id;
                (format!("/admin/v1/keys/{id}/revoke"), json!({}))
            }
        }
    }

    async fn change(&self, what: What) -> Result<(), Failure> {
        let (path, body) = self.request(what);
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
