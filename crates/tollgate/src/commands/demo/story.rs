//! The demo's scenario: its customers, plans, credentials, requests and the timing of the kills.
//!
//! The customers are derived from the bundled access log. This module does no I/O, and the same
//! seed always produces the same scenario. The parent module runs it.

use crate::chaos::catalog::{AMPLE_QUOTA, Customer, Key};
use crate::chaos::observed::KeyIndex;
use crate::chaos::rate::Rate;
use crate::chaos::schedule::Random;
use crate::cli::output::Failure;
use crate::harness::load::Check;
use crate::logs::parser::AccessLog;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;
use tollgate_core::model::account::Environment;

/// The access log that the repository ships.
const LOG: &[u8] = include_bytes!("../../../testdata/access.log.gz");

/// The name of the quota that every customer has, with one account per customer.
pub(super) const LIMIT: &str = "calls";

/// The additional per-key quotas of the `hasty` customer, as window and units. Each limit is named
/// after its window. The daily quota runs out during the demo.
pub(super) const WINDOWS: [(&str, u64); 2] = [("day", 1_000), ("month", 100_000)];

/// The usual quota, which is more than any client in the log needs.
const STANDARD: u64 = 1_000;

/// A quota that is far too small for most clients.
const TINY: u64 = 3;

/// One in this many clients gets that quota.
const TINY_EVERY: usize = 4;

/// The quota that is raised during the demo, before and after the change.
pub(super) const RAISED: (u64, u64) = (50, 400);

/// Requests are shuffled by the seed in blocks of this size, to imitate independent clients. This
/// varies which edge answers which request.
const SHUFFLED: usize = 256;

/// The rate limit of the `hasty` customer.
pub(super) const RATE: Rate = Rate {
    per_second: 200,
    burst: 100,
};

/// When nodes are killed, counted in requests of the log, and which node is killed second.
///
/// One quarter of the log is replayed before any fault, one quarter while the first node is down,
/// and one quarter while the second is down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Kills {
    /// The number of requests in a quarter of the log.
    pub(super) quarter: usize,
    /// Requests after the first quarter, before the leader is killed.
    pub(super) before_first: usize,
    /// Requests after the quota is raised and the key is revoked, before the second kill.
    pub(super) before_second: usize,
    /// The index of the second node to kill, modulo the number of nodes that issue slots.
    pub(super) second: usize,
}

impl Kills {
    fn draw(requests: usize, random: &mut Random) -> Self {
        // The remaining quarter is split: at most an eighth of the log before each kill, and the
        // rest at the end.
        let eighth = requests / 8;
        Self {
            quarter: requests / 4,
            before_first: random.index(eighth + 1),
            before_second: random.index(eighth + 1),
            second: random.index(requests),
        }
    }
}

/// The scenario for one seed.
pub(super) struct Story {
    /// All customers. The id of one is its address in the log, or a name.
    pub(super) customers: Vec<Customer>,
    /// The log's requests, shuffled in blocks of `SHUFFLED`.
    pub(super) requests: Vec<(KeyIndex, Check)>,
    /// When the nodes are killed.
    pub(super) kills: Kills,
    /// Index of the customer under sustained load.
    pub(super) hot: usize,
    /// Index of the customer that exceeds its rate limit.
    pub(super) hasty: usize,
    /// Index of the customer whose checks show that service has returned after a kill.
    pub(super) probe: usize,
    /// Index of the customer whose quota is raised.
    pub(super) raised: usize,
    /// Index of the customer whose key is revoked.
    pub(super) revoked: usize,
}

impl Story {
    /// Builds the scenario for a seed. It fails if the bundled log cannot be read.
    pub(super) fn new(seed: u64) -> Result<Self, Failure> {
        let mut random = Random::new(seed);
        let (mut customers, mut requests) = (Vec::new(), Vec::new());
        let (mut known, mut counts) = (HashMap::new(), Vec::new());
        let mut reader = AccessLog::open(LOG).map_err(unreadable)?;
        while let Some(line) = reader.next_line().map_err(unreadable)? {
            let index = *known.entry(line.client.to_owned()).or_insert_with(|| {
                customers.push(customer(line.client, customers.len(), &mut random));
                counts.push((0_u64, counts.len()));
                customers.len() - 1
            });
            counts[index].0 += 1;
            let check = Check {
                credential: Arc::clone(&customers[index].key.credential),
                method: line.method.into(),
                path: line.path.into(),
                client_ip: Some(line.client.into()),
                user: None,
                cost: 1,
            };
            requests.push((KeyIndex::Customer(index), check));
        }
        for customer in customers
            .iter_mut()
            .skip(TINY_EVERY - 1)
            .step_by(TINY_EVERY)
        {
            customer.quota = TINY;
        }
        counts.sort_unstable_by(|a, b| b.cmp(a));
        let (raised, revoked) = (counts[0].1, counts[1].1);
        (customers[raised].quota, customers[revoked].quota) = (RAISED.0, STANDARD);
        let [hot, hasty, probe] = ["hot", "hasty", "probe"].map(|id| {
            let index = customers.len();
            customers.push(customer(id, index, &mut random));
            customers[index].quota = AMPLE_QUOTA;
            index
        });
        (customers[hasty].plan, customers[hasty].windows) = ("hasty".to_owned(), &WINDOWS);
        for some in requests.chunks_mut(SHUFFLED) {
            for last in (1..some.len()).rev() {
                some.swap(last, random.index(last + 1));
            }
        }
        Ok(Self {
            kills: Kills::draw(requests.len(), &mut random),
            customers,
            requests,
            hot,
            hasty,
            probe,
            raised,
            revoked,
        })
    }
}

fn unreadable(error: impl std::fmt::Display) -> Failure {
    Failure::failed(format!("cannot read the bundled access log: {error}"))
}

/// The plans `standard` and `hasty`. Each license overrides the quota with its customer's.
pub(super) fn plans() -> [Value; 2] {
    fn quota(name: &str, per: &str, units: u64, window: &str) -> Value {
        json!({ "name": name, "per": per, "quota": units, "window": window })
    }
    let calls = quota(LIMIT, "customer", STANDARD, "open");
    let [day, month] = WINDOWS.map(|(window, units)| quota(window, "key", units, window));
    let rate = format!("{}/s", RATE.per_second);
    let pace = json!({ "name": "pace", "per": "customer", "rate": rate, "burst": RATE.burst });
    [
        json!({ "id": "standard", "limit": [calls] }),
        json!({ "id": "hasty", "limit": [calls, day, month, pace] }),
    ]
}

/// A customer with the usual quota. Its key need not be secret, so it comes from the seed.
fn customer(id: &str, index: usize, random: &mut Random) -> Customer {
    let bytes = std::array::from_fn(|_| random.below(256).to_le_bytes()[0]);
    Customer {
        id: id.to_owned(),
        plan: "standard".to_owned(),
        quota: STANDARD,
        windows: &[],
        key: Key::new(Environment::Live, (index, id), &bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seed_chooses_keys_order_and_moments_within_the_frame() {
        let order = |story: &Story| -> Vec<_> {
            story
                .requests
                .iter()
                .map(|it| it.1.client_ip.clone())
                .collect()
        };
        let sorted = |story: &Story| {
            let mut subjects = order(story);
            subjects.sort_unstable();
            subjects
        };
        let first = Story::new(1).unwrap();
        let again = Story::new(1).unwrap();
        assert_eq!(order(&again), order(&first));
        assert_eq!(again.kills, first.kills);
        assert_eq!(first.requests.len(), 10_000);
        let key = |story: &Story| story.customers[story.hot].key.id.clone();
        assert_eq!(key(&again), key(&first));
        let mut kills = Vec::new();
        for seed in 1..=20 {
            let story = Story::new(seed).unwrap();
            // Every request of the log, once.
            assert_eq!(sorted(&story), sorted(&first), "seed {seed}");
            if seed > 1 {
                assert_ne!(key(&story), key(&first), "seed {seed}");
                assert_ne!(order(&story), order(&first), "seed {seed}");
            }
            let Kills {
                quarter,
                before_first,
                before_second,
                second,
            } = story.kills;
            let replayed = 3 * quarter + before_first + before_second;
            assert!(replayed <= story.requests.len(), "seed {seed}");
            kills.push((before_first, before_second, second % 2));
        }
        let differ = |of: fn(&(usize, usize, usize)) -> usize| {
            let all: std::collections::BTreeSet<usize> = kills.iter().map(of).collect();
            all.len()
        };
        assert!(differ(|k| k.0) > 15, "{kills:?}");
        assert!(differ(|k| k.1) > 15, "{kills:?}");
        assert_eq!(differ(|k| k.2), 2, "{kills:?}");
    }
}
