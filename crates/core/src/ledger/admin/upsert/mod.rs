//! Writes the items of a catalog file to the catalog, either all of them or none.
//!
//! Every item is first validated against the catalog and the other items. The items are written
//! only if there was no problem, and writing cannot fail.

mod due;
mod validate;
mod write;

pub(super) use validate::validate_new_key;

use super::AdminLayer;
use crate::base::ids::Revision;
use crate::base::tagged::is_default;
use crate::ledger::tables::audit::NewAuditEntry;
use crate::model::account::Name;
use crate::model::catalog::{Key, License, Secret};
use crate::model::key_details::{KeyDetails, KeyKind};
use crate::model::terms::KeyTerms;
use crate::protocol::admin::{AdminCommand, AdminReply, Item};
use crate::protocol::audit::Action;
use crate::protocol::resources::Guard;
use crate::protocol::rules::Rule;
use serde::Serialize;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::borrow::Cow;

/// Plan versions a cluster holds.
pub(super) const PLAN_VERSIONS_MAX: usize = 100_000;
/// Customers a cluster holds.
pub(super) const CUSTOMERS_MAX: usize = 4_000_000;
/// Licenses a cluster holds.
pub(super) const LICENSES_MAX: usize = 4_000_000;
/// Keys a cluster holds.
pub(super) const KEYS_MAX: usize = 8_000_000;

pub(super) fn apply(ledger: &mut AdminLayer, command: &AdminCommand, items: &[Item]) -> AdminReply {
    let catalog = &ledger.catalog;
    let items = &*match Guard::of(items) {
        None => Cow::Borrowed(items),
        Some(guard) if guard.replaced == catalog.hash_of_replaced(items) => {
            catalog.with_other_routes(items)
        }
        Some(guard) => {
            let (expected, current) = (guard.revision, catalog.revision());
            return AdminReply::Conflict { expected, current };
        }
    };
    let windows_may_change = ledger.follows(Rule::CalendarChanges) && !ledger.has_usage();
    let checked = validate::validate(catalog, items, ledger.time(), windows_may_change);
    match checked.and_then(|()| validate::validate_periods(ledger, items)) {
        Ok(()) => {
            let items = ledger.with_zone_history(items);
            let reply = write::write(ledger, command, &items, ledger.time());
            if matches!(reply, AdminReply::Done { .. }) {
                ledger.fit_seats_to(&items);
            }
            reply
        }
        Err(problems) => AdminReply::Invalid(problems),
    }
}

/// Writes one key that the caller judged; answers the new revision.
pub(super) fn write_key(
    ledger: &mut AdminLayer,
    command: &AdminCommand,
    action: Action,
    (key, details): (Key, KeyDetails),
) -> Revision {
    let revision = next_revision(ledger);
    let license = ledger.catalog.license(key.license.as_str());
    let customers = license
        .map(|license| license.customer.clone())
        .into_iter()
        .collect();
    record_key(ledger, command, action, (key, details), revision);
    ledger.catalog.changed(revision.index, customers);
    revision
}

/// Writes one key and its audit entry. The caller moves the catalog to `revision`.
pub(super) fn record_key(
    ledger: &mut AdminLayer,
    command: &AdminCommand,
    action: Action,
    (key, details): (Key, KeyDetails),
    revision: Revision,
) {
    let (catalog, id) = (&ledger.catalog, key.id.as_str());
    let terms = catalog.key_terms(id);
    let before = catalog
        .key(id)
        .map(|key| key_view(key, terms, catalog.key_details(id)));
    let after = Some(key_view(&key, terms, &details));
    ledger.append_audit_entry(NewAuditEntry {
        principal: &command.principal,
        reason: &command.reason,
        action,
        resource: format!("key/{}", key.id),
        before,
        after,
        revision,
    });
    ledger.catalog.put_key_details(&key.id, details);
    ledger.catalog.put_key(key);
}

/// The revision of the change that is being applied.
pub(super) fn next_revision(ledger: &AdminLayer) -> Revision {
    ledger.catalog.next_revision(ledger.index())
}

/// Whether a license is put on another plan or version than it names. A new version of a plan that
/// it follows is none: that changes numbers for all who follow it, at no cost.
fn switches(old: &License, plan: &Name, version: Option<u32>) -> bool {
    (&old.plan, old.version) != (plan, version)
}

/// A key for the audit log: its secrets show as fingerprints of what is stored of them.
fn key_view(key: &Key, terms: &KeyTerms, details: &KeyDetails) -> Value {
    let secret = |secret: &Secret| {
        let fingerprint = Sha256::digest(secret.mac.hmac);
        json!({
            "fingerprint": crate::base::hex::encode(&fingerprint[..4]),
            "pepper": secret.mac.pepper.0,
            "valid_from": secret.valid_from.0,
            "valid_until": secret.valid_until.map(|until| until.0),
        })
    };
    let view = json!({
        "environment": key.environment,
        "id": key.id,
        "license": key.license,
        "revoked_at": key.revoked_at.map(|at| at.0),
        "secrets": key.secrets.iter().map(secret).collect::<Vec<_>>(),
    });
    let kind = (details.kind != KeyKind::Generated).then(|| details.kind.as_str());
    let view = with_field(with_field(view, "kind", &kind), "name", &details.name);
    let view = with_field(view, "suspended", &details.suspended);
    with_field(view, "terms", terms)
}

/// Adds a field to a record of the audit log, unless the field has its default value. Records that
/// use nothing of cluster version 2 thus keep their text.
fn with_field<T: Serialize + Default + PartialEq>(mut view: Value, name: &str, value: &T) -> Value {
    if let Some(fields) = view.as_object_mut().filter(|_| !is_default(value)) {
        fields.insert(name.to_owned(), json!(value));
    }
    view
}
