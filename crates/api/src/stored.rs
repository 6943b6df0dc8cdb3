//! Converts stored records into the types of responses.
//!
//! Each conversion names every field on both sides, so a field that is added to one side does not
//! compile until it is added here. Because of the macro, the compiler calls that field "inaccessible".

use crate::catalog::{
    Allowance, Amount, Calendar, CalendarChanges, CountedPlan, Customer, DeclaredCaller, Feature,
    FormerPlan, IdentityProvider, KeyTerms, License, LicenseTerms, Limit, LimitTerms, Meter,
    OauthClientId, Override, Plan, PlanTerms, Quota, RateLimit, Route, ScheduledChange, SeatTerms,
    SigningKeyId, SwitchedWindow, TimeZone,
};
use crate::ledger::{AuditEntry, AuditRevision};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tollgate_core::base::{hex, ids, time::LedgerTime};
use tollgate_core::model::account::{Name, Per};
use tollgate_core::model::rate::Rate;
use tollgate_core::model::window::Window;
use tollgate_core::model::zone::ZoneRule;
use tollgate_core::model::{calendar, catalog, identity, key_details, routes, schedule, terms};
use tollgate_core::protocol::audit;

/// A stored value that responses show as a `T`.
pub trait Show<T> {
    /// The value as responses show it.
    fn show(&self) -> T;
}

/// Converts structs field by field. The fields after `+` are stored in other records, so they get
/// their defaults and the caller fills them in.
macro_rules! records {
    ($($stored:ty => $shown:ident { $($field:ident),* $(,)? } $(+ { $($other:ident),* })?;)*) => {$(
        impl Show<$shown> for $stored {
            fn show(&self) -> $shown {
                let Self { $($field),* } = self;
                $shown { $($field: $field.show(),)* $($($other: Default::default(),)*)? }
            }
        }
    )*};
}

records! {
    catalog::Customer => Customer { id, calendar, calendar_changed, switched } + { name, metadata };
    calendar::StatedCalendar => Calendar { time_zone, billing_day };
    calendar::Zone => TimeZone { name, rule };
    calendar::Changed => CalendarChanges { time_zone, billing_day };
    catalog::SwitchedWindow => SwitchedWindow {
        name, per, window, start, end, until, units, rest, counted,
    };
    catalog::CountedPlan => CountedPlan { plan, start, until, units, rest };
    catalog::License => License {
        id, customer, plan, version, status, calendar, calendar_changed, customer_changed,
        on_switch, former_plans, switched,
    } + { terms, past_due_since_ms, scheduled, warnings };
    catalog::FormerPlan => FormerPlan { plan, left_at };
    terms::LicenseTerms => LicenseTerms { expires, past_due_grace_ms, overrides, seats, billing_anchor };
    terms::Override => Override { amount, until };
    catalog::Plan => Plan { id, version, limits } + { terms, definition, warnings };
    catalog::Limit => Limit { name, meter, per, allowance, on_unavailable };
    catalog::Quota => Quota { units, window, overage };
    catalog::Pace => RateLimit { rate, burst };
    terms::PlanTerms => PlanTerms { scopes, features, seats, limits };
    terms::Seats => SeatTerms { count, idle_ms };
    terms::LimitTerms => LimitTerms {
        routes, attribute, overage_cap, throttles, shadow, after_crash,
    };
    terms::KeyTerms => KeyTerms { scopes, expires, allow_ip };
    terms::Meter => Meter { id, unit };
    routes::Route => Route {
        id, pattern, public, scopes, feature, cost, reserve, measure, charge_on,
    } + { llm, when_short, model, text_fields };
    identity::ProviderRecord => IdentityProvider {
        id, issuer, audience, jwks_url, client_claim, introspection_url, algorithms, scope_claims,
    };
    audit::AuditEntry => AuditEntry {
        seq, time, principal, action, resource, reason, before, after, revision, previous, hash,
    };
    ids::Revision => AuditRevision { incarnation, index };
}

/// Converts values with an expression.
macro_rules! values {
    ($($stored:ty => $shown:ty: |$value:ident| $body:expr;)*) => {$(
        impl Show<$shown> for $stored {
            fn show(&self) -> $shown {
                let $value = self;
                $body
            }
        }
    )*};
}

values! {
    Name => String: |name| name.to_string();
    Arc<str> => String: |text| text.to_string();
    terms::Scope => String: |scope| scope.to_string();
    terms::Network => String: |network| network.to_string();
    routes::Pattern => String: |pattern| pattern.to_string();
    ZoneRule => String: |rule| rule.as_str().to_owned();
    [u8; 32] => String: |hash| hex::encode(hash);
    calendar::BillingDay => u8: |day| u8::from(*day);
    LedgerTime => u64: |time| time.0;
    Rate => u64: |rate| rate.units_per_hour();
    ids::Incarnation => u64: |incarnation| incarnation.0;
    catalog::PlanRef => (String, Option<u32>): |plan| (plan.0.show(), plan.1);
    catalog::Allowance => Allowance: |allowance| match allowance {
        Self::Quota(quota) => Allowance::Quota(quota.show()),
        Self::Rate(pace) => Allowance::Rate(pace.show()),
        Self::Permits(permits) => Allowance::Permits(*permits),
    };
    schedule::Schedule => ScheduledChange: |stored| {
        let schedule::ScheduledChange { at, ref plan, version, on_switch, seats, unset_seats } =
            stored.change;
        let (at_period_end, at, plan) = (at.is_none(), stored.due.0, plan.show());
        ScheduledChange { at, at_period_end, plan, version, on_switch, seats, unset_seats }
    };
    terms::Amount => Amount: |amount| match amount {
        Self::Quota(units) => Amount::Quota(*units),
        Self::Rate(pace) => Amount::Rate(pace.show()),
        Self::Permits(permits) => Amount::Permits(*permits),
    };
    terms::Feature => Feature: |feature| match feature {
        Self::Flag(flag) => Feature::Flag(*flag),
        Self::Number(number) => Feature::Number(*number),
        Self::Text(text) => Feature::Text(text.clone()),
    };
    key_details::DeclaredCaller => DeclaredCaller: |caller| match caller {
        Self::OauthClient { provider, id } => {
            DeclaredCaller::OauthClient(OauthClientId { provider: provider.show(), id: id.clone() })
        }
        Self::SigningKey { id } => DeclaredCaller::SigningKey(SigningKeyId { id: id.clone() }),
        Self::Anonymous => DeclaredCaller::Anonymous,
    };
}

/// The types that records and responses share.
macro_rules! shared {
    ($($type:ty),* $(,)?) => {
        values! { $($type => $type: |value| value.to_owned();)* }
    };
}

shared! {
    bool, u32, u64, String, Per, Window, catalog::Overage, catalog::OnUnavailable,
    catalog::LicenseStatus, catalog::OnSwitch, terms::AfterCrash, routes::ChargeOn, routes::Measure,
    audit::Action,
}

impl<S: Show<T>, T> Show<Option<T>> for Option<S> {
    fn show(&self) -> Option<T> {
        self.as_ref().map(S::show)
    }
}

impl<S: Show<T>, T> Show<Vec<T>> for Vec<S> {
    fn show(&self) -> Vec<T> {
        self.iter().map(S::show).collect()
    }
}

impl<S: Show<T>, T> Show<Vec<T>> for BTreeSet<S> {
    fn show(&self) -> Vec<T> {
        self.iter().map(S::show).collect()
    }
}

impl<S: Show<T>, T> Show<BTreeMap<String, T>> for BTreeMap<Name, S> {
    fn show(&self) -> BTreeMap<String, T> {
        let entry = |(name, value): (&Name, &S)| (name.show(), value.show());
        self.iter().map(entry).collect()
    }
}
