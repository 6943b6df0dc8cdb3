//! Settles requests through Envoy's rate limit service (`envoy.service.ratelimit.v3`).
//!
//! The answer to a check gives Envoy a ticket as dynamic metadata, which clients can neither read nor
//! set. When the stream has ended, the rate limit filter sends the ticket back with what it saw of the
//! response. The metadata also names this edge's address, so that Envoy can send the call here.

use crate::api::settlements::Settlements;
use crate::guard::RunningRequest;
use envoy_types::pb::envoy::service::ratelimit::v3::rate_limit_response::Code;
use envoy_types::pb::envoy::service::ratelimit::v3::{RateLimitRequest, RateLimitResponse};
use std::net::SocketAddr;
use std::sync::Arc;

/// The domain of the rate limit filter in the recipe.
pub(super) const DOMAIN: &str = "tollgate-settle";

/// Keeps a request until Envoy settles it, and returns the metadata for the check's answer.
/// `edge` is the address at which Envoy reached this edge.
pub(super) fn expect(
    settlements: &Arc<Settlements>,
    running: RunningRequest,
    edge: Option<SocketAddr>,
) -> [(&'static str, String); 3] {
    let headers = running.headers().collect::<Vec<_>>().join(" ");
    let edge = edge.map(|edge| SocketAddr::new(edge.ip().to_canonical(), edge.port()));
    [
        ("ticket", settlements.expect(running)),
        (
            "edge",
            edge.map(|edge| edge.to_string()).unwrap_or_default(),
        ),
        ("headers", headers),
    ]
}

/// Handles the call that Envoy makes at the end of a stream.
pub(super) async fn settle(
    settlements: &Arc<Settlements>,
    request: RateLimitRequest,
) -> RateLimitResponse {
    for descriptor in request.descriptors {
        let entries = descriptor.entries.into_iter();
        let entries = entries.map(|entry| (entry.key, entry.value)).collect();
        settlements.settle_anywhere(entries).await;
    }
    RateLimitResponse {
        overall_code: Code::Ok.into(),
        ..RateLimitResponse::default()
    }
}
