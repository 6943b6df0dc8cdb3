//! The version that introduced each field and variant of a change, a caller or a route.
//!
//! Every pattern here is exhaustive, so a new field or variant does not compile until it has a line.
//! Give it the version that is not released yet, and never change the line of a released one. The
//! compiler reports a missing field of a struct here as "inaccessible", because of the macro.

use super::{CLUSTER_3, CLUSTER_4, CLUSTER_5, EDGE_2, Needs, V1, V2, V4, V5, Versioned};
use crate::base::tagged::{Tagged, is_default};
use crate::model::account::{Environment, Per};
use crate::model::calendar::{Calendar, StatedCalendar, Zone};
use crate::model::catalog::{
    Allowance, LicenseStatus, Limit, OnSwitch, OnUnavailable, Overage, Pace, Quota,
};
use crate::model::identity::{ProviderRecord, SignatureAlgorithm, Verifier};
use crate::model::key_details::DeclaredCaller;
use crate::model::labels::LabelOwner;
use crate::model::limiter::namespace::{NamespacePart, NamespaceRule};
use crate::model::llm::{LlmFormat, LlmRoute, Model, Prices, WhenShort};
use crate::model::principal::{Principal, PrincipalLimit};
use crate::model::rate::BURST_MAX;
use crate::model::routes::{ChargeOn, EncodedSlash, Measure, PathRules, Route, TrailingSlash};
use crate::model::schedule::ScheduledChange;
use crate::model::terms::{
    AfterCrash, Amount, CallerTerms, Feature, KeyTerms, LicenseTerms, LimitTerms, Meter, Override,
    PlanTerms, Seats,
};
use crate::model::window::Window;
use crate::model::zone::ZoneRule;
use crate::protocol::access::{AccessChange, AdminRole, NewToken, ResourceKind};
use crate::protocol::admin::{Change, Item};
use crate::protocol::billing::{BillingChange, Part};
use crate::protocol::credentials::{CredentialItem, ImportedKey, KeyChange, SharedSecretKey};
use crate::protocol::credit::NewCredit;
use crate::protocol::delivery::{
    DestinationAction, DestinationChange, Format, SentUnits, Settings,
};
use crate::protocol::item::{RestrictedKey, TaggedItem};
use crate::protocol::portal::{PortalArea, PortalChange, PortalGrant};
use crate::protocol::resources::{Guard, LabelChange, ResourceItem};
use crate::protocol::seats::SeatId;
use std::collections::BTreeMap;

/// Implements [`Versioned`] for structs. Each field names the function that says what it needs.
macro_rules! fields {
    ($($type:ident { $($field:ident: $rule:ident),* $(,)? })*) => {$(
        impl Versioned for $type {
            fn needs(&self) -> Needs {
                let Self { $($field),* } = self;
                V1$(.and($rule($field)))*
            }
        }
    )*};
}

/// Implements [`Versioned`] for enums, with the arms of a `match`.
macro_rules! variants {
    ($($type:ident $arms:tt)*) => {$(
        impl Versioned for $type {
            fn needs(&self) -> Needs {
                match self $arms
            }
        }
    )*};
}

/// The rule for a field that is as old as its struct, and whose values all need the same version.
fn any<T>(_: &T) -> Needs {
    V1
}

/// The rule for a field that needs whatever its value needs.
fn inner(value: &impl Versioned) -> Needs {
    value.needs()
}

/// The rule for a field that version 2 added. An older build does not see it at its default.
fn v2<T: Default + PartialEq>(value: &T) -> Needs {
    V2.when(!is_default(value))
}

/// The rule for a field that version 2 added, and whose value may need more.
fn v2_inner<T: Default + PartialEq + Versioned>(value: &T) -> Needs {
    v2(value).and(value.needs())
}

/// The rule for a field that cluster version 4 added, and that is not sent to edges.
fn cluster_4<T: Default + PartialEq>(value: &T) -> Needs {
    CLUSTER_4.when(!is_default(value))
}

/// The rule for a field that cluster version 5 added, and that is not sent to edges.
fn cluster_5<T: Default + PartialEq>(value: &T) -> Needs {
    CLUSTER_5.when(!is_default(value))
}

/// The rule for a field that version 5 added, and that is sent to edges.
fn v5<T: Default + PartialEq>(value: &T) -> Needs {
    V5.when(!is_default(value))
}

/// The rule for the prices of a model.
fn prices<K>(cost: &BTreeMap<K, Prices>) -> Needs {
    V5.when(cost.values().any(|it| it.cache_write_1h.is_some()))
}

/// The rule for a field that version 4 added, and that is sent to edges.
fn v4<T: Default + PartialEq>(value: &T) -> Needs {
    V4.when(!is_default(value))
}

fields! {
    Limit { name: any, meter: any, per: inner, allowance: inner, on_unavailable: inner }
    // `windows` covers the window, because errors name it and `Item::Plan` may hold any window.
    Quota { units: any, window: any, overage: inner }
    LimitTerms {
        routes: v2, attribute: v2, overage_cap: v2, throttles: v2, shadow: v2, after_crash: inner,
    }
    PlanTerms { scopes: v2, features: v2_inner, seats: v2_inner, limits: v2_inner }
    Seats { count: any, idle_ms: any }
    LicenseTerms {
        expires: v2, past_due_grace_ms: v2, overrides: v2_inner, seats: cluster_4,
        billing_anchor: cluster_5,
    }
    ScheduledChange {
        at: any, plan: any, version: any, on_switch: inner, seats: any, unset_seats: any,
    }
    Override { amount: inner, until: any }
    KeyTerms { scopes: v2, expires: v2, allow_ip: v2 }
    StatedCalendar { time_zone: inner, billing_day: any }
    Calendar { zone: inner, billing_day: any, anew: any }
    Zone { name: any, rule: inner }
    Meter { id: any, unit: any }
    Model {
        id: any, aliases: any, feature: any, context: any, max_output: any, limit_field: any, cost: prices,
        image_tokens: v5, surcharges: v5, omits_stream_options: v5,
    }
    NamespacePart {
        id: any, part: any, continues: any, fails_open: any, omits_headers: any, rules: inner,
    }
    NamespaceRule {
        pattern: any, descriptor: any, shared: any, limit: any, unlimited: any, shadow: any, name: any,
        replaces: any, quota_mode: any,
    }
    LlmRoute { llm: inner, when_short: inner, model: v5, text_fields: v5 }
    Route {
        id: any, pattern: any, public: any, scopes: any, feature: any, cost: any, reserve: any,
        measure: inner, charge_on: inner,
    }
    ProviderRecord {
        id: any, issuer: any, audience: any, jwks_url: any, client_claim: any,
        introspection_url: any, algorithms: any, scope_claims: v4,
    }
    PathRules { trailing_slash: inner, encoded_slash: inner }
    Verifier { algorithm: inner, material: any }
    LabelChange { owner: inner, name: any, metadata: any }
    Guard { request: any, revision: any, replaced: any }

    RestrictedKey {
        id: any, license: any, environment: inner, mac: any, terms: inner, lifetime_ms: any,
    }
    SharedSecretKey {
        id: any, license: any, environment: inner, secret: any, terms: inner, lifetime_ms: any,
    }
    ImportedKey { license: any, mac: any, name: any, terms: inner }
    NewCredit { license: any, meter: any, units: any, expires: any, order: cluster_5 }
    SeatId { license: any, environment: inner, user: any }
    NewToken {
        id: any, name: any, role: inner, sha256: any, lifetime_ms: any, caller_role: inner,
        certificate: cluster_4, holder: cluster_5,
    }
    PortalGrant { customer: any, allow: all, max_keys: any, return_url: any }
    DestinationChange { id: any, action: inner }
    Settings {
        url: any, meters: any, events: any, batch_size: any, customer_field: any, event_names: any,
        skip_unmapped: any, paused: any, send: inner, invoice_grace_ms: cluster_4,
        adjustment_names: cluster_4,
    }

    Principal {
        environment: inner, customer: any, license: any, key: any, plan: any, limits: inner,
        valid_until: any,
    }
    PrincipalLimit {
        name: any, meter: any, account: any, allowance: with_window, on_unavailable: inner,
        calendar: inner,
    }
    // An edge of protocol 1 gets no terms. Those with `any` only improve what an edge reports, and
    // the principal's `valid_until` enforces every expiry.
    CallerTerms {
        plan: inner, meters: any, credited: v2, allow_ip: v2, ending: any, status: any,
        verifier: any,
    }
}

variants! {
    Environment { Self::Live | Self::Test => V1 }
    Per {
        Self::Customer | Self::License | Self::Key | Self::User | Self::Ip => V1,
        Self::Attribute => V2,
    }
    Window {
        Self::Open | Self::Hour | Self::Day | Self::Month | Self::BillingPeriod => V1,
        Self::Minute | Self::Week | Self::Year | Self::Fixed(_) => V2,
    }
    Allowance {
        Self::Quota(quota) => quota.needs(),
        Self::Rate(pace) => pace.needs(),
        Self::Permits(_) => V1,
    }
    Overage { Self::Reject => V1, Self::Bill | Self::Grace | Self::Throttle => V2 }
    OnUnavailable { Self::Deny | Self::Emergency | Self::Allow => V1 }
    AfterCrash { Self::Forfeit => V1, Self::Refund => V2 }
    Feature { Self::Flag(_) | Self::Number(_) | Self::Text(_) => V2 }
    LicenseStatus {
        Self::Active | Self::Suspended | Self::Cancelled => V1,
        Self::Trialing | Self::PastDue => V2,
    }
    OnSwitch { Self::Keep | Self::Prorate | Self::Reset => V1 }
    Amount { Self::Quota(_) | Self::Permits(_) => V2, Self::Rate(pace) => V2.and(pace.needs()) }
    Measure { Self::Header(_) | Self::ResponseBytes | Self::RequestBytes | Self::DurationMs => V2 }
    TrailingSlash { Self::Same => V4 }
    EncodedSlash { Self::Keep => V4 }
    ChargeOn { Self::Always | Self::Success => V2 }
    SignatureAlgorithm {
        Self::Ed25519 | Self::EcdsaP256Sha256 | Self::RsaPssSha512 | Self::HmacSha256 => V2,
    }
    DeclaredCaller {
        Self::OauthClient { provider: _, id: _ } | Self::SigningKey { id: _ } | Self::Anonymous => V2,
    }
    LabelOwner { Self::Customer(_) | Self::Key(_) => CLUSTER_3 }

    Item {
        Self::Plan { id: _, limits } => limits.needs().and(windows(limits)),
        Self::Customer { id: _, calendar } => calendar.needs(),
        Self::License { id: _, customer: _, plan: _, version: _, status, calendar, on_switch } => {
            status.needs().and(calendar.needs()).and(on_switch.needs())
        }
        Self::Key { id: _, license: _, environment, mac: _ } => environment.needs(),
        Self::Tagged(item) => item.needs(),
    }
    TaggedItem {
        Self::Plan { id: _, limits, terms } => limits.needs().and(windows(limits)).and(terms.needs()),
        Self::License {
            id: _, customer: _, plan: _, version: _, status, calendar, on_switch, terms,
        } => status.needs().and(calendar.needs()).and(on_switch.needs()).and(terms.needs()),
        Self::Key { id: _, license: _, environment, mac: _, terms } => {
            environment.needs().and(terms.needs())
        }
        Self::Meter(meter) => meter.needs(),
        Self::Route(route) => route.needs(),
        Self::NoRoutes => V2,
        Self::LlmRoute(route, llm) => V4.and(route.needs()).and(llm.needs()),
        Self::Model(model) => V4.and(model.needs()),
        Self::RemoveModel(_) => V4,
        Self::Namespace(part) => CLUSTER_5.and(part.needs()),
        Self::RemoveNamespace(_) => CLUSTER_5,
        Self::Paths(rules) => CLUSTER_4.and(rules.needs()),
        Self::Credential(item) => item.needs(),
        Self::Resource(item) => CLUSTER_3.and(item.needs()),
    }
    CredentialItem {
        Self::Provider(provider) => provider.needs(),
        Self::RemoveProvider(_) => V2,
        Self::Caller { caller, license: _, public_key } => caller.needs().and(public_key.needs()),
        Self::RemoveCaller(caller) => caller.needs(),
    }
    ResourceItem {
        Self::Labels(change) => change.needs(),
        Self::Guard(guard) => guard.needs(),
        Self::Schedule { license: _, change } => CLUSTER_4.and(change.needs()),
        Self::NewPeriod(_) | Self::ExpireAtPeriodEnd(_) => CLUSTER_5,
    }

    Change {
        Self::Apply { items } | Self::Stage { upload: _, part: _, items } => items.needs(),
        Self::CreateKey { license: _, environment, id: _, mac: _, valid_until: _ } => {
            environment.needs()
        }
        Self::SetLicenseStatus { license: _, status } => status.needs(),
        Self::Commit { upload: _, parts: _, hash: _ }
        | Self::RevokeKey { key: _ }
        | Self::RotateKey { key: _, mac: _, overlap_ms: _ }
        | Self::WriteOff { account: _, units: _, census: _ }
        | Self::AddNode { node: _, quic: _ }
        | Self::RemoveNode { node: _ }
        | Self::SetNodeDrained { node: _, drained: _ }
        | Self::RaiseClusterVersion { to: _ } => V1,
        Self::CreateRestrictedKey(key) => key.needs(),
        Self::AddCredit(credit) => credit.needs(),
        Self::VoidCredit { credit: _ } => CLUSTER_4,
        Self::AssignSeat(seat) | Self::ReleaseSeat(seat) => seat.needs(),
        Self::Keys(change) => change.needs(),
        Self::Access(change) => CLUSTER_3.and(change.needs()),
        Self::Billing(change) => CLUSTER_3.and(change.needs()),
        Self::Destination(change) => CLUSTER_3.and(change.needs()),
    }
    KeyChange {
        Self::Import(keys) => keys.needs(),
        Self::CreateSharedSecret(key) => key.needs(),
        Self::SetSuspended { key: _, suspended: _ } => V2,
    }
    AccessChange {
        Self::CreateToken(token) => token.needs(),
        Self::SetPolicy(kinds) => all(kinds),
        Self::RevokeToken { id: _, caller_role }
        | Self::NoteUse { caller_role }
        | Self::Approve { request: _, caller_role }
        | Self::Reject { request: _, caller_role } => caller_role.needs(),
        Self::NoteBackup { id: _, node: _, began: _ }
        | Self::RevokeCertificate { serial: _, holder: _ }
        | Self::AdoptEdges => CLUSTER_4,
        Self::Portal(_, change) => CLUSTER_4.and(change.needs()),
        Self::EndPortalSessions(_) => CLUSTER_5,
    }
    PortalChange {
        Self::Create { grant, link: _, lifetime_ms: _, certificate } => {
            grant.needs().and(cluster_5(certificate))
        }
        Self::Open(_)
        | Self::Close
        | Self::CreateKey { license: _, key: _, mac: _, name: _ }
        | Self::RotateKey { key: _, mac: _, overlap_ms: _ }
        | Self::RevokeKey(_) => CLUSTER_4,
    }
    PortalArea { Self::Usage | Self::Keys | Self::Statements => CLUSTER_4 }
    AdminRole {
        Self::Admin | Self::Operator | Self::Billing | Self::Viewer => CLUSTER_3,
        Self::Support => CLUSTER_4,
    }
    ResourceKind {
        Self::Plans | Self::Routes | Self::Customers | Self::Licenses | Self::Keys
        | Self::IdentityProviders | Self::Seats | Self::Credits | Self::WriteOffs | Self::Billing
        | Self::Delivery | Self::Tokens | Self::Policy => CLUSTER_3,
    }
    BillingChange {
        Self::Seal
        | Self::Close { license: _, period: _ }
        | Self::Settings { grace_ms: _, retention_days: _ } => CLUSTER_3,
        Self::Correct { license: _, period: _, meter: _, part, units: _ } => part.needs(),
        Self::Import(_) => CLUSTER_4,
    }
    Part { Self::Included | Self::Credits | Self::Grace | Self::Overage => CLUSTER_3 }
    DestinationAction {
        Self::Create { format, settings, secret: _, from_oldest: _ } => {
            format.needs().and(settings.needs())
        }
        Self::Update { settings, secret: _ } => settings.needs(),
        Self::Delete | Self::Retry(_) | Self::Discard(_) => CLUSTER_3,
    }
    LlmFormat { Self::OpenAi | Self::Anthropic | Self::Gemini => V4 }
    WhenShort { Self::Refuse | Self::Shorten => V4 }
    SentUnits { Self::Billable | Self::Overage | Self::All => CLUSTER_4 }
    Format { Self::CloudEvents | Self::Stripe | Self::StandardWebhooks => CLUSTER_3 }
}

impl Versioned for Pace {
    fn needs(&self) -> Needs {
        let Self { rate, burst } = self;
        // A node of version 1 can decode a higher burst, and rejects it with the old reply.
        let burst = EDGE_2.when(*burst > BURST_MAX);
        V2.when(rate.units_per_hour() > BURST_MAX).and(burst)
    }
}

impl Versioned for ZoneRule {
    fn needs(&self) -> Needs {
        V2.when(self.is_extended())
            .and(V5.when(self.has_first_month()))
    }
}

fn with_window(allowance: &Allowance) -> Needs {
    allowance.needs().and(allowance.window().needs())
}

fn windows(limits: &[Limit]) -> Needs {
    let each = limits.iter().map(|limit| limit.allowance.window().needs());
    each.fold(V1, Needs::and)
}

fn all<'a, T: Versioned + 'a>(values: impl IntoIterator<Item = &'a T>) -> Needs {
    values.into_iter().map(T::needs).fold(V1, Needs::and)
}

impl<T: Versioned> Versioned for Tagged<T> {
    fn needs(&self) -> Needs {
        V2.and(self.0.needs())
    }
}

impl<T: Versioned> Versioned for Option<T> {
    fn needs(&self) -> Needs {
        all(self)
    }
}

impl<T: Versioned> Versioned for Vec<T> {
    fn needs(&self) -> Needs {
        all(self)
    }
}

impl<K, T: Versioned> Versioned for BTreeMap<K, T> {
    fn needs(&self) -> Needs {
        all(self.values())
    }
}
