//! Serves HTTP/1.1 or HTTP/2, whichever the peer speaks, on one connection.

use crate::repoll::repolling;
use crate::stream_task::StreamExecutor;
use axum::body::Body;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tollgate_wire::first_bytes::FirstBytes;
use tower::{Service, ServiceExt};

/// How much of one upload is buffered in HTTP/2. The connection's window has that much for each of its
/// streams, so an upload that nobody reads does not hold up the others.
const STREAM_WINDOW_BYTES: u32 = 256 * 1024;

/// The HTTP limits and timeouts of a connection.
#[derive(Clone, Copy, Debug)]
pub struct HttpProtocol {
    /// How long a peer may take to send its first bytes, and the headers of an HTTP/1.1 request.
    pub head_timeout: Duration,
    /// The maximum size of a request's headers. `None` keeps hyper's defaults.
    pub head_bytes_max: Option<u32>,
    /// The most headers of an HTTP/1.1 request. `None` keeps hyper's 100.
    pub headers_max: Option<usize>,
    /// The maximum number of concurrent streams on an HTTP/2 connection.
    pub streams_max: u32,
    /// How often a quiet HTTP/2 connection is pinged.
    pub ping_interval: Duration,
    /// How long the peer may take to answer a ping before the connection is closed.
    pub ping_timeout: Duration,
}

impl HttpProtocol {
    /// Serves requests until the connection ends. Once `close` completes, running requests are
    /// finished and no new ones are taken.
    ///
    /// The timeout for the peer's first bytes starts with this call, not with the first poll.
    pub fn serve<I, S, C>(self, stream: I, service: S, close: C) -> impl Future<Output = ()>
    where
        I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
        S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send>,
        S: Clone + Send + 'static,
        C: Future<Output = ()>,
    {
        let stream = TokioIo::new(FirstBytes::within(self.head_timeout, stream));
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            service.clone().oneshot(request.map(Body::new))
        });
        async move {
            let builder = self.builder();
            let mut connection = pin!(builder.serve_connection_with_upgrades(stream, service));
            let ended = tokio::select! {
                biased;
                ended = repolling(connection.as_mut()) => ended,
                () = close => {
                    connection.as_mut().graceful_shutdown();
                    connection.await
                }
            };
            // The peer causes these errors, for example by a reset or a timeout.
            if let Err(error) = ended {
                tracing::debug!(%error, "an HTTP connection ended with an error");
            }
        }
    }

    fn builder(self) -> auto::Builder<StreamExecutor> {
        let mut builder = auto::Builder::new(StreamExecutor);
        builder
            .http1()
            .timer(TokioTimer::new())
            .header_read_timeout(self.head_timeout);
        builder
            .http2()
            .timer(TokioTimer::new())
            .max_concurrent_streams(self.streams_max)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(self.streams_max.saturating_mul(STREAM_WINDOW_BYTES))
            .keep_alive_interval(self.ping_interval)
            .keep_alive_timeout(self.ping_timeout);
        if let Some(headers) = self.headers_max {
            builder.http1().max_headers(headers);
        }
        if let Some(bytes) = self.head_bytes_max {
            builder.http1().max_buf_size(bytes as usize);
            builder.http2().max_header_list_size(bytes);
        }
        builder
    }
}
