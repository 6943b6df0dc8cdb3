//! The files of `cluster/monitoring`, with a real Prometheus that scrapes three nodes and an edge.

use super::receiver::{Receiver, Reply};
use crate::ask;
use crate::cluster::Cluster;
use crate::process::{DEADLINE, Process, get, until};
use crate::tools::{self, must_succeed, root};
use serde_json::{Value, json};
use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::time::Duration;
use tollgate_ports::Ports;

/// A check that costs 1 passes, although the shadow limit would refuse it. One that costs 100 is
/// always refused, because it exceeds the burst.
const CATALOG: &str = r#"
    [[plan]]
    id = "pro"
    limit = [
        { name = "pace", rate = "50/s", burst = 50 },
        { name = "trial", quota = 1, window = "open", shadow = true },
    ]
    [[customer]]
    id = "acme"
    [[license]]
    id = "acme-pro"
    customer = "acme"
    plan = "pro"
"#;

fn shipped(file: &str) -> String {
    fs::read_to_string(root().join("cluster/monitoring").join(file)).unwrap()
}

/// A command for one of the programs of Prometheus.
fn program(name: &str) -> Command {
    Command::new(tools::directory("prometheus").join("bin").join(name))
}

pub(super) struct Prometheus {
    process: Process,
    address: SocketAddr,
    _ports: Ports,
}

impl Prometheus {
    /// Starts it with the shipped configuration. Only the addresses and the intervals differ.
    pub(super) fn start(cluster: &Cluster) -> Self {
        let nodes = (1..=3).map(|node| (7300 + node, cluster.metrics_address(node)));
        let mut config = shipped("prometheus.yml").replace("15s", "2s");
        for (port, address) in nodes.chain([(8081, cluster.edge_address())]) {
            let target = format!("\"127.0.0.1:{port}\"");
            assert!(config.contains(&target), "{target} is not in {config}");
            config = config.replace(&target, &format!("'{address}'"));
        }
        let dir = cluster.dir();
        fs::write(dir.join("prometheus.yml"), config).unwrap();
        fs::write(dir.join("alerts.yml"), shipped("alerts.yml")).unwrap();
        let ports = Ports::claim(1).unwrap();
        let address = ports.addresses()[0];
        let mut command = program("prometheus");
        command.args([
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=series",
            &format!("--web.listen-address={address}"),
        ]);
        Self {
            process: Process::spawn(&dir, "prometheus", &mut command),
            address,
            _ports: ports,
        }
    }

    /// The data of an answer of the API, or `None` while Prometheus is starting.
    fn api(&mut self, path: &str) -> Option<Value> {
        self.process.must_run();
        let mut stream = TcpStream::connect(self.address).ok()?;
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        // With HTTP/1.0, the body is not chunked.
        write!(stream, "GET /api/v1/{path} HTTP/1.0\r\n\r\n").ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).ok()?;
        let (head, body) = answer.split_once("\r\n\r\n")?;
        if head.starts_with("HTTP/1.0 503") {
            return None;
        }
        let mut body: Value = serde_json::from_str(body).expect(&answer);
        assert_eq!(body["status"], "success", "{path}: {body}");
        Some(body["data"].take())
    }

    /// The number of series for which a query has a value. `NaN` is not one.
    pub(super) fn count(&mut self, query: &str) -> usize {
        let encoded: Vec<_> = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let data = self.api(&format!("query?query={}", encoded.concat()));
        let series = data.iter().flat_map(|data| items(&data["result"]));
        let value = |series: &Value| series["value"][1].as_str().unwrap().parse::<f64>().unwrap();
        series.filter(|series| value(series).is_finite()).count()
    }

    /// The expressions of the alert rules, once each of them has been evaluated without an error.
    fn rules(&mut self) -> Vec<String> {
        until("every rule to be evaluated", || {
            let data = self.api("rules")?;
            let rules = items(&data["groups"]).flat_map(|group| items(&group["rules"]));
            let expression = |rule: &Value| {
                assert_ne!(rule["health"], "err", "{rule}");
                (rule["health"] == "ok").then(|| rule["query"].as_str().unwrap().to_owned())
            };
            let expressions: Option<Vec<_>> = rules.map(expression).collect();
            expressions.filter(|expressions| !expressions.is_empty())
        })
    }
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

/// The metrics in an expression, each with its label matchers.
fn selectors(expression: &str) -> Vec<String> {
    let is_in_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let mut found = Vec::new();
    let mut rest = expression;
    while let Some(start) = rest.find(is_in_name) {
        rest = &rest[start..];
        let mut end = rest.find(|c| !is_in_name(c)).unwrap_or(rest.len());
        let name = &rest[..end];
        if rest[end..].starts_with('{') {
            end = rest.find('}').unwrap() + 1;
        }
        let is_ours = name.starts_with("tollgate_") && name != "tollgate_cluster";
        if is_ours || name.starts_with("process_") || name == "up" {
            found.push(rest[..end].to_owned());
        }
        rest = &rest[end..];
    }
    assert!(!found.is_empty(), "no metric in {expression}");
    found
}

/// The dashboard's queries, with its variables filled in as Grafana would.
fn dashboard_queries() -> Vec<String> {
    let dashboard: Value = serde_json::from_str(&shipped("dashboard.json")).unwrap();
    let variable = dashboard["templating"]["list"][1]["query"]
        .as_str()
        .unwrap();
    let clusters = variable.strip_prefix("label_values(").unwrap();
    let clusters = clusters.strip_suffix(", tollgate_cluster)").unwrap();
    let mut queries = vec![clusters.to_owned()];
    for panel in items(&dashboard["panels"]) {
        // The panels of a collapsed row would be nested, and escape this test.
        assert_eq!(items(&panel["panels"]).count(), 0, "{panel}");
        let has_queries = items(&panel["targets"]).count() > 0;
        assert_eq!(has_queries, panel["type"] != "row", "{panel}");
        queries.extend(items(&panel["targets"]).map(|target| {
            let query = target["expr"].as_str().unwrap();
            (query.replace("$cluster", "demo")).replace("$__rate_interval", "5m")
        }));
    }
    queries
}

/// Makes a change, and repeats it for as long as the cluster is unavailable.
fn change(cluster: &Cluster, line: &str) -> Value {
    cluster.done(&format!("{line} --reason test"))
}

/// A peek and a shadow limit refuse nothing, so only the three checks count.
fn refusals_are_counted_exactly(cluster: &Cluster, credential: &Value) {
    let answer_with = |reason: &str, body: Value| {
        until(reason, || {
            (ask(cluster, "/v1/check", &body.to_string())["reason"] == reason).then_some(())
        });
    };
    for peek in [false, true, false, false] {
        let body = json!({ "credential": credential, "cost": 100, "peek": peek });
        answer_with("rate_limited", body);
    }
    let (_, page) = get(&cluster.edge_address(), "/metrics").unwrap();
    let is_refusal = |line: &&str| line.starts_with("tollgate_refusals_total");
    assert_eq!(
        Vec::from_iter(page.lines().filter(is_refusal)),
        [r#"tollgate_refusals_total{plan="pro",limit="pace"} 3"#]
    );
}

#[test]
fn every_alert_has_a_runbook_and_fires_only_when_it_should() {
    if tools::is_missing("prometheus") {
        return;
    }
    let dir = root().join("cluster/monitoring");
    for arguments in [
        ["check", "config", "prometheus.yml"],
        ["test", "rules", "alerts.test.yml"],
    ] {
        must_succeed(program("promtool").args(arguments).current_dir(&dir));
    }
    let (rules, tests) = (shipped("alerts.yml"), shipped("alerts.test.yml"));
    let runbooks = fs::read_to_string(root().join("docs/operations/alerts.md")).unwrap();
    let names = |text: &str, prefix: &str| -> Vec<String> {
        let names = text.lines().filter_map(|it| it.trim().strip_prefix(prefix));
        names.map(str::to_owned).collect()
    };
    let alerts = names(&rules, "- alert: ");
    assert!(!alerts.is_empty());
    assert_eq!(alerts, names(&runbooks, "### "));
    let anchors = Vec::from_iter(alerts.iter().map(|alert| alert.to_lowercase()));
    assert_eq!(
        anchors,
        names(&rules, "runbook: docs/operations/alerts.md#")
    );
    for alert in alerts {
        let fires = format!("alertname: {alert}\n        exp_alerts:\n");
        let is_quiet = format!("alertname: {alert}, exp_alerts: []");
        assert!(tests.contains(&fires), "no test in which {alert} fires");
        assert!(tests.contains(&is_quiet), "no test without {alert}");
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "process metrics need Linux")]
fn prometheus_has_data_for_every_panel_and_every_alert() {
    if tools::is_missing("prometheus") {
        return;
    }
    let receiver = Receiver::start(|_, _| Reply::With(204, ""));
    let mut cluster = Cluster::elsewhere();
    cluster.add_to_node_files("[backup]\nto = 'backups'");
    cluster.start_nodes();
    cluster.start_edge();
    let mut prometheus = Prometheus::start(&cluster);
    fs::write(cluster.dir().join("own.toml"), CATALOG).unwrap();
    change(&cluster, "apply -f own.toml");
    let sink = "sink create billing --idempotency-key once --format cloudevents --url";
    change(&cluster, &format!("{sink} {}", receiver.url()));
    let credential = change(&cluster, "key create --license acme-pro")["credential"].take();
    refusals_are_counted_exactly(&cluster, &credential);

    let mut empty = dashboard_queries();
    empty.extend(prometheus.rules().iter().flat_map(|rule| selectors(rule)));
    empty.extend(
        ["read", "change"].map(|kind| {
            format!("tollgate_admin_request_duration_seconds_count{{kind='{kind}'}} > 0")
        }),
    );
    // A rate needs something to happen between two scrapes.
    until("data for every query", || {
        for cost in [1, 1, 100] {
            let check = json!({ "credential": credential, "cost": cost });
            ask(&cluster, "/v1/check", &check.to_string());
        }
        change(&cluster, "key create --license acme-pro");
        empty.retain(|query| prometheus.count(query) == 0);
        eprintln!("{} queries have no data: {:?}", empty.len(), empty.first());
        std::thread::sleep(Duration::from_millis(500));
        empty.is_empty().then_some(())
    });

    // These bounds are wide, but a wrong unit or a wrong field of /proc would be outside them.
    for plausible in [
        "abs(time() - process_start_time_seconds) < 86400",
        "0 < process_cpu_seconds_total < 3600",
        "1e6 < process_resident_memory_bytes < process_virtual_memory_bytes",
        "3 < process_open_fds < process_max_fds",
        "1 < process_threads < 10000",
        "0 < tollgate_disk_free_bytes <= tollgate_disk_size_bytes",
    ] {
        until(&format!("{plausible} in all four processes"), || {
            (prometheus.count(plausible) == 4).then_some(())
        });
    }

    // The most important alert relies on a metric that disappears, so it is tried on a real outage.
    let unavailable = "ALERTS{alertname='TollgateClusterUnavailable', tollgate_cluster='demo'}";
    until("no alert while there is a majority", || {
        (prometheus.count(unavailable) == 0).then_some(())
    });
    cluster.lose_node();
    cluster.lose_node();
    until("an alert without a majority", || {
        (prometheus.count(unavailable) == 1).then_some(())
    });
}
