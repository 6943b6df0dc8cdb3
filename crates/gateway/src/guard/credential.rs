//! Finds the credential in a request, and works out what the request is without it.

use super::HeaderRules;
use super::credential_source::{CredentialSource, after_scheme};
use super::header_names::entries;
use crate::problem::Problem;
use http::{HeaderMap, HeaderName, HeaderValue, header};
use std::borrow::Cow;
use tollgate_core::model::credential::has_own_prefix;

/// Stands in for a credential that is not UTF-8, so that the edge counts it as invalid.
const NOT_TEXT: &str = "\u{fffd}";

/// The changes that take the credential out of a request.
#[derive(Default)]
pub(crate) struct CredentialRemoval {
    /// The headers that change, each with what is left of it.
    pub(crate) headers: Vec<(HeaderName, Option<HeaderValue>)>,
    /// The path and what is left of the query, if the query changes.
    pub(crate) target: Option<String>,
    /// The parameters that are taken out of the query.
    pub(crate) parameters: Option<String>,
}

impl CredentialRemoval {
    pub(crate) fn apply_to(&self, headers: &mut HeaderMap) {
        for (name, rest) in &self.headers {
            match rest {
                Some(rest) => headers.insert(name, rest.clone()),
                None => headers.remove(name),
            };
        }
    }
}

impl HeaderRules {
    /// The credential of a request, or an empty string if it has none. `target` is its path and query.
    ///
    /// The same credential may be sent several times. Two different ones are an error, because
    /// choosing one could charge the wrong customer.
    pub(crate) fn credential<'h>(
        &self,
        headers: &'h HeaderMap,
        target: &'h str,
    ) -> Result<Cow<'h, str>, Problem> {
        let names = self.credential_carriers();
        let in_headers = names.flat_map(|name| self.header_entries(name, headers));
        let in_query = self.query_entries(target).filter_map(|(_, found)| found);
        let mut all = in_headers.filter_map(|(_, found)| found).chain(in_query);
        let first = all.next().unwrap_or_default();
        if all.any(|other| other != first) {
            return Err(Problem::bad_request(
                "The request carries two different credentials. Send only one.",
            ));
        }
        Ok(first)
    }

    /// Moves a credential from a header that only some routes accept to one that all do.
    pub(crate) fn adopt_credential(&self, headers: &mut HeaderMap, from: &str) {
        let (Some(to), Some(value)) = (self.credential_headers.last(), headers.remove(from)) else {
            return;
        };
        let scheme: &[u8] = if to == header::AUTHORIZATION {
            b"Bearer "
        } else {
            b""
        };
        if let Ok(value) = HeaderValue::from_bytes(&[scheme, value.as_bytes()].concat()) {
            headers.append(to, value);
        }
    }

    /// What to change so that the API does not get the credential.
    ///
    /// Nothing is verified on a public route, so only keys that Tollgate made are known to be its own.
    pub(super) fn removal(
        &self,
        headers: &HeaderMap,
        target: &str,
        is_public: bool,
    ) -> CredentialRemoval {
        let mut removal = CredentialRemoval::default();
        if self.forwards_credential {
            return removal;
        }
        let goes = |found: Option<&str>| found.is_some_and(|it| !is_public || has_own_prefix(it));
        for name in self.credential_carriers() {
            let entries = || self.header_entries(name.clone(), headers);
            if !entries().any(|(_, found)| goes(found.as_deref())) {
                continue;
            }
            let kept = entries().filter(|(_, found)| !goes(found.as_deref()));
            let kept: Vec<_> = kept.map(|(entry, _)| entry).collect();
            let separator = self
                .separator(&name)
                .filter(|_| name != header::AUTHORIZATION);
            let rest = separator.map(|byte| kept.join(&[byte, b' '][..]));
            let rest = rest.filter(|rest| !rest.is_empty());
            removal
                .headers
                .push((name, rest.and_then(|rest| rest.try_into().ok())));
        }
        if self
            .query_entries(target)
            .any(|(_, found)| goes(found.as_deref()))
        {
            let [query, parameters] = [false, true].map(|wanted| {
                let entries = self
                    .query_entries(target)
                    .filter(|(_, found)| goes(found.as_deref()) == wanted);
                entries
                    .map(|(entry, _)| entry)
                    .collect::<Vec<_>>()
                    .join("&")
            });
            removal.parameters = Some(parameters);
            let path = target.split('?').next().unwrap_or_default();
            let mark = if query.is_empty() { "" } else { "?" };
            removal.target = Some(format!("{path}{mark}{query}"));
        }
        removal
    }

    /// The names of the headers that may hold a credential.
    pub(crate) fn credential_carriers(&self) -> impl Iterator<Item = HeaderName> {
        let shared = [
            header::AUTHORIZATION,
            header::COOKIE,
            header::SEC_WEBSOCKET_PROTOCOL,
        ];
        let shared = shared.into_iter().filter(|name| {
            self.sources_in(Some(name)).next().is_some() && !self.credential_headers.contains(name)
        });
        self.credential_headers.iter().cloned().chain(shared)
    }

    pub(super) fn accepts_basic(&self) -> bool {
        self.credential_sources.contains(&CredentialSource::Basic)
    }

    /// True if the credential may be in the query.
    pub(crate) fn reads_query(&self) -> bool {
        self.sources_in(None).next().is_some()
    }

    /// The WebSocket protocol to agree to if the API chooses none. A browser that has sent its key as a
    /// protocol closes the connection unless one is chosen.
    pub(crate) fn fallback_protocol(&self, headers: &HeaderMap) -> Option<HeaderValue> {
        let name = header::SEC_WEBSOCKET_PROTOCOL;
        self.sources_in(Some(&name)).next()?;
        let is_ours = |entry: &&[u8]| {
            entry.eq_ignore_ascii_case(b"bearer") || str::from_utf8(entry).is_ok_and(has_own_prefix)
        };
        entries(headers, name).find(is_ours)?.try_into().ok()
    }

    /// The sources in a header, or those in the query.
    fn sources_in(&self, name: Option<&HeaderName>) -> impl Iterator<Item = &CredentialSource> {
        let sources = self.credential_sources.iter();
        sources.filter(move |source| source.header().as_ref() == name)
    }

    /// What separates the entries of a header, or `None` if its whole value is the credential.
    fn separator(&self, name: &HeaderName) -> Option<u8> {
        match *name {
            // Envoy joins repeated headers with commas, which a bearer token cannot contain.
            header::AUTHORIZATION => Some(b','),
            _ if self.credential_headers.contains(name) => None,
            header::COOKIE => Some(b';'),
            _ => Some(b','),
        }
    }

    /// The entries of all headers of one name, each with the credential that it holds.
    fn header_entries<'h>(
        &self,
        name: HeaderName,
        headers: &'h HeaderMap,
    ) -> impl Iterator<Item = (&'h [u8], Option<Cow<'h, str>>)> {
        let separator = self.separator(&name);
        let lines = headers
            .get_all(&name)
            .into_iter()
            .map(HeaderValue::as_bytes);
        let entries = lines.flat_map(move |line| line.split(move |byte| Some(*byte) == separator));
        let mut previous: &[u8] = b"";
        entries.map(<[u8]>::trim_ascii).map(move |entry| {
            let previous = std::mem::replace(&mut previous, entry);
            let text = str::from_utf8(entry).ok();
            let listed = match text {
                _ if !self.credential_headers.contains(&name) => None,
                Some(text) if name == header::AUTHORIZATION => after_scheme("bearer", text.trim()),
                Some(text) => Some(Self::bare(text)),
                None => Some(NOT_TEXT),
            };
            let listed = listed.filter(|found| !found.is_empty()).map(Cow::Borrowed);
            let mut sources = self.sources_in(Some(&name));
            (
                entry,
                listed.or_else(|| sources.find_map(|it| it.read(text?, previous))),
            )
        })
    }

    /// The parameters of the query, each with the credential that it holds.
    fn query_entries<'h>(
        &self,
        target: &'h str,
    ) -> impl Iterator<Item = (&'h str, Option<Cow<'h, str>>)> {
        let query = self.reads_query().then(|| target.split_once('?')).flatten();
        let entries = query.into_iter().flat_map(|(_, query)| query.split('&'));
        entries.map(|entry| {
            (
                entry,
                self.sources_in(None).find_map(|it| it.read(entry, b"")),
            )
        })
    }

    /// Tells a client how to send its key, such as "`Authorization: Bearer <key>` or `x-api-key: <key>`".
    pub(super) fn credential_hint(&self) -> String {
        let hint = |name: &HeaderName| match name {
            &header::AUTHORIZATION => "`Authorization: Bearer <key>`".to_owned(),
            name => format!("`{name}: <key>`"),
        };
        self.credential_headers
            .iter()
            .map(hint)
            .chain(self.credential_sources.iter().map(CredentialSource::hint))
            .collect::<Vec<_>>()
            .join(" or ")
    }

    /// Removes surrounding whitespace and a leading `Bearer ` from a credential.
    pub(crate) fn bare(credential: &str) -> &str {
        let credential = credential.trim();
        after_scheme("bearer", credential).unwrap_or(credential)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(rules: &HeaderRules, lines: &[(&'static str, &[u8])]) -> Option<String> {
        let pair = |(name, value): &(&'static str, &[u8])| {
            (
                HeaderName::from_static(name),
                HeaderValue::from_bytes(value).unwrap(),
            )
        };
        let headers = lines.iter().map(pair).collect();
        rules.credential(&headers, "").ok().map(Cow::into_owned)
    }

    #[test]
    fn the_credential_is_found_however_it_is_sent() {
        type Case<'a> = (&'a [(&'static str, &'a [u8])], Option<&'a str>);
        let cases: [Case<'_>; 13] = [
            (&[("authorization", b"Basic eA,Bearer k")], Some("k")),
            (&[("authorization", b"Bearer k,Bearer l")], None),
            (&[], Some("")),
            (&[("authorization", b"Bearer k")], Some("k")),
            (&[("authorization", b"bEARER \t k ")], Some("k")),
            (&[("authorization", b"Bearer")], Some("")),
            (
                &[("authorization", b"Basic dTpw"), ("x-api-key", b"k")],
                Some("k"),
            ),
            (&[("x-api-key", b"Bearer k")], Some("k")),
            (
                &[("x-api-key", b""), ("authorization", b"Bearer k")],
                Some("k"),
            ),
            (
                &[("x-api-key", b"k"), ("authorization", b"Bearer k")],
                Some("k"),
            ),
            (&[("x-api-key", b"\xff")], Some(NOT_TEXT)),
            (&[("x-api-key", b"k"), ("x-api-key", b"l")], None),
            (&[("x-api-key", b"k"), ("authorization", b"Bearer l")], None),
        ];
        for (lines, expected) in cases {
            assert_eq!(
                read(&HeaderRules::default(), lines).as_deref(),
                expected,
                "{lines:?}"
            );
        }
    }

    #[test]
    fn an_imported_key_is_told_from_what_stands_beside_it() {
        let sources = [
            "basic",
            "authorization",
            "scheme:Token",
            "cookie:k",
            "websocket-protocol",
        ];
        let rules = HeaderRules::default().credential_sources(&sources).unwrap();
        for (name, value, expected) in [
            // These are `api:secret` and `secret:x`.
            ("authorization", &b"Basic YXBpOnNlY3JldA=="[..], "secret"),
            ("authorization", b"basic c2VjcmV0Ong", "secret"),
            ("authorization", b"Basic !", ""),
            ("authorization", b"Token token=\"secret\", a=b", "secret"),
            ("authorization", b"Digest a=b, c=d", ""),
            ("cookie", b"kk=1; a=\xff; k=\"a+b%3D\"", "a+b="),
            (
                "sec-websocket-protocol",
                b"chat, Bearer, secret, v2",
                "secret",
            ),
            ("sec-websocket-protocol", b"chat, v2", ""),
        ] {
            assert_eq!(
                read(&rules, &[(name, value)]).unwrap(),
                expected,
                "{value:?}"
            );
        }
    }

    #[test]
    fn configured_headers_replace_the_default_ones() {
        let rules = HeaderRules::default()
            .credential_headers(&["Api-Key"])
            .unwrap();
        let found = read(
            &rules,
            &[("api-key", b"k"), ("authorization", b"Bearer session")],
        );
        assert_eq!(found.as_deref(), Some("k"));
    }
}
