//! [`UpstreamStream`]: a connection to the upstream that copes with being closed from the other side.

use hyper_util::client::legacy::connect::{Connected, Connection};
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

/// How long a failed write is held back. What the upstream sent before it closed has already arrived.
const READ_FIRST: Duration = Duration::from_secs(2);

/// A stream that lets the rest be read before a write reports that the upstream has closed it.
///
/// An API may refuse an upload and close without reading it. If the write failed at once, hyper would give up
/// before it has read that answer.
pub(super) struct UpstreamStream<S> {
    stream: S,
    has_answered: bool,
    /// Runs from the first write that failed.
    closed: Option<Pin<Box<Sleep>>>,
    unanswered_reuse: UnansweredReuse,
}

/// True while a connection that has answered before has not sent a byte since it was last written to.
#[derive(Clone, Default)]
struct UnansweredReuse(Arc<AtomicBool>);

/// True if a request failed on a reused connection, before any byte of its answer.
pub(super) fn was_stale(connection: &Connected) -> bool {
    let mut extras = http::Extensions::new();
    connection.get_extras(&mut extras);
    extras
        .get()
        .is_some_and(|UnansweredReuse(flag)| flag.load(Ordering::Relaxed))
}

impl<S> UpstreamStream<S> {
    pub(super) fn new(stream: S) -> Self {
        Self {
            stream,
            has_answered: false,
            unanswered_reuse: UnansweredReuse::default(),
            closed: None,
        }
    }

    fn delay_if_closed<T>(
        &mut self,
        context: &mut Context<'_>,
        result: io::Result<T>,
    ) -> Poll<io::Result<T>> {
        if let Err(ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) =
            result.as_ref().map_err(io::Error::kind)
        {
            let timer = || Box::pin(tokio::time::sleep(READ_FIRST));
            ready!(self.closed.get_or_insert_with(timer).as_mut().poll(context));
        }
        Poll::Ready(result)
    }
}

impl<S> Connection for UpstreamStream<S> {
    fn connected(&self) -> Connected {
        Connected::new().extra(self.unanswered_reuse.clone())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for UpstreamStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let room = buffer.remaining();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        if buffer.remaining() < room {
            self.has_answered = true;
            self.unanswered_reuse.0.store(false, Ordering::Relaxed);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for UpstreamStream<S> {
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
        self.unanswered_reuse
            .0
            .store(self.has_answered, Ordering::Relaxed);
        let written = ready!(Pin::new(&mut self.stream).poll_write_vectored(context, slices));
        self.delay_if_closed(context, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = ready!(Pin::new(&mut self.stream).poll_flush(context));
        self.delay_if_closed(context, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
