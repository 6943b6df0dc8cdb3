//! Imports keys of another system, either all keys of a command or none.

use super::{AdminLayer, upsert};
use crate::model::account::Environment;
use crate::model::catalog::{Key, Secret};
use crate::model::identity::IdentityDigest;
use crate::model::key_details::{KeyDetails, KeyKind};
use crate::model::problem::Problem;
use crate::protocol::admin::{AdminCommand, AdminReply};
use crate::protocol::audit::Action;
use crate::protocol::credentials::ImportedKey;
use std::collections::BTreeSet;

pub(super) fn import(
    ledger: &mut AdminLayer,
    command: &AdminCommand,
    keys: &[ImportedKey],
) -> AdminReply {
    let new = match ledger.catalog.plan_import(keys) {
        Ok(plan) => plan.new,
        Err(problems) => return AdminReply::Invalid(problems),
    };
    if new.is_empty() {
        let revision = ledger.catalog.revision();
        return AdminReply::Unchanged { revision };
    }
    let total = ledger.catalog.sizes()[3].saturating_add(new.len());
    if total > upsert::KEYS_MAX {
        return AdminReply::Invalid(vec![Problem::new(
            "keys",
            format!("{total} in all"),
            format!("at most {} in a cluster", upsert::KEYS_MAX),
            "import fewer, or run a second cluster",
        )]);
    }
    let revision = upsert::next_revision(ledger);
    let mut customers = BTreeSet::new();
    for imported in &new {
        let Some(license) = ledger.catalog.license(imported.license.as_str()) else {
            unreachable!("the plan of an import has only keys of known licenses");
        };
        customers.insert(license.customer.clone());
        let digest = IdentityDigest::imported(&imported.mac);
        let key = Key {
            id: ledger.catalog.key_id_for(digest, license),
            license: license.id.clone(),
            environment: Environment::Live,
            secrets: vec![Secret {
                mac: imported.mac.clone(),
                valid_from: ledger.time(),
                valid_until: None,
            }],
            revoked_at: None,
        };
        let details = KeyDetails {
            kind: KeyKind::Imported(digest),
            name: imported.name.clone(),
            ..KeyDetails::default()
        };
        ledger
            .catalog
            .put_key_terms(&key.id, imported.terms.clone());
        upsert::record_key(ledger, command, Action::Create, (key, details), revision);
    }
    ledger.catalog.changed(revision.index, customers);
    AdminReply::Done {
        revision,
        changed: u32::try_from(new.len()).unwrap_or(u32::MAX),
    }
}
