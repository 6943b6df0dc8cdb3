//! `cluster init`, settings from the environment, `config check`, JSON logs and `status --wait`.

use crate::process::{Exit, PROGRAM, Process, Said, post, run, until};
use crate::repeats::when_available;
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;
use tollgate_ports::Ports;

type Variables<'a> = [(&'a str, &'a str)];

const JSON_LOGS: (&str, &str) = ("TOLLGATE_LOG_FORMAT", "json");

/// Runs a command line whose words contain no spaces.
pub(super) fn tollgate(dir: &Path, line: &str, variables: &Variables<'_>) -> Said {
    run(dir, &line.split_whitespace().collect::<Vec<_>>(), variables)
}

pub(super) fn start(dir: &Path, line: &str, variables: &Variables<'_>) -> Process {
    let mut command = Command::new(PROGRAM);
    command.args(line.split_whitespace());
    Process::spawn(dir, "output", command.envs(variables.iter().copied()))
}

/// Writes the files of a cluster into `out`. The tests that use this start nothing.
fn files_only() -> TempDir {
    let home = tempfile::tempdir().unwrap();
    let line = "cluster init --dir out --cluster 2024 --node a.test,192.0.2.2,2001:db8::3 --edge a";
    let said = tollgate(home.path(), &format!("{line} --output json"), &[]);
    assert_eq!(
        said.json(Exit::Ok)["addr"],
        "a.test:7200,192.0.2.2:7200,[2001:db8::3]:7200"
    );
    home
}

/// Parses a log, and fails unless every line is a JSON object.
fn log_lines(log: &str) -> Vec<Value> {
    let parse = |line| serde_json::from_str(line).unwrap_or_else(|_| panic!("not JSON: {line}"));
    log.lines().map(parse).collect()
}

#[test]
fn a_cluster_starts_from_the_files_of_cluster_init() {
    let home = tempfile::tempdir().unwrap();
    let (home, out) = (home.path(), home.path().join("out"));
    let ports = Ports::claim(10).unwrap();
    let [quic, admin, metrics] = [0, 3, 6].map(|first| {
        let three = ports.addresses()[first..first + 3].iter();
        let numbers: Vec<String> = three.map(|address| address.port().to_string()).collect();
        numbers.join(",")
    });
    let init = format!(
        "cluster init --output json --dir out --cluster shop --edge a --data-dir . --journal-dir . \
         --node 127.0.0.1,127.0.0.1,127.0.0.1 --quic-port {quic} --admin-port {admin} \
         --metrics-port {metrics}"
    );
    let written = tollgate(home, &init, &[]).json(Exit::Ok);
    // Each process must get by with its own directory.
    fs::remove_dir_all(out.join("ca")).unwrap();
    let reach = [
        ("TOLLGATE_ADDR", written["addr"].as_str().unwrap()),
        ("TOLLGATE_TLS_DIR", written["tls_dir"].as_str().unwrap()),
    ];
    let admin = |line: &str| tollgate(home, &format!("{line} --output json"), &reach);
    let start_node = |id: u8| {
        let dir = out.join(format!("node-{id}"));
        start(&dir, "server --config node.toml", &[JSON_LOGS])
    };

    let mut nodes = vec![start_node(1)];
    admin("status --wait 1s").fails(Exit::Unavailable, &["was not ready after 1s"]);
    nodes.extend([2, 3].map(start_node));
    let status = admin("status --wait 2m").json(Exit::Ok);
    for (index, id) in ["1", "2", "3"].into_iter().enumerate() {
        assert!(status[index]["slots"][id].as_u64() > Some(0), "{status}");
    }

    let catalog = include_str!("../../../../cluster/catalog.toml");
    fs::write(home.join("catalog.toml"), catalog).unwrap();
    let change = |line: &str| when_available(line, || admin(line)).json(Exit::Ok);
    change("apply -f catalog.toml --reason test");
    let key = change("key create --license acme-starter --reason test");

    let listen = ports.addresses()[9];
    let variables = [
        ("TOLLGATE_EDGE__HTTP__LISTEN", &*listen.to_string()),
        JSON_LOGS,
    ];
    let mut edge = start(&out.join("edge-a"), "edge --config edge.toml", &variables);
    let body = json!({ "credential": key["credential"] }).to_string();
    until("an allowed check", || {
        edge.must_run();
        let (_, answer) = post(&listen, "/v1/check", &body)?;
        (serde_json::from_str::<Value>(&answer).unwrap()["allowed"] == true).then_some(())
    });

    edge.terminate();
    let logged = log_lines(&edge.said());
    let has = |field: &str, value: &str| logged.iter().any(|line| line["fields"][field] == value);
    assert!(has("http", &listen.to_string()), "{logged:?}");
    assert!(
        has("variables", "TOLLGATE_EDGE__HTTP__LISTEN"),
        "{logged:?}"
    );
    for node in &mut nodes {
        node.terminate();
        assert!(
            log_lines(&node.said())
                .iter()
                .any(|line| line["level"] == "INFO")
        );
    }
}

#[test]
fn cluster_init_gives_each_host_only_its_own_secrets() {
    let home = files_only();
    for (dir, expected) in [
        ("node-3", "ca.pem node-3.key node-3.pem node.toml pepper"),
        ("edge-a", "ca.pem edge-a.key edge-a.pem edge.toml"),
        ("admin", "admin-admin.key admin-admin.pem ca.pem"),
    ] {
        let mut names = Vec::new();
        for entry in fs::read_dir(home.path().join("out").join(dir)).unwrap() {
            let entry = entry.unwrap();
            let name = entry.file_name().into_string().unwrap();
            if name.ends_with(".key") || name == "pepper" {
                assert_eq!(entry.metadata().unwrap().permissions().mode() & 0o077, 0);
            }
            names.push(name);
        }
        names.sort();
        assert_eq!(names.join(" "), expected);
    }
}

#[test]
fn cluster_init_rejects_wrong_options_and_overwrites_nothing() {
    let home = files_only();
    let init = |options: &str| tollgate(home.path(), &format!("cluster init {options}"), &[]);
    let pepper = || fs::read(home.path().join("out/ca/pepper")).unwrap();
    let before = pepper();
    init("--dir out --cluster c --node a").fails(Exit::Usage, &["cannot create --dir out"]);
    assert_eq!(pepper(), before);
    for (options, expected) in [
        ("--cluster C --node a", "--cluster: "),
        ("--cluster c --node a:7100", "without a port"),
        ("--cluster c --node a,b,c,d,e,f", "at most 5"),
        ("--cluster c --node a,a", "UDP port 7100 on a"),
        ("--cluster c --node a,b,c --admin-port 1,2", "found 2 ports"),
        ("--cluster c --node a --edge x,x", "`x` is given twice"),
        ("--cluster c --node a --edge ../x", "--edge: "),
    ] {
        init(&format!("--dir new {options}")).fails(Exit::Usage, &[expected]);
        assert!(!home.path().join("new").exists(), "{options}");
    }
}

#[test]
fn node_init_writes_a_directory_like_those_of_the_first_nodes() {
    let home = files_only();
    let command = |line: &str| tollgate(home.path(), &format!("{line} --output json"), &[]);
    let init = |options: &str| command(&format!("node init --dir out {options}"));
    for (options, expected) in [
        ("4 --member 1=a:1", "must also list the new node"),
        ("4 --member 4=d:1", "would try to found a new cluster"),
        ("3 --member 1=a:1,3=d:1", "can be used only once"),
        ("4 --member 1=a:1,4=a:1", "a:1 is given twice"),
        ("4 --member 1=a:1,1=b:1,4=d:1", "expected a unique id"),
        ("4 --member 1=a:1,4=d", "found `d`"),
        ("4 --member 1=a\":1,4=d:1", "found `a\":1`"),
        ("4 --member 1=a:1,4=d:1 --admin-port 7300", "must differ"),
        ("4 --member 1=a:1,4=d:1 --ca out/node-1", "ca.key"),
    ] {
        init(options).fails(Exit::Usage, &[expected]);
        assert!(!home.path().join("out/node-4").exists(), "{options}");
    }
    let written = init("4 --member 1=a.test:7100,4=[2001:db8::4]:7104").json(Exit::Ok);
    assert_eq!(written["addr"], "[2001:db8::4]:7200");
    assert_eq!(
        command("config check out/node-4/node.toml").json(Exit::Ok)["node"],
        4
    );
    let issued = command("certs --dir out/ca --cluster 2024 --node 4").json(Exit::Ok);
    assert!(
        issued[1]["hosts"].to_string().contains("2001:db8::4"),
        "{issued}"
    );

    fs::remove_file(home.path().join("out/ca/pepper")).unwrap();
    init("5 --member 1=a:1,5=e:1").fails(Exit::Usage, &["own CA and pepper"]);
}

#[test]
fn the_deployment_files_name_the_version_of_the_binary() {
    let version = env!("CARGO_PKG_VERSION");
    let root = crate::tools::root();
    assert_eq!(
        tollgate(root, "--version", &[]).out(),
        format!("tollgate {version}\n")
    );
    for (file, before) in [
        ("cluster/helm/tollgate/Chart.yaml", "\nversion: "),
        ("cluster/helm/tollgate/Chart.yaml", "appVersion: "),
        ("cluster/compose/compose.yaml", "image: tollgate:"),
        ("cluster/Containerfile", "-t tollgate:"),
        ("docs/operations/deploy.md", "-t tollgate:"),
        ("CHANGELOG.md", "\n## "),
    ] {
        let text = fs::read_to_string(root.join(file)).unwrap();
        assert!(
            text.split_once(before).unwrap().1.starts_with(version),
            "{file}"
        );
    }
}

#[test]
fn a_node_can_be_configured_without_a_file() {
    let home = files_only();
    let variables = [
        // This stays a string, although it looks like a number.
        ("TOLLGATE_NODE__CLUSTER", "2024"),
        ("TOLLGATE_NODE__NODE", "2"),
        ("TOLLGATE_NODE__DATA_DIR", "data"),
        ("TOLLGATE_NODE__LISTEN", "{ quic = '[::1]:7100' }"),
        ("TOLLGATE_NODE__LISTEN__ADMIN", "127.0.0.1:7200"),
        ("TOLLGATE_NODE__LISTEN__METRICS", ""),
        ("TOLLGATE_NODE__MEMBER__0__NODE", "1"),
        ("TOLLGATE_NODE__MEMBER__0__QUIC", "a.test:7100"),
        (
            "TOLLGATE_NODE__MEMBER__1",
            "{ node = 2, quic = 'b.test:7100' }",
        ),
        ("TOLLGATE_NODE__TLS__CA", "ca.pem"),
        ("TOLLGATE_NODE__TLS__CERTIFICATE", "node-2.pem"),
        ("TOLLGATE_NODE__TLS__KEY", "node-2.key"),
        ("TOLLGATE_NODE__PEPPER__FILE", "pepper"),
        ("TOLLGATE_NODE__RAFT__ELECTION_MAX", "1s"),
    ];
    let dir = home.path().join("out/node-2");
    let report = tollgate(&dir, "config check --output json", &variables).json(Exit::Ok);
    assert_eq!(
        json!([report["kind"], report["cluster"], report["node"]]),
        json!(["node", "2024", 2])
    );
    assert_eq!(report["environment"].as_array().unwrap().len(), 13);
    assert!(report["certificate_days_left"].as_u64() > Some(360));
    assert!(!dir.join("data").exists());
    let expected = "the configuration in the environment: missing field `node`";
    tollgate(&dir, "config check", &variables[..1]).fails(Exit::Usage, &[expected]);
}

#[test]
fn config_check_names_the_wrong_variable_or_file() {
    let home = files_only();
    let check = |name: &str, value: &str, options: &str| {
        let file = match name.starts_with("NODE") {
            true => "out/node-1/node.toml",
            false => "out/edge-a/edge.toml",
        };
        let line = format!("config check {file} {options}");
        tollgate(home.path(), &line, &[(&format!("TOLLGATE_{name}"), value)])
    };
    for (name, value, expected) in [
        (
            "NODE__RAFT__BEAT",
            "1s",
            "(from TOLLGATE_NODE__RAFT__BEAT): unknown field",
        ),
        (
            "NODE__RAFT__HEARTBEAT",
            "1m",
            "expected 20 to 5000 milliseconds",
        ),
        (
            "NODE__NODE",
            "hunter2",
            "`node` (from TOLLGATE_NODE__NODE): found a string",
        ),
        ("NODE__NODE", "2", "expected node 2 of cluster 2024"),
        ("NODE__NODE__ID", "2", "is not a section"),
        (
            "NODE__MEMBER__4__NODE",
            "5",
            "found position 4, expected at most 3",
        ),
        (
            "NODE__MEMBER__1__QUIC",
            "nowhere",
            "`member.quic`: found `nowhere`",
        ),
        (
            "NODE__raft",
            "{}",
            "TOLLGATE_NODE__raft does not name a setting",
        ),
        ("NODE__PEPPER__FILE", "missing", "cannot read the pepper"),
        (
            "EDGE__EDGE__CLUSTER",
            "other",
            "expected an edge of cluster other",
        ),
        (
            "EDGE__PROXY__LISTEN",
            "127.0.0.1:8080",
            "missing field `upstream`",
        ),
        (
            "EDGE__OAUTH__INTROSPECTION",
            "hunter2",
            "found a string, expected a sequence",
        ),
    ] {
        let said = check(name, value, "");
        said.fails(Exit::Usage, &[expected]);
        assert!(!said.err().contains("hunter2"), "{said}");
    }
    for (name, value, options) in [
        ("NODE__PEPPER__FILE", "missing", "--settings-only"),
        ("EDGE__HTTP__LEGACY_HEADERS", "true", ""),
        ("EDGE__HTTP__PENALTY_BOX", "{}", ""),
        ("EDGE__HTTP__TRUSTED_PROXIES", "['10.0.0.0/8']", ""),
    ] {
        let said = check(name, value, options);
        assert_eq!(said.exit(), Exit::Ok, "{said}");
    }
}

#[test]
fn a_failed_start_is_logged_as_json_whatever_the_filter() {
    let home = tempfile::tempdir().unwrap();
    let variables = [JSON_LOGS, ("TOLLGATE_LOG", "off")];
    let said = tollgate(home.path(), "server --config missing.toml", &variables);
    said.fails(Exit::Usage, &["missing.toml"]);
    assert_eq!(log_lines(&said.err())[0]["fields"]["exit_code"], 2);
}
