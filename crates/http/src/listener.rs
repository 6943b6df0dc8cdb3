//! The accept loop that every HTTP listener runs, with its connection limit and graceful shutdown.

use crate::occupants::Occupants;
use crate::protocol::HttpProtocol;
use crate::socket::Socket;
use axum::body::Body;
use axum::extract::ConnectInfo;
use http::{Request, Response};
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tower::{Service, ServiceExt};

/// Connections that may wait to be accepted. The kernel caps this at `net.core.somaxconn`.
const BACKLOG: u32 = 65_535;
/// Concurrent streams on one HTTP/2 connection.
const STREAMS_MAX: u32 = 1024;
/// The size and the number of a request's headers. A gateway passes on all of a client's, and adds its own.
const HEAD_BYTES_MAX: u32 = 256 * 1024;
const HEADERS_MAX: usize = 200;
/// How often a quiet HTTP/2 connection is pinged. It stays open while its peer answers.
const PING_INTERVAL: Duration = Duration::from_secs(60);
/// How long a peer may take to answer a ping.
const PING_TIMEOUT: Duration = Duration::from_secs(20);
/// The pause after `accept` fails, so that a lack of descriptors does not make the loop spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How often a full listener looks for idle connections, and a stopping one for busy ones.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);
/// The shortest time between two warnings that a listener is full.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// How a listener treats its connections.
#[derive(Clone, Copy, Debug)]
pub struct ListenerLimits {
    /// Open connections. Further ones wait in the backlog until an idle one has given way.
    pub connections: usize,
    /// How long a peer may take to send a request's headers, or go without reading a response.
    pub idle_timeout: Duration,
    /// How long running requests may continue after the stop. With zero, they are cut off at once.
    pub drain_timeout: Duration,
    /// True if new connections are served while those from before the stop finish, because no other
    /// server would take them.
    pub stays_open: bool,
}

/// Counts the open connections of a listener.
#[derive(Clone)]
pub struct Slots {
    free: Arc<Semaphore>,
    total: u32,
}

impl Slots {
    /// The number of connections that are open now.
    #[must_use]
    pub fn in_use(&self) -> u64 {
        u64::from(self.total).saturating_sub(self.free.available_permits() as u64)
    }
}

/// A connection that [`Listener::run`] has accepted.
pub struct AcceptedConnection {
    /// The connection. It counts against the listener's limit until it is dropped.
    pub socket: Socket,
    /// The peer's address.
    pub peer: SocketAddr,
    /// Its sender is dropped when the listener stops.
    pub stopping: watch::Receiver<()>,
}

/// The address that a request's connection was made to. It is a real address even if the listener
/// is bound to all interfaces.
#[derive(Clone, Copy, Debug)]
pub struct LocalAddr(pub SocketAddr);

/// A bound TCP port.
pub struct Listener {
    tcp: TcpListener,
    address: SocketAddr,
    limits: ListenerLimits,
    slots: Slots,
}

impl Listener {
    /// Starts listening on `address`. It must be called inside a tokio runtime.
    ///
    /// # Errors
    /// Returns the system's error if the address cannot be bound.
    pub fn bind(address: SocketAddr, limits: ListenerLimits) -> io::Result<Self> {
        let tcp = listen(address)?;
        let total = u32::try_from(limits.connections.max(1)).map_err(io::Error::other)?;
        let free = Arc::new(Semaphore::new(total as usize));
        Ok(Self {
            address: tcp.local_addr()?,
            tcp,
            limits,
            slots: Slots { free, total },
        })
    }

    /// The bound address, with the real port if port 0 was asked for.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// A handle that counts this listener's open connections.
    #[must_use]
    pub fn slots(&self) -> Slots {
        self.slots.clone()
    }

    /// The limits and timeouts with which [`Listener::serve`] speaks HTTP.
    #[must_use]
    pub fn protocol(&self) -> HttpProtocol {
        HttpProtocol {
            head_timeout: self.limits.idle_timeout,
            head_bytes_max: Some(HEAD_BYTES_MAX),
            headers_max: Some(HEADERS_MAX),
            streams_max: STREAMS_MAX,
            ping_interval: PING_INTERVAL,
            ping_timeout: PING_TIMEOUT,
        }
    }

    /// Serves plain HTTP until `stop` completes, then closes the port and lets running requests
    /// finish.
    ///
    /// Each request carries the peer's address as a `ConnectInfo<SocketAddr>` extension, and this
    /// side's address as a [`LocalAddr`].
    pub async fn serve<S>(self, service: S, stop: impl Future<Output = ()>)
    where
        S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send>,
        S: Clone + Send + 'static,
    {
        let protocol = self.protocol();
        let bound = self.address;
        let handle = move |AcceptedConnection {
                               socket,
                               peer,
                               mut stopping,
                           }| {
            let local = LocalAddr(socket.local_addr().unwrap_or(bound));
            let (service, presence) = (service.clone(), socket.presence().clone());
            let service = tower::service_fn(move |mut request: Request<Body>| {
                request.extensions_mut().insert(ConnectInfo(peer));
                request.extensions_mut().insert(local);
                let (busy, answering) = (presence.busy(), service.clone().oneshot(request));
                async move {
                    let _busy = busy;
                    answering.await
                }
            });
            protocol.serve(socket, service, async move {
                let _ = stopping.changed().await;
            })
        };
        self.run(handle, stop).await;
    }

    /// Runs `handle` as a task for each connection until `stop` completes. It then closes the port,
    /// waits up to the drain timeout for the connections to close, and aborts the remaining tasks.
    ///
    /// Use this instead of [`Listener::serve`] to do something before HTTP begins, such as a TLS
    /// handshake, and then call [`HttpProtocol::serve`].
    pub async fn run<F>(
        self,
        handle: impl FnMut(AcceptedConnection) -> F,
        stop: impl Future<Output = ()>,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        let mut serving = Serving {
            handle,
            address: self.address,
            limits: self.limits,
            slots: self.slots,
            tasks: JoinSet::new(),
            occupants: Occupants::default(),
            stop_connections: watch::Sender::new(()),
            waiting: None,
            warned_at: None,
        };
        serving.accept_until(&self.tcp, stop).await;
        let deadline = Instant::now() + self.limits.drain_timeout;
        let left = match self.limits.stays_open {
            true => serving.drain_while_open(self.tcp, deadline).await,
            false => serving.drain(self.tcp, deadline).await,
        };
        if left > 0 && !self.limits.drain_timeout.is_zero() {
            tracing::warn!(
                address = %self.address,
                connections = left,
                "closing connections that are still busy after the drain timeout"
            );
        }
        serving.tasks.shutdown().await;
    }
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    // On Windows this option would let a second process listen on the same port.
    socket.set_reuseaddr(!cfg!(windows))?;
    // Accepted sockets inherit both options.
    socket.set_nodelay(true)?;
    socket.set_keepalive(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// A listener at work.
struct Serving<H> {
    handle: H,
    address: SocketAddr,
    limits: ListenerLimits,
    slots: Slots,
    tasks: JoinSet<()>,
    /// The connections that have not been told to stop.
    occupants: Occupants,
    stop_connections: watch::Sender<()>,
    /// A connection that was accepted and has no slot yet.
    waiting: Option<(TcpStream, SocketAddr)>,
    warned_at: Option<Instant>,
}

impl<H: FnMut(AcceptedConnection) -> F, F: Future<Output = ()> + Send + 'static> Serving<H> {
    async fn accept_until(&mut self, tcp: &TcpListener, stop: impl Future<Output = ()>) {
        let mut stop = pin!(stop);
        loop {
            tokio::select! {
                () = self.accept(tcp) => {}
                () = &mut stop => return,
            }
        }
    }

    async fn accept(&mut self, tcp: &TcpListener) {
        if self.waiting.is_none() {
            match tcp.accept().await {
                Ok(accepted) => self.waiting = Some(accepted),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    return sleep(ACCEPT_PAUSE).await;
                }
            }
        }
        let slot = timeout(LOOK_INTERVAL, self.slots.free.clone().acquire_owned()).await;
        let Ok(Ok(slot)) = slot else {
            return self.make_room();
        };
        while self.tasks.try_join_next().is_some() {}
        if let Some((stream, peer)) = self.waiting.take() {
            let socket = Socket::new(stream, slot, self.limits.idle_timeout);
            let (presence, stopping) =
                (socket.presence().clone(), self.stop_connections.subscribe());
            let task = self.tasks.spawn((self.handle)(AcceptedConnection {
                socket,
                peer,
                stopping,
            }));
            self.occupants.add(peer.ip(), &presence, task);
        }
    }

    fn make_room(&mut self) {
        let closed = self
            .occupants
            .make_room(self.limits.connections.div_ceil(8));
        if let Some((connections, busiest)) = closed
            && self
                .warned_at
                .is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)
        {
            self.warned_at = Some(Instant::now());
            tracing::warn!(
                address = %self.address, connections, %busiest,
                "the listener is full, so it closes idle connections of the addresses that have the most"
            );
        }
    }

    /// Tells the present connections to close after their running requests, and returns them.
    fn stop_present(&mut self) -> Occupants {
        self.stop_connections = watch::Sender::new(());
        std::mem::take(&mut self.occupants)
    }

    /// Closes the port, and waits for the connections. Returns how many are left at the deadline.
    async fn drain(&mut self, tcp: TcpListener, deadline: Instant) -> usize {
        drop((tcp, self.waiting.take()));
        let mut present = self.stop_present();
        closed(|| present.count(), deadline).await
    }

    /// Serves new connections until the present ones have closed, and closes the port only then. The requests
    /// that came meanwhile get the same time to finish, but the port does not stay closed for a WebSocket.
    async fn drain_while_open(&mut self, tcp: TcpListener, deadline: Instant) -> usize {
        let mut earlier = self.stop_present();
        self.accept_until(&tcp, async {
            closed(|| earlier.count(), deadline).await;
        })
        .await;
        let cut_off = earlier.count();
        earlier.close_all();
        drop((tcp, self.waiting.take()));
        let (later, deadline) = (
            self.stop_present(),
            Instant::now() + self.limits.drain_timeout,
        );
        cut_off + closed(|| later.count_without_upgraded(), deadline).await
    }
}

/// Waits until no connection is `open`, and returns how many are left at the deadline.
async fn closed(mut open: impl FnMut() -> usize, deadline: Instant) -> usize {
    while open() > 0 && timeout_at(deadline, sleep(LOOK_INTERVAL)).await.is_ok() {}
    open()
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::routing::get;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::sync::oneshot;

    const IDLE: Duration = Duration::from_secs(60);

    /// Only a test that hangs reaches this timeout.
    const PATIENCE: Duration = Duration::from_secs(30);

    async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
        tokio::time::timeout(PATIENCE, future)
            .await
            .unwrap_or_else(|_| panic!("must not hang: {what}"))
    }

    /// A listener whose only slot is taken by a peer that sends `said` and then nothing.
    async fn full(said: &[u8]) -> (Served, TcpStream) {
        let limits = ListenerLimits {
            connections: 1,
            idle_timeout: IDLE,
            drain_timeout: Duration::from_secs(1),
            stays_open: false,
        };
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap(), limits).unwrap();
        let (address, slots) = (listener.address(), listener.slots());
        let router = axum::Router::new()
            .route("/livez", get(|| async { "ok" }))
            .route("/large", get(|| async { vec![0_u8; 64 << 20] }));
        let (stop, stopped) = oneshot::channel();
        let served = Served {
            address,
            stop,
            ended: tokio::spawn(listener.serve(router, async move { drop(stopped.await) })),
        };
        let mut silent = TcpStream::connect(address).await.unwrap();
        silent.write_all(said).await.unwrap();
        soon("the listener takes a connection", async {
            while slots.in_use() == 0 {
                tokio::task::yield_now().await;
            }
        })
        .await;
        (served, silent)
    }

    struct Served {
        address: SocketAddr,
        stop: oneshot::Sender<()>,
        ended: tokio::task::JoinHandle<()>,
    }

    /// Moves the clock forward by `time` without waiting.
    async fn later(time: Duration) {
        tokio::time::pause();
        tokio::time::advance(time).await;
        tokio::time::resume();
    }

    const PREFACE_BUT_ITS_END: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r";

    #[tokio::test]
    async fn who_never_says_which_http_it_speaks_gives_its_place_to_the_next() {
        for said in [b"", &b"PRI "[..], PREFACE_BUT_ITS_END] {
            let (served, mut silent) = full(said).await;
            let mut next = TcpStream::connect(served.address).await.unwrap();
            let request = b"GET /livez HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";
            next.write_all(request).await.unwrap();

            later(IDLE).await;
            let mut answer = String::new();
            soon("the next is answered", next.read_to_string(&mut answer))
                .await
                .unwrap();
            assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
            // A reset also counts as closed, because the server may not have read all its bytes.
            let rest = soon("the silent one is closed", silent.read(&mut [0])).await;
            assert!(matches!(rest, Ok(0) | Err(_)), "{rest:?}");
        }
    }

    #[tokio::test]
    async fn a_full_listener_stops() {
        let (served, _silent) = full(b"PRI ").await;
        served.stop.send(()).unwrap();
        soon("a full listener stops", served.ended).await.unwrap();
    }

    #[tokio::test]
    async fn a_peer_that_stops_reading_gives_its_place_to_the_next() {
        let (served, mut stalled) = full(b"GET /large HTTP/1.1\r\nhost: a\r\n\r\n").await;
        stalled.read_exact(&mut [0]).await.unwrap();
        let mut next = TcpStream::connect(served.address).await.unwrap();
        let request = b"GET /livez HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";
        next.write_all(request).await.unwrap();
        // The clock jumps whenever nothing else can make progress.
        tokio::time::pause();
        let mut rest = Vec::new();
        let _ = next.read_to_end(&mut rest).await;
        let _ = stalled.read_to_end(&mut rest).await;
        assert!(rest.len() < 64 << 20, "the response was cut off");
    }
}
