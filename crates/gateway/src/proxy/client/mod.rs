//! The HTTP client that talks to the upstream, and the CAs that it trusts.

mod addresses;
mod http2;
mod replay;
mod upstream_stream;

use super::upload::Upload;
use crate::config::{ProxyConfig, UpstreamProtocol};
use crate::guard::SettingError;
use crate::http_client;
use addresses::Rotation;
use axum::BoxError;
use axum::body::Body;
use http::request::Parts;
use http::{Request, Response, Uri};
use http_body::Body as _;
use http2::Http2Pool;
use hyper_rustls::MaybeHttpsStream;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioIo;
use rustls::RootCertStore;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpStream;
use tower::ServiceExt;
use tower::util::BoxCloneSyncService;
use upstream_stream::{UpstreamStream, was_stale};

/// The most headers of a response in HTTP/1.1.
const HEADERS_MAX: usize = 1000;

type Transport = TokioIo<UpstreamStream<TokioIo<MaybeHttpsStream<TokioIo<TcpStream>>>>>;
type Connector = BoxCloneSyncService<Uri, Transport, BoxError>;

/// Sends requests to the addresses of the upstream in turn.
pub(super) struct UpstreamClient(Arc<Rotation<Server>>);

/// The connections to one address.
struct Server {
    http1: Client<Connector, Upload>,
    /// Opens a connection for each request.
    fresh: Client<Connector, Upload>,
    http2: Http2Pool,
}

impl UpstreamClient {
    /// Builds a client that keeps at most `pooled` idle connections.
    pub(super) fn new(config: &ProxyConfig, pooled: usize) -> Result<Self, SettingError> {
        let roots = roots(config)?;
        http_client::tls(roots.clone()).map_err(|error| {
            SettingError::new(
                "proxy.upstream",
                format!("cannot be used with TLS: {error}"),
            )
        })?;
        let connect = move |addresses: Vec<SocketAddr>, servers: usize| {
            let (http1, http2) = (UpstreamProtocol::Http1, UpstreamProtocol::Http2);
            let http1 = connector(&roots, http1, addresses.clone())?;
            let [http1, fresh] = [pooled.div_ceil(servers), 0].map(|idle| {
                http_client::builder(idle)
                    .http1_max_headers(HEADERS_MAX)
                    .build(http1.clone())
            });
            let http2 = Http2Pool::new(
                connector(&roots, http2, addresses)?,
                (2 * pooled).div_ceil(servers),
            );
            Ok(Server {
                http1,
                fresh,
                http2,
            })
        };
        Ok(Self(Rotation::of_host(config.upstream.host(), connect)))
    }

    /// Sends a request in the version of HTTP that it names.
    pub(super) async fn send(
        &self,
        head: Parts,
        upload: Upload,
    ) -> Result<Response<Body>, BoxError> {
        let server = self.0.next().await?;
        match head.version {
            http::Version::HTTP_2 => Box::pin(server.http2.send(head, upload)).await,
            _ => server.send_http1(head, upload).await,
        }
    }
}

impl Server {
    /// An upstream may close an idle connection just as it is reused, so an idempotent request without a
    /// body is then sent once more, on a new connection.
    async fn send_http1(&self, head: Parts, upload: Upload) -> Result<Response<Body>, BoxError> {
        let copy = (head.method.is_idempotent() && upload.is_end_stream()).then(|| head.clone());
        let answered = match (
            self.http1.request(Request::from_parts(head, upload)).await,
            copy,
        ) {
            (Err(error), Some(head)) if error.connect_info().is_some_and(was_stale) => {
                let (empty, _) = Upload::new(Body::empty(), None);
                self.fresh.request(Request::from_parts(head, empty)).await
            }
            (answered, _) => answered,
        };
        Ok(answered?.map(Body::new))
    }
}

/// Connects to the first of these addresses that answers.
fn connector(
    roots: &RootCertStore,
    protocol: UpstreamProtocol,
    addresses: Vec<SocketAddr>,
) -> Result<Connector, BoxError> {
    let resolve = move |_| std::future::ready(Ok::<_, Infallible>(addresses.clone().into_iter()));
    let (tls, tcp) = (
        http_client::tls(roots.clone())?,
        http_client::tcp_to(tower::service_fn(resolve)),
    );
    let connector = match protocol {
        UpstreamProtocol::Http1 => tls.enable_http1().wrap_connector(tcp),
        UpstreamProtocol::Http2 => tls.enable_http2().wrap_connector(tcp),
    };
    let wrap = |stream| TokioIo::new(UpstreamStream::new(TokioIo::new(stream)));
    Ok(Connector::new(connector.map_response(wrap)))
}

fn roots(config: &ProxyConfig) -> Result<RootCertStore, SettingError> {
    let setting = "proxy.upstream_ca";
    let problem = match (&config.upstream_ca, config.upstream.is_https()) {
        (None, false) => return Ok(RootCertStore::empty()),
        (Some(_), false) => "is set, but `proxy.upstream` is not an https URL",
        (Some(path), true) => return http_client::read_roots(setting, path),
        (None, true) => {
            let roots = http_client::system_roots();
            if !roots.is_empty() {
                return Ok(roots);
            }
            "is needed because this system has no CA certificates; or install the package ca-certificates"
        }
    };
    Err(SettingError::new(setting, problem))
}
