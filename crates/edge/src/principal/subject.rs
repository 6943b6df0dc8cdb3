//! Subjects: the users, IP addresses and attribute values within one credential.
//!
//! If a plan has limits per user or per address, the principal under the credential's hash serves
//! the requests that name neither. Each user or address gets a principal with its own cells for those
//! limits and shared cells for the others. That of a quiet subject is a [`Visitor`], which exists for
//! one check. Any other is cached under its own hash ([`HashKeys::subject_hash`]). A subject is only
//! reached through its credential, so revoking a key cuts off its subjects at once.
//! `driver/callers/subjects.rs` creates them.

use super::CachedPrincipal;
use crate::api::Request;
use crate::principal::credential::{Hash, HashKeys};
use std::sync::{Arc, OnceLock};
use tollgate_core::model::account::{Name, Per, network};
use tollgate_core::model::principal::Principal as PrincipalInfo;
use tollgate_core::model::subject::Named;
use tollgate_core::model::terms::CallerTerms;

/// The most subjects in the cache. Beyond that, the least recently used one is evicted. This bound
/// is separate from the one on credentials, so subjects never evict a credential.
pub(crate) const SUBJECTS_MAX: usize = if cfg!(test) { 2000 } else { 100_000 };

/// The principal of a quiet subject, which only the check that has asked for it holds.
#[derive(Clone)]
pub(crate) struct Visitor {
    /// The principal of the credential, on whose usage cells the visitor counts. The visitor may be used
    /// only while the cache has this one, because the driver stops reading the cells of any other.
    /// A counter of the plain rate limiter is its own host.
    pub(crate) host: Arc<CachedPrincipal>,
    pub(crate) principal: Arc<CachedPrincipal>,
}

/// Where the driver leaves the [`Visitor`] for a waiting check.
pub(crate) type VisitorSlot = Arc<OnceLock<Visitor>>;

/// What the limits of a plan tell requests apart by.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct SubjectKeys {
    by_user: bool,
    by_address: bool,
    /// The name of each limit per attribute, with the name of its attribute.
    by_attribute: Vec<(Name, Name)>,
}

impl SubjectKeys {
    pub(crate) fn of(info: &PrincipalInfo, terms: &CallerTerms) -> Self {
        let has = |per| {
            let mut accounts = info.limits.iter().map(|limit| limit.account.unnamed());
            accounts.any(|unnamed| unnamed == Some(per))
        };
        let limits = terms.plan.limits.iter();
        let by_attribute =
            limits.filter_map(|(name, of)| Some((name.clone(), of.attribute.clone()?)));
        Self {
            by_user: has(Per::User),
            by_address: has(Per::Ip),
            by_attribute: by_attribute.collect(),
        }
    }

    #[inline]
    pub(crate) fn is_none(&self) -> bool {
        !self.by_user && !self.by_address && self.by_attribute.is_empty()
    }

    /// The limits per attribute for which the request has a value, each with that value.
    fn values<'a>(&'a self, request: &'a Request<'_>) -> impl Iterator<Item = (&'a Name, &'a str)> {
        let limits = self.by_attribute.iter();
        limits
            .filter_map(|(limit, attribute)| Some((limit, request.attribute(attribute.as_str())?)))
    }

    /// The subject of a request, for the driver.
    pub(crate) fn named(&self, request: &Request<'_>) -> Named {
        let mut named = Named::new(request.user, request.source);
        for (limit, value) in self.values(request) {
            named.set_attribute(limit.clone(), value);
        }
        named
    }
}

impl HashKeys {
    /// The hash of a request's subject within a credential, or `None` if the request names nothing
    /// that `keys` counts by. It does not allocate.
    pub(crate) fn subject_hash(
        &self,
        mut credential: u128,
        keys: &SubjectKeys,
        request: &Request<'_>,
    ) -> Option<Hash> {
        let user = request.user.filter(|user| keys.by_user && !user.is_empty());
        let address = request.source.filter(|_| keys.by_address);
        let mut has_attribute = false;
        for (limit, value) in keys.values(request) {
            let [limit, value] = [limit.as_str(), value].map(|text| self.bits(text.as_bytes()));
            credential = self.hash_of([credential, limit, value]).bits();
            has_attribute = true;
        }
        if user.is_none() && address.is_none() && !has_attribute {
            return None;
        }
        let user = user.map_or(0, |user| self.bits(user.as_bytes()));
        // The result is never 0, and an IPv4 address never equals an IPv6 network.
        let address = address.map_or(0, |address| match network(address) {
            std::net::IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
            std::net::IpAddr::V6(address) => address.to_bits() | 1,
        });
        Some(self.hash_of([credential, user, address]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::IpAddr;

    const BOTH: SubjectKeys = SubjectKeys {
        by_user: true,
        by_address: true,
        by_attribute: Vec::new(),
    };

    #[test]
    fn callers_are_told_apart_by_what_limits_count_and_by_nothing_else() {
        let keys = HashKeys::new((1, 2));
        let place = |apart: SubjectKeys, user, address: Option<&str>| {
            let source = address.map(|text| text.parse::<IpAddr>().unwrap());
            let request = Request {
                user,
                source,
                ..Request::new("k")
            };
            keys.subject_hash(7, &apart, &request)
        };
        let (anna, here) = (Some("anna"), Some("10.0.0.1"));
        let by_user = || SubjectKeys {
            by_address: false,
            ..BOTH
        };
        assert_eq!(place(by_user(), anna, here), place(by_user(), anna, None));
        assert_eq!(place(by_user(), None, here), None, "it names no user");
        assert_eq!(place(by_user(), Some(""), here), None);
        assert_eq!(place(SubjectKeys::default(), anna, here), None);
        let all = [
            place(BOTH, anna, here),
            place(BOTH, anna, None),
            place(BOTH, None, here),
            place(BOTH, Some("bert"), here),
            place(BOTH, anna, Some("::")),
            place(BOTH, anna, Some("2001:db8::")),
            place(BOTH, anna, Some("2001:db8:0:1::")),
        ];
        for (at, one) in all.iter().enumerate() {
            assert!(one.is_some() && !all[..at].contains(one), "{at}");
        }
        let same = place(BOTH, anna, Some("2001:db8::1"));
        assert_eq!(same, place(BOTH, anna, Some("2001:db8::2")), "one /64");
        let mapped = place(BOTH, anna, Some("::ffff:10.0.0.1"));
        assert_eq!(mapped, place(BOTH, anna, here));
    }
}
