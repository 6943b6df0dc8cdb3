//! One customer uses up each thing that the callers of an edge share, while another is served.

use super::client::{Connection, Response, bearer, request};
use super::http2_client::Http2Client;
use super::listeners::start_with_limit;
use super::setup::Setup;
use super::upstream::serve_streams;
use crate::process::until;
use http_body_util::BodyExt;

const CATALOG: &str = r#"
meter = [{ id = "tokens" }]
model = [{ id = "small", context = 8000, max_output = 50, cost.tokens = { input = 1, output = 1 } }]
route = [{ id = "chat", match = "POST /llm/chat/completions", llm = "openai" }, { id = "all", match = "* /{*rest}" }]
plan = [{ id = "free" }, { id = "no-tokens", limit = [{ name = "none", meter = "tokens", quota = 0, window = "open" }] }]
customer = [{ id = "greedy" }, { id = "modest" }]
license = [{ id = "greedy", customer = "greedy", plan = "no-tokens" }, { id = "modest", customer = "modest", plan = "free" }]
"#;

const CHAT: &str = r#"{"model":"small"}"#;

struct Customers {
    setup: Setup,
    greedy: String,
    modest: String,
}

#[test]
fn one_customer_uses_up_each_bound_in_turn_while_another_is_served() {
    let setup = Setup::with_catalog(CATALOG).patient();
    let [greedy, modest] = ["greedy", "modest"].map(|it| setup.key(it).1);
    let mut customers = Customers {
        setup,
        greedy,
        modest,
    };
    tollgate_gateway::raise_open_file_limit();
    // This leaves the proxy 50 connections.
    start_with_limit(&mut customers.setup, "-n 512", "idle_timeout = '1h'");
    for bound in [
        cpu,
        buffers,
        running_requests,
        silent_connections,
        the_window_of_a_connection,
    ] {
        bound(&customers);
    }

    let setup = &mut customers.setup;
    setup.edge.take().unwrap().stop();
    let upstream = serve_streams(&setup.upstream.runtime, setup.upstream.router.clone(), 4);
    setup.start_edge(
        "",
        &format!("upstream = '{upstream}'\nupstream_protocol = 'http2'"),
    );
    streams_of_the_upstream(&customers);
}

impl Customers {
    /// Sends the beginning of a request to the model, whose body has this length.
    fn begin_chat(&self, key: &str, length: usize, beginning: &str) -> Connection {
        let mut connection = Connection::open(self.setup.proxy);
        connection.send(
            "POST /llm/chat/completions",
            &[&bearer(key), &format!("content-length: {length}")],
        );
        connection.write(beginning);
        connection
    }

    fn chat(&self, key: &str) -> Response {
        self.begin_chat(key, CHAT.len(), CHAT).response()
    }

    #[track_caller]
    fn other_is_served(&self) {
        assert_eq!(self.chat(&self.modest).status, 200);
        assert_eq!(
            request(self.setup.proxy, "GET /", &[&bearer(&self.modest)]).status,
            200
        );
    }
}

/// Each number in these bodies has a path of 3,000 bytes.
fn cpu(customers: &Customers) {
    let nested = format!(r#"{{"{}":"#, "k".repeat(48)).repeat(60);
    let body = format!(
        r#"{{"model":"small","messages":[{{"tool_calls":{nested}[{}0]{}}}]}}"#,
        "0,".repeat(250_000),
        "}".repeat(60)
    );
    let heavy = [(); 4].map(|()| customers.begin_chat(&customers.greedy, body.len(), &body));
    customers.other_is_served();
    for mut connection in heavy {
        connection.response().problem(429);
    }
}

fn buffers(customers: &Customers) {
    let body = " ".repeat(60 << 20);
    let unfinished =
        [(); 2].map(|()| customers.begin_chat(&customers.greedy, body.len(), &body[1..]));
    let third = || {
        customers
            .begin_chat(&customers.greedy, 16 << 20, &body[..16 << 20])
            .response()
            .status
    };
    until("the room to be full", || (third() == 503).then_some(()));
    customers.other_is_served();
    drop(unfinished);
    until("the room to be free", || (third() == 400).then_some(()));
}

/// One connection of HTTP/2 could need hundreds of connections to the upstream.
fn running_requests(customers: &Customers) {
    let Customers {
        setup,
        greedy,
        modest,
    } = customers;
    let (arrived, mut running) = (setup.upstream.metered.arrived(), Vec::new());
    let mut clients = [(); 5].map(|()| Http2Client::open(&setup.upstream.runtime, setup.proxy));
    let refusal = loop {
        let response = clients[running.len() % 5].request(
            "GET /metered/a?endless",
            &[("x-api-key", greedy)],
            "",
        );
        if response.status() != 200 {
            break response;
        }
        running.push(response);
    };
    assert_eq!((refusal.status().as_u16(), running.len()), (503, 37));
    assert_eq!(setup.upstream.metered.arrived() - arrived, 37);
    assert_eq!(
        clients[0]
            .request("GET /", &[("x-api-key", modest)], "")
            .status(),
        200
    );
    // If each of these held a connection for two seconds, everybody else would wait for minutes.
    let _surplus = [(); 1000].map(|()| {
        let mut connection = Connection::of_stranger(&setup.upstream.runtime, setup.proxy);
        connection.send("GET /metered/a?endless", &[&bearer(greedy)]);
        connection
    });
    customers.other_is_served();
    let billed = until("the usage", || {
        Some(setup.billed("greedy")).filter(|it| *it >= 37)
    });
    assert_eq!(billed, 37, "the refusal is free");
}

fn silent_connections(customers: &Customers) {
    let setup = &customers.setup;
    let _silent = [(); 60].map(|()| Connection::of_stranger(&setup.upstream.runtime, setup.proxy));
    customers.other_is_served();
}

/// A load balancer may send the requests of both customers on one connection.
fn the_window_of_a_connection(customers: &Customers) {
    let Customers {
        setup,
        greedy,
        modest,
    } = customers;
    let mut client = Http2Client::open(&setup.upstream.runtime, setup.proxy);
    let _stalled = client.begin(
        "POST /never",
        &[("x-api-key", greedy)],
        vec![0; 64 << 20].into(),
    );
    for _ in 0..200 {
        let echo = client
            .request("POST /echo", &[("x-api-key", modest)], "hello")
            .into_body();
        assert_eq!(client.wait(echo.collect()).unwrap().to_bytes(), "hello");
    }
}

fn streams_of_the_upstream(customers: &Customers) {
    let _streams = [(); 12].map(|()| {
        let mut stream = Connection::open(customers.setup.proxy);
        assert_eq!(
            stream
                .send("GET /metered/a?endless", &[&bearer(&customers.greedy)])
                .head()
                .status,
            200
        );
        stream
    });
    customers.other_is_served();
}
