//! Validates the further terms of licenses and the restrictions of keys.

use super::schedule::is_period_end;
use super::value::duration_ms;
use super::{Check, FileKey};
use crate::base::time::LedgerTime;
use crate::catalog::file::field::Field;
use crate::catalog::file::{KeyEntry, LicenseEntry, OverrideEntry};
use crate::model::catalog::{PERMITS_MAX, QUOTA_MAX};
use crate::model::problem::Problem;
use crate::model::terms::{Amount, KeyTerms, LicenseTerms, Override, Scope};
use crate::protocol::admin::Item;
use crate::protocol::item::KeyView;
use std::collections::{BTreeMap, BTreeSet};

/// When a key that is about to be generated expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// It expires at this time.
    At(LedgerTime),
    /// It expires this many ms after it is created.
    AfterMs(u64),
}

impl KeyEntry {
    /// Validates only `scopes`, `expires` and `allow_ip`, for a key that is about to be generated.
    /// Here `expires` may also be a duration, so it is returned beside the other restrictions.
    ///
    /// # Errors
    /// Returns all problems with these three fields.
    pub fn restrictions_of_new_key(&self) -> Result<(KeyTerms, Option<Expiry>), Vec<Problem>> {
        let mut check = Check::default();
        let terms = check.key_terms(
            "",
            &Self {
                expires: None,
                ..self.clone()
            },
        );
        let lifetime_ms = match &self.expires {
            Some(Field::Text(text)) => duration_ms(text),
            _ => None,
        };
        let mut times = Check::default();
        let at = times
            .time(String::new(), self.expires.as_ref())
            .map(Expiry::At);
        if lifetime_ms.is_none() && times.problems.into_result(()).is_err() {
            let expected = "a duration such as 90d, a date such as 2027-12-31, or a time such as 2027-12-31T18:00:00Z";
            let help = "a duration needs its unit, and a time needs Z or an offset";
            check.refuse("expires".to_owned(), self.expires.as_ref(), expected, help);
        }
        check
            .problems
            .into_result((terms, lifetime_ms.map(Expiry::AfterMs).or(at)))
    }
}

impl Check {
    pub(super) fn scopes(&mut self, path: &str, field: Option<&Field>) -> BTreeSet<Scope> {
        self.list(path, field, |check, path, scope| {
            check.parsed(path, scope, "a scope, such as \"orders:write\"")
        })
    }

    pub(super) fn license_terms(&mut self, path: &str, license: &LicenseEntry) -> LicenseTerms {
        let grace = license.past_due_grace.as_ref();
        let expires = license.expires.as_ref().filter(|it| !is_period_end(it));
        let anchor = self.time(
            format!("{path}.billing_anchor"),
            license.billing_anchor.as_ref(),
        );
        let mut terms = LicenseTerms {
            expires: self.time(format!("{path}.expires"), expires),
            billing_anchor: anchor.map(LedgerTime::whole_second),
            past_due_grace_ms: grace
                .and_then(|it| self.duration_ms(format!("{path}.past_due_grace"), it)),
            seats: self.seat_count(path, license.seats.as_ref()),
            ..LicenseTerms::default()
        };
        let mut paths = BTreeMap::new();
        for (at, entry) in license.overrides.iter().enumerate() {
            let path = format!("{path}.override[{at}]");
            let limit = self.name(format!("{path}.limit"), entry.limit.as_ref());
            let amount = self.amount(&path, entry);
            let until = self.time(format!("{path}.until"), entry.until.as_ref());
            if let (Some(limit), Some(amount)) = (limit, amount) {
                if let Some(first) = paths.insert(limit.clone(), path.clone()) {
                    self.twice(format!("{path}.limit"), &limit, &first);
                }
                terms.overrides.insert(limit, Override { amount, until });
            }
        }
        terms
    }

    fn amount(&mut self, path: &str, entry: &OverrideEntry) -> Option<Amount> {
        let at = |word: &str| format!("{path}.{word}");
        if entry.rate.is_none() {
            let help = "burst applies only to a rate: remove it, or state the rate too";
            self.refuse(at("burst"), entry.burst.as_ref(), "nothing", help);
        }
        let found = match (
            entry.quota.as_ref(),
            entry.rate.as_ref(),
            entry.permits.as_ref(),
        ) {
            (quota @ Some(_), None, None) => {
                return self
                    .number(at("quota"), quota, 0..=QUOTA_MAX)
                    .map(Amount::Quota);
            }
            (None, rate @ Some(_), None) => {
                return self
                    .pace(&at(""), rate, entry.burst.as_ref(), 1)
                    .map(Amount::Rate);
            }
            (None, None, permits @ Some(_)) => {
                return self
                    .number(at("permits"), permits, 1..=PERMITS_MAX)
                    .map(Amount::Permits);
            }
            (None, None, None) => "no amount",
            _ => "several amounts",
        };
        let help = "state the same kind of amount as the plan's limit";
        self.problems.add(Problem::new(
            path,
            found,
            "one of quota, rate and permits",
            help,
        ));
        None
    }

    /// The item that carries the restrictions of a key, if its entry states any.
    pub(super) fn restricted_key(
        &mut self,
        path: &str,
        entry: &KeyEntry,
        key: Option<&FileKey>,
    ) -> Option<Item> {
        entry
            .scopes
            .as_ref()
            .or(entry.expires.as_ref())
            .or(entry.allow_ip.as_ref())?;
        let terms = self.key_terms(&format!("{path}."), entry);
        let FileKey {
            id,
            license,
            environment,
            ..
        } = key?;
        let view = KeyView {
            id,
            license,
            environment: *environment,
            mac: None,
            terms: Some(&terms),
        };
        self.fitting(path, view.to_item())
    }

    fn key_terms(&mut self, prefix: &str, key: &KeyEntry) -> KeyTerms {
        let scopes = key.scopes.as_ref();
        let scopes = scopes.map(|scopes| self.scopes(&format!("{prefix}scopes"), Some(scopes)));
        let expires = self.time(format!("{prefix}expires"), key.expires.as_ref());
        let networks: BTreeSet<_> = self.list(
            &format!("{prefix}allow_ip"),
            key.allow_ip.as_ref(),
            |check, path, network| check.parsed(path, network, "an address or a network"),
        );
        KeyTerms {
            scopes,
            expires,
            allow_ip: networks.into_iter().collect(),
        }
    }
}
