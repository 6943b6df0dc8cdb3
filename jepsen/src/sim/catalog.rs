//! Builds the admin commands that create and change a run's catalog. The customers are named `c0`,
//! `c1` and so on, and each has a plan, a license and a key.
//!
//! The observer ([`super::naive`]) reads the limits from these commands, so that it does not depend
//! on the core's catalog.

use super::calendar::Turn;
use super::licensing::METERS;
use super::scenario::{LimitSpec, PLANS, Scenario};
use super::shares::Limits;
use std::sync::Arc;
use tollgate_core::base::ids::Units;
use tollgate_core::model::account::{
    AccountId, AccountParts, Environment, Name, Per, Subject, WindowId,
};
use tollgate_core::model::calendar::{StatedCalendar, Zone};
use tollgate_core::model::catalog::{
    Allowance, Limit, OnSwitch, OnUnavailable, Pace, PepperId, Quota, SecretMac,
};
use tollgate_core::model::principal::PrincipalLimit;
use tollgate_core::model::rate::Rate;
use tollgate_core::model::terms::{AfterCrash, LimitTerms, Meter, PlanTerms};
use tollgate_core::model::zone::ZoneRule;
use tollgate_core::protocol::admin::{AdminCommand, Change, Item};
use tollgate_core::protocol::command::Command;
use tollgate_core::protocol::credit::{Expiry, NewCredit};
use tollgate_core::protocol::item::TaggedItem;
use tollgate_core::protocol::version::CLUSTER_VERSION;

/// The meter of every limit, except for quotas in runs with the licensing model.
pub(super) const METER: &str = "requests";

/// A name that is known to be one.
pub(super) fn name(text: &str) -> Name {
    match Name::new(text) {
        Ok(name) => name,
        Err(error) => unreachable!("{text} {error}"),
    }
}

pub(super) fn customer(number: usize) -> String {
    format!("c{number}")
}

pub(super) fn license(number: usize) -> Name {
    name(&format!("c{number}-l"))
}

pub(super) fn key(number: usize) -> Name {
    name(&format!("c{number}-k"))
}

/// Whose it is stands before the hyphen.
fn plan_id(number: usize, plan: usize) -> Name {
    const LETTERS: [char; PLANS] = ['p', 'q', 'r'];
    name(&format!("c{number}-{}", LETTERS[plan]))
}

/// For whom the limit at a position counts: all three kinds occur.
fn per(customer: usize, limit: usize) -> Per {
    match (customer + limit) % 3 {
        0 => Per::Customer,
        1 => Per::License,
        _ => Per::Key,
    }
}

/// The id of the account for a customer's limit in a window.
pub(super) fn account(number: usize, limit: usize, window: WindowId) -> AccountId {
    let (license, key) = (license(number), key(number));
    let (owner, subject) = match per(number, limit) {
        Per::Customer => (None, Subject::Customer),
        Per::License => (Some(license.as_str()), Subject::License),
        Per::Key => (None, Subject::Key(key.as_str())),
        Per::User | Per::Ip | Per::Attribute => unreachable!("checks of the model name nobody"),
    };
    let parts = AccountParts {
        environment: Environment::Live,
        customer: &customer(number),
        license: owner,
        subject,
        limit: &format!("m{limit}"),
        window,
    };
    match AccountId::new(&parts) {
        Ok(account) => account,
        Err(error) => unreachable!("{error}"),
    }
}

/// The plan that a customer is on, with its limits as they are to be.
fn plan(number: usize, scenario: &Scenario) -> Item {
    let quota = |(at, spec): (usize, &LimitSpec)| Limit {
        name: name(&format!("m{at}")),
        meter: name(if scenario.licensing {
            METERS[at]
        } else {
            METER
        }),
        per: per(number, at),
        allowance: Allowance::Quota(Quota {
            units: spec.quota,
            window: spec.window,
            overage: spec.overage,
        }),
        on_unavailable: OnUnavailable::Deny,
    };
    let quotas = scenario.customers[number].iter().enumerate().map(quota);
    let shares = scenario.shares.limits.get(number).copied();
    let id = plan_id(number, scenario.plans[number]);
    let limits = quotas.chain(divided(number, shares.unwrap_or_default()));
    let limits: Vec<Limit> = limits.collect();
    let mut terms = PlanTerms::default();
    for (spec, limit) in scenario.customers[number].iter().zip(&limits) {
        let capped = LimitTerms {
            overage_cap: Some(spec.cap),
            ..LimitTerms::default()
        };
        (terms.limits).extend((spec.cap > 0).then(|| (limit.name.clone(), capped)));
    }
    for limit in limits.iter().filter(|_| scenario.refunds()) {
        if !matches!(limit.allowance, Allowance::Permits(_)) {
            let of_limit = terms.limits.entry(limit.name.clone()).or_default();
            of_limit.after_crash = AfterCrash::Refund;
        }
    }
    match scenario.licensing {
        true => TaggedItem::Plan { id, limits, terms }.into(),
        false => Item::Plan { id, limits },
    }
}

/// The limits of a customer whose units come back. They stand behind its quotas.
fn divided(number: usize, limits: Limits) -> impl Iterator<Item = Limit> {
    let rate = Allowance::Rate(Pace {
        rate: Rate::per_hour_at_most(limits.rate),
        burst: limits.burst,
    });
    let stated = [
        ("rate", rate, limits.burst),
        (
            "permits",
            Allowance::Permits(limits.permits),
            limits.permits,
        ),
    ];
    let limit = move |(at, (id, allowance, _)): (usize, (&str, Allowance, Units))| Limit {
        name: name(id),
        meter: name(METER),
        per: per(number, at),
        allowance,
        on_unavailable: OnUnavailable::Deny,
    };
    let is_there = |(_, (.., most)): &(usize, (&str, Allowance, Units))| *most > 0;
    stated.into_iter().enumerate().filter(is_there).map(limit)
}

/// Whether a limit is a rate, or else permits; `None` for a quota.
pub(super) fn is_rate(limit: &PrincipalLimit) -> Option<bool> {
    match limit.allowance {
        Allowance::Quota(_) => None,
        Allowance::Rate(_) => Some(true),
        Allowance::Permits(_) => Some(false),
    }
}

fn command(change: u64, items: Vec<Item>) -> Command {
    admin(change, Change::Apply { items })
}

/// Allows the licensing model and dated reports.
pub(super) fn raise_version(change: u64) -> Command {
    let to = CLUSTER_VERSION;
    admin(change, Change::RaiseClusterVersion { to })
}

/// Gives a customer's license a credit on the meter of one of its quotas.
pub(super) fn credit(
    change: u64,
    (number, limit): (usize, usize),
    units: Units,
    lasts_ms: Option<u64>,
) -> Command {
    let credit = NewCredit {
        license: license(number),
        meter: name(METERS[limit]),
        units,
        expires: lasts_ms.map(Expiry::AfterMs),
    };
    admin(change, credit.into())
}

/// The numbers of the customer and of the meter that a credit or a usage record names.
pub(super) fn counted(license: &Name, meter: &Name) -> (usize, usize) {
    let found = METERS.iter().position(|known| *known == meter.as_str());
    match number_in(license).zip(found) {
        Some(numbers) => numbers,
        None => unreachable!("no run has the license {license} and the meter {meter}"),
    }
}

/// Revokes a customer's key.
pub(super) fn revoke(change: u64, number: usize) -> Command {
    let key = key(number);
    admin(change, Change::RevokeKey { key })
}

/// The customer whose key a command of this file revokes.
pub(super) fn revoked_by(command: &AdminCommand) -> Option<usize> {
    let Change::RevokeKey { key: revoked } = &command.change else {
        return None;
    };
    number_in(revoked)
}

/// Whether a limit counts for the key, and ends with it.
pub(super) fn is_of_key(customer: usize, limit: usize) -> bool {
    per(customer, limit) == Per::Key
}

fn admin(number: u64, change: Change) -> Command {
    Command::Admin(Box::new(AdminCommand {
        principal: name("simulator"),
        idempotency_key: Some(name(&format!("change-{number}"))),
        base_revision: None,
        reason: Arc::from("the run wants it"),
        change,
    }))
}

/// What the customers of a run state of their days and periods.
fn calendar(turn: &Turn) -> StatedCalendar {
    let (Some((zone, rule)), Ok(day)) = (ZoneRule::of_zone(turn.zone), turn.billing_day.try_into())
    else {
        unreachable!("{turn:?} names a zone and a day")
    };
    StatedCalendar {
        time_zone: Some(Zone {
            name: zone.into(),
            rule,
        }),
        billing_day: Some(day),
    }
}

/// The customer's license, on its plan.
fn licensed(number: usize, scenario: &Scenario, on_switch: Option<OnSwitch>) -> Item {
    Item::License {
        id: license(number),
        customer: name(&customer(number)),
        plan: plan_id(number, scenario.plans[number]),
        version: None,
        status: None,
        calendar: StatedCalendar::default(),
        on_switch,
    }
}

/// Makes everything; `change` numbers the commands of a run.
pub(super) fn setup(change: u64, scenario: &Scenario) -> Command {
    let calendar = scenario.turn.map_or_else(StatedCalendar::default, calendar);
    let mut items = Vec::new();
    for meter in METERS[1..].iter().filter(|_| scenario.licensing) {
        let (id, unit) = (name(meter), None);
        items.push(TaggedItem::Meter(Meter { id, unit }).into());
    }
    for number in 0..scenario.customers.len() {
        items.push(plan(number, scenario));
        items.push(Item::Customer {
            id: name(&customer(number)),
            calendar: calendar.clone(),
        });
        items.push(licensed(number, scenario, None));
        items.push(Item::Key {
            id: key(number),
            license: license(number),
            environment: Environment::Live,
            mac: Some(SecretMac {
                hmac: [7; 32],
                pepper: PepperId(1),
            }),
        });
    }
    command(change, items)
}

/// Changes the limits of one customer.
pub(super) fn change(change: u64, number: usize, scenario: &Scenario) -> Command {
    command(change, vec![plan(number, scenario)])
}

/// Puts one customer on another plan.
pub(super) fn switch(change: u64, number: usize, how: OnSwitch, scenario: &Scenario) -> Command {
    let licensed = licensed(number, scenario, Some(how));
    command(change, vec![plan(number, scenario), licensed])
}

/// The licenses in a command of this file, and how they go to their plan; that is `None` for new ones.
pub(super) fn licensed_by(
    command: &AdminCommand,
) -> impl Iterator<Item = (usize, &Name, Option<OnSwitch>)> {
    items(command).iter().filter_map(|item| match item {
        Item::License {
            id,
            plan,
            on_switch,
            ..
        } => Some((number_in(id)?, plan, *on_switch)),
        _ => None,
    })
}

/// A limit in force: (customer, limit) and its units.
pub(super) type InForce = ((usize, usize), u64);

/// The plans in a command of this file, with the numbers of their customers.
fn plans(command: &AdminCommand) -> impl Iterator<Item = (usize, &[Limit])> {
    items(command).iter().filter_map(|item| match item {
        Item::Plan { id, limits } => Some((number_in(id)?, limits.as_slice())),
        Item::Tagged(item) => match &item.0 {
            TaggedItem::Plan { id, limits, .. } => Some((number_in(id)?, limits.as_slice())),
            _ => None,
        },
        _ => None,
    })
}

fn items(command: &AdminCommand) -> &[Item] {
    match &command.change {
        Change::Apply { items } => items,
        _ => &[],
    }
}

/// The number of the customer in a name of this file.
fn number_in(name: &Name) -> Option<usize> {
    let digits = name.as_str().chars().filter(char::is_ascii_digit);
    digits.collect::<String>().parse().ok()
}

/// The quotas that a command of this file puts in force, under the key that makes repeats of it void.
pub(super) fn change_of(command: &AdminCommand) -> Option<(Name, Vec<InForce>)> {
    let quotas = plans(command).flat_map(|(number, limits)| {
        let units = move |(at, limit): (usize, &Limit)| {
            let quota = limit.allowance.quota()?;
            Some(((number, at), quota.units))
        };
        limits.iter().enumerate().filter_map(units)
    });
    Some((command.idempotency_key.clone()?, quotas.collect()))
}

/// The rates and permits that it puts in force, of each customer it names.
pub(super) fn divided_by(command: &AdminCommand) -> impl Iterator<Item = (usize, Limits)> {
    plans(command).map(|(number, limits)| {
        let mut all = Limits::default();
        for limit in limits {
            match limit.allowance {
                Allowance::Permits(permits) => all.permits = permits,
                Allowance::Rate(pace) => {
                    (all.rate, all.burst) = (pace.rate.units_per_hour(), pace.burst);
                }
                Allowance::Quota(_) => {}
            }
        }
        (number, all)
    })
}
