//! Callers for unit tests.

use super::{CachedPrincipal, Charge, Parts, Plans};
use std::collections::BTreeMap;
use std::sync::Arc;
use tollgate_core::model::account::{AccountId, Environment, Name};
use tollgate_core::model::catalog::{Allowance, OnUnavailable, Pace};
use tollgate_core::model::principal::{Principal as PrincipalInfo, PrincipalLimit};
use tollgate_core::model::rate::Rate;
use tollgate_core::model::tariff::{Needs, Stage};

/// An account of the key `k1`.
pub(crate) const OWN: &str = "live/acme/-/key=k1/calls/open";

/// A caller with one quota for each pair of account and meter.
pub(crate) fn info(key: &str, limits: &[(&str, &str)]) -> PrincipalInfo {
    let name = |text: &str| Name::new(text).unwrap();
    let limits = limits.iter().map(|(account, meter)| PrincipalLimit {
        name: name(account.split('/').nth(4).unwrap()),
        meter: name(meter),
        account: AccountId::parse(account).unwrap(),
        allowance: Allowance::balance(1000),
        calendar: None,
        on_unavailable: OnUnavailable::Deny,
    });
    PrincipalInfo {
        environment: Environment::Live,
        customer: name("acme"),
        license: name("acme-free"),
        key: name(key),
        plan: (name("free"), 1),
        limits: limits.collect(),
        valid_until: None,
    }
}

/// A caller with a rate for each `r` and a quota for each `q`. The quotas belong to `day`.
pub(crate) fn limited(limits: &str, day: &str) -> PrincipalInfo {
    let accounts = limits.char_indices().map(|(at, kind)| match kind {
        'r' => format!("live/acme/-/key=k1/rate-{at}/open"),
        _ => format!("live/acme/-/key=k1/{day}-{at}/open"),
    });
    let accounts: Vec<_> = accounts.collect();
    let named: Vec<_> = accounts.iter().map(|a| (a.as_str(), "requests")).collect();
    let mut info = info("k1", &named);
    for (limit, kind) in info.limits.iter_mut().zip(limits.chars()) {
        if kind == 'r' {
            let (rate, burst) = (Rate::per_hour_at_most(1), 10);
            limit.allowance = Allowance::Rate(Pace { rate, burst });
        }
    }
    info
}

/// A principal with new, empty cells.
pub(crate) fn principal(info: &PrincipalInfo) -> (Arc<CachedPrincipal>, Parts) {
    let caller = Plans::default().caller(info);
    let parts = Parts::gather(&caller, &BTreeMap::new(), &[]);
    (CachedPrincipal::new(caller, &parts, None), parts)
}

/// A charge with this cost on every meter.
pub(crate) fn priced(principal: &CachedPrincipal, cost: u64) -> Charge {
    let tariff = &principal.limits.plan().tariff;
    let costs: Vec<_> = tariff.meters().iter().map(|m| (m.as_str(), cost)).collect();
    let needs = Needs {
        costs: &costs,
        ..Needs::default()
    };
    tariff.price(None, &needs, Stage::Check).unwrap()
}
