//! A WebSocket between a client and the upstream.

use crate::layer::Permit;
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
            // An error means that one side has gone, which ends the WebSocket like a close does.
            let _ = tokio::io::copy_bidirectional(&mut client, &mut TokioIo::new(upstream)).await;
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

impl AsyncRead for CountedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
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
