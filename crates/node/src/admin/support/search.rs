//! Finds customers, licenses and keys by their ids, names and metadata, or by a whole key.
//!
//! The text may be a secret, so no answer and no error repeats it.

use super::scan::{Scanned, scan};
use crate::admin::AdminState;
use crate::admin::changes::read;
use crate::admin::problem::{self, Problem};
use crate::admin::resources::rows;
use axum::Json;
use axum::body::Body;
use axum::extract::{Query, State};
use sha2::{Digest, Sha256};
use std::ops::ControlFlow;
use std::sync::Arc;
use tollgate_api::support::{Search, SearchResults};
use tollgate_core::catalog::Catalog;
use tollgate_core::model::account::Name;
use tollgate_core::model::catalog::{Customer, Key, License};
use tollgate_core::model::credential::KEY_ID_CHARS;
use tollgate_core::model::identity::IMPORTED_KEY_BYTES_MAX;
use tollgate_core::model::key_details::{KeyKind, SHARED_SECRET_PREFIX};
use tollgate_core::model::labels::Labels;

/// The most matches of each kind.
const MATCHES_MAX: usize = 20;

/// Search customers, licenses and keys
///
/// To search for a whole key, use `POST`.
#[utoipa::path(get, path = "/admin/v1/search", tag = "customers", params(Search),
    responses((status = 200, description = "What was found.", body = SearchResults)))]
pub(super) async fn by_query(
    State(state): State<Arc<AdminState>>,
    Query(Search { q }): Query<Search>,
) -> Result<Json<SearchResults>, Problem> {
    if after_key_prefix(&q).is_some_and(|rest| rest.len() > KEY_ID_CHARS) {
        return Err(problem::malformed(
            "`q`: found a whole key (not shown). Send it in the body of POST /admin/v1/search, because \
             URLs end up in logs",
        ));
    }
    search(&state, q.trim()).await.map(Json)
}

/// Search for a text that may be a whole key
///
/// This changes nothing, and is a `POST` only to keep the text out of the URL.
#[utoipa::path(post, path = "/admin/v1/search", tag = "customers", request_body = Search,
    responses((status = 200, description = "What was found.", body = SearchResults)))]
pub(super) async fn by_body(
    State(state): State<Arc<AdminState>>,
    body: Body,
) -> Result<Json<SearchResults>, Problem> {
    let Search { q } = read(body).await?;
    search(&state, q.trim()).await.map(Json)
}

/// What follows the prefix of a generated key, which may stand in a pasted header or command.
fn after_key_prefix(text: &str) -> Option<&str> {
    ["tg_live_", "tg_test_", SHARED_SECRET_PREFIX]
        .iter()
        .find_map(|prefix| Some(text.split_once(prefix)?.1))
}

/// The key that a text is, if it is a whole one.
fn pasted_key(state: &AdminState, text: &str) -> Option<Name> {
    let bare = text.rsplit_once("Bearer ").map_or(text, |(_, key)| key);
    let mac = state.pepper.mac(&Sha256::digest(bare).into());
    let ledger = state.ledger.read();
    let generated = || {
        ledger
            .catalog()
            .key(after_key_prefix(text)?.get(..KEY_ID_CHARS)?)
    };
    Some(
        ledger
            .catalog()
            .imported_key(&mac)
            .or_else(generated)?
            .id
            .clone(),
    )
}

/// The text to look for.
struct Sought {
    lowercase: String,
    /// The id that the text would be stored as, which may have escapes.
    id: Option<Name>,
}

impl Sought {
    fn is_in(&self, text: &str) -> bool {
        match text.is_ascii() {
            true => has_ascii(text, &self.lowercase),
            false => text.to_lowercase().contains(&self.lowercase),
        }
    }

    fn is_in_id(&self, id: &Name) -> bool {
        self.id
            .as_ref()
            .is_some_and(|sought| has_ascii(id.as_str(), sought.as_str()))
    }

    fn is_in_labels(&self, Labels { name, metadata }: &Labels) -> bool {
        name.iter()
            .chain(metadata.values())
            .any(|text| self.is_in(text))
    }

    fn is_in_key(&self, catalog: &Catalog, id: &Name) -> bool {
        let details = catalog.key_details(id.as_str());
        let declared = match &details.kind {
            KeyKind::Declared { caller, .. } => caller.label(),
            _ => None,
        };
        self.is_in_id(id)
            || self.is_in_labels(catalog.key_labels(id))
            || details
                .name
                .iter()
                .chain(&declared)
                .any(|name| self.is_in(name))
    }
}

fn has_ascii(text: &str, part: &str) -> bool {
    text.as_bytes()
        .windows(part.len())
        .any(|it| it.eq_ignore_ascii_case(part.as_bytes()))
}

/// The ids that `matching` returns, after the `exact` one. There is one too many if some were left out.
async fn ids_of<T: Scanned>(
    state: &AdminState,
    exact: Option<Name>,
    matching: impl Fn(&Catalog, &T) -> Option<Name>,
) -> Vec<Name> {
    let mut ids = Vec::from_iter(exact.clone());
    scan(state, |ledger, record: &T| {
        ids.extend(matching(ledger.catalog(), record).filter(|id| Some(id) != exact.as_ref()));
        match ids.len() > MATCHES_MAX {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    })
    .await;
    ids
}

async fn search(state: &AdminState, text: &str) -> Result<SearchResults, Problem> {
    if text.is_empty() || text.len() > IMPORTED_KEY_BYTES_MAX {
        return Err(problem::malformed(format!(
            "`q` must have 1 to {IMPORTED_KEY_BYTES_MAX} bytes"
        )));
    }
    if let Some(key) = pasted_key(state, text) {
        return Ok(results(state, [Vec::new(), Vec::new(), vec![key]]));
    }
    let text = after_key_prefix(text)
        .filter(|it| !it.is_empty())
        .unwrap_or(text);
    let sought = Sought {
        lowercase: text.to_lowercase(),
        id: Name::of_external_id(text).ok(),
    };
    let exact = |exists: fn(&Catalog, &str) -> bool| {
        sought
            .id
            .clone()
            .filter(|id| exists(state.ledger.read().catalog(), id.as_str()))
    };
    let customer = |catalog: &Catalog, Customer { id, .. }: &Customer| {
        (sought.is_in_id(id) || sought.is_in_labels(catalog.customer_labels(id)))
            .then(|| id.clone())
    };
    let license = |_: &Catalog, it: &License| sought.is_in_id(&it.id).then(|| it.id.clone());
    let key =
        |catalog: &Catalog, it: &Key| sought.is_in_key(catalog, &it.id).then(|| it.id.clone());
    let found = [
        ids_of(state, exact(|it, id| it.customer(id).is_some()), customer).await,
        ids_of(state, exact(|it, id| it.license(id).is_some()), license).await,
        ids_of(state, exact(|it, id| it.key(id).is_some()), key).await,
    ];
    Ok(results(state, found))
}

fn results(state: &AdminState, mut found: [Vec<Name>; 3]) -> SearchResults {
    let more = found.iter().any(|ids| ids.len() > MATCHES_MAX);
    found.iter_mut().for_each(|ids| ids.truncate(MATCHES_MAX));
    let [mut customers, licenses, keys] = found;
    let ledger = state.ledger.read();
    let catalog = ledger.catalog();
    let licenses = licenses
        .iter()
        .filter_map(|id| catalog.license(id.as_str()));
    let of_keys = keys
        .iter()
        .filter_map(|id| catalog.customer_of_key(id.as_str()));
    for owner in licenses.clone().map(|it| &it.customer).chain(of_keys) {
        if !customers.contains(owner) {
            customers.push(owner.clone());
        }
    }
    let customers = customers
        .iter()
        .filter_map(|id| catalog.customer(id.as_str()));
    let keys = keys.iter().filter_map(|id| catalog.key(id.as_str()));
    SearchResults {
        customers: customers.map(|it| rows::customer(catalog, it)).collect(),
        licenses: licenses.map(|it| rows::license(catalog, it)).collect(),
        keys: keys.map(|it| rows::key(&ledger, it)).collect(),
        more,
    }
}
