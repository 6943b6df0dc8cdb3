//! `tollgate status --wait`: polls the nodes until all of them are in service.

use crate::admin::client::AdminClient;
use crate::cli::args::ConnectionArgs;
use crate::cli::output::{Exit, Failure};
use serde_json::{Value, json};
use std::time::Duration;

/// The pause between two rounds of requests.
const PAUSE: Duration = Duration::from_millis(250);

/// Returns the status of every given node, as soon as all of them are in service.
pub(crate) async fn until_in_service(
    reach: &ConnectionArgs,
    limit: Duration,
) -> Result<Vec<Value>, Failure> {
    let mut obstacle = "a node did not respond".to_owned();
    let polling = async {
        loop {
            match poll(reach).await {
                Err(failure) if failure.exit == Exit::Unavailable => obstacle = failure.message,
                result => return result,
            }
            tokio::time::sleep(PAUSE).await;
        }
    };
    let result = tokio::time::timeout(limit, polling).await;
    result.unwrap_or_else(|_| {
        let message = format!("the cluster was not ready after {limit:?}: {obstacle}");
        Err(Failure::new(Exit::Unavailable, message))
    })
}

/// Asks each node once. Names are resolved every time, because a new host may not have one yet.
async fn poll(reach: &ConnectionArgs) -> Result<Vec<Value>, Failure> {
    let client = AdminClient::from_args(reach).await?;
    let mut nodes = Vec::new();
    for host in &reach.or_dev().addr {
        let mut status: Value = client.at_host(host).await?.get("/admin/v1/status").await?;
        if let Some(obstacle) = obstacle(&status) {
            let message = format!("node {} at {host} {obstacle}", status["node"]);
            return Err(Failure::new(Exit::Unavailable, message));
        }
        status["address"] = json!(host.to_string());
        nodes.push(status);
    }
    Ok(nodes)
}

/// Says why a node is not in service, if it is not.
fn obstacle(status: &Value) -> Option<&'static str> {
    let list = |field: &str| status[field].as_array().into_iter().flatten();
    let is_listed = |field: &str| list(field).any(|node| *node == status["node"]);
    // Slots that the ledger still lists under the node's previous start are not being served.
    let has_slots = list("owners")
        .any(|owner| owner["node"] == status["node"] && owner["boot"] == status["boot"]);
    if status["confirmed_age_ms"].is_null() {
        Some("is still starting, or cannot reach a majority of the members")
    } else if !is_listed("voters") {
        Some("is not a voter yet")
    } else if status["unowned"] != 0 {
        Some("knows of slots without an issuer")
    } else if !has_slots && !is_listed("drained") {
        Some("has not received its slots yet")
    } else {
        None
    }
}
