//! The catalog file that operators write, with its meters, routes, plans, customers, licenses and
//! keys.
//!
//! This crate reads no files. The caller deserializes TOML or JSON into a [`CatalogFile`], and
//! [`CatalogFile::validate`] reports all problems at once, each with the path of its field.
//! Problems that depend on the stored catalog, such as an unknown plan, are reported later by the
//! ledger in the same form. Fields and values that this version does not support are rejected by
//! name, never ignored.
//!
//! Applying a file creates or updates the records that it names and leaves all others unchanged.
//! Routes are the exception: the routes of a file replace all routes of the catalog.
//! An identity provider or a declared caller is removed by an entry with `remove = true`.

mod check;
mod credentials;
mod export;
pub mod field;
mod imported_key;
mod warnings;

pub use check::{Expiry, FileItems, FileKey};
pub use credentials::{AnonymousEntry, IdentityProviderEntry, OauthClientEntry, SigningKeyEntry};
pub use export::calendar_fields;
use field::{Field, Withheld};
pub use imported_key::{IMPORT_REQUEST_KEYS_MAX, ImportedKeyEntry};
use serde::{Deserialize, Serialize};

/// A catalog file as it was written. Unknown fields are refused by name when it is read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CatalogFile {
    /// `[[meter]]`
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub meter: Vec<MeterEntry>,
    /// `[[route]]`. They replace all routes of the catalog. `None` leaves the routes as they are.
    #[serde(rename = "route", skip_serializing_if = "Option::is_none")]
    pub routes: Option<Vec<RouteEntry>>,
    /// `[[plan]]`
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub plan: Vec<PlanEntry>,
    /// `[[customer]]`
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub customer: Vec<CustomerEntry>,
    /// `[[license]]`
    #[serde(alias = "licence", skip_serializing_if = "Vec::is_empty")]
    pub license: Vec<LicenseEntry>,
    /// `[[key]]`
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub key: Vec<KeyEntry>,
    /// `[[identity_provider]]`
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub identity_provider: Vec<IdentityProviderEntry>,
    /// `[[oauth_client]]`
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub oauth_client: Vec<OauthClientEntry>,
    /// `[[signing_key]]`
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub signing_key: Vec<SigningKeyEntry>,
    /// `[anonymous]`
    #[serde(skip_serializing_if = "Option::is_none")]
    pub anonymous: Option<AnonymousEntry>,
    /// No file fills this list, and anything in it is rejected. Use [`Self::routes`].
    #[serde(skip)]
    pub route: Vec<Field>,
}

/// A meter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MeterEntry {
    /// A name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<Field>,
    /// What one unit is called, for display.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unit: Option<Field>,
}

/// A route of the guarded API.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RouteEntry {
    /// A name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<Field>,
    /// `match`: the methods and the path, such as `GET /v1/orders/{id}`.
    #[serde(rename = "match", skip_serializing_if = "Option::is_none")]
    pub pattern: Option<Field>,
    /// If this is `true`, requests need no credential and nothing is counted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub public: Option<Field>,
    /// The scopes that a caller needs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scopes: Option<Field>,
    /// The feature that the plan must have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub feature: Option<Field>,
    /// What a request costs, by meter. The default is one unit of `requests`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cost: Option<Field>,
    /// The units that are held while the request runs, by meter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reserve: Option<Field>,
    /// Where the real usage is read afterwards, by meter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub measure: Option<Field>,
    /// `always` (the default) or `success`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub charge_on: Option<Field>,
}

/// A plan. Other limits or terms than its newest version's make the next version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PlanEntry {
    /// A name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<Field>,
    /// The scopes that its keys have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scopes: Option<Field>,
    /// Its features, each with `true`, `false`, a number or a string.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub features: Option<Field>,
    /// How many distinct users a license may have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seats: Option<Field>,
    /// With seats: the time without use after which a seat is freed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seat_idle: Option<Field>,
    /// `[[plan.limit]]`, at most 64 of them. A plan without any is unlimited.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub limit: Vec<LimitEntry>,
}

/// A limit of a plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LimitEntry {
    /// A name, once per plan, stable across versions: it is a part of the account.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<Field>,
    /// What is counted: `requests` (the default) or a declared meter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub meter: Option<Field>,
    /// For whom: `customer` (the default), `license`, `key`, `user`, `ip` or `attribute:NAME`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub per: Option<Field>,
    /// Units allowed: 0 (nothing) to 2^63 − 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quota: Option<Field>,
    /// What it counts in: `open`, `hour`, `day`, `month` or `billing_period`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub window: Option<Field>,
    /// What happens at its end: `reject` (the default), `bill`, `grace` or `throttle`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overage: Option<Field>,
    /// The most units that are admitted beyond the quota. `grace` requires it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overage_cap: Option<Field>,
    /// With `throttle`: the rate at which units are admitted beyond the quota.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub throttle_rate: Option<Field>,
    /// With `throttle`: the burst of that rate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub throttle_burst: Option<Field>,
    /// Instead of a quota: how fast, such as `10/s` or `600/min`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<Field>,
    /// With a rate: how many may come at once after a pause; as many as come in a second, at least
    /// 1, when left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub burst: Option<Field>,
    /// Instead of a quota: how many at a time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub permits: Option<Field>,
    /// What edges do while no node answers for it: `deny` (also when left out), `emergency` or
    /// `allow`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_unavailable: Option<Field>,
    /// The ids of the routes that it applies to. By default it applies to all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub routes: Option<Field>,
    /// If this is `true`, the limit counts what it would refuse and refuses nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shadow: Option<Field>,
    /// What becomes of the units that a crashed process held: `forfeit` (the default) or `refund`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after_crash: Option<Field>,
}

/// A customer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CustomerEntry {
    /// A name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<Field>,
    /// A name for people. If it is left out, the name stays as it is. An empty one removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<Field>,
    /// A table of strings that replaces the metadata. If it is left out, the metadata stays.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Field>,
    /// Whose days and months its windows follow, as in `Europe/Berlin`; UTC when left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<Field>,
    /// The day of the month on which billing periods begin: 1 (also when left out) to 31, in a
    /// shorter month the last.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub billing_day: Option<Field>,
}

/// A license.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LicenseEntry {
    /// A name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<Field>,
    /// Who pays; cannot change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub customer: Option<Field>,
    /// The plan.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plan: Option<Field>,
    /// A version that stands, to stay on it; follows the newest when left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plan_version: Option<Field>,
    /// `active`, `trialing`, `past_due`, `suspended` or `cancelled`. If it is left out, the status
    /// stays as it is, and a new license is active.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<Field>,
    /// As for a customer, whose it is when left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<Field>,
    /// As for a customer, whose it is when left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub billing_day: Option<Field>,
    /// With another plan or version than before: what becomes of use in windows that are open.
    /// `keep` (also when left out) counts on, `prorate` too, under a limit that is the old one in
    /// part, `reset` begins to count.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_switch: Option<Field>,
    /// When the license stops working.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires: Option<Field>,
    /// How long it keeps working after it becomes `past_due`. The default is seven days.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub past_due_grace: Option<Field>,
    /// `[[license.override]]`
    #[serde(rename = "override", skip_serializing_if = "Vec::is_empty")]
    pub overrides: Vec<OverrideEntry>,
}

/// A license's own amount for one limit of its plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct OverrideEntry {
    /// The name of the limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<Field>,
    /// The units of a quota.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quota: Option<Field>,
    /// The rate of a rate limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<Field>,
    /// With a rate: its burst.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub burst: Option<Field>,
    /// The permits of a concurrency limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub permits: Option<Field>,
    /// When the plan's amount applies again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<Field>,
}

/// A key. A file never carries a secret, only its SHA-256.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct KeyEntry {
    /// The public id: the 12 characters after the prefix of the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<Field>,
    /// A name for people. If it is left out, the name stays as it is. An empty one removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<Field>,
    /// A table of strings that replaces the metadata. If it is left out, the metadata stays.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Field>,
    /// The license; cannot change.
    #[serde(alias = "licence", skip_serializing_if = "Option::is_none")]
    pub license: Option<Field>,
    /// `live` (also when left out) or `test`; cannot change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub environment: Option<Field>,
    /// SHA-256 of the secret in hexadecimal; needed when the key is new.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_sha256: Option<Field>,
    /// The scopes of its plan that the key has. If an entry states `scopes`, `expires` or
    /// `allow_ip`, the three together replace the key's restrictions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scopes: Option<Field>,
    /// When the key stops working.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires: Option<Field>,
    /// The addresses and networks that may use the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allow_ip: Option<Field>,
    /// Refused, and never shown.
    #[serde(skip_serializing)]
    pub secret: Option<Withheld>,
}
