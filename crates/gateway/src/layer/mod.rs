//! A tower layer that guards an axum, tonic or hyper service inside the application's own process.

mod body;
mod buffers;
mod extensions;
mod hang_up;
mod llm;
mod permit;
mod room;
mod signed_body;
mod slot;
mod upload;
mod watchdog;

pub use body::GuardedBody;
pub use extensions::{Attributes, Caller, EndUser};
pub use permit::Permit;
pub(crate) use slot::SlotWanted;
#[cfg(feature = "proxy")]
pub(crate) use {permit::WeakPermit, room::Room, slot::Slot};

use crate::auth::Authenticator;
use crate::auth::oauth::OAuthConfig;
use crate::auth::signature::RequestTransport;
use crate::config::{HANG_UP_WAIT, check_duration};
use crate::guard::llm::TokenMetrics;
use crate::guard::{
    AbuseGuard, AdapterReply, DecisionLog, DecisionLogConfig, HeaderRules, PenaltyBoxConfig,
    QueryCredential, SettingError, caching, cors,
};
use crate::problem::Problem;
use axum::extract::{ConnectInfo, OriginalUri};
use body::BodyEnding;
use http::request::Parts;
use http::{
    Extensions, HeaderMap, HeaderValue, Request, Response, StatusCode, Uri, Version, header,
};
use llm::LlmRouting;
use room::Holder;
use signed_body::Mismatch;
use std::any::Any;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tollgate_edge::{Admission, Edge};
#[cfg(feature = "tonic")]
use tonic::{Code, transport::server::TcpConnectInfo};
use tower::{Layer, Service};
use watchdog::Watchdog;

/// Checks every request with an [`Edge`] before the inner service sees it.
///
/// A refused request is answered with a problem document, or with a gRPC status if it is a gRPC call.
/// An allowed request reaches the service without its credential, and with a [`Caller`] extension and
/// the `X-Tollgate-*` headers. Its concurrency permits are held until the response body ends. A route
/// with `reserve`, `measure`, `charge_on` or `llm` is settled at that moment. One with `llm` needs the
/// request body of axum.
///
/// A streamed response or upload is ended within two seconds when its caller is no longer accepted, or a
/// quota on its bytes or time is used up. Such usage is settled every few seconds. A handler that upgrades
/// its connection learns of the end from [`Permit::ended`].
///
/// The body of a signed request is checked against its `Content-Digest` as the service reads it. That
/// needs the body type of axum or tonic. With another type, a signed request that has a body is refused.
///
/// Limits per address need the peer's address. The layer finds it in axum's `ConnectInfo<SocketAddr>`,
/// in tonic's `TcpConnectInfo`, or in a plain `SocketAddr` extension.
///
/// ```
/// use axum::{Extension, Router, routing::get};
/// use tollgate_gateway::{Caller, TollgateLayer};
///
/// # let edge = tollgate_edge::FakeEdge::new().into_edge();
/// let app: Router = Router::new()
///     .route("/", get(async |Extension(caller): Extension<Caller>| caller.customer().to_owned()))
///     .layer(TollgateLayer::new(edge));
/// ```
#[derive(Clone)]
pub struct TollgateLayer {
    edge: Edge,
    abuse: AbuseGuard,
    rules: HeaderRules,
    authenticator: Arc<Authenticator>,
    hang_up_wait: Duration,
    watchdog: Arc<Watchdog>,
    token_metrics: Arc<TokenMetrics>,
    /// The bytes that the requests to models may still take in memory.
    buffers: Arc<buffers::Buffers>,
}

/// A service guarded by [`TollgateLayer`].
#[derive(Clone)]
pub struct Tollgate<S> {
    inner: S,
    layer: Arc<TollgateLayer>,
}

/// What is left to do for a request that was allowed.
struct Admitted {
    response_headers: HeaderMap,
    /// True if the response is to be kept out of shared caches.
    is_private: bool,
    query_credential: Option<Box<QueryCredential>>,
    /// This is `None` on a public route.
    permit: Option<Permit>,
    /// Tells whether the body of a signed request is wrong.
    mismatch: Option<Mismatch>,
}

impl TollgateLayer {
    /// A layer with the default [`HeaderRules`].
    #[must_use]
    pub fn new(edge: Edge) -> Self {
        Self {
            watchdog: Watchdog::new(edge.clone()),
            hang_up_wait: HANG_UP_WAIT,
            token_metrics: Arc::default(),
            buffers: buffers::Buffers::new(),
            edge,
            abuse: AbuseGuard::default(),
            rules: HeaderRules::default(),
            authenticator: Arc::default(),
        }
    }

    /// Replaces the rules for credentials, users, attributes, trusted proxies and response headers.
    #[must_use]
    pub fn with_rules(self, rules: HeaderRules) -> Self {
        Self { rules, ..self }
    }

    /// Replaces the settings for OAuth access tokens. Opaque tokens need this, and JWTs do not.
    ///
    /// # Errors
    /// Returns [`SettingError`] if a setting is wrong, or a file that it names cannot be read.
    pub fn with_oauth(self, config: &OAuthConfig) -> Result<Self, SettingError> {
        Ok(self.with_authenticator(Arc::new(Authenticator::new(config)?)))
    }

    pub(crate) fn with_authenticator(self, authenticator: Arc<Authenticator>) -> Self {
        Self {
            authenticator,
            ..self
        }
    }

    /// Turns on the penalty box, which refuses callers that keep sending requests after refusals.
    ///
    /// # Errors
    /// Returns [`SettingError`] if a value is out of range.
    pub fn with_penalty_box(mut self, config: &PenaltyBoxConfig) -> Result<Self, SettingError> {
        self.abuse.set_penalty_box(config)?;
        Ok(self)
    }

    /// Sets the number of networks within an hour at which a key raises an event. The default is 20,
    /// and 0 turns the event off.
    ///
    /// # Errors
    /// Returns [`SettingError`] if the number is 1 or above 1,000.
    pub fn with_many_networks_threshold(mut self, networks: u32) -> Result<Self, SettingError> {
        self.abuse.set_many_networks_threshold(networks)?;
        Ok(self)
    }

    /// Sets how long a handler and its response go on after the client has hung up, on a route whose
    /// measured header or trailer has not arrived yet. The default is 5 s, and zero turns this off.
    ///
    /// # Errors
    /// Returns [`SettingError`] if the time is longer than 24 hours.
    pub fn with_hang_up_wait(mut self, wait: Duration) -> Result<Self, SettingError> {
        check_duration("hang_up_wait", wait, Duration::ZERO)?;
        self.hang_up_wait = wait;
        Ok(self)
    }

    /// Writes a line of JSON for each refused request, and for a share of the allowed ones. A line is
    /// written up to a second after its request.
    ///
    /// # Errors
    /// Returns [`SettingError`] if the share is not between 0 and 1, or the file cannot be opened.
    pub fn with_decision_log(mut self, config: &DecisionLogConfig) -> Result<Self, SettingError> {
        self.abuse.log = Some(DecisionLog::open(config)?);
        Ok(self)
    }

    pub(crate) fn with_abuse_guard(self, abuse: AbuseGuard) -> Self {
        Self { abuse, ..self }
    }

    pub(crate) fn with_token_metrics(self, token_metrics: Arc<TokenMetrics>) -> Self {
        Self {
            token_metrics,
            ..self
        }
    }

    pub(crate) fn rules(&self) -> &HeaderRules {
        &self.rules
    }

    /// Logs a request that is refused before its caller is read.
    pub(crate) fn note_unread(&self, head: &Parts, problem: &Problem) {
        let source =
            peer(&head.extensions).map(|peer| self.rules.client_address(peer.ip(), &head.headers));
        let target = Some((head.method.as_str(), whole_uri(head).path()));
        self.abuse
            .note_unread(&self.edge, &head.headers, target, source, problem);
    }

    /// Checks a request and prepares it for the inner service.
    async fn admit(
        &self,
        head: &mut Parts,
        body: &mut (dyn Any + Send),
        routing: Option<&LlmRouting>,
    ) -> Result<Admitted, Problem> {
        let Parts {
            method,
            headers,
            extensions,
            ..
        } = &*head;
        let uri = whole_uri(head);
        let peer = peer(extensions).map(|peer| peer.ip());
        let source = peer.map(|peer| self.rules.client_address(peer, headers));
        let target = uri.path_and_query().filter(|_| self.rules.reads_query());
        let target = Some((method.as_str(), target.map_or(uri.path(), |it| it.as_str())));
        let mut request = self
            .rules
            .describe(Some(&self.edge), headers, target, source)
            .inspect_err(|problem| self.note_unread(head, problem))?;
        if let Some(EndUser(user)) = extensions.get() {
            request.user = Some(user);
        }
        for (name, value) in extensions
            .get::<Attributes>()
            .iter()
            .flat_map(|given| &given.0)
        {
            request.attributes.retain(|(known, _)| known != name);
            request.attributes.push((name, value));
        }
        let transport = RequestTransport::Direct {
            uri,
            trusts_peer: peer.is_some_and(|peer| self.rules.is_trusted(peer)),
            body: signed_body::access(head, body),
        };
        let digest = request
            .authenticate(&self.authenticator, &self.edge, transport)
            .await;
        let screened = self.abuse.screen(&self.edge, request.request(), headers);
        let mut slot = None;
        if let Some(wanted) = extensions.get::<SlotWanted>() {
            let owner = self.edge.on(&request.request()).owner();
            let holder = Holder::of(&request.request(), owner.as_ref().map(|it| &it.customer));
            slot = Some(
                wanted
                    .take(holder)
                    .await
                    .inspect_err(|it| screened.note_problem(it))?,
            );
        }
        let mismatch = digest.map(|digest| signed_body::verify(body, digest));
        let ((decision, in_flight), call) = match routing {
            None => (self.edge.on(&screened.request()).begin().await, None),
            Some(routing) => Box::pin(self.hold_tokens(routing, screened.request(), head, body))
                .await
                .inspect_err(|problem| screened.note_problem(problem))
                .map_err(|problem| {
                    mismatch
                        .as_ref()
                        .and_then(Mismatch::problem)
                        .unwrap_or(problem)
                })?,
        };
        let decision =
            screened.finish(decision, in_flight.as_ref().and_then(|it| it.reservation()));
        if decision.lacks_token_costs() {
            return Err(llm::routed_late());
        }
        let permit = Admission::new(&screened.request(), &decision)
            .map(|admission| Permit::new(admission, in_flight, call, self.hang_up_wait));
        if let (Some(slot), Some(customer)) = (&mut slot, decision.customer()) {
            slot.portion
                .hand_to(Holder::of(&request.request(), Some(customer)));
        }
        let (upstream, client, mut removal, is_private) =
            match self.rules.reply(&decision, &request) {
                AdapterReply::Allow {
                    upstream,
                    client,
                    removal,
                    is_private,
                } => (upstream, client, removal, is_private),
                AdapterReply::Refuse(problem) => return Err(problem),
            };
        let query_credential = removal.parameters.take().map(|parameters| {
            let host = head
                .headers
                .get(header::HOST)
                .and_then(|it| it.to_str().ok());
            let host = host
                .or(head.uri.authority().map(|it| it.as_str()))
                .map(str::to_owned);
            Box::new(QueryCredential { parameters, host })
        });
        if let Some(slot) = slot {
            head.extensions.insert(Arc::new(slot));
        }
        removal.apply_to(&mut head.headers);
        if routing.is_some() {
            llm::prepare_headers(&mut head.headers, body);
        }
        if let Some(target) = &removal.target {
            let query = target.split_once('?').map(|(_, query)| query);
            set_query(&mut head.uri, query)?;
            if let Some(OriginalUri(original)) = head.extensions.get_mut() {
                set_query(original, query)?;
            }
        }
        for name in self.rules.forged_headers(&head.headers) {
            head.headers.remove(name);
        }
        head.headers.extend(upstream);
        if decision.customer().is_some() {
            head.extensions.insert(Caller(decision));
        }
        Ok(Admitted {
            response_headers: client,
            is_private,
            query_credential,
            permit,
            mismatch,
        })
    }
}

impl<S> Layer<S> for TollgateLayer {
    type Service = Tollgate<S>;

    fn layer(&self, inner: S) -> Tollgate<S> {
        Tollgate {
            inner,
            layer: Arc::new(self.clone()),
        }
    }
}

impl<S, In, Out> Service<Request<In>> for Tollgate<S>
where
    S: Service<Request<In>, Response = Response<Out>, Future: Send> + Clone + Send + 'static,
    In: Send + 'static,
{
    type Response = Response<GuardedBody<Out>>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, S::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<In>) -> Self::Future {
        // Take the instance that `poll_ready` made ready, and leave a fresh clone in its place.
        let clone = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, clone);
        let layer = self.layer.clone();
        Box::pin(async move {
            let (mut head, mut body) = request.into_parts();
            if let Some(headers) = layer.rules.preflight(head.method.as_str(), &head.headers) {
                let mut response = Response::new(GuardedBody::default());
                *response.status_mut() = StatusCode::NO_CONTENT;
                *response.headers_mut() = headers;
                return Ok(response);
            }
            let (grpc, cors) = (grpc_type(&head), layer.rules.cors_headers(&head.headers));
            let routing = layer.llm_routing(&mut head);
            let refuse = |mut problem: Problem| {
                if let Some(routing) = &routing {
                    problem = routing.explain(problem);
                }
                cors::add(problem.headers_mut(), &cors);
                refusal(problem, grpc.clone()).map(GuardedBody::refused)
            };
            let protocol = layer.rules.fallback_protocol(&head.headers);
            let Admitted {
                response_headers,
                is_private,
                query_credential,
                permit,
                mismatch,
            } = match layer.admit(&mut head, &mut body, routing.as_ref()).await {
                Ok(admitted) => admitted,
                Err(problem) => return Ok(refuse(problem)),
            };
            if let Some(permit) = &permit {
                upload::observe(&mut body, &head.headers, permit);
                layer.watchdog.add(permit);
                head.extensions.insert(permit.clone());
            }
            let answering = inner.call(Request::from_parts(head, body));
            let answered = match &permit {
                None => answering.await,
                Some(permit) => {
                    match hang_up::answer::<S, _>(answering, permit, Permit::note_answer).await {
                        Ok(answered) => answered,
                        Err(reason) => {
                            let problem = crate::guard::ended(reason);
                            return Ok(refuse(problem));
                        }
                    }
                }
            };
            if let Some(permit) = &permit {
                permit.note_answer(&answered);
            }
            // Whatever the service made of a wrong body, the client is told the cause.
            if let Some(problem) = mismatch.and_then(|mismatch| mismatch.problem()) {
                return Ok(refuse(problem));
            }
            let mut response = answered?;
            response.headers_mut().extend(response_headers);
            if is_private && !response.status().is_informational() {
                caching::make_private(response.headers_mut());
            }
            if let Some(credential) = query_credential {
                credential.restore(&mut response);
            }
            cors::add(response.headers_mut(), &cors);
            if let (Some(protocol), StatusCode::SWITCHING_PROTOCOLS) = (protocol, response.status())
            {
                let chosen = response.headers_mut().entry(header::SEC_WEBSOCKET_PROTOCOL);
                chosen.or_insert(protocol);
            }
            if let Some(permit) = &permit {
                // Nobody polls a body that is empty.
                if response
                    .headers()
                    .get(header::CONTENT_LENGTH)
                    .is_some_and(|it| it == "0")
                {
                    permit.note_end();
                }
                hang_up::read_on::<S, _>(&mut response, permit);
                if routing.is_some() && permit.shortens_body() {
                    response.headers_mut().remove(header::CONTENT_LENGTH);
                }
            }
            let ending = BodyEnding::of(grpc.as_ref(), body::failing::<S, Request<In>>);
            Ok(response.map(|body| GuardedBody::allowed(body, permit, ending)))
        })
    }
}

#[cfg(feature = "tonic")]
impl<S: tonic::server::NamedService> tonic::server::NamedService for Tollgate<S> {
    const NAME: &'static str = S::NAME;
}

/// The URI as the client sent it. A nested axum router removes its prefix, and routes name the whole path.
fn whole_uri(head: &Parts) -> &Uri {
    head.extensions
        .get::<OriginalUri>()
        .map_or(&head.uri, |original| &original.0)
}

/// Replaces the query of a URI.
pub(crate) fn set_query(uri: &mut Uri, query: Option<&str>) -> Result<(), Problem> {
    if uri.query() == query {
        return Ok(());
    }
    let invalid = || Problem::bad_request("The request target is not valid.");
    let target = [uri.path()]
        .into_iter()
        .chain(query)
        .collect::<Vec<_>>()
        .join("?");
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(target.parse().map_err(|_| invalid())?);
    *uri = Uri::from_parts(parts).map_err(|_| invalid())?;
    Ok(())
}

/// The address at the other end of a request's connection.
pub(crate) fn peer(extensions: &Extensions) -> Option<SocketAddr> {
    let peer = extensions
        .get::<ConnectInfo<SocketAddr>>()
        .map(|info| info.0);
    #[cfg(feature = "tonic")]
    let peer = peer.or_else(|| extensions.get::<TcpConnectInfo>()?.remote_addr());
    peer.or_else(|| extensions.get::<SocketAddr>().copied())
}

/// The content type of a request, if it is a gRPC call.
pub(crate) fn grpc_type(request: &Parts) -> Option<HeaderValue> {
    // Only gRPC-Web can run over HTTP/1.1.
    let prefix: &[u8] = match request.version {
        Version::HTTP_2 => b"application/grpc",
        _ => b"application/grpc-web",
    };
    let content_type = request.headers.get(header::CONTENT_TYPE);
    content_type
        .filter(|value| value.as_bytes().starts_with(prefix))
        .cloned()
}

/// The response to a refused request. gRPC clients expect a 200 with the error in its headers.
#[cfg(feature = "tonic")]
pub(crate) fn refusal(problem: Problem, grpc_type: Option<HeaderValue>) -> Response<String> {
    let Some(grpc) = grpc_type else {
        return problem.into_http();
    };
    let detail = problem.detail().to_owned();
    let (head, _) = problem.into_http().into_parts();
    let mut response = tonic::Status::new(grpc_code(head.status), detail).into_http::<String>();
    response.headers_mut().extend(head.headers);
    response.headers_mut().insert(header::CONTENT_TYPE, grpc);
    response
}

/// The response to a refused request. A gRPC client derives its error from the HTTP status.
#[cfg(not(feature = "tonic"))]
pub(crate) fn refusal(problem: Problem, _grpc_type: Option<HeaderValue>) -> Response<String> {
    problem.into_http()
}

/// The refusal that a gateway passes on. Its status stays, so that the gateway refuses. A gRPC call also gets
/// its own status, which clients prefer to what they would derive from the other.
pub(crate) fn grpc_refusal(problem: Problem, request: &HeaderMap) -> Response<String> {
    let is_grpc = |it: &&HeaderValue| {
        matches!(
            it.as_bytes().strip_prefix(b"application/grpc"),
            Some([] | [b'+' | b';', ..])
        )
    };
    let status = problem.status();
    let mut response = refusal(
        problem,
        request.get(header::CONTENT_TYPE).filter(is_grpc).cloned(),
    );
    *response.status_mut() = status;
    response
}

/// The gRPC status code that corresponds to the HTTP status of a refusal.
#[cfg(feature = "tonic")]
pub(crate) fn grpc_code(status: StatusCode) -> Code {
    match status {
        StatusCode::BAD_REQUEST => Code::InvalidArgument,
        StatusCode::UNAUTHORIZED => Code::Unauthenticated,
        StatusCode::TOO_MANY_REQUESTS => Code::ResourceExhausted,
        StatusCode::SERVICE_UNAVAILABLE | StatusCode::BAD_GATEWAY => Code::Unavailable,
        StatusCode::REQUEST_TIMEOUT | StatusCode::GATEWAY_TIMEOUT => Code::DeadlineExceeded,
        _ => Code::PermissionDenied,
    }
}
