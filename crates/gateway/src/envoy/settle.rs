//! Settles requests through Envoy's rate limit service (`envoy.service.ratelimit.v3`).
//!
//! The answer to a check gives Envoy a ticket as dynamic metadata, which clients can neither read nor
//! set. When the stream has ended, the rate limit filter sends the ticket back with what it saw of the
//! response. The metadata also names this edge's address, so that Envoy can send the call here.

use crate::api::settlements::Settlements;
use crate::guard::RunningRequest;
use envoy_types::pb::envoy::service::ratelimit::v3::rate_limit_response::Code;
use envoy_types::pb::envoy::service::ratelimit::v3::rate_limit_service_server::RateLimitService;
use envoy_types::pb::envoy::service::ratelimit::v3::{RateLimitRequest, RateLimitResponse};
use std::net::SocketAddr;
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// The domain of the rate limit filter in the recipe.
const DOMAIN: &str = "tollgate-settle";

/// The service that Envoy calls at the end of a stream.
pub(super) struct SettleService(pub(super) Arc<Settlements>);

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

#[tonic::async_trait]
impl RateLimitService for SettleService {
    async fn should_rate_limit(
        &self,
        request: Request<RateLimitRequest>,
    ) -> Result<Response<RateLimitResponse>, Status> {
        let request = request.into_inner();
        if request.domain != DOMAIN {
            return Err(Status::invalid_argument(format!(
                "this service only settles requests, in the domain `{DOMAIN}`"
            )));
        }
        for descriptor in request.descriptors {
            let entries = descriptor.entries.into_iter();
            let entries = entries.map(|entry| (entry.key, entry.value)).collect();
            self.0.settle_anywhere(entries).await;
        }
        Ok(Response::new(RateLimitResponse {
            overall_code: Code::Ok.into(),
            ..RateLimitResponse::default()
        }))
    }
}
