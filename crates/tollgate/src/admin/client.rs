//! An HTTPS client for the admin API, which authenticates with a client certificate or a token.
//!
//! The client tries the nodes' addresses in order until one responds, and turns error responses
//! into a [`Failure`] with the matching exit code. A change carries the same idempotency key to
//! every address, so it is applied at most once, whatever happened to earlier attempts.
//!
//! A read is retried while a node reports that it is temporarily unavailable. A change is sent to
//! each address only once. The caller decides whether to retry it with the same key.

use super::identity::ClientIdentity;
use crate::cli::args::{self, Admin};
use crate::cli::host::HostPort;
use crate::cli::output::{Exit, Failure};
use crate::cli::terminal::one_line;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use rustls_pki_types::ServerName;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::VecDeque;
use std::error::Error;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;
use tollgate_api::cluster::{IF_READY, NOT_READY};
use tollgate_wire::identity::{Role, any_node_server_name};

/// The largest response body that is read, in bytes.
pub const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The header that lets the cluster recognize a retried change and apply it only once.
pub const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// The delay before a read is retried after a node was temporarily unavailable.
const AGAIN_AFTER: Duration = Duration::from_millis(100);

/// The number of random bytes in a generated idempotency key.
const KEY_BYTES: usize = 16;

/// The timeouts for each step of a request, and for the request as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Patience {
    /// The timeout for the TCP connection.
    pub connect: Duration,
    /// The timeout for the TLS handshake.
    pub handshake: Duration,
    /// The timeout for the response to a read. A read is also retried for this long while a node is
    /// temporarily unavailable.
    pub read: Duration,
    /// The timeout for the response to a change, which waits for a majority of disks. A node stops
    /// proposing a change after 12 s.
    pub change: Duration,
    /// The timeout for all addresses together. The last attempt gets the time that is left.
    pub total: Duration,
}

impl Default for Patience {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(2),
            handshake: Duration::from_secs(5),
            read: Duration::from_secs(10),
            change: Duration::from_secs(15),
            total: Duration::from_secs(40),
        }
    }
}

/// A client of a cluster's admin API, with one client certificate or token.
#[derive(Debug, Clone)]
pub struct AdminClient {
    addrs: Vec<SocketAddr>,
    identity: ClientIdentity,
    patience: Patience,
}

/// Extra request headers, as pairs of name and value.
pub type Headers<'a> = [(&'static str, &'a str)];

/// The result of sending a request to one address.
enum Tried {
    /// The body of a successful response.
    Answer(Bytes),
    /// The node rejected the request or holds it for approval, and every other node would too.
    Refused(Failure),
    /// The request did not reach the node, or another node must handle it.
    NotReached(String),
    /// The request did not reach the node, because one side rejected the other's certificate.
    NotTrusted(String),
    /// The request may have been executed: there was no response, or the node reported a server
    /// error.
    Unknown(String),
    /// Like `Unknown`, but the node reported a temporary condition, so a retry may succeed.
    NotNow(String),
    /// The node did nothing, because it is not ready and was asked to say so.
    NotReady,
}

/// A request, which is sent unchanged to each address.
#[derive(Clone)]
struct AdminRequest<'a> {
    method: Method,
    path: &'a str,
    headers: Vec<(&'static str, &'a str)>,
    body: Bytes,
    answer_in: Duration,
    /// True if the request changes state. An error then says whether it may have been applied.
    change: bool,
}

/// The status with which a node reports that it is temporarily unavailable.
const NOT_NOW: StatusCode = StatusCode::SERVICE_UNAVAILABLE;

/// Every body is JSON.
const JSON: (&str, &str) = ("content-type", "application/json");

fn json(body: &Value) -> Result<Bytes, Failure> {
    let bytes = serde_json::to_vec(body).map_err(Failure::failed)?;
    Ok(bytes.into())
}

/// Generates a random idempotency key.
///
/// # Errors
/// Fails if the operating system provides no random bytes.
pub fn draw_key() -> Result<String, Failure> {
    let mut bytes = [0_u8; KEY_BYTES];
    getrandom::fill(&mut bytes).map_err(Failure::failed)?;
    Ok(tollgate_core::base::hex::encode(&bytes))
}

impl AdminClient {
    /// Creates a client with a certificate of the admin role.
    ///
    /// # Errors
    /// Fails with the name of the certificate or key file that cannot be loaded.
    pub fn new(args: &Admin) -> Result<Self, Failure> {
        Ok(Self {
            addrs: args.addr.clone(),
            identity: ClientIdentity::certificate(&args.tls_dir, Role::Admin, &args.admin)?,
            patience: Patience::default(),
        })
    }

    /// Returns a client for the same addresses that authenticates with a token.
    ///
    /// # Errors
    /// Fails if the string is no token, or `tls_dir` has no CA certificate.
    pub fn with_token(&self, tls_dir: &Path, token: &str) -> Result<Self, Failure> {
        Ok(Self {
            identity: ClientIdentity::token(tls_dir, token, "the string")?,
            ..self.clone()
        })
    }

    /// Creates a client from command line options, and resolves the host names in them.
    ///
    /// # Errors
    /// Fails if an option is missing, a name cannot be resolved or a file cannot be loaded.
    pub async fn from_args(args: &args::ConnectionArgs) -> Result<Self, Failure> {
        let args = args.or_dev();
        let (true, Some(tls_dir)) = (!args.addr.is_empty(), &args.tls_dir) else {
            return Err(Failure::usage(
                "no cluster was specified. Pass --addr with the host:port of a node's admin API \
                 and --tls-dir with the certificates, set TOLLGATE_ADDR and TOLLGATE_TLS_DIR, \
                 or start `tollgate dev` in this directory",
            ));
        };
        let mut addr = Vec::new();
        for host in &args.addr {
            addr.extend(host.resolve().await?);
        }
        Ok(Self {
            addrs: addr,
            identity: ClientIdentity::from_args(&args, tls_dir)?,
            patience: Patience::default(),
        })
    }

    /// Returns the client with different timeouts.
    #[must_use]
    pub fn patient(self, patience: Patience) -> Self {
        Self { patience, ..self }
    }

    /// Returns a client that uses only this address.
    #[must_use]
    pub fn at(&self, addr: SocketAddr) -> Self {
        Self {
            addrs: vec![addr],
            ..self.clone()
        }
    }

    /// Returns a client that uses only the addresses of this host.
    ///
    /// # Errors
    /// Fails if the name cannot be resolved.
    pub async fn at_host(&self, host: &HostPort) -> Result<Self, Failure> {
        Ok(Self {
            addrs: host.resolve().await?,
            ..self.clone()
        })
    }

    /// Returns a client for the first node that responds, and prefers one that is ready. Use it when
    /// several reads must come from the same node, because other nodes may lag behind.
    ///
    /// # Errors
    /// Fails like [`Self::get`].
    pub async fn first_that_answers(&self) -> Result<Self, Failure> {
        let (addr, _) = self
            .ask_for_bytes(&self.reading("/admin/v1/status"))
            .await?;
        Ok(self.at(addr))
    }

    /// The addresses that the client tries.
    #[must_use]
    pub fn addrs(&self) -> &[SocketAddr] {
        &self.addrs
    }

    /// Sends a GET request and decodes the response.
    ///
    /// # Errors
    /// Fails with the node's error message, or with [`Exit::Unavailable`] if no node responded.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        self.ask(&self.reading(path)).await
    }

    /// Sends a GET request and returns the body as it is.
    ///
    /// # Errors
    /// Fails like [`Self::get`].
    pub async fn get_bytes(&self, path: &str) -> Result<Bytes, Failure> {
        let (_, body) = self.ask_for_bytes(&self.reading(path)).await?;
        Ok(body)
    }

    fn reading<'a>(&self, path: &'a str) -> AdminRequest<'a> {
        AdminRequest {
            method: Method::GET,
            path,
            headers: Vec::new(),
            body: Bytes::new(),
            answer_in: self.patience.read,
            change: false,
        }
    }

    /// Sends a POST request that changes nothing, such as a dry run.
    ///
    /// # Errors
    /// Fails like [`Self::get`].
    pub async fn try_out<T: DeserializeOwned>(
        &self,
        path: &str,
        headers: &Headers<'_>,
        body: &Value,
    ) -> Result<T, Failure> {
        let asked = AdminRequest {
            method: Method::POST,
            path,
            headers: [headers, &[JSON]].concat(),
            body: json(body)?,
            answer_in: self.patience.change,
            change: false,
        };
        self.ask(&asked).await
    }

    /// Sends a change. An [`IDEMPOTENCY_KEY`] is generated if `headers` has none.
    ///
    /// # Errors
    /// Fails with the node's error message, or with [`Exit::Unavailable`] if no node responded. In
    /// that case the message says whether the change may have been applied.
    pub async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        headers: &Headers<'_>,
        body: &Value,
    ) -> Result<T, Failure> {
        self.change(Method::POST, path, headers, body).await
    }

    /// Sends a change with any method, such as PUT, PATCH or DELETE.
    ///
    /// # Errors
    /// Fails like [`Self::post`].
    pub async fn change<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        headers: &Headers<'_>,
        body: &Value,
    ) -> Result<T, Failure> {
        let mut headers = headers.to_vec();
        let drawn = draw_key()?;
        if !headers.iter().any(|(name, _)| *name == IDEMPOTENCY_KEY) {
            headers.push((IDEMPOTENCY_KEY, &drawn));
        }
        headers.push(JSON);
        let asked = AdminRequest {
            method,
            path,
            headers,
            body: json(body)?,
            answer_in: self.patience.change,
            change: true,
        };
        self.ask(&asked).await
    }

    /// Sends a POST request whose JSON body is already encoded. It adds no idempotency key, and tries
    /// each address only once.
    ///
    /// # Errors
    /// Fails like [`Self::get`]. The message does not say whether a change may have been applied.
    pub async fn post_encoded<T: DeserializeOwned>(
        &self,
        path: &str,
        headers: &Headers<'_>,
        body: Bytes,
    ) -> Result<T, Failure> {
        let asked = AdminRequest {
            method: Method::POST,
            path,
            headers: [headers, &[JSON]].concat(),
            body,
            answer_in: self.patience.change,
            change: false,
        };
        let until = Instant::now() + self.patience.total;
        decode(path, self.ask_around(&asked, until).await?)
    }

    async fn ask<T: DeserializeOwned>(&self, asked: &AdminRequest<'_>) -> Result<T, Failure> {
        decode(asked.path, self.ask_for_bytes(asked).await?)
    }

    /// Returns the address that answered, and the body of its response.
    async fn ask_for_bytes(
        &self,
        asked: &AdminRequest<'_>,
    ) -> Result<(SocketAddr, Bytes), Failure> {
        let begun = Instant::now();
        loop {
            let answered = self.ask_around(asked, begun + self.patience.total).await;
            let is_passing = |failure: &Failure| failure.status == Some(NOT_NOW.as_u16());
            let is_late = begun.elapsed() + AGAIN_AFTER >= asked.answer_in;
            if asked.change || is_late || !answered.as_ref().is_err_and(is_passing) {
                return answered;
            }
            tokio::time::sleep(AGAIN_AFTER).await;
        }
    }

    /// Tries each address until one responds.
    async fn ask_around(
        &self,
        asked: &AdminRequest<'_>,
        until: Instant,
    ) -> Result<(SocketAddr, Bytes), Failure> {
        let (mut tried, mut perhaps_done, mut trouble_is_trust) = (Vec::new(), false, true);
        let mut status = None;
        let mut if_ready = asked.clone();
        if_ready
            .headers
            .extend((self.addrs.len() > 1).then_some((IF_READY, "true")));
        // A node that is cut off would hold a change until its deadline, so it is tried last.
        let mut attempts: VecDeque<_> = self.addrs.iter().map(|addr| (addr, true)).collect();
        while let Some((addr, is_first)) = attempts.pop_front() {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                tried.push(format!(
                    "{addr}: not tried, because the overall timeout of {:?} had passed",
                    self.patience.total
                ));
                trouble_is_trust = false;
                continue;
            }
            match self
                .try_at(*addr, if is_first { &if_ready } else { asked }, left)
                .await
            {
                Tried::NotReady => attempts.extend(is_first.then_some((addr, false))),
                Tried::Answer(bytes) => return Ok((*addr, bytes)),
                Tried::Refused(failure) => return Err(failure),
                Tried::NotTrusted(why) => tried.push(format!("{addr}: {why}")),
                Tried::NotReached(why) => {
                    tried.push(format!("{addr}: {why}"));
                    trouble_is_trust = false;
                }
                Tried::Unknown(why) => {
                    tried.push(format!("{addr}: {why}"));
                    (perhaps_done, trouble_is_trust) = (true, false);
                }
                Tried::NotNow(why) => {
                    tried.push(format!("{addr}: {why}"));
                    (perhaps_done, trouble_is_trust) = (true, false);
                    status = Some(NOT_NOW.as_u16());
                }
            }
        }
        let exit = if trouble_is_trust {
            Exit::Usage
        } else {
            Exit::Unavailable
        };
        let fate = match (asked.change, perhaps_done) {
            (false, _) => "",
            (true, true) => "\nThe change may or may not have been applied.",
            (true, false) => "\nThe change was not applied.",
        };
        let message = match tried.as_slice() {
            [one] => format!("no answer from {one}{fate}"),
            all => format!("no node answered:\n  {}{fate}", all.join("\n  ")),
        };
        Err(Failure {
            status,
            ..Failure::new(exit, message)
        })
    }

    async fn try_at(&self, addr: SocketAddr, asked: &AdminRequest<'_>, left: Duration) -> Tried {
        let patience = self.patience;
        let stream = match timeout(patience.connect.min(left), TcpStream::connect(addr)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(e)) => return Tried::NotReached(e.to_string()),
            Err(_) => {
                return Tried::NotReached(format!("no connection within {:?}", patience.connect));
            }
        };
        // The request would otherwise wait some 40 ms for the acknowledgement of the handshake's end.
        drop(stream.set_nodelay(true));
        let cluster = &self.identity.cluster;
        let name = match ServerName::try_from(any_node_server_name(cluster)) {
            Ok(name) => name,
            Err(e) => return Tried::NotTrusted(e.to_string()),
        };
        let connector = TlsConnector::from(self.identity.tls.clone());
        let limit = patience.handshake.min(left);
        let stream = match timeout(limit, connector.connect(name, stream)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(e)) if is_of_tls(&e) => return Tried::NotTrusted(not_trusted(&e)),
            Ok(Err(e)) => return Tried::NotReached(format!("the TLS handshake failed: {e}")),
            Err(_) => return Tried::NotReached(format!("no TLS handshake within {limit:?}")),
        };
        let limit = asked.answer_in.min(left);
        match timeout(
            limit,
            exchange(addr, TokioIo::new(stream), &self.identity, asked),
        )
        .await
        {
            Ok(Ok((status, body))) => judged(addr, status, body),
            // With TLS 1.3, a client learns only at this point that its certificate was rejected.
            Ok(Err(e)) if is_of_tls(&*e) => Tried::NotTrusted(not_trusted(&*e)),
            Ok(Err(e)) => Tried::Unknown(format!("the connection was lost: {e}")),
            Err(_) => Tried::Unknown(format!("no response within {limit:?}")),
        }
    }
}

/// Decodes the body that a node has sent. A response without content, such as a 204, is `null`.
fn decode<T: DeserializeOwned>(
    path: &str,
    (addr, body): (SocketAddr, Bytes),
) -> Result<T, Failure> {
    let json = if body.is_empty() { b"null" } else { &body[..] };
    serde_json::from_slice(json)
        .map_err(|e| Failure::failed(format!("{addr} sent an unexpected response to {path}: {e}")))
}

fn not_trusted(e: &dyn Error) -> String {
    let hint = match innermost(e).contains("Revoked") {
        true => "This certificate was revoked. Issue a new one with `tollgate certs --renew`",
        false => {
            "Check that this is an admin address and that the certificate belongs to this cluster"
        }
    };
    format!("TLS failed: {}. {hint}", innermost(e))
}

/// Returns the message of the error's root cause.
fn innermost(e: &dyn Error) -> String {
    let mut error = e;
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

/// True if TLS itself failed: one side rejected a certificate, or the peer does not speak TLS.
fn is_of_tls(e: &(dyn Error + 'static)) -> bool {
    let mut next = Some(e);
    while let Some(error) = next {
        let inside = error
            .downcast_ref::<std::io::Error>()
            .and_then(std::io::Error::get_ref);
        if error.is::<tokio_rustls::rustls::Error>()
            || inside.is_some_and(|inner| inner.is::<tokio_rustls::rustls::Error>())
        {
            return true;
        }
        next = error.source();
    }
    false
}

type AdminStream = TokioIo<tokio_rustls::client::TlsStream<TcpStream>>;

async fn exchange(
    addr: SocketAddr,
    stream: AdminStream,
    identity: &ClientIdentity,
    asked: &AdminRequest<'_>,
) -> Result<(StatusCode, Bytes), Box<dyn Error + Send + Sync>> {
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
    // The sender also receives any error of the connection.
    tokio::spawn(connection);
    let mut request = Request::builder()
        .method(asked.method.clone())
        .uri(asked.path)
        .header("host", addr.to_string());
    if let Some(token) = &identity.authorization {
        request = request.header("authorization", token);
    }
    for (header, value) in &asked.headers {
        request = request.header(*header, *value);
    }
    let request = request.body(Full::new(asked.body.clone()))?;
    let response = sender.send_request(request).await?;
    let status = response.status();
    let body = Limited::new(response.into_body(), ANSWER_BYTES_MAX);
    Ok((status, body.collect().await?.to_bytes()))
}

/// Classifies a response. A server error (no leader, a timeout, an internal fault) concerns only
/// that node, so the other addresses are still worth trying.
fn judged(addr: SocketAddr, status: StatusCode, body: Bytes) -> Tried {
    if status == StatusCode::ACCEPTED
        && let Ok(pending) = serde_json::from_slice(&body)
    {
        return Tried::Refused(Failure::pending(pending));
    }
    if status.is_success() {
        return Tried::Answer(body);
    }
    if serde_json::from_slice::<Value>(&body).is_ok_and(|it| it["type"] == NOT_READY) {
        return Tried::NotReady;
    }
    let failure = refused(addr, status, &body);
    if status == StatusCode::MISDIRECTED_REQUEST {
        Tried::NotReached(failure.message)
    } else if status == NOT_NOW {
        Tried::NotNow(failure.message)
    } else if status.is_server_error() {
        Tried::Unknown(failure.message)
    } else {
        Tried::Refused(failure)
    }
}

/// Converts an error response with problem details (RFC 9457) into a failure.
fn refused(addr: SocketAddr, status: StatusCode, body: &[u8]) -> Failure {
    let exit = match status {
        StatusCode::NOT_FOUND => Exit::NotFound,
        StatusCode::CONFLICT | StatusCode::PRECONDITION_FAILED => Exit::Conflict,
        StatusCode::BAD_REQUEST | StatusCode::UNPROCESSABLE_ENTITY => Exit::Usage,
        _ => Exit::Failed,
    };
    let problem: Value = serde_json::from_slice(body).unwrap_or(Value::Null);
    let text = |field: &str| {
        problem
            .get(field)
            .and_then(Value::as_str)
            .map(|text| one_line(text).into_owned())
    };
    let detail = problem.get("detail").cloned().unwrap_or(Value::Null);
    let mut message = match (text("title"), text("detail")) {
        (Some(title), Some(detail)) => format!("{title}: {detail}"),
        (Some(one), None) | (None, Some(one)) => one,
        (None, None) => {
            let cut: String = String::from_utf8_lossy(body).chars().take(200).collect();
            format!("{addr} responded with status {status}: {cut}")
        }
    };
    let problems = problem.get("problems").and_then(Value::as_array);
    for problem in problems.into_iter().flatten() {
        if *problem == detail {
            // A single problem is already shown as the detail.
            continue;
        }
        message.push_str("\n  ");
        match problem {
            Value::String(line) => message.push_str(&one_line(line)),
            other => message.push_str(&other.to_string()),
        }
    }
    Failure {
        status: Some(status.as_u16()),
        ..Failure::new(exit, message)
    }
}
