//! Exports a catalog as a file. Applying that file to the same catalog changes nothing.
//!
//! Only the newest version of each plan is exported. Keys are exported without secrets, because the
//! SHA-256 of a secret cannot be recovered from what is stored. An exported file can therefore
//! recreate plans, customers and licenses, but not keys.
//!
//! An update of one resource starts from its exported entry, so it would erase a field that is
//! forgotten here. The records that can gain fields are therefore destructured.

use super::SurchargeEntry;
use super::field::Field;
use super::{
    CatalogFile, CustomerEntry, KeyEntry, LicenseEntry, LimitEntry, MeterEntry, ModelEntry,
    NamespaceEntry, OverrideEntry, PathsEntry, PlanEntry, RouteEntry, ScheduledEntry,
};
use crate::base::ids::Units;
use crate::catalog::Catalog;
use crate::model::account::{Environment, Name};
use crate::model::calendar::StatedCalendar;
use crate::model::catalog::{Allowance, Customer, License, Limit, Plan};
use crate::model::key_details::{KeyDetails, KeyKind};
use crate::model::labels::Labels;
use crate::model::llm::{LlmRoute, Model, Price, Prices, Surcharge};
use crate::model::routes::{EncodedSlash, PathRules, Route, TrailingSlash};
use crate::model::schedule::{PERIOD_END, ScheduledChange};
use crate::model::terms::{
    Amount, Feature, KeyTerms, LicenseTerms, LimitTerms, Meter, PlanTerms, REQUESTS, UNCAPPED,
};
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt::Display;

impl CatalogFile {
    /// The whole catalog as a file.
    #[must_use]
    pub fn from_catalog(catalog: &Catalog) -> Self {
        let mut file = Self::default();
        catalog.meters().for_each(|meter| file.add_meter(meter));
        for route in catalog.routes() {
            file.add_route_with(route, catalog.llm_route(&route.id));
        }
        file.model
            .extend(catalog.models().map(|model| ModelEntry::of(model)));
        file.namespace = NamespaceEntry::of(catalog.namespaces().map(|it| &**it));
        file.set_paths(catalog.path_rules());
        for plan in catalog.plans() {
            file.add_plan_with(plan, catalog.plan_terms(plan));
        }
        for customer in catalog.customers() {
            file.add_customer_with(customer, catalog.customer_labels(&customer.id));
        }
        for license in catalog.licenses() {
            let record = catalog.license_record(license.id.as_str());
            let scheduled = record.scheduled.as_ref().map(|it| it.dated());
            file.add_license_with(license, &record.terms, scheduled.as_ref());
        }
        for key in catalog.keys() {
            let terms = catalog.key_terms(key.id.as_str());
            let details = catalog.key_details(key.id.as_str());
            // Its entry would be complete, and would make it work again in another cluster.
            let is_declared = matches!(details.kind, KeyKind::Declared { .. });
            if is_declared && (key.revoked_at.is_some() || details.suspended) {
                continue;
            }
            let owner = (&key.id, &key.license, key.environment);
            file.add_labeled_key(owner, terms, details, catalog.key_labels(&key.id));
        }
        for provider in catalog.identity_providers() {
            file.add_identity_provider(provider);
        }
        file
    }

    /// Adds a meter.
    pub fn add_meter(&mut self, Meter { id, unit }: &Meter) {
        self.meter.push(MeterEntry {
            id: Some(Field::text(id)),
            unit: unit.as_ref().map(Field::text),
        });
    }

    /// States how the API reads paths, if anything is known of that.
    pub fn set_paths(&mut self, rules: PathRules) {
        self.paths = (rules != PathRules::default()).then(|| PathsEntry {
            trailing_slash: rules
                .trailing_slash
                .map(|TrailingSlash::Same| Field::text("same")),
            encoded_slash: rules
                .encoded_slash
                .map(|EncodedSlash::Keep| Field::text("keep")),
        });
    }

    /// Adds a route.
    pub fn add_route(&mut self, route: &Route) {
        self.add_route_with(route, None);
    }

    /// Adds a route that may be metered by tokens.
    pub fn add_route_with(&mut self, route: &Route, llm: Option<&LlmRoute>) {
        self.routes.get_or_insert_default().push(RouteEntry {
            llm: unless_default(&llm.map(|it| it.llm)),
            when_short: llm.and_then(|it| unless_default(&it.when_short)),
            model: llm.and_then(|it| it.model.as_ref()).map(Field::text),
            text_fields: llm.and_then(|it| list(&it.text_fields)),
            ..RouteEntry::of(route)
        });
    }

    /// Adds a version of a plan that has no further terms. See [`Self::add_plan_with`].
    pub fn add_plan(&mut self, plan: &Plan) {
        self.add_plan_with(plan, &PlanTerms::default());
    }

    /// Adds a version of a plan in place of the one before it. Versions must come in order.
    pub fn add_plan_with(&mut self, plan: &Plan, terms: &PlanTerms) {
        let id = Some(Field::text(&plan.id));
        self.plan.pop_if(|last| last.id == id);
        self.plan.push(PlanEntry {
            id,
            ..PlanEntry::of(&plan.limits, terms)
        });
    }

    /// Adds a customer that has no name and no metadata.
    pub fn add_customer(&mut self, customer: &Customer) {
        self.add_customer_with(customer, &Labels::default());
    }

    /// Adds a customer.
    pub fn add_customer_with(&mut self, customer: &Customer, labels: &Labels) {
        let (name, metadata) = label_fields(labels);
        let (time_zone, billing_day) = calendar_fields(&customer.calendar);
        self.customer.push(CustomerEntry {
            id: Some(Field::text(&customer.id)),
            name,
            metadata,
            time_zone,
            billing_day,
        });
    }

    /// Adds a license that has no further terms.
    pub fn add_license(&mut self, license: &License) {
        self.add_license_with(license, &LicenseTerms::default(), None);
    }

    /// Adds a license.
    pub fn add_license_with(
        &mut self,
        license: &License,
        terms: &LicenseTerms,
        scheduled: Option<&ScheduledChange>,
    ) {
        let (time_zone, billing_day) = calendar_fields(&license.calendar);
        self.license.push(LicenseEntry {
            id: Some(Field::text(&license.id)),
            customer: Some(Field::text(&license.customer)),
            plan: Some(Field::text(&license.plan)),
            plan_version: license
                .version
                .map(|version| Field::Integer(i64::from(version))),
            status: word(&license.status),
            time_zone,
            billing_day,
            // How it came to its plan is no part of what it is.
            on_switch: None,
            scheduled: scheduled.map(ScheduledEntry::from),
            ..terms.into()
        });
    }

    /// Adds a key that has no restrictions, without its secrets.
    pub fn add_key(&mut self, id: &Name, license: &Name, environment: Environment) {
        self.add_key_with(id, license, environment, &KeyTerms::default());
    }

    /// Adds a key, without its secrets.
    pub fn add_key_with(
        &mut self,
        id: &Name,
        license: &Name,
        environment: Environment,
        terms: &KeyTerms,
    ) {
        self.key.push(KeyEntry {
            id: Some(Field::text(id)),
            license: Some(Field::text(license)),
            environment: word(&environment),
            ..terms.into()
        });
    }

    /// Like [`Self::add_key_of_kind`], with the key's name and metadata.
    pub fn add_labeled_key(
        &mut self,
        (id, license, environment): (&Name, &Name, Environment),
        terms: &KeyTerms,
        details: &KeyDetails,
        labels: &Labels,
    ) {
        let before = self.key.len();
        self.add_key_of_kind((id, license, environment), terms, details);
        if *labels == Labels::default() {
            return;
        }
        // A declared caller without restrictions needs a `[[key]]` only for its labels.
        let is_declared = matches!(details.kind, KeyKind::Declared { .. }) && !details.removed;
        if is_declared && self.key.len() == before {
            self.add_key(id, license, environment);
        }
        if let Some(entry) = self.key.get_mut(before) {
            (entry.name, entry.metadata) = label_fields(labels);
        }
    }
}

/// The fields `name` and `metadata`.
fn label_fields(labels: &Labels) -> (Option<Field>, Option<Field>) {
    let metadata = (!labels.metadata.is_empty()).then(|| Field::table(&labels.metadata));
    (labels.name.as_ref().map(Field::text), metadata)
}

impl PlanEntry {
    /// The entry that states these limits and terms. It has no id.
    #[must_use]
    pub fn of(limits: &[Limit], terms: &PlanTerms) -> Self {
        let PlanTerms {
            scopes,
            features,
            seats,
            limits: limit_terms,
        } = terms;
        let throttled = |limit: &Limit| limit_terms.get(&limit.name)?.throttles.as_ref();
        let entry = |limit: &Limit| {
            let mut entry = LimitEntry::from(limit);
            if let Some(terms) = limit_terms.get(&limit.name) {
                let LimitTerms {
                    routes,
                    attribute,
                    overage_cap,
                    throttles: _,
                    shadow,
                    after_crash,
                } = terms;
                if let Some(attribute) = attribute {
                    entry.per = Some(Field::Text(format!("attribute:{attribute}")));
                }
                // `grace` requires its cap, however large it is.
                let is_stated =
                    |cap: &Units| *cap != UNCAPPED || entry.overage == Some(Field::text("grace"));
                entry.overage_cap = overage_cap.filter(is_stated).and_then(number);
                entry.routes = list(routes);
                entry.shadow = shadow.then_some(Field::Flag(true));
                entry.after_crash = unless_default(after_crash);
            }
            if let Some(rate) = limits.iter().find(|it| throttled(it) == Some(&limit.name)) {
                let rate = LimitEntry::from(rate);
                (entry.throttle_rate, entry.throttle_burst) = (rate.rate, rate.burst);
            }
            entry
        };
        Self {
            id: None,
            scopes: list(scopes),
            features: table(features, |feature| match feature {
                Feature::Flag(flag) => Some(Field::Flag(*flag)),
                Feature::Number(count) => number(*count),
                Feature::Text(text) => Some(Field::text(text)),
            }),
            seats: seats.map(|seats| Field::Integer(seats.count.into())),
            seat_idle: seats.and_then(|seats| seats.idle_ms).map(duration),
            limit: limits
                .iter()
                .filter(|it| throttled(it).is_none())
                .map(entry)
                .collect(),
        }
    }
}

impl ModelEntry {
    /// The entry that states this model.
    #[must_use]
    pub fn of(model: &Model) -> Self {
        let Model {
            id,
            aliases,
            feature,
            context,
            max_output,
            limit_field,
            cost,
            image_tokens,
            surcharges,
            omits_stream_options,
        } = model;
        let price = |(kind, price): (&str, Price)| {
            let digits = price.to_string();
            (
                kind.to_owned(),
                digits
                    .parse()
                    .map_or(Field::Decimal(digits), Field::Integer),
            )
        };
        // In a surcharge, a price that is left out does not default to that of the input.
        let prices = |it: &Prices, states_all: bool| {
            let cached = [
                ("cached_input", it.cached_input),
                ("cache_write", it.cache_write),
            ];
            let stated = cached
                .into_iter()
                .filter(|(_, price)| states_all || *price != it.input);
            Some(Field::Table(
                stated
                    .chain([("input", it.input), ("output", it.output)])
                    .chain(it.cache_write_1h.map(|it| ("cache_write_1h", it)))
                    .map(price)
                    .collect(),
            ))
        };
        let surcharge = |it: &Surcharge| SurchargeEntry {
            above_input: it.above_input.and_then(number),
            service_tier: it.service_tier.as_ref().map(Field::text),
            cost: table(&it.cost, |it| prices(it, true)),
        };
        Self {
            id: Some(Field::text(id)),
            context: number(*context),
            max_output: number(*max_output),
            cost: table(cost, |it| prices(it, false)),
            image_tokens: image_tokens.and_then(number),
            stream_options: omits_stream_options.then_some(Field::Flag(false)),
            surcharge: surcharges.iter().map(surcharge).collect(),
            aliases: list(aliases),
            feature: feature.as_ref().map(Field::text),
            limit_field: limit_field.as_ref().map(Field::text),
            remove: None,
        }
    }
}

impl RouteEntry {
    /// The entry that states this route.
    #[must_use]
    pub fn of(route: &Route) -> Self {
        let Route {
            id,
            pattern,
            public,
            scopes,
            feature,
            cost,
            reserve,
            measure,
            charge_on,
        } = route;
        let amounts = |amounts| table(amounts, |units: &Units| number(*units));
        let is_default = cost.len() == 1 && cost.get(REQUESTS) == Some(&1);
        // An empty table says that the route is free.
        let cost = amounts(cost).unwrap_or(Field::Table(BTreeMap::new()));
        Self {
            id: Some(Field::text(id)),
            pattern: Some(Field::text(pattern)),
            public: public.then_some(Field::Flag(true)),
            scopes: list(scopes),
            feature: feature.as_ref().map(Field::text),
            cost: (!public && !is_default).then_some(cost),
            reserve: amounts(reserve),
            measure: table(measure, |measure| Some(Field::text(measure))),
            charge_on: unless_default(charge_on),
            llm: None,
            when_short: None,
            model: None,
            text_fields: None,
        }
    }
}

impl From<&LicenseTerms> for LicenseEntry {
    fn from(terms: &LicenseTerms) -> Self {
        let LicenseTerms {
            expires,
            past_due_grace_ms,
            overrides,
            seats,
            billing_anchor,
        } = terms;
        let overrides = overrides.iter().map(|(limit, stated)| {
            let mut entry = OverrideEntry {
                limit: Some(Field::text(limit)),
                until: stated.until.map(Field::text),
                ..OverrideEntry::default()
            };
            match stated.amount {
                Amount::Quota(units) => entry.quota = number(units),
                Amount::Rate(pace) => {
                    (entry.rate, entry.burst) = (Some(Field::text(pace.rate)), number(pace.burst));
                }
                Amount::Permits(permits) => entry.permits = number(permits),
            }
            entry
        });
        Self {
            expires: expires.map(Field::text),
            billing_anchor: billing_anchor.map(Field::text),
            past_due_grace: past_due_grace_ms.map(duration),
            overrides: overrides.collect(),
            seats: seats.and_then(|seats| number(seats.into())),
            ..Self::default()
        }
    }
}

impl From<&ScheduledChange> for ScheduledEntry {
    fn from(change: &ScheduledChange) -> Self {
        Self {
            at: Some(
                change
                    .at
                    .map_or_else(|| Field::text(PERIOD_END), Field::text),
            ),
            plan: change.plan.as_ref().map(Field::text),
            plan_version: change.version.and_then(|version| number(version.into())),
            on_switch: change.on_switch.as_ref().and_then(word),
            seats: change.seats.and_then(|seats| number(seats.into())),
            unset_seats: change.unset_seats.then_some(Field::Flag(true)),
        }
    }
}

impl From<&KeyTerms> for KeyEntry {
    fn from(terms: &KeyTerms) -> Self {
        let KeyTerms {
            scopes,
            expires,
            allow_ip,
        } = terms;
        Self {
            // An empty list says that the key has no scope.
            scopes: scopes.as_ref().map(Field::list),
            expires: expires.map(Field::text),
            allow_ip: list(allow_ip),
            ..Self::default()
        }
    }
}

impl From<&Limit> for LimitEntry {
    fn from(limit: &Limit) -> Self {
        let entry = Self {
            name: Some(Field::text(&limit.name)),
            meter: Some(Field::text(&limit.meter)),
            per: word(&limit.per),
            on_unavailable: unless_default(&limit.on_unavailable),
            ..Self::default()
        };
        match limit.allowance {
            Allowance::Quota(quota) => Self {
                quota: number(quota.units),
                window: word(&quota.window),
                overage: word(&quota.overage),
                ..entry
            },
            Allowance::Rate(pace) => Self {
                rate: Some(Field::text(pace.rate)),
                burst: number(pace.burst),
                ..entry
            },
            Allowance::Permits(permits) => Self {
                permits: number(permits),
                ..entry
            },
        }
    }
}

/// The fields `time_zone` and `billing_day`.
#[must_use]
pub fn calendar_fields(calendar: &StatedCalendar) -> (Option<Field>, Option<Field>) {
    let zone = calendar.time_zone.as_ref();
    let day = calendar.billing_day.map(u8::from);
    (
        zone.map(|zone| Field::text(&zone.name)),
        day.map(|day| Field::Integer(day.into())),
    )
}

/// The word of the format for a value that is one: the one it serialises to.
fn word(value: &impl Serialize) -> Option<Field> {
    let json = serde_json::to_value(value).ok()?;
    json.as_str().map(Field::text)
}

/// Like [`word`], but a default is left out.
fn unless_default<T: Serialize + Default + PartialEq>(value: &T) -> Option<Field> {
    word(value).filter(|_| *value != T::default())
}

fn number(units: Units) -> Option<Field> {
    i64::try_from(units).ok().map(Field::Integer)
}

/// A duration in the largest unit that divides it.
fn duration(ms: u64) -> Field {
    let units = [
        ("d", 86_400_000),
        ("h", 3_600_000),
        ("m", 60_000),
        ("s", 1000),
    ];
    let whole = units
        .into_iter()
        .find(|(_, length)| ms.is_multiple_of(*length));
    let (unit, length) = whole.unwrap_or(("ms", 1));
    Field::Text(format!("{}{unit}", ms.checked_div(length).unwrap_or(0)))
}

/// A list of strings, or `None` if it would be empty.
fn list(values: impl IntoIterator<Item: Display>) -> Option<Field> {
    let values: Vec<_> = values.into_iter().map(Field::text).collect();
    (!values.is_empty()).then_some(Field::List(values))
}

/// A table, or `None` if it would be empty.
fn table<T>(values: &BTreeMap<Name, T>, field: impl Fn(&T) -> Option<Field>) -> Option<Field> {
    let fields = values
        .iter()
        .filter_map(|(name, value)| Some((name.to_string(), field(value)?)));
    (!values.is_empty()).then(|| Field::Table(fields.collect()))
}
