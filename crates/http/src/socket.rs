//! An accepted connection, which counts against its listener's limit until the socket closes.

use crate::occupants::Presence;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Sleep;

/// A TCP stream whose writes fail if the peer reads nothing for too long.
///
/// It owns the listener's slot, so a connection that was upgraded to a WebSocket still counts.
pub struct Socket {
    stream: TcpStream,
    write_timeout: Duration,
    /// Runs while a write is blocked.
    stalled: Option<Pin<Box<Sleep>>>,
    presence: Presence,
    _slot: OwnedSemaphorePermit,
}

impl Socket {
    pub(crate) fn new(
        stream: TcpStream,
        slot: OwnedSemaphorePermit,
        write_timeout: Duration,
    ) -> Self {
        Self {
            stream,
            write_timeout,
            stalled: None,
            presence: Presence::default(),
            _slot: slot,
        }
    }

    /// What marks this connection as busy. A full listener closes connections that are not.
    #[must_use]
    pub fn presence(&self) -> &Presence {
        &self.presence
    }

    pub(crate) fn local_addr(&self) -> io::Result<std::net::SocketAddr> {
        self.stream.local_addr()
    }

    fn unless_stalled(
        &mut self,
        context: &mut Context<'_>,
        written: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        if written.is_ready() {
            self.stalled = None;
            return written;
        }
        let timer = || Box::pin(tokio::time::sleep(self.write_timeout));
        ready!(
            self.stalled
                .get_or_insert_with(timer)
                .as_mut()
                .poll(context)
        );
        let error = io::Error::new(io::ErrorKind::TimedOut, "the peer has stopped reading");
        Poll::Ready(Err(error))
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.unless_stalled(context, written)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
