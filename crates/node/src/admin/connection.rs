//! Accepts one connection of the admin listener, and limits how many each client may have.
//!
//! A connection with a client certificate counts against that certificate. One without is anonymous
//! until it presents a valid token, and then counts against that token. Anonymous connections are
//! limited in number and age, so they leave room for clients with certificates.

use super::{
    ANONYMOUS_CONNECTIONS_MAX, ANONYMOUS_LIFE, CONNECTIONS_PER_PEER_MAX, HANDSHAKE_DEADLINE,
    HEAD_DEADLINE, WAITING_PER_PEER_MAX, speak,
};
use axum::{Extension, Router};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, BufReader};
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tollgate_core::model::account::Name;
use tollgate_http::AcceptedConnection;
use tollgate_wire::identity::PeerIdentity;
use tollgate_wire::revoked::serial_of;
use tollgate_wire::tls::Tls;

/// The first byte of every TLS connection, which no HTTP request starts with.
const TLS_HANDSHAKE: u8 = 0x16;

/// What all connections of the admin listener share.
pub(super) struct Connections {
    tls: Tls,
    acceptor: TlsAcceptor,
    router: Router,
    plain_http_on_loopback: bool,
    places: Arc<Places>,
    anonymous: Arc<Semaphore>,
}

/// What is known about the connection of a request.
pub(super) struct Connection {
    /// The identity in the client's certificate, if it presented one.
    pub(super) certificate: Option<PeerIdentity>,
    /// The serial number of that certificate.
    pub(super) serial: Option<Name>,
    places: Arc<Places>,
    /// The connection's place among the anonymous ones.
    anonymous: Mutex<Option<OwnedSemaphorePermit>>,
    /// Its place among those of its certificate, or of the first token that it presented.
    place: OnceCell<OwnedSemaphorePermit>,
}

impl Connection {
    /// Counts the connection against `peer`, unless it is already counted against somebody. Returns
    /// false if `peer` has too many connections.
    pub(super) async fn admit(&self, peer: &PeerIdentity) -> bool {
        let wait = || async {
            let turn = timeout(HEAD_DEADLINE, self.places.turn(peer)).await;
            turn.ok().flatten().ok_or(())
        };
        let is_admitted = self.place.get_or_try_init(wait).await.is_ok();
        if is_admitted {
            *(self.anonymous.lock()).unwrap_or_else(PoisonError::into_inner) = None;
        }
        is_admitted
    }
}

impl Connections {
    pub(super) fn new(tls: Tls, router: Router, plain_http_on_loopback: bool) -> Self {
        let config = tls.server_config_with_optional_certificate(&["h2", "http/1.1"]);
        Self {
            acceptor: TlsAcceptor::from(config),
            tls,
            router,
            plain_http_on_loopback,
            places: Arc::default(),
            anonymous: Arc::new(Semaphore::new(ANONYMOUS_CONNECTIONS_MAX)),
        }
    }

    /// Serves one connection until it ends.
    pub(super) async fn serve(self: Arc<Self>, accepted: AcceptedConnection) {
        // After the handshake, a connection has the bounds of this module and need not give way.
        let presence = accepted.socket.presence().clone();
        let mut socket = BufReader::new(accepted.socket);
        if self.plain_http_on_loopback && accepted.peer.ip().to_canonical().is_loopback() {
            let first = match timeout(HANDSHAKE_DEADLINE, socket.fill_buf()).await {
                Ok(Ok([first, ..])) => *first,
                _ => return,
            };
            if first != TLS_HANDSHAKE {
                let _busy = presence.busy();
                return self.serve_anonymous(socket).await;
            }
        }
        let stream = match timeout(HANDSHAKE_DEADLINE, self.acceptor.accept(socket)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => {
                tracing::info!(%error, "the TLS handshake of an admin connection failed");
                return;
            }
            Err(_) => return,
        };
        let _busy = presence.busy();
        let chain = stream.get_ref().1.peer_certificates();
        let chain = chain.unwrap_or_default().to_vec();
        let peer = match chain.first().map(PeerIdentity::from_certificate) {
            None => return self.serve_anonymous(stream).await,
            Some(Ok(peer)) => peer,
            // This cannot happen, because TLS has verified a certificate of this cluster.
            Some(Err(error)) => {
                tracing::warn!(
                    %error,
                    "closing an admin connection whose certificate has no Tollgate identity"
                );
                return;
            }
        };
        let connection =
            self.connection(Some(peer.clone()), chain.first().and_then(serial_of), None);
        if !connection.admit(&peer).await {
            tracing::warn!(
                %peer,
                "closing an admin connection: its certificate already has \
                 {CONNECTIONS_PER_PEER_MAX} connections"
            );
            return;
        }
        let router = self.router.clone().layer(Extension(connection));
        tokio::select! {
            () = speak(stream, router) => {}
            () = self.tls.revoked().wait_for(&chain) => {
                tracing::info!(%peer, "closing a connection whose certificate was revoked");
            }
            error = self.tls.disbelieved(&chain) => {
                tracing::info!(
                    %peer, %error,
                    "closing a connection whose certificate is no longer trusted"
                );
            }
        }
    }

    async fn serve_anonymous(&self, stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) {
        let Ok(permit) = self.anonymous.clone().try_acquire_owned() else {
            tracing::info!(
                "closing an admin connection without a certificate: {ANONYMOUS_CONNECTIONS_MAX} \
                 others have not presented a token yet"
            );
            return;
        };
        let connection = self.connection(None, None, Some(permit));
        let router = self.router.clone().layer(Extension(connection.clone()));
        let stays_anonymous = async {
            tokio::time::sleep(ANONYMOUS_LIFE).await;
            if connection.place.initialized() {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            () = speak(stream, router) => {}
            () = stays_anonymous => {}
        }
    }

    fn connection(
        &self,
        certificate: Option<PeerIdentity>,
        serial: Option<Name>,
        anonymous: Option<OwnedSemaphorePermit>,
    ) -> Arc<Connection> {
        Arc::new(Connection {
            certificate,
            serial,
            places: self.places.clone(),
            anonymous: Mutex::new(anonymous),
            place: OnceCell::new(),
        })
    }
}

/// Limits the connections of each client certificate and token.
#[derive(Default)]
struct Places(Mutex<HashMap<PeerIdentity, Arc<Semaphore>>>);

impl Places {
    /// Waits until another connection of `peer` may be served, and returns a permit to hold while
    /// it is. Returns `None` if too many of its connections are already waiting.
    async fn turn(&self, peer: &PeerIdentity) -> Option<OwnedSemaphorePermit> {
        let place = {
            let mut places = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            places.retain(|_, place| Arc::strong_count(place) > 1);
            let place = places.entry(peer.clone());
            place
                .or_insert_with(|| Arc::new(Semaphore::new(CONNECTIONS_PER_PEER_MAX)))
                .clone()
        };
        // Each connection holds one reference, and the map holds one more.
        let room = CONNECTIONS_PER_PEER_MAX + WAITING_PER_PEER_MAX;
        if Arc::strong_count(&place) > room + 1 {
            return None;
        }
        place.acquire_owned().await.ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_certificate_takes_so_many_places_and_leaves_others_theirs() {
        let places = Places::default();
        let peer = |name| PeerIdentity::new("c", tollgate_wire::identity::Role::Viewer, name);
        let (ann, bob) = (peer("ann").unwrap(), peer("bob").unwrap());
        let mut served = Vec::new();
        for _ in 0..CONNECTIONS_PER_PEER_MAX {
            served.push(places.turn(&ann).await.unwrap());
        }
        let mut waiting: Vec<_> = (0..WAITING_PER_PEER_MAX)
            .map(|_| Box::pin(places.turn(&ann)))
            .collect();
        for turn in &mut waiting {
            assert!(futures::poll!(turn).is_pending());
        }
        assert!(places.turn(&ann).await.is_none(), "too many wait");
        assert!(places.turn(&bob).await.is_some());
        served.pop();
        assert!(waiting.remove(0).await.is_some());
    }
}
