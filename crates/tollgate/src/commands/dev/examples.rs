//! The curl commands that `dev` suggests. Those with the key are tried on the edge first, without counting a request.

use super::catalog::Catalog;
use super::key::Key;
use crate::cli::output::command_line;
use serde_json::json;
use std::net::SocketAddr;
use tollgate_edge::{Decision, Edge, LimitKind, Reason, Request};

/// Rates up to this many requests a second are slow enough for one curl command to exceed.
const SLOW_RATE_PER_S: u64 = 20;
/// The largest burst that the suggested command tries to use up.
const SMALL_BURST: u64 = 50;
/// The body of a request to a route that is metered by tokens.
const CHAT: &str =
    r#"{"model":"default","max_tokens":32,"messages":[{"role":"user","content":"Hello"}]}"#;
/// The most routes that are tried.
const ROUTES_TRIED_MAX: usize = 100;

/// Describes a key with commands that show what it can do. `path` is preferred if the routes allow it.
pub(super) async fn text(
    edge: &Edge,
    catalog: &Catalog,
    key: Option<&Key>,
    proxy: SocketAddr,
    path: &str,
) -> String {
    let Some(Key {
        credential,
        license,
        plan,
        ..
    }) = key
    else {
        return "The catalog has no active license, so there is no key yet.".to_owned();
    };
    let mut requests = vec![("GET".to_owned(), path.to_owned())];
    requests.extend(catalog.sample_requests());
    // Other methods might change something in a real API, so they come last.
    requests.sort_by_key(|(method, _)| method != "GET");
    let (mut entitled, mut paid) = (None, None);
    for request in requests.iter().take(ROUTES_TRIED_MAX) {
        let asked = Request::new(credential).to(&request.0, &request.1);
        let decision = edge.on(&asked).peek().await;
        if decision.reason() == Reason::FeatureNotEntitled {
            paid.get_or_insert(request);
        } else if decision.denied().is_none() && decision.customer().is_some() {
            entitled.get_or_insert((request, requests_for_429(&decision)));
        }
    }

    let header = format!("-H 'Authorization: Bearer {credential}'");
    let target = |(method, path): &(String, String), query: &str| {
        let url = format!("http://{proxy}{path}{query}");
        match method.as_str() {
            _ if edge.llm_route(method, path).is_some() => {
                command_line(["-d".to_owned(), CHAT.to_owned(), url])
            }
            "GET" => command_line([url]),
            _ => command_line(["-X".to_owned(), method.clone(), url]),
        }
    };
    let mut text =
        format!("A key of the license {license}, on the plan {plan}:\n\n  {credential}\n");
    if let Some((request, _)) = entitled {
        let target = target(request, "");
        text.push_str(&format!(
            "\nWith the key, a request passes:\n  curl -i {header} {target}\n\
             Without it, the answer is 401:\n  curl -i {target}"
        ));
    }
    if let Some(request) = paid {
        let target = target(request, "");
        text.push_str(&format!(
            "\nA feature that the plan does not include gets a 403:\n  curl -i {header} {target}"
        ));
    }
    if let Some((request, Some(count))) = entitled {
        let target = target(request, &format!("?n=[1-{count}]"));
        text.push_str(&format!(
            "\nToo many at once run into 429:\n  curl -s -o /dev/null -w '%{{http_code}} ' {header} {target}"
        ));
    }
    text
}

/// A command that creates a customer on `plan`, with a license and a key.
pub(super) fn signup(admin: SocketAddr, token: &str, plan: &str) -> String {
    let body = json!({ "customer": { "id": "umbrella" }, "license": { "plan": plan }, "key": {}, "reason": "signed up" });
    let words = [
        "curl",
        "-i",
        "-H",
        &format!("Authorization: Bearer {token}"),
        "-H",
        "Content-Type: application/json",
        "-d",
        &body.to_string(),
        &format!("http://{admin}/admin/v1/signups"),
    ];
    command_line(words.map(str::to_owned))
}

/// How many quick requests are sure to run into a rate, if a small one applies.
fn requests_for_429(decision: &Decision) -> Option<u64> {
    let limits = decision
        .limits()
        .zip(decision.policies())
        .zip(decision.applies());
    let slow = limits.filter(|((limit, policy), applies)| {
        let is_slow = policy
            .period_s
            .is_some_and(|period| policy.units <= SLOW_RATE_PER_S * period);
        *applies && limit.kind == LimitKind::Rate && is_slow && limit.limit <= SMALL_BURST
    });
    slow.map(|((limit, _), _)| 2 * limit.limit + 10).min()
}
