//! `tollgate status`: how each node sees the cluster, and what is wrong with it.

use crate::admin::client::AdminClient;
use crate::cli::args::StatusArgs;
use crate::cli::output::{Exit, Failure, OutputFormat, number, show, table, warn};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Runs `status`, which queries every address.
///
/// # Errors
/// Fails if no node responds, if none of those that respond can reach a majority, or if edges wait
/// for a former cluster.
pub async fn status(format: OutputFormat, args: &StatusArgs) -> Result<(), Failure> {
    if let Some(limit) = args.wait {
        let nodes = super::deploy::wait::until_in_service(&args.admin, limit).await?;
        if let Some(message) = waiting_edges(&nodes) {
            warn(message);
        }
        return show(format, &nodes, |nodes| to_text(nodes));
    }
    let client = AdminClient::from_args(&args.admin).await?;
    let mut nodes: Vec<Value> = Vec::new();
    let mut last = None;
    for host in &args.admin.or_dev().addr {
        let one = client.at_host(host).await?;
        match one.get::<Value>("/admin/v1/status").await {
            Ok(mut status) => {
                status["address"] = json!(host.to_string());
                nodes.push(status);
            }
            Err(failure) => {
                warn(&failure.message);
                last = Some(failure.exit);
            }
        }
    }
    if nodes.is_empty() {
        let exit = last.unwrap_or(Exit::Unavailable);
        return Err(Failure::new(
            exit,
            "cannot show the status, because none of the given nodes responded",
        ));
    }
    show(format, &nodes, |nodes| to_text(nodes))?;
    if is_without_majority(&nodes) {
        return Err(Failure::new(
            Exit::Unavailable,
            "none of these nodes can reach a majority of the members. Until more members are \
             running, changes cannot be applied and edges serve from what they already hold",
        ));
    }
    waiting_edges(&nodes).map_or(Ok(()), |message| {
        Err(Failure::new(Exit::Unavailable, message))
    })
}

/// Says what has happened and what to do, if edges refuse to follow this cluster.
fn waiting_edges(nodes: &[Value]) -> Option<String> {
    let lists = nodes
        .iter()
        .filter_map(|node| node["waiting_edges"].as_array());
    let names: BTreeSet<&str> = lists.flatten().filter_map(Value::as_str).collect();
    (!names.is_empty()).then(|| {
        format!(
            "this cluster does not have the data of the one that these edges belong to: {}.\n\
         Its nodes started with empty data directories, or from a backup of another cluster. The \
         edges treat this as an outage and keep their usage, so leave them running.\n  \
         - If a disk is only not mounted, stop all nodes, mount it, and start them again.\n  \
         - If the data is lost, stop all nodes, empty their data directories, and run \
         `tollgate backup restore`.\n  \
         - To start again without that data, run `tollgate cluster adopt-edges`.\n\
         See docs/operations/backup-and-restore.md",
            Vec::from_iter(names).join(", ")
        )
    })
}

/// True if none of these nodes can confirm that its state is current. To confirm it, a node asks
/// the leader, and the leader asks its followers.
fn is_without_majority(nodes: &[Value]) -> bool {
    nodes.iter().all(|node| node["confirmed_age_ms"].is_null())
}

/// Describes the members that did not respond, according to `teller`, the most up-to-date node.
fn others(nodes: &[Value], teller: &Value) -> String {
    let mut out = String::new();
    for member in teller["members"].as_array().into_iter().flatten() {
        let id = &member["node"];
        if nodes.iter().any(|node| node["node"] == *id) {
            continue;
        }
        let voters = teller["voters"].as_array();
        let vote = match voters.is_some_and(|voters| voters.contains(id)) {
            true => "is a voter",
            false => "is not a voter yet",
        };
        let address = member["quic"].as_str().unwrap_or("-");
        out.push_str(&format!(
            "\nnode {id} at {address} {vote}; it is not listed in --addr or did not respond"
        ));
    }
    out
}

/// States the version in force according to `teller`, and says when it can be raised.
fn cluster_version(nodes: &[Value], teller: &Value) -> String {
    let Some(in_force) = teller["cluster_version"].as_u64() else {
        return String::new();
    };
    let is_newer = |node: &Value| node["supported_cluster_version"].as_u64() > Some(in_force);
    let hint = if nodes.iter().any(is_newer) {
        "; once every node supports a newer one, raise it with `tollgate cluster upgrade`"
    } else {
        ""
    };
    format!("\ncluster version {in_force}{hint}")
}

fn is_cut_off(node: &Value) -> bool {
    node["confirmed_age_ms"].is_null() && node["boot"].is_u64()
}

/// Names the most specific cause for each node that cannot do its work, and a ledger whose time is wrong.
fn troubles(nodes: &[Value]) -> Vec<String> {
    let mut causes = BTreeMap::new();
    for node in nodes
        .iter()
        .filter(|it| is_cut_off(it) && !is_without_majority(nodes))
    {
        let cause = "is cut off from the majority or far behind it, and can commit nothing; check its \
                     network and its certificate";
        causes.insert(node["node"].to_string(), cause.to_owned());
    }
    for stalled in nodes
        .iter()
        .filter_map(|it| it["stalled_nodes"].as_array())
        .flatten()
    {
        let cause = "does not store the leader's entries, and so has no slots; check its disk, and that \
                     the leader can reach its UDP port";
        causes.insert(stalled.to_string(), cause.to_owned());
    }
    for node in nodes {
        if let Some(ms @ 2000..) = node["disk_wait_ms"].as_u64() {
            let cause = format!(
                "has been waiting for its disk for {} s; check the disk",
                ms / 1000
            );
            causes.insert(node["node"].to_string(), cause);
        }
    }
    let ahead = nodes.iter().find_map(|it| it["ledger_ahead_ms"].as_u64()).map(|ms| {
        format!(
            "the ledger's time is {} minutes ahead of the clocks, and no quota renews until they reach it. \
             See docs/operations/troubleshooting.md",
            number(ms / 60_000)
        )
    });
    causes
        .iter()
        .map(|(node, cause)| format!("node {node} {cause}"))
        .chain(ahead)
        .collect()
}

fn to_text(nodes: &[Value]) -> String {
    let text = |node: &Value, field: &str| match &node[field] {
        Value::String(text) => text.clone(),
        Value::Number(n) => n.as_u64().map_or_else(|| n.to_string(), number),
        _ => "-".to_owned(),
    };
    // Prefer the most up-to-date node, because one that is partitioned or has just started knows
    // less.
    let known = |node: &&Value| {
        (
            !node["confirmed_age_ms"].is_null(),
            node["applied"].as_u64(),
        )
    };
    let first = nodes.iter().max_by_key(known).unwrap_or(&Value::Null);
    let rows = nodes.iter().map(|node| {
        let own = node["node"].to_string();
        vec![
            text(node, "node"),
            text(node, "address"),
            if is_cut_off(node) {
                "cut off".to_owned()
            } else {
                text(node, "role")
            },
            text(node, "term"),
            text(node, "applied"),
            first["slots"][&own].as_u64().map_or("0".to_owned(), number),
            text(node, "edges_connected"),
            text(node, "revision"),
            node["digest"]
                .as_str()
                .unwrap_or("-")
                .chars()
                .take(12)
                .collect(),
            text(node, "supported_cluster_version"),
        ]
    });
    let head = [
        "node", "admin", "role", "term", "applied", "slots", "edges", "revision", "digest",
        "supports",
    ];
    let mut out = table(&head, rows);
    let majority = if is_without_majority(nodes) {
        " without a majority"
    } else {
        ""
    };
    out.push_str(&format!(
        "\n\ncluster {}{majority}: {} accounts, {} open sessions ({} absent), {} slots without an issuer, {} units in suspense",
        text(first, "cluster"),
        text(first, "accounts"),
        first["sessions"]["open"],
        first["sessions"]["absent"],
        text(first, "unowned"),
        text(first, "suspense_units"),
    ));
    out.push_str(&cluster_version(nodes, first));
    out.extend(troubles(nodes).into_iter().map(|line| format!("\n{line}")));
    for node in first["drained"].as_array().into_iter().flatten() {
        let slots = first["slots"][node.to_string()].as_u64();
        out.push_str(&format!(
            "\nnode {node} is drained; remaining slots: {}",
            number(slots.unwrap_or(0))
        ));
    }
    for node in nodes
        .iter()
        .filter(|node| node["snapshot"]["under_way"] == true)
    {
        out.push_str(&format!(
            "\nnode {} is catching up from a snapshot: {} of {} bytes received",
            node["node"],
            text(&node["snapshot"], "received_bytes"),
            text(&node["snapshot"], "bytes"),
        ));
    }
    for (name, count) in first["alarms"].as_object().into_iter().flatten() {
        if count.as_u64().unwrap_or(0) > 0 {
            out.push_str(&format!("\nalarm {name}: {count}"));
        }
    }
    out.push_str(&others(nodes, first));
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The status of node 1, in a cluster with three voters and one node that does not vote yet.
    fn node(confirmed_age_ms: Option<u64>) -> Value {
        let members = [1, 2, 3, 4].map(|id| json!({ "node": id, "quic": format!("n{id}:7100") }));
        json!({
            "cluster": "demo", "node": 1, "address": "n1:7200", "role": "leader", "unowned": 0,
            "voters": [1, 2, 3], "members": members, "confirmed_age_ms": confirmed_age_ms,
        })
    }

    #[test]
    fn a_status_says_how_far_a_snapshot_has_come_while_it_is_under_way() {
        let status = |under_way: bool| {
            let mut node = node(None);
            node["snapshot"] =
                json!({ "received_bytes": 900, "bytes": 2000, "under_way": under_way });
            to_text(&[node])
        };
        let line = "\nnode 1 is catching up from a snapshot: 900 of 2,000 bytes received";
        assert!(status(true).contains(line), "{}", status(true));
        assert!(!status(false).contains("snapshot"));
    }

    #[test]
    fn a_status_says_whether_there_is_a_majority_and_names_every_member() {
        let well = to_text(&[node(Some(7))]);
        assert!(well.contains("\ncluster demo: "), "{well}");
        for line in [
            "\nnode 2 at n2:7100 is a voter; ",
            "\nnode 4 at n4:7100 is not a voter yet; ",
        ] {
            assert!(well.contains(line), "{well}");
        }
        assert!(!well.contains("\nnode 1 at "), "it answered: {well}");
        let alone = to_text(&[node(None)]);
        assert!(
            alone.contains("\ncluster demo without a majority: "),
            "{alone}"
        );
        assert!(is_without_majority(&[node(None)]));
        // One of them was cut off.
        assert!(!is_without_majority(&[node(None), node(Some(7))]));
    }
}
