//! The demo's scenario: its customers, plans, credentials, requests and the timing of the kills.
//!
//! The customers are derived from the bundled access log. This module does no I/O, and the same
//! seed always produces the same scenario. The parent module runs it.

use crate::chaos::catalog::{Customer, Key};
use crate::chaos::observed::KeyIndex;
use crate::chaos::schedule::Random;
use crate::cli::output::Failure;
use crate::harness::load::Check;
use crate::logs::parser::AccessLog;
use std::collections::HashMap;
use std::fmt::Write;
use std::sync::Arc;
use tollgate_core::base::ids::Slot;
use tollgate_core::model::account::Environment;
use tollgate_core::model::credential;

/// The access log that the repository ships.
const LOG: &[u8] = include_bytes!("../../../testdata/access.log.gz");

/// The name of the quota that every customer has, with one account per customer.
pub(super) const LIMIT: &str = "calls";

/// The additional per-key quotas of the `hasty` customer, as window and units. Each limit is named
/// after its window. The daily quota runs out during the demo.
pub(super) const WINDOWS: [(&str, u64); 2] = [("day", 1_000), ("month", 100_000)];

/// The quota of the plan `standard`, which is more than any client in the log needs.
const STANDARD: u64 = 1_000;

/// The quota of the plan `tiny`, which is far too small for most clients.
const TINY: u64 = 3;

/// One in this many clients gets the plan `tiny`.
const TINY_EVERY: usize = 4;

/// The quota that is raised during the demo, before and after the change.
pub(super) const RAISED: (u64, u64) = (50, 400);

/// Requests are shuffled by the seed in blocks of this size, to imitate independent clients. This
/// varies which edge answers which request.
const SHUFFLED: usize = 256;

/// The quota of the `hot` customer, which is more than the demo can use up.
const HOT: u64 = 50_000_000;

/// The rate limit of the `hasty` customer, in units per second.
pub(super) const RATE: u64 = 200;

/// The burst of that rate limit: the units that can be used at once after a pause.
pub(super) const BURST: u64 = 100;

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
    /// The plan of each customer.
    plans: Vec<&'static str>,
    /// The log's requests, shuffled in blocks of `SHUFFLED`.
    pub(super) requests: Vec<(KeyIndex, Check)>,
    /// When the nodes are killed.
    pub(super) kills: Kills,
    /// Index of the customer under sustained load.
    pub(super) hot: usize,
    /// Index of the customer that exceeds its rate limit.
    pub(super) hasty: usize,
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
        let is_tiny = |index| index % TINY_EVERY == TINY_EVERY - 1;
        let plan = |index| if is_tiny(index) { "tiny" } else { "standard" };
        let mut plans: Vec<_> = (0..customers.len()).map(plan).collect();
        counts.sort_unstable_by(|a, b| b.cmp(a));
        let (raised, revoked) = (counts[0].1, counts[1].1);
        (plans[raised], plans[revoked]) = ("raised", "standard");
        let [hot, hasty] = ["hot", "hasty"].map(|id| {
            customers.push(customer(id, customers.len(), &mut random));
            plans.push(id);
            customers.len() - 1
        });
        for (customer, plan) in customers.iter_mut().zip(&plans) {
            customer.quota = match *plan {
                "tiny" => TINY,
                "raised" => RAISED.1,
                "standard" => STANDARD,
                _ => HOT,
            };
        }
        for some in requests.chunks_mut(SHUFFLED) {
            for last in (1..some.len()).rev() {
                some.swap(last, random.index(last + 1));
            }
        }
        Ok(Self {
            kills: Kills::draw(requests.len(), &mut random),
            customers,
            plans,
            requests,
            hot,
            hasty,
            raised,
            revoked,
        })
    }

    /// The account of a customer.
    pub(super) fn account(&self, subject: usize) -> String {
        format!(
            "live/{}/-/customer/{LIMIT}/open",
            self.customers[subject].id
        )
    }

    /// Returns the catalog file with all plans, customers, licenses and keys.
    pub(super) fn file(&self) -> String {
        let mut text = plans(RAISED.0);
        for (Customer { id, key, .. }, plan) in self.customers.iter().zip(&self.plans) {
            let hash = credential::parse(&key.credential).map(|it| it.secret_sha256());
            let hex = tollgate_core::base::hex::encode(&hash.unwrap_or_default());
            // Writing to a String cannot fail.
            let _ = write!(
                text,
                "[[customer]]\nid = \"{id}\"\n\
                 [[license]]\nid = \"{id}\"\ncustomer = \"{id}\"\nplan = \"{plan}\"\n\
                 [[key]]\nid = \"{key}\"\nlicense = \"{id}\"\nsecret_sha256 = \"{hex}\"\n",
                key = key.id,
            );
        }
        text
    }

    /// The file that raises one quota.
    pub(super) fn raise(&self) -> String {
        plan("raised", RAISED.1)
    }
}

fn unreadable(error: impl std::fmt::Display) -> Failure {
    Failure::failed(format!("cannot read the bundled access log: {error}"))
}

fn plans(raised: u64) -> String {
    [
        ("standard", STANDARD),
        ("tiny", TINY),
        ("raised", raised),
        ("hot", HOT),
        ("hasty", HOT),
    ]
    .map(|(id, quota)| plan(id, quota))
    .concat()
        // These additional limits belong to the last plan, `hasty`.
        + &WINDOWS.map(|(window, units)| limit(window, "key", units, window)).concat()
        + &format!(
            "[[plan.limit]]\nname = \"pace\"\nmeter = \"requests\"\nper = \"customer\"\n\
             rate = \"{RATE}/s\"\nburst = {BURST}\n"
        )
}

fn plan(id: &str, quota: u64) -> String {
    format!("[[plan]]\nid = \"{id}\"\n") + &limit(LIMIT, "customer", quota, "open")
}

fn limit(name: &str, per: &str, quota: u64, window: &str) -> String {
    format!(
        "[[plan.limit]]\nname = \"{name}\"\nmeter = \"requests\"\nper = \"{per}\"\nquota = {quota}\n\
         window = \"{window}\"\n"
    )
}

/// A customer without a quota. Its key need not be secret, so it comes from the seed.
fn customer(id: &str, customer: usize, random: &mut Random) -> Customer {
    let bytes = std::array::from_fn(|_| random.below(256).to_le_bytes()[0]);
    let composed = credential::compose(Environment::Live, Slot::of(id), &bytes);
    let key = Key {
        id: composed.key.to_string(),
        credential: composed.text.into(),
        customer,
    };
    Customer {
        id: id.to_owned(),
        quota: 0,
        key,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_core::catalog::file::CatalogFile;

    #[test]
    fn the_story_is_a_valid_catalog_and_comes_again() {
        let story = Story::new(1).unwrap();
        assert_eq!(story.requests.len(), 10_000);
        let file: CatalogFile = toml::from_str(&story.file()).unwrap();
        let items = file
            .validate()
            .map_err(|problems| format!("{problems:?}"))
            .unwrap();
        drop(items);
        assert_eq!(Story::new(1).unwrap().file(), story.file());
        assert_ne!(Story::new(2).unwrap().file(), story.file());
    }

    #[test]
    fn the_seed_chooses_order_and_moments_within_the_frame() {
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
        let mut kills = Vec::new();
        for seed in 1..=20 {
            let story = Story::new(seed).unwrap();
            // Every request of the log, once.
            assert_eq!(sorted(&story), sorted(&first), "seed {seed}");
            if seed > 1 {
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
