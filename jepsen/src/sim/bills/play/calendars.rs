//! The steps in which an administrator changes the calendar of all of a customer's licenses.

use super::setup::draw_calendar;
use super::{PLANS, Player, files};
use crate::sim::bills::model::{Calendar, DAY, Event, HOUR, License, MINUTE, OnSwitch};
use crate::sim::cluster::items_of;
use tollgate_core::protocol::admin::Change;
use tollgate_core::protocol::resources::{Guard, ResourceItem};

impl Player {
    /// False in the special cases that the model leaves out: after an early close, and during an outage.
    fn may_change_calendar(&mut self) -> bool {
        self.avoid_boundaries();
        let (now, customer) = (self.now(), &self.customer);
        let is_closed = (0..customer.keys.len()).any(|it| customer.model.is_closed(now, it, now));
        !is_closed && self.outage.is_none()
    }

    /// The file that states all licenses, and its events. `change` may alter each license.
    fn all_licenses(
        &mut self,
        more: &str,
        change: impl Fn(usize, License) -> License,
    ) -> (String, Vec<Event>) {
        let (mut file, mut events) = (String::new(), Vec::new());
        for (number, license) in self.terms().licenses.clone() {
            let license = self.restated(change(number, license));
            file += &files::license((&self.customer, number), license, &self.setup, more);
            events.push(Event::License(number, license, OnSwitch::Keep));
        }
        (file, events)
    }

    /// Changes the time zone, the billing day or the anchor. The billing day is stated by the licenses or
    /// by the customer.
    pub(super) fn change_calendar(&mut self) {
        // The model also leaves out the special case just after a sign-up.
        if !self.may_change_calendar() || !self.customer.has_usage_arrived {
            return;
        }
        let (old, new) = (self.customer.calendar, draw_calendar(&mut self.rng));
        let calendar = self.rng.pick(&[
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
        let own = self.rng.chance(400).then_some(calendar.billing_day);
        (self.customer.calendar, self.customer.own_billing_day) = (calendar, own);
        let billing_day = own.map_or(calendar.billing_day, |_| old.billing_day);
        self.remark(format!(
            "the customer's own billing day becomes {billing_day}"
        ));
        let (licenses, events) = self.all_licenses("", |_, license| license);
        let customer = files::customer(
            &self.customer.id(),
            Calendar {
                billing_day,
                ..calendar
            },
        );
        let time = self.apply(&(customer + &licenses));
        self.record(time, Event::Calendar(calendar));
        events
            .into_iter()
            .for_each(|event| self.record(time, event));
    }

    /// Begins a new period. The caller's license often becomes active on another plan with it.
    pub(super) fn begin_period(&mut self) {
        // Late usage of the period before goes to the statement that is open when it arrives.
        if self.now() < self.customer.model.period(self.now()).0 + MINUTE {
            self.await_usage();
        }
        if !self.may_change_calendar() {
            return;
        }
        let distance = self.rng.pick(&[10_000, 12 * HOUR, 40 * DAY]);
        let near = (self.now() - distance + self.rng.below(2 * distance)) / 1000 * 1000;
        let given = self
            .rng
            .pick(&[None, None, Some(near), self.customer.calendar.anchor]);
        self.customer.calendar.anchor = given;
        let converts = self.rng.chance(600).then_some(self.customer.caller.license);
        let plan = self.rng.index(PLANS);
        let (file, events) = self.all_licenses("new_period = true", |number, old| {
            match converts == Some(number) {
                true => License {
                    plan,
                    pinned: None,
                    status: "active",
                    grace_ends: None,
                    ..old
                },
                false => old,
            }
        });
        // Only a request for single resources may begin a period, and the ledger knows one by its guard.
        self.cluster.run_for(10);
        let (mut items, catalog) = (items_of(&file), self.cluster.ledger().catalog());
        let guard = Guard {
            request: [0; 32],
            revision: catalog.revision(),
            replaced: catalog.hash_of_replaced(&items),
        };
        items.push(ResourceItem::Guard(guard).into());
        let time = self.commit(Change::Apply { items });
        self.customer.calendar.anchor = given.or(Some(time / 1000 * 1000));
        events
            .into_iter()
            .for_each(|event| self.record(time, event));
        self.record(time, Event::NewPeriod(self.customer.calendar));
        self.note_deadline(self.period_end(time));
    }
}
