//! JWTs: every adapter, forgeries, key rotation, outages of the provider and a private CA.

use super::provider::{AUDIENCE, Provider, now, with};
use super::{
    accepted, apply, await_status, call, catalog, is_invalid, metric, start, start_layer, try_once,
};
use crate::guarding::client::{Connection, bearer};
use crate::guarding::recipes::{Gateway, program};
use crate::process::{Exit, post, run, until};
use crate::repeats::when_available;
use crate::tools;
use serde_json::{Value, json};
use std::fs;
use std::time::Instant;
use tollgate_core::model::identity::JWT_ALGORITHMS;
use tollgate_gateway::OAuthConfig;

const VERIFIED: &str = r#"tollgate_oauth_tokens_total{result="verified"}"#;
const FAILED_FETCHES: &str = r#"tollgate_oauth_fetches_total{kind="jwks",result="failed"}"#;

/// A token of the user `ada` that is valid, apart from `changes` to its claims.
fn sign(provider: &Provider, header: &Value, changes: &Value) -> String {
    let claims =
        json!({"iss": provider.issuer, "aud": AUDIENCE, "client_id": "abc123", "sub": "ada"});
    provider.sign(header, &with(&claims, changes))
}

#[test]
fn a_token_is_verified_once_and_works_in_every_adapter() {
    if tools::is_missing("oauth") {
        return;
    }
    let provider = Provider::start(&[]);
    let mut setup = start(&catalog(&provider, ""));
    setup.start_edge("", "");
    let token = provider.token("abc123", "jwt", "orders:read+admin");
    let test = |front| {
        let headers = accepted(front, &token);
        assert_eq!(headers["x-tollgate-user"], "abc123");
        assert_eq!(headers["x-tollgate-scopes"], "orders:read");
        assert_eq!(call(front, "GET /orders", &token).status, 200);
        assert_eq!(call(front, "DELETE /orders", &token).status, 403);
    };
    test(setup.proxy);
    for program in ["nginx", "envoy"].into_iter().filter_map(program) {
        let gateway = Gateway::start(&program, &setup, &[]);
        test(setup.front);
        drop(gateway);
        fs::remove_dir_all(setup.dir().join("gateway")).unwrap();
    }
    let check = json!({"credential": token, "method": "GET", "path": "/orders"}).to_string();
    until("the HTTP API to allow the token", || {
        let (_, answer) = post(&setup.http, "/v1/check", &check)?;
        (serde_json::from_str::<Value>(&answer).unwrap()["reason"] == "ok").then_some(())
    });
    assert_eq!(metric(setup.http, VERIFIED), 1);
    test(setup.second_proxy);
    test(start_layer(&setup, &OAuthConfig::default()));
    until("the usage to be billed", || {
        (setup.billed("acme-shop") >= 7).then_some(())
    });

    let explain = |token: &str| {
        fs::write(setup.dir().join("token"), token).unwrap();
        let words = ["explain", "--credential-file", "token"];
        when_available("an explanation", || setup.admin(&words)).to_string()
    };
    assert!(explain(&token).contains("the license acme-shop"));
    let expired = sign(&provider, &json!({"alg": "RS256"}), &json!({"exp": 1}));
    assert!(explain(&expired).contains("The access token has expired"));
}

#[test]
fn only_genuine_and_current_tokens_pass() {
    if tools::is_missing("oauth") {
        return;
    }
    let provider = Provider::start(&[]);
    let setup = start(&catalog(&provider, ""));
    let (front, rs256, unchanged) = (setup.second_proxy, json!({"alg": "RS256"}), json!({}));
    for algorithm in JWT_ALGORITHMS {
        let token = sign(&provider, &json!({"alg": algorithm}), &unchanged);
        assert_eq!(accepted(front, &token)["x-tollgate-user"], "ada");
        let other = sign(
            &provider,
            &json!({"alg": algorithm}),
            &json!({"sub": "eve"}),
        );
        let (message, signature) = (other.rsplit_once('.'), token.rsplit_once('.'));
        let forged = format!("{}.{}", message.unwrap().0, signature.unwrap().1);
        is_invalid(front, &forged, "signature is wrong");
    }
    for algorithm in ["none", "HS256"] {
        let token = sign(&provider, &json!({"alg": algorithm}), &unchanged);
        is_invalid(front, &token, "algorithm");
    }
    for (changes, words) in [
        (json!({"aud": "https://other.example"}), "`aud`"),
        (json!({"iss": format!("{}/", provider.issuer)}), "`iss`"),
        (json!({"nbf": now() + 1800}), "not valid yet"),
        (json!({"padding": "x".repeat(12_500)}), "longer than 16384"),
    ] {
        is_invalid(front, &sign(&provider, &rs256, &changes), words);
    }
    let large = json!({"padding": "x".repeat(11_500)});
    accepted(front, &sign(&provider, &rs256, &large));
    let id_token = provider.control("id-token", &Value::Null);
    is_invalid(front, id_token.as_str().unwrap(), "`aud`");
    let stranger = provider.token("stranger", "jwt", "orders:read");
    is_invalid(front, &stranger, "no subscription");

    // This token is cached while the leeway lasts, and then expires in the cache.
    let expiring = until("a token to be accepted before it expires", || {
        let token = sign(&provider, &rs256, &json!({"exp": now() - 3}));
        (try_once(front, &token).status == 200).then_some(token)
    });
    let problem = await_status(front, &expiring, 401).problem(401);
    assert_eq!(problem["reason"], "credential_expired");

    // Unknown keys cause a fetch every 5 s at most, and never one from the URL in the token.
    let (began, fetches) = (Instant::now(), provider.requests("/jwks"));
    for number in 0..50 {
        let jku = format!("{}/from-the-token", provider.issuer);
        let header = json!({"alg": "EdDSA", "kid": format!("key-{number}"), "jku": jku});
        is_invalid(front, &sign(&provider, &header, &unchanged), "current key");
    }
    assert!(provider.requests("/jwks") - fetches <= 1 + began.elapsed().as_secs() / 5);
    assert_eq!(provider.requests("/from-the-token"), 0);

    // A change of the provider in the catalog applies to cached tokens.
    let token = sign(&provider, &rs256, &unchanged);
    accepted(front, &token);
    apply(&setup, &catalog(&provider, "algorithms = [\"ES256\"]"));
    await_status(front, &token, 401);
    is_invalid(front, &token, "algorithm");
}

#[test]
fn keys_rotate_and_outlast_an_outage_of_their_provider() {
    if tools::is_missing("oauth") {
        return;
    }
    let provider = Provider::start(&[]);
    let mut setup = start(&catalog(&provider, ""));
    // The edge inside `dev` refreshes its keys only every 5 minutes.
    let (rarely, often) = (setup.second_proxy, setup.proxy);
    setup.start_edge("[oauth]\njwks_refresh = \"1s\"", "");
    let token = || provider.token("abc123", "jwt", "orders:read");
    let old = token();
    accepted(rarely, &old);

    provider.control("down", &json!(true));
    assert_eq!(try_once(often, &old).problem(503)["reason"], "unavailable");
    provider.control("down", &json!(false));
    accepted(often, &old);

    provider.control("add-key", &Value::Null);
    let new = token();
    await_status(rarely, &new, 200);
    accepted(rarely, &old);

    provider.control("drop-old-keys", &Value::Null);
    await_status(often, &old, 401);
    accepted(often, &new);

    let failed = metric(setup.http, FAILED_FETCHES);
    provider.control("down", &json!(true));
    until("a refresh to fail", || {
        (metric(setup.http, FAILED_FETCHES) > failed).then_some(())
    });
    accepted(often, &token());
    let log = setup.edge.as_ref().unwrap().said();
    assert!(log.contains("cannot fetch the signing keys") && !log.contains("eyJ"));
}

#[test]
fn an_https_provider_needs_a_trusted_ca() {
    if tools::is_missing("oauth") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let certs = ["certs", "--dir", "id", "--cluster", "id", "--node", "1"];
    assert_eq!(run(dir.path(), &certs, &[]).exit(), Exit::Ok);
    let file = |name| dir.path().join("id").join(name);
    let provider = Provider::start(&[&file("node-1.pem"), &file("node-1.key")]);
    let mut setup = start(&catalog(&provider, ""));
    let token = provider.token("abc123", "jwt", "orders:read");

    fs::copy(file("ca.pem"), setup.dir().join("id-ca.pem")).unwrap();
    setup.start_edge("[oauth]\nca = \"id-ca.pem\"", "");
    accepted(setup.proxy, &token);

    until("the edge without the CA to refuse the certificate", || {
        try_once(setup.second_proxy, &token).problem(503);
        let log = setup.cluster.as_ref().unwrap().said();
        log.contains("invalid peer certificate").then_some(())
    });
}

#[test]
fn the_catalog_names_the_claims_that_hold_the_scopes() {
    if tools::is_missing("oauth") {
        return;
    }
    let provider = Provider::start(&[]);
    let claims =
        "scope_claims = ['permissions', 'realm_access.roles', 'https://acme.example/roles']";
    let setup = start(&catalog(&provider, claims));
    let token = |claims: Value| sign(&provider, &json!({"alg": "RS256"}), &claims);
    let usual = token(json!({"scope": "orders:read"}));
    for (token, status) in [
        (
            token(json!({"scope": "openid", "permissions": ["orders:read"]})),
            200,
        ),
        (
            token(json!({"permissions": [], "realm_access": {"roles": ["orders:read"]}})),
            200,
        ),
        (
            token(json!({"https://acme.example/roles": "a orders:read"})),
            200,
        ),
        (
            token(json!({"permissions": ["no orders:read"], "realm_access": 7})),
            403,
        ),
        (usual.clone(), 403),
    ] {
        assert_eq!(
            call(setup.second_proxy, "GET /orders", &token).status,
            status
        );
    }
    assert!(
        run(setup.dir(), &["export"], &[])
            .out()
            .contains("realm_access.roles")
    );
    apply(&setup, &catalog(&provider, ""));
    until("the cached token to get its usual scopes", || {
        (call(setup.second_proxy, "GET /orders", &usual).status == 200).then_some(())
    });
}

#[test]
fn a_stream_ends_when_its_token_expires() {
    if tools::is_missing("oauth") {
        return;
    }
    let provider = Provider::start(&[]);
    let setup = start(&catalog(
        &provider,
        "[[route]]\nid = 'stream'\nmatch = 'GET /metered/a'",
    ));
    let (front, rs256) = (setup.second_proxy, json!({"alg": "RS256"}));
    accepted(front, &sign(&provider, &rs256, &json!({})));
    let token = sign(&provider, &rs256, &json!({"exp": now() + 5}));
    let mut stream = Connection::open(front);
    assert_eq!(
        stream
            .send("GET /metered/a?endless", &[&bearer(&token)])
            .head()
            .status,
        200
    );
    assert!(stream.chunk().is_some() && stream.is_closed());
    assert_eq!(
        try_once(front, &token).problem(401)["reason"],
        "credential_expired"
    );
}
