//! Customers, licenses, plans, meters, routes and identity providers, as responses show them.

use super::PlanEntry;
use crate::common::{is_default, page};
use crate::schema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tollgate_core::catalog::file;
use tollgate_core::model::account::Per;
use tollgate_core::model::catalog::{LicenseStatus, OnSwitch, OnUnavailable, Overage};
use tollgate_core::model::llm::{LlmFormat, WhenShort};
use tollgate_core::model::routes::{ChargeOn, Measure, PathRules};
use tollgate_core::model::terms::AfterCrash;
use tollgate_core::model::window::Window;
use utoipa::{IntoParams, ToSchema};

/// A customer, who pays for one or more licenses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Customer {
    /// Its id.
    pub id: String,
    /// Its name for people.
    #[serde(default)]
    pub name: Option<String>,
    /// Your own data about it.
    #[serde(default)]
    pub metadata: BTreeMap<String, String>,
    /// The calendar that its windows follow.
    pub calendar: Calendar,
    /// When the calendar last changed.
    pub calendar_changed: CalendarChanges,
    /// The windows that a change of plan prorated or reset.
    pub switched: Vec<SwitchedWindow>,
}

/// The search of `GET /customers`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct CustomerSearch {
    /// List only the customers whose id or name contains this text, in any letter case.
    pub q: Option<String>,
    /// List only the customers with these ids, with commas between them.
    pub ids: Option<String>,
}

/// The time zone and billing day that a customer or license states.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Calendar {
    /// The time zone. Without one, a license follows its customer, and a customer uses UTC.
    pub time_zone: Option<TimeZone>,
    /// The day of the month on which billing periods begin.
    pub billing_day: Option<u8>,
}

/// A time zone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TimeZone {
    /// Its IANA name.
    pub name: String,
    /// The rule that gives its offsets from UTC.
    pub rule: String,
}

/// When each part of a calendar last changed, in ms since 1970. It is 0 if it never did.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CalendarChanges {
    /// When the time zone changed.
    pub time_zone: u64,
    /// When the billing day changed.
    pub billing_day: u64,
}

/// A window that a change of plan prorated or reset. Times are in ms since 1970.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SwitchedWindow {
    /// The name of the limit.
    pub name: String,
    /// Whom the limit counts for.
    #[schema(value_type = schema::Per)]
    pub per: Per,
    /// The kind of window.
    #[schema(value_type = String)]
    pub window: Window,
    /// When the present count began.
    pub start: u64,
    /// When the window ends.
    pub end: u64,
    /// The end of the part that earlier plans pay for.
    pub until: u64,
    /// The units that earlier plans give.
    pub units: u64,
    /// The remainder from prorating those units.
    pub rest: u64,
    /// The counts that were begun under other plans.
    pub counted: Vec<CountedPlan>,
}

/// A count that was begun under another plan. Times are in ms since 1970.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CountedPlan {
    /// The plan.
    pub plan: String,
    /// When the count began.
    pub start: u64,
    /// The end of the part that earlier plans pay for.
    pub until: u64,
    /// The units that earlier plans give.
    pub units: u64,
    /// The remainder from prorating those units.
    pub rest: u64,
}

/// A license, which puts a customer on a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct License {
    /// Its id.
    pub id: String,
    /// The customer.
    pub customer: String,
    /// The plan.
    pub plan: String,
    /// The version of the plan that it is pinned to. Null follows the newest.
    pub version: Option<u32>,
    /// `active`, `trialing`, `past_due`, `suspended` or `cancelled`.
    #[schema(value_type = schema::LicenseStatus)]
    pub status: LicenseStatus,
    /// Its own calendar, where that differs from the customer's.
    pub calendar: Calendar,
    /// When its calendar last changed.
    pub calendar_changed: CalendarChanges,
    /// When the customer's calendar had last changed, as of the license's last change.
    pub customer_changed: CalendarChanges,
    /// What its last change of plan did to open windows: `keep`, `prorate` or `reset`.
    #[schema(value_type = schema::OnSwitch)]
    pub on_switch: OnSwitch,
    /// The plans that it was on before.
    pub former_plans: Vec<FormerPlan>,
    /// The windows that a change of plan prorated or reset.
    pub switched: Vec<SwitchedWindow>,
    /// Its expiry, overrides and seats.
    #[serde(default)]
    pub terms: LicenseTerms,
    /// When it became `past_due`.
    #[serde(default)]
    pub past_due_since_ms: Option<u64>,
    /// The change of its plan or seats that waits for its time.
    #[serde(default, skip_serializing_if = "is_default")]
    pub scheduled: Option<ScheduledChange>,
    /// After an update: what is valid but probably not intended.
    #[serde(default, skip_serializing_if = "is_default")]
    pub warnings: Vec<String>,
}

/// A later change of a license's plan or seats.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ScheduledChange {
    /// When it takes effect, in ms since 1970.
    pub at: u64,
    /// True if it was scheduled for the end of the billing period.
    pub at_period_end: bool,
    /// The new plan. Null keeps the plan.
    pub plan: Option<String>,
    /// The version of the new plan to stay on. Null follows the newest.
    pub version: Option<u32>,
    /// What the new plan does to open windows. Null means `keep`.
    #[schema(value_type = Option<schema::OnSwitch>)]
    pub on_switch: Option<OnSwitch>,
    /// The license's new number of seats.
    pub seats: Option<u32>,
    /// True if the license returns to its plan's number of seats.
    pub unset_seats: bool,
}

/// A plan that a license has left.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FormerPlan {
    /// The plan's id, and the version that the license was pinned to.
    #[schema(value_type = Vec<serde_json::Value>, min_items = 2, max_items = 2)]
    pub plan: (String, Option<u32>),
    /// When the license left it, in ms since 1970.
    pub left_at: u64,
}

/// The further terms of a license. Fields that have their default are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct LicenseTerms {
    /// When it stops working, in ms since 1970.
    #[serde(skip_serializing_if = "is_default")]
    pub expires: Option<u64>,
    /// How long it keeps working after it becomes `past_due`.
    #[serde(skip_serializing_if = "is_default")]
    pub past_due_grace_ms: Option<u64>,
    /// Its own amounts, by the name of the limit.
    #[serde(skip_serializing_if = "is_default")]
    pub overrides: BTreeMap<String, Override>,
    /// Its own number of seats, which replaces the plan's.
    #[serde(skip_serializing_if = "is_default")]
    pub seats: Option<u32>,
    /// The day of the month and the time at which its billing periods begin, in ms since 1970.
    #[serde(skip_serializing_if = "is_default")]
    pub billing_anchor: Option<u64>,
}

/// A license's own amount for one limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Override {
    /// The amount.
    pub amount: Amount,
    /// When the plan's amount applies again, in ms since 1970.
    #[serde(default, skip_serializing_if = "is_default")]
    pub until: Option<u64>,
}

/// The amount of an override.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Amount {
    /// The units of a quota.
    Quota(u64),
    /// A rate limit.
    Rate(RateLimit),
    /// The permits of a concurrency limit.
    Permits(u64),
}

/// A rate and its burst.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RateLimit {
    /// Units per hour.
    pub rate: u64,
    /// The units that may come at once after a pause.
    pub burst: u64,
}

/// One version of a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Plan {
    /// Its id.
    pub id: String,
    /// The version, from 1.
    pub version: u32,
    /// Its limits.
    pub limits: Vec<Limit>,
    /// Its scopes, features and seats.
    #[serde(default)]
    pub terms: PlanTerms,
    /// The same plan with the fields of a request, ready to be edited. Listings leave it out.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schema(value_type = Option<PlanEntry>)]
    pub definition: Option<file::PlanEntry>,
    /// After an update: what is valid but probably not intended.
    #[serde(default, skip_serializing_if = "is_default")]
    pub warnings: Vec<String>,
}

/// A limit of a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Limit {
    /// Its name.
    pub name: String,
    /// The meter that it counts.
    pub meter: String,
    /// Whom it counts for: `customer`, `license`, `key`, `user`, `ip` or `attribute`.
    #[schema(value_type = schema::Per)]
    pub per: Per,
    /// What it allows.
    pub allowance: Allowance,
    /// What edges do while no node answers: `deny`, `emergency` or `allow`.
    #[schema(value_type = schema::OnUnavailable)]
    pub on_unavailable: OnUnavailable,
}

/// What a limit allows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Allowance {
    /// A number of units in each window.
    Quota(Quota),
    /// A rate.
    Rate(RateLimit),
    /// A number of concurrent requests.
    Permits(u64),
}

/// A number of units in each window.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Quota {
    /// The units.
    pub units: u64,
    /// The window, such as `day` or `billing_period`.
    #[schema(value_type = String)]
    pub window: Window,
    /// What happens when the units are used up: `reject`, `bill`, `grace` or `throttle`.
    #[schema(value_type = schema::Overage)]
    pub overage: Overage,
}

/// The further terms of a plan. Fields that have their default are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct PlanTerms {
    /// The scopes that its keys have.
    #[serde(skip_serializing_if = "is_default")]
    pub scopes: Vec<String>,
    /// Its features, by name.
    #[serde(skip_serializing_if = "is_default")]
    pub features: BTreeMap<String, Feature>,
    /// The seats of each license.
    #[serde(skip_serializing_if = "is_default")]
    pub seats: Option<SeatTerms>,
    /// The further terms of its limits, by name.
    #[serde(skip_serializing_if = "is_default")]
    pub limits: BTreeMap<String, LimitTerms>,
}

/// The value of a feature.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
pub enum Feature {
    /// On or off.
    Flag(bool),
    /// A number.
    Number(u64),
    /// A string.
    Text(String),
}

/// How many users a license may have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SeatTerms {
    /// The number of seats.
    pub count: u32,
    /// The time without use after which a seat is freed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub idle_ms: Option<u64>,
}

/// The further terms of a limit. Fields that have their default are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct LimitTerms {
    /// The routes that it applies to.
    #[serde(skip_serializing_if = "is_default")]
    pub routes: Vec<String>,
    /// The attribute that it counts by.
    #[serde(skip_serializing_if = "is_default")]
    pub attribute: Option<String>,
    /// The most units beyond the quota. 2^62 means that there is no cap.
    #[serde(skip_serializing_if = "is_default")]
    pub overage_cap: Option<u64>,
    /// The quota whose overage this rate throttles.
    #[serde(skip_serializing_if = "is_default")]
    pub throttles: Option<String>,
    /// True if the limit only counts what it would refuse.
    #[serde(skip_serializing_if = "is_default")]
    pub shadow: bool,
    /// `refund` if the units that a crash lost are given back.
    #[serde(skip_serializing_if = "is_default")]
    #[schema(value_type = schema::AfterCrash)]
    pub after_crash: AfterCrash,
}

/// Something that is counted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Meter {
    /// Its id.
    pub id: String,
    /// What one unit is called.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unit: Option<String>,
}

/// A route of the guarded API. Fields that have their default are left out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Route {
    /// Its id.
    pub id: String,
    /// The methods and the path.
    #[serde(rename = "match")]
    pub pattern: String,
    /// True if requests need no credential.
    #[serde(default, skip_serializing_if = "is_default")]
    pub public: bool,
    /// The scopes that a caller needs.
    #[serde(default, skip_serializing_if = "is_default")]
    pub scopes: Vec<String>,
    /// The feature that the plan must have.
    #[serde(default, skip_serializing_if = "is_default")]
    pub feature: Option<String>,
    /// What a request costs, by meter.
    #[serde(default, skip_serializing_if = "is_default")]
    pub cost: BTreeMap<String, u64>,
    /// The units that are held while a request runs, by meter.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reserve: BTreeMap<String, u64>,
    /// Where the real usage is read afterwards, by meter.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schema(value_type = BTreeMap<String, String>)]
    pub measure: BTreeMap<String, Measure>,
    /// `success` if only successful requests are charged.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schema(value_type = schema::ChargeOn)]
    pub charge_on: ChargeOn,
    /// `openai`, `anthropic` or `gemini`, if the route is metered by tokens.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schema(value_type = Option<String>)]
    pub llm: Option<LlmFormat>,
    /// `refuse` or `shorten`, if the route is metered by tokens.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schema(value_type = Option<String>)]
    pub when_short: Option<WhenShort>,
    /// The model of all its requests, if the path chooses it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub model: Option<String>,
    /// The members of a request that are known to make the server add no input.
    #[serde(default, skip_serializing_if = "is_default")]
    pub text_fields: Vec<String>,
}

/// All models.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ModelList {
    /// The models, as a catalog file states them.
    #[schema(value_type = Vec<super::ModelEntry>)]
    pub models: Vec<file::ModelEntry>,
}

/// An OAuth authorization server whose access tokens are accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IdentityProvider {
    /// Its id.
    pub id: String,
    /// The `iss` claim of its tokens.
    pub issuer: String,
    /// The accepted values of `aud`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub audience: Vec<String>,
    /// Where its signing keys are.
    #[serde(default, skip_serializing_if = "is_default")]
    pub jwks_url: Option<String>,
    /// The claim that holds the client's id.
    #[serde(default, skip_serializing_if = "is_default")]
    pub client_claim: Option<String>,
    /// Where opaque tokens are introspected.
    #[serde(default, skip_serializing_if = "is_default")]
    pub introspection_url: Option<String>,
    /// The algorithms that its tokens may be signed with.
    #[serde(default, skip_serializing_if = "is_default")]
    pub algorithms: Vec<String>,
    /// The claims that hold the scopes, unless they are the usual ones.
    #[serde(default, skip_serializing_if = "is_default")]
    pub scope_claims: Vec<String>,
}

page! {
    /// A page of customers.
    CustomerPage { customers: Customer }
}
page! {
    /// A page of licenses.
    LicensePage { licenses: License }
}
page! {
    /// A page of plan versions.
    PlanPage { plans: Plan }
}
page! {
    /// A page of meters.
    MeterPage { meters: Meter }
}

/// A page of routes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RoutePage {
    /// The rows.
    pub routes: Vec<Route>,
    /// The value to send as `after` for the next page, or null on the last page.
    pub next: Option<String>,
    /// The catalog's `[paths]`, if it states anything.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schema(value_type = super::PathsEntry)]
    pub paths: PathRules,
}

page! {
    /// A page of identity providers.
    IdentityProviderPage { identity_providers: IdentityProvider }
}
