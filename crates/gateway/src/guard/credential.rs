//! Finds the credential in a request's headers.

use super::HeaderRules;
use crate::problem::Problem;
use http::{HeaderMap, HeaderName, header};

/// Stands in for a credential that is not UTF-8, so that the edge counts it as invalid.
const NOT_TEXT: &str = "\u{fffd}";

impl HeaderRules {
    /// The credential of a request, or an empty string if it has none.
    ///
    /// The same credential may be sent several times. Two different ones are an error, because
    /// choosing one could charge the wrong customer.
    pub(crate) fn credential<'h>(&self, headers: &'h HeaderMap) -> Result<&'h str, Problem> {
        let mut found = "";
        for name in &self.credential_headers {
            for credential in carried(name, headers) {
                if !found.is_empty() && found != credential {
                    return Err(Problem::bad_request(
                        "The request carries two different credentials. Send only one.",
                    ));
                }
                found = credential;
            }
        }
        Ok(found)
    }

    /// The names of the headers that carry a credential in this request.
    ///
    /// An `Authorization` header of another scheme is not among them, since it belongs to the upstream.
    pub(super) fn headers_with_credential(&self, headers: &HeaderMap) -> Vec<HeaderName> {
        let names = self.credential_headers.iter();
        names
            .filter(|name| carried(name, headers).next().is_some())
            .cloned()
            .collect()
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
            .collect::<Vec<_>>()
            .join(" or ")
    }

    /// Removes surrounding whitespace and a leading `Bearer ` from a credential.
    pub(crate) fn bare(credential: &str) -> &str {
        let credential = credential.trim();
        bearer_token(credential).unwrap_or(credential)
    }
}

/// The credentials in all headers of one name.
fn carried<'h>(
    name: &HeaderName,
    headers: &'h HeaderMap,
) -> impl Iterator<Item = &'h str> + use<'h> {
    let is_authorization = name == header::AUTHORIZATION;
    // Envoy joins repeated `Authorization` headers with commas, which a bearer token cannot contain.
    let lines = headers.get_all(name).into_iter();
    let values = lines.flat_map(move |line| {
        line.as_bytes()
            .split(move |byte| is_authorization && *byte == b',')
    });
    let credentials = values.filter_map(move |value| match str::from_utf8(value) {
        Ok(text) if is_authorization => bearer_token(text.trim()),
        Ok(text) => Some(HeaderRules::bare(text)),
        Err(_) => Some(NOT_TEXT),
    });
    credentials.filter(|credential| !credential.is_empty())
}

fn bearer_token(text: &str) -> Option<&str> {
    let (scheme, token) = text.split_once([' ', '\t'])?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    fn read(rules: &HeaderRules, lines: &[(&'static str, &[u8])]) -> Option<String> {
        let pair = |(name, value): &(&'static str, &[u8])| {
            (
                HeaderName::from_static(name),
                HeaderValue::from_bytes(value).unwrap(),
            )
        };
        let headers = lines.iter().map(pair).collect();
        rules.credential(&headers).ok().map(str::to_owned)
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
