//! Generates a key that is created as an entry of a catalog file, together with its labels or its
//! license.

use super::resource::Resource;
use super::write::{self, new_entries, request_hash};
use crate::admin::AdminState;
use crate::admin::changes::{About, pepper, random};
use crate::admin::problem::{self, Problem};
use crate::base::clock;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tollgate_api::catalog::{CreatedKey, NewKey};
use tollgate_core::base::ids::{Revision, Slot};
use tollgate_core::catalog::Catalog;
use tollgate_core::catalog::file::field::Field;
use tollgate_core::catalog::file::{Expiry, KeyEntry};
use tollgate_core::model::account::{Environment, Name};
use tollgate_core::model::catalog::SecretMac;
use tollgate_core::protocol::admin::Change;
use tollgate_core::{base::hex, model::credential};

/// A key that has been generated but not yet stored.
pub(super) struct GeneratedKey {
    pub(super) resource: Resource,
    /// Its entry for a catalog file.
    pub(super) entry: Value,
    pub(super) id: Name,
    pub(super) credential: String,
    mac: SecretMac,
}

impl GeneratedKey {
    /// Generates a key with the other fields of `entry`.
    ///
    /// The secret is random. The public id is derived from the request and its idempotency key, so
    /// that a repeat of the request finds the key that the first one created.
    pub(super) fn new(
        state: &AdminState,
        (about, request): (&About, [u8; 32]),
        (customer, license): (&Name, &Name),
        environment: Option<Environment>,
        mut entry: KeyEntry,
    ) -> Result<Self, Problem> {
        let sender = about.command(Change::Apply { items: Vec::new() });
        let seed = json!([
            sender.principal,
            sender.idempotency_key,
            hex::encode(&request)
        ]);
        let id = credential::key_id(
            Slot::of(customer.as_str()),
            &Sha256::digest(seed.to_string()),
        );
        let environment = environment.unwrap_or(Environment::Live);
        let composed = credential::recompose(environment, &id, &random()?)
            .ok_or_else(|| problem::internal("a generated key id is invalid"))?;
        let sha256 = credential::parse(&composed.text)
            .map_err(|error| problem::internal(format!("a generated key is invalid: {error}")))?
            .secret_sha256();
        entry.id = Some(Field::text(&id));
        entry.environment = Some(Field::text(environment));
        entry.license = Some(Field::text(license));
        entry.secret_sha256 = Some(Field::Text(hex::encode(&sha256)));
        fix_expiry(&mut entry)?;
        Ok(Self {
            resource: Resource::Key(id.clone()),
            entry: json!(entry),
            id,
            credential: composed.text,
            mac: pepper(state)?.mac(&sha256),
        })
    }

    /// The whole key, if it was stored with this secret and not by an earlier request.
    pub(super) fn into_credential(self, state: &AdminState) -> Option<String> {
        let ledger = state.ledger.read();
        let secrets = &ledger.catalog().key(self.id.as_str())?.secrets;
        secrets
            .iter()
            .any(|secret| secret.mac == self.mac)
            .then_some(self.credential)
    }
}

/// Turns an expiry that is a duration into the time that a catalog file needs.
fn fix_expiry(entry: &mut KeyEntry) -> Result<(), Problem> {
    let (_, expiry) = entry
        .restrictions_of_new_key()
        .map_err(|problems| problem::invalid(&problems))?;
    let now = clock::wall();
    let at = match expiry {
        None => return Ok(()),
        Some(Expiry::At(at)) => at,
        Some(Expiry::AfterMs(ms)) => now.plus_ms(ms),
    };
    if at <= now {
        let help = "give a later time, or a duration such as 90d";
        let past = tollgate_core::model::problem::Problem::new(
            "expires",
            at,
            "a time in the future",
            help,
        );
        return Err(problem::invalid(&[past]));
    }
    entry.expires = Some(Field::text(at));
    Ok(())
}

/// Creates a bearer key that has a name or metadata.
pub(in crate::admin) async fn create_labeled_key(
    state: &AdminState,
    about: &About,
    (customer, license): (&Name, &Name),
    request: NewKey,
) -> Result<(Revision, CreatedKey), Problem> {
    let fields = json!(NewKey {
        reason: None,
        ..request.clone()
    });
    let hash = request_hash("create a key", &Resource::License(license.clone()), &fields);
    let NewKey {
        license: _,
        environment,
        name,
        metadata,
        scopes,
        expires,
        allow_ip,
        signing: _,
        reason: _,
    } = request;
    let entry = KeyEntry {
        name: name.map(Field::Text),
        metadata: metadata.as_ref().map(Field::table),
        scopes,
        expires,
        allow_ip,
        ..KeyEntry::default()
    };
    let key = GeneratedKey::new(
        state,
        (about, hash),
        (customer, license),
        environment,
        entry,
    )?;
    let file = |catalog: &Catalog| new_entries(catalog, &[(&key.resource, &key.entry)]);
    let (revision, _) = write::apply(state, about, hash, Some(&key.credential), &file).await?;
    let created = CreatedKey::Bearer {
        revision: revision.to_string(),
        key: key.id.to_string(),
        credential: key.into_credential(state),
    };
    Ok((revision, created))
}
