//! The portal's API. Requests go to the three nodes in turn, as they would behind a load balancer.

use super::{CATALOG, Desk, await_reason, column, send, text};
use crate::guarding::client::Response;
use crate::tools::root;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fs, thread};

/// A browser with the token of a link or a session.
struct Browser {
    nodes: Vec<SocketAddr>,
    requests: AtomicUsize,
    token: String,
}

impl Browser {
    fn with_token(desk: &Desk, token: &str) -> Self {
        Self {
            nodes: desk.portals.addresses().to_vec(),
            requests: AtomicUsize::new(1),
            token: token.to_owned(),
        }
    }

    fn with_link(desk: &Desk, request: &Value) -> Self {
        let link = desk.admin(201, "POST /portal-sessions", request);
        Self::with_token(
            desk,
            text(&link["url"])
                .strip_prefix("https://portal.example.com/portal#link=")
                .unwrap(),
        )
    }

    fn signed_in(desk: &Desk, request: &Value) -> Self {
        Self::with_token(
            desk,
            text(&Self::with_link(desk, request).ask("POST /open").json()["token"]),
        )
    }

    fn ask(&self, start: &str) -> Response {
        self.ask_with(
            start,
            &[],
            &if start.starts_with("GET") {
                Value::Null
            } else {
                json!({})
            },
        )
    }

    fn ask_with(&self, start: &str, headers: &[&str], body: &Value) -> Response {
        let node = self.nodes[self.requests.fetch_add(1, Ordering::Relaxed) % self.nodes.len()];
        send(
            node,
            &self.token,
            &start.replacen(' ', " /portal/v1", 1),
            headers,
            body,
        )
    }

    /// Sends a request six times at once, and returns the responses in the order of their statuses.
    fn race(&self, start: &str) -> [Response; 6] {
        let mut responses = thread::scope(|scope| {
            [(); 6]
                .map(|()| scope.spawn(|| self.ask(start)))
                .map(|it| it.join().unwrap())
        });
        responses.sort_by_key(|response| response.status);
        responses
    }
}

/// Every route that needs a session. They are read from the source, so that a new one is tested too.
fn routes() -> Vec<String> {
    let source = fs::read_to_string(root().join("crates/node/src/admin/portal/mod.rs")).unwrap();
    let routes = source.split("\"/portal/v1").skip(1).map(|rest| {
        let (path, rest) = rest.split_once("\",").unwrap();
        format!(
            "{} {path}",
            rest.split_once('(').unwrap().0.trim().to_uppercase()
        )
    });
    let mut routes = Vec::from_iter(routes.filter(|it| it != "GET /brand" && it != "POST /open"));
    routes.sort_by_key(|route| route == "POST /close");
    assert!(routes.len() >= 10, "{routes:?}");
    routes
}

fn with_ids(route: &str, license: &str, key: &str) -> String {
    route
        .replace("licenses/{id}", &format!("licenses/{license}"))
        .replace("{id}", key)
}

#[test]
fn no_route_shows_or_changes_another_customer() {
    let desk = Desk::start();
    let (own, foreign) = (text(&desk.acme["key"]), text(&desk.globex["key"]));
    for key in [&desk.acme, &desk.globex] {
        desk.spend(key, 5);
        await_reason(
            desk.cluster.edge_address(),
            key,
            ("/none", 1),
            "insufficient_scope",
        );
    }
    desk.admin(
        200,
        &format!("PATCH /keys/{own}"),
        &json!({ "metadata": { "note": "internal" } }),
    );
    desk.cluster.done(
        "statement adjust --license acme-main --period current --meter requests --units 1 \
         --reason internal",
    );
    desk.cluster
        .done("statement close --license acme-main --period current --reason internal");
    let acme = json!({ "customer": "acme" });
    let (browser, before) = (
        Browser::signed_in(&desk, &acme),
        desk.get("/keys?customer=globex"),
    );
    let narrow = Browser::signed_in(
        &desk,
        &json!({ "customer": "acme", "allow": ["statements"] }),
    );
    let forged = format!("{}x", &browser.token[..browser.token.len() - 1]);
    let unopened = Browser::with_link(&desk, &acme).token;
    let strangers = [
        "",
        &forged,
        &unopened,
        text(&desk.token["credential"]),
        text(&desk.acme["credential"]),
    ];

    send(
        desk.cluster.admin_address(1),
        &browser.token,
        "GET /admin/v1/me",
        &[],
        &Value::Null,
    )
    .problem(401);
    for path in [
        "/admin/v1/me",
        "/portal/../admin/v1/me",
        "/metrics",
        "/console",
        "/portal/main.js",
    ] {
        send(
            browser.nodes[0],
            text(&desk.token["credential"]),
            &format!("GET {path}"),
            &[],
            &Value::Null,
        )
        .problem(404);
    }
    for body in [
        json!({ "license": "globex-main" }),
        json!({ "environment": "test" }),
        json!({ "name": "a\nb" }),
        json!({ "name": "x".repeat(256) }),
    ] {
        browser
            .ask_with("POST /licenses/acme-main/keys", &[], &body)
            .problem(400);
    }
    let continued =
        browser.ask("GET /licenses/acme-main/statements?after=globex-main/99999999999999");
    assert_eq!(continued.json()["statements"], json!([]));

    for route in routes() {
        let start = with_ids(&route, "acme-main", own);
        if route.contains('{') {
            let missing = browser.ask(&with_ids(&route, "none", "none")).problem(404);
            assert_eq!(
                browser
                    .ask(&with_ids(&route, "globex-main", foreign))
                    .problem(404),
                missing
            );
            assert_eq!(
                narrow.ask(&start).status,
                if route.ends_with("statements") {
                    200
                } else {
                    403
                }
            );
        }
        for token in strangers {
            Browser::with_token(&desk, token).ask(&start).problem(401);
        }
        for header in [
            "sec-fetch-site: cross-site",
            "sec-fetch-site: same-site",
            "origin: https://other.example",
        ] {
            browser
                .ask_with(&start, &[header], &Value::Null)
                .problem(403);
        }
        let answer = browser.ask(&format!(
            "{start}?customer=globex&license=globex-main&key={foreign}"
        ));
        assert!(
            answer.status < 300 && answer.header("cache-control") == Some("no-store"),
            "{route}: {answer:?}"
        );
        for hidden in ["globex", foreign, "internal"] {
            assert!(!answer.body.contains(hidden), "{route}: {answer:?}");
        }
    }
    // The last route has closed the session.
    browser.ask("GET /me").problem(401);
    assert_eq!(desk.get("/keys?customer=globex"), before);
}

#[test]
fn a_customer_undoes_no_suspension_and_gets_no_endless_links() {
    let desk = Desk::start();
    let (acme, key) = (json!({ "customer": "acme" }), text(&desk.acme["key"]));
    let (browser, create) = (
        Browser::signed_in(&desk, &acme),
        "POST /licenses/acme-main/keys",
    );
    desk.admin(200, &format!("POST /keys/{key}/suspend"), &json!({}));
    browser.ask(create).problem(403);
    browser
        .ask(&format!("POST /keys/{key}/revoke"))
        .problem(403);
    desk.admin(200, &format!("POST /keys/{key}/revoke"), &json!({}));
    assert_eq!(browser.ask(create).status, 201);
    desk.admin(
        200,
        "PATCH /licenses/acme-main",
        &json!({ "status": "cancelled" }),
    );
    browser.ask(create).problem(403);

    let (node, token) = (
        desk.cluster.admin_address(1),
        text(&desk.token["credential"]),
    );
    assert!(
        (0..500)
            .any(|_| send(node, token, "POST /admin/v1/portal-sessions", &[], &acme).status == 429)
    );
    Browser::signed_in(&desk, &json!({ "customer": "globex" }));
}

#[test]
fn a_link_works_once_and_the_number_of_keys_holds_across_nodes() {
    let mut desk = Desk::start();
    for url in [
        "https://other.example/",
        "https://app.example.com.other.example/",
        "https://app.example.com@other.example/",
        "https://app.example.com:443@other.example/",
        "https://other.example\\@app.example.com/",
        "https://app.example.com:8443/",
        "http://app.example.com/",
        "http://localhost/",
        "//app.example.com",
        "javascript:alert(1)",
        "",
    ] {
        desk.admin(
            400,
            "POST /portal-sessions",
            &json!({ "customer": "acme", "return_url": url }),
        );
    }
    desk.admin(
        400,
        "POST /portal-sessions",
        &json!({ "customer": "acme", "allow": ["plans"] }),
    );
    desk.admin(
        404,
        "POST /portal-sessions",
        &json!({ "customer": "nobody" }),
    );

    let request = json!({ "customer": "acme", "return_url": "https://App.example.com:443/account?tab=api#top" });
    let link = Browser::with_link(&desk, &request);
    Browser::with_token(&desk, &format!("{}0", link.token))
        .ask("POST /open")
        .problem(401);
    link.ask_with("POST /open", &["sec-fetch-site: cross-site"], &Value::Null)
        .problem(403);
    let opened = link.race("POST /open");
    assert_eq!(
        opened.each_ref().map(|it| it.status),
        [200, 401, 401, 401, 401, 401]
    );
    let browser = Browser::with_token(&desk, text(&opened[0].json()["token"]));
    assert_eq!(
        browser.ask("GET /me").json()["return_url"],
        request["return_url"]
    );

    let created = browser.race("POST /licenses/acme-main/keys");
    assert_eq!(
        created.each_ref().map(|it| it.status),
        [201, 201, 403, 403, 403, 403]
    );
    let key = created[0].json();
    desk.spend(&key, 1);
    assert_eq!(
        browser
            .ask(&format!("POST /keys/{}/revoke", text(&key["key"])))
            .status,
        200
    );
    assert_eq!(browser.ask("POST /licenses/acme-main/keys").status, 201);

    let late = Browser::with_link(&desk, &request);
    desk.cluster.stop_edge();
    let logs = desk.cluster.logs();
    desk.cluster.stop_nodes_together();
    desk.cluster.clocks_ahead = 600;
    desk.cluster.start_nodes();
    for browser in [&late, &link, &browser] {
        browser.ask("POST /open").problem(401);
    }
    assert_eq!(
        browser.ask("GET /keys").json()["keys"]
            .as_array()
            .unwrap()
            .len(),
        3
    );
    let audit = desk.get("/audit");
    let own = audit["entries"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|it| it["principal"] == "customer:acme");
    assert_eq!(
        column(&own.cloned().collect(), "action"),
        json!(["create", "create", "revoke", "create"])
    );
    for secret in [&link.token, &browser.token, text(&key["credential"])] {
        assert!(!format!("{audit}{logs}").contains(secret));
    }

    desk.cluster.done(&format!(
        "token revoke {} --reason leaked",
        text(&desk.token["id"])
    ));
    browser.ask("GET /me").problem(401);
}

#[test]
fn replacing_a_key_gives_no_new_quota_and_one_call_ends_a_customers_sessions() {
    let desk = Desk::start();
    let per_key = CATALOG.replace(
        r#"name = "calls", quota = 100,"#,
        r#"name = "each", per = "key", quota = 100,"#,
    );
    fs::write(desk.cluster.dir().join("own.toml"), per_key).unwrap();
    desk.cluster.done("apply -f own.toml --reason test");
    let [acme, globex] = ["acme", "globex"].map(|customer| json!({ "customer": customer }));
    let (browser, edge) = (
        Browser::signed_in(&desk, &acme),
        desk.cluster.edge_address(),
    );
    await_reason(edge, &desk.acme, ("/orders/1", 100), "ok");
    assert_eq!(
        browser
            .ask(&format!("POST /keys/{}/revoke", text(&desk.acme["key"])))
            .status,
        200
    );
    let new = browser.ask("POST /licenses/acme-main/keys").json();
    await_reason(edge, &new, ("/orders/1", 101), "quota_exceeded");
    let check = json!({ "method": "GET", "path": "/orders/1" });
    let reason = |key: &Value| {
        send(
            edge,
            text(&key["credential"]),
            "POST /v1/check",
            &[],
            &check,
        )
        .json()["reason"]
            .take()
    };
    assert_eq!(reason(&new), "quota_exceeded");
    assert!(text(&reason(&desk.acme)).starts_with("credential_"));

    let (unused, other) = (
        Browser::with_link(&desk, &acme),
        Browser::signed_in(&desk, &globex),
    );
    assert_eq!(
        desk.admin(200, "POST /portal-sessions/revoke", &acme)["changed"],
        2
    );
    browser.ask("POST /licenses/acme-main/keys").problem(401);
    unused.ask("POST /open").problem(401);
    assert_eq!(other.ask("POST /licenses/globex-main/keys").status, 201);
}
