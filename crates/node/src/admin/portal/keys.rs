//! A customer's own keys in the portal.

use super::read;
use super::visitor::Visitor;
use crate::admin::changes::{catch_up, random};
use crate::admin::keys::{new_secret, overlap_of};
use crate::admin::listings::SLICE_ROWS;
use crate::admin::problem::{self, Problem};
use crate::admin::resources::rows;
use axum::Json;
use axum::body::Body;
use axum::extract::Path;
use axum::http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use tollgate_api::catalog::RotateKey;
use tollgate_core::base::ids::Slot;
use tollgate_core::ledger::Ledger;
use tollgate_core::model::account::{Environment, Name};
use tollgate_core::model::credential;
use tollgate_core::model::key_details::LABEL_BYTES_MAX;
use tollgate_core::protocol::portal::{PortalArea, PortalChange};

/// The most keys in the list.
const LISTED_MAX: usize = 2000;

/// Lists the keys that are not revoked. A session that only shows usage needs them too, for limits per key.
pub(super) async fn list(visitor: Visitor) -> Result<Json<Value>, Problem> {
    visitor
        .require(PortalArea::Keys)
        .or_else(|_| visitor.require(PortalArea::Usage))?;
    let ledger = &visitor.state.ledger;
    let licenses: Vec<_> = ledger
        .read()
        .catalog()
        .licenses_of(&visitor.grant.customer)
        .map(|it| it.id.clone())
        .collect();
    let mut keys = Vec::new();
    for license in &licenses {
        let mut after = None;
        while keys.len() <= LISTED_MAX {
            after = list_slice(&ledger.read(), license, after.as_ref(), &mut keys);
            tokio::task::yield_now().await;
            if after.is_none() {
                break;
            }
        }
    }
    let more = keys.len() > LISTED_MAX;
    keys.truncate(LISTED_MAX);
    Ok(Json(json!({ "keys": keys, "more": more })))
}

/// Adds the next keys of a license to `listed`, and returns the last id that it has looked at.
fn list_slice(
    ledger: &Ledger,
    license: &Name,
    after: Option<&Name>,
    listed: &mut Vec<Value>,
) -> Option<Name> {
    let slice: Vec<_> = ledger
        .catalog()
        .keys_of(license, after)
        .take(SLICE_ROWS)
        .collect();
    let live = slice.iter().filter(|key| key.revoked_at.is_none());
    // OAuth clients and the like are the seller's to manage.
    let own = live
        .map(|key| rows::key(ledger, key))
        .filter(|key| key.caller.is_none());
    listed.extend(own.map(|key| {
        json!({
            "id": key.id, "kind": key.kind, "name": key.name, "license": key.license,
            "environment": key.environment, "suspended": key.suspended, "terms": key.terms,
            "last_used_ms": key.last_used_ms,
        })
    }));
    slice.last().map(|key| key.id.clone())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OwnKey {
    name: Option<String>,
}

pub(super) async fn create(
    visitor: Visitor,
    Path(id): Path<String>,
    body: Body,
) -> Result<(StatusCode, Json<Value>), Problem> {
    let license = visitor.own_license(PortalArea::Keys, &id)?;
    let OwnKey { name } = read(body).await?;
    if name
        .as_ref()
        .is_some_and(|it| it.len() > LABEL_BYTES_MAX || it.contains(char::is_control))
    {
        return Err(problem::malformed(format!(
            "the name must be one line of at most {LABEL_BYTES_MAX} bytes"
        )));
    }
    // The revocation of the key that this one replaces may have gone to another node.
    catch_up(&*visitor.state.consensus).await?;
    let replaced = visitor
        .state
        .ledger
        .read()
        .key_to_replace(&license)
        .cloned();
    let key = match replaced {
        Some(key) => key,
        None => credential::key_id(Slot::of(visitor.grant.customer.as_str()), &random::<16>()?),
    };
    let (composed, mac) = new_secret(&visitor.state, Environment::Live, &key)?;
    visitor
        .change(PortalChange::CreateKey {
            license,
            key,
            mac,
            name,
        })
        .await?;
    Ok((StatusCode::CREATED, shown_once(&composed)))
}

pub(super) async fn rotate(
    visitor: Visitor,
    Path(id): Path<String>,
    body: Body,
) -> Result<Json<Value>, Problem> {
    let key = visitor.own_key(PortalArea::Keys, &id)?;
    let overlap_ms = overlap_of(&read::<RotateKey>(body).await?)?;
    let environment = visitor
        .state
        .ledger
        .read()
        .catalog()
        .key(&id)
        .map_or(Environment::Live, |it| it.environment);
    let (composed, mac) = new_secret(&visitor.state, environment, &key)?;
    visitor
        .change(PortalChange::RotateKey {
            key,
            mac,
            overlap_ms,
        })
        .await?;
    Ok(shown_once(&composed))
}

pub(super) async fn revoke(
    visitor: Visitor,
    Path(id): Path<String>,
) -> Result<Json<Value>, Problem> {
    let key = visitor.own_key(PortalArea::Keys, &id)?;
    visitor.change(PortalChange::RevokeKey(key)).await?;
    Ok(Json(json!({ "key": id })))
}

fn shown_once(composed: &credential::Composed) -> Json<Value> {
    Json(json!({ "key": composed.key, "credential": composed.text }))
}
