//! The clients, which send requests through the gateways and record every answer.

use super::catalog::{CUSTOMERS, Key, ROUTES};
use super::evidence::Request;
use super::http::{Connection, NoResponse};
use crate::chaos::clients::lock;
use crate::chaos::history::Outcome;
use crate::chaos::plan::Random;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};

/// The requests a second of all clients together. It is lower while they wait for answers.
pub(super) const REQUESTS_PER_SECOND: u32 = 200;

/// The number of clients. Each has one connection, and one request at a time.
const CLIENTS: u32 = 100;

/// Clients mostly present one of this many newest keys, when they choose a key that was created
/// during the run. Some of those keys were revoked longer ago than `max_stale`.
const RECENT_KEYS: usize = 30;

/// The state that all clients share.
pub(super) struct Clients {
    started: Instant,
    /// The address of the gateway in front of each edge, with the edge's number.
    pub(super) gateways: Vec<(u64, SocketAddr)>,
    /// The credentials, by the number of their key.
    credentials: Mutex<Vec<Arc<str>>>,
    requests: Mutex<Vec<Request>>,
    is_stopped: AtomicBool,
}

impl Clients {
    pub(super) fn new(seed: u64, started: Instant, gateways: Vec<(u64, SocketAddr)>) -> Self {
        let credentials = (0..CUSTOMERS.len()).map(|key| Key::numbered(seed, key).credential);
        Self {
            started,
            gateways,
            credentials: Mutex::new(credentials.collect()),
            requests: Mutex::default(),
            is_stopped: AtomicBool::new(false),
        }
    }

    /// Gives the clients the key with the next number.
    pub(super) fn add_key(&self, key: &Key) {
        lock(&self.credentials).push(Arc::clone(&key.credential));
    }

    /// The number of keys that the clients have.
    pub(super) fn key_count(&self) -> usize {
        lock(&self.credentials).len()
    }

    /// Sends one request and records it.
    pub(super) async fn request(
        &self,
        connection: &mut Connection,
        edge: u64,
        key: usize,
        route: usize,
    ) -> Outcome {
        let credential = Arc::clone(&lock(&self.credentials)[key]);
        let sent_us = micros_since(self.started);
        let (outcome, is_overage) = send(connection, &credential, route).await;
        let answered_us = micros_since(self.started);
        lock(&self.requests).push(Request {
            sent_us,
            answered_us,
            edge,
            key,
            route,
            outcome,
            is_overage,
        });
        outcome
    }

    /// Starts the load. It runs until [`Self::stop`] is called or the result is dropped.
    pub(super) fn start(self: &Arc<Self>, seed: u64) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        for (number, gateway) in (0..CLIENTS).zip(self.gateways.iter().cycle()) {
            let random = Random::new(seed, 1_000 + u64::from(number));
            tasks.spawn(Arc::clone(self).run_client(number, *gateway, random));
        }
        tasks
    }

    /// Stops the load, and waits for the last answers.
    pub(super) async fn stop(&self, tasks: JoinSet<()>) {
        self.is_stopped.store(true, Ordering::Relaxed);
        tasks.join_all().await;
    }

    /// Takes all requests, in the order of their responses.
    pub(super) fn take_requests(&self) -> Vec<Request> {
        let mut requests = std::mem::take(&mut *lock(&self.requests));
        requests.sort_unstable_by_key(|request| request.answered_us);
        requests
    }

    async fn run_client(
        self: Arc<Self>,
        number: u32,
        (edge, address): (u64, SocketAddr),
        mut random: Random,
    ) {
        let spacing = Duration::from_secs(1) / REQUESTS_PER_SECOND;
        let mut ticks =
            tokio::time::interval_at(Instant::now() + spacing * number, spacing * CLIENTS);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut connection = Connection::new(address);
        while !self.is_stopped.load(Ordering::Relaxed) {
            ticks.tick().await;
            let keys = self.key_count();
            let key = match random.index(40) {
                0 => random.index(keys),
                1..=3 => keys - 1 - random.index(RECENT_KEYS.min(keys)),
                _ => random.index(CUSTOMERS.len()),
            };
            self.request(&mut connection, edge, key, random.index(ROUTES.len()))
                .await;
        }
    }
}

/// Sends one request without recording it. Returns its outcome, and true if it was overage.
pub(super) async fn send(
    connection: &mut Connection,
    credential: &str,
    route: usize,
) -> (Outcome, bool) {
    let route = ROUTES[route];
    let response = match connection.send(route.method, route.path, credential).await {
        Ok(response) => response,
        Err(NoResponse::Unsent) => return (Outcome::Unsent, false),
        Err(NoResponse::Unknown) => return (Outcome::Unknown, false),
    };
    let header = |name: &str| response.headers().get(name)?.to_str().ok();
    if response.status().is_success() {
        return (Outcome::Ok, header("x-tollgate-overage").is_some());
    }
    // An error without a reason is the gateway's own, so the edge may have counted the request.
    (
        header("x-tollgate-reason").map_or(Outcome::Unknown, Outcome::refused),
        false,
    )
}

/// The microseconds that have passed since `start`.
pub(super) fn micros_since(start: Instant) -> u64 {
    u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX)
}
