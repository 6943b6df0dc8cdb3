//! Stops a node and then both edges gracefully under load, and checks that no unit is lost.

use crate::Failure;
use crate::catalog::Catalog;
use crate::cluster::Cluster;
use crate::http::Http;
use crate::load::{Load, sleep_until};
use crate::options::Options;
use serde_json::Value;
use std::time::{Duration, Instant};

/// The seconds of the load at which the node stops, at which the edges stop, and at which it ends.
const NODE_STOPS_S: u32 = 3;
const EDGES_STOP_S: u32 = 25;
const END_S: u32 = 35;

/// How long the issuers get to return their reserves after the last edge has stopped.
const RETURN_DEADLINE: Duration = Duration::from_secs(60);

/// `allowed` is the number of checks that the cluster has admitted so far.
pub(crate) fn run(
    options: &Options,
    catalog: &Catalog,
    cluster: &mut Cluster,
    allowed: usize,
) -> Result<(), Failure> {
    let edges = cluster.edge_addresses().to_vec();
    let load = Load::new(options, catalog, edges.len(), END_S);
    load.run(&|edge| Ok(Box::new(Http::open(edges[edge])?)), |start| {
        sleep_until(start + Duration::from_secs(NODE_STOPS_S.into()));
        cluster.nodes[0].stop()?;
        sleep_until(start + Duration::from_secs(EDGES_STOP_S.into()));
        cluster.edges.iter_mut().try_for_each(|edge| edge.stop())
    })?;
    let failed = ((EDGES_STOP_S - 1) * options.pace) as usize - load.allowed(EDGES_STOP_S - 1);
    println!("While a node stopped, {failed} checks were not allowed.");

    let (allowed, began) = ((allowed + load.allowed(END_S)) as u64, Instant::now());
    loop {
        cluster.admin("accounts", &["accounts", "--output", "json"])?;
        let accounts = std::fs::read(cluster.dir.path.join("accounts.out"))?;
        let accounts: Vec<Value> = serde_json::from_slice(&accounts)?;
        let sum = |field| accounts.iter().filter_map(|it| it[field].as_u64()).sum();
        let [settled, out]: [u64; 2] = ["settled", "out"].map(sum);
        let result = format!(
            "{allowed} checks were allowed, {settled} units are settled and {out} outstanding"
        );
        if (settled, out) == (allowed, 0) {
            println!("After the edges have stopped too, {result}.");
            return Ok(());
        }
        if began.elapsed() > RETURN_DEADLINE {
            return Err(format!("a graceful stop has lost units: {result}").into());
        }
    }
}
