//! The request and the response of `POST /signups`.

use super::{Customer, CustomerEntry, Key, License, OverrideEntry};
use crate::common::is_default;
use crate::schema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tollgate_core::model::account::Environment;
use utoipa::ToSchema;

/// A new customer with a license and a key. Either all three are created, or none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Signup {
    /// The customer.
    pub customer: CustomerEntry,
    /// The customer's license.
    pub license: SignupLicense,
    /// The license's key.
    #[serde(default, skip_serializing_if = "is_default")]
    pub key: SignupKey,
    /// The reason for the audit log. It may be sent in `X-Tollgate-Reason` instead.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reason: Option<String>,
}

/// The license of a sign-up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SignupLicense {
    /// Its id. By default it has the id of the customer.
    #[serde(default, skip_serializing_if = "is_default")]
    pub id: Option<String>,
    /// The plan.
    pub plan: String,
    /// A version of the plan to stay on. By default the license follows the newest.
    #[serde(default, skip_serializing_if = "is_default")]
    pub plan_version: Option<u32>,
    /// Its status, such as `trialing`. The default is `active`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub status: Option<String>,
    /// A time. Its billing periods then begin each month on that day and at that time in UTC.
    #[serde(default, skip_serializing_if = "is_default")]
    pub billing_anchor: Option<String>,
    /// When it stops working: `period-end`, a date or a time.
    #[serde(default, skip_serializing_if = "is_default")]
    pub expires: Option<String>,
    /// How long it keeps working after it becomes `past_due`. The default is `7d`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub past_due_grace: Option<String>,
    /// How many distinct users it may have. By default it has the plan's number.
    #[serde(default, skip_serializing_if = "is_default")]
    pub seats: Option<u32>,
    /// Its own amounts for limits of the plan.
    #[serde(default, rename = "override", skip_serializing_if = "is_default")]
    pub overrides: Vec<OverrideEntry>,
}

/// The key of a sign-up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SignupKey {
    /// Its environment. The default is `live`.
    #[serde(skip_serializing_if = "is_default")]
    #[schema(value_type = Option<schema::Environment>)]
    pub environment: Option<Environment>,
    /// Its name for people.
    #[serde(skip_serializing_if = "is_default")]
    pub name: Option<String>,
    /// Your own data about it.
    #[serde(skip_serializing_if = "is_default")]
    pub metadata: Option<BTreeMap<String, String>>,
    /// The scopes of its plan that it has. By default it has all.
    #[serde(skip_serializing_if = "is_default")]
    pub scopes: Option<Vec<String>>,
    /// When it stops working: a duration such as `90d`, a date or a time.
    #[serde(skip_serializing_if = "is_default")]
    pub expires: Option<String>,
    /// The addresses and networks that may use it.
    #[serde(skip_serializing_if = "is_default")]
    pub allow_ip: Option<Vec<String>>,
}

/// What a sign-up created.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignedUp {
    /// The catalog's revision.
    pub revision: String,
    /// The customer.
    pub customer: Customer,
    /// The license.
    pub license: License,
    /// The key.
    pub key: Key,
    /// The whole key. It is shown only in this response, and is null if the request is a repeat.
    pub credential: Option<String>,
}
