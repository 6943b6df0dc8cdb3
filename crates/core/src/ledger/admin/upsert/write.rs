//! Writes validated items to the catalog, with one audit entry for each record that changes.

mod credentials;
mod routes;
mod schedule;
mod subscription;

use super::{key_view, next_revision, switches, with_field};
use crate::base::ids::Revision;
use crate::base::time::LedgerTime;
use crate::catalog::file::ScheduledEntry;
use crate::catalog::history::{AsOf, FormerState, Tracked};
use crate::catalog::{LicenseRecord, is_stopped};
use crate::ledger::admin::AdminLayer;
use crate::ledger::tables::audit::NewAuditEntry;
use crate::model::account::Name;
use crate::model::calendar::{Calendar, Changed, StatedCalendar};
use crate::model::catalog::{
    Customer, FORMER_PLANS_MAX, FormerPlan, Key, License, LicenseStatus, Plan, PlanRef, Secret,
};
use crate::model::labels::{LabelOwner, Labels};
use crate::model::schedule::ScheduledChange;
use crate::model::terms::{Meter, PlanTerms};
use crate::protocol::admin::{AdminCommand, AdminReply, Item};
use crate::protocol::audit::Action;
use crate::protocol::item::{ItemView, KeyView, LicenseView, PlanView};
use crate::protocol::resources::{LabelChange, ResourceItem};
use crate::protocol::rules::Rule;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use subscription::StoredTerms;

pub(super) fn write(
    ledger: &mut AdminLayer,
    command: &AdminCommand,
    items: &[Item],
    time: LedgerTime,
) -> AdminReply {
    let revision = next_revision(ledger);
    let intents = subscription::Intents::of(items);
    let concerned = ledger.keep_calendars(items, &intents.restarted);
    let mut writer = CatalogWriter {
        ledger,
        command,
        revision,
        time,
        changed: 0,
        affects_all: false,
        plans: BTreeMap::new(),
        customers: BTreeSet::new(),
        new_customers: Vec::new(),
        calendars: BTreeMap::new(),
        moved: BTreeSet::new(),
        routes: None,
        labels: BTreeMap::new(),
        schedules: BTreeMap::new(),
        intents,
    };
    // Owners first: whatever the order of the file, each record finds what it names.
    let mut views: Vec<_> = items.iter().map(Item::view).collect();
    views.sort_by_key(order);
    for item in views {
        writer.write(item);
    }
    for (customer, licenses) in concerned {
        if writer.changed > 0 && writer.ledger.update_calendars(&customer, &licenses) {
            writer.moved.insert(customer.clone());
            writer.customers.insert(customer);
        }
    }
    writer.expire_at_period_ends();
    writer.finish()
}

fn order(item: &ItemView<'_>) -> u8 {
    match item {
        ItemView::Meter(_) | ItemView::Resource(_) => 0,
        ItemView::Plan(_) => 1,
        ItemView::Customer(..) => 2,
        ItemView::License(_) => 3,
        ItemView::Key(_) => 4,
        ItemView::Route(..)
        | ItemView::NoRoutes
        | ItemView::Paths(_)
        | ItemView::Model(..)
        | ItemView::Namespace(..) => 5,
        ItemView::Credential(_) => 6,
    }
}

struct CatalogWriter<'a> {
    ledger: &'a mut AdminLayer,
    command: &'a AdminCommand,
    revision: Revision,
    /// When the change takes effect. For a scheduled change, this can be before the ledger's time.
    time: LedgerTime,
    changed: u32,
    /// True if the terms of every caller change.
    affects_all: bool,
    /// Plans with a new version, each with the newest before; 0: none.
    plans: BTreeMap<Name, u32>,
    /// Customers touched otherwise.
    customers: BTreeSet<Name>,
    /// Customers that the change creates.
    new_customers: Vec<Name>,
    /// What customers stated before of their calendars, and since when.
    calendars: BTreeMap<Name, (StatedCalendar, Changed)>,
    /// Customers with another calendar, their own or a license's.
    moved: BTreeSet<Name>,
    /// The routes that replace those of the catalog, if the change states any.
    routes: Option<routes::StatedRoutes<'a>>,
    /// The labels that the change states. They are written together with their owners.
    labels: BTreeMap<&'a LabelOwner, &'a LabelChange>,
    /// The scheduled changes that it states or cancels, by license.
    schedules: BTreeMap<&'a Name, Option<&'a ScheduledChange>>,
    intents: subscription::Intents<'a>,
}

impl<'a> CatalogWriter<'a> {
    fn write(&mut self, item: ItemView<'a>) {
        match item {
            ItemView::Meter(meter) => self.meter(meter),
            ItemView::Route(route, llm) => {
                self.routes
                    .get_or_insert_default()
                    .insert(&route.id, (route, llm));
            }
            ItemView::NoRoutes => {
                self.routes.get_or_insert_default();
            }
            ItemView::Model(id, model) => self.model(id, model),
            ItemView::Namespace(id, part) => self.namespace(id, part),
            ItemView::Paths(rules) => self.paths(rules),
            ItemView::Plan(plan) => self.plan(plan),
            ItemView::Customer(id, calendar) => {
                let old = self.ledger.catalog.customer(id.as_str());
                if let Some(old) = old {
                    let before = (old.calendar.clone(), old.calendar_changed);
                    self.calendars.insert(id.clone(), before);
                }
                let standard = StatedCalendar::default();
                let changed = old.map(|old| {
                    let (before, now) = (old.calendar.or(&standard), calendar.or(&standard));
                    self.restarted(old.calendar_changed, &before, &now)
                });
                self.customer(Customer {
                    id: id.clone(),
                    calendar: calendar.clone(),
                    calendar_changed: changed.unwrap_or_default(),
                    switched: old.map_or_else(Vec::new, |old| old.switched.clone()),
                });
            }
            ItemView::License(LicenseView {
                id,
                customer,
                plan,
                version,
                status,
                calendar,
                on_switch,
                terms,
            }) => {
                let old = self.ledger.catalog.license(id.as_str()).cloned();
                let known = self.ledger.catalog.customer(customer.as_str());
                let known = known.map(|known| (known.calendar.clone(), known.calendar_changed));
                let theirs = known.unwrap_or_default();
                let changed = old.as_ref().map(|old| {
                    // The calendar that the license followed until now, whether its own or its
                    // customer's.
                    let former = self.calendars.get(customer).unwrap_or(&theirs);
                    let since = old.calendar_changed;
                    let since = since.or(&old.calendar, old.customer_changed, former.1);
                    let (before, now) = (old.calendar.or(&former.0), calendar.or(&theirs.0));
                    self.restarted(since, &before, &now)
                });
                let new = License {
                    id: id.clone(),
                    customer: customer.clone(),
                    plan: plan.clone(),
                    version,
                    status: status.unwrap_or(LicenseStatus::Active),
                    calendar: calendar.clone(),
                    calendar_changed: changed.unwrap_or(theirs.1.left_out(calendar)),
                    customer_changed: theirs.1.left_out(calendar),
                    on_switch: on_switch.unwrap_or_default(),
                    former_plans: Vec::new(),
                    switched: Vec::new(),
                };
                let license = match &old {
                    None => new,
                    Some(old) => self.succeed(
                        old,
                        License {
                            status: status.unwrap_or(old.status),
                            ..new
                        },
                    ),
                };
                let terms = self.terms_to_store(old.as_ref(), &license, terms);
                self.license(old.as_ref(), license, terms);
            }
            ItemView::Key(key) => self.key(key),
            ItemView::Credential(item) => self.credential(item),
            ItemView::Resource(ResourceItem::Labels(change)) => {
                self.labels.insert(&change.owner, change);
            }
            ItemView::Resource(ResourceItem::Schedule { license, change }) => {
                self.schedules.insert(license, change.as_ref());
            }
            ItemView::Resource(
                ResourceItem::Guard(_)
                | ResourceItem::NewPeriod(_)
                | ResourceItem::ExpireAtPeriodEnd(_),
            ) => {}
        }
    }

    /// The place of this change in the catalog's history.
    fn change(&self) -> AsOf {
        AsOf {
            revision: self.revision,
            time: self.time,
        }
    }

    /// When a new calendar last began new windows at once. That happens only below cluster version 4.
    fn restarted(&self, last: Changed, before: &Calendar, now: &Calendar) -> Changed {
        if self.ledger.follows(Rule::CalendarChanges) {
            return last;
        }
        last.after(before, now, self.ledger.time())
    }

    /// The labels of a customer or key before and after the change.
    fn labels_of(&self, owner: &LabelOwner) -> (Labels, Labels) {
        let old = self.ledger.catalog.labels(owner);
        let new = self.labels.get(owner).map(|change| change.applied_to(old));
        (old.clone(), new.unwrap_or_else(|| old.clone()))
    }

    fn meter(&mut self, meter: &Meter) {
        let before = self.ledger.catalog.meter(meter.id.as_str());
        if before == Some(meter) {
            return;
        }
        // Every caller's terms list the meters.
        self.affects_all |= before.is_none();
        let before = before.map(|before| json!(before));
        self.append_audit_entry(before, Some(json!(meter)), format!("meter/{}", meter.id));
        self.ledger.catalog.put_meter(meter.clone());
    }

    fn plan(&mut self, PlanView { id, limits, terms }: PlanView<'_>) {
        let catalog = &self.ledger.catalog;
        let newest = catalog.newest_plan(id.as_str());
        if newest.is_some_and(|it| it.limits == limits && catalog.plan_terms(it) == terms) {
            return;
        }
        let before = newest.map(|newest| plan_view(newest, catalog.plan_terms(newest)));
        let last = newest.map_or(0, |newest| newest.version);
        let version = last.saturating_add(1);
        let plan = Plan {
            id: id.clone(),
            version,
            limits: limits.to_vec(),
        };
        self.append_audit_entry(
            before,
            Some(plan_view(&plan, terms)),
            format!("plan/{id}@{version}"),
        );
        let (change, catalog) = (self.change(), &mut self.ledger.catalog);
        if last > 0 {
            catalog.remember(
                Tracked::Plan(id.clone()),
                FormerState::PlanVersion(last),
                change,
            );
        }
        catalog.put_plan(plan);
        catalog.put_plan_terms(id.clone(), version, Arc::new(terms.clone()));
        self.plans.insert(id.clone(), last);
    }

    fn customer(&mut self, customer: Customer) {
        let before = self.ledger.catalog.customer(customer.id.as_str());
        let owner = LabelOwner::Customer(customer.id.clone());
        let (old_labels, labels) = self.labels_of(&owner);
        if before == Some(&customer) && labels == old_labels {
            return;
        }
        if before.is_some_and(|before| before.calendar != customer.calendar) {
            self.moved.insert(customer.id.clone());
        }
        let before = before.map(|before| labeled(json!(before), &old_labels));
        if before.is_none() {
            let index = self.ledger.index();
            self.ledger.created.customers.note(&customer.id, index);
            self.new_customers.push(customer.id.clone());
        }
        let resource = format!("customer/{}", customer.id);
        self.append_audit_entry(before, Some(labeled(json!(customer), &labels)), resource);
        self.ledger.catalog.put_labels(owner, labels);
        self.customers.insert(customer.id.clone());
        let (change, catalog) = (self.change(), &mut self.ledger.catalog);
        if let Some(old) = catalog
            .customer(customer.id.as_str())
            .filter(|old| **old != customer)
        {
            let state = FormerState::Customer(Box::new(old.clone()));
            catalog.remember(Tracked::Customer(old.id.clone()), state, change);
        }
        catalog.put_customer(customer);
    }

    /// What a license takes over from the one it was; its customer's windows switch with it.
    fn succeed(&mut self, old: &License, new: License) -> License {
        let (is_switch, restarts) = (
            switches(old, &new.plan, new.version),
            self.intents.restarted.contains(&new.id),
        );
        let mut new = License {
            former_plans: old.former_plans.clone(),
            switched: old.switched.clone(),
            ..new
        };
        if is_switch {
            self.record_plan_change(old, &new);
            new.former_plans = former_plans(old, (&new.plan, new.version), self.time);
        } else {
            new.on_switch = old.on_switch;
        }
        if !is_switch && !restarts {
            return new;
        }
        let catalog = &self.ledger.catalog;
        let (switched, of_customer) = catalog.switched(old, &new, &self.plans, self.time, restarts);
        if let Some(customer) = catalog.customer(new.customer.as_str()).cloned() {
            self.customer(Customer {
                switched: of_customer,
                ..customer
            });
        }
        License { switched, ..new }
    }

    fn license(&mut self, old: Option<&License>, license: License, stored: StoredTerms) {
        let StoredTerms { terms, outgrown } = stored;
        let old_record = self.ledger.catalog.license_record(license.id.as_str());
        let scheduled = self.schedule_of(&license.id);
        let restarts = self.intents.restarted.remove(&license.id);
        if old == Some(&license)
            && old_record.terms == terms
            && old_record.scheduled == scheduled
            && !restarts
        {
            return;
        }
        let now = self.time;
        let is_past_due = license.status == LicenseStatus::PastDue;
        let was_in_use = old.is_some_and(|old| !is_stopped(old.status));
        let stops_now = was_in_use && self.ledger.follows(Rule::CatalogHistory);
        let stopped_at = stops_now.then_some(now).or(old_record.stopped_at);
        let record = LicenseRecord {
            terms,
            outgrown,
            past_due_since: is_past_due.then(|| old_record.past_due_since.unwrap_or(now)),
            ended_through: None,
            scheduled,
            stopped_at: stopped_at.filter(|_| is_stopped(license.status)),
        }
        .at(now);
        if old.is_some_and(|old| old.calendar != license.calendar) {
            self.moved.insert(license.customer.clone());
        }
        let before = old.map(|old| license_view(old, old_record));
        if before.is_none() {
            let index = self.ledger.index();
            self.ledger.created.licenses.note(&license.id, index);
        }
        let after = license_view(&license, &record);
        self.append_audit_entry(
            before,
            Some(with_field(after, "new_period", &restarts)),
            format!("license/{}", license.id),
        );
        self.customers.insert(license.customer.clone());
        let change = self.change();
        self.ledger
            .catalog
            .remember_license(&license.id, &license.customer, change);
        self.ledger.catalog.put_license_record(&license.id, record);
        self.ledger.catalog.put_license(license);
    }

    fn key(&mut self, stated: KeyView<'_>) {
        let catalog = &self.ledger.catalog;
        let (old, old_terms) = (
            catalog.key(stated.id.as_str()),
            catalog.key_terms(stated.id.as_str()),
        );
        let terms = stated.terms.unwrap_or(old_terms).clone();
        let owner = LabelOwner::Key(stated.id.clone());
        let (old_labels, labels) = self.labels_of(&owner);
        let key = match (old, stated.mac) {
            (Some(old), _) if terms != *old_terms || labels != old_labels => old.clone(),
            (None, Some(mac)) => Key {
                id: stated.id.clone(),
                license: stated.license.clone(),
                environment: stated.environment,
                secrets: vec![Secret {
                    mac: mac.clone(),
                    valid_from: self.ledger.time(),
                    valid_until: None,
                }],
                revoked_at: None,
            },
            _ => return,
        };
        let details = catalog.key_details(stated.id.as_str());
        let before = old.map(|old| labeled(key_view(old, old_terms, details), &old_labels));
        let after = labeled(key_view(&key, &terms, details), &labels);
        if before.is_none() {
            let index = self.ledger.index();
            self.ledger.created.keys.note(&key.id, index);
        }
        self.append_audit_entry(before, Some(after), format!("key/{}", key.id));
        self.ledger.catalog.put_key_terms(&key.id, terms);
        self.ledger.catalog.put_labels(owner, labels);
        if let Some(license) = self.ledger.catalog.license(key.license.as_str()) {
            self.customers.insert(license.customer.clone());
        }
        self.ledger.catalog.put_key(key);
    }

    fn append_audit_entry(
        &mut self,
        before: Option<Value>,
        after: Option<Value>,
        resource: String,
    ) {
        self.changed = self.changed.saturating_add(1);
        self.ledger.append_audit_entry(NewAuditEntry {
            principal: &self.command.principal,
            reason: &self.command.reason,
            action: match (&before, &after) {
                (None, _) => Action::Create,
                (Some(_), Some(_)) => Action::Update,
                (Some(_), None) => Action::Remove,
            },
            resource,
            before,
            after,
            revision: self.revision,
        });
    }

    fn finish(mut self) -> AdminReply {
        if let Some(routes) = self.routes.take() {
            self.replace_routes(&routes);
        }
        for customer in &self.moved {
            self.ledger.end_windows_ahead(customer);
        }
        self.follow_period_ends();
        let catalog = &mut self.ledger.catalog;
        if self.changed == 0 {
            return AdminReply::Unchanged {
                revision: catalog.revision(),
            };
        }
        if self.affects_all {
            catalog.changed_for_all(self.revision.index);
        } else {
            // No edge holds anything outdated of a new customer. If an import named them all, they
            // would be too many, and edges would fetch every caller again after every few steps.
            for customer in &self.new_customers {
                self.customers.remove(customer);
            }
            catalog.customers_on(self.plans.keys(), &mut self.customers);
            catalog.changed(self.revision.index, self.customers);
        }
        AdminReply::Done {
            revision: self.revision,
            changed: self.changed,
        }
    }
}

/// The plans a license was on before it goes to another one.
fn former_plans(
    old: &License,
    (plan, version): (&Name, Option<u32>),
    now: LedgerTime,
) -> Vec<FormerPlan> {
    let left: PlanRef = (old.plan.clone(), old.version);
    let mut former = old.former_plans.clone();
    former.retain(|known| known.plan != left && (&known.plan.0, known.plan.1) != (plan, version));
    former.push(FormerPlan {
        plan: left,
        left_at: now,
    });
    let surplus = former.len().saturating_sub(FORMER_PLANS_MAX);
    former.drain(..surplus);
    former
}

/// Adds its labels to a customer or key of the audit log, if it has any.
fn labeled(view: Value, labels: &Labels) -> Value {
    with_field(view, "labels", labels)
}

/// A plan for the audit log.
fn plan_view(plan: &Plan, terms: &PlanTerms) -> Value {
    with_field(json!(plan), "terms", terms)
}

/// A license for the audit log.
fn license_view(license: &License, record: &LicenseRecord) -> Value {
    let view = with_field(json!(license), "terms", &record.terms);
    let scheduled = record
        .scheduled
        .as_ref()
        .map(|it| ScheduledEntry::from(&it.change));
    let view = with_field(view, "scheduled", &scheduled);
    with_field(view, "past_due_since", &record.past_due_since)
}
