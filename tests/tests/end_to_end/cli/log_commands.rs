//! Tests what `backtest` and `replay` do with logs from behind a load balancer, from standard
//! input, and with unreadable lines.

use serde_json::Value;
use std::fs::{self, File};
use std::process::Command;
use std::sync::Arc;
use tollgate_edge::{FakeEdge, Reason};
use tollgate_gateway::{Door, HttpConfig};

const PLAN: &str = "[[plan]]\nid = \"p\"\n[[plan.limit]]\nname = \"daily\"\nmeter = \"requests\"\n\
                    per = \"customer\"\nquota = 2\nwindow = \"day\"\n";

/// Five requests of three clients. The first client exceeds the quota of [`PLAN`] once.
const CLIENTS: [&str; 5] = [
    "192.0.2.1",
    "192.0.2.1",
    "198.51.100.2",
    "192.0.2.1",
    "203.0.113.3",
];

struct Ended {
    code: Option<i32>,
    out: String,
    err: String,
}

/// Runs the program with `log` on its standard input, in a directory that has `file`.
fn run(args: &[&str], log: &str, file: &str, log_level: &str) -> Ended {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("file"), file).unwrap();
    fs::write(dir.path().join("log"), log).unwrap();
    let output = Command::new(crate::process::PROGRAM)
        .args(args)
        .current_dir(&dir)
        .env("TOLLGATE_LOG", log_level)
        .stdin(File::open(dir.path().join("log")).unwrap())
        .output()
        .unwrap();
    Ended {
        code: output.status.code(),
        out: String::from_utf8(output.stdout).unwrap(),
        err: String::from_utf8(output.stderr).unwrap(),
    }
}

fn backtest(log: &str, more: &[&str]) -> Ended {
    run(
        &[&["backtest", "-", "--plan", "file"], more].concat(),
        log,
        PLAN,
        "info",
    )
}

/// Returns the numbers of requests, subjects and refusals, and the warnings.
fn counts(log: &str, more: &[&str]) -> ([u64; 3], String) {
    let ended = backtest(log, &[more, &["--output", "json"]].concat());
    assert_eq!(ended.code, Some(0), "{}", ended.err);
    let report: Value = serde_json::from_str(&ended.out).unwrap();
    let subjects = report["by_subject"].as_array().unwrap().len() as u64;
    let count = |name: &str| report[name].as_u64().unwrap();
    ([count("requests"), subjects, count("refused")], ended.err)
}

/// Writes a line for each of [`CLIENTS`], with the client in place of `CLIENT` and the line's
/// number in place of `#`.
fn log_of(template: &str) -> String {
    let line = |(number, client): (usize, &&str)| {
        template
            .replace("CLIENT", client)
            .replace('#', &number.to_string())
            + "\n"
    };
    CLIENTS.iter().enumerate().map(line).collect()
}

fn combined(head: &str, tail: &str) -> String {
    log_of(&format!(
        r#"{head} - - [09/Jun/2025:08:30:1# +0000] "GET /a HTTP/1.1" 200 9 "-" "curl/8"{tail}"#
    ))
}

#[test]
fn the_same_traffic_gives_the_same_result_however_it_is_logged() {
    for log in [
        format!("\u{feff}{}", combined("CLIENT", "")),
        combined("CLIENT:4011#", ""),
        combined("CLIENT, 10.1.0.2", ""),
        combined("jobs.test:443 CLIENT", ""),
        log_of(
            r#"{"time_iso8601":"2025-06-09T08:30:1#+00:00","remote_addr":"CLIENT","request":"GET /a HTTP/1.1"}"#,
        ),
        log_of(
            r#"[2025-06-09T08:30:1#.125Z] "GET /a HTTP/2" 200 - 0 9 31 30 "CLIENT" "curl/8" "4f" "jobs" "10.2.0.8:80""#,
        ),
    ] {
        assert_eq!(counts(&log, &[]), ([5, 3, 1], String::new()), "{log}");
    }
    let log = log_of(r#"{"at":174945781#,"tenant":"CLIENT","request":"GET /a HTTP/1.1"}"#);
    let options = [
        "--by",
        "user",
        "--field",
        "user=tenant",
        "--field",
        "time=at",
    ];
    assert_eq!(counts(&log, &options).0, [5, 3, 1]);
}

#[test]
fn a_log_from_behind_a_load_balancer_gets_a_warning_that_names_the_remedy() {
    let log = combined("10.1.0.2", r#" "CLIENT""#);
    let (found, warning) = counts(&log, &[]);
    assert_eq!(found, [5, 1, 3]);
    assert!(
        warning.contains("100 % of the requests come from the private address 10.1.0.2"),
        "{warning}"
    );
    assert!(warning.contains("--by forwarded-for"), "{warning}");
    assert_eq!(
        counts(&log, &["--by", "forwarded-for"]),
        ([5, 3, 1], String::new())
    );

    // Health checks have no header and no subject. Direct clients count for their own address.
    let mixed = log + &combined("10.1.0.2", r#" "-""#) + &combined("192.0.2.9", r#" "-""#);
    assert_eq!(counts(&mixed, &["--by", "forwarded-for"]).0, [10, 4, 4]);

    let many_private: String = (0..9)
        .map(|net| combined(&format!("10.1.{net}.#"), ""))
        .collect();
    assert_eq!(counts(&many_private, &[]), ([45, 45, 0], String::new()));
}

#[test]
fn a_log_in_which_no_line_has_the_subject_is_an_error() {
    for (by, message) in [
        ("user", "no line has a user"),
        ("forwarded-for", "no line has an X-Forwarded-For address"),
    ] {
        let ended = backtest(&combined("10.1.0.2", ""), &["--by", by]);
        assert_eq!((ended.code, &*ended.out), (Some(2), ""));
        assert!(ended.err.contains(message), "{}", ended.err);
    }
}

#[test]
fn unreadable_lines_are_reported_first_and_fail_the_command_if_they_are_most() {
    let with = |line: &str, count| backtest(&(combined("CLIENT", "") + &line.repeat(count)), &[]);
    let half = with("noise\n", 5);
    assert_eq!(half.code, Some(0));
    assert!(
        half.out.starts_with("5 of 10 lines could not be read.\n"),
        "{}",
        half.out
    );
    let most = with("noise\n", 6);
    assert_eq!(most.code, Some(1));
    assert!(
        most.err
            .contains("6 of 11 lines could not be read. That is too many"),
        "{}",
        most.err
    );
    let blank = with("\n", 6);
    assert_eq!(blank.code, Some(0));
    assert!(
        blank.out.starts_with("5 requests of 3 subjects"),
        "{}",
        blank.out
    );
}

#[test]
fn a_rate_without_a_burst_admits_a_second_of_it_and_gets_a_warning_with_both_remedies() {
    let plan = "plan = [{ id = 'p', limit = [{ name = 'pace', rate = '200/min' }] }]";
    let line = "192.0.2.1 - - [09/Jun/2025:08:30:10 +0000] \"GET /a HTTP/1.1\" 200 9\n";
    let args = ["backtest", "-", "--plan", "file", "--output", "json"];
    let ended = run(&args, &line.repeat(10), plan, "info");
    let report: Value = serde_json::from_str(&ended.out).unwrap();
    assert_eq!(report["refused"], 7, "{report}");
    let remedies = r#"add burst = 200, or replace the rate with quota = 200 and window = "minute""#;
    assert!(ended.err.contains(remedies), "{}", ended.err);
}

#[test]
fn standard_input_is_read_only_once() {
    let ended = backtest("", &["-"]);
    assert_eq!(ended.code, Some(2));
    assert!(
        ended.err.contains("can be given only once"),
        "{}",
        ended.err
    );
}

#[test]
fn an_unknown_log_level_gets_a_warning() {
    let ended = run(&["completions", "bash"], "", "", "verbose");
    assert_eq!(ended.code, Some(0));
    assert!(
        ended
            .err
            .contains("TOLLGATE_LOG: ignoring the unknown log level \"verbose\""),
        "{}",
        ended.err
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn replay_reads_standard_input_and_looks_up_forwarded_clients() {
    let edge = Arc::new(FakeEdge::new());
    let key = edge.add_key("acme", &[("daily", 99)]).unwrap();
    let keys = format!(r#"{{"192.0.2.1": "{key}"}}"#);
    let listen = "127.0.0.1:0".parse().unwrap();
    let door = Door::open(edge.clone(), &HttpConfig { listen })
        .await
        .unwrap();
    let addr = door.local_addr().to_string();
    tokio::spawn(door.serve(std::future::pending()));
    let replay = |log: &str, by| {
        run(
            &["replay", "-", "--keys", "file", "--addr", &addr, "--by", by],
            log,
            &keys,
            "info",
        )
    };
    let log = combined("10.1.0.2", r#" "CLIENT""#);
    let ended = replay(&log, "forwarded-for");
    assert_eq!((ended.code, &*ended.err), (Some(0), ""));
    assert_eq!(edge.check_counts().of(Reason::Ok), 3);
    assert!(replay(&log, "ip").err.contains("--by forwarded-for"));
    assert_eq!(replay(&log, "user").code, Some(2));
    let ended = replay(&(log + &"noise\n".repeat(6)), "forwarded-for");
    assert_eq!(ended.code, Some(1));
    assert!(
        ended.out.starts_with("6 of 11 lines could not be read.\n"),
        "{}",
        ended.out
    );
}

const ROUTED_PLAN: &str = r#"
[[meter]]
id = "bytes"
[[route]]
id = "file"
match = "GET /files/{name}"
measure = { bytes = "response_bytes" }
charge_on = "success"
[[route]]
id = "export"
match = "GET /export"
feature = "export"
[[route]]
id = "health"
match = "GET /healthz"
public = true
[[plan]]
id = "p"
features = { export = false }
[[plan.limit]]
name = "traffic"
meter = "bytes"
quota = 1000
window = "day"
overage = "bill"
overage_cap = 500
"#;

#[test]
fn routes_price_each_line_by_its_path_status_and_bytes() {
    let line = |(path, status, bytes): (&str, u16, u64)| {
        format!(
            "192.0.2.1 - - [17/May/2015:10:05:03 +0000] \"GET {path} HTTP/1.1\" {status} {bytes}\n"
        )
    };
    let log = [
        ("/files/a", 200, 900),
        ("/files/b", 404, 5000),
        ("/healthz", 200, 2),
        ("/export", 200, 1),
        ("/files/../export", 200, 1),
        ("/files/c", 200, 600),
        ("/files/d", 200, 1),
    ];
    let log = log.map(line).concat();
    let ended = run(
        &["backtest", "-", "--plan", "file", "--output", "json"],
        &log,
        ROUTED_PLAN,
        "info",
    );
    assert_eq!(ended.code, Some(0), "{}", ended.err);
    let report: Value = serde_json::from_str(&ended.out).unwrap();
    let refused =
        serde_json::json!({"traffic": 1, "insufficient_scope": 1, "feature_not_entitled": 1});
    assert_eq!(report["by_limit"], refused);
    assert_eq!(
        report["usage"],
        serde_json::json!({"bytes": 1500, "requests": 2})
    );
    assert_eq!(report["overage"], serde_json::json!({"traffic": 500}));
    let text = run(
        &["backtest", "-", "--plan", "file"],
        &log,
        ROUTED_PLAN,
        "info",
    )
    .out;
    assert!(
        text.contains("overage on traffic") && text.contains("usage of bytes"),
        "{text}"
    );
}
