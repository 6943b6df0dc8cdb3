//! The decision log of an edge.

use super::{CATALOG, Desk, await_reason, column, send, text};
use crate::guarding::setup::{address, greeting, start_dev};
use crate::process::{Exit, get, run, until};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

/// The complete lines of a log.
fn lines(file: &Path) -> Vec<Value> {
    let written = fs::read_to_string(file).unwrap_or_default();
    let complete = written
        .split_inclusive('\n')
        .filter(|line| line.ends_with('\n'));
    complete
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

#[test]
fn a_line_says_who_asked_what_was_decided_and_what_was_settled() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("catalog.toml"), CATALOG).unwrap();
    fs::write(
        dir.path().join("edge.toml"),
        "[decision_log]\nto = 'decisions'\nallowed = 1",
    )
    .unwrap();
    let (dev, printed) = start_dev(
        dir.path(),
        &[
            "--catalog=catalog.toml",
            "--config=edge.toml",
            "--output=json",
        ],
    );
    let greeting = greeting(&printed);
    let (proxy, api) = (address(&greeting["proxy"]), address(&greeting["http"]));
    let key = text(&greeting["key"]["credential"]);
    let ask = |to, span: u8, start: &str, body: Value| {
        send(
            to,
            key,
            start,
            &[&format!("traceparent: 00-{TRACE}-{span:016}-01")],
            &body,
        )
    };
    await_reason(api, &greeting["key"], ("/orders/1", 1), "ok");

    ask(
        proxy,
        1,
        &format!("GET /orders/{key}?key={key}"),
        Value::Null,
    );
    let file = ask(proxy, 2, "GET /file", Value::Null);
    ask(
        proxy,
        3,
        "POST /v1/chat/completions",
        json!({ "model": "other", "messages": [] }),
    )
    .problem(403);
    ask(
        api,
        4,
        "POST /v1/check",
        json!({ "method": "GET", "path": "/orders/1", "cost": 101, "user": key }),
    );
    ask(
        api,
        5,
        "POST /v1/check",
        json!({ "credential": "a-wrong-secret" }),
    );
    let reserve = |span| {
        ask(
            api,
            span,
            "POST /v1/reserve",
            json!({ "method": "GET", "path": "/file" }),
        )
        .json()
    };
    ask(
        api,
        0,
        "POST /v1/settle",
        json!({ "reservation": reserve(6)["reservation"], "costs": { "tokens": 12 } }),
    );
    let trace = format!("traceparent: 00-{TRACE}-{:016}-01", 9);
    send(
        proxy,
        key,
        "QUERY /orders/1",
        &[&trace, "x-api-key: another"],
        &Value::Null,
    )
    .problem(400);
    ask(proxy, 10, "POST /v1/chat/completions", json!([])).problem(400);
    let unauthenticated = json!({ "credential": "a-wrong-secret", "user": key });
    ask(api, 11, "POST /v1/check", unauthenticated);
    // The shutdown ends this one.
    reserve(7);
    ask(api, 8, "POST /v1/check", json!({ "peek": true }));
    dev.stop();

    let mut lines = lines(&dir.path().join("decisions"));
    for secret in [&key[20..], "a-wrong-secret"] {
        assert!(!json!(lines).to_string().contains(secret));
    }
    lines.retain(|line| line["trace_id"] == TRACE);
    lines.sort_by_key(|line| line["span_id"].to_string());
    text(&lines[0]["time"].take())
        .parse::<jiff::Timestamp>()
        .unwrap();
    let expected = json!({
        "time": null, "trace_id": TRACE, "span_id": "0000000000000001", "client.address": "127.0.0.1",
        "http.request.method": "GET", "http.route": "/orders/{id}", "tollgate.route": "orders",
        "tollgate.customer": "acme", "tollgate.license": "acme-main", "tollgate.plan": "small",
        "tollgate.key": key[8..20], "tollgate.environment": "live",
        "tollgate.verdict": "allow", "tollgate.reason": "ok", "tollgate.settled": { "requests": 1 },
    });
    assert_eq!(lines[0], expected);
    let fields = [
        "license",
        "reason",
        "limit",
        "held/tokens",
        "settled/tokens",
    ];
    let rest = lines[1..]
        .iter()
        .map(|line| json!(fields.map(|it| line.pointer(&format!("/tollgate.{it}")))));
    let expected = json!([
        ["acme-main", "ok", null, 5000, file.body.len()],
        ["acme-main", "model_not_allowed", null, null, null],
        ["acme-main", "quota_exceeded", "calls", null, null],
        [null, "credential_invalid", null, null, null],
        ["acme-main", "ok", null, 5000, 12],
        ["acme-main", "ok", null, 5000, 5000],
        [null, "bad_request", null, null, null],
        ["acme-main", "malformed_body", null, null, null],
        [null, "credential_invalid", null, null, null],
    ]);
    assert_eq!(lines[7]["http.request.method"], "QUERY");
    assert_eq!(Value::from_iter(rest), expected);
}

#[test]
fn the_log_is_sampled_and_rotated_and_a_full_disk_costs_only_lines() {
    let Desk {
        mut cluster,
        globex: key,
        portals: _held,
        ..
    } = Desk::start();
    let (dir, edge) = (cluster.dir(), cluster.edge_address());
    let config = fs::read_to_string(dir.join("edge.toml")).unwrap();
    let configure = |settings: &str| {
        fs::write(
            dir.join("edge.toml"),
            format!("{config}\n[decision_log]\n{settings}"),
        )
        .unwrap();
    };
    cluster.stop_edge();
    for (settings, named) in [
        ("to = '-'\nallowed = 5", "decision_log.allowed"),
        ("to = 'none/log'", "decision_log.to"),
    ] {
        configure(settings);
        run(&dir, &["edge", "--config", "edge.toml"], &[]).fails(Exit::Usage, &[named]);
    }

    configure("to = 'decisions'\nallowed = 0.1");
    cluster.start_edge();
    let log = dir.join("decisions");
    let refuse = || await_reason(edge, &key, ("/none", 1), "insufficient_scope");
    let until_refused = || {
        until("the refusal's line", || {
            Some(lines(&log)).filter(|it| {
                it.iter()
                    .any(|line| line["tollgate.reason"] == "insufficient_scope")
            })
        })
    };
    (0..100).for_each(|_| await_reason(edge, &key, ("/orders/1", 1), "ok"));
    refuse();
    let sampled = until_refused()
        .iter()
        .filter(|line| line["tollgate.reason"] == "ok")
        .count();
    assert!((9..=11).contains(&sampled), "{sampled}");
    fs::rename(&log, dir.join("decisions.1")).unwrap();
    cluster.signal_edge(Signal::HUP);
    refuse();
    assert_eq!(
        column(&until_refused().into(), "tollgate.customer"),
        json!(["globex"])
    );

    fs::remove_file(&log).unwrap();
    std::os::unix::fs::symlink("/dev/full", &log).unwrap();
    (0..5).for_each(|_| refuse());
    until("the count of dropped lines", || {
        get(&edge, "/metrics")?
            .1
            .find("\ntollgate_decision_log_dropped_total 5\n")
    });
    cluster.stop_edge();

    configure("to = '-'");
    cluster.start_edge();
    refuse();
    until("a line on standard output", || {
        cluster
            .edge_log()
            .find(r#""tollgate.reason":"insufficient_scope""#)
    });
}
