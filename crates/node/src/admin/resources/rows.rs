//! Converts the records of the catalog into the types of responses.

use super::resource::Resource;
use crate::admin::AdminState;
use crate::admin::changes::catch_up;
use crate::admin::listings::{convert, shown_environment};
use crate::admin::problem::{self, Problem};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tollgate_api::catalog as api;
use tollgate_core::catalog::{Catalog, Customer, Key, License, Plan, Secret};
use tollgate_core::ledger::Ledger;
use tollgate_core::model::key_details::KeyKind;

/// Reads a resource. If it is missing, it may have been created a moment ago, so the lookup is
/// repeated once the replica is current.
pub(super) async fn read<T: DeserializeOwned>(
    state: &AdminState,
    resource: &Resource,
) -> Result<T, Problem> {
    let mut found = row(&state.ledger.read(), resource);
    if found.is_none() {
        catch_up(&*state.consensus).await?;
        found = row(&state.ledger.read(), resource);
    }
    convert(&found.ok_or_else(|| problem::not_found(resource))??)
}

/// The JSON of a resource, or `None` if it does not exist.
fn row(ledger: &Ledger, resource: &Resource) -> Option<Result<Value, Problem>> {
    let catalog = ledger.catalog();
    Some(match resource {
        Resource::Customer(id) => {
            customer(catalog, catalog.customer(id.as_str())?).map(|it| json!(it))
        }
        Resource::License(id) => {
            license(catalog, catalog.license(id.as_str())?).map(|it| json!(it))
        }
        Resource::Plan(id) => plan(catalog, catalog.newest_plan(id.as_str())?).map(|plan| {
            let mut row = json!(plan);
            row["definition"] = json!(resource.entry(catalog));
            row
        }),
        Resource::Meter(id) => Ok(json!(catalog.meter(id.as_str())?)),
        Resource::Route(id) => Ok(json!(catalog.route(id.as_str())?)),
        Resource::IdentityProvider(id) => Ok(json!(catalog.identity_provider(id.as_str())?)),
        Resource::Key(id) => key(ledger, catalog.key(id.as_str())?).map(|it| json!(it)),
        Resource::Caller(caller) => {
            let mut entry = resource.entry(catalog)?;
            entry["key"] = json!(catalog.key_of_identity(caller.digest())?.id);
            Ok(entry)
        }
    })
}

/// The caller that a key stands for, if that caller is in use and its table is `table`.
pub(super) fn caller<T: DeserializeOwned>(
    ledger: &Ledger,
    key: &Key,
    table: &str,
) -> Option<Result<T, Problem>> {
    let details = ledger.catalog().key_details(key.id.as_str());
    match &details.kind {
        KeyKind::Declared { caller, .. } if caller.kind() == table && !details.removed => {
            let found = row(ledger, &Resource::Caller(caller.clone()))?;
            Some(found.and_then(|row| convert(&row)))
        }
        _ => None,
    }
}

pub(super) fn customer(catalog: &Catalog, customer: &Customer) -> Result<api::Customer, Problem> {
    let labels = catalog.customer_labels(&customer.id).clone();
    Ok(api::Customer {
        name: labels.name,
        metadata: labels.metadata,
        ..convert(customer)?
    })
}

pub(super) fn license(catalog: &Catalog, license: &License) -> Result<api::License, Problem> {
    let record = catalog.license_record(license.id.as_str());
    Ok(api::License {
        terms: convert(&record.terms)?,
        past_due_since_ms: record.past_due_since.map(|since| since.0),
        ..convert(license)?
    })
}

pub(super) fn plan(catalog: &Catalog, plan: &Plan) -> Result<api::Plan, Problem> {
    Ok(api::Plan {
        terms: convert(catalog.plan_terms(plan))?,
        ..convert(plan)?
    })
}

pub(super) fn key(ledger: &Ledger, key: &Key) -> Result<api::Key, Problem> {
    let (catalog, id) = (ledger.catalog(), key.id.as_str());
    let validity = |secret: &Secret| api::SecretValidity {
        pepper: secret.mac.pepper.0.into(),
        valid_from_ms: secret.valid_from.0,
        valid_until_ms: secret.valid_until.map(|until| until.0),
    };
    let (details, labels) = (catalog.key_details(id), catalog.key_labels(&key.id).clone());
    let (caller, public_key) = match &details.kind {
        KeyKind::Declared { caller, public_key } => (Some(caller), public_key.as_ref()),
        _ => (None, None),
    };
    let license = catalog.license(key.license.as_str());
    Ok(api::Key {
        id: id.to_owned(),
        kind: details.kind.as_str().to_owned(),
        name: labels
            .name
            .or_else(|| details.name.clone())
            .or_else(|| caller?.label()),
        metadata: labels.metadata,
        caller: convert(&caller)?,
        public_key: public_key.and_then(|key| key.to_pem()),
        suspended: details.suspended,
        removed: details.removed,
        license: key.license.to_string(),
        customer: license.map(|license| license.customer.to_string()),
        environment: shown_environment(key.environment),
        revoked: key.is_revoked(ledger.time()),
        revoked_at_ms: key.revoked_at.map(|at| at.0),
        terms: convert(catalog.key_terms(id))?,
        secrets: key.secrets.iter().map(validity).collect(),
        last_used_ms: ledger.last_use(id).map(|hour| hour.0),
    })
}
