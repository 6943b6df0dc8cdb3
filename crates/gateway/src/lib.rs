//! Adapters that put a Tollgate [`Edge`](tollgate_edge::Edge) in front of an API.
//!
//! * [`Gateway`] opens every listener of an edge process: the HTTP API with the forward auth
//!   endpoints, Envoy's `ext_authz` service, and the reverse proxy.
//! * [`TollgateLayer`] guards an axum, tonic or hyper service inside your own process.
//! * [`Door`] serves only the HTTP API, with default settings.
//!
//! The edge makes every decision. The adapters find the credential in a request and turn the decision
//! into a status, headers and a body. They all share that code, which is in `guard/`.
//!
//! # Features
//! All features are on by default. The layer, the HTTP API and forward auth need none of them.
//!
//! | feature | adds | without it |
//! |---|---|---|
//! | `envoy` | Envoy's `ext_authz` service | A configuration with `[grpc]` is an error. |
//! | `proxy` | the reverse proxy | A configuration with `[proxy]` is an error. |
//! | `oauth` | OAuth access tokens | Settings in `[oauth]` are an error. If the catalog has an identity provider, tokens are refused as `unavailable` and a warning is logged. |
//! | `tonic` | the layer for tonic servers | gRPC calls are refused with an HTTP status, and the layer does not know tonic's body type or peer address. |

#![cfg_attr(
    not(all(feature = "envoy", feature = "oauth", feature = "proxy")),
    allow(
        dead_code,
        unused_imports,
        reason = "some shared code has no caller when an adapter is left out"
    )
)]

mod api;
mod auth;
mod config;
#[cfg(feature = "envoy")]
mod envoy;
mod features;
mod gateway;
mod guard;
#[cfg(any(feature = "oauth", feature = "proxy"))]
mod http_client;
mod layer;
mod open_files;
mod problem;
#[cfg(feature = "proxy")]
mod proxy;
/// The types of the configuration exist with every set of features.
#[cfg(not(feature = "proxy"))]
mod proxy {
    mod url;
    pub use url::UpstreamUrl;
}
mod rare_warning;

pub use api::{Door, DoorError, HttpConfig, is_method, is_path, serve};
pub use auth::oauth::{IntrospectionClient, OAuthConfig};
pub use config::{
    GatewayConfig, GrpcConfig, HttpSettings, ProxyConfig, ProxyTlsConfig, UpstreamProtocol,
    UpstreamSecretConfig,
};
pub use gateway::{Gateway, GatewayError};
pub use guard::{
    CorsConfig, DecisionLogConfig, HeaderRules, PenaltyBoxConfig, SettingError, SharedCaches,
    TestKeys,
};
pub use layer::{Attributes, Caller, EndUser, GuardedBody, Permit, Tollgate, TollgateLayer};
pub use open_files::raise_open_file_limit;
pub use proxy::UpstreamUrl;
#[cfg(fuzzing)]
#[doc(hidden)]
pub use proxy::fuzzing;
