//! An edge follows the callers that a catalog declares, and gets the secrets of signed requests.
//!
//! The edge is told who has called, so no token or signature is involved here.

use crate::guarding::setup::Setup;
use crate::process::{DEADLINE, Exit, Said, run, until};
use serde_json::json;
use tollgate_core::model::identity::Verifier;
use tollgate_edge::{Edge, EdgeConfig, Identity, Reason, Request};

const CATALOG: &str = r#"
[[plan]]
id = "pro"
[[plan.limit]]
name = "each"
per = "key"
quota = 1_000_000
window = "open"
[[customer]]
id = "acme"
[[customer]]
id = "globex"
[[license]]
id = "acme-pro"
customer = "acme"
plan = "pro"
[[license]]
id = "globex-pro"
customer = "globex"
plan = "pro"
"#;

const PUBLIC_KEYS: [&str; 2] = [
    "MCowBQYDK2VwAyEAbaF8Z7MyNOCyoUOe3NR7fksushpb1WPgB1o6BYm5pGU=",
    "MCowBQYDK2VwAyEAqImihnfmXiA9ef0fX35rAziAZjfPp3YAHNf3mDiUmRA=",
];

fn pem(which: usize) -> String {
    let key = PUBLIC_KEYS[which];
    format!("-----BEGIN PUBLIC KEY-----\n{key}\n-----END PUBLIC KEY-----\n")
}

/// One caller of each kind under a license. Every entry also gets the line `more`.
fn callers(license: &str, public_key: usize, more: &str) -> String {
    format!(
        "[[identity_provider]]\nid = 'idp'\nissuer = 'https://idp.example/'\naudience = []\n{more}\n\
         [[oauth_client]]\nprovider = 'idp'\nid = 'Ab/c=='\nlicense = '{license}'\n{more}\n\
         [[signing_key]]\nid = 'k1'\nlicense = '{license}'\nalgorithm = 'ed25519'\n\
         public_key = '''{}'''\n{more}\n[anonymous]\nlicense = '{license}'\n{more}\n",
        pem(public_key)
    )
}

fn apply(setup: &Setup, file: &str) -> Said {
    std::fs::write(setup.dir().join("change.toml"), file).unwrap();
    let said = run(
        setup.dir(),
        &["apply", "-f", "change.toml", "--reason", "a test"],
        &[],
    );
    assert_eq!(said.exit(), Exit::Ok, "{said}");
    said
}

fn connect(setup: &Setup) -> Edge {
    let runtime = &setup.upstream.runtime;
    let config = EdgeConfig::parse(&setup.edge_settings()).unwrap();
    let edge = runtime.block_on(Edge::connect(config)).unwrap();
    assert!(runtime.block_on(edge.ready(DEADLINE)));
    edge
}

/// Waits until a caller is allowed under this license, or refused for one of these reasons.
fn await_decision(
    setup: &Setup,
    edge: &Edge,
    caller: Option<&Identity>,
    expected: Result<&str, &[Reason]>,
) {
    let request = caller.map_or(Request::new(""), |caller| {
        Request::new("").authenticated(caller)
    });
    until(&format!("{expected:?}"), || {
        let decision = setup
            .upstream
            .runtime
            .block_on(edge.on(&request).check_or_wait());
        let is_expected = match expected {
            Ok(license) => decision.is_allowed() && decision.license().unwrap().as_str() == license,
            Err(reasons) => reasons.contains(&decision.reason()),
        };
        is_expected.then_some(())
    });
}

#[test]
fn an_edge_follows_callers_that_are_added_moved_and_removed() {
    let setup = Setup::with_catalog(CATALOG);
    let (edge, runtime) = (connect(&setup), &setup.upstream.runtime);
    let (client, signer) = (
        Identity::oauth_client("idp", "Ab/c=="),
        Identity::signing_key("k1"),
    );
    let all = [Some(&client), Some(&signer), None];

    for (public_key, license) in ["acme-pro", "globex-pro"].into_iter().enumerate() {
        let said = apply(&setup, &callers(license, public_key, ""));
        assert!(
            said.err().contains("has no limit with per = \"ip\""),
            "{said}"
        );
        assert!(said.out().contains(" oauth_client/idp/Ab/c=="), "{said}");
        for caller in all {
            await_decision(&setup, &edge, caller, Ok(license));
        }
        let expected = Verifier::from_pem(&pem(public_key)).ok();
        until("the public key", || {
            (runtime.block_on(edge.verifier("k1", None)).ok() == expected).then_some(())
        });
        until("the usage of each caller", || {
            let rows = setup.admin(&["usage", "--license", license]);
            (rows.as_array().unwrap().len() == all.len()).then_some(())
        });
        let exported = run(setup.dir(), &["export"], &[]).out();
        assert!(exported.contains(PUBLIC_KEYS[public_key]), "{exported}");
        assert!(apply(&setup, &exported).out().contains("0 records changed"));
    }
    let accepted = runtime.block_on(edge.accepted_credentials()).unwrap();
    assert_eq!(accepted.providers[0].issuer, "https://idp.example/");
    assert!(accepted.signing_keys && accepted.anonymous && !accepted.imported_keys);

    // An export must not make a blocked key work again in another cluster.
    let keys = setup.admin(&["key", "list", "--license", "globex-pro"]);
    let mut keys = keys.as_array().unwrap().iter();
    let signing_key = keys.find(|key| key["public_key"].is_string()).unwrap();
    let id = signing_key["id"].as_str().unwrap();
    setup.admin(&["key", "suspend", id, "--reason", "a test"]);
    let exported = run(setup.dir(), &["export"], &[]).out();
    assert!(!exported.contains(PUBLIC_KEYS[1]), "{exported}");

    apply(&setup, &callers("globex-pro", 1, "remove = true"));
    let unknown = [Reason::CredentialInvalid, Reason::CredentialMissing];
    for caller in all {
        await_decision(&setup, &edge, caller, Err(&unknown));
    }
    until("the removal of the public key", || {
        let found = runtime.block_on(edge.verifier("k1", None));
        (found == Err(Reason::CredentialInvalid)).then_some(())
    });
    let accepted = runtime.block_on(edge.accepted_credentials()).unwrap();
    assert!(accepted.providers.is_empty() && !accepted.signing_keys && !accepted.anonymous);

    await_decision(
        &setup,
        &edge,
        Some(&Identity::license("acme-pro")),
        Ok("acme-pro"),
    );
    until("the usage of the check by license", || {
        let rows = setup.admin(&["usage", "--license", "acme-pro"]);
        let mut rows = rows.as_array().unwrap().iter();
        rows.any(|row| row["key"] == "license:acme-pro")
            .then_some(())
    });
}

#[test]
fn a_signing_secret_reaches_edges_and_is_shown_only_once() {
    let setup = Setup::with_catalog(CATALOG);
    let (edge, runtime) = (connect(&setup), &setup.upstream.runtime);
    let words =
        "key create --license acme-pro --signing hmac-sha256 --reason test --idempotency-key once";
    let words: Vec<_> = words.split(' ').collect();
    let made = setup.admin(&words);
    let [id, secret] = ["keyid", "secret"].map(|field| made[field].as_str().unwrap());
    let again = setup.admin(&words);
    assert_eq!(
        (&again["keyid"], &again["secret"]),
        (&json!(id), &json!(null))
    );

    let verifier = until("the secret", || {
        runtime.block_on(edge.verifier(id, None)).ok()
    });
    assert_eq!(verifier.material, secret.as_bytes());
    let signer = Identity::signing_key(id);
    await_decision(&setup, &edge, Some(&signer), Ok("acme-pro"));

    let rotated = run(
        setup.dir(),
        &["key", "rotate", id, "--reason", "a test"],
        &[],
    );
    rotated.fails(Exit::Usage, &["signing_secret", "key create --signing"]);
    assert_eq!(
        setup.admin(&["key", "revoke", secret, "--reason", "a test"])["key"],
        id
    );
    await_decision(
        &setup,
        &edge,
        Some(&signer),
        Err(&[Reason::CredentialRevoked]),
    );

    for words in [&["export"][..], &["key", "list"], &["audit", "list"]] {
        let shown = setup.admin(words).to_string();
        assert!(
            shown.contains(id) && !shown.contains(&secret[20..]),
            "{shown}"
        );
    }
}

#[test]
fn a_private_key_in_a_catalog_file_is_refused_and_not_shown() {
    let dir = tempfile::tempdir().unwrap();
    for field in ["public_key", "private_key", "misspelled"] {
        let file = format!(
            "[[signing_key]]\nid = 'k'\nlicense = 'l'\nalgorithm = 'ed25519'\n\
             {field} = '-----BEGIN PRIVATE KEY-----SECRET-----END PRIVATE KEY-----'\n"
        );
        std::fs::write(dir.path().join("catalog.toml"), file).unwrap();
        let said = run(
            dir.path(),
            &["apply", "-f", "catalog.toml", "--dry-run"],
            &[],
        );
        said.fails(Exit::Usage, &[field, "(not shown)"]);
        assert!(!said.to_string().contains("SECRET"), "{said}");
    }
}
