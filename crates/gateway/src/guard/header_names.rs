//! Keeps a client from changing who it is counted as through the names of headers.
//!
//! It could do so in two ways. A proxy removes the headers that `Connection` names, which would hide
//! what an earlier hop has set. And CGI, WSGI and PHP read `X_User` and `X.User` as `X-User`, so the
//! API could see another value than the one that was counted.

use super::{HeaderRules, identity};
use crate::problem::Problem;
use http::{HeaderMap, HeaderName, header};

/// The bytes of a header's name as the servers read it that take an underscore or a dot for a hyphen.
pub(crate) fn hyphenated(name: &HeaderName) -> impl Iterator<Item = u8> {
    name.as_str().bytes().map(|byte| match byte {
        b'_' | b'.' => b'-',
        byte => byte,
    })
}

/// The entries of a header that holds a comma-separated list.
pub(crate) fn entries(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &[u8]> {
    let lines = headers.get_all(name).into_iter();
    lines
        .flat_map(|line| line.as_bytes().split(|byte| *byte == b','))
        .map(<[u8]>::trim_ascii)
}

impl HeaderRules {
    /// The user header and the attribute headers.
    fn subject_headers(&self) -> impl Iterator<Item = &HeaderName> {
        let attributes = self.attribute_headers.iter().map(|(_, name)| name);
        self.user_header.iter().chain(attributes)
    }

    /// Fails if `Connection` names a header that holds the user, an attribute or the client's address.
    pub(crate) fn check_connection(&self, headers: &HeaderMap) -> Result<(), Problem> {
        let protected = entries(headers, header::CONNECTION).find_map(|entry| {
            let names = self
                .subject_headers()
                .chain(&self.client_ip_header)
                .map(HeaderName::as_str);
            names
                .chain(["x-forwarded-for"])
                .find(|name| entry.eq_ignore_ascii_case(name.as_bytes()))
        });
        match protected {
            Some(name) => Err(Problem::bad_request(format!(
                "The header Connection must not name {name}."
            ))),
            None => Ok(()),
        }
    }

    /// True if `name` is not a user or attribute header, but some servers would read it as one.
    pub(crate) fn is_other_spelling(&self, name: &HeaderName) -> bool {
        let is_alike = |known| hyphenated(known).eq(hyphenated(name));
        self.subject_headers().any(is_alike) && self.subject_headers().all(|known| known != name)
    }

    /// The headers of a request that the API must not get: the client's own
    /// `X-Tollgate-*` headers, and other spellings of the user and attribute headers.
    pub(crate) fn forged_headers(&self, headers: &HeaderMap) -> Vec<HeaderName> {
        let is_forged = |name: &&HeaderName| {
            identity::is_reserved(name.as_str()) || self.is_other_spelling(name)
        };
        headers.keys().filter(is_forged).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_that_is_not_configured_is_another_spelling() {
        let rules = HeaderRules::default().user_header("X_User_Id").unwrap();
        let rules = rules.attribute_header("a", "X-Team").unwrap();
        let rules = rules.attribute_header("b", "X_Team").unwrap();
        for (name, expected) in [
            ("x-user-id", true),
            ("x.user_id", true),
            ("x.team", true),
            ("x_user_id", false),
            ("x-team", false),
            ("x_team", false),
            ("x_teams", false),
        ] {
            let found = rules.is_other_spelling(&HeaderName::from_static(name));
            assert_eq!(found, expected, "{name}");
        }
    }
}
