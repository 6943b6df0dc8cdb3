//! The HTTP client for sinks and webhooks.
//!
//! It resolves a name itself, and connects to exactly the address that it has checked, so a name
//! cannot change its meaning in between. It follows no redirects and uses no proxy.

use super::address::DeliverySection;
use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{Request, StatusCode, Uri, header};
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::OnceCell;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

/// The longest URL, in bytes.
const URL_BYTES_MAX: usize = 2000;
/// How long a TCP connection to one address may take.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long resolving, connecting and the TLS handshake may take together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a receiver has to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
/// Reading an answer's body stops after this many bytes.
const ANSWER_BYTES_MAX: usize = 16 * 1024;
const USER_AGENT: &str = concat!("tollgate/", env!("CARGO_PKG_VERSION"));

/// A valid URL of a sink or webhook.
#[derive(Debug)]
pub(crate) struct ReceiverUrl {
    uses_tls: bool,
    /// The name or address, without brackets.
    host: String,
    port: u16,
    authority: String,
    path: String,
}

impl ReceiverUrl {
    /// The error says what was expected. It does not repeat the URL, which may hold a password.
    pub(crate) fn parse(url: &str) -> Result<Self, String> {
        let expected = || "expected a URL such as https://billing.example.com/usage".to_owned();
        if url.len() > URL_BYTES_MAX {
            return Err(format!("expected at most {URL_BYTES_MAX} bytes"));
        }
        let uri: Uri = url.parse().map_err(|_| expected())?;
        let (uses_tls, default_port) = match uri.scheme_str() {
            Some("https") => (true, 443),
            Some("http") => (false, 80),
            _ => return Err(expected()),
        };
        let authority = uri.authority().ok_or_else(expected)?;
        if authority.as_str().contains('@') {
            return Err("expected a URL without a user name or password".to_owned());
        }
        let port = match authority.port_u16() {
            Some(port @ 1..) => port,
            None if authority.as_str() == authority.host() => default_port,
            _ => return Err("expected a port from 1 to 65535".to_owned()),
        };
        let host = authority.host().trim_matches(['[', ']']);
        ServerName::try_from(host).map_err(|_| expected())?;
        let query = uri.query().map(|query| format!("?{query}"));
        Ok(Self {
            uses_tls,
            host: host.to_owned(),
            port,
            authority: authority.to_string(),
            path: format!("{}{}", uri.path(), query.unwrap_or_default()),
        })
    }
}

/// A request to post.
pub(super) struct DeliveryRequest {
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: String,
}

/// What a receiver answered.
pub(super) struct ReceiverResponse {
    pub(super) status: StatusCode,
    pub(super) retry_after: Option<Duration>,
    /// The start of the body.
    pub(super) body: String,
}

/// Why there is no answer.
pub(super) enum SendError {
    /// The receiver has certainly not seen the request.
    NotSent(String),
    /// The receiver may have accepted the request.
    NoAnswer(String),
}

/// Opens connections under the rules of the node's configuration.
pub(super) struct Connector {
    config: DeliverySection,
    /// The CAs are loaded when they are first needed, which most nodes never do.
    tls: OnceCell<TlsConnector>,
}

impl Connector {
    pub(super) fn new(config: DeliverySection) -> Self {
        let tls = OnceCell::new();
        Self { config, tls }
    }

    async fn connect(&self, endpoint: &ReceiverUrl) -> Result<ReceiverConnection, String> {
        let socket = self.open_socket(endpoint).await?;
        if !endpoint.uses_tls {
            return ReceiverConnection::over(socket).await;
        }
        let loading = || load_tls(self.config.ca_file.clone());
        let tls = self.tls.get_or_try_init(loading).await?;
        let name = ServerName::try_from(endpoint.host.clone()).map_err(|it| it.to_string())?;
        match tls.connect(name, socket).await {
            Ok(stream) => ReceiverConnection::over(stream).await,
            Err(error) => Err(format!("the TLS handshake failed: {error}")),
        }
    }

    async fn open_socket(&self, endpoint: &ReceiverUrl) -> Result<TcpStream, String> {
        let host = endpoint.host.as_str();
        let addresses = tokio::net::lookup_host((host, endpoint.port)).await;
        let (mut refused, mut failed) = (None, None);
        for address in addresses.map_err(|error| format!("cannot resolve {host}: {error}"))? {
            if let Some(why) = self.config.refusal(address.ip(), endpoint.uses_tls) {
                refused.get_or_insert(why);
                continue;
            }
            let error = match timeout(ADDRESS_TIMEOUT, TcpStream::connect(address)).await {
                Ok(Ok(socket)) => {
                    // Without this option the connection is only slower.
                    drop(socket.set_nodelay(true));
                    return Ok(socket);
                }
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("no answer within {ADDRESS_TIMEOUT:?}"),
            };
            failed = Some(format!("cannot connect to {address}: {error}"));
        }
        Err(failed
            .or(refused)
            .unwrap_or_else(|| format!("{host} has no address")))
    }
}

async fn load_tls(ca_file: Option<PathBuf>) -> Result<TlsConnector, String> {
    let loading = tokio::task::spawn_blocking(move || roots(ca_file.as_deref()));
    let roots = loading.await.map_err(|error| error.to_string())??;
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(TlsConnector::from(Arc::new(config)))
}

fn roots(ca_file: Option<&Path>) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    if let Some(file) = ca_file {
        let certificates = CertificateDer::pem_file_iter(file)
            .and_then(Iterator::collect::<Result<Vec<_>, _>>)
            .map_err(|error| format!("cannot read `delivery.ca_file`: {error}"))?;
        if roots.add_parsable_certificates(certificates).0 == 0 {
            return Err("`delivery.ca_file` holds no PEM certificate".to_owned());
        }
    }
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if roots.is_empty() {
        return Err(
            "no CA is trusted: install the system's certificates, or set `delivery.ca_file`"
                .to_owned(),
        );
    }
    Ok(roots)
}

struct ReceiverConnection {
    sender: SendRequest<Full<Bytes>>,
    /// The task that drives the connection. It ends when this is dropped.
    _driver: JoinSet<hyper::Result<()>>,
}

impl ReceiverConnection {
    async fn over(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> Result<Self, String> {
        let handshake = http1::handshake(TokioIo::new(stream)).await;
        let (sender, connection) = handshake.map_err(|error| error.to_string())?;
        let mut driver = JoinSet::new();
        driver.spawn(connection);
        Ok(Self {
            sender,
            _driver: driver,
        })
    }

    async fn exchange(&mut self, request: Request<Full<Bytes>>) -> hyper::Result<ReceiverResponse> {
        let (head, mut body) = self.sender.send_request(request).await?.into_parts();
        let mut bytes = Vec::new();
        while bytes.len() < ANSWER_BYTES_MAX
            && let Some(frame) = body.frame().await
        {
            bytes.extend_from_slice(&frame?.into_data().unwrap_or_default());
        }
        let retry_after = head.headers.get(header::RETRY_AFTER);
        let seconds = retry_after.and_then(|value| value.to_str().ok()?.parse().ok());
        Ok(ReceiverResponse {
            status: head.status,
            retry_after: seconds.map(Duration::from_secs),
            body: String::from_utf8_lossy(&bytes).into_owned(),
        })
    }
}

/// Posts to one endpoint, over one connection for as long as that stays open.
pub(super) struct DeliveryClient<'a> {
    connector: &'a Connector,
    endpoint: ReceiverUrl,
    connection: Option<ReceiverConnection>,
}

impl<'a> DeliveryClient<'a> {
    pub(super) fn new(connector: &'a Connector, endpoint: ReceiverUrl) -> Self {
        Self {
            connector,
            endpoint,
            connection: None,
        }
    }

    pub(super) async fn post(
        &mut self,
        message: DeliveryRequest,
    ) -> Result<ReceiverResponse, SendError> {
        let mut request = Request::post(&self.endpoint.path)
            .header(header::HOST, &self.endpoint.authority)
            .header(header::USER_AGENT, USER_AGENT);
        for (name, value) in message.headers {
            request = request.header(name, value);
        }
        let request = request
            .body(Full::from(message.body))
            .map_err(|error| SendError::NotSent(error.to_string()))?;
        let mut connection = match timeout(CONNECT_TIMEOUT, self.ready_connection()).await {
            Ok(connection) => connection.map_err(SendError::NotSent)?,
            Err(_) => {
                let why = format!("no connection within {CONNECT_TIMEOUT:?}");
                return Err(SendError::NotSent(why));
            }
        };
        let why = match timeout(ANSWER_TIMEOUT, connection.exchange(request)).await {
            Ok(Ok(answer)) => {
                self.connection = Some(connection);
                return Ok(answer);
            }
            Ok(Err(error)) => format!("the connection was lost: {error}"),
            Err(_) => format!("no answer within {ANSWER_TIMEOUT:?}"),
        };
        Err(SendError::NoAnswer(why))
    }

    async fn ready_connection(&mut self) -> Result<ReceiverConnection, String> {
        if let Some(mut kept) = self.connection.take()
            && kept.sender.ready().await.is_ok()
        {
            return Ok(kept);
        }
        self.connector.connect(&self.endpoint).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_a_host_and_no_password() {
        let parts = |url| ReceiverUrl::parse(url).map(|it| (it.host, it.port, it.path));
        let expected = |host: &str, port, path: &str| Ok((host.into(), port, path.into()));
        assert_eq!(parts("https://a.example"), expected("a.example", 443, "/"));
        assert_eq!(
            parts("http://[::1]:81/u?v=1"),
            expected("::1", 81, "/u?v=1")
        );
        let bad = "a.example ftp://a.example https:// https://a.example:0 https://a.example:65536 \
            https://ann:hunter2@a.example /usage";
        for url in bad.split(' ') {
            assert!(!parts(url).unwrap_err().contains("hunter2"), "{url}");
        }
    }
}
