//! Sends checks to the edges, and records every answer.
//!
//! The steady load does not wait for answers before it sends the next check. An edge that hangs
//! therefore shows up as many failed checks, as it would for real clients.

use super::catalog::{CUSTOMERS, Customer};
use super::observed::{KeyIndex, Observed, Sent, millis};
use super::report::Outcome;
use crate::cli::host::HostPort;
use crate::cli::output::{Exit, Failure};
use crate::harness::load::{Answer, Check, Client, LoadError};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, timeout};
use tollgate_api::catalog::Route;

/// The most checks of the steady load that wait for an answer, divided among the edges. It stays
/// below the usual limit of 1,024 open files. Checks beyond it count as not sent.
const WAITING_MAX: usize = 768;

/// The steady load takes turns between each customer and the extra keys.
pub(super) const TURNS: usize = CUSTOMERS + 1;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The `client_ip` of the checks, from the range that is reserved for documentation. Edges throttle
/// bad credentials by address, and this keeps the revoked keys from affecting real callers.
const CLIENT_IP: &str = "192.0.2.1";
const CLIENT_IP_OF_REVOKED_KEYS: &str = "192.0.2.2";

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// An edge, and the idle connections to it.
pub(super) struct Edge {
    pub(super) host: HostPort,
    address: Mutex<SocketAddr>,
    idle: Mutex<Vec<Client>>,
}

impl Edge {
    /// Finds an address of `host` that accepts connections.
    pub(super) async fn find(host: &HostPort) -> Result<Self, Failure> {
        Ok(Self {
            address: Mutex::new(listening_address(host).await?),
            host: host.clone(),
            idle: Mutex::default(),
        })
    }

    /// Resolves the name again, because a restarted edge may have another address.
    async fn find_again(&self) {
        if let Ok(address) = listening_address(&self.host).await {
            *lock(&self.address) = address;
            lock(&self.idle).clear();
        }
    }
}

async fn listening_address(host: &HostPort) -> Result<SocketAddr, Failure> {
    let mut why = String::new();
    for address in host.resolve().await? {
        match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(_)) => return Ok(address),
            Ok(Err(error)) => why = error.to_string(),
            Err(_) => "the connection timed out".clone_into(&mut why),
        }
    }
    let message = format!("cannot connect to the edge at {host}: {why}");
    Err(Failure::new(Exit::Unavailable, message))
}

/// Returns a method and a path that match a route's pattern, such as `GET,HEAD /orders/{id}`.
fn request_for(pattern: &str) -> (String, String) {
    let (methods, path) = pattern.split_once(' ').unwrap_or(("*", pattern));
    let method = methods.split(',').next().filter(|method| *method != "*");
    let segments = path.trim().split('/').map(|it| match it.starts_with('{') {
        true => "tollgate-chaos",
        false => it,
    });
    let path = segments.collect::<Vec<_>>().join("/");
    (method.unwrap_or("GET").to_owned(), path)
}

/// How fast checks are sent.
#[derive(Clone, Copy)]
pub(crate) struct Pace {
    /// The most checks in a second. Without it, only the answers set the pace.
    pub(crate) per_second: Option<u32>,
    /// The most checks that wait for an answer, divided among the edges.
    pub(crate) waiting_max: usize,
    /// True if the load slows down when that many wait. Otherwise further ones count as not sent.
    pub(crate) slows_down: bool,
}

/// The clients of a run.
pub(crate) struct Load {
    pub(super) edges: Vec<Edge>,
    started: Instant,
    method: Arc<str>,
    path: Arc<str>,
    /// The credentials, by the index of their customer.
    credentials: Vec<Arc<str>>,
    observed: Mutex<Observed>,
    is_stopped: AtomicBool,
}

impl Load {
    /// Starts the run's clock.
    pub(super) fn new(edges: Vec<Edge>, customers: &[Customer], route: Option<&Route>) -> Self {
        let (method, path) = request_for(route.map_or("GET /", |route| &route.pattern));
        let credentials = customers.iter().map(|it| Arc::clone(&it.key.credential));
        Self {
            edges,
            started: Instant::now(),
            method: method.into(),
            path: path.into(),
            credentials: credentials.collect(),
            observed: Mutex::new(Observed::new(customers)),
            is_stopped: AtomicBool::new(false),
        }
    }

    /// The time since the run started.
    pub(super) fn now_ms(&self) -> u64 {
        millis(self.started.elapsed())
    }

    pub(crate) fn observed(&self) -> MutexGuard<'_, Observed> {
        lock(&self.observed)
    }

    /// A check of one of the run's keys.
    pub(crate) fn check_of(&self, key: KeyIndex, cost: u64) -> Check {
        let (credential, client_ip) = match key {
            KeyIndex::Customer(customer) => (Arc::clone(&self.credentials[customer]), CLIENT_IP),
            KeyIndex::Extra(index) => {
                let extra = &self.observed().extra_keys[index];
                let revoked = extra.revoked_at_ms.map(|_| CLIENT_IP_OF_REVOKED_KEYS);
                (
                    Arc::clone(&extra.key.credential),
                    revoked.unwrap_or(CLIENT_IP),
                )
            }
        };
        Check {
            credential,
            method: Arc::clone(&self.method),
            path: Arc::clone(&self.path),
            client_ip: Some(client_ip.into()),
            user: None,
            cost,
        }
    }

    /// Sends one check and records its outcome. The future must not be dropped early, because the
    /// edge could then count a check that the checker does not know of.
    async fn send(&self, edge: usize, key: KeyIndex, check: Check) -> Result<Answer, LoadError> {
        let Edge { address, idle, .. } = &self.edges[edge];
        let reused = lock(idle).pop();
        let mut client = reused.unwrap_or_else(|| Client::new(*lock(address)));
        let (at_ms, asked) = (self.now_ms(), Instant::now());
        let result = client.check(&check).await;
        let took = asked.elapsed();
        if result.is_ok() {
            lock(idle).push(client);
        }
        let sent = Sent {
            edge,
            key,
            cost: check.cost,
            at_ms,
            asked: asked.into(),
            took,
        };
        self.observed().record(&sent, &result);
        result
    }

    /// Sends one check in a task of its own, so that it is recorded even if the caller gives up.
    /// An error says why there was no decision.
    pub(super) async fn check(
        self: &Arc<Self>,
        edge: usize,
        key: KeyIndex,
        cost: u64,
    ) -> Result<Answer, String> {
        let (load, check) = (Arc::clone(self), self.check_of(key, cost));
        let sent = tokio::spawn(async move { load.send(edge, key, check).await });
        let result = sent.await.map_err(|error| error.to_string())?;
        result.map_err(|error| match error {
            // The body is left out, because another server might repeat the key in it.
            LoadError::Status { status, .. } => format!("status {status} without a decision"),
            other => other.to_string(),
        })
    }

    /// Repeats a check at every edge until it is `allowed` or not, as expected. The caller sets the
    /// deadline, and `obstacle` then says what was still wrong.
    pub(super) async fn await_answer(
        self: &Arc<Self>,
        key: KeyIndex,
        allowed: bool,
        pause: Duration,
        obstacle: &mut String,
    ) {
        for (number, edge) in self.edges.iter().enumerate() {
            let host = &edge.host;
            *obstacle = format!("the edge at {host} did not answer.");
            loop {
                match self.check(number, key, 1).await {
                    Ok(answer) if answer.allowed == allowed => break,
                    Ok(answer) => {
                        let verb = if allowed { "refused with" } else { "answered" };
                        let reason: String = answer.reason.chars().take(24).collect();
                        *obstacle = format!("the edge at {host} {verb} {reason}.");
                    }
                    Err(why) => {
                        *obstacle = format!("a check at {host} failed: {why}.");
                        edge.find_again().await;
                    }
                }
                tokio::time::sleep(pause).await;
            }
        }
    }

    /// Stops all load, waits until every check has been recorded, and returns the result.
    pub(crate) async fn finish(self: &Arc<Self>) -> Observed {
        self.is_stopped.store(true, Ordering::Relaxed);
        // Each check in progress holds a reference, and ends within its timeout.
        while Arc::strong_count(self) > 1 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        std::mem::take(&mut *self.observed())
    }

    /// Sends `rate` checks a second, with all keys in turn.
    pub(super) async fn steady(self: Arc<Self>, rate: u32) {
        let pace = Pace {
            per_second: Some(rate),
            waiting_max: WAITING_MAX,
            slows_down: false,
        };
        let keys = (0..).map(|number: usize| self.key_in_turn(number / self.edges.len()));
        let checks = keys.map(|key| (key, self.check_of(key, 1)));
        Arc::clone(&self).drive(pace, checks).await;
    }

    /// Sends `checks` to the edges in turn, until there are no more or the load is finished.
    pub(crate) async fn drive(
        self: Arc<Self>,
        pace: Pace,
        mut checks: impl Iterator<Item = (KeyIndex, Check)>,
    ) {
        let edges = self.edges.len();
        let room = || Arc::new(Semaphore::new((pace.waiting_max / edges).max(1)));
        let rooms: Vec<_> = std::iter::repeat_with(room).take(edges).collect();
        let ticks = |rate| tokio::time::interval(Duration::from_secs(1) / rate);
        let (mut ticks, mut pending) = (pace.per_second.map(ticks), JoinSet::new());
        if let Some(ticks) = ticks.as_mut().filter(|_| pace.slows_down) {
            ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        }
        for edge in (0..edges).cycle() {
            if let Some(ticks) = &mut ticks {
                ticks.tick().await;
            }
            let is_stopped = self.is_stopped.load(Ordering::Relaxed);
            let Some((key, check)) = checks.next().filter(|_| !is_stopped) else {
                break;
            };
            while pending.try_join_next().is_some() {}
            let permit = match (pace.slows_down, Arc::clone(&rooms[edge])) {
                (true, room) => room.acquire_owned().await.ok(),
                (false, room) => room.try_acquire_owned().ok(),
            };
            if permit.is_none() {
                let now_ms = self.now_ms();
                self.observed().traffic.record(now_ms, Outcome::Unsent, 0);
                continue;
            }
            let load = Arc::clone(&self);
            pending.spawn(async move {
                // The outcome has been recorded.
                let _ = load.send(edge, key, check).await;
                drop(permit);
            });
        }
        pending.join_all().await;
    }

    /// The extra keys' turn goes alternately to the latest revoked one and to each revoked one.
    fn key_in_turn(&self, turn: usize) -> KeyIndex {
        if turn % TURNS < CUSTOMERS {
            return KeyIndex::Customer(turn % TURNS);
        }
        let keys = &self.observed().extra_keys;
        let round = turn / TURNS;
        match keys.iter().rposition(|key| key.revoked_at_ms.is_some()) {
            None => KeyIndex::Customer(CUSTOMERS - 1),
            Some(latest) if round.is_multiple_of(2) => KeyIndex::Extra(latest),
            Some(latest) => KeyIndex::Extra(round / 2 % (latest + 1)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_derived_from_a_pattern() {
        for (pattern, method, path) in [
            ("GET /", "GET", "/"),
            ("PUT,POST /v1/{id}/a", "PUT", "/v1/tollgate-chaos/a"),
            ("* /{*rest}", "GET", "/tollgate-chaos"),
        ] {
            assert_eq!(request_for(pattern), (method.to_owned(), path.to_owned()));
        }
    }
}
