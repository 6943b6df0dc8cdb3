//! Builds the HTTP clients for the upstream and for identity providers.

use crate::guard::SettingError;
use hyper_rustls::HttpsConnectorBuilder;
use hyper_rustls::builderstates::WantsProtocols1;
use hyper_util::client::legacy::Builder;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::GaiResolver;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// How long an idle connection is kept. Node.js and uvicorn close theirs after 5 s, and a request
/// sent at that moment would fail.
pub(crate) const POOL_IDLE_TIMEOUT: Duration = Duration::from_secs(4);
/// How long connecting may take.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a connection may be quiet before TCP probes whether the server is still there.
const KEEPALIVE: Duration = Duration::from_secs(60);

/// Opens TCP connections for `http` and `https` URLs.
pub(crate) fn tcp() -> HttpConnector {
    tcp_to(GaiResolver::new())
}

/// The same, to the addresses that `resolver` names.
pub(crate) fn tcp_to<R>(resolver: R) -> HttpConnector<R> {
    let mut tcp = HttpConnector::new_with_resolver(resolver);
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_keepalive(Some(KEEPALIVE));
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    tcp
}

/// Starts to build a connector that trusts `roots` for `https` URLs.
pub(crate) fn tls(
    roots: RootCertStore,
) -> Result<HttpsConnectorBuilder<WantsProtocols1>, rustls::Error> {
    let tls =
        ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
    Ok(HttpsConnectorBuilder::new()
        .with_tls_config(tls)
        .https_or_http())
}

/// Starts to build a client that keeps at most `pooled` idle connections to a host.
pub(crate) fn builder(pooled: usize) -> Builder {
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(POOL_IDLE_TIMEOUT)
        .pool_max_idle_per_host(pooled);
    builder
}

/// The CAs in the PEM file that `setting` names.
pub(crate) fn read_roots(
    setting: &'static str,
    path: &Path,
) -> Result<RootCertStore, SettingError> {
    let wrong = |problem: String| SettingError::new(setting, problem);
    let (mut roots, file) = (RootCertStore::empty(), path.display());
    let certificates = CertificateDer::pem_file_iter(path)
        .and_then(Iterator::collect::<Result<Vec<_>, _>>)
        .map_err(|error| wrong(format!("is {file}, which cannot be read: {error}")))?;
    if roots.add_parsable_certificates(certificates).0 == 0 {
        return Err(wrong(format!("is {file}, which holds no PEM certificate")));
    }
    Ok(roots)
}

/// The CAs of the operating system. There may be none.
pub(crate) fn system_roots() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
}
