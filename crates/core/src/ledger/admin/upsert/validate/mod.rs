//! Validates the items of a change against the catalog and against each other.
//!
//! The text of every problem that cluster version 1 can report is replicated state. Keep it.
//! The submodules hold the rules that cluster version 2 adds.

mod credentials;
mod licenses;
mod limiter;
mod models;
mod periods;
mod plans;
mod routes;
mod schedule;

pub(in crate::ledger::admin) use licenses::validate_new_key;
pub(super) use periods::validate_periods;

use super::{CUSTOMERS_MAX, KEYS_MAX, LICENSES_MAX, PLAN_VERSIONS_MAX, switches};
use crate::base::time::LedgerTime;
use crate::catalog::Catalog;
use crate::model::account::{Name, Per};
use crate::model::catalog::{
    Allowance, Key, LIMITS_PER_PLAN_MAX, License, Limit, OnSwitch, PERMITS_MAX, QUOTA_MAX,
    SecretMac,
};
use crate::model::llm::Model;
use crate::model::problem::{Problem, Problems, nearest, no_quota_per_address};
use crate::model::rate::{BURST_MAX, HIGH_BURST_MAX};
use crate::model::routes::Route;
use crate::model::terms::PLAN_LIMITS_MAX;
use crate::model::window::Window;
use crate::protocol::admin::Item;
use crate::protocol::credentials::CredentialItem;
use crate::protocol::item::{ItemView, LicenseView, PlanView};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

/// What the catalog will hold once the items are written.
struct Validator<'a> {
    catalog: &'a Catalog,
    plans: BTreeMap<&'a Name, PlanView<'a>>,
    customers: BTreeSet<&'a Name>,
    licenses: BTreeMap<&'a Name, LicenseView<'a>>,
    keys: BTreeSet<&'a Name>,
    meters: BTreeSet<&'a Name>,
    /// The identity providers and declared callers that the change states, by their names in messages.
    credentials: BTreeMap<String, &'a CredentialItem>,
    /// The routes that the change states.
    routes: BTreeMap<&'a Name, &'a Route>,
    /// The models that the change states or removes.
    models: BTreeMap<&'a str, Option<&'a Model>>,
    /// True if the change replaces the routes of the catalog.
    replaces_routes: bool,
    /// True if a quota may get another window, which gives it a new counter, because nothing is counted yet.
    windows_may_change: bool,
    /// What rates and permits are in the plans of the catalog and of the file, each with a plan
    /// that has it.
    shared: BTreeMap<(&'a Name, Per), (&'static str, &'a Name)>,
    /// The plan versions that newly scheduled changes pin licenses to.
    scheduled_pins: BTreeSet<(Name, u32)>,
    problems: Problems,
}

pub(super) fn validate(
    catalog: &Catalog,
    items: &[Item],
    now: LedgerTime,
    windows_may_change: bool,
) -> Result<(), Vec<Problem>> {
    let mut validator = Validator {
        windows_may_change,
        ..Validator::new(catalog)
    };
    let views = || items.iter().map(Item::view);
    if views().any(|item| matches!(item, ItemView::Plan(_))) {
        let known = catalog.plans().map(|plan| (&plan.id, &plan.limits[..]));
        known.for_each(|(id, limits)| validator.note_shared(id, limits));
    }
    for item in views() {
        let is_new = match item {
            ItemView::Plan(plan) => {
                validator.note_shared(plan.id, plan.limits);
                validator.plans.insert(plan.id, plan).is_none()
            }
            ItemView::Customer(id, _) => validator.customers.insert(id),
            ItemView::License(license) => validator.licenses.insert(license.id, license).is_none(),
            ItemView::Key(key) => validator.keys.insert(key.id),
            ItemView::Meter(meter) => validator.meters.insert(&meter.id),
            ItemView::Route(route, _) => validator.routes.insert(&route.id, route).is_none(),
            ItemView::Model(id, model) => validator.models.insert(id, model).is_none(),
            ItemView::NoRoutes
            | ItemView::Namespace(..)
            | ItemView::Paths(_)
            | ItemView::Resource(_) => true,
            ItemView::Credential(item) => {
                validator.credentials.insert(item.field(), item).is_none()
            }
        };
        validator.replaces_routes |= matches!(item, ItemView::Route(..) | ItemView::NoRoutes);
        if !is_new {
            validator.problems.add(Problem::new(
                item.field(),
                "a second one of this id",
                "each id once",
                "remove one of the two or give it another id",
            ));
        }
    }
    validator.sizes();
    for item in views() {
        match item {
            ItemView::Plan(plan) => validator.plan(plan.id, plan.limits),
            ItemView::License(LicenseView {
                id,
                customer,
                plan,
                version,
                on_switch,
                ..
            }) => {
                validator.license(id, customer, plan, version);
                let known = catalog.license(id.as_str());
                if let Some(on_switch) = on_switch {
                    validator.on_switch(&item.field(), known, (plan, version), on_switch);
                }
            }
            ItemView::Key(key) => {
                let known = catalog.key(key.id.as_str());
                validator.key(key.id, key.license, known, key.environment, key.mac);
            }
            ItemView::Customer(..)
            | ItemView::Credential(_)
            | ItemView::Meter(_)
            | ItemView::Route(..)
            | ItemView::Resource(_)
            | ItemView::Paths(_)
            | ItemView::Model(..)
            | ItemView::Namespace(..)
            | ItemView::NoRoutes => {}
        }
    }
    validator.schedules(items, now);
    validator.limiter(items);
    if catalog.has_licensing() {
        validator.licensing_model(items);
    }
    // No log of cluster version 1 has these items, but a dry run can be given them.
    validator.credential_items();
    validator.problems.into_result(())
}

impl<'a> Validator<'a> {
    fn new(catalog: &'a Catalog) -> Self {
        Self {
            catalog,
            plans: BTreeMap::new(),
            customers: BTreeSet::new(),
            licenses: BTreeMap::new(),
            keys: BTreeSet::new(),
            meters: BTreeSet::new(),
            credentials: BTreeMap::new(),
            routes: BTreeMap::new(),
            shared: BTreeMap::new(),
            models: BTreeMap::new(),
            replaces_routes: false,
            windows_may_change: false,
            scheduled_pins: BTreeSet::new(),
            problems: Problems::default(),
        }
    }

    /// The rules of cluster version 2.
    ///
    /// What a license, key or route refers to is checked only when that reference changes. A plan
    /// may thus drop a scope or a limit, and an export of the catalog still applies.
    fn licensing_model(&mut self, items: &'a [Item]) {
        for item in items {
            let view = item.view();
            if let Some(problem) = item.size_problem(|| view.field()) {
                self.problems.add(problem);
            }
            match view {
                ItemView::Plan(plan) => self.plan_terms(plan),
                ItemView::License(license) => self.license_terms(license),
                ItemView::Key(key) => self.key_terms(key),
                _ => {}
            }
        }
        self.meter_count();
        self.shared_counters();
        self.route_table();
        self.model_table(items);
        self.limits_on_routes();
    }

    /// Reports a name that is not among the known ones, and suggests the nearest of those.
    fn misspelled<'k>(
        &mut self,
        field: String,
        (found, known): (&str, impl IntoIterator<Item = &'k str>),
        expected: &str,
        otherwise: &str,
    ) {
        if self.problems.is_full() {
            return;
        }
        let help = match nearest(found, known) {
            Some(name) => format!("did you mean \"{name}\"? If not, {otherwise}"),
            None => otherwise.to_owned(),
        };
        self.problems
            .add(Problem::new(field, found, expected, help));
    }

    /// Reports a count that exceeds its bound.
    fn at_most(&mut self, field: &str, (count, most): (usize, usize), what: &str, help: &str) {
        if count > most {
            let (found, expected) = (format!("{count} {what}"), format!("at most {most}"));
            self.problems
                .add(Problem::new(field, found, expected, help));
        }
    }

    fn sizes(&mut self) {
        let catalog = self.catalog;
        let new = [
            ("plan", self.plans.len(), PLAN_VERSIONS_MAX),
            (
                "customer",
                count(&self.customers, |id| catalog.customer(id).is_none()),
                CUSTOMERS_MAX,
            ),
            (
                "license",
                self.licenses
                    .keys()
                    .filter(|id| catalog.license(id.as_str()).is_none())
                    .count(),
                LICENSES_MAX,
            ),
            (
                "key",
                count(&self.keys, |id| catalog.key(id).is_none())
                    .saturating_add(self.new_caller_keys()),
                KEYS_MAX,
            ),
        ];
        for (standing, (kind, new, most)) in catalog.sizes().into_iter().zip(new) {
            let sum = standing.saturating_add(new);
            if new > 0 && sum > most {
                self.problems.add(Problem::new(
                    kind,
                    format!("{sum} in all"),
                    format!("at most {most} in a cluster"),
                    "apply fewer, or run a second cluster",
                ));
            }
        }
    }

    fn plan(&mut self, id: &Name, limits: &[Limit]) {
        let field = format!("plan[{id}].limit");
        let has_licensing = self.catalog.has_licensing();
        if has_licensing && limits.len() > PLAN_LIMITS_MAX {
            self.problems.add(Problem::new(
                &field,
                format!("{} limits", limits.len()),
                format!("at most {PLAN_LIMITS_MAX}"),
                "remove a limit, and note that each throttle_rate counts as one",
            ));
        } else if !has_licensing && (limits.is_empty() || limits.len() > LIMITS_PER_PLAN_MAX) {
            self.problems.add(Problem::new(
                &field,
                format!("{} limits", limits.len()),
                format!("1 to {LIMITS_PER_PLAN_MAX}"),
                "a plan needs a limit: quota = 0 allows nothing, a large one nearly everything",
            ));
        }
        let mut names = BTreeSet::new();
        for limit in limits {
            let field = format!("{field}[{}]", limit.name);
            if !names.insert(&limit.name) {
                self.problems.add(Problem::new(
                    &field,
                    "a second limit of this name",
                    "each name once in a plan",
                    "give one of the two another name",
                ));
            }
            self.allowance(&field, limit.allowance);
            if !has_licensing && limit.per == Per::Ip && limit.allowance.quota().is_some() {
                self.problems
                    .add(no_quota_per_address(format!("{field}.per")));
            }
            if let Some((kind, plan)) = self.shared.get(&(&limit.name, limit.per)).copied()
                && limit.allowance.quota().is_none()
                && limit.allowance.kind() != kind
            {
                self.problems.add(Problem::new(
                    &field,
                    limit.allowance.kind(),
                    format!("{kind}, as in plan {plan}"),
                    "a customer may go from one plan to the other: give one of the two another name",
                ));
            }
            if let Some((version, before)) = self.catalog.last_with_limit(id, &limit.name)
                && !counts_alike(before, limit, self.windows_may_change)
            {
                self.problems.add(Problem::new(
                    &field,
                    counting(limit),
                    format!("{} as in version {version}", counting(before)),
                    "a limit's name stands for one counter: give what counts otherwise another name",
                ));
            }
        }
    }

    /// Rates and permits are shares of one account where they have one name.
    fn note_shared(&mut self, plan: &'a Name, limits: &'a [Limit]) {
        for limit in limits
            .iter()
            .filter(|limit| limit.allowance.quota().is_none())
        {
            let kind = limit.allowance.kind();
            self.shared
                .entry((&limit.name, limit.per))
                .or_insert((kind, plan));
        }
    }

    fn allowance(&mut self, field: &str, allowance: Allowance) {
        let (word, found, least, most) = match allowance {
            Allowance::Quota(quota) => ("quota", quota.units, 0, QUOTA_MAX),
            Allowance::Rate(pace) if self.catalog.has_licensing() => {
                ("burst", pace.burst, 1, HIGH_BURST_MAX)
            }
            Allowance::Rate(pace) => ("burst", pace.burst, 1, BURST_MAX),
            Allowance::Permits(permits) => ("permits", permits, 1, PERMITS_MAX),
        };
        if !(least..=most).contains(&found) {
            self.problems.add(Problem::new(
                format!("{field}.{word}"),
                found,
                format!("{least} to {most}"),
                "write a number in this range",
            ));
        }
    }

    fn license(&mut self, id: &Name, customer: &Name, plan: &Name, version: Option<u32>) {
        let field = format!("license[{id}]");
        if !self.customers.contains(customer) && self.catalog.customer(customer.as_str()).is_none()
        {
            self.unknown(&field, "customer", customer);
        }
        self.plan_exists(&field, plan, version);
        if let Some(known) = self
            .catalog
            .license(id.as_str())
            .filter(|l| l.customer != *customer)
        {
            self.fixed(
                format!("{field}.customer"),
                customer,
                &known.customer,
                "licence",
            );
        }
    }

    fn plan_exists(&mut self, field: &str, plan: &Name, version: Option<u32>) {
        let newest = self.catalog.newest_plan(plan.as_str());
        if !self.plans.contains_key(plan) && newest.is_none() {
            if self.catalog.has_licensing() {
                let known = self.catalog.newest_plans().map(|plan| &plan.id);
                let known: Vec<_> = known
                    .chain(self.plans.keys().copied())
                    .map(Name::as_str)
                    .collect();
                self.misspelled(
                    format!("{field}.plan"),
                    (plan.as_str(), known),
                    "a plan of this file or of the catalog",
                    &format!("add [[plan]] id = \"{plan}\""),
                );
            } else {
                self.unknown(field, "plan", plan);
            }
        }
        // A version that this very file is about to write cannot be named: its number is not known
        // yet.
        if let Some(version) = version.filter(|v| self.catalog.plan(plan, *v).is_none()) {
            let expected = match newest {
                Some(newest) => format!(
                    "a version of plan {plan} that stands: 1 to {}",
                    newest.version
                ),
                None => format!("nothing: plan {plan} has no version yet"),
            };
            self.problems.add(Problem::new(
                format!("{field}.plan_version"),
                version,
                expected,
                "leave it out to follow the newest, or apply the plan first",
            ));
        }
    }

    /// A word that takes effect, now or with the first switch, must be possible; one that comes too
    /// late is told so.
    fn on_switch(
        &mut self,
        path: &str,
        known: Option<&License>,
        (plan, version): (&Name, Option<u32>),
        on_switch: OnSwitch,
    ) {
        let field = format!("{path}.on_switch");
        let word = json!(on_switch);
        let word = word.as_str().unwrap_or("?");
        if let Some(known) = known.filter(|known| !switches(known, plan, version)) {
            if known.on_switch != on_switch {
                self.problems.add(Problem::new(
                    field,
                    format!("{word}, where nothing switches"),
                    format!("another plan or plan_version than {plan}, which the license is on"),
                    "it counts at the moment of a switch only: state it together with the new plan, or leave it out",
                ));
            }
            return;
        }
        let stated = self
            .plans
            .get(plan)
            .map(|plan| plan.limits)
            .filter(|_| version.is_none());
        let standing = self.catalog.plan_of(plan, version);
        let limits = stated.or(standing.map(|plan| &plan.limits[..]));
        let is_balance = |limit: &&Limit| {
            let quota = limit.allowance.quota();
            quota.is_some_and(|quota| quota.window == Window::Open)
        };
        let balance = limits.and_then(|limits| limits.iter().find(is_balance));
        if let Some(balance) = balance.filter(|_| on_switch == OnSwitch::Prorate) {
            self.problems.add(Problem::new(
                field,
                word,
                "keep or reset",
                format!(
                    "limit {} of plan {plan} is a balance: it has no end, so no part of it has passed",
                    balance.name
                ),
            ));
        }
    }

    fn key(
        &mut self,
        id: &Name,
        license: &Name,
        known: Option<&Key>,
        environment: crate::model::account::Environment,
        mac: Option<&SecretMac>,
    ) {
        let field = format!("key[{id}]");
        if !self.licenses.contains_key(license) && self.catalog.license(license.as_str()).is_none()
        {
            self.unknown(&field, "license", license);
        }
        let Some(known) = known else {
            if mac.is_none() {
                self.problems.add(Problem::new(
                    format!("{field}.secret_sha256"),
                    "nothing",
                    "the SHA-256 of the secret: the key does not exist yet",
                    "add it, or make the key with `tollgate key create`",
                ));
            }
            return;
        };
        if known.license != *license {
            self.fixed(format!("{field}.license"), license, &known.license, "key");
        }
        if known.environment != environment {
            self.fixed(
                format!("{field}.environment"),
                &environment,
                &known.environment,
                "key",
            );
        }
        // Secrets under another pepper cannot be compared: such a key stays as it is.
        let comparable =
            |mac: &&SecretMac| known.secrets.iter().any(|s| s.mac.pepper == mac.pepper);
        let is_other = |mac: &&SecretMac| known.secrets.iter().all(|s| s.mac != **mac);
        if mac.filter(comparable).filter(is_other).is_some() {
            self.problems.add(Problem::new(
                format!("{field}.secret_sha256"),
                "another secret than the key has",
                "the same, or none",
                "a file does not replace secrets: rotate the key, or give a new key another id",
            ));
        }
    }

    fn unknown(&mut self, field: &str, kind: &str, id: &Name) {
        self.problems.add(Problem::new(
            format!("{field}.{kind}"),
            id,
            format!("a {kind} of this file or of the catalog"),
            format!("add [[{kind}]] id = \"{id}\" or correct the name"),
        ));
    }

    fn fixed(&mut self, field: String, found: &dyn Display, known: &dyn Display, kind: &str) {
        if self.catalog.has_licensing() {
            let kind = kind.replace("licence", "license");
            let expected = format!("{known}, as when the {kind} was created");
            let help = format!(
                "this cannot change, because usage is counted under it: create another {kind}"
            );
            return self
                .problems
                .add(Problem::new(field, found, expected, help));
        }
        self.problems.add(Problem::new(
            field,
            found,
            format!("{known}, as when the {kind} was made"),
            format!("a {kind} keeps its owner, its counters hang on it: make another {kind}"),
        ));
    }
}

fn count(ids: &BTreeSet<&Name>, is_new: impl Fn(&str) -> bool) -> usize {
    ids.iter().filter(|id| is_new(id.as_str())).count()
}

fn counts_alike(one: &Limit, other: &Limit, ignores_window: bool) -> bool {
    let window = |limit: &Limit| (!ignores_window).then(|| limit.allowance.window());
    let counter = |limit: &Limit| (limit.per, limit.allowance.kind(), window(limit));
    one.meter == other.meter && counter(one) == counter(other)
}

fn counting(limit: &Limit) -> String {
    let per = json!(limit.per);
    format!(
        "a {} of {} per {}, window {}",
        limit.allowance.kind(),
        limit.meter,
        per.as_str().unwrap_or("?"),
        limit.allowance.window()
    )
}
