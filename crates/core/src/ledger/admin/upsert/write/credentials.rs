//! Writes identity providers and declared callers.
//!
//! A key never changes its license, because usage is counted under it. A caller that moves therefore
//! gets another key, and its former key stays in the catalog for late reports.

use super::{CatalogWriter, with_field};
use crate::base::hex;
use crate::catalog::Catalog;
use crate::model::account::{Environment, Name};
use crate::model::catalog::Key;
use crate::model::identity::Verifier;
use crate::model::key_details::{DeclaredCaller, KeyDetails, KeyKind};
use crate::model::labels::LabelOwner;
use crate::protocol::credentials::CredentialItem;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

impl CatalogWriter<'_> {
    pub(super) fn credential(&mut self, item: &CredentialItem) {
        let catalog = &self.ledger.catalog;
        match item {
            CredentialItem::Provider(provider) => {
                let before = catalog.identity_provider(provider.id.as_str());
                if before != Some(provider) {
                    let resource = format!("identity_provider/{}", provider.id);
                    self.append_audit_entry(
                        before.map(|it| json!(it)),
                        Some(json!(provider)),
                        resource,
                    );
                    self.ledger.catalog.put_identity_provider(provider.clone());
                }
            }
            CredentialItem::RemoveProvider(id) => self.remove_provider(id),
            CredentialItem::Caller {
                caller,
                license,
                public_key,
            } => self.caller(caller, license, public_key.as_ref()),
            CredentialItem::RemoveCaller(caller) => self.remove_caller(caller),
        }
    }

    fn remove_provider(&mut self, id: &Name) {
        let catalog = &self.ledger.catalog;
        let Some(before) = catalog.identity_provider(id.as_str()).map(|it| json!(it)) else {
            return;
        };
        let caller_of = |key: &Name| match &catalog.key_details(key.as_str()).kind {
            KeyKind::Declared { caller, .. } => Some(caller.clone()),
            _ => None,
        };
        let clients: Vec<_> = catalog.clients_of(id).filter_map(caller_of).collect();
        for client in &clients {
            self.remove_caller(client);
        }
        self.append_audit_entry(Some(before), None, format!("identity_provider/{id}"));
        self.ledger.catalog.remove_identity_provider(id);
    }

    fn remove_caller(&mut self, caller: &DeclaredCaller) {
        let catalog = &self.ledger.catalog;
        if let Some(key) = catalog.key_of_identity(caller.digest()).cloned() {
            self.append_audit_entry(Some(caller_view(catalog, &key)), None, resource(caller));
            self.retire(&key);
        }
    }

    /// Adds, moves or changes a caller. A move keeps its suspension, its revocation and its
    /// restrictions, so that it never admits a caller that was shut out.
    fn caller(&mut self, caller: &DeclaredCaller, license: &Name, public_key: Option<&Verifier>) {
        let catalog = &self.ledger.catalog;
        let Some(license) = catalog.license(license.as_str()) else {
            unreachable!("validation has found the license, and licenses are written first");
        };
        let kind = KeyKind::Declared {
            caller: caller.clone(),
            public_key: public_key.cloned(),
        };
        let old = catalog.key_of_identity(caller.digest()).cloned();
        let old_details = old.as_ref().map(|old| catalog.key_details(old.id.as_str()));
        let key = match &old {
            Some(old) if old.license == license.id => {
                if old_details.is_some_and(|details| details.kind == kind) {
                    return;
                }
                old.clone()
            }
            _ => Key {
                id: catalog.key_id_for(caller.digest(), license),
                license: license.id.clone(),
                environment: Environment::Live,
                secrets: Vec::new(),
                revoked_at: old.as_ref().and_then(|old| old.revoked_at),
            },
        };
        let details = KeyDetails {
            kind,
            ..old_details.cloned().unwrap_or_default()
        };
        let terms = old.as_ref().map(|old| catalog.key_terms(old.id.as_str()));
        let terms = terms.cloned().unwrap_or_default();
        let before = old.as_ref().map(|old| caller_view(catalog, old));
        self.customers.insert(license.customer.clone());
        if let Some(old) = &old {
            self.retire(old);
        }
        let catalog = &mut self.ledger.catalog;
        if let Some(old) = &old {
            let labels = catalog.key_labels(&old.id).clone();
            catalog.put_labels(LabelOwner::Key(key.id.clone()), labels);
        }
        catalog.put_key_terms(&key.id, terms);
        catalog.put_key_details(&key.id, details);
        let after = caller_view(catalog, &key);
        catalog.put_key(key);
        self.append_audit_entry(before, Some(after), resource(caller));
    }

    /// Stops finding a key by its caller, and tells the edges that hold it.
    fn retire(&mut self, key: &Key) {
        let catalog = &mut self.ledger.catalog;
        let details = KeyDetails {
            removed: true,
            ..catalog.key_details(key.id.as_str()).clone()
        };
        catalog.put_key_details(&key.id, details);
        let license = catalog.license(key.license.as_str());
        self.customers
            .extend(license.map(|license| license.customer.clone()));
    }
}

/// The name of a caller in the audit log, such as `oauth_client/auth0/abc123`.
fn resource(caller: &DeclaredCaller) -> String {
    let label = caller.label().map(|label| format!("/{label}"));
    format!("{}{}", caller.kind(), label.unwrap_or_default())
}

/// A declared caller for the audit log. A public key shows as a fingerprint.
fn caller_view(catalog: &Catalog, key: &Key) -> Value {
    let details = catalog.key_details(key.id.as_str());
    let public_key = match &details.kind {
        KeyKind::Declared { public_key, .. } => public_key.as_ref(),
        _ => None,
    };
    let algorithm = public_key.map(|it| it.algorithm);
    let fingerprint = public_key.map(|it| hex::encode(&Sha256::digest(&it.material)[..8]));
    let view = json!({ "key": key.id, "license": key.license });
    let view = with_field(view, "algorithm", &algorithm);
    let view = with_field(view, "fingerprint", &fingerprint);
    let view = with_field(view, "revoked", &key.revoked_at.is_some());
    with_field(view, "suspended", &details.suspended)
}
