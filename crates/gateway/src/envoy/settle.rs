//! Settles requests through Envoy's rate limit service (`envoy.service.ratelimit.v3`).
//!
//! The answer to a check gives Envoy a ticket as dynamic metadata, which clients can neither read nor
//! set. When the stream has ended, the rate limit filter sends the ticket back with what it saw of the
//! response. The metadata also names this edge's address, so that Envoy can send the call here.

use super::tickets::Tickets;
use crate::guard::{Measured, RunningRequest};
use crate::rare_warning::RareWarning;
use envoy_types::pb::envoy::extensions::common::ratelimit::v3::RateLimitDescriptor;
use envoy_types::pb::envoy::service::ratelimit::v3::rate_limit_response::Code;
use envoy_types::pb::envoy::service::ratelimit::v3::rate_limit_service_server::RateLimitService;
use envoy_types::pb::envoy::service::ratelimit::v3::{RateLimitRequest, RateLimitResponse};
use envoy_types::pb::google::protobuf::{Struct, Value, value::Kind};
use std::net::SocketAddr;
use tonic::{Request, Response, Status};

/// The domain of the rate limit filter in the recipe.
const DOMAIN: &str = "tollgate-settle";

static UNKNOWN_TICKET: RareWarning = RareWarning::new();
static NO_STATUS: RareWarning = RareWarning::new();

/// The service that Envoy calls at the end of a stream.
#[derive(Default)]
pub(super) struct Settlements {
    pub(super) tickets: Tickets,
}

impl Settlements {
    /// Keeps a request until Envoy settles it, and returns the metadata for the check's answer.
    /// `edge` is the address at which Envoy reached this edge.
    pub(super) fn expect(&self, running: RunningRequest, edge: Option<SocketAddr>) -> Struct {
        let headers = running.headers().collect::<Vec<_>>().join(" ");
        let edge = edge.map(|edge| SocketAddr::new(edge.ip().to_canonical(), edge.port()));
        let fields = [
            ("ticket", self.tickets.issue(running)),
            (
                "edge",
                edge.map(|edge| edge.to_string()).unwrap_or_default(),
            ),
            ("headers", headers),
        ];
        let fields = fields.map(|(name, text)| {
            let kind = Some(Kind::StringValue(text));
            (name.to_owned(), Value { kind })
        });
        Struct {
            fields: fields.into(),
        }
    }

    fn settle(&self, descriptor: &RateLimitDescriptor) {
        let entry = |key: &str| {
            let found = descriptor.entries.iter().find(|entry| entry.key == key);
            found.map_or("", |entry| entry.value.as_str())
        };
        let Some(running) = self.tickets.redeem(entry("ticket")) else {
            if UNKNOWN_TICKET.is_due() {
                tracing::warn!(
                    "Envoy settled a request that this edge does not hold. It has expired, or another \
                     edge holds it: Envoy must reach each edge directly at its own address"
                );
            }
            return;
        };
        let status = entry("status").parse::<u16>();
        if status.is_err() && NO_STATUS.is_due() {
            tracing::warn!(
                "Envoy settled a request without its status, so it is charged as a success. Compare \
                 the rate limit filter and `layered_runtime` with the recipe"
            );
        }
        let mut measured = Measured::default();
        // Envoy answers a malformed or stalled upload itself, although the API may have begun its work.
        let details = entry("details");
        let is_malformed = status == Ok(400) && details.starts_with("http1.");
        let is_stalled = status == Ok(408) && details.ends_with("_timeout");
        if is_malformed || is_stalled {
            measured.note_broken_off();
        }
        // The status is 0 if the client hung up first.
        measured.status = status.ok().and_then(|status| status.try_into().ok());
        measured.has_failed = details.starts_with("upstream_reset_after_response_started");
        measured.request_bytes = entry("request_bytes").parse().ok();
        measured.response_bytes = entry("response_bytes").parse().ok();
        let headers = entry("headers").split_whitespace();
        for (name, value) in headers.filter_map(|header| header.split_once('=')) {
            measured.note(name, value);
        }
        running.finish(&measured);
    }
}

#[tonic::async_trait]
impl RateLimitService for Settlements {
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
        for descriptor in &request.descriptors {
            self.settle(descriptor);
        }
        Ok(Response::new(RateLimitResponse {
            overall_code: Code::Ok.into(),
            ..RateLimitResponse::default()
        }))
    }
}
