//! The places of a credential, what the API gets of it, and CORS, in every adapter.

use super::{CATALOG, Setup, through_each};
use crate::guarding::client::{Connection, bearer, request};
use crate::process::post;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use std::net::SocketAddr;
use tollgate_gateway::HeaderRules;

const SOURCES: [&str; 6] = [
    "query:api_key",
    "cookie:api_key",
    "basic",
    "scheme:Token",
    "authorization",
    "websocket-protocol",
];
const ROUTES: &str = "route = [{ id = 'hook', match = '* /hook', public = true }, { id = 'all', match = '* /{*rest}' }]";
const ORIGIN: &str = "https://app.example.com";
const METADATA: &str = "https://api.example/.well-known/oauth-protected-resource";

fn start(http: &str) -> (Setup, String) {
    let mut setup = Setup::with_catalog(&format!("{CATALOG}{ROUTES}")).patient();
    setup.start_edge(&format!("credential_sources = {SOURCES:?}\n{http}"), "");
    let key = setup.key("large").1;
    (setup, key)
}

/// Runs `test` for the layer with `rules`, for the proxy and for the gateways.
fn in_every_adapter(setup: &Setup, rules: HeaderRules, test: impl Fn(&str, SocketAddr)) {
    test(
        "layer",
        setup
            .start_layer(rules.credential_sources(&SOURCES).unwrap())
            .1,
    );
    through_each(
        setup,
        &[("X-API-Key]", "X-API-Key, Cookie, Sec-WebSocket-Protocol]")],
        test,
    );
}

#[test]
fn a_key_is_found_in_every_place_and_only_the_key_is_removed() {
    let (setup, key) = start("");
    let basic = |pair: String| format!("Basic {}", STANDARD.encode(pair));
    in_every_adapter(&setup, HeaderRules::default(), |name, front| {
        let arrived = |target: &str, headers: &[&str]| {
            let response = request(front, &format!("GET {target}"), headers);
            assert_eq!(response.status, 200, "{name}: {headers:?} {response:?}");
            response.json()
        };
        for (header, sent, left) in [
            ("authorization", basic(format!("{key}:")), None),
            (
                "authorization",
                basic(format!("{}:{key}", "u".repeat(99))),
                None,
            ),
            ("authorization", format!("token {key}"), None),
            ("authorization", key.clone(), None),
            ("cookie", format!("api_key={key}"), None),
            (
                "cookie",
                format!("a=1; api_key={key}; b={{http.request.host}}"),
                Some("a=1; b={http.request.host}"),
            ),
            (
                "sec-websocket-protocol",
                format!("chat, bearer, {key}"),
                Some("chat, bearer"),
            ),
        ] {
            for path in ["/orders", "/hook"] {
                let arrived = arrived(path, &[&format!("{header}: {sent}")]);
                assert_eq!(arrived["headers"][header].as_str(), left, "{name}: {sent}");
            }
        }
        for (sent, left) in [
            (
                format!("/a%20b%2Fc?z=%2f+&api_key={key}&a"),
                "/a%20b%2Fc?z=%2f+&a",
            ),
            (format!("/?api%5Fkey={key}"), "/"),
        ] {
            let left = match name {
                "traefik" => &sent,
                // Caddy writes the rest of the query anew, and finds the key only by its plain name.
                "caddy" if sent.contains("api_key") => "/a%20b%2Fc?a=&z=%2F+",
                "caddy" => continue,
                _ => left,
            };
            assert_eq!(
                arrived(&sent, &[])["request"],
                format!("GET {left}"),
                "{name}"
            );
        }
        request(front, "GET /?api_key=other", &[&bearer(&key)]).problem(400);

        // A client cannot speak for the edge.
        let own = [
            "authorization: Digest a=b, c=d",
            "cookie: a=1",
            "tollgate-target: /b",
            "tollgate-changed: cookie",
        ];
        let found = arrived("/a", &[&own[..], &[&format!("x-api-key: {key}")]].concat());
        assert_eq!(found["request"], "GET /a", "{name}");
        has_headers(name, &found, &own[..2]);

        let own = [
            "authorization: Bearer whsec_1",
            "x-api-key: mine",
            "cookie: api_key=2",
        ];
        let found = arrived("/hook?api_key=3", &own);
        assert_eq!(found["request"], "GET /hook?api_key=3", "{name}");
        has_headers(name, &found, &own);
    });

    // This API chooses no protocol, and a browser needs one.
    let protocols = format!("Sec-WebSocket-Protocol: bearer, {key}");
    let upgrade = ["Connection: Upgrade", "Upgrade: websocket", &protocols];
    let agreed = Connection::open(setup.proxy)
        .send("GET /socket", &upgrade)
        .head();
    assert_eq!(agreed.header("sec-websocket-protocol"), Some("bearer"));

    let check = json!({"method": "GET", "url": format!("https://api.example/?api_key={key}")});
    let (_, answer) = post(&setup.http, "/v1/check", &check.to_string()).unwrap();
    assert!(answer.contains(r#""allowed":true"#), "{answer}");
    assert!(!setup.edge.as_ref().unwrap().said().contains(&key));
}

fn has_headers(name: &str, arrived: &Value, lines: &[&str]) {
    for (header, value) in lines.iter().filter_map(|line| line.split_once(": ")) {
        assert_eq!(arrived["headers"][header], value, "{name}");
    }
}

#[test]
fn the_api_can_keep_the_credential_and_a_listed_origin_can_read_refusals() {
    let (setup, key) = start(&format!(
        "forward_credential = true\nresource_metadata = '{METADATA}'\ncors.origins = ['{ORIGIN}']"
    ));
    let rules = HeaderRules::default()
        .forward_credential(true)
        .cors_origins(&[ORIGIN])
        .unwrap();
    in_every_adapter(
        &setup,
        rules.resource_metadata(METADATA).unwrap(),
        |name, front| {
            let (start, origin) = (format!("GET /?api_key={key}"), format!("origin: {ORIGIN}"));
            let sent = [
                &*origin,
                &format!("authorization: Bearer {key}"),
                &format!("cookie: api_key={key}"),
            ];
            let allowed = request(front, &start, &sent);
            assert_eq!(allowed.json()["request"], start, "{name}");
            has_headers(name, &allowed.json(), &sent);

            let arrived = setup.upstream.requests();
            let refused = request(front, "GET /", &[&origin]);
            let challenge =
                format!(r#"Bearer realm="api", resource_metadata="{METADATA}", Basic realm="api""#);
            assert_eq!(
                refused.header("www-authenticate"),
                Some(&*challenge),
                "{name}"
            );
            let asks = "access-control-request-method: PUT";
            let stranger = request(front, "OPTIONS /", &["origin: https://other.example", asks]);
            assert_eq!(
                (
                    stranger.status,
                    stranger.header("access-control-allow-origin")
                ),
                (401, None),
                "{name}"
            );
            let mut readable = vec![refused];
            // Traefik needs its own middleware for these, which the test with a browser turns on.
            if name != "traefik" {
                let preflight = Connection::open(front)
                    .send("OPTIONS /", &[&origin, asks])
                    .head();
                assert_eq!(
                    (
                        preflight.status,
                        preflight.header("access-control-allow-methods")
                    ),
                    (204, Some("PUT")),
                    "{name}"
                );
                readable.extend([preflight, allowed]);
            }
            for response in readable {
                let found = [
                    "access-control-allow-origin",
                    "access-control-allow-credentials",
                    "vary",
                ]
                .map(|header| response.header(header));
                assert_eq!(
                    found,
                    [ORIGIN, "true", "Origin"].map(Some),
                    "{name}: {response:?}"
                );
            }
            assert_eq!(setup.upstream.requests(), arrived, "{name}");
        },
    );
}
