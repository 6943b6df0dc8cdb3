//! The embeddable Tollgate client, which decides from memory whether a request is allowed.
//!
//! An [`Edge`] caches the callers that it has seen and leases units for them from the cluster. It
//! reports their usage in the background, optionally through a journal that survives a crash. If
//! the cluster cannot confirm that the cache is current, the edge refuses requests, unless their
//! limits fail open. Use [`FakeEdge`] to test an application without a cluster. The HTTP API and
//! other adapters are in `tollgate-gateway`.
//!
//! # How it works
//! A check finds its route and its caller in the cache, checks scopes and features, and charges the caller's limits. An allowed check does
//! not wait, lock or allocate. If the caller or its units are missing, the check asks the driver, a
//! state machine that talks to the nodes and refills the cells. The shell runs it on tokio.
//!
//! Each folder imports only from those before it: `base`, `api`, `cells`, `principal`, `cache`,
//! `driver`, `shell`, `handle`, `simulation`. To follow a check, read `handle/call.rs`, `cache/mod.rs` and
//! `principal/limit_set.rs`. To follow a lease, read `handle/slow_path.rs`, `driver/mod.rs` and
//! `driver/leases/mod.rs`.

mod api;
mod base;
mod cache;
mod cells;
#[cfg_attr(
    not(feature = "simulation"),
    expect(unreachable_pub, reason = "only the simulation exports its types")
)]
mod driver;
mod handle;
mod principal;
mod shell;
#[cfg(feature = "simulation")]
#[doc(hidden)]
pub mod simulation;

pub use api::config::{ConfigError, EdgeConfig, NODES_MAX, NodeConfig, TlsConfig};
pub use api::settings::EdgeSettings;
pub use api::status::{GuessCounts, Left, NodeStatus, SessionState, Status, TrafficCounts};
pub use api::{
    CheckRequest, Cost, CostError, Identity, LimitDetails, LimitError, LimitKind, LimitPolicy,
    LimitRequest, LimitResult, LimitState, Outcome, Reason, Request, Verdict,
};
pub use cache::counts::CheckCounts;
pub use cache::reservations::{
    RESERVATION_TTL, RESERVATION_TTL_MAX, RESERVATIONS_MAX, RESERVATIONS_PER_CUSTOMER_MAX,
    ReservationError, ReservationId, ReservationIdError, ReserveOptions, SettleError,
};
pub use driver::journal::JournalError;
pub use handle::{
    Admission, Call, CallerId, Checks, Decision, Edge, FakeEdge, Guess, InFlight, Interim,
    Reservation,
};
pub use shell::EdgeError;

/// The types from Tollgate's internal crates that appear in the API of this crate and of
/// `tollgate-gateway`. They are as stable as that API.
///
/// [`compose`](types::compose) makes the keys that a [`FakeEdge`] takes.
pub mod types {
    #[doc(inline)]
    pub use tollgate_core::base::ids::Boot;
    pub use tollgate_core::base::ids::Incarnation;
    pub use tollgate_core::base::ids::NodeId;
    pub use tollgate_core::base::ids::Revision;
    pub use tollgate_core::base::ids::SessionId;
    pub use tollgate_core::base::ids::Slot;
    pub use tollgate_core::base::ids::Units;
    pub use tollgate_core::base::time::LedgerTime;
    pub use tollgate_core::model::account::Environment;
    pub use tollgate_core::model::account::Name;
    pub use tollgate_core::model::account::NameError;
    pub use tollgate_core::model::account::Per;
    pub use tollgate_core::model::catalog::Allowance;
    pub use tollgate_core::model::catalog::LicenseStatus;
    pub use tollgate_core::model::catalog::Overage;
    pub use tollgate_core::model::catalog::Pace;
    pub use tollgate_core::model::catalog::Quota;
    pub use tollgate_core::model::credential::Composed;
    pub use tollgate_core::model::credential::RANDOM_BYTES;
    pub use tollgate_core::model::credential::compose;
    pub use tollgate_core::model::identity::AcceptedCredentials;
    pub use tollgate_core::model::identity::IdentityProvider;
    pub use tollgate_core::model::identity::SignatureAlgorithm;
    pub use tollgate_core::model::identity::Verifier;
    pub use tollgate_core::model::limiter::Period;
    pub use tollgate_core::model::limiter::PeriodError;
    pub use tollgate_core::model::limiter::RateLimit;
    pub use tollgate_core::model::limiter::RateLimitError;
    pub use tollgate_core::model::public_key::PublicKeyError;
    pub use tollgate_core::model::rate::Rate;
    pub use tollgate_core::model::rate::RateError;
    pub use tollgate_core::model::routes::ChargeOn;
    pub use tollgate_core::model::routes::Conflict;
    pub use tollgate_core::model::routes::Measure;
    pub use tollgate_core::model::routes::MeasureError;
    pub use tollgate_core::model::routes::NoRoute;
    pub use tollgate_core::model::routes::Pattern;
    pub use tollgate_core::model::routes::PatternError;
    pub use tollgate_core::model::routes::Route;
    pub use tollgate_core::model::routes::Router;
    pub use tollgate_core::model::tariff::Denied;
    pub use tollgate_core::model::terms::AfterCrash;
    pub use tollgate_core::model::terms::CallerTerms;
    pub use tollgate_core::model::terms::Ending;
    pub use tollgate_core::model::terms::Feature;
    pub use tollgate_core::model::terms::LimitTerms;
    pub use tollgate_core::model::terms::Network;
    pub use tollgate_core::model::terms::NetworkError;
    pub use tollgate_core::model::terms::PlanTerms;
    pub use tollgate_core::model::terms::Scope;
    pub use tollgate_core::model::terms::ScopeError;
    pub use tollgate_core::model::terms::Seats;
    pub use tollgate_core::model::window::FixedLength;
    pub use tollgate_core::model::window::Window;
    pub use tollgate_core::model::window::WindowError;
    #[doc(inline)]
    pub use tollgate_wire::{
        codec::{DecodeError, EncodeError},
        identity::{IdentityError, PeerIdentity, Role},
        quic::ListenError,
        record::{RecordReadError, RecordTooLong},
        tls::TlsError,
    };
}

/// Internals for this workspace's adapters, tests and benchmarks. They may change at any time.
#[doc(hidden)]
pub mod internals {
    pub use crate::cache::namespaces::Namespace;
    pub use crate::driver::journal::{Journal, JournalEntry, Kept, KnownCluster, read_set_aside};
    pub use crate::handle::{LimitCall, ReportError};
    pub use crate::shell::JournalFile;
}
