//! The HTTP client that talks to the upstream, and the CAs that it trusts.

use super::upload::Upload;
use crate::config::ProxyConfig;
use crate::guard::SettingError;
use crate::http_client;
use rustls::RootCertStore;

pub(super) type UpstreamClient = http_client::ProviderClient<Upload>;

/// Builds an HTTP/1.1 client that keeps at most `pooled` idle connections.
pub(super) fn build(config: &ProxyConfig, pooled: usize) -> Result<UpstreamClient, SettingError> {
    http_client::build(roots(config)?, pooled).map_err(|error| {
        let problem = format!("cannot be used with TLS: {error}");
        SettingError::new("proxy.upstream", problem)
    })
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
