//! The tables of identity providers and of the details of keys, and the index that finds the key of
//! an imported credential or a declared caller.

use super::Catalog;
use super::records::{self, CatalogKey, CatalogRecord};
use crate::base::table::Table;
use crate::base::tagged::{Tagged, is_default};
use crate::model::account::{Environment, NAME_BYTES_MAX, Name};
use crate::model::catalog::{Key, License, SecretMac};
use crate::model::identity::{CredentialKinds, IdentityDigest, ProviderRecord};
use crate::model::key_details::{
    DeclaredCaller, KeyDetails, KeyKind, LICENSE_KEY_PREFIX, license_key_id,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

static NO_DETAILS: LazyLock<KeyDetails> = LazyLock::new(KeyDetails::default);

#[derive(Clone, Debug)]
pub(super) struct Credentials {
    pub(super) providers: Table<Name, Tagged<ProviderRecord>>,
    pub(super) details: Table<Name, Tagged<KeyDetails>>,
    /// The key of each digest. This and the next three fields are derived from `details`, and leave
    /// out keys whose caller was removed.
    keys: BTreeMap<IdentityDigest, Name>,
    /// The keys of each provider's clients.
    clients: BTreeMap<Name, BTreeSet<Name>>,
    imported_keys: usize,
    signing_keys: usize,
    /// The licenses whose [`license_key_id`] is a hash, by that id.
    long_licenses: BTreeMap<Name, Name>,
}

/// What the ledger needs to know about a key id in an account or a line of usage.
pub(crate) struct KeyOwner<'a> {
    pub(crate) license: &'a License,
    pub(super) environment: Environment,
    pub(super) is_revoked: bool,
}

impl Credentials {
    pub(super) fn new() -> Self {
        Self {
            providers: Table::new(records::KIND_IDENTITY_PROVIDER),
            details: Table::new(records::KIND_KEY_DETAILS),
            keys: BTreeMap::new(),
            clients: BTreeMap::new(),
            imported_keys: 0,
            signing_keys: 0,
            long_licenses: BTreeMap::new(),
        }
    }

    pub(super) fn digest(&self) -> u128 {
        self.providers.digest().wrapping_add(self.details.digest())
    }

    /// Adds the keys of the records that changed since the last call.
    pub(super) fn take_dirty(&mut self, keys: &mut Vec<CatalogKey>) {
        let providers = self.providers.take_dirty().into_iter();
        keys.extend(providers.map(CatalogKey::IdentityProvider));
        let details = self.details.take_dirty().into_iter();
        keys.extend(details.map(CatalogKey::KeyDetails));
    }

    pub(super) fn records(&self) -> impl Iterator<Item = (CatalogKey, CatalogRecord)> + '_ {
        use super::licensing::listed;
        use {CatalogKey as K, CatalogRecord as R};
        listed(&self.providers, K::IdentityProvider, R::IdentityProvider).chain(listed(
            &self.details,
            K::KeyDetails,
            R::KeyDetails,
        ))
    }

    pub(super) fn note_license(&mut self, id: &Name) {
        if id.as_str().len().saturating_add(LICENSE_KEY_PREFIX.len()) > NAME_BYTES_MAX {
            self.long_licenses.insert(license_key_id(id), id.clone());
        }
    }

    /// Adds a key to the indexes, or takes it out of them.
    fn set_indexed(&mut self, id: &Name, details: &KeyDetails, is_indexed: bool) {
        let Some(digest) = details.kind.digest(id).filter(|_| !details.removed) else {
            return;
        };
        match is_indexed {
            true => self.keys.insert(digest, id.clone()),
            false => self.keys.remove(&digest),
        };
        let count = match &details.kind {
            KeyKind::Imported(_) => &mut self.imported_keys,
            KeyKind::SharedSecret(_)
            | KeyKind::Declared {
                caller: DeclaredCaller::SigningKey { .. },
                ..
            } => &mut self.signing_keys,
            KeyKind::Declared {
                caller: DeclaredCaller::OauthClient { provider, .. },
                ..
            } => {
                let clients = self.clients.entry(provider.clone()).or_default();
                match is_indexed {
                    true => clients.insert(id.clone()),
                    false => clients.remove(id),
                };
                return;
            }
            KeyKind::Generated | KeyKind::Declared { .. } => return,
        };
        *count = count.saturating_add_signed(if is_indexed { 1 } else { -1 });
    }
}

impl Catalog {
    /// All identity providers, by id.
    pub fn identity_providers(&self) -> impl Iterator<Item = &ProviderRecord> {
        let providers = self.credentials.providers.iter();
        providers.map(|(_, provider)| &provider.0)
    }

    /// An identity provider.
    #[must_use]
    pub fn identity_provider(&self, id: &str) -> Option<&ProviderRecord> {
        self.credentials.providers.get(id).map(|found| &found.0)
    }

    /// The kinds of credential that edges should accept.
    #[must_use]
    pub fn accepted_credentials(&self) -> CredentialKinds {
        CredentialKinds {
            revision: self.revision(),
            providers: self.identity_providers().cloned().collect(),
            imported_keys: self.credentials.imported_keys > 0,
            signing_keys: self.credentials.signing_keys > 0,
            anonymous: self.key_of_identity(IdentityDigest::anonymous()).is_some(),
        }
    }

    /// The details of a key.
    #[must_use]
    pub fn key_details(&self, id: &str) -> &KeyDetails {
        match self.credentials.details.get(id) {
            Some(details) => details,
            None => &NO_DETAILS,
        }
    }

    /// The key of an OAuth client, a signing key or the anonymous caller. An imported key is never
    /// found here, because its secret must be checked.
    #[must_use]
    pub fn key_of_identity(&self, digest: IdentityDigest) -> Option<&Key> {
        let id = self.credentials.keys.get(&digest)?;
        let is_imported = matches!(self.key_details(id.as_str()).kind, KeyKind::Imported(_));
        self.keys.get(id).filter(|_| !is_imported)
    }

    /// The key that was imported with this secret, even if it has been revoked or rotated since.
    #[must_use]
    pub fn imported_key(&self, mac: &SecretMac) -> Option<&Key> {
        let id = self.credentials.keys.get(&IdentityDigest::imported(mac))?;
        self.keys.get(id)
    }

    /// The public ids of the keys of a provider's clients.
    pub(crate) fn clients_of(&self, provider: &Name) -> impl Iterator<Item = &Name> {
        self.credentials.clients.get(provider).into_iter().flatten()
    }

    /// The public id of the key that a caller gets under a license. A declared caller that returns
    /// to a license gets its former key again, unless that key was revoked.
    pub(crate) fn key_id_for(&self, digest: IdentityDigest, license: &License) -> Name {
        let is_available = |id: &Name| {
            self.keys.get(id).is_none_or(|key| {
                key.revoked_at.is_none()
                    && key.license == license.id
                    && self.key_details(id.as_str()).kind.digest(id) == Some(digest)
            })
        };
        match digest
            .key_ids(&license.id, &license.customer)
            .find(is_available)
        {
            Some(id) => id,
            None => unreachable!("a catalog has far fewer keys than there are ids to try"),
        }
    }

    /// The owner of a stored key, or of the [`license_key_id`] of a license.
    pub(crate) fn key_owner(&self, id: &str) -> Option<KeyOwner<'_>> {
        if let Some(key) = self.keys.get(id) {
            return Some(KeyOwner {
                license: self.licenses.get(&key.license)?,
                environment: key.environment,
                is_revoked: key.revoked_at.is_some(),
            });
        }
        let long = || self.credentials.long_licenses.get(id).map(Name::as_str);
        let license = id.strip_prefix(LICENSE_KEY_PREFIX).or_else(long)?;
        Some(KeyOwner {
            license: self
                .licenses
                .get(license)
                .filter(|_| self.has_licensing())?,
            environment: Environment::Live,
            is_revoked: false,
        })
    }

    pub(crate) fn put_identity_provider(&mut self, provider: ProviderRecord) {
        let id = provider.id.clone();
        self.credentials.providers.put(id, Tagged(provider));
    }

    pub(crate) fn remove_identity_provider(&mut self, id: &Name) {
        self.credentials.providers.remove(id);
    }

    /// Writes the details of a key. When a caller moves, its former key must be written first.
    pub(crate) fn put_key_details(&mut self, id: &Name, details: KeyDetails) {
        let credentials = &mut self.credentials;
        if let Some(old) = credentials.details.remove(id) {
            credentials.set_indexed(id, &old, false);
        }
        if !is_default(&details) {
            credentials.set_indexed(id, &details, true);
            credentials.details.put(id.clone(), Tagged(details));
        }
    }
}
