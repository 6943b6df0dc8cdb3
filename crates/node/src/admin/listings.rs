//! Reads the pages of listings from this node's replica.
//!
//! Results come in pages. Each page has a `next` cursor to send as `after`, which is `null` on the
//! last page. With a filter, an earlier page may hold fewer rows than requested, or none. Rows are
//! read a few at a time and the replica's lock is released in between, so a listing never holds up
//! `apply`, however large the ledger is. As a result, a page is not a consistent snapshot if the
//! ledger changes while it is read.

use super::AdminState;
use super::changes::{external_id, name};
use super::problem::{self, Problem};
use serde::Deserialize;
use tollgate_core::catalog::Catalog;
use tollgate_core::ledger::Ledger;
use tollgate_core::model::account::Name;
use tollgate_core::model::catalog::License;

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

/// The licenses of a customer that has only a few, so that a listing need not look at those of others.
pub(super) fn few_licenses_of<'a>(
    catalog: &'a Catalog,
    customer: Option<&Name>,
) -> Option<Vec<&'a License>> {
    const FEW: usize = 32;
    let licenses: Vec<_> = catalog.licenses_of(customer?).take(FEW + 1).collect();
    (licenses.len() <= FEW).then_some(licenses)
}

/// Gives the cursor of a page the form that a response has.
pub(super) fn rows_and_cursor<K: ToString, T>(
    (rows, next): (Vec<T>, Option<K>),
) -> (Vec<T>, Option<String>) {
    (rows, next.map(|id| id.to_string()))
}
