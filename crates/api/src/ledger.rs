//! Accounts, usage totals, credits, seats, events and the audit log.

use crate::common::{is_default, page};
use crate::schema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use tollgate_core::model::account::Environment;
use tollgate_core::protocol::audit::Action;
use utoipa::{IntoParams, ToSchema};

/// The count of one quota, for one subject and one window.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Account {
    /// Its name: `ENVIRONMENT/CUSTOMER/LICENSE/SUBJECT/LIMIT/WINDOW`.
    pub account: String,
    /// The units that were reported as used.
    pub settled: u64,
    /// The units that are leased, and neither settled nor returned.
    pub out: u64,
    /// The part of `out` that a crash lost.
    pub lost: u64,
    /// The settled units that were never leased.
    pub excess: u64,
    /// The units that were written off.
    pub written_off: u64,
    /// The units that were reported after the window was closed.
    pub late: u64,
    /// When the window ends, in milliseconds since 1970, or null if it has no end.
    #[serde(default)]
    pub end_ms: Option<u64>,
    /// True if the window is closed.
    pub closed: bool,
    /// The quota in force.
    pub limit: Option<u64>,
    /// The customer's slot.
    pub slot: u16,
    /// The epoch of the issuer that last leased its units.
    pub epoch: u64,
    /// The units that are left before overage begins.
    pub remaining: u64,
    /// The most units beyond the quota.
    pub overage_cap: Option<u64>,
    /// The usage that the quota covers.
    pub included: u64,
    /// The usage that credits cover.
    pub credits: u64,
    /// The usage beyond the quota and the credits.
    pub overage: u64,
    /// The overage that is billed.
    pub billable: u64,
    /// The overage that is free.
    pub grace: u64,
    /// The overage that was admitted at a lower rate.
    pub throttled: u64,
    /// The usage that a shadow limit would have refused.
    pub shadow: u64,
}

/// The hours that `GET /usage` sums.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct UsagePeriod {
    /// The start, as a date or a time. By default it is the oldest hour that is kept.
    pub from: Option<String>,
    /// The end, as a date or a time.
    pub to: Option<String>,
}

/// The usage of one key and meter in a period.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UsageTotal {
    /// The license.
    pub license: String,
    /// The license's customer.
    pub customer: Option<String>,
    /// The environment.
    #[schema(value_type = schema::Environment)]
    pub environment: Environment,
    /// The meter.
    pub meter: String,
    /// The key's public id, or `other` for the keys beyond the limit on distinct keys.
    pub key: String,
    /// The units.
    pub units: u64,
}

/// Prepaid units.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Credit {
    /// Its number.
    pub id: u64,
    /// The customer.
    pub customer: String,
    /// The license.
    pub license: String,
    /// The meter.
    pub meter: String,
    /// The order that it was added for, if one was given.
    #[serde(default, skip_serializing_if = "is_default")]
    pub order: Option<String>,
    /// The name of the quota that it extends.
    pub extends: Option<String>,
    /// The units that were added.
    pub units: u64,
    /// The units that were used.
    pub spent: u64,
    /// The units that were taken back.
    #[serde(default)]
    pub voided: u64,
    /// The units that accounts hold.
    pub held: u64,
    /// The units that are still available.
    pub free: u64,
    /// When it was added.
    pub added_at_ms: u64,
    /// When it expires.
    pub expires_at_ms: Option<u64>,
    /// True if it has expired.
    pub expired: bool,
}

/// Prepaid units to give to a license.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AddCredit {
    /// The license.
    pub license: String,
    /// The meter.
    pub meter: String,
    /// The units.
    pub units: u64,
    /// When they expire: a duration such as `90d`, a date or a time.
    #[serde(default, skip_serializing_if = "is_default")]
    pub expires: Option<String>,
    /// Your id of the purchase, in one line of up to 255 bytes. A license gets one credit for each
    /// order, however often and by whom the request is sent.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schema(min_length = 1, max_length = 255)]
    pub order: Option<String>,
    /// The reason for the audit log. It may be sent in `X-Tollgate-Reason` instead.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reason: Option<String>,
}

/// A credit that was added.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CreditAdded {
    /// The catalog's revision.
    pub revision: String,
    /// Its number.
    pub id: u64,
    /// The license.
    pub license: String,
    /// The meter.
    pub meter: String,
    /// The units.
    pub units: u64,
    /// When it expires.
    pub expires_at_ms: Option<u64>,
    /// The order, if one was given.
    #[serde(default, skip_serializing_if = "is_default")]
    pub order: Option<String>,
    /// True if an earlier request had added the credit of this order, so that this one added nothing.
    #[serde(default, skip_serializing_if = "is_default")]
    pub repeated: bool,
}

/// The filter of credits by order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ByOrder {
    /// List only the credits of this order.
    pub order: Option<String>,
}

/// A seat that is taken.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Seat {
    /// The customer.
    pub customer: String,
    /// The license.
    pub license: String,
    /// The environment.
    #[schema(value_type = schema::Environment)]
    pub environment: Environment,
    /// The user.
    pub user: String,
    /// True if an administrator assigned it.
    pub assigned: bool,
    /// When it was taken.
    pub since_ms: u64,
    /// When a floating seat is freed, unless it is used again.
    pub expires_ms: Option<u64>,
    /// The number of the license's seats that are taken.
    pub in_use: u64,
    /// The number of the license's seats.
    pub limit: Option<u32>,
}

/// A seat to assign or release.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SeatChange {
    /// The license.
    #[serde(alias = "licence")]
    pub license: String,
    /// The user, as your application names it in checks.
    pub user: String,
    /// The environment. The default is `live`.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schema(value_type = Option<schema::Environment>)]
    pub environment: Option<Environment>,
    /// The reason for the audit log. It may be sent in `X-Tollgate-Reason` instead.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reason: Option<String>,
}

/// A seat that was assigned or released.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SeatChanged {
    /// The catalog's revision.
    pub revision: String,
    /// 1 if the seat changed, and otherwise 0.
    pub changed: u32,
    /// The license.
    pub license: String,
    /// The environment.
    #[schema(value_type = schema::Environment)]
    pub environment: Environment,
    /// The user.
    pub user: String,
}

/// Outstanding units to write off.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct WriteOff {
    /// The account's name.
    pub account: String,
    /// The units.
    pub units: u64,
    /// The reason for the audit log. It may be sent in `X-Tollgate-Reason` instead.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reason: Option<String>,
}

/// The result of a write-off.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WrittenOff {
    /// The account's name.
    pub account: String,
    /// The units that were written off.
    pub written_off: u64,
    /// The outstanding units before.
    pub out_before: u64,
    /// The outstanding units now.
    pub out: u64,
    /// The most units that may be admitted beyond the limit, if their holder is still alive.
    pub admitted_beyond_limit_at_most: u64,
}

/// A write-off of the units that crashes lost.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct WriteOffLost {
    /// Write off only the units of this customer.
    #[serde(skip_serializing_if = "is_default")]
    pub customer: Option<String>,
    /// The reason for the audit log. It may be sent in `X-Tollgate-Reason` instead.
    #[serde(skip_serializing_if = "is_default")]
    pub reason: Option<String>,
}

/// The result of writing off lost units.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LostWrittenOff {
    /// The number of accounts that changed.
    pub accounts: usize,
    /// The units that were written off.
    pub written_off: u64,
    /// The most units that may be admitted beyond the limits.
    pub admitted_beyond_limit_at_most: u64,
    /// The number of accounts that still have lost units. Repeat the request until it is 0.
    pub accounts_remaining: usize,
}

/// Something that happened to a customer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Event {
    /// Its number.
    pub number: u64,
    /// When it happened.
    pub time_ms: u64,
    /// Its type, such as `quota_threshold`, `overage_started` or `many_networks`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The fields of its type, such as `customer`, `license`, `account` and `used`.
    #[serde(flatten)]
    pub details: BTreeMap<String, Value>,
}

/// A page of events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EventPage {
    /// The events.
    pub events: Vec<Event>,
    /// The value to send as `after` for the next page, or null on the last page.
    pub next: Option<String>,
    /// The number of the oldest event that is kept.
    pub oldest: Option<u64>,
    /// The number of the newest event.
    pub newest: u64,
}

/// One change in the audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuditEntry {
    /// Its number, from 1.
    pub seq: u64,
    /// When it was made, in ms since 1970.
    pub time: u64,
    /// Who made it.
    pub principal: String,
    /// What was done, such as `create` or `revoke`.
    #[schema(value_type = schema::AuditAction)]
    pub action: Action,
    /// The record, such as `customer/acme`.
    pub resource: String,
    /// Why it was made.
    pub reason: String,
    /// The record before the change, as a string of JSON.
    pub before: Option<String>,
    /// The record after the change, as a string of JSON.
    pub after: Option<String>,
    /// The catalog's revision with the change.
    pub revision: AuditRevision,
    /// The hash of the previous entry, in hexadecimal.
    pub previous: String,
    /// The hash of this entry, in hexadecimal.
    pub hash: String,
}

/// The two parts of a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuditRevision {
    /// The cluster's incarnation.
    pub incarnation: u64,
    /// The number of the change.
    pub index: u64,
}

/// A page of the audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuditPage {
    /// The entries, without gaps.
    pub entries: Vec<AuditEntry>,
    /// The value to send as `after` for the next page, or null on the last page.
    pub next: Option<u64>,
    /// The number of the newest entry.
    pub newest: u64,
}

page! {
    /// A page of accounts.
    AccountPage { accounts: Account }
}
page! {
    /// A page of usage totals.
    UsageTotalPage { usage: UsageTotal }
}
page! {
    /// A page of credits.
    CreditPage { credits: Credit }
}
page! {
    /// A page of seats.
    SeatPage { seats: Seat }
}

/// A request to take back the unspent units of a credit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VoidCredit {
    /// The reason for the audit log. It may be sent in `X-Tollgate-Reason` instead.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reason: Option<String>,
}
