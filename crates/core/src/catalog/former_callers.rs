//! Finds the caller of work that has been done, even if that caller is no longer accepted.

use super::Catalog;
use super::history::AsOf;
use super::standing::is_stopped;
use crate::base::time::LedgerTime;
use crate::model::account::{Environment, Name};
use crate::model::catalog::{Key, SecretCheck, SecretMac};
use crate::model::identity::Lookup;
use crate::model::key_details::license_key_id;
use crate::model::principal::Principal;
use crate::model::terms::CallerTerms;
use crate::protocol::direct_report::DirectRefusal;

/// A key whose credential has been presented, whatever its state is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProvenKey {
    /// The key.
    pub key: Key,
    /// When the presented secret stops being accepted, if it was rotated.
    pub secret_ends: Option<LedgerTime>,
}

/// The key that stands for a license in checks by license. It has no record.
pub(super) fn key_of_license(license: &Name) -> Key {
    Key {
        id: license_key_id(license),
        license: license.clone(),
        environment: Environment::Live,
        secrets: Vec::new(),
        revoked_at: None,
    }
}

impl Catalog {
    /// The key that a lookup proves. `secret` is the HMAC of the lookup's hash.
    #[must_use]
    pub fn proven_key(&self, lookup: &Lookup, secret: &SecretMac) -> Option<ProvenKey> {
        let has_secret = |key: &&Key| {
            key.check(&secret.hmac, secret.pepper, LedgerTime(0)) != SecretCheck::Unknown
        };
        let key = match lookup {
            Lookup::Key(id, _) => self.keys.get(id).filter(has_secret)?.clone(),
            Lookup::Imported(_) => self.imported_key(secret).filter(has_secret)?.clone(),
            Lookup::Identity(digest) => self.key_of_identity(*digest)?.clone(),
            Lookup::License(id) => key_of_license(id),
            Lookup::Verifier(_) | Lookup::KeyId(_) => return None,
        };
        let secret_ends = key.ends_at(secret);
        Some(ProvenKey { key, secret_ends })
    }

    /// When a caller stopped being accepted and why, or `None` if it is accepted at `now`. If that time
    /// was not recorded, as for a suspended key, it is 0.
    pub(crate) fn end_of(
        &self,
        proven: &ProvenKey,
        now: LedgerTime,
    ) -> Option<(LedgerTime, DirectRefusal)> {
        let (key, unknown) = (&proven.key, LedgerTime(0));
        let details = self.key_details(key.id.as_str());
        let of_key = [
            key.revoked_at,
            (details.suspended || details.removed).then_some(unknown),
            (self.key_terms(key.id.as_str()).expires).filter(|at| *at <= now),
            proven.secret_ends.filter(|at| *at <= now),
        ];
        let record = self.license_record(key.license.as_str());
        let is_stopped = (self.licenses.get(&key.license)).is_some_and(|it| is_stopped(it.status));
        let of_license = [
            is_stopped.then(|| record.stopped_at.unwrap_or(unknown)),
            record.end().map(|(at, _)| at).filter(|at| *at <= now),
        ];
        let of_key = of_key.map(|at| Some((at?, DirectRefusal::KeyEnded)));
        let of_license = of_license.map(|at| Some((at?, DirectRefusal::LicenseEnded)));
        let ends = of_key.into_iter().chain(of_license).flatten();
        ends.min_by_key(|(at, _)| *at)
    }

    /// A caller with the plan and the windows of `time`, whether or not it is accepted. Its terms
    /// have only what prices a request.
    pub(crate) fn caller_at(
        &self,
        proven: &ProvenKey,
        time: LedgerTime,
    ) -> Option<(Principal, CallerTerms)> {
        let license = self.licenses.get(&proven.key.license)?;
        let past = self.as_of(license, None, AsOf::time(time));
        let license = past.licenses.get(&license.id)?;
        let plan = past.plan_of(&license.plan, license.version)?;
        let principal = past.endless_principal(&proven.key, license, plan, time);
        Some((principal, self.terms_of_plan(plan)))
    }
}
