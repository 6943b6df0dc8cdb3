//! The licensing model through the real binary: routes, scopes, features, meters and overage.

#![allow(
    clippy::print_stdout,
    reason = "the tests print which case runs, and how long a change took"
)]

mod any_edge;
mod api;
mod deployments;
mod hang_ups;
mod identity;
mod limits;
mod llm;
mod llm_providers;
mod llm_sdks;
mod reports;
mod routes;
mod settling;
mod streams;

use super::client::{Connection, Response, bearer, request};
use super::setup::Setup;
use super::upstream;
use crate::process::{post, until};
use crate::repeats::when_available;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use tollgate_edge::{Edge, EdgeConfig};
use tollgate_gateway::{HeaderRules, TollgateLayer};

/// A customer and a license for each of these plans, all with the plan's id.
fn licenses(plans: &[&str]) -> String {
    let entry = |id: &&str| format!("[[customer]]\nid = \"{id}\"\n{}", license(id, ""));
    plans.iter().map(entry).collect()
}

/// One of the [`licenses`], with further lines.
fn license(id: &str, more: &str) -> String {
    format!("[[license]]\nid = \"{id}\"\ncustomer = \"{id}\"\nplan = \"{id}\"\n{more}\n")
}

impl Setup {
    /// Makes the edges that start from now on wait for a new caller, however busy the machine is.
    pub(super) fn patient(self) -> Self {
        let path = self.dir().join(".tollgate/edge.toml");
        let written = std::fs::read_to_string(&path).unwrap();
        std::fs::write(path, format!("cold_deadline = \"1m\"\n{written}")).unwrap();
        self
    }

    pub(super) fn apply(&self, catalog: &str) {
        std::fs::write(self.dir().join("change.toml"), catalog).unwrap();
        self.admin(&["apply", "-f", "change.toml", "--reason", "a test"]);
    }

    /// Creates a key with these options, and returns its credential.
    fn key_with(&self, license: &str, options: &[&str]) -> String {
        let create = ["key", "create", "--license", license, "--reason", "a test"];
        let key = self.admin(&[&create[..], options].concat());
        key["credential"].as_str().unwrap().to_owned()
    }

    /// The billed units of each key, by meter. Meters without usage are left out.
    fn usage_by_key(&self) -> Value {
        let mut keys = BTreeMap::<_, BTreeMap<_, u64>>::new();
        let rows = self.admin(&["usage"]);
        for row in rows
            .as_array()
            .unwrap()
            .iter()
            .filter(|row| row["units"] != 0)
        {
            let [key, meter] = ["key", "meter"].map(|field| row[field].as_str().unwrap());
            *keys.entry(key).or_default().entry(meter).or_default() +=
                row["units"].as_u64().unwrap();
        }
        json!(keys)
    }

    /// Waits until exactly these units are billed to a credential.
    fn await_usage(&self, credential: &str, expected: &Value) {
        let (id, mut last) = (key_id(credential), Value::Null);
        until(&format!("the usage {expected}"), || {
            let found = self.usage_by_key()[id].take();
            if found != last {
                println!("usage of {id}: {found}");
                last = found;
            }
            (last == *expected).then_some(())
        });
    }

    /// Serves the upstream behind the tower layer, with an edge inside this process.
    pub(super) fn start_layer(&self, rules: HeaderRules) -> (Edge, SocketAddr) {
        self.start_layer_with(|layer| layer.with_rules(rules))
    }

    fn start_layer_with(
        &self,
        configure: impl FnOnce(TollgateLayer) -> TollgateLayer,
    ) -> (Edge, SocketAddr) {
        let runtime = &self.upstream.runtime;
        let config = EdgeConfig::parse(&self.edge_settings()).unwrap();
        let edge = runtime.block_on(Edge::connect(config)).unwrap();
        assert!(runtime.block_on(edge.ready(crate::process::DEADLINE)));
        let layer = configure(TollgateLayer::new(edge.clone()));
        (
            edge,
            upstream::serve(runtime, self.upstream.router.clone().layer(layer)),
        )
    }
}

/// The public id inside a credential.
fn key_id(credential: &str) -> &str {
    &credential["tg_live_".len()..][..12]
}

/// Makes a request without a body. `key` may be empty.
fn call(front: SocketAddr, start: &str, key: &str, headers: &[&str]) -> Response {
    let authorization = bearer(key);
    let mut lines = vec!["content-length: 0"];
    lines.extend((!key.is_empty()).then_some(&*authorization));
    request(front, start, &[&lines[..], headers].concat())
}

/// Posts to an endpoint of the HTTP API, and returns the status and the answer.
fn send(edge: SocketAddr, endpoint: &str, body: &Value) -> (u16, Value) {
    let (status, answer) = post(&edge, &format!("/v1/{endpoint}"), &body.to_string()).unwrap();
    (status, serde_json::from_str(&answer).unwrap())
}

/// Like [`send`], with an `Idempotency-Key`.
fn send_once(edge: SocketAddr, endpoint: &str, key: &str, body: &Value) -> (u16, Value) {
    let (body, key) = (body.to_string(), format!("Idempotency-Key: {key}"));
    let length = format!("content-length: {}", body.len());
    let headers = ["content-type: application/json", &length, &key];
    let mut connection = Connection::open(edge);
    (connection.send(&format!("POST /v1/{endpoint}"), &headers)).write(&body);
    let response = connection.response();
    (response.status, response.json())
}

/// Repeats a call as a client does, while a busy machine makes the edge answer that it cannot tell.
fn answered(call: impl FnMut() -> (u16, Value)) -> (u16, Value) {
    when_available("an answer", call)
}

/// Like [`send`], for a request that must be answered with 200.
fn ask(edge: SocketAddr, endpoint: &str, body: &Value) -> Value {
    let (status, answer) = send(edge, endpoint, body);
    assert_eq!(status, 200, "{body}: {answer}");
    answer
}

/// Asserts that `found` has each field of `expected`.
#[track_caller]
fn has(found: &Value, expected: &Value) {
    for (field, value) in expected.as_object().unwrap() {
        assert_eq!(&found[field], value, "`{field}` of {found}");
    }
}

/// Asserts that a response is a refusal whose `detail` contains `words`.
#[track_caller]
fn is_refused(response: &Response, status: u16, reason: &str, words: &str) {
    let problem = response.problem(status);
    assert_eq!(problem["reason"], reason, "{problem}");
    assert!(
        problem["detail"].as_str().unwrap().contains(words),
        "{problem}"
    );
}
