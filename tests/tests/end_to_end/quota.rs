//! Helpers for tests that use up one quota and then look at the ledger.

use crate::cluster::Cluster;
use crate::process::Exit;
use crate::{credential_under, decision, usage};
use serde_json::json;

/// Applies a catalog with one balance of `quota` units, and returns a credential for it.
pub(crate) fn credential_with_quota(cluster: &Cluster, quota: u64) -> String {
    let catalog = format!(
        r#"
        customer = [{{ id = "acme" }}]
        license = [{{ id = "acme-starter", customer = "acme", plan = "balance" }}]
        [[plan]]
        id = "balance"
        limit = [{{ name = "calls", meter = "requests", per = "customer", quota = {quota}, window = "open" }}]
        "#
    );
    credential_under(cluster, &catalog)
}

/// Makes checks until `count` are allowed.
pub(crate) fn allow(cluster: &Cluster, credential: &str, count: u64) {
    for _ in 0..count {
        assert_eq!(reason(cluster, credential), "ok");
    }
}

/// The reason of the first check that is not `unavailable`.
pub(crate) fn reason(cluster: &Cluster, credential: &str) -> String {
    decision(cluster, credential)["reason"]
        .as_str()
        .unwrap()
        .to_owned()
}

/// Checks that exactly `quota` checks are allowed, and that the ledger settles exactly those.
pub(crate) fn is_used_exactly(cluster: &Cluster, credential: &str, quota: u64) {
    allow(cluster, credential, quota);
    assert_eq!(reason(cluster, credential), "quota_exceeded");
    usage(cluster, |usage| usage[0]["units"] == quota);
    let account = cluster.admin(&["accounts"]).json(Exit::Ok)[0].take();
    let counts = json!([account["settled"], account["out"], account["excess"]]);
    assert_eq!(counts, json!([quota, 0, 0]), "{account}");
}
