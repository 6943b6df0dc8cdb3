//! The `[http]`, `[grpc]` and `[proxy]` sections of an edge's configuration file.

use crate::auth::oauth::OAuthConfig;
use crate::auth::signature::SignaturePolicy;
use crate::features::Features;
use crate::guard::{
    AbuseGuard, CorsConfig, DecisionLogConfig, HeaderRules, MANY_NETWORKS_DEFAULT,
    PenaltyBoxConfig, SettingError, SharedCaches, TestKeys,
};
use crate::proxy::UpstreamUrl;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tollgate_core::base::duration;
use tollgate_http::ListenerLimits;

/// The longest value of any timeout or delay in these sections.
const DURATION_MAX: Duration = Duration::from_secs(24 * 3600);

/// The default of `hang_up_wait`.
pub(crate) const HANG_UP_WAIT: Duration = Duration::from_secs(5);

/// The listeners of a [`Gateway`](crate::Gateway).
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct GatewayConfig {
    /// The HTTP API, and the settings that all listeners share.
    pub http: HttpSettings,
    /// Envoy's `ext_authz` service. It is off if this is `None`.
    pub grpc: Option<GrpcConfig>,
    /// The reverse proxy. It is off if this is `None`.
    pub proxy: Option<ProxyConfig>,
    /// How OAuth access tokens are verified.
    #[serde(default)]
    pub oauth: OAuthConfig,
    /// The log of decisions. It is off if this is `None`.
    pub decision_log: Option<DecisionLogConfig>,
}

/// The `[http]` section: the HTTP API, and how all adapters read requests and shut down.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct HttpSettings {
    /// The address of the HTTP API. It trusts whoever connects, so keep it off public networks.
    pub listen: SocketAddr,
    /// The headers that may carry the credential. See [`HeaderRules::credential_headers`].
    pub credential_headers: Option<Vec<String>>,
    /// Further places of the credential. See [`HeaderRules::credential_sources`].
    #[serde(default)]
    pub credential_sources: Vec<String>,
    /// Whether the API gets the key or token too.
    #[serde(default)]
    pub forward_credential: bool,
    /// The URL of the API's OAuth metadata. See [`HeaderRules::resource_metadata`].
    pub resource_metadata: Option<String>,
    /// The web pages that may call the API.
    #[serde(default)]
    pub cors: CorsConfig,
    /// The header that holds the end user. See [`HeaderRules::user_header`].
    pub user_header: Option<String>,
    /// The header that holds each attribute. See [`HeaderRules::attribute_header`].
    #[serde(default)]
    pub attribute_headers: BTreeMap<String, String>,
    /// The addresses and networks of your own proxies. See [`HeaderRules::trusted_proxies`].
    pub trusted_proxies: Option<Vec<String>>,
    /// The header in which a CDN names the client's address. See [`HeaderRules::client_ip_header`].
    pub client_ip_header: Option<String>,
    /// The headers without which a request is refused. See [`HeaderRules::required_headers`].
    #[serde(default)]
    pub required_headers: Vec<String>,
    /// Whether a shared cache may keep the answer to a request with a credential.
    #[serde(default)]
    pub shared_caches: SharedCaches,
    /// Whether to send `X-RateLimit-Limit`, `-Remaining` and `-Reset` as well.
    #[serde(default)]
    pub legacy_headers: bool,
    /// Whether keys of the `test` environment are accepted.
    #[serde(default)]
    pub test_keys: TestKeys,
    /// Whether a check may name a `license` in place of a `credential`. Whoever can reach `listen` can
    /// then use any license, so this is off by default.
    #[serde(default)]
    pub allow_license_checks: bool,
    /// Whether the plain rate limiter is served at `/v1/limit`. Whoever can reach `listen` can then use up
    /// and reset any identifier's limit, so this is off by default.
    #[serde(default)]
    pub allow_limits: bool,
    /// How old a request's signature may be. See [`HeaderRules::signature_max_age`].
    #[serde(
        default = "signature_max_age",
        deserialize_with = "duration::deserialize"
    )]
    pub signature_max_age: Duration,
    /// The origins that requests may be signed for. See [`HeaderRules::signature_origins`].
    #[serde(default)]
    pub signature_origins: Vec<String>,
    /// How long a connection may stay idle. The default of 3 minutes is longer than the time that
    /// nginx, Caddy and Traefik keep theirs, so the edge never closes one just as they reuse it.
    #[serde(default = "seconds::<180>", deserialize_with = "duration::deserialize")]
    pub idle_timeout: Duration,
    /// How long to keep serving after a shutdown begins, while the health checks already fail. This
    /// gives a load balancer time to notice. The default is 0.
    #[serde(default, deserialize_with = "duration::deserialize")]
    pub drain_delay: Duration,
    /// How long running requests may take to finish after the listeners close. The default is 15 s.
    #[serde(default = "seconds::<15>", deserialize_with = "duration::deserialize")]
    pub drain_timeout: Duration,
    /// A key that is used from this many networks within an hour raises an event. The default is 20,
    /// and 0 turns the event off.
    #[serde(default = "many_networks_default")]
    pub many_networks_threshold: u32,
    /// The penalty box for callers that ignore refusals. It is off if this is `None`.
    pub penalty_box: Option<PenaltyBoxConfig>,
}

/// The `[grpc]` section.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct GrpcConfig {
    /// The address that Envoy connects to. Keep it off public networks.
    pub listen: SocketAddr,
}

/// The `[proxy]` section.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ProxyConfig {
    /// The address that the API's clients connect to.
    pub listen: SocketAddr,
    /// The API that allowed requests are forwarded to.
    pub upstream: UpstreamUrl,
    /// A PEM file with the CAs to trust for an HTTPS upstream, in place of the system's.
    pub upstream_ca: Option<PathBuf>,
    /// How long the upstream may take to start its response, counted from the last byte of the
    /// request. It also bounds a pause in an upload. The default is 60 s.
    #[serde(default = "seconds::<60>", deserialize_with = "duration::deserialize")]
    pub upstream_timeout: Duration,
    /// How long a client may stay idle, or take to send a request's headers. The default is 75 s.
    #[serde(default = "seconds::<75>", deserialize_with = "duration::deserialize")]
    pub idle_timeout: Duration,
    /// Whether to pass the client's `Host` header on. By default the upstream's own name is sent.
    #[serde(default)]
    pub preserve_host: bool,
    /// How long the upstream's response is still read after the client has gone, on a route whose
    /// measured header or trailer has not arrived yet. The default is 5 s, and zero turns this off.
    #[serde(default = "hang_up_wait", deserialize_with = "duration::deserialize")]
    pub hang_up_wait: Duration,
    /// The version of HTTP to speak to the upstream.
    #[serde(default)]
    pub upstream_protocol: UpstreamProtocol,
    /// The listener's certificate. Clients connect without TLS if this is `None`.
    pub tls: Option<ProxyTlsConfig>,
    /// The upstream's own secret, such as the key of a hosted provider.
    pub upstream_secret: Option<UpstreamSecretConfig>,
}

/// A header that the proxy adds to every request, with a secret from a file.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct UpstreamSecretConfig {
    /// The name of the header. In `Authorization`, a secret without a scheme gets `Bearer`.
    pub header: String,
    /// The file with the secret. It is read when the proxy starts.
    pub file: PathBuf,
}

impl UpstreamSecretConfig {
    /// Creates the setting.
    #[must_use]
    pub fn new(header: String, file: PathBuf) -> Self {
        Self { header, file }
    }
}

/// The version of HTTP that the proxy speaks to the upstream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum UpstreamProtocol {
    /// HTTP/1.1.
    #[default]
    Http1,
    /// HTTP/2, which gRPC needs. WebSockets still use HTTP/1.1.
    Http2,
}

/// The `[proxy.tls]` section. Both files are read again every minute.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ProxyTlsConfig {
    /// A PEM file with the certificate, followed by any intermediate ones.
    pub certificate: PathBuf,
    /// A PEM file with its private key.
    pub key: PathBuf,
}

impl ProxyTlsConfig {
    /// The settings for these two PEM files.
    #[must_use]
    pub fn new(certificate: PathBuf, key: PathBuf) -> Self {
        Self { certificate, key }
    }
}

fn hang_up_wait() -> Duration {
    HANG_UP_WAIT
}

/// Checks that a timeout or delay is at least `least`, and not longer than a day.
pub(crate) fn check_duration(
    setting: &'static str,
    found: Duration,
    least: Duration,
) -> Result<(), SettingError> {
    if (least..=DURATION_MAX).contains(&found) {
        return Ok(());
    }
    let problem = format!("is {found:?}, but must be between {least:?} and 24h");
    Err(SettingError::new(setting, problem))
}

fn seconds<const N: u64>() -> Duration {
    Duration::from_secs(N)
}

fn many_networks_default() -> u32 {
    MANY_NETWORKS_DEFAULT
}

fn signature_max_age() -> Duration {
    SignaturePolicy::DEFAULT_MAX_AGE
}

impl GatewayConfig {
    /// A configuration with only the HTTP API.
    #[must_use]
    pub fn new(http: HttpSettings) -> Self {
        Self {
            http,
            grpc: None,
            proxy: None,
            oauth: OAuthConfig::default(),
            decision_log: None,
        }
    }

    /// Checks every setting.
    ///
    /// # Errors
    /// Returns a [`SettingError`] that names the first setting that is wrong.
    pub fn validate(&self) -> Result<(), SettingError> {
        Features::BUILT.check(self)?;
        self.http.header_rules()?;
        self.http.abuse_guard()?;
        self.oauth.validate()?;
        self.decision_log
            .iter()
            .try_for_each(DecisionLogConfig::validate)?;
        let (http, shortest) = (&self.http, Duration::from_millis(100));
        let mut durations = vec![
            ("http.idle_timeout", http.idle_timeout, shortest),
            ("http.drain_delay", http.drain_delay, Duration::ZERO),
            ("http.drain_timeout", http.drain_timeout, Duration::ZERO),
        ];
        if let Some(proxy) = &self.proxy {
            if proxy.preserve_host && proxy.upstream_protocol == UpstreamProtocol::Http2 {
                let problem =
                    "cannot be used with HTTP/2 to the upstream: let the API read X-Forwarded-Host";
                return Err(SettingError::new("proxy.preserve_host", problem));
            }
            durations.push(("proxy.upstream_timeout", proxy.upstream_timeout, shortest));
            durations.push(("proxy.idle_timeout", proxy.idle_timeout, shortest));
            durations.push(("proxy.hang_up_wait", proxy.hang_up_wait, Duration::ZERO));
        }
        for (setting, found, least) in durations {
            check_duration(setting, found, least)?;
        }
        Ok(())
    }
}

impl HttpSettings {
    /// The default settings, listening on `listen`.
    #[must_use]
    pub fn new(listen: SocketAddr) -> Self {
        Self {
            listen,
            credential_headers: None,
            credential_sources: Vec::new(),
            forward_credential: false,
            resource_metadata: None,
            cors: CorsConfig::default(),
            user_header: None,
            attribute_headers: BTreeMap::new(),
            trusted_proxies: None,
            client_ip_header: None,
            required_headers: Vec::new(),
            shared_caches: SharedCaches::default(),
            legacy_headers: false,
            test_keys: TestKeys::default(),
            allow_license_checks: false,
            allow_limits: false,
            signature_max_age: signature_max_age(),
            signature_origins: Vec::new(),
            idle_timeout: seconds::<180>(),
            drain_delay: Duration::ZERO,
            drain_timeout: seconds::<15>(),
            many_networks_threshold: MANY_NETWORKS_DEFAULT,
            penalty_box: None,
        }
    }

    pub(crate) fn abuse_guard(&self) -> Result<AbuseGuard, SettingError> {
        let mut guard = AbuseGuard::default();
        guard.set_many_networks_threshold(self.many_networks_threshold)?;
        if let Some(config) = &self.penalty_box {
            guard.set_penalty_box(config)?;
        }
        Ok(guard)
    }

    pub(crate) fn limits(&self, connections: usize) -> ListenerLimits {
        ListenerLimits {
            connections,
            idle_timeout: self.idle_timeout,
            drain_timeout: self.drain_timeout,
            stays_open: false,
        }
    }

    pub(crate) fn header_rules(&self) -> Result<HeaderRules, SettingError> {
        let mut rules = HeaderRules::default()
            .legacy_headers(self.legacy_headers)
            .test_keys(self.test_keys)
            .shared_caches(self.shared_caches)
            .required_headers(&self.required_headers)?
            .forward_credential(self.forward_credential)
            .credential_sources(&self.credential_sources)?
            .cors_origins(&self.cors.origins)?;
        if let Some(url) = &self.resource_metadata {
            rules = rules.resource_metadata(url)?;
        }
        if let Some(names) = &self.credential_headers {
            rules = rules.credential_headers(names)?;
        }
        if let Some(name) = &self.user_header {
            rules = rules.user_header(name)?;
        }
        for (attribute, name) in &self.attribute_headers {
            rules = rules.attribute_header(attribute, name)?;
        }
        if let Some(name) = &self.client_ip_header {
            rules = rules.client_ip_header(name)?;
        }
        if let Some(networks) = &self.trusted_proxies {
            rules = rules.trusted_proxies(networks)?;
        }
        rules
            .signature_max_age(self.signature_max_age)?
            .signature_origins(&self.signature_origins)
    }
}

impl GrpcConfig {
    /// The default settings, listening on `listen`.
    #[must_use]
    pub fn new(listen: SocketAddr) -> Self {
        Self { listen }
    }
}

impl ProxyConfig {
    /// The default settings, listening on `listen` and forwarding to `upstream`.
    #[must_use]
    pub fn new(listen: SocketAddr, upstream: UpstreamUrl) -> Self {
        Self {
            listen,
            upstream,
            upstream_ca: None,
            upstream_timeout: seconds::<60>(),
            idle_timeout: seconds::<75>(),
            preserve_host: false,
            hang_up_wait: HANG_UP_WAIT,
            upstream_protocol: UpstreamProtocol::default(),
            tls: None,
            upstream_secret: None,
        }
    }

    /// Makes the relative paths in these settings start at `directory`.
    pub fn resolve_paths(&mut self, directory: &Path) {
        let tls = self
            .tls
            .iter_mut()
            .flat_map(|tls| [&mut tls.certificate, &mut tls.key]);
        for path in tls
            .chain(&mut self.upstream_ca)
            .chain(self.upstream_secret.as_mut().map(|it| &mut it.file))
        {
            *path = directory.join(&*path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn parse(config: Value) -> Result<GatewayConfig, String> {
        let config: GatewayConfig = serde_json::from_value(config).map_err(|e| e.to_string())?;
        config.validate().map_err(|e| e.to_string())?;
        Ok(config)
    }

    #[test]
    fn a_file_and_the_constructors_have_the_same_defaults() {
        let (listen, upstream) = ("127.0.0.1:1", "http://127.0.0.1:2");
        let file =
            json!({"http": {"listen": listen}, "proxy": {"listen": listen, "upstream": upstream}});
        let listen = listen.parse().unwrap();
        let mut built = GatewayConfig::new(HttpSettings::new(listen));
        built.proxy = Some(ProxyConfig::new(listen, upstream.parse().unwrap()));
        assert_eq!(parse(file), Ok(built));
    }

    #[test]
    fn a_wrong_setting_is_named() {
        for (setting, value, expected) in [
            (
                "idle_timeout",
                json!("0"),
                "`http.idle_timeout` is 0ns, but must be between 100ms and 24h",
            ),
            (
                "idle_timeout",
                json!(60),
                "expected a duration with its unit",
            ),
            (
                "many_networks_threshold",
                json!(1),
                "`http.many_networks_threshold` is 1, but must be between 2 and 1000",
            ),
            (
                "penalty_box",
                json!({"refusals": 0}),
                "`http.penalty_box.refusals` is 0",
            ),
            (
                "penalty_box",
                json!({"duration": "2d"}),
                "`http.penalty_box.duration` is 172800s",
            ),
            (
                "credential_sources",
                json!(["query:"]),
                "must be query:NAME",
            ),
            ("cors", json!({"origins": ["app.example"]}), "only origins"),
            (
                "cors",
                json!({"origins": ["https://*.example"]}),
                "only origins",
            ),
            ("resource_metadata", json!("/metadata"), "must be a URL"),
            ("test_keys", json!("deny"), "expected `allow` or `refuse`"),
            ("drain_delay", json!("2d"), "`http.drain_delay` is 172800s"),
            (
                "credential_headers",
                json!([]),
                "`http.credential_headers` is empty",
            ),
            (
                "credential_headers",
                json!(["x key"]),
                "`x key`, which is not a header name",
            ),
            (
                "credential_headers",
                json!(["X-Tollgate-Key"]),
                "Tollgate sets",
            ),
            (
                "user_header",
                json!("X-API-Key"),
                "`http.user_header` contains `x-api-key`, which carries",
            ),
            (
                "attribute_headers",
                json!({"a team": "X-Team"}),
                "`http.attribute_headers` has the key `a team`",
            ),
            (
                "attribute_headers",
                json!({"team": "X Team"}),
                "`X Team`, which is not a header name",
            ),
            (
                "trusted_proxies",
                json!(["lb.internal"]),
                "`lb.internal`, which is not an IP address",
            ),
            (
                "signature_max_age",
                json!("2h"),
                "`http.signature_max_age` is 7200s, but must be between 5s and 1h",
            ),
            (
                "signature_origins",
                json!(["https://api.example/v1"]),
                "`http.signature_origins` must contain only origins",
            ),
        ] {
            let error =
                parse(json!({"http": {"listen": "127.0.0.1:1", setting: value}})).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
