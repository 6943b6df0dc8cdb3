//! Resolves a key to its caller: the [`Principal`] and the [`CallerTerms`] that edges decide by.

use super::calendars::CalendarOwner;
use super::former_callers::key_of_license;
use super::{Catalog, name_in_accounts, switch};
use crate::base::time::LedgerTime;
use crate::model::account::{AccountId, AccountParts, Name, Per, Subject, UNNAMED, WindowId};
use crate::model::calendar::Calendar;
use crate::model::catalog::{Key, License, LicenseStatus, Limit, Plan, SecretCheck, SecretMac};
use crate::model::principal::{Principal, PrincipalLimit};
use crate::model::terms::{CallerTerms, Ending, REQUESTS, Seats};
use crate::model::window::Window;

/// Why a key names no caller; becomes a [`crate::protocol::message::ResolveOutcome`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallerRefusal {
    /// No such key, or another secret.
    #[error("the key is unknown or its secret is wrong")]
    Invalid,
    /// The key was revoked or is suspended, or this secret ended.
    #[error("the key was revoked or this secret has expired")]
    Revoked,
    /// The license is suspended, or is past due and its grace period is over.
    #[error("the key's license is not active")]
    LicenseSuspended,
    /// The key has expired.
    #[error("the key has expired")]
    KeyExpired,
    /// The license has expired.
    #[error("the key's license has expired")]
    LicenseExpired,
    /// The license is cancelled.
    #[error("the key's license is cancelled")]
    LicenseCancelled,
}

impl Catalog {
    /// The caller who presents a key with a secret of this HMAC.
    ///
    /// The principal's `valid_until` is the earliest of the secret's end, the key's expiry, the
    /// license's expiry and the end of its grace period. The terms say which one it is.
    ///
    /// # Errors
    /// Returns a [`CallerRefusal`]. Only someone who knows a secret of the key learns more than `Invalid`.
    pub fn caller(
        &self,
        key: &str,
        secret: &SecretMac,
        time: LedgerTime,
    ) -> Result<(Principal, CallerTerms), CallerRefusal> {
        let key = self.keys.get(key).ok_or(CallerRefusal::Invalid)?;
        match key.check(&secret.hmac, secret.pepper, time) {
            SecretCheck::Valid => self.caller_until(key, key.ends_at(secret), time),
            SecretCheck::Ended => Err(CallerRefusal::Revoked),
            SecretCheck::Unknown => Err(CallerRefusal::Invalid),
        }
    }

    /// Like [`Self::caller`], but checks no secret. It is for listings, and for edges that have
    /// verified the secret already.
    ///
    /// # Errors
    /// Returns a [`CallerRefusal`] if the key cannot be used now.
    pub fn caller_of_key(
        &self,
        key: &str,
        time: LedgerTime,
    ) -> Result<(Principal, CallerTerms), CallerRefusal> {
        self.caller_until(
            self.keys.get(key).ok_or(CallerRefusal::Invalid)?,
            None,
            time,
        )
    }

    /// The caller of a check by license. It has no key record, and counts under [`license_key_id`](crate::model::key_details::license_key_id).
    ///
    /// # Errors
    /// Returns a [`CallerRefusal`] if the license cannot be used now. Below cluster version 2 the ledger
    /// would not bill its usage, so every license is `Invalid`.
    pub fn caller_of_license(
        &self,
        license: &Name,
        time: LedgerTime,
    ) -> Result<(Principal, CallerTerms), CallerRefusal> {
        if !self.has_licensing() {
            return Err(CallerRefusal::Invalid);
        }
        self.caller_until(&key_of_license(license), None, time)
    }

    /// A principal that names a key and has no limits, whatever the state of the key and its license.
    #[must_use]
    pub fn principal_without_limits(&self, key: &Key) -> Option<Principal> {
        let license = self.licenses.get(&key.license)?;
        let plan = self.plan_of(&license.plan, license.version)?;
        Some(Principal {
            environment: key.environment,
            customer: license.customer.clone(),
            license: license.id.clone(),
            key: key.id.clone(),
            plan: (plan.id.clone(), plan.version),
            limits: Vec::new(),
            valid_until: None,
        })
    }

    /// The principal that [`Self::caller_of_key`] returns.
    ///
    /// # Errors
    /// Fails in the same cases.
    pub fn principal(&self, key: &str, time: LedgerTime) -> Result<Principal, CallerRefusal> {
        Ok(self.caller_of_key(key, time)?.0)
    }

    /// The principal that [`Self::caller`] returns.
    ///
    /// # Errors
    /// Fails in the same cases.
    pub fn resolve(
        &self,
        key: &str,
        secret: &SecretMac,
        time: LedgerTime,
    ) -> Result<Principal, CallerRefusal> {
        Ok(self.caller(key, secret, time)?.0)
    }

    fn caller_until(
        &self,
        key: &Key,
        secret_ends: Option<LedgerTime>,
        time: LedgerTime,
    ) -> Result<(Principal, CallerTerms), CallerRefusal> {
        let details = self.key_details(key.id.as_str());
        if key.is_revoked(time) || details.suspended || details.removed {
            return Err(CallerRefusal::Revoked);
        }
        let restrictions = self.key_terms(key.id.as_str());
        if restrictions.expires.is_some_and(|at| at <= time) {
            return Err(CallerRefusal::KeyExpired);
        }
        let license = self
            .licenses
            .get(&key.license)
            .ok_or(CallerRefusal::Invalid)?;
        let record = self.license_record(license.id.as_str());
        // The caller's clock may be behind the ledger's.
        let time_of_license = time.max(record.ended_through.unwrap_or_default());
        match record.end().filter(|(at, _)| *at <= time_of_license) {
            Some((_, Ending::LicenseExpired)) => return Err(CallerRefusal::LicenseExpired),
            Some(_) => return Err(CallerRefusal::LicenseSuspended),
            None if license.status == LicenseStatus::Cancelled => {
                return Err(CallerRefusal::LicenseCancelled);
            }
            None => {}
        }
        let plan = self
            .plan_in_force(license)
            .ok_or(CallerRefusal::LicenseSuspended)?;

        let ends = [
            secret_ends.map(|at| (at, Ending::SecretRotated)),
            restrictions.expires.map(|at| (at, Ending::KeyExpired)),
            record.end(),
        ];
        let end = ends.into_iter().flatten().min_by_key(|(at, _)| *at);
        let principal = Principal {
            valid_until: end.map(|(at, _)| at),
            ..self.endless_principal(key, license, plan, time)
        };
        let mut terms = CallerTerms {
            credited: self.credited_quotas(key, license, plan),
            allow_ip: restrictions.allow_ip.clone(),
            ending: end.map(|(_, ending)| ending).unwrap_or_default(),
            status: Some(license.status).filter(|status| *status != LicenseStatus::Active),
            ..self.terms_of_plan(plan)
        };
        terms.plan.seats = Seats::of_license(terms.plan.seats, record.terms.seats);
        if let Some(scopes) = &restrictions.scopes {
            terms.plan.scopes.retain(|scope| scopes.contains(scope));
        }
        Ok((principal, terms))
    }

    /// The terms that all callers on a plan have.
    pub(super) fn terms_of_plan(&self, plan: &Plan) -> CallerTerms {
        let meters = self.meters().filter(|meter| meter.id.as_str() != REQUESTS);
        CallerTerms {
            plan: self.plan_terms(plan).clone(),
            meters: meters.map(|meter| meter.id.clone()).collect(),
            ..CallerTerms::default()
        }
    }

    /// The principal of a key, without its `valid_until`.
    pub(super) fn endless_principal(
        &self,
        key: &Key,
        license: &License,
        plan: &Plan,
        time: LedgerTime,
    ) -> Principal {
        let record = self.license_record(license.id.as_str());
        let customer = self.customers.get(&license.customer);
        let limits = plan.limits.iter().map(|limit| {
            let (name, window) = (limit.name.as_str(), limit.allowance.window());
            let (owner, switched) = match customer.filter(|_| limit.per == Per::Customer) {
                Some(customer) => (CalendarOwner::Customer(customer), &customer.switched),
                None => (CalendarOwner::License(license), &license.switched),
            };
            let (mut calendar, replaced_at) = self.calendar_at(owner, window, time);
            let switched = switch::find(switched, name, limit.per, window)
                .filter(|switched| time < switched.end && switched.is_in(&calendar));
            calendar.anew = switched.map(|window| window.start).or(calendar.anew);
            if replaced_at < LedgerTime::NEVER && window == Window::BillingPeriod {
                let adapted = self.timeline(owner).for_edges(&calendar, time);
                calendar = adapted.unwrap_or(calendar);
            }
            PrincipalLimit {
                allowance: record.allowance(limit),
                ..principal_limit(key, license, plan, limit, (calendar, time))
            }
        });
        Principal {
            environment: key.environment,
            customer: license.customer.clone(),
            license: license.id.clone(),
            key: key.id.clone(),
            plan: (plan.id.clone(), plan.version),
            limits: limits.collect(),
            valid_until: None,
        }
    }
}

fn principal_limit(
    key: &Key,
    license: &License,
    plan: &Plan,
    limit: &Limit,
    (calendar, time): (Calendar, LedgerTime),
) -> PrincipalLimit {
    let window = limit.allowance.window();
    let of_license = Some(license.id.as_str());
    let (owner, subject) = match limit.per {
        Per::Customer => (None, Subject::Customer),
        Per::License => (of_license, Subject::License),
        Per::Key => (None, Subject::Key(key.id.as_str())),
        // Edges put in whom a check names.
        Per::User => (of_license, Subject::User(UNNAMED)),
        Per::Ip => (of_license, Subject::Ip(UNNAMED)),
        Per::Attribute => (of_license, Subject::Attribute(UNNAMED)),
    };

    let account = AccountId::new(&AccountParts {
        environment: key.environment,
        customer: license.customer.as_str(),
        license: owner,
        subject,
        limit: &name_in_accounts(plan, limit),
        // No ledger reaches the year 9999.
        window: calendar.window(window, time).unwrap_or(WindowId::OPEN),
    });
    match account {
        Ok(account) => PrincipalLimit {
            name: limit.name.clone(),
            meter: limit.meter.clone(),
            account,
            allowance: limit.allowance,
            on_unavailable: limit.on_unavailable,
            calendar: (window != Window::Open).then(|| calendar.reduced(window, time)),
        },
        Err(error) => unreachable!("an account of checked names has a name: {error}"),
    }
}
