//! Settles requests through Envoy's rate limit service (`envoy.service.ratelimit.v3`).
//!
//! The answer to a check gives Envoy a ticket as dynamic metadata, which clients can neither read nor
//! set. When the stream has ended, the rate limit filter sends the ticket back with what it saw of the
//! response. The metadata also names this edge's address, so that Envoy can send the call here. If it
//! goes to another edge, that one passes it on through the nodes.

use super::tickets::Tickets;
use crate::guard::{Measured, RunningRequest};
use crate::rare_warning::RareWarning;
use envoy_types::pb::envoy::service::ratelimit::v3::rate_limit_response::Code;
use envoy_types::pb::envoy::service::ratelimit::v3::rate_limit_service_server::RateLimitService;
use envoy_types::pb::envoy::service::ratelimit::v3::{RateLimitRequest, RateLimitResponse};
use envoy_types::pb::google::protobuf::{Struct, Value, value::Kind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tollgate_edge::Edge;
use tonic::{Request, Response, Status};

/// The domain of the rate limit filter in the recipe.
const DOMAIN: &str = "tollgate-settle";

static UNKNOWN_TICKET: RareWarning = RareWarning::new();
static NO_STATUS: RareWarning = RareWarning::new();

/// The service that Envoy calls at the end of a stream.
pub(super) struct Settlements {
    edge: Edge,
    pub(super) tickets: Tickets,
}

/// The value of one of the entries that Envoy sends about a request, or an empty string.
fn entry<'a>(entries: &'a [(String, String)], key: &str) -> &'a str {
    let found = entries.iter().find(|(name, _)| name == key);
    found.map_or("", |(_, value)| value)
}

fn warn_of_unknown_ticket() {
    if UNKNOWN_TICKET.is_due() {
        tracing::warn!(
            "Envoy settled a request that this edge does not hold, and no other edge took it. It has \
             expired, or its edge has stopped or cannot be reached"
        );
    }
}

impl Settlements {
    /// Creates the service, which also gets the tickets that Envoy has sent to other edges.
    pub(super) fn start(edge: Edge) -> Arc<Self> {
        let tickets = Tickets::default();
        let settlements = Arc::new(Self { edge, tickets });
        let weak = Arc::downgrade(&settlements);
        settlements.edge.receive_tickets(move |report| {
            let waited = Duration::from_millis(report.waited_ms);
            if !(weak.upgrade()).is_some_and(|it| it.settle(&report.entries, waited)) {
                warn_of_unknown_ticket();
            }
        });
        settlements
    }

    /// Keeps a request until Envoy settles it, and returns the metadata for the check's answer.
    /// `edge` is the address at which Envoy reached this edge.
    pub(super) fn expect(&self, running: RunningRequest, edge: Option<SocketAddr>) -> Struct {
        let headers = running.headers().collect::<Vec<_>>().join(" ");
        let edge = edge.map(|edge| SocketAddr::new(edge.ip().to_canonical(), edge.port()));
        let fields = [
            ("ticket", self.tickets.issue(running, self.edge.session())),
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

    async fn settle_anywhere(&self, entries: Vec<(String, String)>) {
        if self.settle(&entries, Duration::ZERO) {
            return;
        }
        match Tickets::home_of(entry(&entries, "ticket")) {
            Some(home) if self.edge.session() != Some(home) => {
                // The task outlives Envoy's timeout, so that a failure is still logged.
                let edge = self.edge.clone();
                let passed = tokio::spawn(async move {
                    if !edge.pass_ticket_on(home, entries).await {
                        warn_of_unknown_ticket();
                    }
                });
                drop(passed.await);
            }
            _ => warn_of_unknown_ticket(),
        }
    }

    /// Ends a request whose stream ended `waited` ago. Returns `false` if this edge does not hold it.
    fn settle(&self, entries: &[(String, String)], waited: Duration) -> bool {
        let entry = |key: &str| entry(entries, key);
        let Some(mut running) = self.tickets.redeem(entry("ticket")) else {
            return false;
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
        running.stop_clock_before(waited);
        running.finish(&measured);
        true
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
        for descriptor in request.descriptors {
            let entries = descriptor.entries.into_iter();
            let entries = entries.map(|entry| (entry.key, entry.value)).collect();
            self.settle_anywhere(entries).await;
        }
        Ok(Response::new(RateLimitResponse {
            overall_code: Code::Ok.into(),
            ..RateLimitResponse::default()
        }))
    }
}
