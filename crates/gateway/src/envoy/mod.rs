//! Envoy's external authorization service (`envoy.service.auth.v3`) and gRPC health checking.
//!
//! `rate_limit.rs` has the rate limit service, through which `settle.rs` also learns how a request ended.

mod rate_limit;
mod settle;

use crate::api::AppState;
use crate::auth::signature::RequestTransport;
use crate::guard::{AdapterReply, CLAIMED_PROTO, RunningRequest, cors};
use crate::layer::{grpc_code, grpc_refusal};
use crate::problem;
use axum::Router;
use envoy_types::ext_authz::v3::pb::{
    self, Address, Authorization, AuthorizationServer, CheckRequest, CheckResponse,
    DeniedHttpResponse, HeaderAppendAction, HeaderValueOption, HttpResponse, HttpStatus,
    OkHttpResponse,
};
use envoy_types::pb::envoy::service::auth::v3::attribute_context::{HttpRequest, Peer};
use envoy_types::pb::envoy::service::ratelimit::v3::rate_limit_service_server::RateLimitServiceServer;
use envoy_types::pb::google::protobuf::{Struct, Value, value::Kind};
use envoy_types::pb::google::rpc;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use rate_limit::RateLimiter;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tollgate_core::model::routes::Route;
use tollgate_edge::Edge;
use tollgate_http::{Listener, LocalAddr};
use tonic::server::NamedService;
use tonic::{Code, Request, Response, Status};
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

/// The largest check message. Envoy sends only headers unless it is told to include the body.
const MESSAGE_BYTES_MAX: usize = 1024 * 1024;
/// The most headers in one check. Envoy itself accepts 100 by default.
const HEADERS_MAX: usize = 1024;
/// A request with more headers than this, or larger ones, is refused. The recipe has room for the headers
/// that are added to any other, so Envoy does not fail a request that was counted.
const REQUEST_HEADERS_MAX: usize = 200;
const REQUEST_HEAD_BYTES_MAX: usize = 80 * 1024;
/// How often the gRPC health status is brought up to date.
const HEALTH_INTERVAL: Duration = Duration::from_millis(100);

const SERVICE: &str = <AuthorizationServer<ExtAuthz> as NamedService>::NAME;
const RATE_LIMIT_SERVICE: &str = <RateLimitServiceServer<RateLimiter> as NamedService>::NAME;

/// The gRPC metadata with which Envoy promises to settle requests.
const SETTLES: &str = "tollgate-settles";
/// The gRPC metadata with which Envoy promises to edit responses as the dynamic metadata says.
const EDITS: &str = "tollgate-edits";

const OVERWRITE: HeaderAppendAction = HeaderAppendAction::OverwriteIfExistsOrAdd;

struct ExtAuthz {
    state: Arc<AppState<Edge>>,
}

/// Serves the gRPC services until `stop` completes.
pub(crate) async fn serve(
    state: Arc<AppState<Edge>>,
    listener: Listener,
    stop: impl Future<Output = ()>,
) {
    let (reporter, health) = tonic_health::server::health_reporter();
    let authorization = AuthorizationServer::new(ExtAuthz {
        state: state.clone(),
    });
    let authorization = authorization.max_decoding_message_size(MESSAGE_BYTES_MAX);
    let rate_limits = RateLimitServiceServer::new(RateLimiter(state.clone()))
        .max_decoding_message_size(MESSAGE_BYTES_MAX);
    let router = Router::new()
        .route_service(&format!("/{SERVICE}/{{method}}"), authorization)
        .route_service(&format!("/{RATE_LIMIT_SERVICE}/{{method}}"), rate_limits)
        .route_service("/grpc.health.v1.Health/{method}", health)
        .fallback(async || {
            Status::unimplemented(format!("this port serves {SERVICE}"))
                .into_http::<axum::body::Body>()
        });
    let mut reported = false;
    report(&reporter, reported).await;
    let updates = async {
        loop {
            let is_serving = state.edge.can_admit() && !state.is_draining();
            if std::mem::replace(&mut reported, is_serving) != is_serving {
                report(&reporter, is_serving).await;
            }
            tokio::time::sleep(HEALTH_INTERVAL).await;
        }
    };
    tokio::select! {
        () = listener.serve(router, stop) => {}
        () = updates => {}
    }
}

async fn report(reporter: &HealthReporter, is_serving: bool) {
    let status = if is_serving {
        ServingStatus::Serving
    } else {
        ServingStatus::NotServing
    };
    // The empty name stands for the whole server, and `ratelimit` is what envoyproxy/ratelimit calls itself.
    for service in ["", SERVICE, RATE_LIMIT_SERVICE, "ratelimit"] {
        reporter.set_service_status(service, status).await;
    }
}

#[tonic::async_trait]
impl Authorization for ExtAuthz {
    async fn check(
        &self,
        request: Request<CheckRequest>,
    ) -> Result<Response<CheckResponse>, Status> {
        let promises = |what| {
            request
                .metadata()
                .get(what)
                .is_some_and(|value| value == "true")
        };
        let (settles, edits) = (promises(SETTLES), promises(EDITS));
        let local = request.extensions().get::<LocalAddr>().map(|local| local.0);
        let attributes = request.into_inner().attributes.unwrap_or_default();
        let Some(mut http) = attributes.request.and_then(|request| request.http) else {
            return Err(Status::invalid_argument(
                "the check describes no HTTP request: use Envoy's HTTP ext_authz filter",
            ));
        };
        let (method, path) = (
            std::mem::take(&mut http.method),
            std::mem::take(&mut http.path),
        );
        let (scheme, host) = (
            std::mem::take(&mut http.scheme),
            std::mem::take(&mut http.host),
        );
        let transport = RequestTransport::Stated {
            scheme: &scheme,
            authority: &host,
        };
        let (rules, headers) = (&self.state.rules, headers(http)?);
        if let Some(answer) = rules.preflight(&method, &headers) {
            return Ok(Response::new(denied(
                StatusCode::NO_CONTENT,
                &answer,
                String::new(),
            )));
        }
        let peer = attributes.source.and_then(address);
        let source = match peer {
            Some(peer) => Some(rules.client_address(peer, &headers)),
            None => rules.forwarded_address(&headers),
        };
        let target = Some((&*method, &*path)).filter(|_| !method.is_empty());
        let head_bytes = headers
            .iter()
            .map(|(name, value)| name.as_str().len() + value.len());
        let (reply, held) = if headers.len() > REQUEST_HEADERS_MAX
            || head_bytes.sum::<usize>() + path.len() > REQUEST_HEAD_BYTES_MAX
        {
            (
                self.state
                    .refuse(&headers, target, source, problem::head_too_large()),
                None,
            )
        } else {
            let holds = settles.then_some(Route::is_settled_later as fn(&Route) -> bool);
            self.state
                .authorize(&headers, target, source, transport, holds)
                .await
        };
        let (mut cors, mut metadata) = (rules.cors_headers(&headers), Vec::new());
        let mut response = match reply {
            AdapterReply::Allow {
                mut upstream,
                client,
                removal,
                is_private,
            } => {
                // Envoy removes headers after it sets them, so those that are overwritten must stay.
                removal.apply_to(&mut upstream);
                let mut withheld = rules.forged_headers(&headers);
                withheld.extend(removal.headers.into_iter().map(|(name, _)| name));
                if edits {
                    withheld.push(CLAIMED_PROTO);
                    let scheme = peer.and_then(|peer| rules.claimed_scheme(peer, &headers));
                    upstream.extend(
                        scheme.map(|it| (HeaderName::from_static("x-forwarded-proto"), it)),
                    );
                    metadata.extend(is_private.then(|| ("private", "true".to_owned())));
                    if let Some(parameters) = removal.parameters {
                        metadata.extend([("parameters", parameters), ("host", host.clone())]);
                    }
                    let credentials = cors.remove(header::ACCESS_CONTROL_ALLOW_CREDENTIALS);
                    metadata.extend(credentials.map(|_| ("credentials", "true".to_owned())));
                }
                withheld.retain(|name| !upstream.contains_key(name));
                let mut allowed = OkHttpResponse {
                    headers: options(&upstream),
                    headers_to_remove: withheld.iter().map(ToString::to_string).collect(),
                    response_headers_to_add: options(&client),
                    ..OkHttpResponse::default()
                };
                let target = removal.target.as_deref().map(str::as_bytes);
                allowed
                    .headers
                    .extend(target.map(|target| option(":path", target, OVERWRITE)));
                for (name, value) in &cors {
                    let action = match cors::is_list(name) {
                        true => HeaderAppendAction::AppendIfExistsOrAdd,
                        false => HeaderAppendAction::AddIfAbsent,
                    };
                    let added = option(name.as_str(), value.as_bytes(), action);
                    allowed.response_headers_to_add.push(added);
                }
                answer(Code::Ok, HttpResponse::OkResponse(allowed))
            }
            AdapterReply::Refuse(problem) => {
                let (mut head, body) = grpc_refusal(problem, &headers).into_parts();
                cors::add(&mut head.headers, &cors);
                denied(head.status, &head.headers, body)
            }
        };
        if let Some(held) = held {
            metadata.extend(settle::expect(
                &self.state.settlements,
                RunningRequest::new(held),
                local,
            ));
        }
        let field = |(name, text): (&str, String)| {
            (
                name.to_owned(),
                Value {
                    kind: Some(Kind::StringValue(text)),
                },
            )
        };
        response.dynamic_metadata = (!metadata.is_empty()).then(|| Struct {
            fields: metadata.into_iter().map(field).collect(),
        });
        Ok(Response::new(response))
    }
}

fn answer(code: Code, response: HttpResponse) -> CheckResponse {
    CheckResponse {
        status: Some(rpc::Status {
            code: code.into(),
            ..rpc::Status::default()
        }),
        http_response: Some(response),
        dynamic_metadata: None,
    }
}

/// Makes Envoy send this response to the client, without calling the API.
fn denied(status: StatusCode, headers: &HeaderMap, body: String) -> CheckResponse {
    let denied = DeniedHttpResponse {
        status: Some(HttpStatus {
            code: status.as_u16().into(),
        }),
        headers: options(headers),
        body,
    };
    answer(grpc_code(status), HttpResponse::DeniedResponse(denied))
}

/// The client's headers, from whichever of its two fields Envoy filled. Pseudo-headers are left out.
fn headers(http: HttpRequest) -> Result<HeaderMap, Status> {
    let raw = http.header_map.unwrap_or_default().headers;
    if raw.len() + http.headers.len() > HEADERS_MAX {
        return Err(Status::invalid_argument(format!(
            "a check may have at most {HEADERS_MAX} headers"
        )));
    }
    let raw = raw
        .into_iter()
        .map(|header| match header.raw_value.is_empty() {
            true => (header.key, header.value.into_bytes()),
            false => (header.key, header.raw_value),
        });
    let merged = http
        .headers
        .into_iter()
        .map(|(name, value)| (name, value.into_bytes()));
    let parse = |(name, value): (String, Vec<u8>)| {
        // A header with an invalid value is kept with an empty one, so that it can still be removed.
        let value = HeaderValue::try_from(value).unwrap_or(HeaderValue::from_static(""));
        Some((HeaderName::try_from(name).ok()?, value))
    };
    Ok(raw.chain(merged).filter_map(parse).collect())
}

fn address(peer: Peer) -> Option<IpAddr> {
    match peer.address?.address? {
        Address::SocketAddress(socket) => socket.address.parse().ok(),
        _ => None,
    }
}

fn options(headers: &HeaderMap) -> Vec<HeaderValueOption> {
    let headers = headers.iter();
    headers
        .map(|(name, value)| option(name.as_str(), value.as_bytes(), OVERWRITE))
        .collect()
}

fn option(name: &str, value: &[u8], action: HeaderAppendAction) -> HeaderValueOption {
    HeaderValueOption {
        header: Some(pb::HeaderValue {
            key: name.to_owned(),
            value: String::from_utf8_lossy(value).into_owned(),
            raw_value: Vec::new(),
        }),
        append_action: action.into(),
        ..HeaderValueOption::default()
    }
}
