//! The providers' own SDKs call a real model server and a strict imitation of each provider through the proxy,
//! with the catalog of `init --llm`.

use super::{Setup, licenses};
use crate::process::{Exit, Process, get, run, until};
use crate::tools::{directory, is_missing, must_succeed, python, root};
use serde_json::Value;
use std::process::Command;

#[test]
#[ignore = "needs llama.cpp and a model: run `cargo xtask llm-sdks`"]
fn the_statement_equals_the_usage_that_the_sdks_saw() {
    if is_missing("llama") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(run(dir.path(), &["init", "--llm"], &[]).exit(), Exit::Ok);
    let catalog = std::fs::read_to_string(dir.path().join("tollgate.toml")).unwrap();
    let spent = "[[plan]]\nid = \"spent\"\nlimit = [{ name = \"few\", meter = \"tokens\", quota = 5, window = \"open\" }]\n";
    let mut setup = Setup::with_catalog(&(catalog + spent + &licenses(&["spent"]))).patient();
    let (llama, address) = (directory("llama"), setup.front);
    let mut command = Command::new(llama.join("bin/llama-server"));
    command.args([
        "--offline",
        "--threads",
        "1",
        "--host",
        &address.ip().to_string(),
        "--port",
        &address.port().to_string(),
    ]);
    let mut server = Process::spawn(
        dir.path(),
        "llama",
        command.arg("--model").arg(llama.join("model.gguf")),
    );
    until("the model", || {
        server.must_run();
        get(&address, "/health").filter(|(status, _)| *status == 200)
    });
    setup.start_edge("", &format!("upstream = \"http://{address}\""));

    let keys = ["acme-free", "spent"].map(|license| setup.key(license).1);
    let mut calls = python("llama");
    calls
        .arg(root().join("tests/tools/llama/calls.py"))
        .arg(format!("http://{}", setup.proxy));
    let seen: Value = serde_json::from_str(&must_succeed(calls.args(&keys))).unwrap();
    setup.await_usage(&keys[0], &seen);
    let statement = setup.admin(&["statement", "--license", "acme-free"]);
    let meters = statement["meters"].as_array().unwrap().iter();
    let billed: Value = meters
        .map(|it| (it["meter"].as_str().unwrap(), it["units"].clone()))
        .collect();
    assert_eq!(billed, seen);
}

#[test]
#[ignore = "needs the providers' SDKs: run `cargo xtask llm-sdks`"]
fn the_sdks_hold_conversations_on_the_free_plan_and_every_request_stays_valid() {
    if is_missing("llama") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(run(dir.path(), &["init", "--llm"], &[]).exit(), Exit::Ok);
    let catalog = std::fs::read_to_string(dir.path().join("tollgate.toml")).unwrap();
    assert!(catalog.contains("context = 32_768"));
    let mut setup =
        Setup::with_catalog(&catalog.replace("context = 32_768", "context = 200_000")).patient();
    let address = setup.front;
    setup.start_edge(
        "",
        &format!("upstream = \"http://{address}\"\nhang_up_wait = \"0s\""),
    );

    let [(id, key), (stopped_id, stopped)] = [(); 2].map(|()| setup.key("acme-free"));
    let mut conversations = python("llama");
    conversations
        .arg(root().join("tests/tools/llama/conversations.py"))
        .args([
            &format!("http://{}", setup.proxy),
            &address.to_string(),
            &key,
            &stopped,
        ]);
    let seen: Value = serde_json::from_str(&must_succeed(&mut conversations)).unwrap();
    let usage = until("the usage of all calls", || {
        let usage = setup.usage_by_key();
        let has = |id: &str, calls: &str| usage[id]["requests"] == seen[calls];
        (has(&id, "calls") && has(&stopped_id, "stops")).then_some(usage)
    });
    assert_eq!(usage[&id]["tokens"], seen["tokens"]);
    // Four short conversations were stopped after their first words.
    let stopped = usage[&stopped_id]["tokens"].as_u64().unwrap();
    assert!((1..2000).contains(&stopped), "{stopped}");
}
