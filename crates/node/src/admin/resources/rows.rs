//! Finds the records of a resource, and joins them into the type of its response.

use super::resource::Resource;
use crate::admin::AdminState;
use crate::admin::changes::catch_up;
use crate::admin::problem::{self, Problem};
use tollgate_api::catalog as api;
use tollgate_api::stored::Show;
use tollgate_core::catalog::file::PlanEntry;
use tollgate_core::catalog::file::field::Field;
use tollgate_core::catalog::{Catalog, LicenseRecord};
use tollgate_core::ledger::Ledger;
use tollgate_core::model::catalog::{Customer, Key, License, Plan, Secret};
use tollgate_core::model::identity::Verifier;
use tollgate_core::model::key_details::{DeclaredCaller, KeyDetails, KeyKind};
use tollgate_core::model::labels::Labels;
use tollgate_core::model::routes::Route;

/// The response that shows one kind of resource.
pub(super) trait Row: Sized {
    /// Returns `None` if the resource does not exist, or is of another kind.
    fn find(ledger: &Ledger, resource: &Resource) -> Option<Self>;

    /// Adds the warnings about an update, if this kind of response has a field for them.
    fn set_warnings(&mut self, _: Vec<String>) {}
}

/// Implements [`Row`] for each response, with the resources that it shows and how to find one. The field
/// for its warnings stands in brackets.
macro_rules! rows {
    (|$ledger:ident, $catalog:ident| $($row:ty $([$warnings:ident])?: $resource:pat => $found:expr,)*) => {$(
        impl Row for $row {
            fn find($ledger: &Ledger, resource: &Resource) -> Option<Self> {
                let $catalog = $ledger.catalog();
                let $resource = resource else { return None };
                Some($found)
            }

            $(fn set_warnings(&mut self, warnings: Vec<String>) {
                self.$warnings = warnings;
            })?
        }
    )*};
}

rows! { |ledger, catalog|
    api::Customer: Resource::Customer(id) => customer(catalog, catalog.customer(id.as_str())?),
    api::License [warnings]: Resource::License(id) => license(catalog, catalog.license(id.as_str())?),
    api::Plan [warnings]: Resource::Plan(id) => defined_plan(catalog, catalog.newest_plan(id.as_str())?),
    api::Meter: Resource::Meter(id) => catalog.meter(id.as_str())?.show(),
    api::Route: Resource::Route(id) => route(catalog, catalog.route(id.as_str())?),
    api::IdentityProvider: Resource::IdentityProvider(id) => {
        catalog.identity_provider(id.as_str())?.show()
    },
    api::Key: Resource::Key(id) => key(ledger, catalog.key(id.as_str())?),
    api::OauthClient: Resource::Caller(caller @ DeclaredCaller::OauthClient { provider, id }) => {
        let (key, license, _) = key_of_caller(catalog, caller)?;
        Self { provider: provider.show(), id: id.clone(), license, key }
    },
    api::SigningKey: Resource::Caller(caller @ DeclaredCaller::SigningKey { id }) => {
        let (key, license, verifier) = key_of_caller(catalog, caller)?;
        let (algorithm, public_key) = (verifier?.algorithm.as_str().into(), verifier?.to_pem()?);
        Self { id: id.clone(), license, algorithm, public_key, key }
    },
    api::Anonymous: Resource::Caller(caller @ DeclaredCaller::Anonymous) => {
        let (key, license, _) = key_of_caller(catalog, caller)?;
        Self { license, key }
    },
}

/// Reads a resource. If it is missing, it may have been created a moment ago, so the lookup is
/// repeated once the replica is current.
pub(super) async fn read<T: Row>(state: &AdminState, resource: &Resource) -> Result<T, Problem> {
    let find = || T::find(&state.ledger.read(), resource);
    if let Some(row) = find() {
        return Ok(row);
    }
    catch_up(&*state.consensus).await?;
    find().ok_or_else(|| problem::not_found(resource))
}

pub(super) fn route(catalog: &Catalog, route: &Route) -> api::Route {
    let llm = catalog.llm_route(&route.id);
    api::Route {
        llm: llm.map(|it| it.llm),
        when_short: llm.map(|it| it.when_short),
        model: llm.and_then(|it| it.model.clone()),
        text_fields: llm.iter().flat_map(|it| it.text_fields.clone()).collect(),
        ..route.show()
    }
}

/// The caller that a key stands for, if that caller is in use and `T` shows its kind.
pub(super) fn caller<T: Row>(ledger: &Ledger, key: &Key) -> Option<T> {
    let details = ledger.catalog().key_details(key.id.as_str());
    match &details.kind {
        KeyKind::Declared { caller, .. } if !details.removed => {
            T::find(ledger, &Resource::Caller(caller.clone()))
        }
        _ => None,
    }
}

/// The id, the license and the public key of the key that a caller in use is counted under.
fn key_of_caller<'a>(
    catalog: &'a Catalog,
    caller: &DeclaredCaller,
) -> Option<(String, String, Option<&'a Verifier>)> {
    let key = catalog.key_of_identity(caller.digest())?;
    let details = catalog.key_details(key.id.as_str());
    match &details.kind {
        KeyKind::Declared { public_key, .. } if !details.removed => {
            Some((key.id.show(), key.license.show(), public_key.as_ref()))
        }
        _ => None,
    }
}

pub(in crate::admin) fn customer(catalog: &Catalog, customer: &Customer) -> api::Customer {
    let Labels { name, metadata } = catalog.customer_labels(&customer.id).clone();
    api::Customer {
        name,
        metadata,
        ..customer.show()
    }
}

pub(in crate::admin) fn license(catalog: &Catalog, license: &License) -> api::License {
    let LicenseRecord {
        terms,
        past_due_since,
        ended_through: _,
        stopped_at: _,
        outgrown: _,
        scheduled,
    } = catalog.license_record(license.id.as_str());
    api::License {
        terms: terms.show(),
        past_due_since_ms: past_due_since.show(),
        scheduled: scheduled.as_deref().map(Show::show),
        ..license.show()
    }
}

pub(super) fn plan(catalog: &Catalog, plan: &Plan) -> api::Plan {
    api::Plan {
        terms: catalog.plan_terms(plan).show(),
        ..plan.show()
    }
}

/// A plan with the entry that states it.
fn defined_plan(catalog: &Catalog, stored: &Plan) -> api::Plan {
    let definition = Some(PlanEntry {
        id: Some(Field::text(&stored.id)),
        ..PlanEntry::of(&stored.limits, catalog.plan_terms(stored))
    });
    api::Plan {
        definition,
        ..plan(catalog, stored)
    }
}

pub(in crate::admin) fn key(ledger: &Ledger, key: &Key) -> api::Key {
    let catalog = ledger.catalog();
    let Key {
        id,
        license,
        environment,
        secrets,
        revoked_at,
    } = key;
    let KeyDetails {
        kind,
        name,
        suspended,
        removed,
    } = catalog.key_details(id.as_str());
    let Labels {
        name: label,
        metadata,
    } = catalog.key_labels(id).clone();
    let validity = |Secret {
                        mac,
                        valid_from,
                        valid_until,
                    }: &Secret| api::SecretValidity {
        pepper: mac.pepper.0.into(),
        valid_from_ms: valid_from.show(),
        valid_until_ms: valid_until.show(),
    };
    let (caller, public_key) = match kind {
        KeyKind::Declared { caller, public_key } => (Some(caller), public_key.as_ref()),
        _ => (None, None),
    };
    api::Key {
        id: id.show(),
        kind: kind.as_str().to_owned(),
        name: label.or_else(|| name.clone()).or_else(|| caller?.label()),
        metadata,
        caller: caller.map(Show::show),
        public_key: public_key.and_then(Verifier::to_pem),
        suspended: *suspended,
        removed: *removed,
        license: license.show(),
        customer: (catalog.license(license.as_str())).map(|license| license.customer.show()),
        environment: *environment,
        revoked: key.is_revoked(ledger.time()),
        revoked_at_ms: revoked_at.show(),
        terms: catalog.key_terms(id.as_str()).show(),
        secrets: secrets.iter().map(validity).collect(),
        last_used_ms: ledger.last_use(id.as_str()).show(),
    }
}
