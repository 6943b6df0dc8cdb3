//! Puts a key that was taken out of the query back into a redirect to the same API.
//!
//! A framework that redirects `/orders` to `/orders/` repeats the query that it got. Without the key, the
//! client would follow that to a 401.

use http::{HeaderValue, Response, header};

/// The parameters that held a request's credential, and the host that it was sent to.
pub(crate) struct QueryCredential {
    pub(crate) parameters: String,
    pub(crate) host: Option<String>,
}

impl QueryCredential {
    pub(crate) fn restore<B>(&self, response: &mut Response<B>) {
        if response.status().is_redirection()
            && let Some(location) = response.headers_mut().get_mut(header::LOCATION)
            && let Some(restored) = location.to_str().ok().and_then(|it| self.added_to(it))
            && let Ok(restored) = HeaderValue::try_from(restored)
        {
            *location = restored;
        }
    }

    fn added_to(&self, location: &str) -> Option<String> {
        let absolute = ["http://", "https://"]
            .iter()
            .find_map(|it| location.strip_prefix(it));
        let is_own = match absolute {
            Some(rest) => rest.strip_prefix(self.host.as_ref()?)?.starts_with('/'),
            // A browser takes what follows two slashes for a host.
            None => location
                .strip_prefix('/')
                .is_some_and(|it| !it.starts_with(['/', '\\', '\t'])),
        };
        let (target, fragment) = location.split_at(location.find('#').unwrap_or(location.len()));
        let mark = if target.contains('?') { '&' } else { '?' };
        is_own.then(|| format!("{target}{mark}{}{fragment}", self.parameters))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_goes_to_no_other_host() {
        let key = QueryCredential {
            parameters: "k=1".to_owned(),
            host: Some("api.example".to_owned()),
        };
        assert_eq!(key.added_to("/a/#b?").unwrap(), "/a/?k=1#b?");
        assert_eq!(
            key.added_to("https://api.example/?a").unwrap(),
            "https://api.example/?a&k=1"
        );
        for other in [
            "//b.example/",
            "/\\b.example",
            "https://api.example.b.example/",
            "https://api.example@b/",
            "app:/a",
        ] {
            assert_eq!(key.added_to(other), None, "{other}");
        }
    }
}
