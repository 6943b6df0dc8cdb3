//! What all adapters share: reading a request's headers, and turning a decision into HTTP.
//!
//! An adapter reads a request with [`HeaderRules::describe`], asks the edge, and passes the decision to
//! [`HeaderRules::reply`]. It then only has to deliver that [`AdapterReply`] in the way its gateway expects.
//! An adapter that sees the response ends the request with [`RunningRequest::finish`].

mod abuse;
pub(crate) mod caching;
mod client_address;
pub(crate) mod cors;
mod credential;
mod credential_source;
mod decision_log;
pub(crate) mod header_names;
pub(crate) mod identity;
pub(crate) mod llm;
mod measure;
mod rate_limit;
mod redirect;
mod reply;
mod request;
mod signature_settings;

pub use abuse::PenaltyBoxConfig;
pub(crate) use abuse::{AbuseGuard, MANY_NETWORKS_DEFAULT};
pub use caching::SharedCaches;
pub(crate) use client_address::{CLAIMED_PROTO, parse as parse_address};
pub use cors::CorsConfig;
pub(crate) use credential::CredentialRemoval;
pub use decision_log::DecisionLogConfig;
pub(crate) use decision_log::{DecisionLog, TRACEPARENT};
pub(crate) use measure::{Measured, RunningRequest};
pub(crate) use redirect::QueryCredential;
pub(crate) use reply::{AdapterReply, SHOULD_RETRY, ambiguity, ended};
pub(crate) use request::{DescribedRequest, encode_invalid_utf8};

use crate::auth::signature;
use credential_source::CredentialSource;
use http::{HeaderName, Uri, header};
use ipnet::IpNet;
use serde::Deserialize;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use tollgate_core::model::account::Name;

pub(crate) const DEFAULT_CREDENTIAL_HEADERS: [HeaderName; 2] =
    [header::AUTHORIZATION, HeaderName::from_static("x-api-key")];

/// Which headers carry the credential, the user and attributes, which proxies are trusted, and which
/// headers responses get.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeaderRules {
    credential_headers: Vec<HeaderName>,
    credential_sources: Vec<CredentialSource>,
    forwards_credential: bool,
    cors_origins: Vec<String>,
    resource_metadata: Option<Uri>,
    user_header: Option<HeaderName>,
    attribute_headers: Vec<(Name, HeaderName)>,
    trusted_proxies: Vec<IpNet>,
    client_ip_header: Option<HeaderName>,
    required_headers: Vec<HeaderName>,
    shared_caches: SharedCaches,
    legacy_headers: bool,
    test_keys: TestKeys,
    pub(crate) signatures: signature::SignaturePolicy,
}

/// What an adapter does with keys of the `test` environment, whose usage is never billed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum TestKeys {
    /// They reach the API, which tells them from live keys by `X-Tollgate-Environment`.
    #[default]
    Allow,
    /// They are refused as `credential_invalid`.
    Refuse,
}

/// A setting with a value that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{setting}` {problem}")]
pub struct SettingError {
    setting: &'static str,
    problem: String,
}

impl SettingError {
    pub(crate) fn new(setting: &'static str, problem: impl Into<String>) -> Self {
        let problem = problem.into();
        Self { setting, problem }
    }
}

impl Default for HeaderRules {
    /// Reads `Authorization: Bearer` and `X-API-Key`, and trusts proxies on loopback.
    fn default() -> Self {
        let loopback = IpNet::new_assert(Ipv4Addr::LOCALHOST.into(), 8);
        Self {
            credential_headers: DEFAULT_CREDENTIAL_HEADERS.into(),
            credential_sources: Vec::new(),
            forwards_credential: false,
            cors_origins: Vec::new(),
            resource_metadata: None,
            user_header: None,
            attribute_headers: Vec::new(),
            trusted_proxies: vec![loopback, IpAddr::from(Ipv6Addr::LOCALHOST).into()],
            client_ip_header: None,
            required_headers: Vec::new(),
            shared_caches: SharedCaches::default(),
            legacy_headers: false,
            test_keys: TestKeys::default(),
            signatures: signature::SignaturePolicy::default(),
        }
    }
}

impl HeaderRules {
    /// Replaces the list of headers that may carry the credential.
    ///
    /// `Authorization` counts only with the `Bearer` scheme. Any other header holds the key itself.
    ///
    /// # Errors
    /// Returns [`SettingError`] if the list is empty or holds a name that cannot be used.
    pub fn credential_headers(mut self, names: &[impl AsRef<str>]) -> Result<Self, SettingError> {
        let setting = "http.credential_headers";
        if names.is_empty() {
            let problem = "is empty: name at least one header, such as X-API-Key";
            return Err(SettingError::new(setting, problem));
        }
        let names = names.iter().map(|name| header_name(setting, name.as_ref()));
        self.credential_headers = names.collect::<Result<_, _>>()?;
        Ok(self)
    }

    /// Names further places of the credential: `query:NAME`, `cookie:NAME`, `scheme:NAME`, `basic`,
    /// `authorization` for that header without a scheme, and `websocket-protocol`.
    ///
    /// # Errors
    /// Returns [`SettingError`] if an entry is none of these.
    pub fn credential_sources(mut self, sources: &[impl AsRef<str>]) -> Result<Self, SettingError> {
        let sources = sources.iter().map(|source| source.as_ref().trim().parse());
        self.credential_sources = sources.collect::<Result<_, _>>()?;
        Ok(self)
    }

    /// Sets whether the API gets the key or token too. By default it is removed.
    #[must_use]
    pub fn forward_credential(mut self, enabled: bool) -> Self {
        self.forwards_credential = enabled;
        self
    }

    /// Names the API's metadata of RFC 9728 in `WWW-Authenticate`, so that clients find out where to
    /// get a token.
    ///
    /// # Errors
    /// Returns [`SettingError`] if this is not an http or https URL.
    pub fn resource_metadata(mut self, url: &str) -> Result<Self, SettingError> {
        let is_usable = |parsed: &Uri| {
            matches!(parsed.scheme_str(), Some("http" | "https")) && !url.contains(['"', '\\'])
        };
        let parsed = url.parse().ok().filter(is_usable).ok_or_else(|| {
            let problem = "must be a URL, such as https://api.example.com/.well-known/oauth-protected-resource";
            SettingError::new("http.resource_metadata", problem)
        })?;
        self.resource_metadata = Some(parsed);
        Ok(self)
    }

    /// Names the header that holds the end user, for seats and for limits with `per = "user"`.
    ///
    /// Whoever can set this header chooses the user. If that must not be the client, have your own
    /// authentication overwrite it.
    ///
    /// # Errors
    /// Returns [`SettingError`] if the name cannot be used.
    pub fn user_header(mut self, name: &str) -> Result<Self, SettingError> {
        self.user_header = Some(self.value_header("http.user_header", name)?);
        Ok(self)
    }

    /// Names the header that holds an attribute, for limits with `per = "attribute:NAME"`.
    ///
    /// Whoever can set this header chooses the counter, as with [`HeaderRules::user_header`].
    ///
    /// # Errors
    /// Returns [`SettingError`] if either name cannot be used.
    pub fn attribute_header(mut self, attribute: &str, name: &str) -> Result<Self, SettingError> {
        let setting = "http.attribute_headers";
        let attribute = Name::new(attribute).map_err(|error| {
            let problem = format!("has the key `{attribute}`, which is no attribute: {error}");
            SettingError::new(setting, problem)
        })?;
        let name = self.value_header(setting, name)?;
        self.attribute_headers
            .retain(|(known, _)| *known != attribute);
        self.attribute_headers.push((attribute, name));
        Ok(self)
    }

    /// Reads the name of a header whose value appears in accounts, and so must not be a secret.
    fn value_header(&self, setting: &'static str, name: &str) -> Result<HeaderName, SettingError> {
        let name = header_name(setting, name)?;
        if self.credential_carriers().any(|carrier| carrier == name) {
            let problem =
                format!("contains `{name}`, which carries the credential: choose another name");
            return Err(SettingError::new(setting, problem));
        }
        Ok(name)
    }

    /// Replaces the list of trusted proxies, given as addresses or networks such as `10.0.0.0/8`.
    ///
    /// The client's address is the right-most entry of `X-Forwarded-For` that is not in this list.
    ///
    /// # Errors
    /// Returns [`SettingError`] if an entry is neither an address nor a network.
    pub fn trusted_proxies(mut self, networks: &[impl AsRef<str>]) -> Result<Self, SettingError> {
        self.trusted_proxies = parse_networks("http.trusted_proxies", networks)?;
        Ok(self)
    }

    /// Names the header in which a CDN puts the client's address, such as `CF-Connecting-IP`. It is believed
    /// only from a trusted proxy, and then takes the place of `X-Forwarded-For`.
    ///
    /// # Errors
    /// Returns [`SettingError`] if the name cannot be used.
    pub fn client_ip_header(mut self, name: &str) -> Result<Self, SettingError> {
        self.client_ip_header = Some(self.value_header("http.client_ip_header", name)?);
        Ok(self)
    }

    /// Lists headers without which a request gets a 400, unless its route is public.
    ///
    /// Use it for a user or attribute header that an earlier hop sets. A client could otherwise get that
    /// header removed on the way, by naming it in `Connection`.
    ///
    /// # Errors
    /// Returns [`SettingError`] if a name cannot be used.
    pub fn required_headers(mut self, names: &[impl AsRef<str>]) -> Result<Self, SettingError> {
        let names = names
            .iter()
            .map(|name| header_name("http.required_headers", name.as_ref()));
        self.required_headers = names.collect::<Result<_, _>>()?;
        Ok(self)
    }

    /// Sets whether responses also get `X-RateLimit-Limit`, `-Remaining` and `-Reset`.
    #[must_use]
    pub fn legacy_headers(mut self, enabled: bool) -> Self {
        self.legacy_headers = enabled;
        self
    }

    /// Sets whether test keys reach the API. By default they do.
    #[must_use]
    pub fn test_keys(mut self, test_keys: TestKeys) -> Self {
        self.test_keys = test_keys;
        self
    }

    pub(crate) fn refuses_test_keys(&self) -> bool {
        self.test_keys == TestKeys::Refuse
    }
}

/// Reads a setting that lists addresses and networks.
pub(crate) fn parse_networks(
    setting: &'static str,
    networks: &[impl AsRef<str>],
) -> Result<Vec<IpNet>, SettingError> {
    let parse = |text: &str| {
        let network = text
            .parse()
            .or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
        network.map_err(|_| {
            let problem = format!(
                "contains `{text}`, which is not an IP address or a network such as 10.0.0.0/8"
            );
            SettingError::new(setting, problem)
        })
    };
    networks
        .iter()
        .map(|text| parse(text.as_ref().trim()))
        .collect()
}

fn header_name(setting: &'static str, name: &str) -> Result<HeaderName, SettingError> {
    let name = name.trim();
    let problem = match name.parse() {
        Ok(parsed) if !identity::is_reserved(name) => return Ok(parsed),
        Ok(_) => "but Tollgate sets the X-Tollgate-* headers itself: choose another name",
        Err(_) => "which is not a header name",
    };
    Err(SettingError::new(
        setting,
        format!("contains `{name}`, {problem}"),
    ))
}
