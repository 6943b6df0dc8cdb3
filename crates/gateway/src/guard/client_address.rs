//! Finds the client's address behind a chain of proxies.

use super::HeaderRules;
use super::header_names::entries;
use http::{HeaderMap, HeaderName, HeaderValue};
use std::net::{IpAddr, SocketAddr};

/// In this header a recipe repeats the `X-Forwarded-Proto` that the gateway got.
pub(crate) const CLAIMED_PROTO: HeaderName = HeaderName::from_static("tollgate-claimed-proto");

impl HeaderRules {
    pub(crate) fn is_trusted(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.trusted_proxies
            .iter()
            .any(|network| network.contains(&address))
    }

    /// The client's address for a request that arrived from `peer`.
    ///
    /// Headers are only read if the peer is a trusted proxy.
    pub(crate) fn client_address(&self, peer: IpAddr, headers: &HeaderMap) -> IpAddr {
        let forwarded = self.is_trusted(peer).then(|| {
            self.named_by_cdn(headers)
                .or_else(|| self.last_untrusted(headers))
        });
        forwarded.flatten().unwrap_or(peer.to_canonical())
    }

    /// The client's address for a request that a gateway describes.
    pub(crate) fn forwarded_address(&self, headers: &HeaderMap) -> Option<IpAddr> {
        let is_believed = |_: &IpAddr| {
            self.gateways_peer(headers)
                .is_some_and(|it| self.is_trusted(it))
        };
        self.named_by_cdn(headers)
            .filter(is_believed)
            .or_else(|| self.last_untrusted(headers))
    }

    /// The address that connected to a gateway, which has added it to `X-Forwarded-For`.
    pub(crate) fn gateways_peer(&self, headers: &HeaderMap) -> Option<IpAddr> {
        let line = headers.get_all("x-forwarded-for").iter().next_back()?;
        parse(line.as_bytes().rsplit(|byte| *byte == b',').next()?)
    }

    /// The scheme that a gateway's peer has named, if that is a trusted proxy.
    pub(crate) fn claimed_scheme(&self, peer: IpAddr, headers: &HeaderMap) -> Option<HeaderValue> {
        let claimed = headers
            .get(CLAIMED_PROTO)
            .filter(|_| self.is_trusted(peer))?;
        (claimed == "https" || claimed == "http").then(|| claimed.clone())
    }

    /// The header of a CDN, which an untrusted peer must not pass to the API.
    pub(crate) fn cdn_header(&self) -> Option<&HeaderName> {
        self.client_ip_header.as_ref()
    }

    /// A CDN that adds its header beside the client's puts its own last.
    fn named_by_cdn(&self, headers: &HeaderMap) -> Option<IpAddr> {
        parse(entries(headers, self.client_ip_header.clone()?).last()?)
    }

    /// The right-most entry of `X-Forwarded-For` that is not a trusted proxy.
    ///
    /// Everything to the left of it was written by the client and may be forged. If all entries are
    /// trusted, or one cannot be read, this is the last trusted one that was seen.
    fn last_untrusted(&self, headers: &HeaderMap) -> Option<IpAddr> {
        let lines = headers.get_all("x-forwarded-for").iter().rev();
        let entries = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
        let mut found = None;
        for address in entries.map_while(parse) {
            found = Some(address);
            if !self.is_trusted(address) {
                break;
            }
        }
        found
    }
}

/// Reads an address. Some load balancers add a port or brackets.
pub(crate) fn parse(entry: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(entry).ok()?.trim();
    let plain = text
        .trim_start_matches('[')
        .trim_end_matches(']')
        .parse()
        .ok();
    let address = plain.or_else(|| Some(text.parse::<SocketAddr>().ok()?.ip()))?;
    Some(address.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_cannot_choose_its_address() {
        let rules = HeaderRules::default()
            .trusted_proxies(&["10.0.0.0/8", "::1"])
            .unwrap();
        let cases: [(&str, &[&str], &str); 10] = [
            ("203.0.113.9", &["198.51.100.1"], "203.0.113.9"),
            ("10.0.0.1", &[], "10.0.0.1"),
            (
                "10.0.0.1",
                &["198.51.100.1, 203.0.113.9, 10.0.0.2"],
                "203.0.113.9",
            ),
            ("10.0.0.1", &["198.51.100.1", "203.0.113.9"], "203.0.113.9"),
            ("10.0.0.1", &["<script>, 203.0.113.9"], "203.0.113.9"),
            ("10.0.0.1", &["198.51.100.1, unknown, 10.0.0.2"], "10.0.0.2"),
            ("10.0.0.1", &["10.0.0.3, 10.0.0.2"], "10.0.0.3"),
            ("::ffff:10.0.0.1", &["203.0.113.9:4711"], "203.0.113.9"),
            ("::1", &["[2001:db8::1]:443"], "2001:db8::1"),
            ("::1", &["[2001:db8::1]"], "2001:db8::1"),
        ];
        for (peer, lines, expected) in cases {
            let mut headers = HeaderMap::new();
            for line in lines {
                headers.append("x-forwarded-for", line.parse().unwrap());
            }
            let found = rules.client_address(peer.parse().unwrap(), &headers);
            assert_eq!(found.to_string(), expected, "{peer} {lines:?}");
        }
    }
}
