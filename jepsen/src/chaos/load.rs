//! The clients, which send requests and record every answer.

use super::catalog::{Catalog, Cost, KEYLESS, Per, ROUTES, UNKNOWN};
use super::evidence::{Outcome, Request};
use super::http::{Connection, NoResponse};
use super::random::Random;
use super::schedule::Crowd;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};
use tollgate::load::{self, Check, LoadError};

/// Clients mostly present one of this many newest keys, when they choose a key that was created
/// during the run. Some of those keys were revoked longer ago than `max_stale`.
const RECENT_KEYS: usize = 30;

/// The pause of a client that could not connect.
const UNSENT_PAUSE: Duration = Duration::from_millis(20);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The state that all clients share.
pub(crate) struct Clients {
    started: Instant,
    /// Each edge's number, with its own address or that of its gateway.
    pub(crate) edges: Vec<(u64, SocketAddr)>,
    catalog: Mutex<Catalog>,
    requests: Mutex<Vec<Request>>,
    /// Numbers the clients, and the users, addresses and unknown keys that are each named once.
    counter: AtomicU32,
}

/// A client of one edge. It has one connection, and one request at a time.
pub(crate) struct Client {
    edge: u64,
    link: Link,
}

enum Link {
    Gateway(Connection),
    Edge(load::Client),
}

/// Clients that send requests until they are stopped or dropped.
pub(crate) struct Load {
    is_stopped: Arc<AtomicBool>,
    tasks: JoinSet<()>,
}

impl Load {
    /// Stops the loads, and waits for their last answers.
    pub(crate) async fn stop(loads: Vec<Self>) {
        for load in &loads {
            load.is_stopped.store(true, Ordering::Relaxed);
        }
        for load in loads {
            load.tasks.join_all().await;
        }
    }
}

impl Clients {
    /// Starts the clock of the run.
    pub(crate) fn new(catalog: Catalog, edges: Vec<(u64, SocketAddr)>) -> Arc<Self> {
        Arc::new(Self {
            started: Instant::now(),
            edges,
            catalog: Mutex::new(catalog),
            requests: Mutex::default(),
            counter: AtomicU32::new(0),
        })
    }

    /// The microseconds since the start of the run.
    pub(crate) fn now_us(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    pub(crate) fn catalog(&self) -> MutexGuard<'_, Catalog> {
        lock(&self.catalog)
    }

    /// A client of one of the [`Self::edges`].
    pub(crate) fn client(&self, (edge, address): (u64, SocketAddr)) -> Client {
        let link = match self.catalog().has_routes {
            true => Link::Gateway(Connection::new(address)),
            false => Link::Edge(load::Client::new(address)),
        };
        Client { edge, link }
    }

    /// Sends one request and records it.
    pub(crate) async fn request(&self, client: &mut Client, key: usize, cost: Cost) -> Outcome {
        let check = self.check(key, cost);
        let sent_us = self.now_us();
        let (outcome, is_overage) = match &mut client.link {
            Link::Gateway(connection) => through_gateway(connection, &check).await,
            Link::Edge(edge) => match edge.check(&check).await {
                Ok(answer) if answer.allowed => (Outcome::Ok, false),
                Ok(answer) => (Outcome::refused(&answer.reason), false),
                Err(LoadError::Connect { .. }) => (Outcome::Unsent, false),
                Err(_) => (Outcome::Unknown, false),
            },
        };
        let request = Request {
            sent_us,
            answered_us: self.now_us(),
            edge: client.edge,
            key,
            cost,
            outcome,
            is_overage,
        };
        lock(&self.requests).push(request);
        outcome
    }

    fn check(&self, key: usize, cost: Cost) -> Check {
        let (catalog, number) = (self.catalog(), self.counter.fetch_add(1, Ordering::Relaxed));
        let (position, customer) = (catalog.keys[key].customer, catalog.owner(key));
        let credential = match customer.id.as_str() {
            KEYLESS => String::new(),
            UNKNOWN => catalog.compose(position, (u64::from(number) + 1) << 32).1,
            _ => catalog.compose(position, key as u64).1,
        };
        let route = ROUTES.into_iter().find(|(.., of_route)| *of_route == cost);
        let (method, path, _) = route.unwrap_or(ROUTES[0]);
        let is_per = |per| customer.rate.is_some_and(|rate| rate.per == per);
        let [_, a, b, c] = number.to_be_bytes();
        Check {
            credential: credential.into(),
            method: method.into(),
            path: path.into(),
            client_ip: is_per(Per::Ip).then(|| Ipv4Addr::new(10, a, b, c).to_string().into()),
            user: is_per(Per::User).then(|| format!("user-{number}").into()),
            cost: cost[0].into(),
        }
    }

    /// Starts the clients of a crowd, with their requests spread evenly over time.
    pub(crate) fn start(self: &Arc<Self>, crowd: Crowd) -> Load {
        let (is_stopped, mut tasks) = (Arc::new(AtomicBool::new(false)), JoinSet::new());
        let count = crowd.per_edge * u32::try_from(self.edges.len()).unwrap_or(1);
        let key = crowd.customer.and_then(|id| self.catalog().key_of(id));
        for (number, edge) in (0..count).zip(self.edges.iter().cycle()) {
            let (clients, is_stopped) = (Arc::clone(self), Arc::clone(&is_stopped));
            let (mut client, every) = (self.client(*edge), crowd.every);
            let stream = 1_000 + u64::from(self.counter.fetch_add(1, Ordering::Relaxed));
            let mut random = Random::new(self.catalog().seed, stream << 32);
            let first = Instant::now() + every * number / count;
            let mut ticks = (!every.is_zero()).then(|| tokio::time::interval_at(first, every));
            tasks.spawn(async move {
                while !is_stopped.load(Ordering::Relaxed) {
                    if let Some(ticks) = &mut ticks {
                        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
                        ticks.tick().await;
                    }
                    let (key, cost) = clients.choose(key, &mut random);
                    if clients.request(&mut client, key, cost).await == Outcome::Unsent {
                        tokio::time::sleep(UNSENT_PAUSE).await;
                    }
                }
            });
        }
        Load { is_stopped, tasks }
    }

    /// Chooses the cost of the next request, and a key of the mixed load unless `key` is given.
    fn choose(&self, key: Option<usize>, random: &mut Random) -> (usize, Cost) {
        let catalog = self.catalog();
        let created = &catalog.created[..];
        let key = key.unwrap_or_else(|| match random.index(40) {
            0 if !created.is_empty() => random.pick(created),
            1..=3 if !created.is_empty() => {
                random.pick(&created[created.len().saturating_sub(RECENT_KEYS)..])
            }
            _ => random.pick(&catalog.mix),
        });
        (key, random.pick(&catalog.owner(key).costs))
    }

    /// Takes all requests, in the order of their responses.
    pub(crate) fn take_requests(&self) -> Vec<Request> {
        let mut requests = std::mem::take(&mut *lock(&self.requests));
        requests.sort_unstable_by_key(|request| request.answered_us);
        requests
    }
}

/// Returns the outcome of a request, and true if it was overage.
async fn through_gateway(connection: &mut Connection, check: &Check) -> (Outcome, bool) {
    let sent = connection.send(&check.method, &check.path, &check.credential);
    let response = match sent.await {
        Ok(response) => response,
        Err(NoResponse::Unsent) => return (Outcome::Unsent, false),
        Err(NoResponse::Unknown) => return (Outcome::Unknown, false),
    };
    let header = |name: &str| response.headers().get(name)?.to_str().ok();
    if response.status().is_success() {
        return (Outcome::Ok, header("x-tollgate-overage").is_some());
    }
    // An error without a reason is the gateway's own, so the edge may have counted the request.
    let outcome = header("x-tollgate-reason").map_or(Outcome::Unknown, Outcome::refused);
    (outcome, false)
}
