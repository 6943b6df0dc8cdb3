//! A cluster at the turn of a year, for tests of what its customers are billed.

use crate::ask;
use crate::cluster::Cluster;
use crate::process::{Exit, Said, get_with, until};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

/// 2080-01-01T00:00:00Z, in seconds since 1970.
const NEW_YEAR_S: u64 = 3_471_292_800;
pub(crate) const DECEMBER: &str = "2079-12";
pub(crate) const JANUARY: &str = "2080-01";

const PLANS: &str = r#"plan = [
  { id = "small", limit = [{ name = "calls", quota = 100, window = "billing_period", overage = "bill" }] },
  { id = "large", limit = [{ name = "calls", quota = 1000, window = "billing_period", overage = "bill" }] },
  { id = "prepaid", limit = [{ name = "calls", quota = 0, window = "billing_period", overage = "bill" }] },
  { id = "hard-small", limit = [{ name = "calls", quota = 100, window = "billing_period" }] },
  { id = "hard-large", limit = [{ name = "calls", quota = 1000, window = "billing_period" }] },
  { id = "wallet", limit = [{ name = "balance", quota = 0, window = "open" }] },
]
"#;

/// Each customer has one license of the same id, and one key.
pub(crate) struct Seller {
    pub(crate) cluster: Cluster,
    pub(crate) credentials: BTreeMap<&'static str, Value>,
    /// The units that were admitted for each license.
    pub(crate) admitted: BTreeMap<&'static str, u64>,
}

impl Seller {
    /// A cluster that is not running yet, half an hour before midnight.
    pub(crate) fn new() -> Self {
        let mut seller = Self {
            cluster: Cluster::elsewhere(),
            credentials: BTreeMap::new(),
            admitted: BTreeMap::new(),
        };
        seller.set_clocks(-1800);
        seller
    }

    /// Sets the clocks of the nodes that start from now on.
    pub(crate) fn set_clocks(&mut self, after_midnight_s: i64) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        self.cluster.clocks_ahead =
            NEW_YEAR_S.saturating_add_signed(after_midnight_s) - now.as_secs();
    }

    /// Restarts the nodes with later clocks, once they have all usage. The edge keeps running.
    pub(crate) fn jump_to(&mut self, after_midnight_s: i64) {
        self.await_usage();
        self.cluster.stop_nodes_together();
        self.set_clocks(after_midnight_s);
        self.cluster.start_nodes();
    }

    /// Creates customers, each from its id, its plan and further lines of its license.
    pub(crate) fn sign_up(&mut self, licenses: &[(&'static str, &str, &str)]) {
        let entries = licenses.iter().map(|(id, plan, more)| {
            format!("[[customer]]\nid = '{id}'\n[[license]]\nid = '{id}'\ncustomer = '{id}'\nplan = '{plan}'\n{more}\n")
        });
        let said = self.apply(&entries.fold(PLANS.to_owned(), |file, entry| file + &entry));
        assert!(!said.err().contains("billing periods"), "{said}");
        for (id, ..) in licenses {
            let mut key = self.change(&format!("key create --license {id}"));
            self.credentials.insert(id, key["credential"].take());
        }
    }

    pub(crate) fn apply(&self, file: &str) -> Said {
        std::fs::write(self.cluster.dir().join("own.toml"), file).unwrap();
        let said = self
            .cluster
            .when_available("apply -f own.toml --reason test");
        assert_eq!(said.exit(), Exit::Ok, "{said}");
        said
    }

    pub(crate) fn read(&self, line: &str) -> Value {
        self.cluster
            .when_available(&format!("{line} --output json"))
            .json(Exit::Ok)
    }

    pub(crate) fn change(&self, line: &str) -> Value {
        let once = line.replace([' ', '/', '-'], "");
        let once = &once[..once.len().min(60)];
        self.read(&format!("{line} --reason test --idempotency-key {once}"))
    }

    /// Waits until the edge knows every change so far. It learns of them in order, so it does once it
    /// refuses a test key of `license` that was revoked after them.
    pub(crate) fn await_edge(&self, license: &str) {
        let key = self.read(&format!(
            "key create --license {license} --environment test --reason test"
        ));
        let body = json!({ "credential": key["credential"] }).to_string();
        let answers = |reason: &str| {
            until(reason, || {
                (ask(&self.cluster, "/v1/check", &body)["reason"] == reason).then_some(())
            });
        };
        answers("ok");
        self.change(&format!("key revoke {}", key["key"].as_str().unwrap()));
        answers("credential_revoked");
    }

    /// Waits until the edge says that a license's quota starts again in so many hours, rounded up.
    pub(crate) fn await_reset_in(&self, license: &str, hours: u64) {
        let credential = self.credentials[license].as_str().unwrap();
        let header = format!("authorization: Bearer {credential}\r\n");
        until(
            &format!("a quota of {license} that ends in {hours} hours"),
            || {
                let (_, answer) =
                    get_with(&self.cluster.edge_address(), "/v1/entitlements", &header)?;
                let answer: Value = serde_json::from_str(&answer).ok()?;
                (answer["limits"][0]["reset_ms"]
                    .as_u64()?
                    .div_ceil(3_600_000)
                    == hours)
                    .then_some(())
            },
        );
    }

    /// Repeats a request of a license until the edge allows it.
    pub(crate) fn request(&self, license: &str, path: &str, mut body: Value) -> Value {
        body["credential"] = self.credentials[license].clone();
        until(&format!("an allowed request of {license}"), || {
            let answer = ask(&self.cluster, path, &body.to_string());
            (answer["allowed"] == true).then_some(answer)
        })
    }

    /// Makes one check of each cost, and waits until the ledger has their usage.
    pub(crate) fn spend(&mut self, costs: &[(&'static str, u64)]) {
        for (license, cost) in costs {
            self.request(license, "/v1/check", json!({ "cost": cost }));
            *self.admitted.entry(license).or_default() += cost;
        }
        self.await_usage();
    }

    /// Reports usage, and waits until the ledger has it. `time` is `null` for the present.
    pub(crate) fn report(&mut self, license: &'static str, cost: u64, time: &Value) {
        self.request(license, "/v1/report", json!({ "cost": cost, "time": time }));
        *self.admitted.entry(license).or_default() += cost;
        self.await_usage();
    }

    pub(crate) fn await_usage(&self) {
        let admitted: u64 = self.admitted.values().sum();
        until(&format!("the usage {:?}", self.admitted), || {
            let usage = self.read("usage");
            let live = usage
                .as_array()?
                .iter()
                .filter(|row| row["environment"] == "live");
            (live.filter_map(|row| row["units"].as_u64()).sum::<u64>() == admitted).then_some(())
        });
    }

    pub(crate) fn statement(&self, license: &str, period: &str) -> Value {
        self.read(&format!("statement --license {license} --period {period}"))
    }

    /// The license, the period and the [`summary`] of every statement, in order.
    pub(crate) fn bills(&self) -> Vec<String> {
        let line = |it: &Value| {
            format!("{} {} {}", it["license"], it["period"], summary(it)).replace('"', "")
        };
        let statements = self.read("statement list");
        let mut lines: Vec<_> = statements.as_array().unwrap().iter().map(line).collect();
        lines.sort();
        lines
    }
}

/// Shows a statement or a segment as `plan included+credits+grace+overage`.
pub(crate) fn summary(billed: &Value) -> String {
    let parts = ["included", "credits", "grace", "overage"];
    let parts = parts.map(|part| billed["meters"][0][part].as_u64().unwrap_or(0).to_string());
    format!("{} {}", billed["plan"].as_str().unwrap(), parts.join("+"))
}
