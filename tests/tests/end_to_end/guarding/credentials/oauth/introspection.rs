//! Opaque tokens, and the secret with which an edge introspects them.

use super::provider::{EDGE_SECRET, Provider};
use super::{
    accepted, apply, await_status, catalog, is_invalid, metric, start, start_layer, try_once,
};
use crate::guarding::setup::{address, greeting, start_dev};
use crate::process::{Exit, run, until};
use crate::tools;
use serde_json::json;
use std::fs;
use std::time::Duration;
use tollgate_gateway::{IntrospectionClient, OAuthConfig};

const PATH: &str = "/token/introspection";
const CLIENT: &str =
    "[[oauth.introspection]]\nprovider = \"main\"\nhost = \"127.0.0.1\"\nclient_id = \"edge\"\n";

fn catalog_with(provider: &Provider, origin: &str) -> String {
    catalog(provider, &format!("introspection_url = \"{origin}{PATH}\""))
}

#[test]
fn an_opaque_token_is_introspected_once_and_an_imported_key_never() {
    if tools::is_missing("oauth") {
        return;
    }
    let provider = Provider::start(&[]);
    let mut setup = start(&catalog_with(&provider, &provider.issuer));
    fs::write(
        setup.dir().join("keys.csv"),
        "license,key\nacme-shop,legacy-0123456789abcdef\n",
    )
    .unwrap();
    setup.admin(&["key", "import", "keys.csv", "--reason", "a test"]);
    fs::write(setup.dir().join("secret"), format!("{EDGE_SECRET}\n")).unwrap();
    let settings = "[oauth]\nintrospection_cache = \"1h\"\n";
    setup.start_edge(
        &format!("{settings}{CLIENT}client_secret_file = \"secret\""),
        "",
    );
    let front = setup.proxy;

    accepted(front, "legacy-0123456789abcdef");
    assert_eq!(provider.requests(PATH), 0);

    let token = provider.token("abc123", "opaque", "orders:write+admin");
    assert_eq!(accepted(front, &token)["x-tollgate-scopes"], "orders:write");
    let counts = || {
        let lookups = metric(setup.http, "tollgate_edge_resolves_total");
        (provider.requests(PATH), lookups)
    };
    let (introspections, lookups) = counts();
    provider.control("down", &json!(true));
    for _ in 0..50 {
        accepted(front, &token);
    }
    // The edge may refresh its callers in the meantime.
    assert!(counts().0 == introspections && counts().1 < lookups + 25);
    let new = provider.token("abc123", "opaque", "orders:read");
    assert_eq!(try_once(front, &new).problem(503)["reason"], "unavailable");
    provider.control("down", &json!(false));
    accepted(front, &new);
    is_invalid(front, "no-such-token", "nor an active access token");

    // An address may present 100 wrong credentials at once. Valid tokens do not count.
    for _ in 0..110 {
        accepted(front, &provider.token("abc123", "opaque", "orders:read"));
    }

    // The edge inside `dev` has no secret.
    is_invalid(setup.second_proxy, &token, "The key is not valid");

    // The catalog cannot send the secret elsewhere, not even to another name of the same server.
    let renamed = provider.issuer.replace("127.0.0.1", "localhost");
    let introspections = provider.requests(PATH);
    apply(&setup, &catalog_with(&provider, &renamed));
    await_status(front, &token, 401);
    assert_eq!(provider.requests(PATH), introspections);
    let log = setup.edge.as_ref().unwrap().said();
    assert!(log.contains("sends its secret only to"), "{log}");
    for secret in ["s3cret", &token, &new] {
        assert!(!log.contains(secret), "{log}");
    }
}

#[test]
fn the_layer_refuses_a_revoked_token_and_throttles_guesses() {
    if tools::is_missing("oauth") {
        return;
    }
    let provider = Provider::start(&[]);
    let setup = start(&catalog_with(&provider, &provider.issuer));
    let mut config = OAuthConfig::default();
    config.introspection_cache = Duration::from_secs(1);
    config.introspection = vec![IntrospectionClient::new(
        "main",
        "127.0.0.1",
        "edge",
        EDGE_SECRET,
    )];
    let front = start_layer(&setup, &config);
    let token = provider.token("abc123", "opaque", "orders:read");
    accepted(front, &token);
    provider.revoke(&token);
    await_status(front, &token, 401);

    let (introspections, mut guesses) = (provider.requests(PATH), 0);
    until("guessing to be throttled", || {
        guesses += 1;
        (try_once(front, &format!("guess-{guesses}")).status == 429).then_some(())
    });
    assert!(provider.requests(PATH) - introspections < guesses);
}

#[test]
fn dev_reads_its_secret_from_a_file_and_no_error_shows_it() {
    if tools::is_missing("oauth") {
        return;
    }
    let (provider, dir) = (Provider::start(&[]), tempfile::tempdir().unwrap());
    let write = |name, text: &str| fs::write(dir.path().join(name), text).unwrap();
    write("catalog.toml", &catalog_with(&provider, &provider.issuer));
    write(
        "oauth.toml",
        &format!("{CLIENT}client_secret = \"{EDGE_SECRET}\""),
    );
    let options = "--catalog catalog.toml --oauth-config oauth.toml --output json";
    let (_dev, printed) = start_dev(dir.path(), &options.split(' ').collect::<Vec<_>>());
    let token = provider.token("abc123", "opaque", "orders:read");
    await_status(address(&greeting(&printed)["proxy"]), &token, 200);

    for line in [
        "client_secret = 735711x",
        "client_secret = 735711",
        "password = \"735711\"",
    ] {
        write("edge.toml", &format!("{CLIENT}{line}"));
        let said = run(dir.path(), &["edge", "--config", "edge.toml"], &[]);
        said.fails(Exit::Usage, &["line 5"]);
        assert!(!said.err().contains("735711"), "{said}");
    }
}
