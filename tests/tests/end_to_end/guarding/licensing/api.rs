//! The licensing fields and endpoints of the HTTP API, and `tollgate explain`.

use super::{Setup, ask, call, has, licenses, send};
use crate::process::{Exit, run, until};
use serde_json::{Value, json};

const CATALOG: &str = r#"
meter = [{ id = "tokens" }]
route = [
  { id = "chat", match = "POST /chat", scopes = ["chat"], reserve = { tokens = 400 } },
  { id = "admin", match = "POST /admin", scopes = ["admin"] },
  { id = "health", match = "GET /healthz", public = true },
]
[[plan]]
id = "pro"
scopes = ["chat"]
features = { export = true, projects = 50, sso = false }
limit = [{ name = "budget", meter = "tokens", per = "key", quota = 1000, window = "open" }]
[[plan]]
id = "staff"
scopes = ["admin"]
"#;

/// A request to the route `chat`, with further fields.
fn chat(key: &str, fields: &Value) -> Value {
    let mut body = json!({"credential": key, "method": "POST", "path": "/chat?stream=1"});
    body.as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    body
}

#[test]
fn the_api_prices_reserves_and_explains() {
    let setup = Setup::with_catalog(&format!("{CATALOG}{}", licenses(&["pro"])));
    let billed = [
        checks_and_reports(&setup),
        reservations(&setup),
        expiry(&setup),
        explain(&setup),
    ];
    for (key, usage) in billed {
        setup.await_usage(&key, &usage);
    }
}

fn checks_and_reports(setup: &Setup) -> (String, Value) {
    let (edge, key) = (setup.second_http, setup.key("pro").1);
    let check = |fields| ask(edge, "check", &chat(&key, &fields));
    let expected =
        json!({"allowed": true, "license": "pro", "plan": "pro", "route": "chat", "detail": null});
    has(
        &check(json!({"costs": {"tokens": 100}, "feature": "export"})),
        &expected,
    );
    for (fields, reason, words) in [
        (
            json!({"scopes": ["chat", "admin"]}),
            "insufficient_scope",
            "admin",
        ),
        (json!({"feature": "sso"}), "feature_not_entitled", "sso"),
        (
            json!({"costs": {"tokens": 901}}),
            "quota_exceeded",
            "budget",
        ),
        (
            json!({"path": null, "method": null}),
            "insufficient_scope",
            "routes",
        ),
    ] {
        let answer = check(fields);
        assert_eq!(answer["reason"], reason, "{answer}");
        assert!(
            answer["detail"].as_str().unwrap().contains(words),
            "{answer}"
        );
    }
    let public = ask(edge, "check", &json!({"method": "GET", "path": "/healthz"}));
    has(
        &public,
        &json!({"allowed": true, "customer": null, "route": "health"}),
    );

    for (fields, field) in [
        (json!({"costs": {"token": 1}}), "costs"),
        (json!({"costs": {"tokens": -1}}), "costs"),
        (json!({"costs": {"tokens": u64::MAX}}), "costs"),
        (json!({"costs": {"requests": 1}, "cost": 1}), "costs"),
        (json!({"attributes": {"team": 7}}), "attributes"),
        (json!({"scopes": "chat"}), "scopes"),
    ] {
        for endpoint in ["check", "reserve", "report"] {
            let (status, problem) = send(edge, endpoint, &chat(&key, &fields));
            assert_eq!(
                (status, &problem["field"]),
                (422, &json!(field)),
                "{endpoint} {fields}: {problem}"
            );
        }
    }
    let (status, problem) = send(edge, "check", &chat(&key, &json!({"method": null})));
    assert_eq!((status, &problem["field"]), (422, &json!("method")));
    let reported = ask(
        edge,
        "report",
        &json!({"credential": key, "costs": {"tokens": 50}}),
    );
    assert_eq!(reported["reason"], "ok");

    let entitlements = call(edge, "GET /v1/entitlements", &key, &[]).json();
    let features = json!({"export": true, "projects": 50, "sso": false});
    has(
        &entitlements,
        &json!({"plan": "pro", "status": "active", "expires": null, "scopes": ["chat"], "features": features, "seats": null}),
    );
    has(
        &entitlements["limits"][0],
        &json!({"name": "budget", "meter": "tokens", "limit": 1000, "remaining": 850, "overage": "reject"}),
    );
    call(edge, "GET /v1/entitlements", "", &[]).problem(401);
    (key, json!({"requests": 1, "tokens": 150}))
}

fn reservations(setup: &Setup) -> (String, Value) {
    let (edge, key) = (setup.second_http, setup.key("pro").1);
    let reserve = |fields| ask(edge, "reserve", &chat(&key, &fields));
    let first = reserve(json!({}));
    assert_eq!(first["reserved"], json!({"requests": 1, "tokens": 400}));
    let id = &first["reservation"];
    let extend = |tokens| {
        ask(
            edge,
            "extend",
            &json!({"reservation": id, "ttl_ms": 600_000, "costs": {"tokens": tokens}}),
        )
    };
    let held = json!({"requests": 1, "tokens": 700});
    has(&extend(300), &json!({"allowed": true, "reserved": held}));
    has(
        &extend(301),
        &json!({"allowed": false, "refused_by": "budget", "reserved": held}),
    );

    has(
        &reserve(json!({})),
        &json!({"reason": "quota_exceeded", "reserved": null, "reservation": null}),
    );
    let partial = reserve(json!({"partial": true}));
    assert_eq!(partial["reserved"]["tokens"], 300, "{partial}");
    ask(
        edge,
        "release",
        &json!({"reservation": partial["reservation"]}),
    );

    // A mistake leaves the reservation open.
    for (body, words) in [
        (json!({"reservation": id, "cost": 2}), "send `costs`"),
        (
            json!({"reservation": id, "costs": {"token": 2}}),
            "no meter `token`",
        ),
    ] {
        let (status, problem) = send(edge, "settle", &body);
        assert!(
            status == 422 && problem["detail"].as_str().unwrap().contains(words),
            "{problem}"
        );
    }
    let settled = ask(
        edge,
        "settle",
        &json!({"reservation": id, "costs": {"tokens": 1200}}),
    );
    assert_eq!(
        settled,
        json!({"settled": 1, "costs": {"requests": 1, "tokens": 1200}, "environment": "live"})
    );
    assert_eq!(
        send(edge, "extend", &json!({"reservation": id, "ttl_ms": 1})).0,
        404
    );
    assert_eq!(
        reserve(json!({"partial": true}))["reason"],
        "quota_exceeded"
    );
    (key, settled["costs"].clone())
}

fn expiry(setup: &Setup) -> (String, Value) {
    let (edge, key) = (setup.second_http, setup.key("pro").1);
    for (on_expiry, tokens) in [("charge", 100), ("refund", 900)] {
        let fields = json!({"ttl_ms": 50, "on_expiry": on_expiry, "costs": {"tokens": tokens}});
        assert_eq!(ask(edge, "reserve", &chat(&key, &fields))["reason"], "ok");
    }
    until("the refund", || {
        let answer = ask(
            edge,
            "check",
            &chat(&key, &json!({"costs": {"tokens": 900}})),
        );
        (answer["allowed"] == true).then_some(())
    });
    (key, json!({"requests": 2, "tokens": 1000}))
}

fn explain(setup: &Setup) -> (String, Value) {
    let key = setup.key("pro").1;
    std::fs::write(setup.dir().join("key.txt"), format!("{key}\n")).unwrap();
    let explain = |more: &[&str]| {
        let said = run(
            setup.dir(),
            &[&["explain", "--method", "post"], more].concat(),
            &[],
        );
        assert!(!said.to_string().contains(&key), "{said}");
        said
    };
    let with_key = |more: &[&str]| explain(&[&["--credential-file", "key.txt"], more].concat());
    let allowed = with_key(&["--path", "/chat"]).out();
    println!("{allowed}");
    for word in ["chat", "pro", "tokens", "budget", "is allowed"] {
        assert!(allowed.contains(word), "{word}: {allowed}");
    }
    let url = format!("http://{}/", setup.second_http);
    let refused =
        with_key(&["--path", "/admin", "--edge", &url, "--output", "json"]).json(Exit::Ok);
    has(
        &refused,
        &json!({"reason": "insufficient_scope", "route": "admin"}),
    );
    assert!(
        refused["explain"].to_string().contains("scope admin"),
        "{refused}"
    );

    with_key(&["--path", "/chat", "--cost", "token=1"]).fails(Exit::Usage, &["no meter `token`"]);
    with_key(&["--edge", &setup.front.to_string()]).fails(Exit::Unavailable, &["did not answer"]);
    // The upstream repeats the request, with the key, in its answer.
    with_key(&["--edge", &setup.upstream.address.to_string()])
        .fails(Exit::Failed, &["http.listen"]);
    explain(&["--credential-file", &key]).fails(Exit::Usage, &["must name a file"]);

    let answer = ask(
        setup.second_http,
        "check",
        &chat(&key, &json!({"explain": true})),
    );
    assert!(answer["explain"].to_string().contains("budget"), "{answer}");
    (key, json!({"requests": 1, "tokens": 400}))
}
