//! Statements, their adjustments, and the settings of billing.

use crate::common::is_default;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tollgate_core::model::catalog::LicenseStatus;
use utoipa::ToSchema;

/// The live usage of one license in one billing period.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Statement {
    /// The customer's id.
    pub customer: String,
    /// The license's id.
    pub license: String,
    /// The month in which the period begins in the license's time zone, such as `2027-01`. A period
    /// that a change of the calendar has shortened is named by its first day.
    pub period: String,
    /// The first moment of the period.
    pub start_ms: u64,
    /// The first moment after the period.
    pub end_ms: u64,
    /// The time zone, such as `Europe/Berlin`.
    pub time_zone: String,
    /// The license's plan at the end of the period, or its present plan until then.
    pub plan: String,
    /// Whether the statement can still change.
    pub status: StatementStatus,
    /// The usage of each meter that was used.
    pub meters: Vec<MeterUsage>,
    /// One entry for each span of time with one plan and one status. They add up to `meters`. A
    /// statement that was closed below cluster version 4 has none.
    #[serde(default)]
    pub segments: Vec<Segment>,
    /// The adjustments that are billed with this statement, in addition to `meters`.
    pub adjustments: Vec<Adjustment>,
    /// Set if the cluster began to keep statements after the period had begun. Usage that was
    /// recorded before this time is not on the statement.
    pub incomplete_before_ms: Option<u64>,
    /// When a draft will be closed.
    pub closes_at_ms: Option<u64>,
    /// How the statement was closed. A draft has none, and neither has a period without usage.
    pub closed: Option<Closing>,
    /// The adjustments of this period that are billed with later statements. They are not part of
    /// this statement or its hash, and listings leave them out.
    #[serde(default)]
    pub later_adjustments: Vec<Adjustment>,
    /// The customer's present name. It is not part of the statement's hash.
    #[serde(default)]
    pub customer_name: Option<String>,
    /// The customer's id without its escapes, such as `auth0|123` for `auth0:7C123`.
    #[serde(default)]
    pub customer_external_id: String,
    /// The license's id without its escapes.
    #[serde(default)]
    pub license_external_id: String,
    /// The entries of the customer's present metadata that a listing has asked for. An entry that the
    /// customer lacks is null. They are not part of the statement's hash.
    #[serde(default, skip_serializing_if = "is_default")]
    pub metadata: BTreeMap<String, Option<String>>,
}

/// A span of a period in which the license had one version of a plan and one status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Segment {
    /// Its first moment, such as `2027-01-01T00:00:00Z`.
    pub from: String,
    /// The first moment after it.
    pub to: String,
    /// The same moment as `from`, in milliseconds since 1970.
    pub from_ms: u64,
    /// The same moment as `to`, in milliseconds since 1970.
    pub to_ms: u64,
    /// The plan.
    pub plan: String,
    /// The plan's version.
    pub plan_version: u32,
    /// The license's status.
    #[schema(value_type = crate::schema::LicenseStatus)]
    pub status: LicenseStatus,
    /// The most seats that were taken at one time.
    pub seats: u32,
    /// The most seats that the license had, whether or not they were taken. It is 0 for a license
    /// without seats, and absent if the statement was closed below cluster version 5.
    #[serde(default, skip_serializing_if = "is_default")]
    pub seats_bought: Option<u32>,
    /// The usage that was admitted under this plan and status.
    pub meters: Vec<MeterUsage>,
}

/// Whether a statement can still change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum StatementStatus {
    /// The period is open, and the statement shows the usage so far.
    Draft,
    /// The statement is final.
    Closed,
}

/// The usage of one meter. The four parts always add up to `units`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MeterUsage {
    /// The meter.
    pub meter: String,
    /// All units that were used.
    pub units: u64,
    /// The units that the plan includes.
    pub included: u64,
    /// The units that prepaid credits paid for.
    pub credits: u64,
    /// The units beyond a quota that are free of charge.
    pub grace: u64,
    /// The units beyond a quota that are billable.
    pub overage: u64,
}

/// Late usage or a correction. The four parts always add up to `units`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Adjustment {
    /// Where the adjustment comes from.
    pub kind: AdjustmentKind,
    /// The period that is adjusted.
    pub period: String,
    /// The period whose statement bills the adjustment.
    pub statement: String,
    /// The meter.
    pub meter: String,
    /// The units that are added, or taken off if the number is negative.
    pub units: i64,
    /// The change of the included units.
    pub included: i64,
    /// The change of the units that credits paid for.
    pub credits: i64,
    /// The change of the free units beyond a quota.
    pub grace: i64,
    /// The change of the billable units.
    pub overage: i64,
    /// Why the adjustment was made.
    pub reason: String,
    /// Who made a correction.
    pub by: Option<String>,
    /// When a correction was made.
    pub time_ms: Option<u64>,
    /// The plan that admitted late usage. Corrections have none, and neither have statements that
    /// were closed below cluster version 5.
    #[serde(default, skip_serializing_if = "is_default")]
    pub plan: Option<String>,
    /// The version of that plan.
    #[serde(default, skip_serializing_if = "is_default")]
    pub plan_version: Option<u32>,
    /// The status that the license had when the late usage was admitted.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schema(value_type = Option<crate::schema::LicenseStatus>)]
    pub status: Option<LicenseStatus>,
}

/// Where an adjustment comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum AdjustmentKind {
    /// An edge reported usage after its period was closed.
    LateUsage,
    /// An administrator corrected the period.
    Correction,
}

/// How a statement was closed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Closing {
    /// When it was closed.
    pub time_ms: u64,
    /// Who closed it. This is `tollgate` if it closed by itself.
    pub by: String,
    /// Why it was closed.
    pub reason: String,
    /// The SHA-256 of the stored statement, in hexadecimal.
    pub hash: String,
    /// The exact JSON that was hashed, after the text `tollgate-statement-1` and a zero byte.
    /// Listings have it only with `hashed_json=true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hashed_json: Option<String>,
    /// The number of the audit entry that holds the hash.
    pub audit_entry: u64,
    /// The statement's position in the archive.
    pub number: u64,
}

/// One page of statements, ordered by license and then from the newest period to the oldest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StatementPage {
    /// The statements. A page can be empty although more pages follow.
    pub statements: Vec<Statement>,
    /// The value of `after` for the next page, or null on the last page.
    pub next: Option<String>,
}

/// A request to close a period before its grace time is over.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CloseStatement {
    /// The reason, for the audit log. It can also be given in the `X-Tollgate-Reason` header.
    #[serde(default)]
    pub reason: Option<String>,
}

/// A request to correct a period.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewAdjustment {
    /// The meter.
    pub meter: String,
    /// The units to add, or a negative number to take units off. It must not be 0.
    pub units: i64,
    /// The part of the usage that is corrected.
    #[serde(default)]
    pub part: UsagePart,
    /// The reason, which the statement shows. It can also be given in the `X-Tollgate-Reason`
    /// header.
    #[serde(default)]
    pub reason: Option<String>,
}

/// One of the four parts of a meter's usage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum UsagePart {
    /// The units that the plan includes.
    Included,
    /// The units that prepaid credits paid for.
    Credits,
    /// The free units beyond a quota.
    Grace,
    /// The billable units beyond a quota.
    #[default]
    Overage,
}

/// The settings of billing, which hold for the whole cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BillingSettings {
    /// How long a period stays open after its end, in milliseconds.
    pub grace_ms: u64,
    /// How many days statements and usage records are kept.
    pub retention_days: u64,
}

/// A request to change the settings of billing. A setting that is left out stays as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UpdateBillingSettings {
    /// How long a period stays open after its end, from one minute to 30 days.
    #[serde(default)]
    pub grace_ms: Option<u64>,
    /// How many days statements and usage records are kept.
    #[serde(default)]
    #[schema(minimum = 90, maximum = 36525)]
    pub retention_days: Option<u64>,
    /// The reason, for the audit log. It can also be given in the `X-Tollgate-Reason` header.
    #[serde(default)]
    pub reason: Option<String>,
}
