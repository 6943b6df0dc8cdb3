//! Gives up on a stream of HTTP/2 whose client reads nothing. In HTTP/1.1, the socket does that.

use axum::body::Body;
use bytes::Bytes;
use http_body::{Frame, SizeHint};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tollgate_http::StreamReset;

/// A response whose stream is reset once its client has taken nothing for a whole period.
struct Watched {
    body: Body,
    download: Arc<Download>,
    watcher: JoinHandle<()>,
}

#[derive(Default)]
struct Download {
    waits_for_upstream: AtomicBool,
    was_polled: AtomicBool,
}

/// This must be called in the task of the stream.
pub(super) fn watched(body: Body, period: Duration) -> Body {
    let Some(stream) = StreamReset::of_this_task() else {
        return body;
    };
    let download = Arc::<Download>::default();
    let seen = download.clone();
    let watcher = tokio::spawn(async move {
        loop {
            sleep(period).await;
            if !seen.was_polled.swap(false, Ordering::Relaxed)
                && !seen.waits_for_upstream.load(Ordering::Relaxed)
            {
                return stream.reset();
            }
        }
    });
    Body::new(Watched {
        body,
        download,
        watcher,
    })
}

impl http_body::Body for Watched {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        self.download.was_polled.store(true, Ordering::Relaxed);
        self.download
            .waits_for_upstream
            .store(polled.is_pending(), Ordering::Relaxed);
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        self.watcher.abort();
    }
}
