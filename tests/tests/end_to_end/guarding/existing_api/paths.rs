//! Unusual spellings of paths, with and without the catalog's `[paths]`.

use super::{CATALOG, Setup};
use crate::guarding::client::{bearer, request};
use crate::guarding::setup::{address, greeting, start_dev};
use crate::process::{post, run, until};
use serde_json::{Value, json};
use std::fs;

const ROUTES: &str = "route = [
  { id = 'file', match = 'GET /files/{name}' },
  { id = 'health', match = 'GET /healthz', public = true },
  { id = 'all', match = '* /{*rest}' },
]
";
const PATHS: &str = "[paths]\ntrailing_slash = 'same'\nencoded_slash = 'keep'\n";

#[test]
fn a_spelling_is_refused_by_name_until_the_catalog_says_what_it_means() {
    let mut setup = Setup::with_catalog(&format!("{CATALOG}{ROUTES}")).patient();
    setup.start_edge("", "");
    let key = setup.key("large").1;
    let call = |path: &str| request(setup.proxy, &format!("GET {path}"), &[&bearer(&key)]);
    let check = |path: &str| -> Value {
        let body = json!({"credential": key, "method": "GET", "path": path});
        post(&setup.http, "/v1/check", &body.to_string())
            .unwrap()
            .1
            .parse()
            .unwrap()
    };
    let is_refused = |path: &str, words: &str| {
        for answer in [call(path).problem(403), check(path)] {
            assert!(
                answer["detail"].as_str().unwrap().contains(words),
                "{answer}"
            );
        }
    };
    let becomes = |status| {
        until("the new rules", || {
            (call("/healthz/").status == status).then_some(())
        });
    };
    for path in [
        "/a/100%25Acrylic",
        "/a/CORP%5Canna",
        "/files/up%2520to",
        "/sale/50%2510",
    ] {
        assert_eq!(call(path).json()["request"], format!("GET {path}"));
    }
    let spellings = [
        ("/files/a%2fb", "`%2F`", "file"),
        ("/files/%2F", "`%2F`", "file"),
        ("/files/a%5Cb", "`%5C`", "file"),
        ("/files/a/", "`/` at its end", "file"),
        ("/healthz/", "`/` at its end", "health"),
    ];
    for (path, words, _) in spellings {
        is_refused(path, words);
    }

    setup.apply(PATHS);
    becomes(200);
    // A file that only has routes leaves the rules as they are.
    setup.apply(&ROUTES.replace("'all'", "'rest'"));
    until("the new routes", || {
        (check("/")["route"] == "rest").then_some(())
    });
    for (path, _, route) in spellings {
        assert_eq!(check(path)["route"], route, "{path}");
        assert_eq!(call(path).json()["request"], format!("GET {path}"));
    }
    is_refused("/files/..%2Fb", "`..` segment");
    is_refused("/Healthz", "a capital letter");

    let exported = run(setup.dir(), &["export"], &[]).out();
    setup.apply("[paths]");
    becomes(403);
    setup.apply(&exported);
    becomes(200);
}

#[test]
fn dev_follows_its_file_and_warns_when_that_undoes_a_command() {
    let mut setup = Setup::with_catalog(&format!("{CATALOG}{PATHS}"));
    let has_paths = |setup: &Setup| run(setup.dir(), &["export"], &[]).out().contains("[paths]");
    setup.cluster.take().unwrap().stop();
    let (dev, _) = start_dev(setup.dir(), &[]);
    assert!(has_paths(&setup), "the rules outlast a restart");
    dev.stop();

    let (dev, _) = start_dev(setup.dir(), &["--catalog", "catalog.toml"]);
    let save = |text: &str, words: &str| {
        fs::write(setup.dir().join("catalog.toml"), text).unwrap();
        until(words, || dev.said().contains(words).then_some(()));
    };
    save(CATALOG, "- paths");
    assert!(!has_paths(&setup) && !dev.said().contains("overwrites"));
    setup.admin(&[
        "license", "update", "spent", "--plan", "large", "--reason", "a test",
    ]);
    save(&format!("{CATALOG}# A comment"), "overwrites license/spent");
    let unused = CATALOG.replace("'open'", "'billing_period'");
    save(&unused, "plan/large");
    setup.admin(&[
        "license", "update", "spent", "--plan", "large", "--reason", "a test",
    ]);
    dev.stop();

    let (dev, printed) = start_dev(
        setup.dir(),
        &["--catalog", "catalog.toml", "--output", "json"],
    );
    assert!(printed.contains("overwrites license/spent"), "{printed}");
    let proxy = address(&greeting(&printed)["proxy"]);
    assert_eq!(
        request(proxy, "GET /", &[&bearer(&setup.key("large").1)]).status,
        200
    );
    until("the usage", || (setup.billed("large") == 1).then_some(()));
    fs::write(setup.dir().join("catalog.toml"), CATALOG).unwrap();
    until("a refusal", || {
        dev.said().contains("Rename the limit").then_some(())
    });
}
