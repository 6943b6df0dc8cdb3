//! `tollgate replay`: sends the requests of an access log to edges as checks.

use super::dev::discovery::Running;
use super::log_input::{self, Unreadable};
use crate::cli::args::{Replay, Speed};
use crate::cli::host::HostPort;
use crate::cli::output::{
    Exit, Failure, OutputFormat, TaskProgress, duration, number, say, show, table, warn,
};
use crate::harness::load::{self, Check, Tally};
use crate::logs::address::ProxyDetector;
use crate::logs::parser::{AccessLog, LineCounts as LogTally, NO_LOG, ReadError};
use crate::logs::subject_field::By;
use serde::Serialize;
use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::net::TcpStream;

/// The result of a replay, as it is printed.
#[derive(Debug, Serialize)]
pub struct ReplaySummary {
    /// Requests read from the log.
    pub requests: u64,
    /// Lines that are not valid requests.
    pub bad_lines: u64,
    /// Requests whose customer has no key in the `--keys` file.
    pub without_key: u64,
    /// Decisions by reason.
    pub reasons: BTreeMap<String, u64>,
    /// Units admitted.
    pub admitted: u64,
    /// Units for which no response arrived.
    pub unknown: u64,
    /// Checks that could not be sent.
    pub unsent: u64,
    /// Checks that an edge rejected as invalid, without counting them.
    pub undecided: u64,
    /// Latency percentiles in nanoseconds: 50, 99, 99.9.
    pub latency_ns: [u64; 3],
}

/// Turns a log into checks as they are sent, so that memory is bounded for a log of any length.
struct LogReader {
    log: AccessLog<'static>,
    one: Option<Arc<str>>,
    keys: HashMap<String, Arc<str>>,
    by: By,
    speed: Speed,
    /// When the first check was due, and its time in the log in milliseconds.
    begun: Option<(Instant, u64)>,
    without_key: u64,
    /// True once a request had the field that `by` names.
    has_subjects: bool,
    proxies: ProxyDetector,
    failed: Option<ReadError>,
}

impl LogReader {
    /// The next request whose customer has a credential, and when it is due.
    fn next(&mut self) -> Option<(Option<Instant>, Check)> {
        loop {
            let entry = match self.log.next_entry() {
                Ok(entry) => entry?,
                Err(e) => {
                    self.failed = Some(e);
                    return None;
                }
            };
            let (line, subject) = (entry.line, self.by.of_entry(&entry));
            self.has_subjects |= subject.is_some();
            self.proxies.count(line.client, 1);
            let credential = self.one.as_ref().or_else(|| match self.by {
                By::Ip | By::User | By::ForwardedFor => self.keys.get(subject.as_deref()?),
                By::PathPrefix => longest_prefix(&self.keys, line.path),
            });
            let Some(credential) = credential else {
                self.without_key += 1;
                continue;
            };
            let due = match self.speed {
                Speed::Max => None,
                Speed::Times(times) => {
                    let (begun, first_ms) = self
                        .begun
                        .get_or_insert_with(|| (Instant::now(), line.time_ms));
                    // Servers log a request when it ends, so a few lines are out of order.
                    let since = Duration::from_millis(line.time_ms.saturating_sub(*first_ms));
                    Some(*begun + since.div_f64(times))
                }
            };
            let forwarded_for = entry.forwarded_for.filter(|_| self.by == By::ForwardedFor);
            let client = forwarded_for.unwrap_or(line.client);
            // A log may contain host names, which an edge does not accept as `client_ip`.
            let is_address = client.parse::<IpAddr>().is_ok();
            let check = Check {
                credential: Arc::clone(credential),
                method: Arc::from(line.method),
                path: Arc::from(line.path),
                client_ip: is_address.then(|| Arc::from(client)),
                user: line.user.map(Arc::from),
                cost: 1,
            };
            return Some((due, check));
        }
    }
}

/// Returns the value of the longest prefix of `path` that is in `named`. Prefixes end at segment
/// boundaries: `/a/b`, `/a`, `/`.
fn longest_prefix<'k, V>(named: &'k HashMap<String, V>, path: &str) -> Option<&'k V> {
    let mut start = path;
    loop {
        if let Some(found) = named.get(start) {
            return Some(found);
        }
        start = match start.rfind('/')? {
            0 if start == "/" => return None,
            0 => "/",
            at => &start[..at],
        };
    }
}

/// Resolves each host to the first of its addresses that accepts a connection.
async fn edges(hosts: &[HostPort]) -> Result<Vec<SocketAddr>, Failure> {
    let mut edges = Vec::new();
    for host in hosts {
        let found = host.resolve().await?;
        let mut reached = None;
        for addr in &found {
            if reached.is_none() && TcpStream::connect(addr).await.is_ok() {
                reached = Some(*addr);
            }
        }
        // An unreachable host is kept, so that its checks are counted as not sent.
        edges.extend(reached.or(found.first().copied()));
    }
    Ok(edges)
}

/// Runs the command.
///
/// # Errors
/// Fails if a file is invalid, the log ends early or is mostly unreadable, or a check was not decided.
pub async fn run(format: OutputFormat, args: &Replay) -> Result<(), Failure> {
    replay(format, args, |summary| show(format, summary, to_text)).await
}

/// Replays the log and passes the summary to `tell`, even if the replay was incomplete.
async fn replay(
    format: OutputFormat,
    args: &Replay,
    tell: impl FnOnce(&ReplaySummary) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let (one, keys) = credentials(args)?;
    let (name, log) = log_input::open(&args.log, &args.field)?;
    let reading = Arc::new(Mutex::new(LogReader {
        log,
        one,
        keys,
        by: args.by,
        speed: args.speed,
        begun: None,
        without_key: 0,
        has_subjects: false,
        proxies: ProxyDetector::default(),
        failed: None,
    }));
    let edges = match (&*args.addr, Running::find()) {
        ([], Some(dev)) => edges(&[dev.http.into()]).await?,
        ([], None) => {
            return Err(Failure::usage(
                "no edge was specified. Pass --addr with the host:port of an edge, or start \
                 `tollgate dev` in this directory",
            ));
        }
        (given, _) => edges(given).await?,
    };
    let progress = Arc::new(TaskProgress::new(format, "replayed", None));
    let (told, source) = (Arc::clone(&progress), Arc::clone(&reading));
    let advance = Arc::new(move |steps| told.advance(steps));
    // A line is read when a connection is free. That takes only microseconds from a file, but a
    // pipe can block for long, and the checks in progress must continue meanwhile.
    let may_block = log_input::is_stdin(&args.log);
    let checks = std::iter::from_fn(move || {
        let next = || source.lock().ok()?.next();
        if may_block {
            tokio::task::block_in_place(next)
        } else {
            next()
        }
    });
    let tally = load::run(&edges, args.connections, checks, advance).await;
    progress.finish();
    let reading = reading
        .lock()
        .map_err(|_| Failure::failed(format!("{name}: the log reader panicked")))?;
    let log = reading.log.tally();
    for bad in log.bad_lines() {
        warn(format!("{name}: {bad}"));
    }
    for error in &tally.errors {
        warn(error);
    }
    if reading.failed.is_none() && log.is_no_log() {
        return Err(Failure::usage(format!("{name}: {NO_LOG}")));
    }
    let looks_up_keys = args.keys.is_some();
    if looks_up_keys && reading.failed.is_none() && log.good > 0 && !reading.has_subjects {
        return Err(Failure::usage(format!("{name}: {}", args.by.none_found())));
    }
    if looks_up_keys
        && args.by == By::Ip
        && let Some(warning) = reading.proxies.warning()
    {
        warn(warning);
    }
    let unreadable = Unreadable::of([&reading.log]);
    if let Some(notice) = unreadable.notice() {
        say(format, notice);
    }
    tell(&summarise(log, reading.without_key, &tally))?;
    if let Some(e) = &reading.failed {
        return Err(Failure::failed(format!("{name}: {e}")));
    }
    decided(&tally)?;
    unreadable.check()
}

/// Fails unless every check was decided.
fn decided(tally: &Tally) -> Result<(), Failure> {
    let (unknown, unsent, undecided) = (tally.unknown, tally.unsent, tally.undecided);
    match (unknown + unsent + undecided, tally.decided()) {
        (0, _) => Ok(()),
        (_, 0) => Err(Failure::new(
            Exit::Unavailable,
            "no check was decided. Make sure that --addr is the HTTP address of an edge",
        )),
        _ => Err(Failure::failed(format!(
            "not every check was decided: {} not sent, {} rejected as invalid, {} with an \
             unknown outcome; see the warnings above",
            number(unsent),
            number(undecided),
            number(unknown)
        ))),
    }
}

fn summarise(log: &LogTally, without_key: u64, tally: &Tally) -> ReplaySummary {
    ReplaySummary {
        requests: log.good,
        bad_lines: log.bad,
        without_key,
        reasons: tally.reasons.clone(),
        admitted: tally.admitted,
        unknown: tally.unknown,
        unsent: tally.unsent,
        undecided: tally.undecided,
        latency_ns: [0.5, 0.99, 0.999].map(|q| tally.latency.value_at_quantile(q)),
    }
}

fn to_text(s: &ReplaySummary) -> String {
    let mut rows = vec![
        vec!["requests".to_owned(), number(s.requests)],
        vec!["bad lines".to_owned(), number(s.bad_lines)],
    ];
    if s.without_key > 0 {
        rows.push(vec![
            "requests without a key".to_owned(),
            number(s.without_key),
        ]);
    }
    rows.extend(
        s.reasons
            .iter()
            .map(|(reason, n)| vec![format!("· {reason}"), number(*n)]),
    );
    rows.push(vec!["units admitted".to_owned(), number(s.admitted)]);
    rows.push(vec![
        "units with an unknown outcome".to_owned(),
        number(s.unknown),
    ]);
    rows.push(vec!["checks not sent".to_owned(), number(s.unsent)]);
    rows.push(vec![
        "checks rejected as invalid".to_owned(),
        number(s.undecided),
    ]);
    let [p50, p99, p999] = s.latency_ns.map(duration);
    rows.push(vec![
        "latency p50 / p99 / p99.9".to_owned(),
        format!("{p50} / {p99} / {p999}"),
    ]);
    table(&["replay", ""], rows)
}

type ReplayCredentials = (Option<Arc<str>>, HashMap<String, Arc<str>>);

fn credentials(args: &Replay) -> Result<ReplayCredentials, Failure> {
    if let Some(file) = &args.credential_file {
        let text = read(file)?;
        return Ok((Some(Arc::from(text.trim())), HashMap::new()));
    }
    let Some(file) = &args.keys else {
        return Ok((None, HashMap::new()));
    };
    let keys: HashMap<String, Arc<str>> = serde_json::from_str(&read(file)?).map_err(|e| {
        let expected =
            "expected a JSON object that maps client addresses, users or path prefixes to \
             credentials";
        Failure::usage(format!("{}: {e}; {expected}", file.display()))
    })?;
    Ok((None, keys))
}

fn read(file: &Path) -> Result<String, Failure> {
    fs::read_to_string(file).map_err(|e| Failure::usage(format!("{}: {e}", file.display())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::harness::load::{Answer, LoadError};
    use tollgate_edge::{FakeEdge, Reason};
    use tollgate_gateway::{Door, HttpConfig};

    const LOG: &[u8] = b"\
10.0.0.1 - ann [17/May/2015:10:05:00 +0000] \"GET /v1/orders/7 HTTP/1.1\" 200 1\n\
10.0.0.2 - - [17/May/2015:10:05:03 +0000] \"GET /v1 HTTP/1.1\" 200 1\n\
10.0.0.1 - bob [17/May/2015:10:05:20 +0000] \"GET /v10 HTTP/1.1\" 200 1\n";

    /// The credentials chosen, and how long after the first each is due, in ms.
    fn read(by: By, speed: &str, keys: &[&str]) -> (Vec<String>, Vec<Option<u128>>, u64) {
        let keys = keys.iter().map(|key| ((*key).to_owned(), Arc::from(*key)));
        let mut reading = LogReader {
            log: AccessLog::open(LOG).unwrap(),
            one: None,
            keys: keys.collect(),
            by,
            speed: speed.parse().unwrap(),
            begun: None,
            without_key: 0,
            has_subjects: false,
            proxies: ProxyDetector::default(),
            failed: None,
        };
        let checks: Vec<_> = std::iter::from_fn(|| reading.next()).collect();
        let begun = reading.begun.map(|(begun, _)| begun);
        let after = |due: Option<Instant>| Some((due? - begun?).as_millis());
        let due = checks.iter().map(|(due, _)| after(*due)).collect();
        let credentials = checks.iter().map(|(_, check)| check.credential.to_string());
        (credentials.collect(), due, reading.without_key)
    }

    #[test]
    fn a_request_stands_for_whom_it_is_said_to() {
        let chosen = |by, keys: &[&str]| {
            let (credentials, due, without_key) = read(by, "max", keys);
            assert!(due.iter().all(Option::is_none));
            (credentials.join(" "), without_key)
        };
        assert_eq!(
            chosen(By::Ip, &["10.0.0.1", "ann"]),
            ("10.0.0.1 10.0.0.1".into(), 1)
        );
        assert_eq!(chosen(By::User, &["bob", "ann"]), ("ann bob".into(), 1));
        assert_eq!(
            chosen(By::PathPrefix, &["/v1", "/v1/orders"]),
            ("/v1/orders /v1".into(), 1)
        );
        assert_eq!(chosen(By::PathPrefix, &["/"]), ("/ / /".into(), 0));
    }

    #[test]
    fn a_log_is_replayed_at_a_multiple_of_its_speed() {
        let all = ["10.0.0.1", "10.0.0.2"];
        let due = |speed| {
            read(By::Ip, speed, &all)
                .1
                .into_iter()
                .flatten()
                .collect::<Vec<_>>()
        };
        assert_eq!(due("1"), [0, 3_000, 20_000]);
        assert_eq!(due("10"), [0, 300, 2_000]);
        assert_eq!(due("0.5"), [0, 6_000, 40_000]);
        for wrong in ["0", "-1", "fast", "NaN", "inf", ""] {
            assert!(wrong.parse::<Speed>().is_err(), "{wrong}");
        }
    }

    #[tokio::test]
    async fn requests_for_no_path_of_the_server_are_checks_too() {
        let edge = Arc::new(FakeEdge::new());
        let dir = tempfile::tempdir().unwrap();
        let (log, credential) = (dir.path().join("log"), dir.path().join("credential"));
        let requests = [
            "GET /",
            "OPTIONS *",
            "CONNECT a:443",
            "GET http://a/",
            "M_2 /",
        ];
        let line = |request| {
            format!("10.0.0.1 - - [17/May/2015:10:05:00 +0000] \"{request} HTTP/1.1\" 200 1\n")
        };
        fs::write(&log, requests.map(line).concat()).unwrap();
        fs::write(&credential, edge.add_key("acme", &[("daily", 9)]).unwrap()).unwrap();
        let listen = "127.0.0.1:0".parse().unwrap();
        let door = Door::open(edge.clone(), &HttpConfig { listen })
            .await
            .unwrap();
        let args = Replay {
            log,
            addr: vec![door.local_addr().to_string().parse().unwrap()],
            credential_file: Some(credential),
            keys: None,
            by: By::Ip,
            field: Vec::new(),
            speed: Speed::Max,
            connections: 1,
        };
        tokio::spawn(door.serve(std::future::pending()));
        let replayed = replay(OutputFormat::Json, &args, |_| Ok(())).await;
        assert!(replayed.is_ok(), "{replayed:?}");
        assert_eq!(edge.check_counts().of(Reason::Ok), 5);
    }

    #[test]
    fn what_an_edge_does_not_take_is_not_of_unknown_fate() {
        let check = Check {
            credential: Arc::from("x"),
            method: Arc::from("GET"),
            path: Arc::from("/"),
            client_ip: None,
            user: None,
            cost: 1,
        };
        let mut tally = Tally::default();
        let allowed = Answer {
            allowed: true,
            reason: "ok".to_owned(),
        };
        tally.note(&check, &Ok(allowed), Duration::ZERO);
        for status in [413, 422, 502] {
            let refused = LoadError::Status {
                addr: SocketAddr::from(([127, 0, 0, 1], 1)),
                status,
                body: String::new(),
            };
            tally.note(&check, &Err(refused), Duration::ZERO);
        }
        let error = decided(&tally).unwrap_err().to_string();
        let counts = "0 not sent, 2 rejected as invalid, 1 with an unknown outcome;";
        assert!(error.contains(counts), "{error}");
    }
}
