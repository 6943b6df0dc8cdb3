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
//! single task that talks to the nodes and refills the cells.
//!
//! Each folder imports only from those before it: `base`, `api`, `cells`, `principal`, `cache`,
//! `driver`, `handle`. To follow a check, read `handle/call.rs`, `cache/mod.rs` and
//! `principal/limit_set.rs`.

mod api;
mod base;
mod cache;
mod cells;
mod driver;
mod handle;
mod principal;

pub use api::config::{ConfigError, EdgeConfig, NODES_MAX, NodeConfig, TlsConfig};
pub use api::status::{GuessCounts, Left, NodeStatus, SessionState, Status, TrafficCounts};
pub use api::{
    CheckRequest, Cost, CostError, Identity, LimitDetails, LimitKind, LimitPolicy, LimitState,
    Outcome, Reason, Request, Verdict,
};
pub use cache::counts::CheckCounts;
pub use cache::reservations::{
    RESERVATION_TTL, RESERVATION_TTL_MAX, RESERVATIONS_MAX, RESERVATIONS_PER_CUSTOMER_MAX,
    ReservationError, ReservationId, ReservationIdError, ReserveOptions, SettleError,
};
pub use driver::journal::JournalError;
pub use handle::{
    Admission, Call, CallerId, Checks, Decision, Edge, EdgeError, FakeEdge, Guess, InFlight,
    Interim, Reservation,
};

/// The types from Tollgate's internal crates that appear in the API of this crate and of
/// `tollgate-gateway`. They are as stable as that API.
///
/// [`compose`](types::compose) makes the keys that a [`FakeEdge`] takes.
pub mod types {
    #[doc(inline)]
    pub use tollgate_core::{
        base::ids::{Boot, Incarnation, NodeId, Revision, SessionId, Slot, Units},
        base::time::LedgerTime,
        model::account::{Environment, Name, NameError, Per},
        model::catalog::{Allowance, LicenseStatus, Overage, Pace, Quota},
        model::credential::{Composed, RANDOM_BYTES, compose},
        model::identity::{AcceptedCredentials, IdentityProvider, SignatureAlgorithm, Verifier},
        model::public_key::PublicKeyError,
        model::rate::{Rate, RateError},
        model::routes::{
            ChargeOn, Conflict, Measure, MeasureError, NoRoute, Pattern, PatternError, Route,
            Router,
        },
        model::tariff::Denied,
        model::terms::{
            AfterCrash, CallerTerms, Ending, Feature, LimitTerms, Network, NetworkError, PlanTerms,
            Scope, ScopeError, Seats,
        },
        model::window::{FixedLength, Window, WindowError},
    };
    #[doc(inline)]
    pub use tollgate_wire::{
        codec::{DecodeError, EncodeError},
        identity::{IdentityError, PeerIdentity, Role},
        quic::ListenError,
        record::{RecordReadError, RecordTooLong},
        tls::TlsError,
    };
}

/// Internals for this workspace's tests and benchmarks. They may change at any time.
#[doc(hidden)]
pub mod internals {
    pub use crate::driver::journal::{Journal, JournalEntry, Kept, KnownCluster};
}
