//! Tests `tollgate chaos` on real clusters, with hooks that act on the test's own processes.

use super::receiver::{Receiver, Reply};
use crate::cluster::Cluster;
use crate::process::{Exit, PROGRAM, Process, Said, run, until};
use crate::{check, credential_under, usage};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use tollgate::chaos::report::{
    Fact, Fault, LimitChange, LimitUse, Outcome, Property, Recovery, Report,
};

/// The operator's own catalog. Its routes refuse every key that lacks the scope.
const CATALOG: &str = r#"
    route = [
      { id = "health", match = "GET /healthz", public = true },
      { id = "order", match = "GET /v1/orders/{id}", scopes = ["orders:read"] },
    ]
    plan = [{ id = "pro", scopes = ["orders:read"] }]
    customer = [{ id = "acme" }]
    license = [{ id = "acme-starter", customer = "acme", plan = "pro" }]
"#;

/// Starts three nodes and an edge, and returns them with a live key.
fn start() -> (Cluster, String) {
    let mut cluster = Cluster::elsewhere();
    let edit = |file: &str, change: &dyn Fn(String) -> String| {
        let path = cluster.dir().join(file);
        fs::write(&path, change(fs::read_to_string(&path).unwrap())).unwrap();
    };
    edit("edge.toml", &|text| {
        text.replace("\n[edge]\n", "\n[edge]\nmax_stale = \"4s\"\n")
    });
    for file in ["node1.toml", "node2.toml", "node3.toml"] {
        edit(file, &|text| {
            text + "\n[delivery]\nallow_networks = [\"127.0.0.1/32\"]\n"
        });
    }
    cluster.start_nodes();
    let credential = credential_under(&cluster, CATALOG);
    cluster.start_edge();
    (cluster, credential)
}

/// Writes the hooks file, and returns the command line with further options.
fn command_line(cluster: &Cluster, hooks: &str, options: &str) -> String {
    fs::write(cluster.dir().join("hooks.toml"), hooks).unwrap();
    let [a, b, c] = [1, 2, 3].map(|node| cluster.admin_address(node));
    format!(
        "chaos --hooks hooks.toml --addr {a},{b},{c} --tls-dir tls --edge http://{} --rate 50 \
         --max-stale 4s --recovery-timeout 120s --seed 7 --output json {options}",
        cluster.edge_address()
    )
}

fn chaos(cluster: &Cluster, hooks: &str, options: &str) -> Said {
    let line = command_line(cluster, hooks, options);
    run(
        &cluster.dir(),
        &Vec::from_iter(line.split_whitespace()),
        &[],
    )
}

/// Runs an admin command until the cluster answers it.
fn admin(cluster: &Cluster, line: &str) -> Value {
    cluster.done(line)
}

fn rows(listing: &Value) -> impl Iterator<Item = &Value> {
    listing.as_array().unwrap().iter()
}

fn is_of_the_test(record: &Value) -> bool {
    let names = [&record["id"], &record["license"]];
    let mut names = names.into_iter().filter_map(Value::as_str);
    names.any(|name| name.starts_with("tollgate-chaos-"))
}

fn must_be_cleaned_up(cluster: &Cluster) {
    until("only revoked test keys and cancelled licenses", || {
        let (keys, licenses) = (admin(cluster, "key list"), admin(cluster, "license list"));
        let keys: Vec<_> = rows(&keys).filter(|key| is_of_the_test(key)).collect();
        assert!(keys.iter().all(|key| key["environment"] == "test"));
        let mut licenses = rows(&licenses).filter(|license| is_of_the_test(license));
        let is_clean = keys.iter().all(|key| key["revoked"] == true)
            && licenses.all(|license| license["status"] == "cancelled");
        (is_clean && !keys.is_empty()).then_some(())
    });
}

#[test]
fn a_cluster_passes_and_nothing_of_the_test_is_billed() {
    let (mut cluster, credential) = start();
    let dir = cluster.dir();
    let sink = Receiver::start(|_, _| Reply::With(204, ""));
    let create = format!("sink create all --format cloudevents --url {}", sink.url());
    admin(
        &cluster,
        &format!("{create} --reason test --idempotency-key sink"),
    );
    let catalog_before = admin(&cluster, "export");

    let pids = cluster.node_pids();
    fs::write(dir.join("node3.pid"), pids[2].to_string()).unwrap();
    let hooks = format!(
        r#"
        pause = "1s"
        [[fault]]
        name = "pause a node"
        targets = ["{}", "{}"]
        start = "kill -STOP $TARGET # hunter2"
        stop = "kill -CONT $TARGET"
        duration = "3s"
        [[fault]]
        name = "kill a node"
        start = "echo $LEADER $LEADER_HOST > leader; kill -KILL $(cat node3.pid)"
        stop = "touch restart; while [ -e restart ]; do sleep 0.1; done"
        duration = "3s"
        "#,
        pids[0], pids[1]
    );
    let line = command_line(&cluster, &hooks, "--duration 5s --report out");
    // If the test fails, this process is killed before the nodes, whose ids its hooks hold.
    let mut running = Process::spawn(
        &dir,
        "chaos",
        Command::new(PROGRAM).args(line.split_whitespace()),
    );
    until("the end of the chaos test", || {
        if dir.join("restart").exists() {
            cluster.lose_node_number(3);
            cluster.start_node(3);
            fs::write(dir.join("node3.pid"), cluster.node_pids()[2].to_string()).unwrap();
            fs::remove_file(dir.join("restart")).unwrap();
        }
        running.has_ended().then_some(())
    });
    running.must_end_cleanly();

    let read = |file| fs::read_to_string(dir.join("out").join(file)).unwrap();
    let (json, html) = (read("report.json"), read("report.html"));
    let report: Report = serde_json::from_str(&json).unwrap();
    let kinds: BTreeSet<&str> = report.faults.iter().map(|it| it.kind.as_str()).collect();
    assert_eq!(kinds, BTreeSet::from(["kill a node", "pause a node"]));
    assert!(html.contains("<title>Passed: ") && html.contains("--seed=7"));
    for secret in ["tg_test_", "hunter2"] {
        assert!(!html.contains(secret) && !json.contains(secret), "{secret}");
    }

    let leader = fs::read_to_string(dir.join("leader")).unwrap();
    assert!(
        (1..=3).any(|id| leader == format!("{id} 127.0.0.1\n")),
        "{leader}"
    );

    must_be_cleaned_up(&cluster);
    let mut catalog = admin(&cluster, "export");
    for records in catalog.as_object_mut().unwrap().values_mut() {
        if let Some(records) = records.as_array_mut() {
            records.retain(|record| !is_of_the_test(record));
        }
    }
    assert_eq!(catalog, catalog_before);

    // One live unit shows that the export, the statements and the sink do report what is billable.
    until("a live unit", || {
        (check(&cluster, &credential)["allowed"] == true).then_some(())
    });
    usage(&cluster, |usage| usage[0]["units"] == 1);
    admin(&cluster, "usage seal --reason test");
    until("the sink to pass every record", || {
        let status = admin(&cluster, "sink get all")["status"].take();
        let is_done = status["delivered"] == 1 && status["pending"] == 0;
        (is_done && status["skipped"].as_u64() >= Some(12)).then_some(())
    });
    let sent: String = sink.requests().into_iter().map(|it| it.body).collect();
    let exported = until("the export", || {
        let said = cluster.admin_for_people(&["usage", "export"]);
        (said.exit() == Exit::Ok).then(|| said.out())
    });
    let statements = admin(&cluster, "statement list").to_string();
    for billed in [sent, exported, statements] {
        let is_clean = billed.contains("acme") && !billed.contains("tollgate-chaos");
        assert!(is_clean, "{billed}");
    }
}

#[test]
fn an_edge_that_admits_everything_fails_the_test() {
    let (cluster, _) = start();
    let planted = Receiver::start(|_, _| Reply::With(200, r#"{"allowed":true,"reason":"ok"}"#));
    let hooks =
        "pause = '1s'\n[[fault]]\nname = 'none'\nstart = 'true'\nstop = 'true'\nduration = '1s'";
    let options = format!("--duration 1s --edge {} --report out", planted.address);
    let summary = chaos(&cluster, hooks, &options).json(Exit::Violated);
    let violated = rows(&summary["properties"]).filter(|it| it["status"] == "violated");
    let violated: Vec<&Value> = violated.map(|property| &property["name"]).collect();
    let expected = json!(["No quota is exceeded", "Revoked keys stay refused"]);
    assert_eq!(json!(violated), expected, "{summary}");
    let html = fs::read_to_string(cluster.dir().join("out/report.html")).unwrap();
    assert!(html.contains("<title>Failed: "));
    assert!(html.contains(&format!("The edge at {} admitted the key", planted.address)));
    must_be_cleaned_up(&cluster);
}

#[test]
fn the_stop_command_always_runs_and_roles_and_approvals_are_respected() {
    let (cluster, _) = start();
    let hooks = |fields: &str| {
        format!("pause = '1s'\n[[fault]]\nname = 'f'\nstop = 'touch stopped'\n{fields}")
    };
    let stopped = cluster.dir().join("stopped");
    // The hook's parent is the command under test. Its fault would last at least half an hour.
    let interrupt = "start = 'kill -INT $PPID'\nduration = '1h'";
    for (fields, problem) in [
        (interrupt, "was interrupted"),
        ("start = 'exit 3'", "failed (exit status: 3)"),
        (
            "start = 'sleep 600'\ntimeout = '1s'",
            "within 1 s and was killed",
        ),
    ] {
        let summary = chaos(&cluster, &hooks(fields), "--duration 1s").json(Exit::Failed);
        assert_eq!(summary["verdict"], "inconclusive", "{summary}");
        let found = summary["problems"][0].as_str().unwrap();
        assert!(found.contains(problem), "{summary}");
        // On a busy machine, the stop command can miss the short timeout too.
        let has_run = fs::remove_file(&stopped).is_ok();
        assert!(has_run || found.contains("stop command of \"f\" did not finish"));
    }
    must_be_cleaned_up(&cluster);

    let hooks = hooks("start = 'true'");
    let customers = admin(&cluster, "customer list");
    let schedule = chaos(&cluster, &hooks, "--dry-run").json(Exit::Ok);
    assert_eq!(schedule["faults"][0]["name"], "f");
    let line = command_line(&cluster, &hooks, "");
    let line = line.replace(&format!(",{}", cluster.admin_address(3)), "");
    let words = Vec::from_iter(line.split_whitespace());
    run(&cluster.dir(), &words, &[]).fails(Exit::Usage, &["node 3 is missing"]);
    let certs = [
        "certs",
        "--dir",
        "tls",
        "--cluster",
        "demo",
        "--operator",
        "olga",
    ];
    assert_eq!(run(&cluster.dir(), &certs, &[]).exit(), Exit::Ok);
    chaos(&cluster, &hooks, "--role operator --admin olga")
        .fails(Exit::Failed, &["olga has the role operator"]);
    admin(
        &cluster,
        "change policy --require keys,credits --reason test --idempotency-key policy",
    );
    until("the first node to know the policy", || {
        admin(&cluster, "change policy")["kinds"].get(0).map(drop)
    });
    chaos(&cluster, &hooks, "").fails(
        Exit::Failed,
        &["changes to keys need", "Nothing was changed"],
    );
    assert_eq!(admin(&cluster, "customer list"), customers);
    assert!(!stopped.exists());
}

/// The page is left in cargo's temporary directory, for whoever changes its layout.
#[test]
fn the_page_of_an_hour_with_200_faults_is_small_and_escapes_all_text() {
    const HOSTILE: &str = "<script>'\"&";
    let mut property = Property::new(HOSTILE, HOSTILE);
    (0..25).for_each(|n| property.violate(Some(n * 100_000), HOSTILE));
    let mut quota = LimitUse {
        name: HOSTILE.to_owned(),
        limit: 10_000,
        changes: vec![LimitChange {
            at_ms: 600_000,
            limit: 30_000,
        }],
        ..LimitUse::default()
    };
    let fault = |n: u64| Fault {
        kind: format!("{HOSTILE} of kind {}", n * 7 % 16),
        detail: HOSTILE.to_owned(),
        start_ms: n * 18_000,
        end_ms: n * 18_000 + 2000 + n % 7 * 1000,
        recovery: Recovery::AfterMs(n * n * 37 % 3000),
    };
    let mut report = Report {
        title: HOSTILE.to_owned(),
        duration_ms: 3_600_000,
        replay: ["chaos", "a b", HOSTILE].map(str::to_owned).into(),
        setup: vec![Fact::new(HOSTILE, HOSTILE)],
        properties: vec![property],
        faults: (0..200).map(fault).collect(),
        recovery_target_ms: Some(5000),
        problems: vec![HOSTILE.to_owned()],
        notes: vec![HOSTILE.to_owned()],
        ..Report::default()
    };
    for ms in (0..3_600_000).step_by(100) {
        if ms % 90_000 < 1500 {
            report.traffic.record(ms, Outcome::Unknown, 2_000_000);
        } else if ms % 1300 == 0 {
            report.traffic.record_refusal(ms, HOSTILE, 300);
        } else {
            report
                .traffic
                .record(ms, Outcome::Admitted, 200 + ms % 1700);
            quota.admitted.add(ms, 1);
        }
    }
    report.limits = vec![quota];
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("chaos-report");
    report.write(&directory).unwrap();

    let html = report.html();
    assert!(html.len() < 500_000, "{} bytes", html.len());
    for absent in ["<script", "src=", "href=", "url(", "NaN"] {
        assert!(!html.contains(absent), "{absent}");
    }
    assert!(html.contains("<pre>chaos &#39;a b&#39; &#39;&lt;script&gt;&#39;\\&#39;&#39;&quot;"));
    assert!(html.contains("15 further violations not shown"));
    let json = fs::read(directory.join("report.json")).unwrap();
    assert_eq!(serde_json::from_slice::<Report>(&json).unwrap(), report);
    let empty = Report::default().html();
    assert!(empty.contains("Inconclusive") && !empty.contains("NaN"));
}
