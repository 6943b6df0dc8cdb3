//! One table of what operators meet, run through the proxy and each of the five gateways.

mod answers;
mod requests;
mod serving;

use super::client::{Response, bearer, request};
use super::recipes::{Gateway, program, with_second_edge};
use super::setup::Setup;
use crate::process::{Process, get, until};
use std::fs;
use std::net::SocketAddr;
use tollgate_ports::Ports;

const ROWS: &[fn(&mut Front)] = &[
    requests::every_number_of_headers_is_served_or_refused,
    requests::a_load_balancer_names_the_client_and_its_scheme,
    requests::a_stranger_names_neither,
    requests::the_api_gets_underscores_and_double_slashes,
    requests::a_required_header_cannot_be_dropped_on_the_way,
    answers::a_paid_answer_is_private_unless_the_api_decides,
    answers::an_api_that_names_an_origin_decides_about_cookies,
    answers::a_redirect_keeps_a_key_of_the_query,
    answers::a_refusal_offers_basic,
    answers::a_grpc_call_gets_its_own_status,
    serving::two_thousand_connections_stay_open,
    serving::one_of_two_edges_may_be_unready_or_restart,
];

const CATALOG: &str = "
route = [{ id = 'open', match = 'GET /open', public = true }, { id = 'all', match = '* /{*rest}' }]
plan = [
  { id = 'free' },
  { id = 'spent', limit = [{ name = 'none', quota = 0, window = 'month' }] },
  { id = 'once', limit = [{ name = 'once', per = 'ip', quota = 1, window = 'year' }] },
]
customer = [{ id = 'acme' }, { id = 'globex' }]
license = [
  { id = 'acme', customer = 'acme', plan = 'free' },
  { id = 'counted', customer = 'acme', plan = 'free' },
  { id = 'spent', customer = 'acme', plan = 'spent' },
  { id = 'once', customer = 'acme', plan = 'once' },
  { id = 'globex', customer = 'globex', plan = 'free' },
]
";

/// The tests connect from 127.0.0.1, and so play the load balancer.
const HTTP: &str = "
trusted_proxies = ['127.0.0.1']
client_ip_header = 'CF-Connecting-IP'
credential_headers = ['Authorization', 'X-API-Key', 'api_key']
credential_sources = ['basic', 'query:key']
required_headers = ['X-Tenant']
cors.origins = ['https://app.example.com']
";

/// What the comments of the recipes ask for behind a load balancer.
const BEHIND_BALANCER: [(&str, &str); 2] = [
    (
        "# trusted_proxies static 10.0.0.0/8",
        "trusted_proxies static 127.0.0.1/32",
    ),
    (
        r#"# forwardedHeaders: { trustedIPs: ["10.0.0.0/8"] }"#,
        "forwardedHeaders: { trustedIPs: [127.0.0.1/32] }",
    ),
];

const TENANT: &str = "X-Tenant: a";

/// The proxy or a gateway, with two edges.
struct Front {
    name: &'static str,
    gateway: Option<Gateway>,
    edges: [EdgeServer; 2],
    key: String,
    setup: Setup,
}

struct EdgeServer {
    http: SocketAddr,
    grpc: SocketAddr,
    proxy: SocketAddr,
    process: Option<Process>,
}

impl Front {
    /// Where clients go. For the proxy this follows `/readyz`, as a load balancer does.
    fn address(&self) -> SocketAddr {
        if self.gateway.is_some() {
            return self.setup.front;
        }
        let is_ready =
            |edge: &&EdgeServer| get(&edge.http, "/readyz").is_some_and(|it| it.0 == 200);
        self.edges.iter().find(is_ready).unwrap().proxy
    }

    /// Makes a request with the key of the license `acme`.
    fn call(&self, start: &str, headers: &[&str]) -> Response {
        self.call_with(&self.key, start, headers)
    }

    fn call_with(&self, key: &str, start: &str, headers: &[&str]) -> Response {
        request(
            self.address(),
            start,
            &[&[&*bearer(key), TENANT], headers].concat(),
        )
    }

    /// Starts an edge with this `[edge]` section, and does not wait for it.
    fn spawn_edge(&mut self, number: usize, section: &str) -> &mut Process {
        let EdgeServer {
            http,
            grpc,
            proxy,
            process,
        } = &mut self.edges[number];
        let (file, upstream) = (format!("edge-{number}.toml"), self.setup.upstream.address);
        let config = format!(
            "[http]\nlisten = '{http}'{HTTP}[grpc]\nlisten = '{grpc}'\n\
             [proxy]\nlisten = '{proxy}'\nupstream = '{upstream}'\n[edge]\n{section}"
        );
        fs::write(self.setup.dir().join(&file), config).unwrap();
        process.insert(Process::start(self.setup.dir(), "edge", &file, &[]))
    }

    fn start_edge(&mut self, number: usize) {
        let (section, http) = (self.setup.edge_section(), self.edges[number].http);
        self.spawn_edge(number, &section.replace("max_stale = \"4s\"", ""))
            .await_ready(http);
    }

    fn stop_edge(&mut self, number: usize) {
        self.edges[number].process.take().unwrap().stop();
    }
}

fn run_rows(name: &'static str) {
    let program = match name {
        "proxy" => None,
        _ => match program(name) {
            None => return,
            found => found,
        },
    };
    tollgate_gateway::raise_open_file_limit();
    let (setup, ports) = (
        Setup::with_catalog(CATALOG).patient(),
        Ports::claim(3).unwrap(),
    );
    let second: [SocketAddr; 3] = ports.addresses().try_into().unwrap();
    let edges = [[setup.http, setup.grpc, setup.proxy], second];
    let mut front = Front {
        name,
        gateway: None,
        edges: edges.map(|[http, grpc, proxy]| EdgeServer {
            http,
            grpc,
            proxy,
            process: None,
        }),
        key: setup.key("acme").1,
        setup,
    };
    (0..2).for_each(|number| front.start_edge(number));
    let two = with_second_edge(second[0], second[1]);
    let mut edits = Vec::from_iter(two.iter().map(|(from, to)| (*from, &**to)));
    edits.extend(BEHIND_BALANCER);
    front.gateway = program.map(|it| Gateway::start(&it, &front.setup, &edits));
    // Traefik listens before it has loaded its routes, and Envoy before it has checked the edges.
    until("the first refusal", || {
        (front.call_with("wrong", "GET /", &[]).status == 401).then_some(())
    });
    for row in ROWS {
        row(&mut front);
    }
}

#[test]
fn proxy() {
    run_rows("proxy");
}

#[test]
fn nginx() {
    run_rows("nginx");
}

#[test]
fn envoy() {
    run_rows("envoy");
}

#[test]
fn caddy() {
    run_rows("caddy");
}

#[test]
fn traefik() {
    run_rows("traefik");
}

#[test]
fn haproxy() {
    run_rows("haproxy");
}
