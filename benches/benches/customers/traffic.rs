//! Measures the CPU time, latency and memory that checks for many quiet customers cost.
//!
//! Every subject starts fresh and gets the same checks at the same pace. CPU time is that of all
//! server processes, and excludes the load generator. It is divided by the checks that were answered
//! in the same period, so a subject that falls behind the schedule does not look cheaper.

use crate::Failure;
use crate::catalog::{CUSTOMERS_PER_PIECE, Catalog};
use crate::cluster::Cluster;
use crate::events;
use crate::http::Http;
use crate::load::{ALLOWED, Client, Load, Sample, sleep_until};
use crate::nginx::Nginx;
use crate::options::Options;
use crate::process::Process;
use crate::redis::Redis;
use crate::table::{self, Column};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, Instant};

/// A check that takes longer than this counts as slow.
const SLOW: Duration = Duration::from_millis(20);

const PROGRESS_INTERVAL_S: u32 = 10;

/// The time that nodes get to write the catalog to disk before they count as idle.
const SETTLING_TIME: Duration = Duration::from_secs(20);

/// The servers that are measured.
enum Subject {
    Tollgate(Cluster),
    Nginx(Nginx),
    Redis(Redis),
}

/// What a [`Subject`] is started from.
#[derive(Clone, Copy)]
enum Kind<'a> {
    Tollgate(&'a Path),
    Nginx,
    Redis,
}

/// The counters of a subject at one moment.
struct Reading {
    time: Instant,
    /// The number of checks that had been answered.
    answered: usize,
    /// The CPU time of each of [`Subject::groups`].
    cpu: Vec<Duration>,
    /// The wake-ups of each group, the datagrams and the syncs, with their labels.
    events: Vec<(String, f64)>,
    /// The resident memory of the largest process in each group, in MB.
    memory: Vec<f64>,
    raft_index: Option<f64>,
}

pub(crate) fn run(options: &Options, customers: u32) -> Result<(), Failure> {
    let catalog = &Catalog::new(customers, options.limits);
    let mut subjects = vec![("this build", Kind::Tollgate(&options.binary))];
    subjects.extend(
        options
            .baseline
            .as_deref()
            .map(|path| ("baseline", Kind::Tollgate(path))),
    );
    if options.redis {
        subjects.extend([("nginx, Redis", Kind::Nginx), ("Redis", Kind::Redis)]);
    }

    let (mut columns, mut stopped) = (Vec::new(), Ok(()));
    let at_once = if options.together { subjects.len() } else { 1 };
    for batch in subjects.chunks(at_once) {
        let mut started = Vec::new();
        for &(title, kind) in batch {
            started.push((title, Subject::start(options, catalog, title, kind)?));
        }
        let allowed = std::thread::scope(|scope| {
            let threads: Vec<_> = started
                .iter()
                .map(|(title, subject)| {
                    scope.spawn(move || measure(options, catalog, title, subject))
                })
                .collect();
            let mut allowed = Vec::new();
            for thread in threads {
                let (column, checks) =
                    thread.join().map_err(|_| "a measuring thread panicked")??;
                columns.push(column);
                allowed.push(checks);
            }
            Ok::<_, Failure>(allowed)
        })?;
        for ((_, subject), allowed) in started.iter_mut().zip(allowed).filter(|_| options.stop) {
            if let Subject::Tollgate(cluster) = subject {
                stopped = stopped.and(crate::stop::run(options, catalog, cluster, allowed));
            }
        }
    }
    let ratios: Vec<Column> = columns[1..]
        .iter()
        .map(|other| columns[0].divided_by(other, &format!("/ {}", other.title)))
        .collect();
    columns.extend(ratios);
    print_conditions(options, customers);
    table::print(&columns);
    stopped
}

fn print_conditions(options: &Options, customers: u32) {
    let (quota, rate) = (options.limits.quota, options.limits.rate_per_s);
    let order = if options.together {
        "at the same time"
    } else {
        "one after another"
    };
    println!(
        "\n{customers} customers (Zipf, s = 1), {} checks/s, a quota of {} a {} and a rate of {rate}/s.\n\
         Tollgate has three nodes, and two edges with journals. The subjects ran {order}.",
        options.pace, quota.units, quota.window
    );
    if options.redis {
        let persistence = if options.redis_aof {
            "an append-only file synced every second"
        } else {
            "no persistence"
        };
        println!(
            "Redis is one process with {persistence}. It is called by two nginx processes, or directly."
        );
    }
}

/// Returns the figures, and the number of checks that were allowed.
fn measure(
    options: &Options,
    catalog: &Catalog,
    title: &str,
    subject: &Subject,
) -> Result<(Column, usize), Failure> {
    let mut column = Column::new(title);
    if options.idle > 0 {
        std::thread::sleep(SETTLING_TIME);
        column.section("Idle before the load");
        measure_idle(options, subject, &mut column)?;
    }

    let load = Load::new(options, catalog, subject.servers(), options.steady.1);
    println!("{title}: the load starts");
    let readings = load.run(&|server| subject.connect(server), |start| {
        observe(options, title, subject, &load, start)
    })?;
    for (name, (from, to)) in [
        ("First period", (0, options.first)),
        ("Steady state", options.steady),
    ] {
        column.section(&format!("{name}, seconds {from} to {to}"));
        let (before, after) = (&readings[&from], &readings[&to]);
        let answered = (after.answered - before.answered) as f64;
        add_cpu(
            &mut column,
            subject,
            before,
            after,
            "µs per check",
            1e6 / answered,
        );
        let seconds = (after.time - before.time).as_secs_f64();
        add_events(&mut column, before, after, "per check", answered);
        column.add("answers per second", answered / seconds, 0);
        add_answers(&mut column, &load.samples(from, to));
        add_state(&mut column, subject, before, after);
    }

    let allowed = load.allowed(options.steady.1);
    column.section("The whole load");
    column.add("checks not allowed", (load.answered() - allowed) as f64, 0);

    if options.idle > 0 {
        std::thread::sleep(Duration::from_secs(options.rest.into()));
        column.section(&format!("Idle from {} s after the load", options.rest));
        measure_idle(options, subject, &mut column)?;
    }
    Ok((column, allowed))
}

fn measure_idle(options: &Options, subject: &Subject, column: &mut Column) -> Result<(), Failure> {
    let before = subject.read(0)?;
    std::thread::sleep(Duration::from_secs(options.idle.into()));
    let after = subject.read(0)?;
    let seconds = (after.time - before.time).as_secs_f64();
    add_cpu(
        column,
        subject,
        &before,
        &after,
        "% of a core",
        100.0 / seconds,
    );
    add_events(column, &before, &after, "per second", seconds);
    add_state(column, subject, &before, &after);
    Ok(())
}

/// Reads the counters at the start and end of each period, and returns them by second.
fn observe(
    options: &Options,
    title: &str,
    subject: &Subject,
    load: &Load<'_>,
    start: Instant,
) -> Result<BTreeMap<u32, Reading>, Failure> {
    let (steady, end) = options.steady;
    let has_line = |second: &u32| options.progress && second.is_multiple_of(PROGRESS_INTERVAL_S);
    let mut seconds = BTreeSet::from([0, options.first, steady, end]);
    seconds.extend((0..end).filter(has_line));
    let mut readings = BTreeMap::new();
    for second in seconds {
        sleep_until(start + Duration::from_secs(second.into()));
        let reading = subject.read(load.answered())?;
        if second > 0 && has_line(&second) {
            let from = second - PROGRESS_INTERVAL_S;
            let line = progress(&readings[&from], &reading, &load.samples(from, second));
            println!("{title:<10} {second:>4} s: {line}");
        }
        readings.insert(second, reading);
    }
    Ok(readings)
}

/// Summarizes the checks that have been answered so far. The final table has the late ones too.
fn progress(before: &Reading, after: &Reading, samples: &[&Sample]) -> String {
    let per_check = |seconds: f64| seconds * 1e6 / (after.answered - before.answered) as f64;
    let groups: Vec<f64> = after.cpu_since(before).map(per_check).collect();
    let [p50, p99, max] = percentiles(samples, |sample| sample.latency);
    let raft = after.raft_entries_per_s(before);
    format!(
        "CPU {:.0} µs per check {groups:.0?}, p50 {p50:.2} ms, p99 {p99:.2} ms, max {max:.0} ms, {:.2} % slow, {} not allowed{}",
        groups.iter().sum::<f64>(),
        percent_slow(samples),
        samples
            .iter()
            .filter(|sample| sample.outcome != ALLOWED)
            .count(),
        raft.map(|entries| format!(", {entries:.0} Raft entries/s"))
            .unwrap_or_default(),
    )
}

/// Adds the CPU seconds between two readings, multiplied by `scale`, in total and by group.
fn add_cpu(
    column: &mut Column,
    subject: &Subject,
    before: &Reading,
    after: &Reading,
    unit: &str,
    scale: f64,
) {
    column.add(
        &format!("CPU, {unit}"),
        after.cpu_since(before).sum::<f64>() * scale,
        1,
    );
    if after.cpu.len() > 1 {
        for ((group, _), seconds) in subject.groups().iter().zip(after.cpu_since(before)) {
            column.add(&format!("  of that, {group}s"), seconds * scale, 1);
        }
    }
}

fn add_events(column: &mut Column, before: &Reading, after: &Reading, unit: &str, divisor: f64) {
    for ((label, after), (_, before)) in after.events.iter().zip(&before.events) {
        column.add(&format!("{label} {unit}"), (after - before) / divisor, 2);
    }
}

fn add_answers(column: &mut Column, samples: &[&Sample]) {
    let [p50, p99, max] = percentiles(samples, |sample| sample.latency);
    column.add("latency p50, ms", p50, 2);
    column.add("latency p99, ms", p99, 2);
    column.add("latency max, ms", max, 2);
    column.add(
        &format!("above {} ms, %", SLOW.as_millis()),
        percent_slow(samples),
        2,
    );
    // This is part of the latency. It is high if the machine is busy, or all connections are.
    let [_, send_delay, _] = percentiles(samples, |sample| sample.sent_after);
    column.add("delay before sending p99, ms", send_delay, 2);
    let mut outcomes = BTreeMap::new();
    for sample in samples {
        *outcomes.entry(&sample.outcome).or_insert(0.0) += 1.0;
    }
    for (outcome, count) in outcomes {
        column.add(&format!("checks {outcome}"), count, 0);
    }
}

fn add_state(column: &mut Column, subject: &Subject, before: &Reading, after: &Reading) {
    if let Some(entries) = after.raft_entries_per_s(before) {
        column.add("Raft entries per second", entries, 1);
    }
    for ((group, _), &memory) in subject.groups().iter().zip(&after.memory) {
        column.add(&format!("RSS of the largest {group}, MB"), memory, 0);
    }
}

/// The median, the 99th percentile and the maximum, in milliseconds.
fn percentiles(samples: &[&Sample], time: fn(&Sample) -> Duration) -> [f64; 3] {
    let mut times: Vec<Duration> = samples.iter().map(|sample| time(sample)).collect();
    times.sort_unstable();
    [50, 99, 100].map(|percent| {
        let rank = (times.len() * percent).div_ceil(100);
        let time = times.get(rank.saturating_sub(1));
        time.map_or(f64::NAN, |time| time.as_secs_f64() * 1e3)
    })
}

fn percent_slow(samples: &[&Sample]) -> f64 {
    let slow = samples.iter().filter(|sample| sample.latency > SLOW);
    slow.count() as f64 * 100.0 / samples.len() as f64
}

impl Subject {
    /// Starts the servers and loads the catalog.
    fn start(
        options: &Options,
        catalog: &Catalog,
        title: &str,
        kind: Kind<'_>,
    ) -> Result<Self, Failure> {
        let Kind::Tollgate(binary) = kind else {
            let redis = Redis::start(options, catalog)?;
            println!(
                "{title}: pid {} in {}",
                redis.process.pid(),
                redis.dir.path.display()
            );
            return match kind {
                Kind::Nginx => Nginx::start(redis).map(Self::Nginx),
                _ => Ok(Self::Redis(redis)),
            };
        };
        let name = format!("{}-{}", title.replace(' ', "-"), catalog.keys.len());
        let mut cluster = Cluster::start(options, &name, binary)?;
        cluster.apply(&catalog.write(&cluster.dir.path, CUSTOMERS_PER_PIECE)?)?;
        cluster.wait_for_followers()?;
        cluster.start_edges("")?;
        println!("{title}: {}", cluster.describe());
        Ok(Self::Tollgate(cluster))
    }

    /// The number of servers that answer checks.
    fn servers(&self) -> usize {
        match self {
            Self::Tollgate(cluster) => cluster.edges.len(),
            Self::Nginx(nginx) => nginx.processes.len(),
            Self::Redis(_) => 1,
        }
    }

    fn connect(&self, server: usize) -> Result<Box<dyn Client>, Failure> {
        Ok(match self {
            Self::Tollgate(cluster) => Box::new(Http::open(cluster.edge_addresses()[server])?),
            Self::Nginx(nginx) => Box::new(Http::open(nginx.ports.addresses()[server])?),
            Self::Redis(redis) => Box::new(redis.connect()?),
        })
    }

    /// The processes, grouped by their role.
    fn groups(&self) -> Vec<(&'static str, &[Process])> {
        match self {
            Self::Tollgate(cluster) => vec![("node", &cluster.nodes), ("edge", &cluster.edges)],
            Self::Nginx(it) => vec![
                ("node", std::slice::from_ref(&it.redis.process)),
                ("edge", &it.processes),
            ],
            Self::Redis(redis) => vec![("node", std::slice::from_ref(&redis.process))],
        }
    }

    fn read(&self, answered: usize) -> Result<Reading, Failure> {
        let time = Instant::now();
        let (mut cpu, mut memory) = (Vec::new(), Vec::new());
        let mut events = vec![
            ("datagrams".to_owned(), events::datagrams()?),
            ("syncs".to_owned(), events::syncs()?),
        ];
        for (group, processes) in self.groups() {
            let wake_ups = processes
                .iter()
                .map(Process::wake_ups)
                .sum::<Result<_, _>>()?;
            events.push((format!("wake-ups of {group}s"), wake_ups));
            cpu.push(processes.iter().map(Process::cpu).sum::<Result<_, _>>()?);
            memory.push(processes.iter().try_fold(0.0, |largest, process| {
                process.memory().map(|memory| memory.resident.max(largest))
            })?);
        }
        let raft_index = match self {
            Self::Tollgate(cluster) => Some(cluster.committed_index()?),
            Self::Nginx(_) | Self::Redis(_) => None,
        };
        Ok(Reading {
            time,
            answered,
            cpu,
            events,
            memory,
            raft_index,
        })
    }
}

impl Reading {
    /// The CPU seconds that each group has used since `before`.
    fn cpu_since(&self, before: &Self) -> impl Iterator<Item = f64> {
        let pairs = self.cpu.iter().zip(&before.cpu);
        pairs.map(|(now, before)| now.saturating_sub(*before).as_secs_f64())
    }

    fn raft_entries_per_s(&self, before: &Self) -> Option<f64> {
        Some((self.raft_index? - before.raft_index?) / (self.time - before.time).as_secs_f64())
    }
}
