//! Builds the admin commands that create and change a run's catalog. The customers are named `c0`,
//! `c1` and so on, and each has a plan, a license and a key.
//!
//! The observer ([`super::naive`]) reads the limits from these commands, so that it does not depend
//! on the core's catalog.

use super::calendar::Turn;
use super::scenario::{LimitSpec, PLANS, Scenario};
use super::shares::{Limits, Owner};
use super::terms::{Path, USERS};
use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};
use tollgate_core::base::ids::{Slot, Units};
use tollgate_core::model::account::{
    AccountId, AccountParts, Environment, Name, Per, Subject, WindowId,
};
use tollgate_core::model::calendar::{StatedCalendar, Zone};
use tollgate_core::model::catalog::{
    Allowance, Limit, OnSwitch, OnUnavailable, Overage, Pace, PepperId, Quota, SecretMac,
};
use tollgate_core::model::credential::{Composed, RANDOM_BYTES, compose};
use tollgate_core::model::key_details::SealedSecret;
use tollgate_core::model::rate::Rate;
use tollgate_core::model::routes::{ChargeOn, Route};
use tollgate_core::model::terms::{AfterCrash, LimitTerms, Meter, PlanTerms};
use tollgate_core::model::zone::ZoneRule;
use tollgate_core::protocol::admin::{AdminCommand, Change, Item};
use tollgate_core::protocol::command::Command;
use tollgate_core::protocol::credit::{Expiry, NewCredit};
use tollgate_core::protocol::item::TaggedItem;
use tollgate_node_core::view::Secrets;

/// The meters. The first three are those of the quotas, and nothing limits `bytes`. A rate counts
/// `pace`, and a concurrency limit counts the requests that have a cost on `slots`.
pub(super) const METERS: [&str; 6] = ["requests", "tokens", "images", "bytes", "pace", "slots"];
/// A customer's quotas from this index on are one limit per user, once for each user.
pub(super) const PER_USER: usize = 2;
/// The name of the rate that throttles the overage of a first quota.
pub(super) const THROTTLE: &str = "m0:throttle";
/// The scope of [`Path::Forbidden`].
const SCOPE: &str = "admin";
/// The most customers of a run.
const CUSTOMERS_MAX: usize = 4;

/// The name of the simulated cluster.
pub(super) const CLUSTER: &str = "simulated";

/// What every key stores of its secret.
const MAC: SecretMac = SecretMac {
    hmac: [7; 32],
    pepper: PepperId(1),
};

/// A pepper under which every secret is right.
pub(super) struct AnySecret;

impl Secrets for AnySecret {
    fn mac(&self, _: &[u8; 32]) -> SecretMac {
        MAC
    }

    fn open(&self, _: &Name, _: &SealedSecret) -> Option<Vec<u8>> {
        None
    }
}

/// The index of the meter of a customer's quota, which is also its place in the plan.
pub(super) fn meter_of(quota: usize) -> usize {
    quota.min(PER_USER)
}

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

/// Makes the key with this number for a customer.
pub(super) fn compose_key(customer: &str, number: usize) -> Composed {
    let bytes = (number as u64).to_le_bytes();
    let random: [u8; RANDOM_BYTES] = std::array::from_fn(|at| bytes[at % bytes.len()]);
    compose(Environment::Live, Slot::of(customer), &random)
}

static KEYS: LazyLock<[Composed; CUSTOMERS_MAX]> =
    LazyLock::new(|| std::array::from_fn(|number| compose_key(&customer(number), number + 1)));

pub(super) fn key(number: usize) -> Name {
    KEYS[number].key.clone()
}

/// What the clients of a customer present.
pub(super) fn credential(number: usize) -> &'static str {
    &KEYS[number].text
}

/// The names of the users, as accounts spell them. Requests of `-` name no user.
const USER_NAMES: [&str; USERS] = ["u0", "u1", "-", "u3"];
/// The number of users that a limit per user has.
pub(super) const LIMITED_USERS: usize = 3;

/// The user that a request names.
pub(super) fn user(number: usize) -> Option<&'static str> {
    Some(USER_NAMES[number]).filter(|name| *name != "-")
}

/// The index of the quota with this name, for a request of this user.
pub(super) fn quota_named(name: &str, user: usize) -> Option<usize> {
    let at: usize = name.strip_prefix('m')?.parse().ok()?;
    Some(if at == PER_USER { at + user } else { at })
}

/// The customer and the quota that an account counts.
pub(super) fn quota_in(account: &AccountId) -> Option<(usize, usize)> {
    let parts = account.parts();
    let customer = parts.customer.strip_prefix('c')?.parse().ok()?;
    Some((customer, quota_named(parts.limit, user_in(&parts)?)?))
}

/// Whose rate or permits an account counts, and `true` for the rate.
pub(super) fn divided_in(account: &AccountId) -> Option<(Owner, bool)> {
    let parts = account.parts();
    let owner = (
        parts.customer.strip_prefix('c')?.parse().ok()?,
        user_in(&parts)?,
    );
    matches!(parts.limit, "rate" | "permits").then(|| (owner, parts.limit == "rate"))
}

/// The number of an account's user, or 0 if it has none.
fn user_in(parts: &AccountParts<'_>) -> Option<usize> {
    match parts.subject {
        Subject::User(user) => USER_NAMES.iter().position(|name| *name == user),
        _ => Some(0),
    }
}

/// Whose it is stands before the hyphen.
fn plan_id(number: usize, plan: usize) -> Name {
    const LETTERS: [char; PLANS] = ['p', 'q', 'r'];
    name(&format!("c{number}-{}", LETTERS[plan]))
}

/// For whom the limit at a position counts: all kinds occur.
fn per(customer: usize, limit: usize) -> Per {
    match (customer + limit) % 3 {
        _ if limit >= PER_USER => Per::User,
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
        Per::User => (
            Some(license.as_str()),
            Subject::User(USER_NAMES[limit - PER_USER]),
        ),
        Per::Ip | Per::Attribute => unreachable!("no plan counts by those"),
    };
    let parts = AccountParts {
        environment: Environment::Live,
        customer: &customer(number),
        license: owner,
        subject,
        limit: &format!("m{}", meter_of(limit)),
        window,
    };
    match AccountId::new(&parts) {
        Ok(account) => account,
        Err(error) => unreachable!("{error}"),
    }
}

/// The plan that a customer is on, with its limits as they are to be.
fn plan(number: usize, scenario: &Scenario) -> Item {
    let (specs, own) = (&scenario.customers[number], scenario.terms[number]);
    let (mut limits, mut terms) = (Vec::new(), PlanTerms::default());
    let mut add = |limit: Limit, mut of_limit: LimitTerms| {
        if scenario.refunds() && !matches!(limit.allowance, Allowance::Permits(_)) {
            of_limit.after_crash = AfterCrash::Refund;
        }
        if of_limit != LimitTerms::default() {
            terms.limits.insert(limit.name.clone(), of_limit);
        }
        limits.push(limit);
    };
    let quota = |at: usize, spec: &LimitSpec| Limit {
        name: name(&format!("m{at}")),
        meter: name(METERS[at]),
        per: per(number, at),
        allowance: Allowance::Quota(Quota {
            units: spec.quota,
            window: spec.window,
            overage: spec.overage,
        }),
        on_unavailable: own.on_unavailable,
    };
    for (at, spec) in specs.iter().enumerate().take(PER_USER + 1) {
        let routes = [Path::Work, Path::Priced]
            .into_iter()
            .filter(|_| at == 1 && own.is_routed);
        let of_limit = LimitTerms {
            overage_cap: (spec.cap > 0).then_some(spec.cap),
            shadow: scenario.is_shadow((number, at)),
            routes: routes.map(route_id).collect(),
            ..LimitTerms::default()
        };
        add(quota(at, spec), of_limit);
    }
    let shares = scenario.shares.limits.get(number).copied();
    divided(number, shares.unwrap_or_default(), scenario.shares.per_user)
        .for_each(|it| add(it, LimitTerms::default()));
    if specs[0].overage == Overage::Throttle {
        let (rate, burst) = (Rate::per_hour_at_most(3 * 3600), 10);
        let throttle = Limit {
            name: name(THROTTLE),
            allowance: Allowance::Rate(Pace { rate, burst }),
            ..quota(0, &specs[0])
        };
        let throttles = Some(name("m0"));
        add(
            throttle,
            LimitTerms {
                throttles,
                ..LimitTerms::default()
            },
        );
    }
    terms.seats = own.seats;
    let id = plan_id(number, scenario.plans[number]);
    match scenario.version {
        1 => Item::Plan { id, limits },
        _ => TaggedItem::Plan { id, limits, terms }.into(),
    }
}

fn route_id(path: Path) -> Name {
    name(&path.as_str()[1..])
}

fn route(path: Path) -> Item {
    let (Ok(pattern), Ok(scope)) = (format!("GET {}", path.as_str()).parse(), SCOPE.parse()) else {
        unreachable!("{path:?} is a pattern")
    };
    let cost = match path {
        Path::Priced => &[("requests", 1), ("bytes", 3)][..],
        Path::Public => &[],
        _ => &[("requests", 1)],
    };
    let route = Route {
        id: route_id(path),
        pattern,
        public: path == Path::Public,
        scopes: BTreeSet::from_iter((path == Path::Forbidden).then_some(scope)),
        feature: None,
        cost: (cost.iter().map(|(meter, units)| (name(meter), *units))).collect(),
        reserve: [].into(),
        measure: [].into(),
        charge_on: ChargeOn::default(),
    };
    TaggedItem::Route(route).into()
}

/// The limits of a customer whose units come back. They stand behind its quotas.
fn divided(number: usize, limits: Limits, per_user: bool) -> impl Iterator<Item = Limit> {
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
        meter: name(METERS[METERS.len() - 2 + at]),
        per: if per_user && id == "rate" {
            Per::User
        } else {
            per(number, at)
        },
        allowance,
        on_unavailable: OnUnavailable::Deny,
    };
    let is_there = |(_, (.., most)): &(usize, (&str, Allowance, Units))| *most > 0;
    stated.into_iter().enumerate().filter(is_there).map(limit)
}

/// Applies these items.
pub(super) fn command(change: u64, items: Vec<Item>) -> Command {
    admin(change, Change::Apply { items })
}

pub(super) fn raise_version(change: u64, to: u32) -> Command {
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
        order: None,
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
    KEYS.iter().position(|known| known.key == *revoked)
}

/// Whether a limit counts for the key, and ends with it.
pub(super) fn is_of_key(customer: usize, limit: usize) -> bool {
    per(customer, limit) == Per::Key
}

pub(super) fn admin(number: u64, change: Change) -> Command {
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
    for meter in METERS[1..].iter().filter(|_| scenario.version > 1) {
        let (id, unit) = (name(meter), None);
        items.push(TaggedItem::Meter(Meter { id, unit }).into());
    }
    if scenario.has_routes {
        let (id, limits, mut terms) = (name("unused"), Vec::new(), PlanTerms::default());
        terms.scopes.extend(SCOPE.parse().ok());
        items.push(TaggedItem::Plan { id, limits, terms }.into());
        items.extend(Path::ROUTED.map(route));
    }
    for number in 0..scenario.customers.len() {
        items.push(plan(number, scenario));
        items.push(Item::Customer {
            id: name(&customer(number)),
            calendar: calendar.clone(),
        });
        items.push(licensed(number, scenario, None));
        items.push(key_item(key(number), license(number)));
    }
    command(change, items)
}

pub(super) fn key_item(id: Name, license: Name) -> Item {
    Item::Key {
        id,
        license,
        environment: Environment::Live,
        mac: Some(MAC),
    }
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
    items(command).iter().filter_map(plan_in)
}

/// The same plans as whole items.
pub(super) fn plan_items(command: &AdminCommand) -> impl Iterator<Item = (usize, &Item)> {
    items(command)
        .iter()
        .filter_map(|item| Some((plan_in(item)?.0, item)))
}

fn plan_in(item: &Item) -> Option<(usize, &[Limit])> {
    match item {
        Item::Plan { id, limits } => Some((number_in(id)?, limits.as_slice())),
        Item::Tagged(item) => match &item.0 {
            TaggedItem::Plan { id, limits, .. } => Some((number_in(id)?, limits.as_slice())),
            _ => None,
        },
        _ => None,
    }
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
            let users = if limit.per == Per::User {
                LIMITED_USERS
            } else {
                1
            };
            Some((at..at + users).map(move |at| ((number, at), quota.units)))
        };
        limits.iter().enumerate().filter_map(units).flatten()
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
