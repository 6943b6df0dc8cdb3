//! The parameters, bodies and errors that many routes share.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// An error, in the form of RFC 9457. Some types of problem have further members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Problem {
    /// The type of the problem, such as `/problems/not-found`. Programs can match on it.
    #[serde(rename = "type")]
    pub kind: String,
    /// A short description of the type.
    pub title: String,
    /// The HTTP status.
    pub status: u16,
    /// What was wrong, and what to do about it.
    pub detail: String,
    /// For `/problems/invalid`: every mistake that was found.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
}

/// The body of a change that needs nothing but a reason.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ReasonOnly {
    /// The reason for the audit log. It may be sent in `X-Tollgate-Reason` instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// The page of a listing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct Paging {
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// The most rows to return. The default is 100.
    #[param(minimum = 1, maximum = 1000)]
    pub limit: Option<usize>,
}

/// The page of a listing whose rows are numbered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct NumberedPaging {
    /// List the rows after the one with this number.
    pub after: Option<u64>,
    /// The most rows to return. The default is 100.
    #[param(minimum = 1, maximum = 1000)]
    pub limit: Option<usize>,
}

/// The filter by customer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ByCustomer {
    /// List only the rows of this customer.
    pub customer: Option<String>,
}

/// The filter by license.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ByLicense {
    /// List only the rows of this license.
    pub license: Option<String>,
}

/// The query of a change that can be tried first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct DryRun {
    /// If this is true, the response says what would change, and nothing is changed.
    #[serde(default)]
    pub dry_run: bool,
}

/// Defines a page of a listing, with its rows in the field `$field`.
macro_rules! page {
    ($(#[$doc:meta])* $name:ident { $field:ident: $row:ident }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
        pub struct $name {
            /// The rows. With a filter, a page before the last may be short or empty.
            pub $field: Vec<$row>,
            /// The value to send as `after` for the next page, or null on the last page.
            pub next: Option<String>,
        }
    };
}
pub(crate) use page;
pub(crate) use tollgate_core::base::tagged::is_default;
