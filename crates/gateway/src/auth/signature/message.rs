//! [`SignedMessage`]: a request as its client sent it, whichever way it reached the edge.

use super::policy::UrlOrigin;
use super::{ReceivedRequest, SignaturePolicy, SignatureRefusal, fields};
use http::{HeaderMap, HeaderName, Uri, header};

/// How a request reached the edge. This decides where its scheme and authority are found.
#[derive(Clone, Copy)]
pub(crate) enum RequestTransport<'h> {
    /// The adapter received the request itself.
    Direct {
        uri: &'h Uri,
        /// True if the peer is a proxy whose `X-Forwarded-Proto` can be believed.
        trusts_peer: bool,
        body: BodyAccess,
    },
    /// Caddy, Traefik or HAProxy describes the request in `X-Forwarded-*` headers.
    ForwardAuth,
    /// nginx describes the request in `X-Original-*` headers.
    Nginx,
    /// Envoy or an application states both outside the headers.
    Stated { scheme: &'h str, authority: &'h str },
}

/// What an adapter can do with the body of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyAccess {
    /// It is shown only the headers, so the upstream has to check the body.
    Unseen,
    /// It knows that there is no body.
    Empty,
    /// It can hash the body as it is read.
    Verifiable,
    /// There may be a body, but its type cannot be wrapped.
    Opaque,
}

/// The parts of a request that a signature can cover.
pub(super) struct SignedMessage<'h> {
    pub(super) method: &'h str,
    /// `http` or `https`.
    pub(super) scheme: &'static str,
    /// The host and the port, as the client wrote them.
    pub(super) authority: &'h str,
    pub(super) path: &'h str,
    pub(super) query: Option<&'h str>,
    pub(super) headers: &'h HeaderMap,
    pub(super) body: BodyAccess,
    /// The id that nginx gave the request. It is the same if nginx asks again after an internal redirect.
    pub(super) request_id: Option<&'h str>,
    /// The header that holds the client's `Content-Length`, which forward auth cannot pass as it is.
    length_header: HeaderName,
}

impl<'h> SignedMessage<'h> {
    pub(super) fn read(
        request: &ReceivedRequest<'h>,
        policy: &SignaturePolicy,
    ) -> Result<Self, SignatureRefusal> {
        let headers = request.headers;
        let (method, mut target) = request.target.map_err(SignatureRefusal::invalid)?;
        let (mut body, mut request_id) = (BodyAccess::Unseen, None);
        let mut length_header = header::CONTENT_LENGTH;
        let (scheme, authority) = match request.transport {
            RequestTransport::Direct {
                uri,
                trusts_peer,
                body: access,
            } => {
                body = access;
                target = uri.path_and_query().map_or(target, |both| both.as_str());
                let forwarded = only(headers, "x-forwarded-proto").filter(|_| trusts_peer);
                let scheme = forwarded.or(uri.scheme_str()).unwrap_or("http");
                (scheme, direct_authority(uri, headers)?)
            }
            RequestTransport::ForwardAuth => {
                length_header = HeaderName::from_static("x-forwarded-content-length");
                let scheme = from_gateway(headers, "x-forwarded-proto")?;
                (scheme, from_gateway(headers, "x-forwarded-host")?)
            }
            RequestTransport::Nginx => {
                length_header = HeaderName::from_static("x-original-content-length");
                // The id is required so that a configuration that leaves it to clients is noticed.
                request_id = Some(from_gateway(headers, "x-original-request-id")?);
                let scheme = from_gateway(headers, "x-original-proto")?;
                (scheme, from_gateway(headers, "x-original-host")?)
            }
            RequestTransport::Stated { scheme, authority } => (scheme, authority),
        };
        let origin = UrlOrigin::new(scheme, authority).ok_or_else(|| {
            SignatureRefusal::invalid(
                "A signed request needs an http or https URL with a valid host.",
            )
        })?;
        let (path, query) = match target.split_once('?') {
            Some((path, query)) => (path, Some(query)),
            None => (target, None),
        };
        Ok(Self {
            method,
            scheme: policy.scheme_of(&origin)?,
            authority,
            path: if path.is_empty() { "/" } else { path },
            query,
            headers,
            body,
            request_id,
            length_header,
        })
    }

    /// The value of `@authority`: in lower case, and without the scheme's default port.
    pub(super) fn normalized_authority(&self) -> String {
        UrlOrigin::normalize(self.scheme, self.authority)
    }

    /// The lines of a header as the client sent them.
    pub(super) fn lines(&self, name: &HeaderName) -> Vec<&'h [u8]> {
        match *name {
            header::HOST => vec![self.authority.as_bytes()],
            header::CONTENT_LENGTH => fields::lines(self.headers, &self.length_header)
                .filter(|line| !line.is_empty())
                .collect(),
            _ => fields::lines(self.headers, name).collect(),
        }
    }
}

/// The authority of a request that the adapter received itself.
///
/// The target and `Host` must agree, because the upstream might go by the one that was not verified.
fn direct_authority<'h>(uri: &'h Uri, headers: &'h HeaderMap) -> Result<&'h str, SignatureRefusal> {
    let in_target = uri.authority().map(|authority| authority.as_str());
    match (in_target, only(headers, "host")) {
        (Some(target), Some(host)) if target.eq_ignore_ascii_case(host) => Ok(target),
        (Some(target), None) if !headers.contains_key(header::HOST) => Ok(target),
        (None, Some(host)) => Ok(host),
        _ => Err(SignatureRefusal::invalid(
            "A signed request needs one Host header, which agrees with its URL.",
        )),
    }
}

fn from_gateway<'h>(
    headers: &'h HeaderMap,
    name: &'static str,
) -> Result<&'h str, SignatureRefusal> {
    only(headers, name).ok_or_else(|| {
        SignatureRefusal::invalid(format!(
            "The signature cannot be checked, because the API's gateway did not pass on the header \
             {name}. Contact the API's provider."
        ))
    })
}

/// The text of a header, if it appears exactly once and is not empty.
fn only<'h>(headers: &'h HeaderMap, name: &'static str) -> Option<&'h str> {
    let mut values = headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (Some(value), None) => value.to_str().ok().filter(|text| !text.is_empty()),
        _ => None,
    }
}
