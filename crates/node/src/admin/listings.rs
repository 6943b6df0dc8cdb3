//! Reads the pages of listings from this node's replica, and converts stored records into the types
//! of responses.
//!
//! Results come in pages. Each page has a `next` cursor to send as `after`, which is `null` on the
//! last page. With a filter, an earlier page may hold fewer rows than requested, or none. Rows are
//! read a few at a time and the replica's lock is released in between, so a listing never holds up
//! `apply`, however large the ledger is. As a result, a page is not a consistent snapshot if the
//! ledger changes while it is read.

use super::AdminState;
use super::changes::{external_id, name};
use super::problem::{self, Problem};
use axum::Json;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tollgate_api::common;
use tollgate_core::ledger::Ledger;
use tollgate_core::model::account::{Environment, Name};

/// Rows read while the replica's lock is held: well below a millisecond.
pub(super) const SLICE_ROWS: usize = 256;
/// Rows looked at for one page; what a filter leaves out counts.
const LOOKED_AT_MAX: usize = 64 * 1024;

/// Rows of a page when nothing is said.
pub(super) const PAGE_DEFAULT: usize = 100;
/// Most rows of a page.
pub(super) const PAGE_MAX: usize = 1000;

/// Query of every listing.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Page {
    pub(super) after: Option<String>,
    pub(super) limit: Option<usize>,
    pub(super) customer: Option<String>,
    pub(super) license: Option<String>,
}

/// The number of rows that a request asks for.
pub(super) fn page_limit(limit: Option<usize>) -> Result<usize, Problem> {
    match limit {
        None => Ok(PAGE_DEFAULT),
        Some(limit) if (1..=PAGE_MAX).contains(&limit) => Ok(limit),
        Some(limit) => Err(problem::field(
            "limit",
            &limit.to_string(),
            &format!("1 to {PAGE_MAX}"),
        )),
    }
}

impl Page {
    pub(super) fn limit(&self) -> Result<usize, Problem> {
        page_limit(self.limit)
    }

    /// Where it begins, for rows whose id is a name.
    pub(super) fn after(&self) -> Result<Option<Name>, Problem> {
        let text = self.after.as_deref();
        text.map(|text| name("after", text)).transpose()
    }

    pub(super) fn customer(&self) -> Result<Option<Name>, Problem> {
        self.customer
            .as_deref()
            .map(|text| external_id("customer", text))
            .transpose()
    }

    pub(super) fn license(&self) -> Result<Option<Name>, Problem> {
        self.license
            .as_deref()
            .map(|text| external_id("license", text))
            .transpose()
    }
}

/// Fills a page by calling `read` repeatedly, each time under the replica's lock. `read` returns
/// the rows after an id, each with its id and its contents, or with `None` if a filter excludes it.
pub(super) async fn page<K, T>(
    state: &AdminState,
    limit: usize,
    mut last: Option<K>,
    read: impl Fn(&Ledger, Option<&K>) -> Vec<(K, Option<T>)>,
) -> (Vec<T>, Option<K>) {
    let mut items = Vec::new();
    let mut looked_at = 0;
    loop {
        let slice = read(&state.ledger.read(), last.as_ref());
        let ended = slice.len() < SLICE_ROWS;
        looked_at += slice.len();
        for (id, shown) in slice {
            if shown.is_some() && items.len() == limit {
                return (items, last);
            }
            items.extend(shown);
            last = Some(id);
        }
        if ended {
            return (items, None);
        }
        if looked_at >= LOOKED_AT_MAX {
            return (items, last);
        }
        tokio::task::yield_now().await;
    }
}

pub(super) fn answer<K: ToString>(
    kind: &str,
    (items, next): (Vec<Value>, Option<K>),
) -> Json<Value> {
    Json(json!({ kind: items, "next": next.map(|id| id.to_string()) }))
}

/// Splits a page whose rows could fail to convert into those rows and the text of its cursor.
pub(super) fn rows_and_cursor<K: ToString, T>(
    (rows, next): (Vec<Result<T, Problem>>, Option<K>),
) -> Result<(Vec<T>, Option<String>), Problem> {
    let rows = rows.into_iter().collect::<Result<_, _>>()?;
    Ok((rows, next.map(|id| id.to_string())))
}

/// Converts between a stored type and the API's type that has the same JSON.
pub(super) fn convert<T: DeserializeOwned>(value: &impl Serialize) -> Result<T, Problem> {
    let converted = serde_json::to_value(value).and_then(serde_json::from_value);
    converted.map_err(|error| problem::internal(format!("cannot convert a record: {error}")))
}

pub(super) fn shown_environment(environment: Environment) -> common::Environment {
    match environment {
        Environment::Live => common::Environment::Live,
        Environment::Test => common::Environment::Test,
    }
}

pub(super) fn stored_environment(environment: common::Environment) -> Environment {
    match environment {
        common::Environment::Live => Environment::Live,
        common::Environment::Test => Environment::Test,
    }
}
