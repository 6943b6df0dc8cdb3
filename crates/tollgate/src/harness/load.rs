//! A load generator that sends checks to edges over HTTP and tallies the responses.
//!
//! It sees only what any client of `POST /v1/check` sees. A check without a response may have been
//! admitted, so it counts as *unknown*, not as allowed or refused.

use hdrhistogram::Histogram;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1::SendRequest;
use hyper_util::rt::TokioIo;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tollgate_gateway::{is_method, is_path};

/// The largest response body that is read, in bytes. A decision takes a few hundred.
pub const ANSWER_BYTES_MAX: usize = 64 * 1024;

/// How long a client waits for a decision before it counts it as unknown.
pub const ANSWER_DEADLINE: Duration = Duration::from_secs(5);

/// The longest latency that the histogram records, in nanoseconds. Longer ones are clamped.
const LATENCY_NS_MAX: u64 = 60_000_000_000;

/// One check to send.
#[derive(Debug, Clone)]
pub struct Check {
    /// The credential, as a client presents it.
    pub credential: Arc<str>,
    /// The request's method. It is omitted from the check if an edge would reject it.
    pub method: Arc<str>,
    /// The request's path. It is omitted if an edge would reject it, as with `OPTIONS *`.
    pub path: Arc<str>,
    /// The client's IP address, if known.
    pub client_ip: Option<Arc<str>>,
    /// The application's user, if any.
    pub user: Option<Arc<str>>,
    /// The cost in units.
    pub cost: u64,
}

#[derive(Serialize)]
struct CheckBody<'a> {
    credential: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    method: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    path: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    client_ip: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<&'a str>,
    cost: u64,
}

/// The part of a decision that is counted.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Answer {
    /// Whether the request is allowed.
    pub allowed: bool,
    /// The decision's reason code, such as `ok` or `quota_exceeded`.
    pub reason: String,
}

/// The reason why a check got no decision.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The connection failed before the request was sent, so the check was not decided.
    #[error("cannot connect to {addr}: {source}")]
    Connect {
        /// The edge's address.
        addr: SocketAddr,
        /// The underlying error.
        source: std::io::Error,
    },
    /// No response arrived, but the check may have been decided.
    #[error("no answer from {addr}: {why}")]
    Unknown {
        /// The edge's address.
        addr: SocketAddr,
        /// What happened.
        why: String,
    },
    /// The edge's response is not a decision.
    #[error("{addr} responded with status {status}, expected 200 with a decision: {body}")]
    Status {
        /// The edge's address.
        addr: SocketAddr,
        /// The HTTP status.
        status: u16,
        /// The start of the body.
        body: String,
    },
}

/// One keep-alive connection to an edge.
pub struct Client {
    addr: SocketAddr,
    sender: Option<SendRequest<Full<Bytes>>>,
}

impl Client {
    /// Creates a client for the edge at `addr`. It connects when the first check is sent.
    #[must_use]
    pub fn new(addr: SocketAddr) -> Self {
        Self { addr, sender: None }
    }

    /// Sends a check and returns the decision.
    ///
    /// # Errors
    /// The [`LoadError`] says whether the check may have been decided.
    pub async fn check(&mut self, check: &Check) -> Result<Answer, LoadError> {
        let asked = self.ask(check);
        let Ok(answer) = tokio::time::timeout(ANSWER_DEADLINE, asked).await else {
            self.sender = None;
            let why = format!("timed out after {} s", ANSWER_DEADLINE.as_secs());
            return Err(LoadError::Unknown {
                addr: self.addr,
                why,
            });
        };
        if answer.is_err() {
            self.sender = None;
        }
        answer
    }

    async fn ask(&mut self, check: &Check) -> Result<Answer, LoadError> {
        let addr = self.addr;
        let unknown = |why: String| LoadError::Unknown { addr, why };
        let body = CheckBody {
            credential: &check.credential,
            method: Some(&*check.method).filter(|method| is_method(method)),
            path: Some(&*check.path).filter(|path| is_path(path)),
            client_ip: check.client_ip.as_deref(),
            user: check.user.as_deref(),
            cost: check.cost,
        };
        let body = serde_json::to_vec(&body).map_err(|e| unknown(e.to_string()))?;
        let request = hyper::Request::post("/v1/check")
            .header("host", addr.to_string())
            .header("content-type", "application/json")
            .body(Full::new(Bytes::from(body)))
            .map_err(|e| unknown(e.to_string()))?;
        let sender = self.connected().await?;
        let response = sender
            .send_request(request)
            .await
            .map_err(|e| unknown(e.to_string()))?;
        let status = response.status().as_u16();
        let body = Limited::new(response.into_body(), ANSWER_BYTES_MAX)
            .collect()
            .await;
        let body = body.map_err(|e| unknown(e.to_string()))?.to_bytes();
        let cut = || {
            String::from_utf8_lossy(&body)
                .chars()
                .take(200)
                .collect::<String>()
        };
        if status != 200 {
            return Err(LoadError::Status {
                addr,
                status,
                body: cut(),
            });
        }
        serde_json::from_slice(&body).map_err(|_| LoadError::Status {
            addr,
            status,
            body: cut(),
        })
    }

    async fn connected(&mut self) -> Result<&mut SendRequest<Full<Bytes>>, LoadError> {
        let addr = self.addr;
        let refused = |source| LoadError::Connect { addr, source };
        if self.sender.as_ref().is_none_or(SendRequest::is_closed) {
            let stream = TcpStream::connect(addr).await.map_err(refused)?;
            stream.set_nodelay(true).map_err(refused)?;
            let (sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
                .await
                .map_err(|e| refused(std::io::Error::other(e)))?;
            // This task ends with the connection. The sender also receives any error.
            tokio::spawn(connection);
            self.sender = Some(sender);
        }
        let Some(sender) = &mut self.sender else {
            unreachable!("connected above")
        };
        let ready = sender.ready().await;
        ready.map_err(|e| refused(std::io::Error::other(e)))?;
        Ok(sender)
    }
}

/// The totals of the responses that clients received.
#[derive(Debug, Clone)]
pub struct Tally {
    /// The units known to be admitted.
    pub admitted: u64,
    /// The units whose decision never reached the client. They may have been admitted.
    pub unknown: u64,
    /// Decisions by reason.
    pub reasons: BTreeMap<String, u64>,
    /// The number of checks that could not be sent.
    pub unsent: u64,
    /// The number of checks rejected with a 4xx status. They were neither decided nor counted.
    pub undecided: u64,
    /// The first few distinct error messages.
    pub errors: Vec<String>,
    /// The time from request to response, in nanoseconds.
    pub latency: Histogram<u64>,
}

/// The number of distinct error messages that a [`Tally`] keeps.
const ERRORS_KEPT: usize = 5;

impl Default for Tally {
    fn default() -> Self {
        let latency = match Histogram::new_with_bounds(1, LATENCY_NS_MAX, 3) {
            Ok(latency) => latency,
            Err(e) => unreachable!("constant bounds: {e}"),
        };
        Self {
            admitted: 0,
            unknown: 0,
            reasons: BTreeMap::new(),
            unsent: 0,
            undecided: 0,
            errors: Vec::new(),
            latency,
        }
    }
}

impl Tally {
    /// Records the outcome of one check.
    pub fn note(&mut self, check: &Check, outcome: &Result<Answer, LoadError>, took: Duration) {
        match outcome {
            Ok(answer) => {
                let ns = u64::try_from(took.as_nanos()).unwrap_or(LATENCY_NS_MAX);
                self.latency.saturating_record(ns.clamp(1, LATENCY_NS_MAX));
                *self.reasons.entry(answer.reason.clone()).or_default() += 1;
                if answer.allowed {
                    self.admitted += check.cost;
                }
            }
            Err(error) => {
                match error {
                    LoadError::Connect { .. } => self.unsent += 1,
                    LoadError::Status {
                        status: 400..500, ..
                    } => self.undecided += 1,
                    LoadError::Unknown { .. } | LoadError::Status { .. } => {
                        self.unknown += check.cost;
                    }
                }
                self.keep(error.to_string());
            }
        }
    }

    /// Keeps an error message if it is new and there is room.
    fn keep(&mut self, error: String) {
        if self.errors.len() < ERRORS_KEPT && !self.errors.contains(&error) {
            self.errors.push(error);
        }
    }

    /// The total number of decisions.
    #[must_use]
    pub fn decided(&self) -> u64 {
        self.reasons.values().sum()
    }
}

/// A callback that receives the number of newly completed checks.
pub type Progress = Arc<dyn Fn(u64) + Send + Sync>;

/// Sends `checks` over `connections` connections, spread evenly over `edges`, and returns the
/// tally.
///
/// Each connection sends one check at a time. A check can have an earliest time to be sent, and an
/// overdue one is sent immediately.
///
/// # Panics
/// If `edges` is empty.
pub async fn run<I>(
    edges: &[SocketAddr],
    connections: usize,
    checks: I,
    progress: Progress,
) -> Tally
where
    I: Iterator<Item = (Option<Instant>, Check)> + Send + 'static,
{
    assert!(!edges.is_empty(), "at least one edge is required");
    let checks = Arc::new(tokio::sync::Mutex::new(checks.fuse()));
    // The tally has a lock of its own, because reading the next check may block.
    let tally = Arc::new(tokio::sync::Mutex::new(Tally::default()));
    let mut tasks = tokio::task::JoinSet::new();
    for addr in edges.iter().copied().cycle().take(connections.max(1)) {
        let (checks, tally, progress) = (
            Arc::clone(&checks),
            Arc::clone(&tally),
            Arc::clone(&progress),
        );
        tasks.spawn(async move {
            let mut client = Client::new(addr);
            loop {
                let next = checks.lock().await.next();
                let Some((due, check)) = next else { return };
                if let Some(due) = due {
                    tokio::time::sleep_until(due.into()).await;
                }
                let asked = Instant::now();
                let outcome = client.check(&check).await;
                let took = asked.elapsed();
                tally.lock().await.note(&check, &outcome, took);
                progress(1);
            }
        });
    }
    while let Some(done) = tasks.join_next().await {
        if let Err(e) = done {
            tally
                .lock()
                .await
                .keep(format!("a connection's task failed: {e}"));
        }
    }
    std::mem::take(&mut *tally.lock().await)
}

/// Fetches an edge's metrics page.
///
/// # Errors
/// Fails if the page cannot be fetched.
pub async fn metrics(addr: SocketAddr) -> Result<String, LoadError> {
    fetch(addr, "/metrics").await
}

async fn fetch(addr: SocketAddr, path: &str) -> Result<String, LoadError> {
    let unknown = |why: String| LoadError::Unknown { addr, why };
    let mut client = Client::new(addr);
    let request = hyper::Request::get(path)
        .header("host", addr.to_string())
        .body(Full::new(Bytes::new()))
        .map_err(|e| unknown(e.to_string()))?;
    let sender = client.connected().await?;
    let response = sender
        .send_request(request)
        .await
        .map_err(|e| unknown(e.to_string()))?;
    let status = response.status().as_u16();
    let body = Limited::new(response.into_body(), METRICS_BYTES_MAX)
        .collect()
        .await;
    let body = body.map_err(|e| unknown(e.to_string()))?.to_bytes();
    let body = String::from_utf8_lossy(&body).into_owned();
    if status == 200 {
        Ok(body)
    } else {
        Err(LoadError::Status { addr, status, body })
    }
}

/// Largest metrics page that is read, in bytes.
const METRICS_BYTES_MAX: usize = 4 * 1024 * 1024;
