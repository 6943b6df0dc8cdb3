//! Support and self-service: the decision log, refusals, searches, the role `support` and the portal.

mod decision_log;
mod portal;
mod questions;

use crate::cluster::Cluster;
use crate::guarding::client::{Connection, Response, bearer};
use crate::process::until;
use crate::repeats::when_available;
use serde_json::{Value, json};
use std::fs;
use std::net::SocketAddr;
use tollgate_ports::Ports;

const CATALOG: &str = r#"
meter = [{ id = "tokens" }]
model = [{ id = "small", context = 1000, max_output = 10, cost.tokens = { input = 1, output = 1 } }]
route = [
  { id = "orders", match = "GET /orders/{id}" },
  { id = "export", match = "GET /export", scopes = ["export"] },
  { id = "file", match = "GET /file", reserve = { tokens = 5000 }, measure = { tokens = "response_bytes" } },
  { id = "chat", match = "POST /v1/chat/completions", llm = "openai" },
]
customer = [
  { id = "acme", name = "Zürich Äcme", metadata = { email = "ann@acme.example", note = "internal" } },
  { id = "globex", name = "Globex" },
  { id = "auth0|7", name = "Lead without a license" },
]
license = [
  { id = "acme-main", customer = "acme", plan = "small" },
  { id = "globex-main", customer = "globex", plan = "large" },
]
[[plan]]
id = "small"
limit = [
  { name = "calls", quota = 100, window = "open" },
  { name = "rate", rate = "1000/s" },
  { name = "internal", quota = 9000, window = "open", shadow = true },
]
[[plan]]
id = "large"
scopes = ["export"]
limit = [{ name = "calls", quota = 10000, window = "open" }]
"#;

/// Sends a request with a bearer token. `start` is its method and target.
fn send(address: SocketAddr, token: &str, start: &str, headers: &[&str], body: &Value) -> Response {
    when_available(start, || send_once(address, token, start, headers, body))
}

fn send_once(
    address: SocketAddr,
    token: &str,
    start: &str,
    headers: &[&str],
    body: &Value,
) -> Response {
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    let (token, length) = (bearer(token), format!("content-length: {}", body.len()));
    let mut connection = Connection::open(address);
    connection
        .send(
            start,
            &[
                headers,
                &[&token, &length, "content-type: application/json"],
            ]
            .concat(),
        )
        .write_until_closed(&body);
    connection.response()
}

fn text(value: &Value) -> &str {
    value
        .as_str()
        .unwrap_or_else(|| panic!("not a string: {value}"))
}

/// One field of each row.
fn column(rows: &Value, field: &str) -> Value {
    rows.as_array()
        .unwrap()
        .iter()
        .map(|row| row[field].clone())
        .collect()
}

/// Repeats a check until the edge gives this reason.
fn await_reason(edge: SocketAddr, key: &Value, (path, cost): (&str, u64), reason: &str) {
    let body = json!({ "method": "GET", "path": path, "cost": cost, "client_ip": "203.0.113.9" });
    until(reason, || {
        (send(edge, text(&key["credential"]), "POST /v1/check", &[], &body).json()["reason"]
            == reason)
            .then_some(())
    });
}

/// Three nodes with a portal each, an edge, and a token of the role `support`.
struct Desk {
    cluster: Cluster,
    portals: Ports,
    token: Value,
    /// A key of each of the two customers.
    acme: Value,
    globex: Value,
}

impl Desk {
    fn start() -> Self {
        let (mut cluster, portals) = (Cluster::elsewhere(), Ports::claim(3).unwrap());
        cluster.add_to_node_files(
            "[admin]\nplain_http_on_loopback = true\n[portal]\nurl = 'https://portal.example.com/'\n\
             max_keys = 3\nreturn_origins = ['https://app.example.com']",
        );
        for (node, address) in (1..).zip(portals.addresses()) {
            let file = cluster.dir().join(format!("node{node}.toml"));
            let config = fs::read_to_string(&file).unwrap();
            fs::write(
                file,
                config.replace("[listen]", &format!("[listen]\nportal = '{address}'")),
            )
            .unwrap();
        }
        fs::write(cluster.dir().join("own.toml"), CATALOG).unwrap();
        cluster.start_nodes();
        cluster.done("apply -f own.toml --reason test");
        let token =
            cluster.done("token create --name app --role support --expires 1d --reason test");
        let [acme, globex] = ["acme", "globex"]
            .map(|id| cluster.done(&format!("key create --license {id}-main --reason test")));
        cluster.start_edge();
        Self {
            cluster,
            portals,
            token,
            acme,
            globex,
        }
    }

    /// Calls the admin API of the first node in the role `support`. The path is below `/admin/v1`.
    #[track_caller]
    fn admin(&self, status: u16, start: &str, body: &Value) -> Value {
        let (address, start) = (
            self.cluster.admin_address(1),
            start.replacen(' ', " /admin/v1", 1),
        );
        let response = send(
            address,
            text(&self.token["credential"]),
            &start,
            &["x-tollgate-reason: test"],
            body,
        );
        assert_eq!(response.status, status, "{start} {body}: {response:?}");
        response.json()
    }

    #[track_caller]
    fn get(&self, path: &str) -> Value {
        self.admin(200, &format!("GET {path}"), &Value::Null)
    }

    /// Uses units with a key, and waits until the ledger has them.
    fn spend(&self, key: &Value, units: u64) {
        await_reason(self.cluster.edge_address(), key, ("/orders/1", units), "ok");
        let path = format!("/keys/{}/entitlements", text(&key["key"]));
        until("the usage", || {
            (self.get(&path)["limits"][0]["used"] == units).then_some(())
        });
    }
}
