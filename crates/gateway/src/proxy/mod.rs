//! The reverse proxy: [`TollgateLayer`] around an HTTP client.
//!
//! A request passes three steps. [`Upstream::prepare`] rejects what cannot be forwarded, before
//! anything is counted. The layer checks the request and sets the identity headers.
//! [`Upstream::forward`] sends it and streams the response back.

mod client;
mod headers;
mod tunnel;
mod upload;
mod url;

pub use url::UpstreamUrl;

use crate::config::ProxyConfig;
use crate::guard::{HeaderRules, SettingError};
use crate::layer::{self, Permit, TollgateLayer};
use crate::problem::Problem;
use crate::rare_warning::RareWarning;
use axum::body::Body;
use axum::response::IntoResponse;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri, Version, header};
use http_body::Body as _;
use hyper::upgrade::OnUpgrade;
use std::convert::Infallible;
use std::error::Error;
use std::sync::Arc;
use tokio::sync::watch;
use tollgate_http::Listener;
use tower::{Layer, ServiceExt};
use upload::{Side, Upload};

/// A reverse proxy that is ready to serve.
pub(crate) struct Proxy {
    layer: TollgateLayer,
    upstream: Arc<Upstream>,
    /// Dropping it ends the WebSockets, which outlive the HTTP connections that they began on.
    tunnels: watch::Sender<()>,
}

struct Upstream {
    config: ProxyConfig,
    rules: HeaderRules,
    client: client::UpstreamClient,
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
            client: client::build(config, pooled)?,
            stopped,
            warning: RareWarning::new(),
        });
        Ok(Self {
            layer: layer.clone().with_hang_up_wait(config.hang_up_wait)?,
            upstream,
            tunnels,
        })
    }

    pub(crate) async fn serve(self, listener: Listener, stop: impl Future<Output = ()>) {
        let upstream = self.upstream.clone();
        let guarded = self.layer.layer(tower::service_fn(move |request| {
            let upstream = upstream.clone();
            async move { Ok::<_, Infallible>(upstream.forward(request).await.into_response()) }
        }));
        let service = tower::service_fn(move |mut request: Request<Body>| {
            let prepared = self.upstream.prepare(&mut request);
            let guarded = guarded.clone();
            async move {
                match prepared {
                    Ok(()) => Ok(guarded.oneshot(request).await?.map(Body::new)),
                    Err(problem) => Ok(problem.into_response()),
                }
            }
        });
        listener.serve(service, stop).await;
        drop(self.tunnels);
    }
}

impl Upstream {
    /// Works out the upstream's URL for a request, and removes its hop-by-hop headers.
    ///
    /// This runs before the layer, so a client cannot use `Connection` to remove the identity headers.
    fn prepare(&self, request: &mut Request<Body>) -> Result<(), Problem> {
        if request.method() == Method::CONNECT {
            return Err(Problem::bad_request(
                "This API does not support the CONNECT method.",
            ));
        }
        if request.version() > Version::HTTP_11 {
            let status = StatusCode::HTTP_VERSION_NOT_SUPPORTED;
            return Err(Problem::new(
                status,
                "/problems/http-version",
                "HTTP version not supported",
                "Use HTTP/1.1.",
            ));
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
        if request.method() == Method::GET && headers::is_websocket(request.headers()) {
            let upgrade = WebSocket(hyper::upgrade::on(&mut *request));
            request.extensions_mut().insert(upgrade);
        }
        headers::remove_hop_by_hop(request.headers_mut());
        Ok(())
    }

    async fn forward(&self, request: Request<Body>) -> Result<Response<Body>, Problem> {
        let (mut head, body) = request.into_parts();
        let mut extensions = std::mem::take(&mut head.extensions);
        let websocket = extensions.remove::<WebSocket>();
        let permit = extensions.remove::<Permit>();
        head.uri = extensions
            .remove()
            .map(|UpstreamTarget(uri)| uri)
            .unwrap_or_default();
        head.version = Version::HTTP_11;
        let outgoing = &mut head.headers;
        if let Some(peer) = layer::peer(&extensions) {
            headers::set_forwarded(outgoing, peer.ip(), self.rules.is_trusted(peer.ip()));
        }
        if !self.config.preserve_host {
            outgoing.remove(header::HOST);
        }
        // The listener answers `Expect: 100-continue` itself when the body is first read.
        outgoing.remove(header::EXPECT);
        if body.size_hint().exact().is_none() {
            outgoing.insert(
                header::TRANSFER_ENCODING,
                HeaderValue::from_static("chunked"),
            );
        }
        if websocket.is_some() {
            headers::set_websocket(outgoing);
        } else if permit.as_ref().is_some_and(Permit::is_settled_later) {
            headers::accept_trailers(outgoing);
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
        let answered = tokio::select! {
            answered = self.client.request(Request::from_parts(head, upload)) => Some(answered),
            () = progress.stalled(self.config.upstream_timeout) => None,
        };
        let mut response = match (answered, progress.waiting_for()) {
            (Some(Ok(response)), _) => response,
            (Some(Err(error)), _) if causes(&error).any(|cause| cause.is::<axum::Error>()) => {
                return Err(blame_client(Problem::body_broken()));
            }
            (Some(Err(error)), _) => {
                let causes: Vec<String> = causes(&error).map(ToString::to_string).collect();
                return Err(self.bad_gateway(&causes.join(": ")));
            }
            (None, Side::Client) => {
                let seconds = self.config.upstream_timeout.as_secs();
                return Err(blame_client(Problem::body_too_slow(seconds)));
            }
            (None, Side::Upstream) => return Err(self.gateway_timeout()),
        };

        let is_websocket = headers::is_websocket(response.headers());
        headers::remove_hop_by_hop(response.headers_mut());
        *response.version_mut() = Version::HTTP_11;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            let Some(WebSocket(client)) = websocket.filter(|_| is_websocket) else {
                return Err(self.bad_gateway("it switched to a protocol that was not asked for"));
            };
            headers::set_websocket(response.headers_mut());
            let upstream = hyper::upgrade::on(&mut response);
            tokio::spawn(tunnel::run(client, upstream, permit, self.stopped.clone()));
        }
        Ok(response.map(Body::new))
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

    fn gateway_timeout(&self) -> Problem {
        self.warn("it did not respond within `proxy.upstream_timeout`");
        let detail = format!(
            "The API's server did not respond within {:?}.",
            self.config.upstream_timeout
        );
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
