//! The demo's scenario: its customers, plans, credentials, requests and the timing of the kills.
//!
//! The customers are derived from the bundled access log. This module does no I/O, and the same
//! seed always produces the same scenario. The parent module runs it.

use crate::cli::output::Failure;
use crate::harness::load::Check;
use crate::logs::parser::AccessLog;
use std::collections::HashMap;
use std::fmt::Write;
use std::sync::Arc;
use tollgate_core::base::ids::Slot;
use tollgate_core::model::account::Environment;
use tollgate_core::model::credential::{self, RANDOM_BYTES};

/// The access log that the repository ships.
const LOG: &[u8] = include_bytes!("../../../testdata/access.log.gz");

/// The name of the quota that every customer has, with one account per customer.
pub const LIMIT: &str = "calls";

/// The additional per-key quotas of the `hasty` customer, as window and units. Each limit is named
/// after its window. The daily quota runs out during the demo.
pub const WINDOWS: [(&str, u64); 2] = [("day", 1_000), ("month", 100_000)];

/// The quota of the plan `standard`, which is more than any client in the log needs.
const STANDARD: u64 = 1_000;

/// The quota of the plan `tiny`, which is far too small for most clients.
const TINY: u64 = 3;

/// One in this many clients gets the plan `tiny`.
const TINY_EVERY: usize = 4;

/// The quota that is raised during the demo, before and after the change.
pub const RAISED: (u64, u64) = (50, 400);

/// Requests are shuffled by the seed in blocks of this size, to imitate independent clients. This
/// varies which edge answers which request.
const SHUFFLED: usize = 256;

/// The quota of the `hot` customer, which is more than the demo can use up.
const HOT: u64 = 50_000_000;

/// The rate limit of the `hasty` customer, in units per second.
pub const RATE: u64 = 200;

/// The former name of [`RATE`].
pub const PACE: u64 = RATE;

/// The burst of that rate limit: the units that can be used at once after a pause.
pub const BURST: u64 = 100;

/// A customer of the demo.
pub struct Customer {
    /// Its id: the client's address in the log, or a name.
    pub id: Arc<str>,
    /// Its plan.
    pub plan: &'static str,
    /// The public id of its key.
    pub key: String,
    /// The credential, as a client presents it.
    pub credential: Arc<str>,
    sha256: [u8; 32],
}

/// When nodes are killed, counted in requests of the log, and which node is killed second.
///
/// One quarter of the log is replayed before any fault, one quarter while the first node is down,
/// and one quarter while the second is down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Kills {
    /// The number of requests in a quarter of the log.
    pub quarter: usize,
    /// Requests after the first quarter, before the leader is killed.
    pub before_first: usize,
    /// Requests after the quota is raised and the key is revoked, before the second kill.
    pub before_second: usize,
    /// The index of the second node to kill, modulo the number of nodes that issue slots.
    pub second: usize,
}

impl Kills {
    fn draw(requests: usize, random: &mut Random) -> Self {
        // The remaining quarter is split: at most an eighth of the log before each kill, and the
        // rest at the end.
        let eighth = requests / 8;
        Self {
            quarter: requests / 4,
            before_first: random.below(eighth + 1),
            before_second: random.below(eighth + 1),
            second: random.below(requests),
        }
    }
}

/// The scenario for one seed.
pub struct Story {
    /// All customers; the index is the subject of checks.
    pub customers: Vec<Customer>,
    /// The log's requests, shuffled in blocks of `SHUFFLED`.
    pub requests: Vec<Check>,
    /// When the nodes are killed.
    pub kills: Kills,
    /// Index of the customer under sustained load.
    pub hot: usize,
    /// Index of the customer that exceeds its rate limit.
    pub hasty: usize,
    /// Index of the customer whose quota is raised.
    pub raised: usize,
    /// Index of the customer whose key is revoked.
    pub revoked: usize,
}

impl Story {
    /// Builds the scenario for a seed.
    ///
    /// # Errors
    /// Fails if the bundled log cannot be read.
    pub fn new(seed: u64) -> Result<Self, Failure> {
        let mut random = Random(seed);
        let mut credentials: HashMap<String, (Customer, u64)> = HashMap::new();
        let (mut checks, clients) = read_log(|client| {
            let entry = credentials
                .entry(client.to_owned())
                .or_insert_with(|| (customer(client, "standard", &mut random), 0));
            entry.1 += 1;
            Arc::clone(&entry.0.credential)
        })?;
        let mut customers = Vec::with_capacity(clients.len() + 1);
        let mut busiest: Vec<(u64, usize)> = Vec::new();
        for (i, client) in clients.iter().enumerate() {
            let Some((mut customer, requests)) = credentials.remove(&**client) else {
                unreachable!("every client of the log was given a customer");
            };
            if i % TINY_EVERY == TINY_EVERY - 1 {
                customer.plan = "tiny";
            }
            customers.push(customer);
            busiest.push((requests, i));
        }
        busiest.sort_unstable_by(|a, b| b.cmp(a));
        let (raised, revoked) = (busiest[0].1, busiest[1].1);
        customers[raised].plan = "raised";
        customers[revoked].plan = "standard";
        let hot = customers.len();
        customers.push(customer("hot", "hot", &mut random));
        let hasty = customers.len();
        customers.push(customer("hasty", "hasty", &mut random));
        for some in checks.chunks_mut(SHUFFLED) {
            for last in (1..some.len()).rev() {
                some.swap(last, random.below(last + 1));
            }
        }
        let kills = Kills::draw(checks.len(), &mut random);
        Ok(Self {
            customers,
            requests: checks,
            kills,
            hot,
            hasty,
            raised,
            revoked,
        })
    }

    /// One check of a customer.
    #[must_use]
    pub fn check(&self, subject: usize) -> Check {
        Check {
            subject,
            credential: Arc::clone(&self.customers[subject].credential),
            method: Arc::from("GET"),
            path: Arc::from("/v1/hot"),
            client_ip: None,
            user: None,
            cost: 1,
            is_timed: subject == self.hasty,
        }
    }

    /// The account of a customer.
    #[must_use]
    pub fn account(&self, subject: usize) -> String {
        format!(
            "live/{}/-/customer/{LIMIT}/open",
            self.customers[subject].id
        )
    }

    /// The highest limit a customer's account ever has.
    #[must_use]
    pub fn limit(&self, subject: usize) -> u64 {
        match self.customers[subject].plan {
            "tiny" => TINY,
            "raised" => RAISED.1,
            "hot" | "hasty" => HOT,
            _ => STANDARD,
        }
    }

    /// Returns the catalog file with all plans, customers, licenses and keys.
    #[must_use]
    pub fn file(&self) -> String {
        let mut text = plans(RAISED.0);
        for c in &self.customers {
            let hex = tollgate_core::base::hex::encode(&c.sha256);
            // Writing to a String cannot fail.
            let _ = write!(
                text,
                "[[customer]]\nid = \"{id}\"\n\
                 [[license]]\nid = \"{id}\"\ncustomer = \"{id}\"\nplan = \"{plan}\"\n\
                 [[key]]\nid = \"{key}\"\nlicense = \"{id}\"\nsecret_sha256 = \"{hex}\"\n",
                id = c.id,
                plan = c.plan,
                key = c.key,
            );
        }
        text
    }

    /// The file that raises one quota.
    #[must_use]
    pub fn raise(&self) -> String {
        plan("raised", RAISED.1)
    }
}

/// Reads the bundled log. Returns its requests as checks, and its clients indexed by subject.
/// `credential` returns the credential of a client.
fn read_log(
    mut credential: impl FnMut(&str) -> Arc<str>,
) -> Result<(Vec<Check>, Vec<Arc<str>>), Failure> {
    let unreadable = |e: &dyn std::fmt::Display| {
        Failure::failed(format!("cannot read the bundled access log: {e}"))
    };
    let mut reader = AccessLog::open(LOG).map_err(|e| unreadable(&e))?;
    let mut checks = Vec::new();
    let mut clients: Vec<Arc<str>> = Vec::new();
    let mut subjects: HashMap<Arc<str>, usize> = HashMap::new();
    let mut words: HashMap<Box<str>, Arc<str>> = HashMap::new();
    while let Some(line) = reader.next_line().map_err(|e| unreadable(&e))? {
        let subject = match subjects.get(line.client) {
            Some(subject) => *subject,
            None => {
                let client: Arc<str> = Arc::from(line.client);
                clients.push(Arc::clone(&client));
                subjects.insert(client, clients.len() - 1);
                clients.len() - 1
            }
        };
        let mut word = |text: &str| match words.get(text) {
            Some(word) => Arc::clone(word),
            None => {
                let word: Arc<str> = Arc::from(text);
                words.insert(text.into(), Arc::clone(&word));
                word
            }
        };
        checks.push(Check {
            subject,
            credential: credential(line.client),
            method: word(line.method),
            path: word(line.path),
            client_ip: Some(Arc::clone(&clients[subject])),
            user: None,
            cost: 1,
            is_timed: false,
        });
    }
    Ok((checks, clients))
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

fn customer(id: &str, plan: &'static str, random: &mut Random) -> Customer {
    let composed = credential::compose(Environment::Live, Slot::of(id), &random.bytes());
    let Ok(presented) = credential::parse(&composed.text) else {
        unreachable!("a composed credential is one");
    };
    let (key, sha256) = (presented.key.to_owned(), presented.secret_sha256());
    let credential = Arc::from(composed.text.as_str());
    Customer {
        id: Arc::from(id),
        plan,
        key,
        credential,
        sha256,
    }
}

/// A SplitMix64 generator. The demo's keys need not be secret, and every random choice must be
/// reproducible from the seed.
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a number below `end`, or 0 if `end` is 0.
    fn below(&mut self, end: usize) -> usize {
        let end = u64::try_from(end).unwrap_or(u64::MAX).max(1);
        usize::try_from(self.next() % end).unwrap_or(0)
    }

    fn bytes(&mut self) -> [u8; RANDOM_BYTES] {
        let mut bytes = [0; RANDOM_BYTES];
        for chunk in bytes.chunks_mut(8) {
            let next = self.next().to_le_bytes();
            let n = chunk.len();
            chunk.copy_from_slice(&next[..n]);
        }
        bytes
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
        let order = |story: &Story| -> Vec<usize> {
            story.requests.iter().map(|check| check.subject).collect()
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
