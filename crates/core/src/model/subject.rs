//! Maps the user, the IP address and the attributes of a check to accounts.
//!
//! A plan can count a limit per user or per IP address. The catalog gives such a limit an account
//! id with the placeholder [`UNNAMED`]. The edge substitutes the user or address of the check
//! ([`Principal::naming`]) and leases from the resulting account like from any other. Every name is
//! accepted: one that is not valid in an account id is hashed, in the same way on every edge.
//!
//! A check that names no user counts in the placeholder account, called the common account. A
//! caller who can omit or choose its name can therefore use the limit more than once. Names must
//! come from the operator's own authentication, not from the caller.

use crate::base::hex;
use crate::model::account::{AccountId, Name, Per, UNNAMED, network};
use crate::model::principal::{Principal, PrincipalLimit};
use core::net::IpAddr;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// The prefix of a hashed user name. A name with this prefix is hashed too, so that a caller cannot
/// choose another user's account.
const HASHED: &str = "sha256:";
/// Bytes of SHA-256 that stand for a user.
const HASH_BYTES: usize = 16;

/// A user as accounts name it: its name where that is one, else a hash of it. `None` for an empty
/// text.
#[must_use]
pub fn user(text: &str) -> Option<Name> {
    if text.is_empty() {
        return None;
    }
    if !text.starts_with(HASHED)
        && let Ok(name) = Name::new(text)
    {
        return Some(name);
    }
    let hash = Sha256::digest(text.as_bytes());
    let bytes = hash.get(..HASH_BYTES).unwrap_or_default();
    Name::new(&format!("{HASHED}{}", hex::encode(bytes))).ok()
}

/// Like [`user`], but also accepts the hash that listings show for a user. It is for administrators
/// only, because a caller could name another user with it.
#[must_use]
pub fn listed_user(text: &str) -> Option<Name> {
    let is_hash = text.strip_prefix(HASHED).is_some_and(|digits| {
        digits.len() == 2 * HASH_BYTES && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
    });
    match is_hash {
        true => Name::new(text).ok(),
        false => user(text),
    }
}

/// Stands for a subject among those of one limit: the first 64 bits of the SHA-256 of its field in the
/// account id. Nobody can choose a name with the hash of another subject. Two subjects that have the same
/// by chance share a bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SubjectHash(pub u64);

/// Whom a check names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Named {
    user: Option<Name>,
    address: Option<Name>,
    /// The values of attributes, by the name of the limit that counts by them.
    attributes: BTreeMap<Name, Name>,
}

impl Named {
    /// A user as its application knows it, and the address that it calls from.
    #[must_use]
    pub fn new(user: Option<&str>, address: Option<IpAddr>) -> Self {
        let address = address.map(|address| network(address).to_string());
        Self {
            user: user.and_then(self::user),
            address: address.and_then(|text| Name::new(&text).ok()),
            attributes: BTreeMap::new(),
        }
    }

    /// Sets the value of the attribute that this limit counts by. Any string is accepted.
    pub fn set_attribute(&mut self, limit: Name, value: &str) {
        self.attributes
            .extend(user(value).map(|value| (limit, value)));
    }

    /// The kind and the value that stand in the subject of a limit's account.
    fn subject(&self, limit: &PrincipalLimit) -> Option<(&'static str, &str)> {
        let (kind, named) = match limit.account.unnamed()? {
            Per::User => ("user", self.user.as_ref()),
            Per::Ip => ("ip", self.address.as_ref()),
            Per::Attribute => ("attr", self.attributes.get(&limit.name)),
            Per::Customer | Per::License | Per::Key => return None,
        };
        Some((kind, named.map_or(UNNAMED, Name::as_str)))
    }
}

impl AccountId {
    /// For whom the limit counts, where this is its common account: a user, an address or an attribute.
    #[must_use]
    pub fn unnamed(&self) -> Option<Per> {
        match self.as_str().split('/').nth(3)? {
            "user=-" => Some(Per::User),
            "ip=-" => Some(Per::Ip),
            "attr=-" => Some(Per::Attribute),
            _ => None,
        }
    }

    /// Whether it is that of a single user or address: of those there are as many as callers think
    /// of.
    #[must_use]
    pub fn names_a_caller(&self) -> bool {
        let subject = self.as_str().split('/').nth(3).unwrap_or_default();
        matches!(subject.split_once('='), Some(("user" | "ip" | "attr", value)) if value != UNNAMED)
    }

    /// The common account of the limit that this one is a user's or an address's of; itself for any
    /// other.
    #[must_use]
    pub fn common(&self) -> Self {
        match self
            .as_str()
            .split('/')
            .nth(3)
            .and_then(|s| s.split_once('='))
        {
            Some((kind @ ("user" | "ip" | "attr"), _)) => self.with_subject(kind, UNNAMED),
            _ => self.clone(),
        }
    }

    /// The customer that the account belongs to.
    #[must_use]
    pub fn customer(&self) -> &str {
        self.as_str().split('/').nth(1).unwrap_or_default()
    }

    /// The hash of the account's subject.
    #[must_use]
    pub fn subject_hash(&self) -> SubjectHash {
        let subject = self.as_str().split('/').nth(3).unwrap_or_default();
        let digest: [u8; 32] = Sha256::digest(subject.as_bytes()).into();
        SubjectHash(u64::from_le_bytes(
            digest.first_chunk().copied().unwrap_or_default(),
        ))
    }

    /// The same account for another subject, whose `value` must be valid for its `kind`.
    fn with_subject(&self, kind: &str, value: &str) -> Self {
        let mut fields = self.as_str().splitn(5, '/');
        let [environment, customer, license, _, rest] =
            std::array::from_fn(|_| fields.next().unwrap_or_default());
        let text = [
            environment,
            "/",
            customer,
            "/",
            license,
            "/",
            kind,
            "=",
            value,
            "/",
            rest,
        ];
        Self::from_valid(&text.concat())
    }
}

impl Principal {
    /// The same caller as one whom a check names: its limits per user and per address count in
    /// accounts of their own.
    #[must_use]
    pub fn naming(&self, named: &Named) -> Self {
        let limit = |limit: &PrincipalLimit| {
            let account = match named.subject(limit) {
                Some((kind, value)) => limit.account.with_subject(kind, value),
                None => limit.account.clone(),
            };
            PrincipalLimit {
                account,
                ..limit.clone()
            }
        };
        Self {
            limits: self.limits.iter().map(limit).collect(),
            ..self.clone()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_is_its_name_or_a_hash_that_nobody_can_take_for_a_name() {
        let user = |text: &str| super::user(text).map(|name| name.to_string());
        assert_eq!(user("anna@example.org"), Some("anna@example.org".into()));
        let hashed = user("Jörg Müller").unwrap();
        assert_eq!(hashed, "sha256:70ed695edcbb5b3be3148043f0ce049c");
        assert_ne!(
            user(&hashed).unwrap(),
            hashed,
            "who calls itself so is another"
        );
        assert_ne!(user("-"), Some(UNNAMED.into()));
        assert_ne!(user(&"a".repeat(65)), user(&"a".repeat(66)));
        assert_eq!(user(""), None);
    }

    #[test]
    fn addresses_of_one_network_are_one() {
        let network =
            |text: &str| crate::model::account::network(text.parse().unwrap()).to_string();
        assert_eq!(network("203.0.113.9"), "203.0.113.9");
        assert_eq!(network("::ffff:203.0.113.9"), "203.0.113.9");
        assert_eq!(network("2001:db8:1:2:3:4:5:6"), "2001:db8:1:2::");
        assert_eq!(network("2001:db8:1:2::"), "2001:db8:1:2::");
        assert_eq!(network("::1"), "::");
        assert_eq!(network("64:ff9b::203.0.113.9"), "203.0.113.9");
        assert_eq!(network("64:ff9b::1:0:1"), "64:ff9b::");
        assert!(AccountId::parse("live/acme/acme-free/ip=64:ff9b::/pace/open").is_ok());
    }

    #[test]
    fn an_account_has_one_name_for_each_caller() {
        let account = |subject: &str| {
            let text = format!("live/acme/acme-free/{subject}/calls/open");
            AccountId::parse(&text).ok()
        };
        for good in [
            "user=anna",
            "user=-",
            "ip=-",
            "ip=10.0.0.1",
            "ip=2001:db8::",
        ] {
            assert!(account(good).is_some(), "{good}");
        }
        for bad in [
            "user=",
            "user=a b",
            "user",
            "ip=",
            "ip=here",
            "ip=10.0.0.01",
            "ip=2001:db8::1",
            "ip=::ffff:10.0.0.1",
            "key=k1",
            "customer",
        ] {
            assert_eq!(account(bad), None, "{bad}");
        }
        assert!(AccountId::parse("live/acme/-/user=anna/calls/open").is_err());
        let (anna, common) = (account("user=anna").unwrap(), account("user=-").unwrap());
        assert_eq!(
            (anna.common(), common.common()),
            (common.clone(), common.clone())
        );
        assert_eq!((anna.unnamed(), common.unnamed()), (None, Some(Per::User)));
        assert!(anna.names_a_caller() && !common.names_a_caller());
        let whole = account("license").unwrap();
        assert_eq!((whole.common(), whole.names_a_caller()), (whole, false));
    }
}
