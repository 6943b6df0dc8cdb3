//! Chooses the field of a log line that identifies the customer, for the `--by` option.

use crate::logs::address::is_private;
use crate::logs::parser::{LogEntry, LogLine, NO_CLIENT};
use std::borrow::Cow;
use std::net::IpAddr;
use tollgate_core::model::account::network;

/// The field of a log line that identifies the customer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum By {
    /// The client's address. IPv6 addresses are grouped by /64, as edges do.
    Ip,
    /// The user that the web server authenticated.
    User,
    /// The leading segments of the path: the longest prefix in the --keys file if there is one, and
    /// otherwise the first segment.
    PathPrefix,
    /// The first public address in X-Forwarded-For, for a server behind a load balancer. A request
    /// without that header counts for the client's address if that is public.
    ForwardedFor,
}

impl By {
    /// Returns the request's subject, or `None` if the entry does not have that field.
    #[must_use]
    pub fn of_entry<'l>(self, entry: &LogEntry<'l>) -> Option<Cow<'l, str>> {
        match (self, entry.forwarded_for) {
            (Self::ForwardedFor, Some(client)) => Some(grouped(client)),
            _ => self.of(&entry.line),
        }
    }

    /// The error message for logs in which no request has a subject.
    pub(crate) fn none_found(self) -> &'static str {
        match self {
            Self::Ip => {
                "no line has a client address. Choose another --by, or name its key in a JSON log \
                 with --field client=KEY"
            }
            Self::User => {
                "no line has a user. Choose another --by, or name its key in a JSON log with \
                 --field user=KEY"
            }
            Self::PathPrefix => "no line has a path that starts with /. Choose another --by",
            Self::ForwardedFor => {
                "no line has an X-Forwarded-For address. Add that header to the server's log \
                 format, or name its key in a JSON log with --field forwarded-for=KEY"
            }
        }
    }

    /// Like [`Self::of_entry`], for a line without an `X-Forwarded-For` header.
    #[must_use]
    pub fn of<'l>(self, line: &LogLine<'l>) -> Option<Cow<'l, str>> {
        match self {
            Self::Ip => (line.client != NO_CLIENT).then(|| grouped(line.client)),
            // A private address without the header is the load balancer's own health check.
            Self::ForwardedFor => {
                let is_public = line
                    .client
                    .parse()
                    .is_ok_and(|address| !is_private(address));
                is_public.then(|| grouped(line.client))
            }
            Self::User => line.user.map(Cow::Borrowed),
            Self::PathPrefix => {
                let rest = line.path.strip_prefix('/')?;
                let end = rest.find('/').unwrap_or(rest.len());
                line.path.get(..=end).map(Cow::Borrowed)
            }
        }
    }
}

/// Groups IPv6 addresses as edges do.
fn grouped(client: &str) -> Cow<'_, str> {
    match client.parse::<IpAddr>() {
        Ok(address @ IpAddr::V6(_)) => network(address).to_string().into(),
        // An IPv4 address has only one spelling, and a host name is kept as it is.
        _ => client.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_put_down_to_an_address_a_user_or_the_first_part_of_its_path() {
        let of = |client, user, path| {
            let line = LogLine {
                time_ms: 0,
                client,
                user,
                method: "GET",
                path,
                status: 200,
                bytes: 0,
            };
            [By::Ip, By::User, By::PathPrefix].map(|by| by.of(&line))
        };
        let some = |text: &'static str| Some(Cow::Borrowed(text));
        let (client, ip) = ("10.0.0.1", some("10.0.0.1"));
        assert_eq!(
            of(client, Some("bob"), "/acme/a/b"),
            [ip.clone(), some("bob"), some("/acme")]
        );
        assert_eq!(of(client, None, "/acme"), [ip.clone(), None, some("/acme")]);
        assert_eq!(of(client, None, "/"), [ip.clone(), None, some("/")]);
        assert_eq!(of("::ffff:10.0.0.1", None, "*"), [ip, None, None]);
        for neighbour in ["2001:db8::1", "2001:DB8::2"] {
            assert_eq!(of(neighbour, None, "*")[0], some("2001:db8::"));
        }
        assert_eq!(of("host.example", None, "*")[0], some("host.example"));
    }
}
