//! [`Http2Pool`]: the HTTP/2 connections to one address of the upstream.
//!
//! hyper's own pool has one connection, and lets requests wait when the server allows it no more streams. One
//! client's streams would then hold up everybody else's.

use super::replay::{Attempt, Replayable};
use super::{Connector, Transport};
use crate::http_client::{CONNECT_TIMEOUT, POOL_IDLE_TIMEOUT};
use crate::proxy::causes;
use crate::proxy::listener::holding;
use crate::proxy::upload::Upload;
use axum::BoxError;
use axum::body::Body;
use http::request::Parts;
use http::{Request, Response, Uri};
use http_body::Body as _;
use hyper::client::conn::http2::{Builder, Connection, SendRequest};
use hyper_util::rt::TokioExecutor;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tower::ServiceExt;

/// The most requests on one connection, even if the server allows more.
const STREAMS_MAX: usize = 100;
/// Clients share a connection. Its window is the largest possible, so that the streams of
/// clients who do not read cannot fill it.
const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;
/// How much of one response is buffered for its client.
const STREAM_WINDOW_BYTES: u32 = 256 * 1024;
/// The size of a response's headers.
const HEAD_BYTES_MAX: u32 = 256 * 1024;
/// How often a request is sent to a server that keeps declining it.
const ATTEMPTS_MAX: usize = 10;
/// A server declines a request within a round trip, so its upload is kept no longer than this.
const KEPT_FOR: Duration = Duration::from_secs(5);

type Driver = Mutex<Connection<Transport, Attempt, TokioExecutor>>;

pub(super) struct Http2Pool {
    connector: Connector,
    connections_max: usize,
    open: Mutex<Vec<Pooled>>,
    /// Held while a connection is opened, so that a burst of requests shares it.
    opening: tokio::sync::Mutex<()>,
}

struct Pooled {
    /// Each running request holds a reference.
    sender: Arc<SendRequest<Attempt>>,
    driver: Weak<Driver>,
    used_at: Instant,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Pooled {
    fn running(&self) -> usize {
        Arc::strong_count(&self.sender) - 1
    }

    /// What the server allows now. This is 0 until it has sent its settings.
    fn streams_max(&self) -> usize {
        let announced = self
            .driver
            .upgrade()
            .map_or(0, |it| lock(&it).current_max_send_streams());
        announced.min(STREAMS_MAX)
    }
}

impl Http2Pool {
    pub(super) fn new(connector: Connector, connections_max: usize) -> Self {
        Self {
            connector,
            connections_max,
            open: Mutex::default(),
            opening: tokio::sync::Mutex::default(),
        }
    }

    /// Sends a request, and sends it again if the server says that it has not processed it.
    pub(super) async fn send(
        &self,
        head: Parts,
        upload: Upload,
    ) -> Result<Response<Body>, BoxError> {
        let mut is_harmless = head.method.is_idempotent() && upload.is_end_stream();
        let upload = Replayable::new(upload);
        let mut error = BoxError::from("the request was not sent");
        for _ in 0..ATTEMPTS_MAX {
            let Some(body) = upload.attempt() else { break };
            let (sender, is_reused) =
                timeout(2 * CONNECT_TIMEOUT, self.sender(&head.uri)).await??;
            let request = Request::from_parts(head.clone(), body);
            let mut answering = pin!((*sender).clone().try_send_request(request));
            let answered = match timeout(KEPT_FOR, &mut answering).await {
                Ok(answered) => answered,
                Err(_) => {
                    upload.forget();
                    answering.await
                }
            };
            let mut failure = match answered {
                Ok(response) => {
                    upload.forget();
                    return Ok(response.map(|body| holding(body, sender)));
                }
                Err(failure) => failure,
            };
            let was_unsent = failure.take_message().is_some();
            let failure = failure.into_error();
            let cause = causes(&failure).find_map(|it| it.downcast_ref::<h2::Error>());
            let was_declined =
                was_unsent || failure.is_canceled() || cause.is_some_and(is_declined);
            // The server may have closed an idle connection just as it was reused.
            let is_lost = cause.map_or_else(
                || causes(&failure).any(|it| it.is::<std::io::Error>()),
                h2::Error::is_io,
            );
            let may_repeat =
                was_declined || (is_lost && is_reused && std::mem::take(&mut is_harmless));
            if !may_repeat {
                return Err(failure.into());
            }
            lock(&self.open).retain(|it| !Arc::ptr_eq(&it.sender, &sender));
            error = failure.into();
        }
        Err(error)
    }

    /// A connection with room for one more stream, and whether it was open already.
    async fn sender(&self, uri: &Uri) -> Result<(Arc<SendRequest<Attempt>>, bool), BoxError> {
        if let Some(sender) = self.with_room() {
            return Ok((sender, true));
        }
        let _opening = self.opening.lock().await;
        if let Some(sender) = self.with_room() {
            return Ok((sender, true));
        }
        let pooled = self.connect(uri).await?;
        let sender = pooled.sender.clone();
        lock(&self.open).push(pooled);
        Ok((sender, false))
    }

    fn with_room(&self) -> Option<Arc<SendRequest<Attempt>>> {
        let mut open = lock(&self.open);
        open.retain(|it| {
            !it.sender.is_closed() && (it.running() > 0 || it.used_at.elapsed() < POOL_IDLE_TIMEOUT)
        });
        let has_room = |it: &Pooled| it.running() < it.streams_max();
        // Without descriptors for another connection, the request waits for a stream.
        let least_busy = || {
            (0..open.len())
                .min_by_key(|at| open[*at].running())
                .filter(|_| open.len() >= self.connections_max)
        };
        let at = open.iter().position(has_room).or_else(least_busy)?;
        open[at].used_at = Instant::now();
        Some(open[at].sender.clone())
    }

    async fn connect(&self, uri: &Uri) -> Result<Pooled, BoxError> {
        let transport = self.connector.clone().oneshot(uri.clone()).await?;
        let mut builder = Builder::new(TokioExecutor::new());
        builder
            .initial_max_send_streams(0)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .max_header_list_size(HEAD_BYTES_MAX);
        let (sender, connection) = builder.handshake(transport).await?;
        let driver = Arc::new(Mutex::new(connection));
        let pooled = Pooled {
            sender: Arc::new(sender),
            driver: Arc::downgrade(&driver),
            used_at: Instant::now(),
        };
        tokio::spawn(std::future::poll_fn(move |context| {
            Pin::new(&mut *lock(&driver)).poll(context)
        }));
        // hyper does not tell when the server's settings arrive.
        while pooled.streams_max() == 0 {
            if pooled.sender.is_closed() {
                return Err(
                    "it closed the connection before it had sent its HTTP/2 settings".into(),
                );
            }
            sleep(pooled.used_at.elapsed() / 4).await;
        }
        Ok(pooled)
    }
}

/// True if the server has said that it did not process a stream (RFC 9113, section 8.7).
fn is_declined(error: &h2::Error) -> bool {
    error.is_remote()
        && match error.reason() {
            Some(h2::Reason::NO_ERROR) => error.is_go_away(),
            reason => reason == Some(h2::Reason::REFUSED_STREAM),
        }
}
