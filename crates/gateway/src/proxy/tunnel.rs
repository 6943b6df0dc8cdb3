//! A WebSocket between a client and the upstream.

use super::masker::Masker;
use crate::layer::Permit;
use bytes::Bytes;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;

/// Copies a WebSocket's bytes in both directions, and holds its permit until it closes or must end.
pub(super) async fn run(
    client: OnUpgrade,
    upstream: OnUpgrade,
    permit: Option<Permit>,
    masker: Option<Masker>,
    mut stopped: watch::Receiver<()>,
) {
    let watched = permit.clone();
    let ended = async {
        match &watched {
            Some(permit) => permit.ended().await,
            None => std::future::pending().await,
        }
    };
    let copied = async {
        if let Ok((client, upstream)) = tokio::try_join!(client, upstream) {
            let socket = TokioIo::new(client);
            let mut client = CountedStream { socket, permit };
            let mut upstream = MaskedStream {
                socket: TokioIo::new(upstream),
                masker,
                unread: Bytes::new(),
            };
            // An error means that one side has gone, which ends the WebSocket like a close does.
            let _ = tokio::io::copy_bidirectional(&mut client, &mut upstream).await;
        }
    };
    tokio::select! {
        () = copied => {}
        _ = ended => {}
        _ = stopped.changed() => {}
    }
}

/// The client's side. Bytes are counted as they pass, because a copy that fails returns no totals.
struct CountedStream {
    socket: TokioIo<Upgraded>,
    permit: Option<Permit>,
}

impl CountedStream {
    fn poll_resumed(&self, context: &Context<'_>) -> Poll<()> {
        self.permit
            .as_ref()
            .map_or(Poll::Ready(()), |it| it.poll_resumed(context))
    }
}

impl AsyncRead for CountedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_resumed(context));
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.socket).poll_read(context, buffer))?;
        if let Some(permit) = &self.permit {
            permit.count_request_bytes(buffer.filled().len() - before);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for CountedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_resumed(context));
        let written = ready!(Pin::new(&mut self.socket).poll_write(context, bytes))?;
        if let Some(permit) = &self.permit {
            permit.count_response_bytes(written);
        }
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

/// The upstream's side, from which its secret is taken out. A server sends its frames as they are.
struct MaskedStream {
    socket: TokioIo<Upgraded>,
    masker: Option<Masker>,
    unread: Bytes,
}

impl AsyncRead for MaskedStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self {
            socket,
            masker,
            unread,
        } = self.get_mut();
        let Some(masker) = masker else {
            return Pin::new(socket).poll_read(context, buffer);
        };
        let start = buffer.filled().len();
        while unread.is_empty() {
            ready!(Pin::new(&mut *socket).poll_read(context, buffer))?;
            let read = Bytes::copy_from_slice(&buffer.filled()[start..]);
            buffer.set_filled(start);
            let is_last = read.is_empty();
            *unread = masker.mask(read, is_last);
            if is_last {
                break;
            }
        }
        buffer.put_slice(&unread.split_to(unread.len().min(buffer.remaining())));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for MaskedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
