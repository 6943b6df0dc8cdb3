//! The HTTP server code that the node's admin API and the gateway's adapters share.
//!
//! * [`Listener`] accepts connections, limits their number and drains them at shutdown.
//! * [`HttpProtocol`] serves HTTP/1.1 and HTTP/2 on one connection, which may be inside TLS.
//! * [`Problem`] is an error response in the form of RFC 9457.
//! * [`metrics`] builds the page that Prometheus scrapes.
//!
//! This is a crate of its own so that the embeddable edge library does not depend on hyper.
//!
//! This crate is internal. Applications use `tollgate-edge`, which re-exports the types they need.

// Clippy and `cargo xtask docs` still see the items, so that their documentation is checked.
#![cfg_attr(not(any(clippy, internal_docs)), doc(hidden))]

mod listener;
pub mod metrics;
mod occupants;
mod problem;
mod protocol;
mod repoll;
mod socket;
mod stream_task;

pub use listener::{AcceptedConnection, Listener, ListenerLimits, LocalAddr, Slots};
pub use occupants::{Busy, Presence};
pub use problem::Problem;
pub use protocol::HttpProtocol;
pub use socket::Socket;
pub use stream_task::StreamReset;
