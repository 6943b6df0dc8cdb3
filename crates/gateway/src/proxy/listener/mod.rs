//! The proxy's side towards clients: a connection from its TLS handshake to its close.

mod client_stream;
mod http2;
mod lingering;
mod target_encoder;
mod tls;

#[cfg(fuzzing)]
pub(crate) use target_encoder::TargetEncoder;

pub(super) use tls::ListenerTls;

use axum::body::Body;
use axum::extract::ConnectInfo;
use client_stream::{ClientStream, Duplex};
use http::{Request, Response, StatusCode, Version};
use http_body_util::BodyExt;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tollgate_http::{AcceptedConnection, HttpProtocol, Listener, Presence};

/// Concurrent requests on one HTTP/2 connection.
const STREAMS_MAX: u32 = 256;
/// The size of a request's line and headers.
const HEAD_BYTES_MAX: u32 = 64 * 1024;
/// How long a TLS handshake may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client may go on sending after its last response.
const LINGER_MAX: Duration = Duration::from_secs(30);
/// How long it may pause during that time.
const LINGER_PAUSE_MAX: Duration = Duration::from_secs(5);

/// Counts the requests of one connection.
#[derive(Default)]
struct Activity {
    begun: AtomicU64,
    ended: AtomicU64,
    /// True if the connection carries HTTP/2 or a WebSocket.
    has_left_http1: AtomicBool,
}

impl Activity {
    /// Completes once an HTTP/2 connection has had no request for a whole `period`. hyper has such a
    /// timeout only for HTTP/1.1, where it comes first.
    async fn idle(&self, period: Duration) {
        loop {
            let ended = self.ended.load(Relaxed);
            tokio::time::sleep(period).await;
            if self.begun.load(Relaxed) == ended {
                return;
            }
        }
    }
}

/// Counts a request as ended when it is dropped.
struct ActiveRequest(Arc<Activity>);

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        self.0.ended.fetch_add(1, Relaxed);
    }
}

/// A body that keeps `guard` alive until the body is dropped.
pub(super) fn holding<B>(body: B, guard: impl Send + 'static) -> Body
where
    B: http_body::Body<Data = bytes::Bytes, Error: Into<axum::BoxError>> + Send + 'static,
{
    Body::new(body.map_err(move |error| {
        let _held = &guard;
        error
    }))
}

/// Passes each request to `answer` until `stop` completes, and then lets running requests finish.
pub(super) async fn serve<F: Future<Output = Response<Body>> + Send + 'static>(
    listener: Listener,
    tls: Option<ListenerTls>,
    answer: impl Fn(Request<Body>, &Presence) -> F + Clone + Send + 'static,
    stop: impl Future<Output = ()>,
) {
    let protocol = HttpProtocol {
        streams_max: STREAMS_MAX,
        head_bytes_max: Some(HEAD_BYTES_MAX),
        headers_max: None,
        ..listener.protocol()
    };
    let acceptor = tls.as_ref().map(|tls| tls.acceptor.clone());
    let handle = move |accepted| connection(accepted, protocol, acceptor.clone(), answer.clone());
    let serving = listener.run(handle, stop);
    match tls {
        None => serving.await,
        Some(mut tls) => tokio::select! {
            () = serving => {}
            () = tls.keep_fresh() => {}
        },
    }
}

async fn connection<F: Future<Output = Response<Body>> + Send + 'static>(
    accepted: AcceptedConnection,
    protocol: HttpProtocol,
    acceptor: Option<TlsAcceptor>,
    answer: impl Fn(Request<Body>, &Presence) -> F + Clone + Send + 'static,
) {
    let AcceptedConnection {
        socket,
        peer,
        mut stopping,
    } = accepted;
    let presence = socket.presence().clone();
    let stream: Box<dyn Duplex> = match acceptor {
        None => Box::new(socket),
        Some(acceptor) => match timeout(HANDSHAKE_TIMEOUT, acceptor.accept(socket)).await {
            Ok(Ok(stream)) => Box::new(stream),
            Ok(Err(error)) => return tracing::debug!(%error, "a TLS handshake failed"),
            Err(_) => return,
        },
    };
    let (activity, (hand_back, handed_back)) = (Arc::<Activity>::default(), oneshot::channel());
    let stream = ClientStream::new(stream, activity.clone(), hand_back);
    let counted = activity.clone();
    let service = tower::service_fn(move |mut request: Request<Body>| {
        request.extensions_mut().insert(ConnectInfo(peer));
        counted.begun.fetch_add(1, Relaxed);
        let active = ActiveRequest(counted.clone());
        let is_http2 = request.version() == Version::HTTP_2;
        let (request, upload) = lingering::prepare(request);
        let answering = answer(request, &presence);
        async move {
            let mut response = answering.await;
            if let Some(upload) = upload {
                upload.announce_close(&mut response);
            }
            if is_http2 {
                let idle = protocol.head_timeout;
                response = response.map(|body| http2::watched(body, idle));
            }
            if is_http2 || response.status() == StatusCode::SWITCHING_PROTOCOLS {
                active.0.has_left_http1.store(true, Relaxed);
            }
            Ok::<_, Infallible>(response.map(|body| holding(body, active)))
        }
    });
    let close = async {
        tokio::select! {
            _ = stopping.changed() => {}
            () = activity.idle(protocol.head_timeout) => {}
        }
    };
    // A graceful close waits for the client to read what is buffered, which it may never do.
    let abandoned = async {
        activity.idle(protocol.head_timeout).await;
        activity.idle(protocol.head_timeout).await;
    };
    tokio::select! {
        () = protocol.serve(stream, service, close) => {}
        () = abandoned => return,
    }
    if !activity.has_left_http1.load(Relaxed)
        && let Ok(stream) = handed_back.await
    {
        tokio::select! {
            _ = stopping.changed() => {}
            _ = timeout(LINGER_MAX, linger(stream)) => {}
        }
    }
}

/// Discards what a client still sends. Closing with unread bytes resets the connection, and a client that
/// is still uploading would see that in place of its response.
async fn linger(mut stream: Box<dyn Duplex>) {
    let _ = stream.shutdown().await;
    let mut discarded = vec![0; 16 * 1024];
    while let Ok(Ok(1..)) = timeout(LINGER_PAUSE_MAX, stream.read(&mut discarded)).await {}
}
