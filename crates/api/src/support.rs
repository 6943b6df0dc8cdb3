//! What answers a customer's questions: searches, entitlements, refusals, explanations and links to the portal.

use crate::catalog::{Customer, Feature, Key, License};
use crate::schema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;
use tollgate_core::model::account::{Environment, Per};
use tollgate_core::model::catalog::{LicenseStatus, Overage};
use tollgate_core::model::terms::Ending;
use tollgate_core::protocol::portal::PortalArea;
use utoipa::{IntoParams, ToSchema};

/// What to search for.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct Search {
    /// A part of an id, a name or a value of the metadata, in any letter case. In a body, it may be a whole key.
    pub q: String,
}

/// At most 20 results of each kind. An exact id comes first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SearchResults {
    /// The customers that match, followed by those of the licenses and keys that do.
    pub customers: Vec<Customer>,
    /// The licenses that match.
    pub licenses: Vec<License>,
    /// The keys that match.
    pub keys: Vec<Key>,
    /// True if further results were left out.
    pub more: bool,
}

/// What a license or key may do, and what it has left. It has the fields of an edge's `/v1/entitlements`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Entitlements {
    /// The customer.
    pub customer: String,
    /// The license.
    pub license: String,
    /// The plan.
    pub plan: String,
    /// The key, if one was asked about.
    pub key: Option<String>,
    /// The key's environment, or `live` for a license.
    #[schema(value_type = schema::Environment)]
    pub environment: Environment,
    /// The license's status.
    #[schema(value_type = schema::LicenseStatus)]
    pub status: LicenseStatus,
    /// Why all requests are refused, such as `license_suspended`. There are then no scopes, features or limits.
    pub refused: Option<String>,
    /// When it stops being accepted, if nothing changes until then.
    pub expires: Option<String>,
    /// Why it does.
    #[schema(value_type = Option<schema::Ending>)]
    pub expiry_reason: Option<Ending>,
    /// Its scopes.
    pub scopes: Vec<String>,
    /// Its features, by name.
    pub features: BTreeMap<String, Feature>,
    /// Its seats, if they are limited.
    pub seats: Option<EntitledSeats>,
    /// Its limits, in the order of the plan.
    pub limits: Vec<EntitledLimit>,
}

/// The seats of a license.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EntitledSeats {
    /// How many it has.
    pub limit: u32,
    /// How many are taken.
    pub in_use: u32,
    /// The time without use after which a seat is freed.
    pub idle_ms: Option<u64>,
}

/// One limit, and what is left of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EntitledLimit {
    /// Its name.
    pub name: String,
    /// `quota`, `rate` or `permits`.
    pub kind: String,
    /// The meter that it counts.
    pub meter: String,
    /// Whom it counts for. If it counts for a key, user, address or attribute that was not named, `used`
    /// and `remaining` are about the requests that name none.
    #[schema(value_type = schema::Per)]
    pub per: Per,
    /// The size of a quota, the burst of a rate, or the number of permits.
    pub limit: u64,
    /// For a rate, its units per hour.
    pub rate_per_hour: Option<u64>,
    /// For a quota, the units of this window that edges have reported.
    pub used: Option<u64>,
    /// What is left, with credits and without overage. For a rate or permits, it is null if no edge answers.
    pub remaining: Option<u64>,
    /// The time until a quota's window ends.
    pub reset_ms: Option<u64>,
    /// The routes that it applies to. It is empty if the limit applies to all.
    pub routes: Vec<String>,
    /// What happens when a quota is used up.
    #[schema(value_type = schema::Overage)]
    pub overage: Overage,
    /// The most units beyond the quota, or null if there is no bound.
    pub overage_cap: Option<u64>,
    /// True if the limit only counts what it would refuse.
    pub shadow: bool,
}

/// The recent refusals of a license.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Refusals {
    /// At most 100 entries, newest first.
    pub refusals: Vec<Refusal>,
    /// The number of edges that are connected to this node.
    pub edges: usize,
    /// How many of them have answered. An edge of release 0.2.0 is not asked.
    pub edges_answered: usize,
}

/// A refusal, or a run of equal ones at one edge with less than a minute between them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Refusal {
    /// When the last one happened, such as `2027-01-31T23:59:00Z`.
    pub time: String,
    /// The same moment, in milliseconds since 1970.
    pub time_ms: u64,
    /// When the first one happened.
    pub first_ms: u64,
    /// How many there were.
    pub count: u64,
    /// The key's public id.
    pub key: String,
    /// The route, if one matched.
    pub route: Option<String>,
    /// The reason, such as `quota_exceeded`.
    pub reason: String,
    /// The limit that refused, if one did.
    pub limit: Option<String>,
    /// The address of the last client.
    pub address: Option<String>,
}

/// A request to explain. It names either a license or a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ExplainRequest {
    /// The license.
    pub license: Option<String>,
    /// The key's public id.
    pub key: Option<String>,
    /// The method. The default is `GET`.
    pub method: Option<String>,
    /// The path. The default is `/`.
    pub path: Option<String>,
    /// The client's IP address.
    #[schema(value_type = Option<String>)]
    pub client_ip: Option<IpAddr>,
    /// The end user.
    pub user: Option<String>,
    /// The attributes that limits count by.
    #[serde(default)]
    pub attributes: BTreeMap<String, String>,
    /// Costs in place of the route's, by meter.
    #[serde(default)]
    pub costs: BTreeMap<String, u64>,
    /// Scopes to require in addition to the route's.
    #[serde(default)]
    pub scopes: Vec<String>,
    /// A feature to require in addition to the route's.
    pub feature: Option<String>,
}

/// How an edge would decide a request now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Explanation {
    /// True if the request would be served.
    pub allowed: bool,
    /// The reason, such as `ok` or `quota_exceeded`.
    pub reason: String,
    /// The limit that would refuse it.
    pub refused_by: Option<String>,
    /// The customer.
    pub customer: String,
    /// The license.
    pub license: String,
    /// The route, if one matches.
    pub route: Option<String>,
    /// The steps that lead to the decision.
    pub explain: Vec<String>,
}

/// The order of summaries: by the customer's name, with the most usage first, or with the fullest quota first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SummaryOrder {
    /// By the customer's name, or its id if it has none.
    #[default]
    Name,
    /// The most units first.
    Usage,
    /// The largest used share of a quota first.
    Quota,
}

/// Which summaries to list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct SummaryQuery {
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// The most rows to return. The default is 100.
    #[param(minimum = 1, maximum = 1000)]
    pub limit: Option<usize>,
    /// List only the licenses on this plan.
    pub plan: Option<String>,
    /// List only the licenses with this status.
    #[param(value_type = Option<schema::LicenseStatus>)]
    pub status: Option<LicenseStatus>,
    /// The order. The default is `name`.
    #[param(inline)]
    pub sort: Option<SummaryOrder>,
    /// The meter whose usage is shown. The default is `requests`.
    pub meter: Option<String>,
}

/// One license with its customer and its usage, or a customer without a license.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Summary {
    /// The customer's id.
    pub customer: String,
    /// The customer's name.
    pub name: Option<String>,
    /// The license.
    pub license: Option<License>,
    /// The license's live usage today and on the 29 days before, in UTC.
    pub units: u64,
    /// The quota per customer or license of which the largest share is used.
    pub quota: Option<EntitledLimit>,
}

/// A page of summaries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SummaryPage {
    /// The rows.
    pub summaries: Vec<Summary>,
    /// The number of rows on all pages.
    pub total: usize,
    /// The value to send as `after` for the next page, or null on the last page.
    pub next: Option<String>,
}

/// A request for a link to the customer portal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewPortalSession {
    /// The customer, whom your application has signed in.
    pub customer: String,
    /// The parts that the customer may use. The default is all of them.
    #[schema(value_type = Option<Vec<schema::PortalArea>>)]
    pub allow: Option<Vec<PortalArea>>,
    /// The page that the portal links back to. Its origin must be in `portal.return_origins`.
    pub return_url: Option<String>,
    /// The reason for the audit log, which is optional here.
    pub reason: Option<String>,
}

/// A link to the customer portal.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PortalLink {
    /// Where to send the customer's browser. It works once, and is a secret until then.
    pub url: String,
    /// When it stops working.
    pub expires_ms: u64,
}

/// A request to end a customer's portal sessions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RevokePortalSessions {
    /// The customer.
    pub customer: String,
    /// The reason for the audit log, which is optional here.
    pub reason: Option<String>,
}

/// The result of ending a customer's portal sessions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RevokedPortalSessions {
    /// How many sessions and unused links have ended.
    pub changed: u32,
}
