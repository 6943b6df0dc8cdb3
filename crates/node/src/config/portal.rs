//! The `[portal]` section of a node's configuration.

use super::NodeConfigError;
use axum::http::Uri;
use serde::Deserialize;
use std::fmt::Display;
use std::io::Read;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;
use tollgate_core::base::duration;

/// The largest logo, in bytes.
const LOGO_BYTES_MAX: u64 = 1024 * 1024;
/// The longest URL, in bytes.
const URL_BYTES_MAX: usize = 2048;

/// The `[portal]` section. It should be the same on every node.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct PortalSection {
    /// The origin at which customers reach the portal. By default, links name `listen.portal` itself.
    pub url: Option<String>,
    /// The seller's name.
    pub name: String,
    /// An SVG, PNG, JPEG or WebP file with the seller's logo.
    pub logo: Option<PathBuf>,
    /// The color of buttons and bars, such as `#0f766e`.
    pub color: Option<String>,
    /// The origins that a `return_url` may have.
    pub return_origins: Vec<String>,
    /// A customer cannot create a key while it has this many that are not revoked.
    pub max_keys: u32,
    /// How long a link works.
    #[serde(deserialize_with = "duration::deserialize")]
    pub link_lifetime: Duration,
}

impl Default for PortalSection {
    fn default() -> Self {
        Self {
            url: None,
            name: "API portal".to_owned(),
            logo: None,
            color: None,
            return_origins: Vec::new(),
            max_keys: 10,
            link_lifetime: Duration::from_secs(300),
        }
    }
}

fn wrong(field: &str, found: impl Display, expected: &str) -> NodeConfigError {
    NodeConfigError::Value {
        field: format!("portal.{field}"),
        found: format!("`{found}`"),
        expected: expected.to_owned(),
    }
}

impl PortalSection {
    pub(super) fn validate(&self) -> Result<(), NodeConfigError> {
        let is_safe = |it: WebOrigin| it.is_https || it.is_loopback();
        if let Some(url) = self
            .url
            .iter()
            .find(|it| !WebOrigin::exactly(it).is_some_and(is_safe))
        {
            return Err(wrong(
                "url",
                url,
                "an https URL without a path, such as https://portal.example.com",
            ));
        }
        if let Some(url) = self
            .return_origins
            .iter()
            .find(|it| WebOrigin::exactly(it).is_none())
        {
            return Err(wrong(
                "return_origins",
                url,
                "URLs without a path, such as https://app.example.com",
            ));
        }
        let is_color =
            |digits: &str| digits.len() == 6 && digits.bytes().all(|it| it.is_ascii_hexdigit());
        if let Some(color) = self
            .color
            .iter()
            .find(|it| !it.strip_prefix('#').is_some_and(is_color))
        {
            return Err(wrong(
                "color",
                color,
                "# and six hexadecimal digits, such as #0f766e",
            ));
        }
        if self.max_keys > 1000 {
            return Err(wrong("max_keys", self.max_keys, "0 to 1000"));
        }
        if !(1..=3600).contains(&self.link_lifetime.as_secs()) {
            return Err(wrong(
                "link_lifetime",
                format!("{:?}", self.link_lifetime),
                "1s to 1h",
            ));
        }
        self.read_logo().map(drop)
    }

    /// The media type and the bytes of the logo, if there is one.
    pub(crate) fn read_logo(&self) -> Result<Option<(&'static str, Vec<u8>)>, NodeConfigError> {
        let Some(path) = &self.logo else {
            return Ok(None);
        };
        let unusable = |expected: &str| wrong("logo", path.display(), expected);
        let media_type = match path
            .extension()
            .unwrap_or_default()
            .to_ascii_lowercase()
            .to_str()
        {
            Some("svg") => "image/svg+xml",
            Some("png") => "image/png",
            Some("jpg" | "jpeg") => "image/jpeg",
            Some("webp") => "image/webp",
            _ => {
                return Err(unusable(
                    "a file whose name ends in .svg, .png, .jpg or .webp",
                ));
            }
        };
        let mut bytes = Vec::new();
        match std::fs::File::open(path)
            .and_then(|file| file.take(LOGO_BYTES_MAX + 1).read_to_end(&mut bytes))
        {
            Ok(length) if length as u64 <= LOGO_BYTES_MAX => Ok(Some((media_type, bytes))),
            Ok(_) => Err(unusable("a file of at most 1 MiB")),
            Err(error) => Err(unusable(&format!("a file that can be read ({error})"))),
        }
    }

    /// True if the portal at `own` may link back to `url`. A portal on loopback may link to any port there.
    pub(crate) fn allows_return(&self, own: &str, url: &str) -> bool {
        let Some(target) = WebOrigin::of(url) else {
            return false;
        };
        self.return_origins
            .iter()
            .filter_map(|it| WebOrigin::of(it))
            .any(|it| it == target)
            || (target.is_loopback() && WebOrigin::of(own).is_some_and(|it| it.is_loopback()))
    }
}

#[derive(PartialEq, Eq)]
struct WebOrigin {
    is_https: bool,
    host: String,
    port: u16,
}

impl WebOrigin {
    /// The origin of a URL, unless a browser might find another one in it.
    fn of(url: &str) -> Option<Self> {
        let is_plain =
            url.len() <= URL_BYTES_MAX && !url.contains(|it: char| it == '\\' || it.is_control());
        let uri: Uri = url.parse().ok().filter(|_| is_plain)?;
        let (is_https, usual_port) = match uri.scheme_str()? {
            "https" => (true, 443),
            "http" => (false, 80),
            _ => return None,
        };
        let host = uri.host().filter(|host| !host.is_empty())?;
        let port = match uri.authority()?.as_str().strip_prefix(host)? {
            "" => usual_port,
            rest => rest.strip_prefix(':')?.parse().ok()?,
        };
        Some(Self {
            is_https,
            host: host.to_ascii_lowercase(),
            port,
        })
    }

    /// The origin of a URL that has nothing else.
    fn exactly(url: &str) -> Option<Self> {
        let (_, rest) = url.trim_end_matches('/').split_once("://")?;
        Self::of(url).filter(|_| !rest.contains(['/', '?', '#', '*']))
    }

    fn is_loopback(&self) -> bool {
        let address = self.host.trim_matches(['[', ']']).parse::<IpAddr>();
        self.host == "localhost" || address.is_ok_and(|it| it.is_loopback())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_setting_is_named() {
        for line in [
            "url = 'http://portal.example.com'",
            "url = 'https://example.com/portal'",
            "return_origins = ['app.example.com']",
            "return_origins = ['https://*.example.com']",
            "color = 'red'",
            "max_keys = 1001",
            "link_lifetime = '2h'",
            "logo = 'logo.html'",
            "logo = 'missing.svg'",
        ] {
            let error = toml::from_str::<PortalSection>(line)
                .unwrap()
                .validate()
                .unwrap_err();
            let field = format!("`portal.{}`", line.split(' ').next().unwrap());
            assert!(error.to_string().contains(&field), "{error}");
        }
    }
}
