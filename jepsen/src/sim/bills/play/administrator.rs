//! The steps that an administrator takes.

use super::setup::draw_calendar;
use super::timing::QUARTER;
use super::{CUSTOMER, PLANS, Player, files};
use crate::sim::bills::model::{
    Calendar, Credit, DAY, Event, License, OnSwitch, Override, Scheduled, Time, Window,
};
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

fn license_id(number: usize) -> Name {
    name(&format!("l{number}"))
}

fn billing(change: BillingChange) -> Change {
    Change::Billing(Box::new(Tagged(change)))
}

impl Player {
    /// Makes a change, and returns the time that the audit log gives it.
    fn commit(&mut self, change: Change) -> Time {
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

    fn apply(&mut self, file: &str) -> Time {
        self.commit(Change::Apply {
            items: items_of(file),
        })
    }

    pub(super) fn sign_up(&mut self) {
        self.commit(billing(BillingChange::Settings {
            grace_ms: Some(self.setup.grace),
            retention_days: None,
        }));
        (0..PLANS).for_each(|plan| self.add_version(plan));
        self.add_license();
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
        for quota in &mut quotas {
            quota.size = self.draw_size();
            if !quota.is_shadow {
                quota.overage = self.rng.pick(&[
                    "bill", "bill", "bill", "bill", "grace", "throttle", "reject",
                ]);
            }
        }
        let version = self.terms().plans.get(&plan).map_or(0, Vec::len) + 1;
        let time = self.apply(&files::plan(plan, version, &quotas, &self.setup));
        self.record(time, Event::Plan(plan, quotas));
    }

    pub(super) fn edit_plan(&mut self) {
        let (_, license) = self.pick_license();
        self.add_version(license.plan);
    }

    /// Picks a license, most often the caller's, at a moment when it will not change by itself.
    fn pick_license(&mut self) -> (usize, License) {
        self.avoid_boundaries();
        let any = self.rng.index(self.keys.len());
        let number = self.rng.pick(&[any, self.caller.license]);
        (number, self.terms().licenses[&number])
    }

    /// Leaves out an override that a file could not state any more.
    fn restated(&mut self, mut license: License) -> License {
        let now = self.now();
        let versions = &self.terms().plans[&license.plan];
        let quotas = &versions[license.pinned.unwrap_or(versions.len()) - 1];
        license.overridden = license.overridden.filter(|it| {
            it.until.is_none_or(|end| now < end)
                && quotas.iter().any(|quota| quota.name == it.quota)
        });
        license
    }

    fn state(&mut self, number: usize, license: License, how: OnSwitch, more: &str) -> Time {
        let license = self.restated(license);
        let time = self.apply(&files::license(number, license, self.own_billing_day, more));
        self.record(time, Event::License(number, license, how));
        time
    }

    pub(super) fn add_license(&mut self) {
        self.avoid_boundaries();
        let number = self.keys.len();
        // A new license shares the periods of the others only if one of them is still running.
        let has_peer = (0..number).any(|it| self.terms().is_in_use(it));
        // It does not share their days while those are still on the way to a new time zone.
        let has_other_days =
            self.setup.has(Window::Day) && self.now() < self.calendar_changed_at + 3 * DAY;
        if number == LICENSES_MAX || has_other_days || (number > 0 && !has_peer) {
            return;
        }
        let license = License {
            plan: self.rng.index(PLANS),
            pinned: None,
            status: self.rng.pick(&["active", "active", "active", "trialing"]),
            expires: None,
            overridden: None,
        };
        self.state(number, license, OnSwitch::Keep, "");
        let create = |wanted| {
            let random = [(); RANDOM_BYTES].map(|()| self.rng.next().to_le_bytes()[0]);
            let key = compose(wanted, Slot::of(CUSTOMER), &random);
            let mut item = catalog::key_item(key.key, license_id(number));
            if let Item::Key { environment, .. } = &mut item {
                *environment = wanted;
            }
            (item, key.text)
        };
        let (items, credentials) = KEYS.into_iter().map(create).unzip();
        self.commit(Change::Apply { items });
        self.keys.push(credentials);
        self.seats.push(0);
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
            let how = self.draw_on_switch();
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
        }
    }

    pub(super) fn schedule(&mut self) {
        let (number, license) = self.pick_license();
        let plan = (license.plan + 1 + self.rng.index(PLANS - 1)) % PLANS;
        let (at, on_switch) = (self.draw_deadline(1000), self.draw_on_switch());
        let change = self.rng.chance(850).then_some(Scheduled {
            at,
            plan,
            on_switch,
        });
        let at = match at == self.period_end(self.now()) {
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

    /// Changes the calendar of all licenses. The billing day is stated by them or by the customer.
    pub(super) fn change_calendar(&mut self) {
        self.avoid_boundaries();
        // The model leaves out the special cases after a sign-up and after an early close.
        let now = self.now();
        let is_closed = (0..self.keys.len()).any(|it| self.model.is_closed(now, it, now));
        if is_closed || !self.timing.has_usage_arrived || self.outage.is_some() {
            return;
        }
        let (old, new) = (self.calendar, draw_calendar(&mut self.rng));
        self.calendar = self.rng.pick(&[
            new,
            Calendar {
                zone: new.zone,
                ..old
            },
            Calendar {
                zone: old.zone,
                ..new
            },
        ]);
        self.own_billing_day = self.rng.chance(400).then_some(self.calendar.billing_day);
        let billing_day = self
            .own_billing_day
            .map_or(self.calendar.billing_day, |_| old.billing_day);
        let mut file = files::customer(Calendar {
            billing_day,
            ..self.calendar
        });
        let mut events = vec![Event::Calendar(self.calendar)];
        for (number, license) in self.terms().licenses.clone() {
            let license = self.restated(license);
            file += &files::license(number, license, self.own_billing_day, "");
            events.push(Event::License(number, license, OnSwitch::Keep));
        }
        self.remark(format!(
            "the customer's own billing day becomes {billing_day}"
        ));
        let time = self.apply(&file);
        self.calendar_changed_at = time;
        events
            .into_iter()
            .for_each(|event| self.record(time, event));
    }

    pub(super) fn change_seats(&mut self) {
        let (number, _) = self.pick_license();
        match self.seats[number] {
            taken if taken > USERS && self.rng.chance(500) => self.set_seats(number, taken - 1),
            taken => self.set_seats(number, taken + 1),
        }
    }

    /// Assigns or releases one seat, so that `taken` are left.
    fn set_seats(&mut self, number: usize, taken: u32) {
        if !self.setup.has_seats {
            return;
        }
        let before = std::mem::replace(&mut self.seats[number], taken);
        let seat = Tagged(SeatId {
            license: license_id(number),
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
            license: license_id(license),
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
        self.credit_ids
            .push(newest.expect("the credit was added").0);
    }

    pub(super) fn void_credit(&mut self) {
        self.await_usage();
        self.avoid_boundaries();
        let (now, number) = (self.now(), self.rng.index(self.model.credits.len()));
        let credit = self.model.credits.get(number);
        if credit.is_some_and(|it| it.units > 0 && it.expires.is_none_or(|end| now < end)) {
            let credit = self.credit_ids[number];
            self.change(Change::VoidCredit { credit }, Event::Void(number));
        }
    }

    pub(super) fn correct(&mut self) {
        let (number, _) = self.pick_license();
        let time = (self.now() - self.rng.below(20 * DAY)).max(self.model.created(number));
        let (meter, units) = (
            self.rng.pick(&["requests", "tokens"]),
            self.rng.pick(&[-500, -7, 12]),
        );
        let change = BillingChange::Correct {
            license: license_id(number),
            period: name(&self.model.period_name(time)),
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
        let (now, mut time) = (self.now(), self.model.created(number));
        while self.model.is_closed(now, number, time) {
            time = self.period_end(time);
        }
        if time <= now {
            let (license, period) = (license_id(number), name(&self.model.period_name(time)));
            self.change(
                billing(BillingChange::Close { license, period }),
                Event::Close(number, time),
            );
        }
    }
}
