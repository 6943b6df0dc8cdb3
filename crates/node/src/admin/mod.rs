//! The admin API: `/admin/v1`, `/metrics`, `/livez` and `/readyz` over HTTPS. The role in the
//! client's certificate or token decides what it may do (see [`access`] and [`roles`]).
//!
//! Every node serves the API. It answers reads from its own replica and sends changes through the
//! leader. A change must give a reason, and takes effect completely or not at all. It may name the
//! catalog revision it is based on (`If-Match`) and a key that makes retries safe
//! (`Idempotency-Key`). Errors are problem documents (RFC 9457).
//!
//! [`serve_metrics`] serves only the endpoints that reveal nothing about customers, so it needs no
//! certificate.

mod access;
mod accounts;
mod apply;
mod audit_log;
mod backup_audit;
mod backups;
mod billing;
mod changes;
mod connection;
mod console;
mod credentials;
mod delivery;
mod keys;
mod latency;
mod limiter;
mod listings;
mod lost;
mod metrics;
mod nodes;
mod openapi;
pub(crate) mod portal;
mod problem;
mod recovery;
mod resources;
mod roles;
mod routes;
mod seats;
mod statements;
mod status;
mod support;
mod traffic;
mod usage;
mod usage_totals;
mod version;
mod write_off;

pub(crate) use latency::Latency;

use crate::base::fatal::Fatal;
use crate::base::pepper::Pepper;
use crate::billing::ArchiveReader;
use crate::cluster::backups::BackupSchedule;
use crate::cluster::coordinator::Coordinator;
use crate::cluster::versions::Survey;
use crate::issuer::IssuerMetrics;
use crate::machine::SharedLedger;
use crate::raft::RaftNode;
use crate::raft::consensus::{Consensus, Proposer};
use crate::service::Serving;
use crate::storage::Store;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderName, HeaderValue, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use connection::Connections;
use problem::Problem;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tollgate_core::base::ids::{NodeId, Revision};
use tollgate_core::model::account::Name;
use tollgate_http::{AcceptedConnection, HttpProtocol, Listener, ListenerLimits};
use tollgate_wire::quic::Endpoint;
use tollgate_wire::tls::Tls;

/// The maximum size of a request body. A catalog file of this size takes effect in one log entry,
/// which keeps every node busy for about a tenth of a second. `tollgate apply` sends a larger file
/// in steps.
pub const BODY_BYTES_MAX: usize = 1024 * 1024;
/// The maximum size of the body of `POST /apply/step`. Most steps are far smaller, but a route table
/// or a change that needs approval cannot be divided.
pub const STEP_BYTES_MAX: usize = 32 * 1024 * 1024;
/// The maximum number of open connections on one listener. Further ones wait in the backlog.
pub const CONNECTIONS_MAX: usize = 256;
/// The descriptors that are kept for the store, snapshots, backups and deliveries.
const OWN_FILES: u64 = 128;
/// How many open connections may have neither a certificate nor a token yet. Further ones are closed.
pub const ANONYMOUS_CONNECTIONS_MAX: usize = 128;
/// How long such a connection stays open.
pub const ANONYMOUS_LIFE: Duration = HEAD_DEADLINE.saturating_add(REQUEST_DEADLINE);
/// How many connections with the same certificate or token are served at once.
pub const CONNECTIONS_PER_PEER_MAX: usize = 16;
/// How many more connections with that certificate may wait, each for up to [`HEAD_DEADLINE`].
/// Further ones are closed, so that one client cannot occupy the whole listener.
pub const WAITING_PER_PEER_MAX: usize = 48;
/// Concurrent requests on one HTTP/2 connection. Each may buffer a response of several MiB.
pub const STREAMS_MAX: u32 = 4;
/// How long the TLS handshake may take.
pub const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(5);
/// How long a client may take to send its first bytes, to send a request's headers, or to answer an
/// HTTP/2 ping. A connection is pinged after it has been quiet for this long.
pub const HEAD_DEADLINE: Duration = Duration::from_secs(10);
/// How long a request may take, from its headers to its response.
pub const REQUEST_DEADLINE: Duration = Duration::from_secs(20);
/// How long a connection accepts requests. Running requests then have [`REQUEST_DEADLINE`] to be
/// answered and read.
pub const CONNECTION_LIFE: Duration = Duration::from_secs(60);
/// The age at which a connection is closed whatever it is doing.
const CONNECTION_AGE_MAX: Duration = CONNECTION_LIFE.saturating_add(REQUEST_DEADLINE);

const LIMITS: ListenerLimits = ListenerLimits {
    connections: CONNECTIONS_MAX,
    // A client that reads slowly is limited only by the age of its connection.
    idle_timeout: CONNECTION_AGE_MAX,
    // A stopping node does not wait for clients.
    drain_timeout: Duration::ZERO,
    stays_open: false,
};

const PROTOCOL: HttpProtocol = HttpProtocol {
    head_timeout: HEAD_DEADLINE,
    head_bytes_max: None,
    headers_max: None,
    streams_max: STREAMS_MAX,
    ping_interval: HEAD_DEADLINE,
    ping_timeout: HEAD_DEADLINE,
};

/// The response header that carries the catalog's revision.
pub const REVISION_HEADER: HeaderName = HeaderName::from_static("x-tollgate-revision");

/// The parts of a node that the admin API and the startup code work with.
pub struct AdminState {
    pub(crate) cluster: Name,
    /// Whether the admin listener also speaks plain HTTP to loopback peers.
    pub(crate) plain_http_on_loopback: bool,
    pub(crate) recording: Arc<access::Recording>,
    pub(crate) latency: Latency,
    pub(crate) portal: portal::Portal,
    /// Held for each slice of a request that reads the whole catalog.
    pub(crate) scanning: tokio::sync::Mutex<()>,
    pub(crate) backups: Arc<backups::Backups>,
    pub(crate) backup_schedule: Option<Arc<BackupSchedule>>,
    pub(crate) node: NodeId,
    pub(crate) ledger: SharedLedger,
    pub(crate) consensus: Arc<dyn Consensus>,
    pub(crate) proposer: Proposer,
    pub(crate) pepper: Pepper,
    pub(crate) serving: Serving,
    pub(crate) issuer_counts: Arc<IssuerMetrics>,
    pub(crate) store: Arc<Store>,
    pub(crate) data_dir: PathBuf,
    /// The members that the configuration names.
    pub(crate) configured: BTreeMap<u64, String>,
    pub(crate) raft: RaftNode,
    pub(crate) coordinator: Arc<Coordinator>,
    pub(crate) tls: Tls,
    pub(crate) endpoint: Endpoint,
    /// Held from validating a membership change until Raft has it, so that the audit log records
    /// only changes that are really made.
    pub(crate) changing_members: tokio::sync::Mutex<()>,
}

impl AdminState {
    pub(crate) fn archive(&self) -> ArchiveReader<'_> {
        ArchiveReader {
            ledger: &self.ledger,
            store: &self.store,
        }
    }

    /// Starts a survey of the cluster versions that other nodes support.
    pub(crate) fn survey(&self) -> Survey {
        let supported = self.ledger.read().supported_version();
        Survey::new(&self.endpoint, self.node, supported)
    }
}

/// A TCP port that cannot be listened on.
#[derive(Debug, thiserror::Error)]
#[error("`{field}`: cannot listen on {address}: {source}")]
pub struct BindError {
    /// The configuration field that names the address.
    pub field: &'static str,
    /// The address.
    pub address: SocketAddr,
    /// The system's error.
    pub source: io::Error,
}

/// A bound TCP port for [`serve`] or [`serve_metrics`].
pub struct AdminListener {
    /// The bound address, with the real port if port 0 was asked for.
    pub address: SocketAddr,
    listener: Listener,
}

impl AdminListener {
    /// Binds the address that the configuration gives in `field`.
    ///
    /// # Errors
    /// Returns [`BindError`] if the address cannot be bound.
    pub async fn bind(field: &'static str, address: SocketAddr) -> Result<Self, BindError> {
        // The three listeners must leave the store its files.
        let open_files = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
        let share =
            open_files.and_then(|it| usize::try_from((it - OWN_FILES.min(it / 2)) / 3).ok());
        let connections = share.map_or(CONNECTIONS_MAX, |it| it.min(CONNECTIONS_MAX));
        let listener = Listener::bind(
            address,
            ListenerLimits {
                connections,
                ..LIMITS
            },
        )
        .map_err(|source| BindError {
            field,
            address,
            source,
        })?;
        let address = listener.address();
        Ok(Self { address, listener })
    }
}

/// Serves the admin API over TLS until the node stops.
pub async fn serve(listener: AdminListener, tls: Tls, state: Arc<AdminState>, fatal: Fatal) {
    let plain_http_on_loopback = state.plain_http_on_loopback;
    let (api, _document) = routes::all().split_for_parts();
    let router = api
        .merge(open_routes())
        .fallback(unknown_path)
        .method_not_allowed_fallback(wrong_method)
        .layer(middleware::from_fn_with_state(
            state.ledger.clone(),
            with_revision,
        ))
        .layer(middleware::from_fn_with_state(
            state.clone(),
            access::authenticate,
        ))
        .layer(middleware::from_fn_with_state(
            state.clone(),
            status::step_aside,
        ))
        .layer(middleware::from_fn_with_state(
            state.clone(),
            latency::measure,
        ))
        // Routes that are merged below this line need no authentication.
        .merge(console::routes())
        .with_state(state);
    let connections = Arc::new(Connections::new(tls, router, plain_http_on_loopback));
    let handle = move |accepted| connections.clone().serve(accepted);
    listener.listener.run(handle, fatal.stopping()).await;
}

/// Serves metrics and health checks over plain HTTP until the node stops.
pub async fn serve_metrics(listener: AdminListener, state: Arc<AdminState>, fatal: Fatal) {
    let router = open_routes().fallback(unknown_path).with_state(state);
    let handle = move |accepted| speak_to_anybody(accepted, router.clone());
    listener.listener.run(handle, fatal.stopping()).await;
}

fn open_routes() -> Router<Arc<AdminState>> {
    Router::new()
        .route("/metrics", get(metrics::metrics))
        .route("/livez", get(status::livez))
        .route("/readyz", get(status::readyz))
}

/// Works like [`speak`], on a connection that must give way between its requests if the listener is full.
async fn speak_to_anybody(accepted: AcceptedConnection, router: Router) {
    let presence = accepted.socket.presence().clone();
    let keep = middleware::from_fn(move |request: Request, next: Next| {
        let busy = presence.busy();
        async move {
            let _busy = busy;
            next.run(request).await
        }
    });
    speak(accepted.socket, router.layer(keep)).await;
}

/// Serves HTTP on one connection for at most [`CONNECTION_AGE_MAX`].
async fn speak(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, router: Router) {
    let service = router.layer(middleware::from_fn(in_time));
    let served = PROTOCOL.serve(stream, service, tokio::time::sleep(CONNECTION_LIFE));
    if tokio::time::timeout(CONNECTION_AGE_MAX, served)
        .await
        .is_err()
    {
        tracing::debug!("closing an admin connection that is still busy at its maximum age");
    }
}

async fn in_time(request: Request, next: Next) -> Response {
    match tokio::time::timeout(REQUEST_DEADLINE, next.run(request)).await {
        Ok(response) => response,
        Err(_) => problem::late(REQUEST_DEADLINE).into_response(),
    }
}

/// Adds the catalog's revision to every response, and to a successful one also as its ETag. A
/// handler that changes the catalog passes the new revision in a response extension.
async fn with_revision(
    State(ledger): State<SharedLedger>,
    request: Request,
    next: Next,
) -> Response {
    // Read the revision before the handler runs. Otherwise the caller would seem to have seen a
    // concurrent change, and `If-Match` would let it overwrite that change.
    let before = ledger.read().catalog().revision();
    let mut response = next.run(request).await;
    let made = response.extensions().get::<Revision>().copied();
    let revision = made.unwrap_or(before);
    if let Ok(value) = HeaderValue::from_str(&revision.to_string()) {
        response
            .headers_mut()
            .entry(REVISION_HEADER)
            .or_insert(value);
    }
    if response.status().is_success()
        && let Ok(value) = HeaderValue::from_str(&format!("\"{revision}\""))
    {
        response.headers_mut().entry(header::ETAG).or_insert(value);
    }
    response
}

async fn unknown_path(request: Request) -> Problem {
    problem::not_found(format!("path {}", request.uri().path()))
}

async fn wrong_method(request: Request) -> Problem {
    problem::method(request.method(), request.uri().path())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::fatal::StopReason;
    use crate::machine::tests::new_customers;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;
    use tokio::sync::watch;
    use tokio::task::JoinHandle;
    use tollgate_core::base::ids::Incarnation;

    /// Only a test that hangs reaches this timeout.
    const PATIENCE: Duration = Duration::from_secs(30);
    const PREFACE_BUT_ITS_END: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r";
    const REQUEST: &[u8] = b"GET /livez HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";

    async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
        tokio::time::timeout(PATIENCE, future)
            .await
            .unwrap_or_else(|_| panic!("must not hang: {what}"))
    }

    fn router() -> Router {
        Router::new().route("/livez", get(|| async { "ok" }))
    }

    /// A listener whose only slot is taken by a peer that sends `said` and then nothing.
    async fn full(said: &[u8]) -> (SocketAddr, Fatal, JoinHandle<()>, TcpStream) {
        let limits = ListenerLimits {
            connections: 1,
            ..LIMITS
        };
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap(), limits).unwrap();
        let (address, fatal) = (listener.address(), Fatal::default());
        let (taken, mut was_taken) = watch::channel(false);
        let handle = move |accepted: AcceptedConnection| {
            let taken = taken.clone();
            async move {
                taken.send_replace(true);
                speak(accepted.socket, router()).await;
            }
        };
        let stops = fatal.clone();
        let serving = listener.run(handle, async move { stops.stopping().await });
        let serving = tokio::spawn(serving);
        let mut silent = TcpStream::connect(address).await.unwrap();
        silent.write_all(said).await.unwrap();
        soon("a connection is taken", was_taken.wait_for(|taken| *taken))
            .await
            .unwrap();
        (address, fatal, serving, silent)
    }

    #[tokio::test]
    async fn who_never_says_which_http_it_speaks_gives_its_place_to_the_next() {
        for said in [b"", &b"PRI "[..], PREFACE_BUT_ITS_END] {
            let (address, _fatal, _serving, mut silent) = full(said).await;
            let mut next = TcpStream::connect(address).await.unwrap();
            next.write_all(REQUEST).await.unwrap();

            tokio::time::pause();
            tokio::time::advance(HEAD_DEADLINE).await;
            tokio::time::resume();
            let mut answer = String::new();
            soon("the next is answered", next.read_to_string(&mut answer))
                .await
                .unwrap();
            assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
            // Closed; a reset counts, for not all that it said was read.
            let rest = soon("the silent one is closed", silent.read(&mut [0])).await;
            assert!(matches!(rest, Ok(0) | Err(_)), "{rest:?}");
        }
    }

    #[tokio::test]
    async fn a_full_listener_stops() {
        let (_address, fatal, serving, _silent) = full(b"PRI ").await;
        fatal.stop(StopReason::Asked);
        soon("a full listener stops", serving).await.unwrap();
    }

    #[tokio::test]
    async fn an_etag_is_of_what_the_caller_saw_whatever_changes_meanwhile() {
        fn change(ledger: &SharedLedger, index: usize) {
            let entry = new_customers(2 * index..2 * index + 2);
            let machine = ledger.machine();
            machine.write().unwrap().apply(index as u64, &entry);
        }
        let ledger = SharedLedger::new(Incarnation(1));
        change(&ledger, 3);
        let others = ledger.clone();
        let read = || async move { change(&others, 4) };
        let others = ledger.clone();
        let made = || async move {
            change(&others, 6);
            let revision = Revision {
                incarnation: Incarnation(1),
                index: 5,
            };
            axum::Extension(revision)
        };
        let router = Router::new()
            .route("/read", get(read))
            .route("/made", get(made))
            .layer(middleware::from_fn_with_state(ledger, with_revision));
        // An entry is of two changes, each with its revision.
        for (path, revision) in [("/read", "1-4"), ("/made", "1-5")] {
            let (near, mut far) = tokio::io::duplex(64 * 1024);
            let spoken = tokio::spawn(speak(near, router.clone()));
            let request = format!("GET {path} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n");
            far.write_all(request.as_bytes()).await.unwrap();
            let mut answer = String::new();
            soon("an answer", far.read_to_string(&mut answer))
                .await
                .unwrap();
            assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
            for header in [
                format!("etag: \"{revision}\"\r\n"),
                format!("{REVISION_HEADER}: {revision}\r\n"),
            ] {
                assert!(answer.contains(&header), "{path}: {answer}");
            }
            spoken.await.unwrap();
        }
    }

    /// As behind TLS: any stream.
    #[tokio::test(start_paused = true)]
    async fn a_peer_of_http_2_that_answers_nothing_any_more_is_let_go() {
        let (near, mut far) = tokio::io::duplex(64 * 1024);
        let spoken = tokio::spawn(speak(near, router()));
        // The whole preface, an empty SETTINGS, and never an answer to a ping.
        far.write_all(PREFACE_BUT_ITS_END).await.unwrap();
        far.write_all(b"\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
        let given_up = tokio::time::timeout(3 * HEAD_DEADLINE, spoken).await;
        given_up.expect("the peer is given up").unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_of_http_2_that_only_answers_pings_has_its_time() {
        const PING: u8 = 6;
        let (near, mut far) = tokio::io::duplex(64 * 1024);
        let spoken = tokio::spawn(speak(near, router()));
        far.write_all(PREFACE_BUT_ITS_END).await.unwrap();
        far.write_all(b"\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
        let answering = async move {
            let mut head = [0; 9];
            while far.read_exact(&mut head).await.is_ok() {
                let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
                let mut rest = vec![0; usize::try_from(length).unwrap()];
                far.read_exact(&mut rest).await.unwrap();
                if head[3] == PING && head[4] == 0 {
                    // An answer has the flag ACK.
                    head[4] = 1;
                    drop(far.write_all(&[&head[..], &rest].concat()).await);
                }
            }
        };
        let answering = tokio::spawn(answering);
        let ended = tokio::time::timeout(2 * CONNECTION_LIFE, spoken).await;
        ended.expect("its time is over").unwrap();
        answering.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn who_never_reads_an_answer_is_let_go() {
        let (near, mut far) = tokio::io::duplex(1024);
        let long = Router::new().route("/livez", get(|| async { vec![b'a'; 1 << 20] }));
        let spoken = tokio::spawn(speak(near, long));
        far.write_all(REQUEST).await.unwrap();
        let ended = tokio::time::timeout(2 * CONNECTION_LIFE, spoken).await;
        ended.expect("its time is over").unwrap();
    }
}
