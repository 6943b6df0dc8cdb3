//! Errors from listening, accepting and dialing. Each names the parties involved.

use super::{HANDSHAKE_DEADLINE, Lineage, Protocol};
use crate::identity::{IdentityError, PeerIdentity};
use quinn::ConnectionError;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

/// The socket could not be opened.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on UDP {address}: {source}{}", match source.kind() {
    io::ErrorKind::AddrInUse => "; another process is using it, so choose another port",
    _ => "",
})]
pub struct ListenError {
    /// The address asked for.
    pub address: SocketAddr,
    /// The system's error.
    pub source: io::Error,
}

/// Why an incoming connection was not established. The peer was told the reason if possible.
#[derive(Clone, Debug, thiserror::Error)]
pub enum AcceptError {
    /// The handshake failed: a certificate that is not ours, an end in the middle.
    #[error("handshake with {address}: {source}")]
    Handshake {
        /// The peer's.
        address: SocketAddr,
        /// What QUIC said.
        source: ConnectionError,
    },
    /// The handshake took longer than [`HANDSHAKE_DEADLINE`].
    #[error("handshake with {address} took longer than {HANDSHAKE_DEADLINE:?}")]
    Deadline {
        /// The peer's.
        address: SocketAddr,
    },
    /// No protocol version in common.
    #[error("{peer} at {address} supports none of this side's protocols, which are {spoken}")]
    Version {
        /// The peer's.
        address: SocketAddr,
        /// The peer's identity.
        peer: PeerIdentity,
        /// What this side speaks.
        spoken: String,
    },
    /// A role that may not speak this protocol.
    #[error("{peer} at {address} may not use {protocol}, which requires the role {}", protocol.dialler())]
    Role {
        /// The peer's.
        address: SocketAddr,
        /// The peer's identity.
        peer: PeerIdentity,
        /// What it wanted to speak.
        protocol: Protocol,
    },
    /// Verified by TLS, and yet no identity of ours.
    #[error("{address}: {source}")]
    Identity {
        /// The peer's.
        address: SocketAddr,
        /// What is wrong.
        source: IdentityError,
    },
}

/// Why there is no connection to a peer.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DialError {
    /// The name has no address. Try again later.
    #[error("cannot resolve `{address}`: {reason}")]
    Resolve {
        /// Host and port.
        address: String,
        /// What the resolver said.
        reason: String,
    },
    /// No answer within [`HANDSHAKE_DEADLINE`]: down, or cut off. Try again later.
    #[error("{address} did not answer within {HANDSHAKE_DEADLINE:?}")]
    Deadline {
        /// The address that was dialed.
        address: SocketAddr,
    },
    /// We do not trust the peer's certificate, because it has expired or has the wrong CA, cluster
    /// or node. An operator must fix this.
    #[error("refused {address}, dialled as {expected}: {reason}")]
    Untrusted {
        /// The address that was dialed.
        address: SocketAddr,
        /// The server name expected.
        expected: String,
        /// What the verifier said.
        reason: String,
    },
    /// The peer does not believe us, or not for this protocol. An operator's matter.
    #[error("{address} refused {own}: {reason}")]
    Refused {
        /// The address that was dialed.
        address: SocketAddr,
        /// This side's identity.
        own: PeerIdentity,
        /// What the peer said.
        reason: String,
    },
    /// No protocol version in common: upgrade the older side.
    #[error("dialled {address} with {offered}, but it speaks {spoken}: upgrade the older side")]
    Version {
        /// The address that was dialed.
        address: SocketAddr,
        /// What we offered.
        offered: Protocol,
        /// The versions that the peer says it supports.
        spoken: String,
    },
    /// The connection failed while it was made. Try again later.
    #[error("dialling {address}: {source}")]
    Failed {
        /// The address that was dialed.
        address: SocketAddr,
        /// What QUIC said.
        source: ConnectionError,
    },
    /// The attempt could not start, because the endpoint is closed or cannot reach this kind of
    /// address.
    #[error("cannot dial {address}: {reason}")]
    Local {
        /// The address that was dialed.
        address: SocketAddr,
        /// What QUIC said.
        reason: String,
    },
    /// The last attempt failed recently, so nothing was sent. Only a [`super::Dialer`] returns
    /// this.
    #[error("the next connection attempt is in {retry_in:?}; the last one failed: {last}")]
    BackingOff {
        /// When a dial may be tried again.
        retry_in: Duration,
        /// Why the last one failed.
        last: Box<DialError>,
    },
    /// A restore from a backup separates the two nodes.
    #[error("the node at {address} has {found}, but this node has {own}")]
    Lineage {
        /// The address that was dialed.
        address: SocketAddr,
        /// This side's lineage.
        own: Lineage,
        /// The peer's lineage.
        found: Lineage,
    },
}
