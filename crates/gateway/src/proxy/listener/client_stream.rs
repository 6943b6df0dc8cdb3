//! [`ClientStream`]: stands between a client and hyper, for what hyper has no setting for.

use super::Activity;
use super::target_encoder::TargetEncoder;
use crate::problem::Problem;
use bytes::{Buf, Bytes};
use http::StatusCode;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;

/// A connection with or without TLS.
pub(super) trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Duplex for S {}

/// A client's connection. It encodes request targets, gives hyper's own error responses a problem body,
/// and is handed back instead of being closed.
pub(super) struct ClientStream {
    stream: Box<dyn Duplex>,
    hand_back: Option<oneshot::Sender<Box<dyn Duplex>>>,
    activity: Arc<Activity>,
    /// The number of responses that have been written completely.
    flushed: u64,
    encoder: TargetEncoder,
    unread: Bytes,
    unwritten: Bytes,
}

impl ClientStream {
    pub(super) fn new(
        stream: Box<dyn Duplex>,
        activity: Arc<Activity>,
        hand_back: oneshot::Sender<Box<dyn Duplex>>,
    ) -> Self {
        Self {
            stream,
            hand_back: Some(hand_back),
            activity,
            flushed: 0,
            encoder: TargetEncoder::default(),
            unread: Bytes::new(),
            unwritten: Bytes::new(),
        }
    }

    /// True if every request has had its response, so that only hyper itself can have something to say.
    fn is_between_requests(&self) -> bool {
        self.activity.begun.load(Relaxed) == self.flushed
            && !self.activity.has_left_http1.load(Relaxed)
    }
}

impl Drop for ClientStream {
    fn drop(&mut self) {
        if let Some(hand_back) = self.hand_back.take() {
            let _ = hand_back.send(std::mem::replace(
                &mut self.stream,
                Box::new(tokio::io::empty()),
            ));
        }
    }
}

impl AsyncRead for ClientStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = buffer.filled().len();
        while self.unread.is_empty() {
            ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
            let read = &buffer.filled()[start..];
            if read.is_empty() || self.encoder.skip(read.len()) {
                return Poll::Ready(Ok(()));
            }
            let mut encoded = Vec::with_capacity(read.len());
            self.encoder.encode(read, &mut encoded);
            self.unread = encoded.into();
            buffer.set_filled(start);
        }
        let length = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread.split_to(length));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let [head] = slices
            && self.is_between_requests()
            && let Some(response) = with_problem(head)
        {
            self.unwritten = response.into();
            return Poll::Ready(Ok(head.len()));
        }
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        // hyper flushes only after it has written all that it has buffered.
        this.flushed = this.activity.ended.load(Relaxed);
        while !this.unwritten.is_empty() {
            match ready!(Pin::new(&mut this.stream).poll_write(context, &this.unwritten))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => this.unwritten.advance(written),
            }
        }
        Pin::new(&mut this.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_flush(context))?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// The response to send in place of `head`, with which hyper answers a request that it cannot parse.
fn with_problem(head: &[u8]) -> Option<String> {
    let status = StatusCode::from_bytes(head.strip_prefix(b"HTTP/1.1 ")?.get(..3)?).ok()?;
    let problem = match status {
        StatusCode::BAD_REQUEST => Problem::bad_request(
            "The request is not valid HTTP. Percent-encode spaces, quotes and other special characters \
             in its URL, and check its headers.",
        ),
        StatusCode::URI_TOO_LONG | StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE => {
            let general = crate::problem::head_too_large();
            Problem::new(
                status,
                general.kind(),
                "URL or headers too large",
                general.detail(),
            )
        }
        _ => return None,
    };
    let body = problem.into_http().into_body();
    Some(format!(
        "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-type: application/problem+json\r\n\
         content-length: {}\r\n\r\n{body}",
        body.len()
    ))
}
