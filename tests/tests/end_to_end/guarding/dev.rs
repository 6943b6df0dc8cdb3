//! `tollgate dev` and `tollgate init`, as a new user meets them.

use super::client::{bearer, request};
use super::setup::{FREE_PORTS, address, greeting, start_dev};
use super::upstream::Upstream;
use crate::process::{Exit, run, until};
use crate::tools;
use std::fs;
use std::net::TcpListener;
use std::process::Command;

#[test]
fn the_printed_commands_work_at_the_first_start_and_after_a_restart() {
    if tools::is_missing("guides") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mut keys = Vec::new();
    for signed_up in ["HTTP/1.1 201", "HTTP/1.1 409"] {
        let (dev, printed) = start_dev(dir.path(), &[]);
        assert!(
            printed.starts_with("Tollgate is guarding the sample API"),
            "{printed}"
        );
        let lines = printed.lines().map(str::trim);
        keys.extend(
            lines
                .clone()
                .find(|line| line.starts_with("tg_live_"))
                .map(str::to_owned),
        );
        let outputs = lines.filter(|line| line.starts_with("curl ")).map(|line| {
            let output = Command::new("sh")
                .args(["-c", line])
                .env("no_proxy", "*")
                .output();
            String::from_utf8(output.unwrap().stdout).unwrap()
        });
        let [allowed, missing, unpaid, hasty, signup] =
            outputs.collect::<Vec<_>>().try_into().unwrap();
        assert!(signup.starts_with(signed_up), "{signup}");
        assert_eq!(signup.contains("tg_live_"), keys.len() == 1, "{signup}");
        assert!(
            allowed.starts_with("HTTP/1.1 200") && allowed.contains("\"customer\": \"acme\""),
            "{allowed}"
        );
        assert!(missing.starts_with("HTTP/1.1 401"), "{missing}");
        assert!(
            unpaid.starts_with("HTTP/1.1 403") && unpaid.contains("feature export"),
            "{unpaid}"
        );
        assert!(hasty.contains("429"), "{hasty}");
        assert!(
            hasty
                .split_whitespace()
                .all(|status| ["200", "429"].contains(&status)),
            "{hasty}"
        );
        dev.stop();
    }
    assert!(keys.len() == 2 && keys[0] == keys[1], "{keys:?}");
}

#[test]
fn other_commands_find_it_and_their_changes_survive_a_crash() {
    let dir = tempfile::tempdir().unwrap();
    let start = || start_dev(dir.path(), &["--data", "elsewhere", "--output", "json"]);
    let admin = |words: &[&str]| run(dir.path(), &[words, &["--output", "json"]].concat(), &[]);
    let (dev, printed) = start();
    let first = greeting(&printed);
    assert_eq!(admin(&["status"]).json(Exit::Ok)[0]["cluster"], "dev");
    let created = admin(&[
        "key",
        "create",
        "--license",
        "globex-pro",
        "--reason",
        "a test",
    ])
    .json(Exit::Ok);
    let key = bearer(created["credential"].as_str().unwrap());
    until("the new key", || {
        (request(address(&first["proxy"]), "GET /", &[&key]).status == 200).then_some(())
    });
    until("its usage", || {
        (admin(&["usage"]).json(Exit::Ok)[0]["units"] == 1).then_some(())
    });
    let suspended = "[[license]]\nid = \"acme-free\"\ncustomer = \"acme\"\nplan = \"free\"\nstatus = \"suspended\"";
    fs::write(dir.path().join("change.toml"), suspended).unwrap();
    admin(&["apply", "-f", "change.toml", "--reason", "a test"]).json(Exit::Ok);
    assert_eq!(admin(&["audit", "verify"]).exit(), Exit::Ok);
    let second = run(
        dir.path(),
        &[&["dev", "--data", "elsewhere"], &FREE_PORTS[..]].concat(),
        &[],
    );
    second.fails(Exit::Failed, &["another `tollgate dev`", "--data"]);

    drop(dev);
    let (dev, printed) = start();
    let (again, old_key) = (
        greeting(&printed),
        bearer(first["key"]["credential"].as_str().unwrap()),
    );
    assert_eq!(
        again["key"]["license"], "globex-pro",
        "the first license is no longer active"
    );
    assert_eq!(
        request(address(&again["proxy"]), "GET /", &[&old_key]).status,
        402
    );
    assert_eq!(admin(&["usage"]).json(Exit::Ok)[0]["units"], 1);
    dev.stop();
    admin(&["status"]).fails(Exit::Usage, &["start `tollgate dev`"]);
}

#[test]
fn an_edit_is_applied_and_a_broken_one_leaves_the_last_good_catalog() {
    let (dir, upstream) = (tempfile::tempdir().unwrap(), Upstream::start());
    assert_eq!(run(dir.path(), &["init"], &[]).exit(), Exit::Ok);
    let file = dir.path().join("tollgate.toml");
    let template = fs::read_to_string(&file).unwrap();
    let arguments = [
        "--catalog",
        "tollgate.toml",
        "--output",
        "json",
        "--upstream",
        &upstream.address.to_string(),
    ];
    let (dev, printed) = start_dev(dir.path(), &arguments);
    let started = greeting(&printed);
    let key = bearer(started["key"]["credential"].as_str().unwrap());
    let has_quota = |quota: u64| {
        let response = request(address(&started["proxy"]), "GET /", &[&key]);
        response
            .header("ratelimit-policy")
            .unwrap()
            .contains(&format!("\"daily\";q={quota};w=86400"))
    };
    assert!(has_quota(1000));
    assert_eq!(upstream.requests(), 1);

    // Editors replace the file, and Windows adds a byte order mark and carriage returns.
    let edited = template.replace("quota = 1_000\n", "quota = 7_000\n");
    fs::write(
        dir.path().join("new"),
        format!("\u{feff}{}", edited.replace('\n', "\r\n")),
    )
    .unwrap();
    fs::rename(dir.path().join("new"), &file).unwrap();
    until("the edit", || has_quota(7000).then_some(()));

    let broken = [
        (
            template.replace("[[customer]]", "[[customer"),
            "TOML parse error",
        ),
        (
            template.replace("plan = \"pro\"", "plan = \"gold\""),
            "gold",
        ),
    ];
    for (count, (text, error)) in (1..).zip(broken) {
        fs::write(&file, text).unwrap();
        until("the error", || {
            (dev.said().matches("stays in force").count() == count).then_some(())
        });
        assert!(dev.said().contains(error), "{}", dev.said());
        assert!(has_quota(7000));
    }
    fs::write(
        &file,
        template.replace("quota = 1_000\n", "quota = 8_000\n"),
    )
    .unwrap();
    until("the repair", || has_quota(8000).then_some(()));

    run(dir.path(), &["init"], &[]).fails(Exit::Conflict, &["tollgate.toml exists already"]);
    assert!(fs::read_to_string(&file).unwrap().contains("8_000"));
    dev.stop();
}

#[test]
fn wrong_options_are_explained() {
    let dir = tempfile::tempdir().unwrap();
    let dev = |more: &[&str]| run(dir.path(), &[&["dev", "--listen", "0"], more].concat(), &[]);
    dev(&["--catalog", "none.toml"]).fails(Exit::Usage, &["none.toml", "tollgate init"]);
    dev(&["--upstream", "ftp://api"])
        .fails(Exit::Usage, &["--upstream must be an http or https URL"]);
    dev(&["--proxy-listen", "eighty"]).fails(Exit::Usage, &["127.0.0.1:8080"]);
    dev(&["--admin-listen", "192.0.2.1:80"]).fails(Exit::Usage, &["loopback"]);
    dev(&["--config", "none.toml"]).fails(Exit::Usage, &["none.toml"]);
    let config = tempfile::NamedTempFile::new().unwrap();
    let path = config.path().to_str().unwrap();
    for (text, words) in [
        ("[http", "TOML parse error"),
        ("http = 3", "`http` must be a section"),
        ("[http]\nlisen = 1", "lisen"),
        ("[edge]\nmax_stale = \"1ms\"", "max_stale"),
        ("[proxy]\nupstream = \"ftp://api\"", "proxy.upstream"),
    ] {
        fs::write(path, text).unwrap();
        dev(&["--config", path]).fails(Exit::Usage, &[path, words]);
    }
    assert_eq!(
        fs::read_dir(dir.path()).unwrap().count(),
        0,
        "nothing was created"
    );
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = taken.local_addr().unwrap().to_string();
    dev(&["--proxy-listen", &taken]).fails(Exit::Failed, &[&taken, "--proxy-listen"]);
    dev(&["--admin-listen", &taken]).fails(Exit::Failed, &[&taken, "--admin-listen"]);
}

#[test]
fn a_configuration_file_sets_what_the_flags_leave_open() {
    let (dir, upstream) = (tempfile::tempdir().unwrap(), Upstream::start());
    let ports = tollgate_ports::Ports::claim(2).unwrap();
    let (grpc, overridden) = (ports.addresses()[0], ports.addresses()[1]);
    let config = format!(
        "[edge]\ncluster = \"production\"\njournal = \"production.journal\"\n\
         [http]\nlisten = \"{overridden}\"\nlegacy_headers = true\n\
         [grpc]\nlisten = \"{grpc}\"\n\
         [proxy]\nupstream = \"http://{}\"\n",
        upstream.address
    );
    fs::write(dir.path().join("edge.toml"), config).unwrap();
    let (dev, printed) = start_dev(dir.path(), &["--config", "edge.toml", "--output", "json"]);
    let started = greeting(&printed);
    assert_eq!(address(&started["grpc"]), grpc);
    assert_ne!(address(&started["http"]), overridden);
    assert!(started["signup"].as_str().unwrap().starts_with("curl "));
    let key = bearer(started["key"]["credential"].as_str().unwrap());
    let response = request(address(&started["proxy"]), "GET /", &[&key]);
    assert!(
        response.header("x-ratelimit-limit").is_some(),
        "{response:?}"
    );
    assert_eq!(upstream.requests(), 1);
    assert!(printed.contains("`edge.journal` is ignored"), "{printed}");
    assert!(!dir.path().join("production.journal").exists());
    dev.stop();
}

#[test]
fn it_raises_the_cluster_version_of_an_older_builds_data() {
    let dir = tempfile::tempdir().unwrap();
    let certs = "certs --dir .tollgate/tls --cluster dev --node 1 --admin admin";
    let made = run(dir.path(), &certs.split(' ').collect::<Vec<_>>(), &[]);
    assert_eq!(made.exit(), Exit::Ok, "{made}");
    let ports = tollgate_ports::Ports::claim(1).unwrap();
    let (data, quic) = (dir.path().join(".tollgate"), ports.addresses()[0]);
    let config = serde_json::json!({
        "cluster": "dev",
        "node": 1,
        "data_dir": data.join("node"),
        "listen": { "quic": quic, "admin": "127.0.0.1:0" },
        "member": [{ "node": 1, "quic": quic }],
        "tls": {
            "ca": data.join("tls/ca.pem"),
            "certificate": data.join("tls/node-1.pem"),
            "key": data.join("tls/node-1.key"),
        },
        "pepper": { "file": data.join("tls/pepper") },
    });
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let config = serde_json::from_value(config).unwrap();
        let older = tollgate_node::server::Server::start_up_to_version(config, 1);
        let older = older.await.unwrap();
        older.serves().await;
        older.stop();
        older.ended().await.unwrap();
    });

    let (dev, _) = start_dev(dir.path(), &[]);
    let status = run(dir.path(), &["status"], &[]).out();
    let line = format!(
        "\ncluster version {}\n",
        tollgate_core::protocol::version::CLUSTER_VERSION
    );
    assert!(status.contains(&line), "{status}");
    let audit = run(dir.path(), &["audit", "list"], &[]).out();
    assert!(audit.contains("tollgate dev runs a newer build"), "{audit}");
    dev.stop();
}
