//! A small HTTP client for the gateways and for the metrics of nodes and edges.

use http_body_util::{BodyExt, Empty, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;

/// How long a client waits for a response. nginx gives up on an edge before that.
const RESPONSE_DEADLINE: Duration = Duration::from_secs(15);

/// The largest response body that is read.
const BODY_BYTES_MAX: usize = 1 << 20;

/// Why a request got no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NoResponse {
    /// The request was never sent.
    Unsent,
    /// The request may have arrived.
    Unknown,
}

/// A keep-alive connection, which is opened when it is needed.
pub(crate) struct Connection {
    address: SocketAddr,
    sender: Option<SendRequest<Empty<Bytes>>>,
}

impl Connection {
    pub(super) fn new(address: SocketAddr) -> Self {
        Self {
            address,
            sender: None,
        }
    }

    /// Sends a request without a body.
    pub(super) async fn send(
        &mut self,
        method: &str,
        path: &str,
        credential: &str,
    ) -> Result<Response<Bytes>, NoResponse> {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", "localhost")
            .header("x-api-key", credential)
            .body(Empty::new())
            .map_err(|_| NoResponse::Unsent)?;
        let exchange = async {
            let mut sender = self.open().await.ok_or(NoResponse::Unsent)?;
            let response = sender.send_request(request).await;
            let (head, body) = response.map_err(|_| NoResponse::Unknown)?.into_parts();
            let body = Limited::new(body, BODY_BYTES_MAX).collect().await;
            let body = body.map_err(|_| NoResponse::Unknown)?.to_bytes();
            self.sender = Some(sender);
            Ok(Response::from_parts(head, body))
        };
        let response = tokio::time::timeout(RESPONSE_DEADLINE, exchange).await;
        response.unwrap_or(Err(NoResponse::Unknown))
    }

    async fn open(&mut self) -> Option<SendRequest<Empty<Bytes>>> {
        if let Some(mut sender) = self.sender.take()
            && sender.ready().await.is_ok()
        {
            return Some(sender);
        }
        let stream = TcpStream::connect(self.address).await.ok()?;
        stream.set_nodelay(true).ok()?;
        let (mut sender, connection) = handshake(TokioIo::new(stream)).await.ok()?;
        tokio::spawn(connection);
        sender.ready().await.ok()?;
        Some(sender)
    }
}

/// Reads a metric without labels from a process.
pub(super) async fn metric(address: SocketAddr, name: &str) -> Result<f64, String> {
    let response = Connection::new(address).send("GET", "/metrics", "").await;
    let response = response.map_err(|_| format!("{address} does not answer"))?;
    let page = String::from_utf8_lossy(response.body());
    let value = |line: &str| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok();
    page.lines()
        .find_map(value)
        .ok_or_else(|| format!("{address} has no metric {name}"))
}
