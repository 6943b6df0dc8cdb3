//! The reverse proxy: [`TollgateLayer`] around an HTTP client.
//!
//! A request passes three steps. [`Upstream::prepare`] rejects what cannot be forwarded, before
//! anything is counted. The layer checks the request and sets the identity headers.
//! [`Upstream::forward`] sends it and streams the response back.

mod client;
#[cfg(fuzzing)]
pub mod fuzzing;
mod headers;
mod listener;
mod masker;
mod secret;
mod tunnel;
mod upload;
mod url;

pub use url::UpstreamUrl;

use crate::config::{ProxyConfig, UpstreamProtocol};
use crate::guard::{HeaderRules, SettingError, cors, encode_invalid_utf8};
use crate::layer::{self, Permit, Room, Slot, SlotWanted, TollgateLayer};
use crate::problem::Problem;
use crate::rare_warning::RareWarning;
use axum::body::Body;
use client::UpstreamClient;
use http::request::Parts;
use http::uri::Scheme;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri, Version, header};
use http_body::Body as _;
use hyper::upgrade::OnUpgrade;
use listener::ListenerTls;
use secret::UpstreamSecret;
use std::convert::Infallible;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tollgate_http::{Listener, Presence};
use tower::{Layer, ServiceExt};
use upload::{Side, Upload};

/// The least time that a model gets. An answer without streaming begins only when it is complete, and the
/// providers' SDKs wait ten minutes for it.
const MODEL_TIMEOUT_MIN: Duration = Duration::from_secs(11 * 60);
/// The most running requests that have HTTP/2 on both sides, and so need no connection of their own.
const STREAMS_MAX: usize = 32_768;

/// A reverse proxy that is ready to serve.
pub(crate) struct Proxy {
    layer: TollgateLayer,
    upstream: Arc<Upstream>,
    pub(crate) tls: Option<ListenerTls>,
    /// Dropping it ends the WebSockets, which outlive the HTTP connections that they began on.
    tunnels: watch::Sender<()>,
}

struct Upstream {
    config: ProxyConfig,
    rules: HeaderRules,
    secret: Option<UpstreamSecret>,
    client: UpstreamClient,
    /// The running requests that take up a connection to their client or to the upstream.
    connections: Arc<Room>,
    /// The other running requests.
    streams: Arc<Room>,
    stopped: watch::Receiver<()>,
    warning: RareWarning,
}

/// Marks a request that asks for a WebSocket, and yields the client's connection after the 101.
#[derive(Clone)]
struct WebSocket(OnUpgrade);

/// The upstream's URL for a request. The request keeps its own until the layer has matched its route.
#[derive(Clone)]
struct UpstreamTarget(Uri);

impl Proxy {
    /// `pooled` is the most idle connections to keep to the upstream.
    pub(crate) fn new(
        config: &ProxyConfig,
        layer: &TollgateLayer,
        pooled: usize,
    ) -> Result<Self, SettingError> {
        let (tunnels, stopped) = watch::channel(());
        let upstream = Arc::new(Upstream {
            config: config.clone(),
            rules: layer.rules().clone(),
            secret: config
                .upstream_secret
                .as_ref()
                .map(UpstreamSecret::load)
                .transpose()?,
            client: UpstreamClient::new(config, pooled)?,
            connections: Room::new(2 * pooled, usize::MAX),
            streams: Room::new(STREAMS_MAX, usize::MAX),
            stopped,
            warning: RareWarning::new(),
        });
        Ok(Self {
            layer: layer.clone().with_hang_up_wait(config.hang_up_wait)?,
            upstream,
            tls: config.tls.as_ref().map(ListenerTls::load).transpose()?,
            tunnels,
        })
    }

    pub(crate) async fn serve(self, listener: Listener, stop: impl Future<Output = ()>) {
        let upstream = self.upstream.clone();
        let guarded = self
            .layer
            .layer(tower::service_fn(move |request: Request<Body>| {
                let upstream = upstream.clone();
                async move {
                    let (head, body) = request.into_parts();
                    let grpc = layer::grpc_type(&head).filter(|_| head.version == Version::HTTP_2);
                    let failed = |problem| layer::refusal(problem, grpc).map(Body::from);
                    Ok::<_, Infallible>(upstream.forward(head, body).await.unwrap_or_else(failed))
                }
            }));
        let (upstream, layer) = (self.upstream, Arc::new(self.layer));
        let answer = move |mut request: Request<Body>, connection: &Presence| {
            let prepared = match upstream.prepare(&mut request, connection) {
                Ok(()) => Ok(guarded.clone().oneshot(request)),
                Err(mut problem) => {
                    let (head, _) = request.into_parts();
                    layer.note_unread(&head, &problem);
                    cors::add(
                        problem.headers_mut(),
                        &upstream.rules.cors_headers(&head.headers),
                    );
                    Err(layer::refusal(problem, layer::grpc_type(&head)))
                }
            };
            async move {
                match prepared {
                    Ok(answering) => {
                        let Ok(response) = answering.await;
                        response.map(Body::new)
                    }
                    Err(refusal) => refusal.map(Body::from),
                }
            }
        };
        listener::serve(listener, self.tls, answer, stop).await;
        drop(self.tunnels);
    }
}

impl Upstream {
    /// Works out the upstream's URL for a request, and removes its hop-by-hop headers.
    ///
    /// This runs before the layer, so a client cannot use `Connection` to remove the identity headers.
    fn prepare(&self, request: &mut Request<Body>, connection: &Presence) -> Result<(), Problem> {
        // The answer to TRACE repeats the request's headers.
        let method = request.method();
        if method == Method::CONNECT || (method == Method::TRACE && self.secret.is_some()) {
            return Err(Problem::bad_request(format!(
                "This API does not support the {method} method."
            )));
        }
        if request
            .headers()
            .get_all(header::HOST)
            .iter()
            .nth(1)
            .is_some()
        {
            return Err(Problem::bad_request(
                "The header Host appears more than once.",
            ));
        }
        self.rules.check_connection(request.headers())?;
        let target = UpstreamTarget(self.config.upstream.join(request.uri())?);
        request.extensions_mut().insert(target);
        let is_websocket =
            request.method() == Method::GET && headers::is_websocket(request.headers());
        headers::remove_hop_by_hop(request.headers_mut());
        if is_websocket {
            headers::set_websocket(request.headers_mut());
            let upgrade = WebSocket(hyper::upgrade::on(&mut *request));
            request.extensions_mut().insert(upgrade);
        }
        self.normalize(request);
        let room = match (request.version(), self.config.upstream_protocol) {
            (Version::HTTP_2, UpstreamProtocol::Http2) => self.streams.clone(),
            _ => self.connections.clone(),
        };
        let connection = connection.clone();
        request
            .extensions_mut()
            .insert(SlotWanted { room, connection });
        Ok(())
    }

    /// Gives a request the same form whichever way it arrived: with `Host`, with one `Cookie` header, and
    /// with the scheme in its URI if that is `https`, because a signature may cover it.
    fn normalize(&self, request: &mut Request<Body>) {
        if request.version() == Version::HTTP_2 {
            headers::join_cookies(request.headers_mut());
            let authority = request.uri().authority();
            if let Some(Ok(host)) = authority.map(|it| HeaderValue::from_str(it.as_str())) {
                request.headers_mut().insert(header::HOST, host);
            }
        } else if self.config.tls.is_some() && request.uri().scheme().is_none() {
            let (host, mut parts) = (
                request.headers().get(header::HOST),
                request.uri().clone().into_parts(),
            );
            parts.scheme = Some(Scheme::HTTPS);
            parts.authority = host.and_then(|host| host.as_bytes().try_into().ok());
            if let Ok(uri) = Uri::from_parts(parts) {
                *request.uri_mut() = uri;
            }
        }
    }

    async fn forward(&self, mut head: Parts, body: Body) -> Result<Response<Body>, Problem> {
        let mut extensions = std::mem::take(&mut head.extensions);
        let websocket = extensions.remove::<WebSocket>();
        let permit = extensions.remove::<Permit>();
        let mut uri = extensions
            .remove()
            .map(|UpstreamTarget(uri)| uri)
            .unwrap_or_default();
        // The layer may have taken the credential out of the query.
        layer::set_query(&mut uri, head.uri.query())?;
        let version = match (self.config.upstream_protocol, &websocket) {
            (UpstreamProtocol::Http2, None) => Version::HTTP_2,
            _ => Version::HTTP_11,
        };
        let mut slot = extensions.remove::<Arc<Slot>>();
        (head.uri, head.version) = (uri, version);
        let outgoing = &mut head.headers;
        if let Some(peer) = layer::peer(&extensions) {
            let scheme = self.config.tls.as_ref().map_or("http", |_| "https");
            let is_trusted = self.rules.is_trusted(peer.ip());
            headers::set_forwarded(outgoing, peer.ip(), is_trusted, scheme);
            if let Some(name) = self.rules.cdn_header().filter(|_| !is_trusted) {
                outgoing.remove(name);
            }
        }
        if let Some(secret) = &self.secret {
            secret.add_to(outgoing);
        }
        if !self.config.preserve_host {
            outgoing.remove(header::HOST);
        }
        // The listener answers `Expect: 100-continue` itself when the body is first read.
        outgoing.remove(header::EXPECT);
        if version == Version::HTTP_11
            && body.size_hint().exact().is_none()
            && !body.is_end_stream()
        {
            outgoing.insert(
                header::TRANSFER_ENCODING,
                HeaderValue::from_static("chunked"),
            );
        }
        let is_settled_later = permit.as_ref().is_some_and(Permit::is_settled_later);
        if websocket.is_none() && (version == Version::HTTP_2 || is_settled_later) {
            headers::accept_trailers(outgoing, version);
        }

        let (upload, mut progress) = Upload::new(body, permit.as_ref());
        // The upstream may have begun its work, so such an answer must not make the request free.
        let blame_client = |problem| {
            if let Some(permit) = &permit {
                permit.note_broken_off();
                permit.note_hang_up();
            }
            problem
        };
        let timeout = match permit.as_ref().is_some_and(Permit::calls_model) {
            true => self.config.upstream_timeout.max(MODEL_TIMEOUT_MIN),
            false => self.config.upstream_timeout,
        };
        let answered = tokio::select! {
            answered = self.client.send(head, upload) => Some(answered),
            () = progress.stalled(timeout) => None,
        };
        let mut response = match (answered, progress.waiting_for()) {
            (Some(Ok(response)), _) => response,
            (Some(Err(error)), _) if causes(&*error).any(|cause| cause.is::<axum::Error>()) => {
                return Err(blame_client(Problem::body_broken()));
            }
            (Some(Err(error)), _) => {
                let causes: Vec<String> = causes(&*error).map(ToString::to_string).collect();
                return Err(self.bad_gateway(&causes.join(": ")));
            }
            (None, Side::Client) => {
                return Err(blame_client(Problem::body_too_slow(timeout.as_secs())));
            }
            (None, Side::Upstream) => return Err(self.gateway_timeout(timeout)),
        };

        let is_websocket = headers::is_websocket(response.headers());
        headers::remove_hop_by_hop(response.headers_mut());
        self.rewrite_locations(response.headers_mut());
        *response.version_mut() = Version::HTTP_11;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            let Some(WebSocket(client)) = websocket.filter(|_| is_websocket) else {
                return Err(self.bad_gateway("it switched to a protocol that was not asked for"));
            };
            headers::set_websocket(response.headers_mut());
            let upstream = hyper::upgrade::on(&mut response);
            let (masker, slot) = (
                self.secret
                    .as_ref()
                    .and_then(UpstreamSecret::masker_of_answers),
                slot.take(),
            );
            let tunnel = tunnel::run(client, upstream, permit, masker, self.stopped.clone());
            tokio::spawn(async move {
                let _slot = slot;
                tunnel.await;
            });
        }
        let response = response.map(|body| listener::holding(body, slot));
        match &self.secret {
            Some(secret) => secret
                .screen(response)
                .map_err(|cause| self.bad_gateway(cause)),
            None => Ok(response),
        }
    }

    /// Keeps a response from sending its client to the upstream's own address.
    fn rewrite_locations(&self, headers: &mut HeaderMap) {
        for name in [header::LOCATION, header::CONTENT_LOCATION] {
            if let Some(value) = headers.get_mut(name)
                && let Some(public) = self
                    .config
                    .upstream
                    .public_location(&encode_invalid_utf8(value.as_bytes()))
                && let Ok(public) = public.try_into()
            {
                *value = public;
            }
        }
        if let header::Entry::Occupied(mut links) = headers.entry(header::LINK) {
            for value in links.iter_mut() {
                let public = self
                    .config
                    .upstream
                    .public_links(&encode_invalid_utf8(value.as_bytes()));
                if let Ok(public) = public.try_into() {
                    *value = public;
                }
            }
        }
    }

    /// The cause goes to the log only, since it tells of the operator's network.
    fn bad_gateway(&self, cause: &str) -> Problem {
        self.warn(cause);
        let detail =
            "The API's server could not be reached or sent no valid response. Try again shortly.";
        Problem::new(
            StatusCode::BAD_GATEWAY,
            "/problems/bad-gateway",
            "Bad gateway",
            detail,
        )
    }

    fn gateway_timeout(&self, timeout: Duration) -> Problem {
        self.warn("it did not respond within `proxy.upstream_timeout`");
        let detail = format!("The API's server did not respond within {timeout:?}.");
        Problem::new(
            StatusCode::GATEWAY_TIMEOUT,
            "/problems/gateway-timeout",
            "Gateway timeout",
            detail,
        )
    }

    fn warn(&self, cause: &str) {
        if self.warning.is_due() {
            tracing::warn!(upstream = %self.config.upstream, cause, "a request to the upstream failed");
        }
    }
}

/// An error and everything that caused it.
fn causes<'e>(error: &'e (dyn Error + 'static)) -> impl Iterator<Item = &'e (dyn Error + 'static)> {
    std::iter::successors(Some(error), |error| (*error).source())
}
