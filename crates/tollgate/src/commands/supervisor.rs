//! What a long-running command hears from its supervisor and tells it: signals and readiness.

use crate::cli::output::Failure;
use std::ffi::OsStr;
use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// How long a node or an edge waits for its cluster before it counts as started anyway.
///
/// A running cluster answers sooner, so a node that it turns away fails in `systemctl start`. The
/// wait must end, because the first node of a new cluster and an edge in an outage get no answer.
pub(super) const CLUSTER_WAIT: Duration = Duration::from_secs(3);

/// Returns a future that resolves on SIGTERM or Ctrl-C.
pub(super) fn terminated() -> Result<impl Future<Output = ()> + Send + 'static, Failure> {
    let mut term = signal(SignalKind::terminate()).map_err(Failure::failed)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(Failure::failed)?;
    Ok(async move {
        tokio::select! {
            _ = term.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

/// Works like [`terminated`], and from now on SIGHUP reloads the certificates.
pub(super) fn service_signals() -> Result<impl Future<Output = ()> + Send + 'static, Failure> {
    let mut hangups = signal(SignalKind::hangup()).map_err(Failure::failed)?;
    tokio::spawn(async move {
        while hangups.recv().await.is_some() {
            tollgate_wire::tls::request_reload();
        }
    });
    terminated()
}

/// Tells systemd that the start has succeeded. Without systemd, this does nothing.
pub(super) fn report_started() {
    if let Some(Err(error)) = std::env::var_os("NOTIFY_SOCKET").map(|name| notify(&name)) {
        tracing::warn!(%error, "cannot report the start to the socket in NOTIFY_SOCKET");
    }
}

/// A name that begins with `@` is that of an abstract socket, and any other is a path.
fn notify(socket: &OsStr) -> io::Result<()> {
    let address = match socket.as_encoded_bytes() {
        #[cfg(target_os = "linux")]
        [b'@', name @ ..] => {
            <SocketAddr as std::os::linux::net::SocketAddrExt>::from_abstract_name(name)
        }
        _ => SocketAddr::from_pathname(socket),
    };
    UnixDatagram::unbound()?
        .send_to_addr(b"READY=1\n", &address?)
        .map(drop)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use std::os::linux::net::SocketAddrExt;

    #[test]
    fn an_abstract_socket_is_told_of_the_start() {
        let name = format!("tollgate-notify-{}", std::process::id());
        let socket =
            UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
        notify(format!("@{name}").as_ref()).unwrap();
        let mut message = [0; 8];
        socket.recv(&mut message).unwrap();
        assert_eq!(&message, b"READY=1\n");
    }
}
