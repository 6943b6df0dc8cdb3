//! Routes that are metered by tokens, through the proxy and the tower layer.

use super::{Connection, Response, Setup, bearer, is_refused, licenses};
use crate::process::{DEADLINE, get, run, until};
use serde_json::json;
use std::net::SocketAddr;

const CATALOG: &str = r#"
meter = [{ id = "tokens" }, { id = "spend" }]
route = [{ id = "chat", match = "POST /llm/chat/completions", llm = "openai", charge_on = "success" }, { id = "live", match = "* /socket", llm = "openai" }]
model = [
  { id = "small", aliases = ["small-1"], context = 8000, max_output = 5000, cost.tokens = { input = 1, output = 1 }, cost.spend = { input = 0.25, output = 2 } },
  { id = "large", feature = "large", context = 8000, max_output = 5000, cost.spend = { input = 1, output = 1 } },
]
plan = [
  { id = "budget", limit = [{ name = "budget", meter = "tokens", quota = 200_000, window = "open" }] },
  { id = "prepaid", limit = [{ name = "money", meter = "spend", quota = 1000, window = "open" }] },
  { id = "per-user", limit = [{ name = "each", meter = "tokens", per = "user", quota = 6000, window = "open" }] },
  { id = "rate", features = { large = true }, limit = [{ name = "pace", meter = "tokens", rate = "600000/min", burst = 4000 }] },
]
"#;

const CHAT: &str = r#"{"model":"small-1","stream":true}"#;
/// What is held for the input of [`CHAT`].
const PROMPT: u64 = CHAT.len() as u64 + 256;

fn start(proxy: &str) -> Setup {
    let catalog = CATALOG.to_owned() + &licenses(&["budget", "prepaid", "per-user", "rate"]);
    let mut setup = Setup::with_catalog(&catalog).patient();
    std::fs::write(setup.dir().join("secret"), "sk-of-the-seller\r\n").unwrap();
    setup.start_edge("user_header = \"x-user\"", proxy);
    setup
}

fn send(front: SocketAddr, key: &str, body: &str, header: &str) -> Connection {
    let (mut connection, length) = (
        Connection::open(front),
        format!("content-length: {}", body.len()),
    );
    connection
        .send(
            "POST /llm/chat/completions",
            &[&bearer(key), &length, header],
        )
        .write(body);
    connection
}

fn chat(front: SocketAddr, key: &str, body: &str) -> Response {
    send(front, key, body, "x-user: a").response()
}

/// Begins a call, and reads its first chunk.
fn begin(front: SocketAddr, key: &str) -> Connection {
    let mut connection = send(front, key, CHAT, "x-user: a");
    assert_eq!(connection.head().status, 200);
    assert!(connection.chunk().unwrap().contains("Twelve"));
    connection
}

#[test]
fn parallel_calls_stay_within_the_budget_and_shortened_ones_use_the_rest() {
    let setup = start("");
    let ((id, key), fronts) = (setup.key("budget"), [setup.proxy, setup.second_proxy]);
    let paused = setup.upstream.model.pause();
    let mut calls: Vec<_> = (0..200)
        .map(|at| send(fronts[at % 2], &key, CHAT, "x-user: a"))
        .collect();
    calls.retain_mut(|call| call.head().status == 200);
    drop(paused);
    let served = calls.len() as u64;
    assert!(
        (1..=200_000 / (PROMPT + 5000)).contains(&served),
        "{served}"
    );
    for mut call in calls {
        while call.chunk().is_some() {}
    }
    setup.await_usage(
        &key,
        &json!({"requests": served, "tokens": served * 5010, "spend": served * 10_003}),
    );

    setup.apply(&CATALOG.replace("charge_on", "when_short = \"shorten\", charge_on"));
    let spent = until("a budget that covers no prompt", || {
        while chat(setup.proxy, &key, CHAT).status == 200 {}
        setup.usage_by_key()[&id]["tokens"]
            .as_u64()
            .filter(|spent| spent + PROMPT >= 200_000)
    });
    assert!(spent <= 200_000, "{spent}");
    let refused = chat(setup.proxy, &key, CHAT);
    assert_eq!(refused.problem(429)["error"]["code"], "insufficient_quota");
    assert_eq!(refused.header("x-should-retry"), Some("false"));
}

#[test]
fn a_hang_up_costs_the_usage_that_arrives_in_time_or_an_estimate() {
    let setup = start("hang_up_wait = \"100ms\"");
    let (_edge, patient) =
        setup.start_layer_with(|layer| layer.with_hang_up_wait(DEADLINE).unwrap());
    let [estimated, exact] = [(); 2].map(|()| setup.key("budget").1);
    let paused = setup.upstream.model.pause();
    drop(begin(patient, &exact));
    drop(begin(setup.proxy, &estimated));
    // The request has 33 bytes, and the answer has 12 so far.
    setup.await_usage(
        &estimated,
        &json!({"requests": 1, "tokens": 9 + 3, "spend": 9}),
    );
    drop(paused);
    setup.await_usage(
        &exact,
        &json!({"requests": 1, "tokens": 5010, "spend": 10_003}),
    );
    let metrics = get(&setup.http, "/metrics").unwrap().1;
    for series in [
        r#"tollgate_llm_calls_total{model="small",basis="estimated"} 1"#,
        r#"tollgate_llm_tokens_total{model="small",kind="output"} 3"#,
    ] {
        assert!(metrics.contains(series), "{metrics}");
    }
}

#[test]
fn a_hang_up_on_a_call_with_an_image_costs_what_the_answer_reports() {
    let setup = start("hang_up_wait = \"0s\"");
    let (key, paused) = (setup.key("budget").1, setup.upstream.model.pause());
    let image = json!({"type": "image_url", "image_url": {"url": "https://example.com/a.png"}});
    let body = json!({"model": "small", "stream": true, "max_tokens": 40, "messages": [{"content": [image]}]});
    let mut call = send(setup.proxy, &key, &body.to_string(), "x-user: a");
    assert!(call.head().status == 200 && call.chunk().is_some());
    drop(call);
    // This call of the same proxy is settled after its own hang-up, which came later.
    let text = setup.key("budget").1;
    drop(begin(setup.proxy, &text));
    setup.await_usage(&text, &json!({"requests": 1, "tokens": 9 + 3, "spend": 9}));
    drop(paused);
    setup.await_usage(&key, &json!({"requests": 1, "tokens": 50, "spend": 83}));
}

#[test]
fn a_budget_that_running_calls_hold_is_not_called_spent() {
    let setup = start("");
    let (key, _paused) = (setup.key("budget").1, setup.upstream.model.pause());
    let large = r#"{"model":"small","stream":true,"n":30}"#;
    let mut running = send(setup.proxy, &key, large, "x-user: a");
    assert_eq!(running.head().status, 200);
    for front in [setup.proxy, setup.second_proxy] {
        let refused = chat(front, &key, large);
        let problem = refused.problem(429);
        assert_eq!(problem["error"]["code"], "rate_limit_exceeded", "{problem}");
        assert_eq!(refused.header("x-should-retry"), None);
        let detail = problem["detail"].as_str().unwrap();
        assert!(
            detail.contains("has about 49706 left") || detail.contains("has less than that left"),
            "{detail}"
        );
    }
}

#[test]
fn a_stream_that_the_upstream_cuts_costs_an_estimate() {
    let setup = start("");
    let (key, paused) = (setup.key("budget").1, setup.upstream.model.pause());
    let mut call = send(
        setup.proxy,
        &key,
        r#"{"model":"small","cut":true}"#,
        "x-user: a",
    );
    assert!(call.head().status == 200 && call.chunk().is_some());
    drop(paused);
    setup.await_usage(&key, &json!({"requests": 1, "tokens": 6 + 3, "spend": 8}));
}

#[test]
fn a_changed_cost_is_audited_and_exported_and_spares_running_requests() {
    let setup = start("");
    let [before, after] = [(); 2].map(|()| setup.key("budget").1);
    let large = r#"{"model":"large"}"#;
    is_refused(
        &chat(setup.proxy, &before, large),
        403,
        "feature_not_entitled",
        "large",
    );
    let paused = setup.upstream.model.pause();
    let mut running = begin(setup.proxy, &before);
    setup.apply(
        &CATALOG
            .replace("output = 2", "output = 0.000125")
            .replace("feature = \"large\"", "remove = true"),
    );
    until("the change", || {
        (chat(setup.proxy, &before, large).json()["reason"] == "model_not_allowed").then_some(())
    });
    drop(paused);
    while running.chunk().is_some() {}
    let body = chat(setup.proxy, &after, CHAT).body;
    assert!(
        body.contains("finish_reason") && !body.contains("usage"),
        "{body}"
    );
    setup.await_usage(
        &before,
        &json!({"requests": 1, "tokens": 5010, "spend": 10_003}),
    );
    setup.await_usage(&after, &json!({"requests": 1, "tokens": 5010, "spend": 4}));

    assert!(
        run(setup.dir(), &["audit", "list", "--output", "json"], &[])
            .out()
            .contains("0.000125")
    );
    let exported = run(setup.dir(), &["export"], &[]).out();
    assert!(
        exported.contains("0.000125") && exported.contains("llm = \"openai\""),
        "{exported}"
    );
    setup.apply(&exported);
    assert_eq!(run(setup.dir(), &["export"], &[]).out(), exported);
}

#[test]
fn credits_limits_per_user_and_rates_count_tokens() {
    let setup = start("");
    let [prepaid, per_user, rate] =
        ["prepaid", "per-user", "rate"].map(|license| setup.key(license).1);
    is_refused(
        &chat(setup.proxy, &prepaid, CHAT),
        429,
        "quota_exceeded",
        "money",
    );
    setup.admin(&[
        "credit",
        "add",
        "--license",
        "prepaid",
        "--meter",
        "spend",
        "--units",
        "15000",
        "--reason",
        "a test",
    ]);
    until("the credit", || {
        (chat(setup.proxy, &prepaid, CHAT).status == 200).then_some(())
    });
    is_refused(
        &chat(setup.proxy, &prepaid, CHAT),
        429,
        "quota_exceeded",
        "money",
    );

    let statuses = ["a", "a", "b"].map(|user| {
        send(setup.proxy, &per_user, CHAT, &format!("x-user: {user}"))
            .response()
            .status
    });
    assert_eq!(statuses, [200, 429, 200]);

    let above_burst = chat(setup.proxy, &rate, CHAT);
    assert_eq!(
        (above_burst.status, above_burst.header("x-should-retry")),
        (429, Some("false"))
    );
    let shorter = r#"{"model":"small","stream":true,"max_tokens":3000}"#;
    until("a full bucket", || {
        (chat(setup.proxy, &rate, shorter).status == 200).then_some(())
    });
    setup.await_usage(
        &rate,
        &json!({"requests": 1, "tokens": 3010, "spend": 6003}),
    );
}

#[test]
fn bad_requests_cost_nothing_and_the_upstreams_secret_is_in_no_answer() {
    let setup = start("upstream_secret = { header = \"authorization\", file = \"secret\" }");
    let key = setup.key("budget").1;
    let quoted = chat(setup.proxy, &key, r#"{"model":"small","fail":"400"}"#);
    assert!(
        quoted
            .body
            .contains(r#""authorization": "Bearer redacted********""#),
        "{quoted:?}"
    );
    chat(setup.proxy, &key, r#"{"model":"small","fail":"401"}"#).problem(502);
    assert!(
        !setup
            .edge
            .as_ref()
            .unwrap()
            .said()
            .contains("of-the-seller")
    );

    let mut too_long = Connection::open(setup.proxy);
    too_long.send(
        "POST /llm/chat/completions",
        &[&bearer(&key), "content-length: 67108865"],
    );
    let (mut socket, length) = (
        Connection::open(setup.proxy),
        format!("content-length: {}", CHAT.len()),
    );
    socket
        .send(
            "GET /socket",
            &[
                &bearer(&key),
                "connection: upgrade",
                "upgrade: websocket",
                &length,
            ],
        )
        .write(CHAT);
    assert!(socket.head().status == 400 && setup.upstream.requests() == 0);
    for (response, status) in [
        (chat(setup.proxy, &key, "{"), 400),
        (chat(setup.proxy, "wrong", CHAT), 401),
        (too_long.response(), 413),
        (
            send(setup.proxy, &key, CHAT, "content-encoding: gzip").response(),
            415,
        ),
    ] {
        let problem = response.problem(status);
        assert_eq!(problem["error"]["message"], problem["detail"]);
        assert_eq!(response.header("x-should-retry"), Some("false"));
    }
    // A gateway cannot tell what the request costs.
    let described = [
        "x-forwarded-method: POST",
        "x-forwarded-uri: /llm/chat/completions",
    ];
    is_refused(
        &super::call(setup.http, "GET /v1/auth", &key, &described),
        403,
        "feature_not_entitled",
        "metered by tokens",
    );
    assert_eq!(chat(setup.proxy, &key, CHAT).status, 200);
    setup.await_usage(
        &key,
        &json!({"requests": 1, "tokens": 5010, "spend": 10_003}),
    );
}
