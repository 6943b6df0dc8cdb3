//! Writes the catalog files that the administrator of a history applies.

use super::Customer;
use super::setup::{Setup, WINDOWS};
use crate::sim::bills::model::{Calendar, License, Quota, Time};
use crate::sim::bills::timestamp;
use std::fmt::Debug;

pub(super) const ROUTES: &str = "[[meter]]\nid = 'tokens'\n\
    [[route]]\nid = 'search'\nmatch = 'GET /search'\n\
    [[route]]\nid = 'export'\nmatch = 'GET /export'\n";

/// The line of an optional field.
fn field(name: &str, value: Option<impl Debug>) -> String {
    value.map_or(String::new(), |value| format!("{name} = {value:?}\n"))
}

pub(super) fn customer(id: &str, calendar: Calendar) -> String {
    let (zone, billing_day) = (calendar.zone.name, calendar.billing_day);
    format!("[[customer]]\nid = '{id}'\ntime_zone = '{zone}'\nbilling_day = {billing_day}\n")
}

/// A feature with the version's number makes it a new version even if it has the same quotas.
pub(super) fn plan(plan: usize, version: usize, quotas: &[Quota], setup: &Setup) -> String {
    let mut text = format!("[[plan]]\nid = 'p{plan}'\nfeatures = {{ edition = {version} }}\n");
    text += &field("seats", setup.has_seats.then_some(1000));
    for quota in quotas {
        let Quota {
            name,
            meter,
            per,
            size,
            overage,
            ..
        } = *quota;
        let window = WINDOWS
            .iter()
            .find(|it| it.0 == quota.window)
            .map_or("", |it| it.1);
        text += &format!(
            "[[plan.limit]]\nname = '{name}'\nmeter = '{meter}'\nper = '{per}'\n\
             quota = {size}\nwindow = '{window}'\noverage = '{overage}'\n"
        );
        text += &field("routes", quota.route);
        text += &field("shadow", quota.is_shadow.then_some(true));
        text += &field("overage_cap", quota.cap);
        text += &field("throttle_rate", (overage == "throttle").then_some("1000/s"));
        text += &field("on_unavailable", setup.fails_open.then_some("allow"));
    }
    text
}

/// `more` holds further fields of the license.
pub(super) fn license(
    (customer, number): (&Customer, usize),
    license: License,
    setup: &Setup,
    more: &str,
) -> String {
    let License { plan, status, .. } = license;
    let (number, id) = (customer.license_numbers().start + number, customer.id());
    let grace = setup.past_due_grace / 1000;
    let time = |name, time: Option<Time>| field(name, time.map(timestamp));
    let mut text = format!(
        "[[license]]\nid = 'l{number}'\ncustomer = '{id}'\nplan = 'p{plan}'\n\
         status = '{status}'\npast_due_grace = '{grace}s'\n{more}\n"
    );
    text += &field("plan_version", license.pinned);
    text += &field("billing_day", customer.own_billing_day);
    text += &time("billing_anchor", customer.calendar.anchor);
    text += &time("expires", license.expires);
    if let Some(it) = license.overridden {
        text += &format!(
            "[[license.override]]\nlimit = '{}'\nquota = {}\n",
            it.quota, it.size
        );
        text += &time("until", it.until);
    }
    text
}
