//! Decides which addresses a node may send to.
//!
//! An administrator of the API chooses the URLs, but only the operator of a node knows what the node's
//! network exposes. Addresses that are not public therefore need an entry in the node's configuration.

use serde::Deserialize;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;
use tollgate_core::model::terms::Network;

/// The `[delivery]` section of a node's configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct DeliverySection {
    /// The networks that sinks and webhooks may be in although they are not public. Plain HTTP is
    /// allowed only to these. The default is none.
    pub allow_networks: Vec<Network>,
    /// A PEM file of CAs that are trusted beside those of the operating system.
    pub ca_file: Option<PathBuf>,
}

impl DeliverySection {
    /// Explains why a connection to an address is not allowed, if that is so.
    pub(super) fn refusal(&self, address: IpAddr, uses_tls: bool) -> Option<String> {
        if self.allow_networks.iter().any(|it| it.contains(address)) {
            return None;
        }
        let setting = "`allow_networks` in the `[delivery]` section of every node's configuration";
        if !is_public(address) {
            return Some(format!(
                "{address} is not a public address. To allow it, add it to {setting}"
            ));
        }
        (!uses_tls).then(|| format!("use https, because {address} is not among the {setting}"))
    }
}

/// The IPv4 ranges that IANA does not list as globally reachable, with multicast.
const NOT_PUBLIC_V4: &[([u8; 4], u32)] = &[
    ([0, 0, 0, 0], 8),
    ([10, 0, 0, 0], 8),
    ([100, 64, 0, 0], 10),
    ([127, 0, 0, 0], 8),
    ([169, 254, 0, 0], 16),
    ([172, 16, 0, 0], 12),
    ([192, 0, 0, 0], 24),
    ([192, 0, 2, 0], 24),
    ([192, 88, 99, 0], 24),
    ([192, 168, 0, 0], 16),
    ([198, 18, 0, 0], 15),
    ([198, 51, 100, 0], 24),
    ([203, 0, 113, 0], 24),
    ([224, 0, 0, 0], 3),
    // Azure offers its services for virtual machines at this address.
    ([168, 63, 129, 16], 32),
];

fn is_public(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => is_public_v4(address),
        IpAddr::V6(address) => is_public_v6(address),
    }
}

fn is_public_v4(address: Ipv4Addr) -> bool {
    NOT_PUBLIC_V4.iter().all(|(network, bits)| {
        (address.to_bits() ^ u32::from_be_bytes(*network)).leading_zeros() < *bits
    })
}

fn is_public_v6(address: Ipv6Addr) -> bool {
    match (address.segments(), address.octets()) {
        // NAT64 leads to the IPv4 address in the last four bytes.
        ([0x64, 0xff9b, 0, 0, 0, 0, ..], [.., a, b, c, d]) => is_public_v4([a, b, c, d].into()),
        // Teredo and other protocol assignments, documentation, and 6to4.
        ([0x2001, 0..=0x1ff | 0xdb8, ..] | [0x3fff, 0..=0xfff, ..] | [0x2002, ..], _) => false,
        ([first, ..], _) => (0x2000..=0x3fff).contains(&first),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(list: &str) -> impl Iterator<Item = IpAddr> {
        list.split_whitespace().map(|text| text.parse().unwrap())
    }

    #[test]
    fn only_globally_reachable_addresses_are_public_however_they_are_written() {
        let not_public = "0.0.0.0 10.1.2.3 100.64.0.1 100.127.255.255 127.0.0.1 169.254.1.1 \
            172.16.0.0 172.31.255.255 192.168.1.1 198.19.0.1 224.0.0.1 255.255.255.255 :: ::1 \
            ::10.0.0.1 ::ffff:127.0.0.1 64:ff9b::10.0.0.1 64:ff9b:1::1 2001::1 2001:db8::1 \
            2002:a00:1:: fc00::1 fd12::1 fe80::1 ff02::1";
        for address in addresses(not_public) {
            assert!(!is_public(address), "{address}");
        }
        let public = "11.0.0.0 100.63.255.255 100.128.0.0 172.15.255.255 172.32.0.0 223.255.255.255 \
            ::ffff:11.0.0.1 64:ff9b::11.0.0.1 2001:200::1 2a00::1";
        for address in addresses(public) {
            assert!(is_public(address), "{address}");
        }
    }

    #[test]
    fn the_configuration_allows_private_networks_and_plain_http() {
        let config: DeliverySection = toml::from_str("allow_networks = ['10.1.0.0/16']").unwrap();
        let allows =
            |address: &str, uses_tls| config.refusal(address.parse().unwrap(), uses_tls).is_none();
        assert!(allows("10.1.2.3", false) && allows("::ffff:10.1.2.3", true));
        assert!(!allows("10.2.0.1", true));
        assert!(allows("11.0.0.1", true) && !allows("11.0.0.1", false));
    }
}
