//! Compares `tollgate backtest` with a naive recount that shares no code with it, and tests its
//! handling of unusual logs and invalid files.

use flate2::read::GzDecoder;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use tempfile::TempDir;

const FIXTURE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../crates/tollgate/testdata/access.log.gz"
);

/// The shipped log as text.
fn shipped() -> String {
    let mut text = String::new();
    let file = std::fs::File::open(FIXTURE).unwrap();
    GzDecoder::new(file).read_to_string(&mut text).unwrap();
    text
}

/// Who asked when, in seconds since 1970, in the order of the log.
fn requests(log: &str) -> Vec<(u64, &str)> {
    log.lines()
        .map(|line| {
            let (client, rest) = line.split_once(' ').unwrap();
            let at = &rest[rest.find('[').unwrap() + 1..];
            let number = |from: usize, to: usize| at[from..to].parse::<u64>().unwrap();
            assert!(at[2..].starts_with("/May/2015:") && at[20..].starts_with(" +0000]"));
            // 1 May 2015 was the 16,556th day after 1 January 1970.
            let day = 16_556 + number(0, 2) - 1;
            let second = number(12, 14) * 3600 + number(15, 17) * 60 + number(18, 20);
            (day * 86_400 + second, client)
        })
        .collect()
}

/// A limit as the recount understands it.
#[derive(Clone, Copy)]
enum Limit {
    /// So many in each stretch of time; stretches begin so many seconds early in UTC.
    Quota {
        units: u64,
        each_s: u64,
        early_s: u64,
    },
    /// Generic cell rate algorithm: so many an hour, and so many at once.
    Rate { per_hour: u128, burst: u128 },
}

/// By client: how many requests, and how many each limit refused.
type Recount = BTreeMap<String, (u64, Vec<u64>)>;

fn recount(log: &str, limits: &[Limit]) -> Recount {
    let mut requests = requests(log);
    requests.sort_by_key(|(at, _)| *at);
    let mut used = BTreeMap::<(&str, usize, u64), u64>::new();
    let mut arrivals = BTreeMap::<(&str, usize), u128>::new();
    let mut found = Recount::new();
    for (at, client) in requests {
        // Time is counted in ticks of 1/per_hour seconds, so one request takes 3600 ticks.
        let theoretical = |arrivals: &BTreeMap<_, u128>, n, now: u128| {
            now.max(arrivals.get(&(client, n)).copied().unwrap_or(0))
        };
        let window = |each_s, early_s| (at + early_s) / each_s;
        let short = limits
            .iter()
            .enumerate()
            .position(|(n, limit)| match *limit {
                Limit::Quota {
                    units,
                    each_s,
                    early_s,
                } => {
                    let window = window(each_s, early_s);
                    used.get(&(client, n, window)).copied().unwrap_or(0) == units
                }
                Limit::Rate { per_hour, burst } => {
                    let now = u128::from(at) * per_hour;
                    theoretical(&arrivals, n, now) > now + (burst - 1) * 3600
                }
            });
        let entry = found.entry(client.to_owned());
        let (requests, refused) = entry.or_insert_with(|| (0, vec![0; limits.len()]));
        *requests += 1;
        if let Some(n) = short {
            refused[n] += 1;
            continue;
        }
        for (n, limit) in limits.iter().enumerate() {
            match *limit {
                Limit::Quota {
                    each_s, early_s, ..
                } => {
                    *used
                        .entry((client, n, window(each_s, early_s)))
                        .or_default() += 1;
                }
                Limit::Rate { per_hour, .. } => {
                    let now = u128::from(at) * per_hour;
                    let next = theoretical(&arrivals, n, now) + 3600;
                    arrivals.insert((client, n), next);
                }
            }
        }
    }
    found
}

/// A directory with plan files and logs.
struct Desk(TempDir);

impl Desk {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn file(&self, name: &str, text: &str) -> String {
        let path = self.path(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }
}

fn run(args: &[&str]) -> Output {
    let mut command = Command::new(crate::process::PROGRAM);
    command.arg("backtest").args(args).output().unwrap()
}

/// What it prints for programs; it must succeed.
fn found(args: &[&str]) -> Value {
    let output = run(&[args, &["--output", "json"]].concat());
    assert!(output.status.success(), "{args:?}: {}", words(&output));
    serde_json::from_slice(&output.stdout).unwrap()
}

/// What it says and how it ends when it must fail.
fn fails(args: &[&str]) -> (Option<i32>, String) {
    let output = run(args);
    assert!(!output.status.success(), "{args:?}");
    (output.status.code(), words(&output))
}

fn words(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).unwrap()
}

/// A plan file: limits by name, each with the lines that say how much.
fn plan(id: &str, limits: &[(&str, &str)]) -> String {
    let mut text = format!("[[plan]]\nid = \"{id}\"\n");
    for (name, amount) in limits {
        text += &format!(
            "[[plan.limit]]\nname = \"{name}\"\nmeter = \"requests\"\nper = \"customer\"\n{amount}\n"
        );
    }
    text
}

fn names<'a>(limits: &[(&'a str, &str)]) -> Vec<&'a str> {
    limits.iter().map(|(name, _)| *name).collect()
}

/// A report as a recount: what the plan refused, or the second one.
fn as_recount(report: &Value, names: &[&str], against: bool) -> Recount {
    let subjects = report["by_subject"].as_array().unwrap().iter();
    let each = subjects.map(|subject| {
        let answer = if against {
            &subject["against"]
        } else {
            subject
        };
        let count = |value: &Value| value.as_u64().unwrap();
        let refused = names.iter();
        let refused: Vec<u64> = refused
            .map(|name| answer["by_limit"][name].as_u64().unwrap_or(0))
            .collect();
        let requests = count(&subject["requests"]);
        assert_eq!(count(&answer["refused"]), refused.iter().sum::<u64>());
        assert_eq!(
            count(&answer["admitted"]) + count(&answer["refused"]),
            requests
        );
        (
            subject["subject"].as_str().unwrap().to_owned(),
            (requests, refused),
        )
    });
    each.collect()
}

/// The totals of a report against those of a recount.
fn check_totals(report: &Value, names: &[&str], recount: &Recount) {
    let refused = |n: usize| recount.values().map(|(_, refused)| refused[n]).sum::<u64>();
    let by_limit: Vec<u64> = (0..names.len()).map(refused).collect();
    let all: u64 = by_limit.iter().sum();
    let requests: u64 = recount.values().map(|(requests, _)| requests).sum();
    assert!(all > 0, "a recount that refuses nothing shows nothing");
    for (name, refused) in names.iter().zip(&by_limit) {
        assert_eq!(report["by_limit"][name], json!(refused), "{name}");
    }
    assert_eq!(report["refused"], json!(all));
    assert_eq!(report["admitted"], json!(requests - all));
    let steps = report["over_time"]["refused"].as_array().unwrap();
    assert_eq!(steps.iter().filter_map(Value::as_u64).sum::<u64>(), all);
}

#[test]
fn it_agrees_with_a_naive_recount_of_the_shipped_log() {
    const DAY: u64 = 86_400;
    let daily = |units, early_s| Limit::Quota {
        units,
        each_s: DAY,
        early_s,
    };
    let rate = |per_hour, burst| Limit::Rate { per_hour, burst };
    // Names, amounts, the same for the recount, and the zone.
    type Case<'a> = (&'a [(&'a str, &'a str)], &'a [Limit], &'a str);
    let cases: [Case<'_>; 7] = [
        (
            &[("daily", "quota = 20\nwindow = \"day\"")],
            &[daily(20, 0)],
            "UTC",
        ),
        // India is 5½ hours ahead, Central Europe in May 2: their days begin that much earlier.
        (
            &[("daily", "quota = 20\nwindow = \"day\"")],
            &[daily(20, 19_800)],
            "Asia/Kolkata",
        ),
        (
            &[("daily", "quota = 7\nwindow = \"day\"")],
            &[daily(7, 7200)],
            "Europe/Berlin",
        ),
        (
            &[("pace", "rate = \"10/min\"\nburst = 5")],
            &[rate(600, 5)],
            "UTC",
        ),
        (
            &[("pace", "rate = \"7/h\"\nburst = 3")],
            &[rate(7, 3)],
            "UTC",
        ),
        (
            &[
                ("pace", "rate = \"1/s\""),
                ("daily", "quota = 30\nwindow = \"day\""),
                ("hourly", "quota = 9\nwindow = \"hour\""),
            ],
            &[
                rate(3600, 1),
                daily(30, 0),
                Limit::Quota {
                    units: 9,
                    each_s: 3600,
                    early_s: 0,
                },
            ],
            "UTC",
        ),
        (
            &[
                ("month", "quota = 100\nwindow = \"month\""),
                ("pace", "rate = \"90/h\"\nburst = 11"),
            ],
            &[
                Limit::Quota {
                    units: 100,
                    each_s: u64::MAX / 2,
                    early_s: 0,
                },
                rate(90, 11),
            ],
            "Asia/Kolkata",
        ),
    ];
    let (desk, log) = (Desk::new(), shipped());
    let files: Vec<String> = cases
        .iter()
        .enumerate()
        .map(|(n, (limits, ..))| desk.file(&format!("{n}.toml"), &plan("p", limits)))
        .collect();
    for (n, (limits, same, zone)) in cases.iter().enumerate() {
        let next = (n + 1) % cases.len();
        let names_of = names(limits);
        let report = found(&[
            FIXTURE,
            "--plan",
            &files[n],
            "--against",
            &files[next],
            "--time-zone",
            zone,
        ]);
        let expected = recount(&log, same);
        assert_eq!(as_recount(&report, &names_of, false), expected, "case {n}");
        assert_eq!(report["requests"], 10_000);
        check_totals(&report, &names_of, &expected);
        // The second plan is judged as it is alone, where its recount holds in this zone.
        if cases[next].2 == *zone {
            let (expected, names_of) = (recount(&log, cases[next].1), names(cases[next].0));
            assert_eq!(
                as_recount(&report, &names_of, true),
                expected,
                "case {n}, against {next}"
            );
            check_totals(&report["against"], &names_of, &expected);
        }
    }
}

const STRICT: &[(&str, &str)] = &[
    ("daily", "quota = 20\nwindow = \"day\""),
    ("pace", "rate = \"10/min\"\nburst = 5"),
];

#[test]
fn order_in_the_log_does_not_matter_within_the_bound() {
    let (desk, log) = (Desk::new(), shipped());
    let plan = desk.file("plan.toml", &plan("strict", STRICT));
    let by_subject =
        |args: &[&str]| found(&[args, &["--plan", &plan]].concat())["by_subject"].take();
    let expected = by_subject(&[FIXTURE]);

    let mut reversed: Vec<&str> = log.lines().collect();
    reversed.reverse();
    let reversed = desk.file("reversed.log", &reversed.join("\n"));
    assert_eq!(by_subject(&[&reversed, "--reorder", "400000"]), expected);

    // The logs of two servers, one of them rotated and given in the wrong order.
    let server = |n: usize, from: usize, to: usize| {
        let lines = log.lines().enumerate().skip(from).take(to - from);
        let lines: Vec<&str> = lines
            .filter(|(at, _)| at % 2 == n)
            .map(|(_, line)| line)
            .collect();
        desk.file(&format!("{n}-{from}.log"), &lines.join("\n"))
    };
    let logs = [
        server(0, 4000, 10_000),
        server(1, 0, 10_000),
        server(0, 0, 4000),
    ];
    assert_eq!(by_subject(&[&logs[0], &logs[1], &logs[2]]), expected);

    let (exit, said) = fails(&[&reversed, "--plan", &plan]);
    assert_eq!(exit, Some(1));
    assert!(
        said.contains("lines that are out of order by more than --reorder 300; the first is line "),
        "{said}"
    );
    assert!(
        said.contains("too many for a reliable result: the log is not in time order"),
        "{said}"
    );

    // One line of next year makes all after it late.
    let mut lines: Vec<String> = log.lines().map(str::to_owned).collect();
    lines[8999] = lines[8999].replace("/2015:", "/2016:");
    let ahead = desk.file("ahead.log", &lines.join("\n"));
    let (exit, said) = fails(&[&ahead, "--plan", &plan]);
    assert_eq!(exit, Some(1));
    assert!(said.contains("ahead.log, line 9000)"), "{said}");
}

fn line(client: &str, user: &str, time: &str) -> String {
    format!("{client} - {user} [{time}] \"GET /a/b HTTP/1.1\" 200 1\n")
}

/// This test fails if the process keeps the lines that it has read.
#[test]
fn a_log_larger_than_the_memory_it_may_have_is_judged() {
    const MEMORY_KIB: usize = 192 * 1024;
    const LINE_KIB: usize = 8;
    let desk = Desk::new();
    let plan = desk.file("plan.toml", &plan("strict", STRICT));
    let program = crate::process::PROGRAM;
    let script = format!(
        "ulimit -v {MEMORY_KIB} && exec '{program}' backtest /dev/stdin --plan '{plan}' --output json"
    );
    let mut child = Command::new("sh")
        .args(["-c", &script])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = 2 * MEMORY_KIB / LINE_KIB;
    let mut log = std::io::BufWriter::new(child.stdin.take().unwrap());
    let noise = "x".repeat(LINE_KIB * 1024);
    for n in 0..lines {
        let (minute, second) = (n / 60 % 60, n % 60);
        let time = format!(
            "17/May/2015:{:02}:{minute:02}:{second:02} +0000",
            n / 3600 % 24
        );
        let line = line(&format!("client-{}", n % 100), "-", &time);
        writeln!(log, "{} \"-\" \"{noise}\"", line.trim_end()).unwrap();
    }
    drop(log);
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success());
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["requests"], lines);
}

#[test]
fn what_lies_too_far_behind_is_left_out_and_counted() {
    let desk = Desk::new();
    let plan = desk.file(
        "plan.toml",
        &plan("one", &[("all", "quota = 1\nwindow = \"open\"")]),
    );
    let at = |second: &str| line("a", "-", &format!("17/May/2015:10:05:{second} +0000"));
    let log = desk.file(
        "a.log",
        &[
            at("30"),
            at("20"),
            at("19"),
            "no request\n".to_owned(),
            at("31"),
        ]
        .concat(),
    );
    let report = found(&[&log, "--plan", &plan, "--reorder", "10"]);
    assert_eq!(
        report["left_out"],
        json!({ "bad_lines": 1, "unnamed": 0, "late": 1 })
    );
    assert_eq!(
        report["by_subject"],
        json!([{
            "subject": "a", "requests": 3, "admitted": 1, "refused": 2, "by_limit": { "all": 2 },
            "first_refused": "2015-05-17T10:05:30Z", "last_refused": "2015-05-17T10:05:31Z",
            "worst_hour": { "start": "2015-05-17T10:00:00Z", "refused": 2 },
        }])
    );
    let said = words(&run(&[&log, "--plan", &plan, "--reorder", "10"]));
    assert!(said.contains("a.log: line 4: "), "{said}");
    assert!(
        said.contains("the first is line 3: it is 11 s older than the newest request before it"),
        "{said}"
    );
}

#[test]
fn whom_the_file_names_is_on_the_plan_of_its_license_in_its_time_zone() {
    let desk = Desk::new();
    let daily = |id, quota: u64| {
        plan(
            id,
            &[("daily", &format!("quota = {quota}\nwindow = \"day\""))],
        )
    };
    let customers = r#"
        [[customer]]
        id = "acme"
        time_zone = "Asia/Tokyo"
        [[license]]
        id = "acme-old"
        customer = "acme"
        plan = "one"
        status = "cancelled"
        [[license]]
        id = "acme-two"
        customer = "acme"
        plan = "two"
        time_zone = "America/New_York" # not that of limits per customer
    "#;
    let file = desk.file(
        "all.toml",
        &(daily("one", 1) + &daily("two", 2) + customers),
    );
    // Tokyo's day ends at 15:00 UTC.
    let times = [
        "17/May/2015:14:00:00 +0000",
        "17/May/2015:16:00:00 +0000",
        "18/May/2015:00:30:00 +0000",
    ];
    let log: String = times
        .iter()
        .flat_map(|time| ["acme", "acme", "else", "-"].map(|user| line("10.0.0.1", user, time)))
        .collect();
    let log = desk.file("users.log", &log);
    let refused = |more: &[&str]| {
        let report = found(
            &[
                &[
                    log.as_str(),
                    "--plan",
                    &file,
                    "--use",
                    "one",
                    "--by",
                    "user",
                ],
                more,
            ]
            .concat(),
        );
        assert_eq!(report["left_out"]["unnamed"], 3);
        let subjects = report["by_subject"].as_array().unwrap().clone();
        let refused = subjects
            .into_iter()
            .map(|row| (row["subject"].to_string(), row["refused"].as_u64().unwrap()));
        refused.collect::<BTreeMap<_, _>>()
    };
    let expected = |acme, other| {
        BTreeMap::from([
            ("\"acme\"".to_owned(), acme),
            ("\"else\"".to_owned(), other),
        ])
    };
    // Other subjects use the time zone of the file's customers, unless `--time-zone` is given.
    assert_eq!(refused(&[]), expected(2, 1));
    assert_eq!(refused(&["--time-zone", "UTC"]), expected(2, 1));
    assert_eq!(
        refused(&["--time-zone", "America/New_York"]),
        expected(2, 2)
    );
}

#[test]
fn logs_without_requests_and_with_one_are_judged_too() {
    let desk = Desk::new();
    let plan = desk.file(
        "plan.toml",
        &plan(
            "none",
            &[
                ("never", "quota = 0\nwindow = \"open\""),
                ("at-once", "permits = 3"),
                ("fast", "rate = \"9/s\"\nburst = 1"),
            ],
        ),
    );
    let empty = desk.file("empty.log", "");
    let plot = desk.path("empty.svg");
    let plot = plot.to_str().unwrap();
    let report = found(&[&empty, "--plan", &plan, "--plot", plot]);
    assert_eq!(
        (&report["requests"], &report["by_subject"], &report["first"]),
        (&json!(0), &json!([]), &Value::Null)
    );
    let one = desk.file(
        "one.log",
        &line("<script>", "-", "31/Dec/9999:23:59:59 +0000"),
    );
    let report = found(&[&one, "--plan", &plan, "--plot", plot]);
    assert_eq!(report["by_limit"], json!({ "never": 1, "fast": 0 }));
    assert_eq!(report["judged_strictly"], json!(["fast"]));
    assert_eq!(report["not_judged"], json!(["at-once"]));
    let drawn = std::fs::read_to_string(plot).unwrap();
    assert!(
        drawn.starts_with("<svg") && drawn.contains("&lt;script&gt;") && !drawn.contains("<script")
    );
}

#[test]
fn a_file_that_is_no_log_is_refused_and_one_beside_a_log_is_not() {
    let desk = Desk::new();
    let plan = desk.file("plan.toml", &plan("strict", STRICT));
    let other = desk.file(
        "error.log",
        "[error] 7#7: no such file\n\nupstream timed out\n",
    );
    let (exit, said) = fails(&[&other, "--plan", &plan]);
    assert_eq!(exit, Some(2), "{said}");
    let expected = "error.log: no line could be parsed as a request: expected an access log";
    assert!(said.contains(expected), "{said}");
    let report = found(&[&other, FIXTURE, "--plan", &plan]);
    assert_eq!(report["requests"], json!(10_000));
}

#[test]
fn wrong_files_and_options_are_refused_before_a_log_is_read() {
    let desk = Desk::new();
    let file = |name: &str, text: &str| desk.file(name, text);
    let daily = |quota| plan("a", &[("daily", quota)]);
    let good = file("good.toml", &daily("quota = 1\nwindow = \"day\""));
    let bad = file("bad.toml", &daily("quota = \"many\"\nwindow = \"day\""));
    let two = file(
        "two.toml",
        &(daily("quota = 1\nwindow = \"day\"") + &plan("b", STRICT)),
    );
    let none = file("none.toml", "");
    let cases: [(&[&str], &str); 7] = [
        (&["--plan", &bad], "plan[0].limit[0].quota"),
        (&["--plan", &none], "no [[plan]]"),
        (
            &["--plan", &two],
            "several plans: a, b; choose one with --use",
        ),
        (
            &["--plan", &good, "--use", "c"],
            "no plan \"c\": expected one of a",
        ),
        (
            &["--plan", &good, "--against", &two],
            "several plans: a, b; choose one with --against-use",
        ),
        (
            &["--plan", &good, "--time-zone", "Mars/Olympus"],
            "--time-zone Mars/Olympus: expected",
        ),
        (
            &["--plan", &good, "--plot", "a.png"],
            "ends in .html or .svg",
        ),
    ];
    for (args, expected) in cases {
        let (exit, said) = fails(&[&["no such log"], args].concat());
        assert_eq!(exit, Some(2), "{said}");
        assert!(said.contains(expected), "{args:?}: {said}");
    }
}

#[test]
fn two_plans_of_one_file_are_compared_and_drawn() {
    let desk = Desk::new();
    let plans = concat!(env!("CARGO_MANIFEST_DIR"), "/../cluster/plans.toml");
    let page = desk.path("a.html");
    let args = ["--plan", plans, "--use", "small", "--against-use", "large"];
    let drawn = [&[FIXTURE, "--plot", page.to_str().unwrap()], &args[..]].concat();
    let report = found(&drawn);
    assert_eq!(
        (&report["plan"], &report["against"]["plan"]),
        (&json!("small"), &json!("large"))
    );
    let refused = |report: &Value| report["refused"].as_u64().unwrap();
    assert!(refused(&report) > refused(&report["against"]));
    let page = std::fs::read_to_string(page).unwrap();
    let worst = report["by_subject"][0]["subject"].as_str().unwrap();
    assert!(page.contains(worst) && page.contains("</svg>") && !page.contains("<script"));
}

#[test]
fn tables_fit_100_columns_whatever_names_there_are() {
    let desk = Desk::new();
    let long = "x".repeat(64);
    let limits: Vec<(&str, &str)> = vec![(&long, STRICT[0].1), STRICT[1]];
    let (new, old) = (
        desk.file("new.toml", &plan(&long, &limits)),
        desk.file("old.toml", &plan("old", STRICT)),
    );
    let names = desk.file(
        "names.log",
        &line(&"host.".repeat(50), "-", "17/May/2015:10:05:00 +0000").repeat(30),
    );
    let output = run(&[FIXTURE, &names, "--plan", &new, "--against", &old]);
    let text = String::from_utf8(output.stdout).unwrap();
    let widest = text.lines().map(|line| line.chars().count()).max().unwrap();
    assert!((80..=100).contains(&widest), "{widest} columns:\n{text}");
}
