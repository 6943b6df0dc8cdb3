//! A request body on its way to the upstream, and the timeout that depends on its progress.
//!
//! A large upload may take any time as long as it moves. When it stands still, the client gets a 408 if
//! it is the one that sends nothing, and a 504 if the upstream is the one that does not read or answer.
//!
//! An error in the body closes the connection to the upstream, and its response is lost. If that response
//! is needed for its usage, the error is held back for `hang_up_wait`. That time is not charged.

use crate::layer::{Permit, WeakPermit};
use axum::body::Body;
use bytes::Bytes;
use http_body::{Frame, SizeHint};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Sleep;

/// The side that the proxy is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Client,
    Upstream,
}

/// A client's request body that reports each step of its progress.
pub(super) struct Upload {
    body: Body,
    progress: watch::Sender<Side>,
    permit: Option<WeakPermit>,
    hang_up_wait: Option<Duration>,
    held_back: Option<(axum::Error, Pin<Box<Sleep>>)>,
}

/// Observes an [`Upload`].
pub(super) struct UploadProgress(watch::Receiver<Side>);

impl Upload {
    pub(super) fn new(body: Body, permit: Option<&Permit>) -> (Self, UploadProgress) {
        let (progress, observer) = watch::channel(Side::Upstream);
        let upload = Self {
            body,
            progress,
            permit: permit.map(Permit::downgrade),
            hang_up_wait: permit.and_then(Permit::hang_up_wait),
            held_back: None,
        };
        (upload, UploadProgress(observer))
    }
}

impl UploadProgress {
    /// Completes once nothing has moved for `timeout`.
    pub(super) async fn stalled(&mut self, timeout: Duration) {
        let moved = async |progress: &mut watch::Receiver<Side>| {
            if progress.changed().await.is_err() {
                // The upload is complete, so only the timeout is left to wait for.
                std::future::pending::<()>().await;
            }
        };
        while tokio::time::timeout(timeout, moved(&mut self.0))
            .await
            .is_ok()
        {}
    }

    /// The side that stalled or broke the request.
    pub(super) fn waiting_for(&self) -> Side {
        *self.0.borrow()
    }
}

impl http_body::Body for Upload {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if let Some((_, wait)) = &mut self.held_back {
            ready!(wait.as_mut().poll(context));
            return Poll::Ready(self.held_back.take().map(|(error, _)| Err(error)));
        }
        let polled = match Pin::new(&mut self.body).poll_frame(context) {
            // Trailers end the body. They are dropped, since they could carry forged identity headers.
            Poll::Ready(Some(Ok(frame))) if frame.is_trailers() => Poll::Ready(None),
            polled => polled,
        };
        let side = match polled {
            Poll::Pending | Poll::Ready(Some(Err(_))) => Side::Client,
            Poll::Ready(_) => Side::Upstream,
        };
        self.progress.send_if_modified(|waiting_for| {
            *waiting_for = side;
            polled.is_ready()
        });
        match (polled, self.hang_up_wait) {
            (Poll::Ready(Some(Err(error))), Some(wait)) => {
                if let Some(permit) = self.permit.as_ref().and_then(WeakPermit::upgrade) {
                    permit.stop_clock();
                }
                self.held_back = Some((error, Box::pin(tokio::time::sleep(wait))));
                // This also releases the request's permit, which must not wait for the timer.
                self.body = Body::empty();
                self.poll_frame(context)
            }
            (polled, _) => polled,
        }
    }

    fn is_end_stream(&self) -> bool {
        self.held_back.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
