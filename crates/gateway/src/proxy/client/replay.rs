//! [`Replayable`]: an upload whose beginning is kept, so that its request can be sent again.

use crate::proxy::upload::Upload;
use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

/// Nothing is kept of an upload that goes on after this many bytes. A server that declines a request gives it
/// no more than the first window of its stream.
const KEPT_BYTES_MAX: usize = 1 << 20;

#[derive(Clone)]
pub(super) struct Replayable(Arc<Mutex<Recording>>);

struct Recording {
    upload: Upload,
    /// All that has been read of the upload, or `None` if some of that is lost.
    kept: Option<Vec<Bytes>>,
    kept_bytes: usize,
    has_ended: bool,
    /// The number of the newest attempt, which alone may read on.
    attempt: u32,
}

/// The body of one attempt to send the request.
pub(super) struct Attempt {
    source: Replayable,
    number: u32,
    repeated: VecDeque<Bytes>,
}

impl Replayable {
    pub(super) fn new(upload: Upload) -> Self {
        Self(Arc::new(Mutex::new(Recording {
            upload,
            kept: Some(Vec::new()),
            kept_bytes: 0,
            has_ended: false,
            attempt: 0,
        })))
    }

    fn lock(&self) -> MutexGuard<'_, Recording> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The upload from its beginning, if that is still kept.
    pub(super) fn attempt(&self) -> Option<Attempt> {
        let mut recording = self.lock();
        let repeated = recording.kept.clone()?.into();
        recording.attempt += 1;
        Some(Attempt {
            source: self.clone(),
            number: recording.attempt,
            repeated,
        })
    }

    /// Frees what is kept. The present attempt goes on.
    pub(super) fn forget(&self) {
        self.lock().kept = None;
    }
}

impl Body for Attempt {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if let Some(data) = self.repeated.pop_front() {
            return Poll::Ready(Some(Ok(Frame::data(data))));
        }
        let recording = &mut *self.source.lock();
        if recording.attempt != self.number {
            return Poll::Ready(Some(Err(axum::Error::new("the request was sent again"))));
        }
        if recording.has_ended {
            return Poll::Ready(None);
        }
        let frame = ready!(Pin::new(&mut recording.upload).poll_frame(context));
        match (
            frame.as_ref().map(|it| it.as_ref().ok()?.data_ref()),
            &mut recording.kept,
        ) {
            (None, _) => recording.has_ended = true,
            (Some(Some(data)), Some(kept)) if recording.kept_bytes <= KEPT_BYTES_MAX => {
                // An empty piece takes memory too.
                recording.kept_bytes += data.len() + size_of::<Bytes>();
                kept.push(data.clone());
            }
            (Some(_), kept) => *kept = None,
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        let recording = self.source.lock();
        // An earlier attempt must not pass for complete when a later one has read the rest.
        self.repeated.is_empty()
            && recording.attempt == self.number
            && (recording.has_ended || recording.upload.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        let repeated: u64 = self.repeated.iter().map(|it| it.len() as u64).sum();
        let rest = self.source.lock().upload.size_hint().exact();
        rest.map_or_else(SizeHint::new, |rest| SizeHint::with_exact(repeated + rest))
    }
}
