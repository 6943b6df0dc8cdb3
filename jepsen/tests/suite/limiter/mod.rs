//! Scenarios of the plain rate limiter in the simulated cluster, with real edges.

mod counting;
mod random;
mod waiting;

use std::time::Duration;
use tollgate_core::model::limiter::{Counter, RateLimit};
use tollgate_edge::{LimitRequest, LimitResult};
use tollgate_jepsen::sim::Cluster;

type Request = LimitRequest<'static>;

const EMPTY_CATALOG: &str = r#"customer = [{ id = "acme" }]"#;

fn per(limit: u64, period: &str) -> RateLimit {
    RateLimit::new(limit, period.parse().unwrap()).unwrap()
}

fn request(identifier: &str, limit: RateLimit) -> Request {
    LimitRequest::new("api", identifier.to_owned().leak()).with_limit(limit)
}

fn waiting(request: Request, ms: u64) -> Request {
    request.waiting(Duration::from_millis(ms))
}

/// The built-in customer whose slot has the identifier.
fn customer(request: Request) -> String {
    let counter = Counter::new(request.namespace, request.identifier, per(1, "1s"));
    counter.account().customer().to_owned()
}

/// Starts a cluster in which the slots of these requests have issuers.
fn start(seed: u64, edges: usize, catalog: &str, requests: &[Request]) -> Cluster {
    let mut cluster = Cluster::start_seeded(seed, edges, catalog);
    let customers = Vec::from_iter(requests.iter().copied().map(customer));
    cluster.place(customers.iter().map(String::as_str));
    cluster
}

fn call(cluster: &mut Cluster, edge: usize, request: Request) -> LimitResult {
    cluster.wait(edge, async move |edge| edge.limit(&request).await.unwrap())
}

fn reset(cluster: &mut Cluster, edge: usize, request: Request) {
    cluster.wait(edge, async move |edge| {
        edge.reset_limit(&request).await.unwrap();
    });
}

/// Calls at two edges in turn until both refuse, and returns how many calls were allowed.
fn exhaust(cluster: &mut Cluster, request: Request) -> usize {
    let mut round = || {
        (0..2)
            .filter(|edge| call(cluster, *edge, request).is_allowed())
            .count()
    };
    std::iter::repeat_with(&mut round)
        .take_while(|allowed| *allowed > 0)
        .sum()
}

#[cfg(feature = "planted")]
#[test]
fn each_planted_fault_is_caught() {
    use tollgate_core::planted::{LIMITER_NAMES, choose};
    for fault in LIMITER_NAMES {
        let scenario: fn() = match *fault {
            "last_waiter_served_first" => waiting::thirty_workers_at_two_edges_get_equal_turns,
            _ => counting::a_reset_reaches_the_shares_and_the_refusals_of_every_edge,
        };
        assert!(choose(Some(fault)));
        let result = std::panic::catch_unwind(scenario);
        choose(None);
        assert!(result.is_err(), "{fault} was not caught");
    }
}
