//! An open-loop load generator.
//!
//! Every check has a scheduled time that does not depend on earlier answers, and its latency counts
//! from that time. Many threads share the schedule, so a slow check delays only its own thread.

use crate::Failure;
use crate::catalog::Catalog;
use crate::options::Options;
use std::io::BufReader;
use std::net::{SocketAddr, TcpStream};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tollgate_benches::workload::Numbers;

/// The outcome of a check that was admitted.
pub(crate) const ALLOWED: &str = "allowed";

/// A request that gets no answer for this long counts as failed.
const ANSWER_DEADLINE: Duration = Duration::from_secs(30);

/// The time that the threads get to start before the first check is due.
const LEAD_TIME: Duration = Duration::from_millis(500);

/// A connection to a limiter.
pub(crate) trait Client: Send {
    /// Checks a key, and returns [`ALLOWED`] or a short description of another outcome.
    fn check(&mut self, key: &str) -> Result<String, Failure>;
}

/// Opens a connection to the server with this index.
pub(crate) type Connect<'a> = &'a (dyn Fn(usize) -> Result<Box<dyn Client>, Failure> + Sync);

pub(crate) fn connect(address: SocketAddr) -> Result<BufReader<TcpStream>, Failure> {
    let stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(ANSWER_DEADLINE))?;
    Ok(BufReader::new(stream))
}

/// What happened to one check. Both durations count from its scheduled time.
pub(crate) struct Sample {
    pub(crate) sent_after: Duration,
    pub(crate) latency: Duration,
    pub(crate) outcome: String,
}

struct Check<'a> {
    key: &'a str,
    server: usize,
    sample: OnceLock<Sample>,
}

/// The schedule of all checks, and the results so far.
pub(crate) struct Load<'a> {
    checks: Vec<Check<'a>>,
    pace: u32,
    threads: u32,
    servers: usize,
    /// The index of the first check that no thread has taken.
    next: AtomicUsize,
    answered: AtomicUsize,
}

impl<'a> Load<'a> {
    /// Draws each check's customer from a Zipf distribution with s = 1, and its server uniformly.
    pub(crate) fn new(
        options: &Options,
        catalog: &'a Catalog,
        servers: usize,
        seconds: u32,
    ) -> Self {
        let mut total = 0.0;
        let cumulative: Vec<f64> = (1..=catalog.keys.len())
            .map(|rank| {
                total += 1.0 / rank as f64;
                total
            })
            .collect();
        // The keys are generated from the sequence with seed 1, which must not be reused here.
        let mut numbers = Numbers::new(!u64::from(options.seed));
        let count = u64::from(options.pace) * u64::from(seconds);
        let checks = (0..count).map(|_| {
            let point = (numbers.draw() >> 11) as f64 / (1_u64 << 53) as f64 * total;
            let customer = cumulative.partition_point(|&sum| sum < point);
            Check {
                key: &catalog.keys[customer].text,
                server: (numbers.draw() >> 32) as usize % servers,
                sample: OnceLock::new(),
            }
        });
        Self {
            checks: checks.collect(),
            pace: options.pace,
            threads: options.connections,
            servers,
            next: AtomicUsize::new(0),
            answered: AtomicUsize::new(0),
        }
    }

    /// Sends all checks. Meanwhile `observe` runs, and is given the time of the first check.
    pub(crate) fn run<T>(
        &self,
        connect: Connect<'_>,
        observe: impl FnOnce(Instant) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let connections: Vec<Vec<_>> = (0..self.threads)
            .map(|_| (0..self.servers).map(connect).collect())
            .collect::<Result<_, _>>()?;
        let start = Instant::now() + LEAD_TIME;
        std::thread::scope(|scope| {
            for clients in connections {
                scope.spawn(move || self.send(start, clients, connect));
            }
            observe(start).inspect_err(|_| self.next.store(self.checks.len(), Ordering::Relaxed))
        })
    }

    /// The number of checks that have ended so far, with any outcome.
    pub(crate) fn answered(&self) -> usize {
        self.answered.load(Ordering::Relaxed)
    }

    /// How many of the checks before this second were allowed.
    pub(crate) fn allowed(&self, to: u32) -> usize {
        self.samples(0, to)
            .iter()
            .filter(|it| it.outcome == ALLOWED)
            .count()
    }

    /// The answered checks among those that were scheduled between these seconds.
    pub(crate) fn samples(&self, from: u32, to: u32) -> Vec<&Sample> {
        let [from, to] = [from, to].map(|second| second as usize * self.pace as usize);
        let checks = self.checks[from..to].iter();
        checks.filter_map(|check| check.sample.get()).collect()
    }

    fn send(&self, start: Instant, mut clients: Vec<Box<dyn Client>>, connect: Connect<'_>) {
        loop {
            let index = self.next.fetch_add(1, Ordering::Relaxed);
            let Some(check) = self.checks.get(index) else {
                return;
            };
            let due = start + Duration::from_secs(index as u64) / self.pace;
            sleep_until(due);
            let sent_after = due.elapsed();
            let answer = clients[check.server].check(check.key);
            let latency = due.elapsed();
            self.answered.fetch_add(1, Ordering::Relaxed);
            if answer.is_err()
                && let Ok(client) = connect(check.server)
            {
                clients[check.server] = client;
            }
            check.sample.get_or_init(|| Sample {
                sent_after,
                latency,
                outcome: answer.unwrap_or_else(|error| format!("failed: {error}")),
            });
        }
    }
}

pub(crate) fn sleep_until(time: Instant) {
    std::thread::sleep(time.saturating_duration_since(Instant::now()));
}
