//! The licensing terms of plans, limits, licenses and keys, beyond what [`super::catalog`] holds.
//!
//! The records in [`super::catalog`] cannot gain fields. These types are stored beside them in the
//! [tagged encoding](crate::base::tagged), and need cluster version 2. A default value means that
//! the record has no further terms. Every field must be left out of the encoding at its default.

use crate::base::ids::Units;
use crate::base::tagged::is_default;
use crate::base::time::LedgerTime;
use crate::model::account::Name;
use crate::model::catalog::{Allowance, LicenseStatus};
use core::net::IpAddr;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// The meter that every catalog has, and that a check's plain `cost` counts on.
pub const REQUESTS: &str = "requests";
/// The most meters in a catalog, including [`REQUESTS`].
pub const METERS_MAX: usize = 64;
/// The most meters that one request may have a cost on.
pub const METERS_PER_REQUEST_MAX: usize = 8;
/// The most limits of one plan. The rate of a `throttle` overage counts as one.
pub const PLAN_LIMITS_MAX: usize = 64;
/// The most limits that apply to one request.
pub const LIMITS_PER_REQUEST_MAX: usize = 16;
/// The most attributes that the limits of one plan count by.
pub const ATTRIBUTES_MAX: usize = 8;
/// The longest scope, in bytes.
pub const SCOPE_BYTES_MAX: usize = 200;
/// The most networks that one key may be restricted to.
pub const NETWORKS_MAX: usize = 256;
/// The largest encoded item, such as a plan with its terms. It must fit into one log entry.
pub const ITEM_BYTES_MAX: usize = 40 * 1024;
/// The cap of a billed overage that states none. No real usage reaches it.
pub const UNCAPPED: Units = 1 << 62;

/// A permission that a route can require, such as `orders:write`. It is a scope token of RFC 6749.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Scope(Arc<str>);

/// The error for a string that cannot be a scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a scope must be 1 to {SCOPE_BYTES_MAX} printable ASCII characters without spaces, commas, quotes or backslashes"
)]
pub struct ScopeError;

impl Scope {
    /// The scope as it is written.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Scope {
    type Err = ScopeError;

    fn from_str(text: &str) -> Result<Self, ScopeError> {
        let is_allowed = |byte: u8| byte.is_ascii_graphic() && !b"\"\\,".contains(&byte);
        let is_valid = (1..=SCOPE_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed);
        is_valid.then(|| Self(text.into())).ok_or(ScopeError)
    }
}

impl TryFrom<String> for Scope {
    type Error = ScopeError;

    fn try_from(text: String) -> Result<Self, ScopeError> {
        text.parse()
    }
}

impl Borrow<str> for Scope {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A range of IP addresses, such as `203.0.113.0/24`. A single address is read as its own range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Network(IpNet);

/// The error for a string that is neither an address nor a network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected an IP address or a network, such as 203.0.113.0/24")]
pub struct NetworkError;

impl Network {
    /// True if the address is in this range, also when an IPv4 address is written as IPv6.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        let plain = crate::model::account::before_nat64(address).to_canonical();
        self.0.contains(&address) || self.0.contains(&plain)
    }
}

impl FromStr for Network {
    type Err = NetworkError;

    fn from_str(text: &str) -> Result<Self, NetworkError> {
        let single = || text.parse::<IpAddr>().map(|ip| ip.to_canonical().into());
        let network: IpNet = text.parse().or_else(|_| single()).or(Err(NetworkError))?;
        Ok(Self(network.trunc()))
    }
}

impl TryFrom<String> for Network {
    type Error = NetworkError;

    fn try_from(text: String) -> Result<Self, NetworkError> {
        text.parse()
    }
}

impl From<Network> for String {
    fn from(network: Network) -> Self {
        network.to_string()
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Something that is counted, such as tokens or bytes. A meter is never removed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Meter {
    /// Its name in routes, limits and usage records.
    pub id: Name,
    /// What one unit is called, for display.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unit: Option<String>,
}

/// The value of a feature in a plan.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Feature {
    /// The plan has the feature or does not.
    Flag(bool),
    /// A number that the application enforces, such as the number of projects.
    Number(u64),
    /// A value that the application interprets, such as a support tier.
    Text(String),
}

impl Feature {
    /// True unless the value is `false`, 0 or empty.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        match self {
            Self::Flag(flag) => *flag,
            Self::Number(number) => *number > 0,
            Self::Text(text) => !text.is_empty(),
        }
    }
}

/// How many distinct users one license may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Seats {
    /// The number of seats.
    pub count: u32,
    /// If this is set, the seats float: one is freed after this many ms without use.
    #[serde(default, skip_serializing_if = "is_default")]
    pub idle_ms: Option<u64>,
}

impl Seats {
    /// The seats of a license, given those of its plan and its own number. Only the plan says whether
    /// they float.
    pub(crate) fn of_license(of_plan: Option<Self>, own: Option<u32>) -> Option<Self> {
        let idle_ms = of_plan.and_then(|seats| seats.idle_ms);
        own.map(|count| Self { count, idle_ms }).or(of_plan)
    }
}

/// What one version of a plan grants besides its limits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct PlanTerms {
    /// The scopes that its keys have, unless a key has fewer.
    #[serde(skip_serializing_if = "is_default")]
    pub scopes: BTreeSet<Scope>,
    /// Its features.
    #[serde(skip_serializing_if = "is_default")]
    pub features: BTreeMap<Name, Feature>,
    /// The seats of each license. `None` allows any number of users.
    #[serde(skip_serializing_if = "is_default")]
    pub seats: Option<Seats>,
    /// Further terms of its limits, by name. A limit with default terms has no entry.
    #[serde(skip_serializing_if = "is_default")]
    pub limits: BTreeMap<Name, LimitTerms>,
}

/// Further terms of one limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct LimitTerms {
    /// The routes that it applies to. If this is empty, it applies to every request that has a cost
    /// on its meter.
    #[serde(skip_serializing_if = "is_default")]
    pub routes: BTreeSet<Name>,
    /// For a limit per attribute, the attribute's name.
    #[serde(skip_serializing_if = "is_default")]
    pub attribute: Option<Name>,
    /// How many units a quota admits beyond what it includes. It is set exactly if the quota's
    /// overage is not `reject`, and is [`UNCAPPED`] if the plan states no cap.
    #[serde(skip_serializing_if = "is_default")]
    pub overage_cap: Option<Units>,
    /// Marks the rate of a `throttle` overage, and names its quota. Such a rate is an ordinary
    /// limit named `QUOTA:throttle`, but applies only to usage beyond the quota.
    #[serde(skip_serializing_if = "is_default")]
    pub throttles: Option<Name>,
    /// If this is set, the limit counts what it would refuse and refuses nothing.
    #[serde(skip_serializing_if = "is_default")]
    pub shadow: bool,
    /// Who bears the units that a crash loses.
    #[serde(skip_serializing_if = "is_default")]
    pub after_crash: AfterCrash,
}

/// What becomes of the units that a crashed edge or node held.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AfterCrash {
    /// They count as used, so the limit is never exceeded.
    #[default]
    Forfeit,
    /// The customer gets them back. A quota can then be exceeded by the usage that was not reported
    /// yet, and a rate by one burst.
    Refund,
}

/// Further terms of a license.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct LicenseTerms {
    /// The first moment at which its keys are refused as `license_expired`.
    #[serde(skip_serializing_if = "is_default")]
    pub expires: Option<LedgerTime>,
    /// How long it keeps working after it becomes `past_due`, in ms. `None` means
    /// [`PAST_DUE_GRACE_MS`].
    #[serde(skip_serializing_if = "is_default")]
    pub past_due_grace_ms: Option<u64>,
    /// Amounts that replace those of the plan, by the name of the limit.
    #[serde(skip_serializing_if = "is_default")]
    pub overrides: BTreeMap<Name, Override>,
    /// The number of seats that replaces the plan's. It needs cluster version 4.
    #[serde(skip_serializing_if = "is_default")]
    pub seats: Option<u32>,
    /// If this is set, its billing periods begin each month on this day and at this time, in UTC. It is
    /// a whole second, and needs cluster version 5.
    #[serde(skip_serializing_if = "is_default")]
    pub billing_anchor: Option<LedgerTime>,
}

/// The default grace period of a `past_due` license: seven days.
pub const PAST_DUE_GRACE_MS: u64 = 7 * 24 * 3_600_000;

/// One license's own amount for one limit.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Override {
    /// The amount. It is ignored while the plan has no limit of that name and kind.
    pub amount: Amount,
    /// The first moment at which the plan's amount applies again.
    #[serde(default, skip_serializing_if = "is_default")]
    pub until: Option<LedgerTime>,
}

/// The amount of an [`Override`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Amount {
    /// The units of a quota.
    Quota(Units),
    /// A rate and its burst.
    Rate(crate::model::catalog::Pace),
    /// The number of concurrent requests.
    Permits(Units),
}

impl Amount {
    /// Compares this with what a limit allows. Returns `None` if that is of another kind.
    pub(crate) fn compare(self, allowance: Allowance) -> Option<Ordering> {
        Some(match (self, allowance) {
            (Self::Quota(own), Allowance::Quota(quota)) => own.cmp(&quota.units),
            (Self::Rate(own), Allowance::Rate(it)) => {
                (own.rate, own.burst).cmp(&(it.rate, it.burst))
            }
            (Self::Permits(own), Allowance::Permits(permits)) => own.cmp(&permits),
            _ => return None,
        })
    }
}

/// Restrictions of one key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyTerms {
    /// If this is set, the key has only those of its plan's scopes that are listed here.
    #[serde(skip_serializing_if = "is_default")]
    pub scopes: Option<BTreeSet<Scope>>,
    /// The first moment at which it is refused as `credential_expired`.
    #[serde(skip_serializing_if = "is_default")]
    pub expires: Option<LedgerTime>,
    /// The addresses that it may be used from. If this is empty, any address may use it.
    #[serde(skip_serializing_if = "is_default")]
    pub allow_ip: Vec<Network>,
}

/// Why a caller stops being accepted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ending {
    /// The presented secret was rotated, and its overlap ends.
    #[default]
    SecretRotated,
    /// The key expires.
    KeyExpired,
    /// The license expires.
    LicenseExpired,
    /// The grace period of a `past_due` license ends.
    PastDue,
}

/// The terms that an edge receives together with a [`Principal`](super::principal::Principal).
///
/// They contain no name of a customer, license or key, so that callers can share one copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct CallerTerms {
    /// The plan's terms, with the scopes narrowed to those of the key and the seats of the license.
    #[serde(skip_serializing_if = "is_default")]
    pub plan: PlanTerms,
    /// The catalog's meters other than [`REQUESTS`].
    #[serde(skip_serializing_if = "is_default")]
    pub meters: BTreeSet<Name>,
    /// The quotas that prepaid credits extend, so that more may remain than the plan includes.
    #[serde(skip_serializing_if = "is_default")]
    pub credited: BTreeSet<Name>,
    /// The addresses that the key may be used from. If this is empty, any address may use it.
    #[serde(skip_serializing_if = "is_default")]
    pub allow_ip: Vec<Network>,
    /// What happens at the principal's `valid_until`.
    #[serde(skip_serializing_if = "is_default")]
    pub ending: Ending,
    /// The license's status, unless it is `active`.
    #[serde(skip_serializing_if = "is_default")]
    pub status: Option<LicenseStatus>,
    /// This is set only in the answer to a [`Lookup::Verifier`](super::identity::Lookup::Verifier).
    #[serde(skip_serializing_if = "is_default")]
    pub verifier: Option<super::identity::Verifier>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scopes_are_oauth_scope_tokens_that_can_be_listed_with_commas() {
        for good in ["orders:write", "https://api.example/auth/mail.read", "*"] {
            assert_eq!(good.parse::<Scope>().unwrap().as_str(), good);
        }
        for bad in ["", "a b", "a,b", "a\"", "é", "a\n", &"x".repeat(201)] {
            assert_eq!(bad.parse::<Scope>(), Err(ScopeError), "{bad}");
        }
    }

    #[test]
    fn a_network_contains_its_addresses_however_they_are_written() {
        let contains = |network: &str, address: &str| {
            let network: Network = network.parse().unwrap();
            network.contains(address.parse().unwrap())
        };
        assert!(contains("203.0.113.7/24", "203.0.113.200"));
        assert!(contains("203.0.113.7", "::ffff:203.0.113.7"));
        assert!(contains("2001:db8::/32", "2001:db8:1::1"));
        assert!(!contains("203.0.113.7", "203.0.113.8"));
        assert_eq!("10.0.0.0/33".parse::<Network>(), Err(NetworkError));
    }
}
