//! The steps that an administrator takes.

use super::timing::QUARTER;
use super::{PLANS, Player, files};
use crate::sim::bills::model::{
    Credit, DAY, Event, License, OnSwitch, Override, Scheduled, Time, Window,
};
use crate::sim::bills::rules::Observation;
use crate::sim::bills::timestamp;
use crate::sim::catalog::{self, name};
use crate::sim::cluster::items_of;
use tollgate_core::base::ids::Slot;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::model::account::{Environment, Name};
use tollgate_core::model::credential::{RANDOM_BYTES, compose};
use tollgate_core::protocol::admin::{Change, Item};
use tollgate_core::protocol::billing::{BillingChange, Part};
use tollgate_core::protocol::command::Command;
use tollgate_core::protocol::credit::{Expiry, NewCredit};
use tollgate_core::protocol::seats::SeatId;

const LICENSES_MAX: usize = 3;
/// The users who make requests. They keep their seats.
pub(super) const USERS: u32 = 2;
/// The keys of each license.
pub(super) const KEYS: [Environment; 3] = [Environment::Live, Environment::Live, Environment::Test];

fn billing(change: BillingChange) -> Change {
    Change::Billing(Box::new(Tagged(change)))
}

impl Player {
    pub(super) fn license_id(&self, number: usize) -> Name {
        name(&format!(
            "l{}",
            self.customer.license_numbers().start + number
        ))
    }

    /// Makes a change, and returns the time that the audit log gives it.
    pub(super) fn commit(&mut self, mut change: Change) -> Time {
        // A node does this before it proposes a file.
        if let Change::Apply { items } = &mut change {
            self.cluster.ledger().choose_zone_rules(items);
        }
        let before = self.cluster.world.raft.log.len();
        self.cluster.commit(change.clone());
        self.note_change();
        let is_change = move |it: &Command| matches!(it, Command::Admin(it) if it.change == change);
        let mut log = self.cluster.world.raft.log[before..].iter();
        let found = log.find(|it| it.entry.commands.iter().any(&is_change));
        found.expect("the change is committed").entry.time.0
    }

    fn change(&mut self, change: Change, event: Event) {
        let time = self.commit(change);
        self.record(time, event);
    }

    pub(super) fn apply(&mut self, file: &str) -> Time {
        self.commit(Change::Apply {
            items: items_of(file),
        })
    }

    pub(super) fn publish_plans(&mut self) {
        self.commit(billing(BillingChange::Settings {
            grace_ms: Some(self.setup.grace),
            retention_days: None,
        }));
        (0..PLANS).for_each(|plan| self.add_version(plan));
    }

    pub(super) fn sign_up(&mut self) {
        self.apply(&files::customer(
            &self.customer.id(),
            self.customer.calendar,
        ));
        self.add_license();
        self.choose_caller();
    }

    /// Draws a size that no quota has had, so that one of several is always the largest.
    fn draw_size(&mut self) -> u64 {
        let most = self.rng.pick(&[1, 60, 60, 300, 300]);
        let mut size = self.rng.below(most);
        while !self.sizes.insert(size) {
            size += 1;
        }
        size
    }

    fn add_version(&mut self, plan: usize) {
        let mut quotas = self.setup.quotas.clone();
        quotas.retain(|_| self.rng.chance(850));
        for quota in quotas.iter_mut().filter(|it| !it.is_shadow) {
            quota.overage = self.rng.pick(self.setup.overages);
        }
        if let Some(plans) = &self.setup.template {
            quotas.clone_from(&plans[plan % plans.len()]);
        }
        for quota in &mut quotas {
            quota.size = self.draw_size();
            let has_cap =
                quota.overage == "grace" || (quota.overage == "bill" && self.rng.chance(400));
            quota.cap = has_cap.then(|| self.rng.between(20, 200));
        }
        let version = self.terms().plans.get(&plan).map_or(0, Vec::len) + 1;
        let time = self.apply(&files::plan(plan, version, &quotas, &self.setup));
        self.other.record(time, Event::Plan(plan, quotas.clone()));
        self.record(time, Event::Plan(plan, quotas));
    }

    pub(super) fn edit_plan(&mut self) {
        let (_, license) = self.pick_license();
        self.add_version(license.plan);
    }

    /// Picks a license, most often the caller's, at a moment when it will not change by itself.
    pub(super) fn pick_license(&mut self) -> (usize, License) {
        self.avoid_boundaries();
        let any = self.rng.index(self.customer.keys.len());
        let number = self.rng.pick(&[any, self.customer.caller.license]);
        (number, self.terms().licenses[&number])
    }

    /// Leaves out an override that a file could not state any more.
    pub(super) fn restated(&mut self, mut license: License) -> License {
        let now = self.now();
        let versions = &self.terms().plans[&license.plan];
        let quotas = &versions[license.pinned.unwrap_or(versions.len()) - 1];
        license.overridden = license.overridden.filter(|it| {
            it.until.is_none_or(|end| now < end)
                && quotas.iter().any(|quota| quota.name == it.quota)
        });
        license
    }

    pub(super) fn state(
        &mut self,
        number: usize,
        license: License,
        how: OnSwitch,
        more: &str,
    ) -> Time {
        let mut license = self.restated(license);
        let mut file = files::license((&self.customer, number), license, &self.setup, more);
        let expires = format!("expires = {:?}", timestamp(self.period_end(self.now())));
        file = file.replace(&expires, "expires = 'period-end'");
        let time = self.apply(&file);
        let grace_ends = license
            .grace_ends
            .unwrap_or(time + self.setup.past_due_grace);
        license.grace_ends = (license.status == "past_due").then(|| self.note_deadline(grace_ends));
        self.record(time, Event::License(number, license, how));
        time
    }

    pub(super) fn add_license(&mut self) {
        self.avoid_boundaries();
        let number = self.customer.keys.len();
        // A new license shares the periods of the others only if one of them is still running.
        let has_peer = (0..number).any(|it| self.terms().is_in_use(it));
        if number == LICENSES_MAX || (number > 0 && !has_peer) {
            return;
        }
        let license = License {
            plan: self.rng.index(PLANS),
            pinned: None,
            status: self.rng.pick(&["active", "active", "active", "trialing"]),
            expires: None,
            grace_ends: None,
            overridden: None,
        };
        self.state(number, license, OnSwitch::Keep, "");
        let (id, slot) = (self.license_id(number), Slot::of(&self.customer.id()));
        let create = |wanted| {
            let random = [(); RANDOM_BYTES].map(|()| self.rng.next().to_le_bytes()[0]);
            let key = compose(wanted, slot, &random);
            let mut item = catalog::key_item(key.key, id.clone());
            if let Item::Key { environment, .. } = &mut item {
                *environment = wanted;
            }
            (item, key.text)
        };
        let (items, credentials) = KEYS.into_iter().map(create).unzip();
        self.commit(Change::Apply { items });
        self.customer.keys.push(credentials);
        self.customer.seats.push(0);
        (1..=USERS).for_each(|taken| self.set_seats(number, taken));
    }

    fn draw_on_switch(&mut self) -> OnSwitch {
        match self.rng.below(3) {
            0 => OnSwitch::Reset,
            1 if !self.setup.has(Window::Open) => OnSwitch::Prorate,
            _ => OnSwitch::Keep,
        }
    }

    pub(super) fn switch_plan(&mut self) {
        let (number, old) = self.pick_license();
        let plan = self.rng.index(PLANS);
        let newest = self.terms().plans[&plan].len();
        let pinned = self.rng.chance(250).then(|| 1 + self.rng.index(newest));
        if (plan, pinned.unwrap_or(newest)) != (old.plan, self.terms().version(number)) {
            let (how, own) = (self.draw_on_switch(), self.restated(old).overridden);
            let before = own.and_then(|it| self.terms().of_plan(number, it.quota));
            self.state(
                number,
                License {
                    plan,
                    pinned,
                    ..old
                },
                how,
                &format!("on_switch = '{how:?}'"),
            );
            let after = own.and_then(|it| self.terms().of_plan(number, it.quota));
            if let (Some(own), Some(before), Some(after)) = (own, before, after) {
                self.cluster.run_for(10);
                let terms = self
                    .cluster
                    .ledger()
                    .catalog()
                    .license_terms(self.license_id(number).as_str());
                let is_kept = !terms.overrides.is_empty();
                let sizes = [before, own.size, after];
                self.observe(Observation::Switch { sizes, is_kept });
            }
        }
    }

    pub(super) fn schedule(&mut self) {
        let (number, license) = self.pick_license();
        let plan = (license.plan + 1 + self.rng.index(PLANS - 1)) % PLANS;
        let (at, on_switch) = (self.draw_deadline(1000), self.draw_on_switch());
        let is_at_period_end = at == self.period_end(self.now());
        let change = self.rng.chance(850).then_some(Scheduled {
            at,
            is_at_period_end,
            plan,
            on_switch,
        });
        let at = match is_at_period_end {
            true => "period-end".to_owned(),
            false => timestamp(at),
        };
        let fields =
            change.map(|_| format!("at = '{at}', plan = 'p{plan}', on_switch = '{on_switch:?}'"));
        let more = format!("scheduled = {{ {} }}", fields.unwrap_or_default());
        let time = self.state(number, license, OnSwitch::Keep, &more);
        self.record(time, Event::Schedule(number, change));
    }

    pub(super) fn set_override(&mut self) {
        let (number, license) = self.pick_license();
        let overridden = self.rng.chance(850).then(|| Override {
            quota: self.rng.pick(&self.setup.quotas).name,
            size: self.draw_size(),
            until: self.rng.chance(500).then(|| self.draw_deadline(1000)),
        });
        self.state(
            number,
            License {
                overridden,
                ..license
            },
            OnSwitch::Keep,
            "",
        );
    }

    pub(super) fn set_status(&mut self) {
        let (number, license) = self.pick_license();
        let status = match license.status {
            "active" => self
                .rng
                .pick(&["trialing", "past_due", "suspended", "cancelled"]),
            _ => self.rng.pick(&["active", "active", "active", "cancelled"]),
        };
        self.state(number, License { status, ..license }, OnSwitch::Keep, "");
    }

    pub(super) fn resume(&mut self) {
        let (number, license) = self.pick_license();
        if !self.terms().is_in_use(number) {
            self.state(
                number,
                License {
                    status: "active",
                    expires: None,
                    ..license
                },
                OnSwitch::Keep,
                "",
            );
        }
    }

    pub(super) fn set_expiry(&mut self) {
        let (number, license) = self.pick_license();
        let expires = license.expires.is_none().then(|| self.draw_deadline(1000));
        self.state(number, License { expires, ..license }, OnSwitch::Keep, "");
    }

    pub(super) fn change_seats(&mut self) {
        let (number, _) = self.pick_license();
        match self.customer.seats[number] {
            taken if taken > USERS && self.rng.chance(500) => self.set_seats(number, taken - 1),
            taken => self.set_seats(number, taken + 1),
        }
    }

    /// Assigns or releases one seat, so that `taken` are left.
    fn set_seats(&mut self, number: usize, taken: u32) {
        if !self.setup.has_seats {
            return;
        }
        let before = std::mem::replace(&mut self.customer.seats[number], taken);
        let seat = Tagged(SeatId {
            license: self.license_id(number),
            environment: Environment::Live,
            user: name(&format!("u{}", before.min(taken))),
        });
        let change = if taken > before {
            Change::AssignSeat(seat)
        } else {
            Change::ReleaseSeat(seat)
        };
        self.change(change, Event::Seats(number, taken));
    }

    pub(super) fn add_credit(&mut self) {
        self.await_usage();
        let (license, _) = self.pick_license();
        let mut quotas = self.terms().quotas(license);
        quotas.retain(|it| matches!(it.per, "customer" | "license"));
        if quotas.is_empty() {
            return;
        }
        let (meter, units) = (self.rng.pick(&quotas).meter, self.rng.between(1, 150));
        // An edge may sum the usage on both sides of an expiry, unless a quarter of an hour ends then.
        let expires = self.rng.chance(600).then(|| self.draw_deadline(QUARTER));
        let new = NewCredit {
            license: self.license_id(license),
            meter: name(meter),
            units,
            expires: expires.map(|it| Expiry::At(LedgerTime(it))),
            order: None,
        };
        self.change(
            new.into(),
            Event::Credit(Credit {
                license,
                meter,
                units,
                expires,
            }),
        );
        // A replica applies the change a moment after it is committed.
        self.cluster.run_for(10);
        let newest = self.cluster.ledger().credits_after(0).last();
        self.customer
            .credit_ids
            .push(newest.expect("the credit was added").0);
    }

    pub(super) fn void_credit(&mut self) {
        self.await_usage();
        self.avoid_boundaries();
        let (now, number) = (
            self.now(),
            self.rng.index(self.customer.model.credits.len()),
        );
        let credit = self.customer.model.credits.get(number);
        if credit.is_some_and(|it| it.units > 0 && it.expires.is_none_or(|end| now < end)) {
            let credit = self.customer.credit_ids[number];
            self.change(Change::VoidCredit { credit }, Event::Void(number));
        }
    }

    pub(super) fn correct(&mut self) {
        let (number, _) = self.pick_license();
        let time = (self.now() - self.rng.below(20 * DAY)).max(self.customer.model.created(number));
        let (meter, units) = (
            self.rng.pick(&["requests", "tokens"]),
            self.rng.pick(&[-500, -7, 12]),
        );
        let change = BillingChange::Correct {
            license: self.license_id(number),
            period: name(&self.customer.model.period_name(time)),
            meter: name(meter),
            part: Part::Overage,
            units,
        };
        self.change(billing(change), Event::Correct(number, time, meter, units));
    }

    /// Closes a license's oldest open period, unless that has not begun.
    pub(super) fn close_early(&mut self) {
        self.await_usage();
        let (number, _) = self.pick_license();
        let (now, mut time) = (self.now(), self.customer.model.created(number));
        while self.customer.model.is_closed(now, number, time) {
            time = self.period_end(time);
        }
        if time <= now {
            let (license, period) = (
                self.license_id(number),
                name(&self.customer.model.period_name(time)),
            );
            self.change(
                billing(BillingChange::Close { license, period }),
                Event::Close(number, time),
            );
        }
    }
}
