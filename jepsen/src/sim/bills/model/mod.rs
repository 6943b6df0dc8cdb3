//! An independent model of the bill, which turns a history into statements.
//!
//! It uses only the standard library, forgets nothing, and divides usage one unit at a time. Each
//! file names the part of the manual that it follows. Change it only when the manual changes.

mod calendar;
mod division;
mod history;
mod statements;
mod terms;
mod windows;

pub(super) use calendar::{Calendar, DAY, HOUR, MINUTE, NEW_YEAR, Span, Time, Window, Zone};
pub(super) use history::{
    Caller, Credit, Event, License, Meter, OnSwitch, Override, Quota, Scheduled, Source, Usage,
};
pub(super) use statements::{Meters, Parts, Segment, Statement, Statements};
pub(super) use terms::Terms;

use std::collections::BTreeMap;
use windows::Windows;

/// Everything that has happened to one customer.
pub(super) struct Model {
    /// How long after its end a period closes.
    grace: u64,
    windows: Windows,
    /// Every state that the catalog has had, oldest first.
    terms: Vec<Terms>,
    scheduled: BTreeMap<usize, Scheduled>,
    /// From when on which license had how many seats taken.
    seats: Vec<(Time, usize, u32)>,
    /// The credits, each with the units that it has left.
    pub(super) credits: Vec<Credit>,
    counts: BTreeMap<division::CountId, division::Count>,
    /// The statements by their license and the start of their period.
    drafts: BTreeMap<(usize, Time), statements::Draft>,
}

impl Model {
    pub(super) fn new(calendar: Calendar, grace: u64) -> Self {
        Self {
            grace,
            windows: Windows::new(calendar),
            terms: vec![Terms::default()],
            scheduled: BTreeMap::new(),
            seats: Vec::new(),
            credits: Vec::new(),
            counts: BTreeMap::new(),
            drafts: BTreeMap::new(),
        }
    }

    /// Takes the next event of the history.
    pub(super) fn apply(&mut self, now: Time, event: Event) {
        self.pass_time(now);
        match event {
            Event::Plan(plan, quotas) => {
                let mut terms = self.next_terms(now);
                terms.plans.entry(plan).or_default().push(quotas);
                self.terms.push(terms);
            }
            Event::License(number, license, how) => self.set_license(now, number, license, how),
            Event::Schedule(license, Some(change)) => _ = self.scheduled.insert(license, change),
            Event::Schedule(license, None) => _ = self.scheduled.remove(&license),
            Event::Calendar(calendar) => self.windows.change(now, calendar),
            Event::NewPeriod(calendar) => self.begin_period(now, calendar),
            Event::Seats(license, taken) => self.seats.push((now, license, taken)),
            Event::Credit(credit) => self.credits.push(credit),
            Event::Void(credit) => self.credits[credit].units = 0,
            Event::Usage(usage) if usage.caller.is_test => {}
            Event::Usage(usage) => self.post(now, usage),
            Event::Correct(license, time, meter, units) => {
                self.correct(now, license, time, meter, units);
            }
            Event::Close(license, time) => self.draft(license, time).closed_early = Some(now),
        }
    }

    /// The window at a time. It is that of a license, or of the customer for `None`.
    pub(super) fn window(&self, window: Window, owner: Option<usize>, time: Time) -> Span {
        let created = owner.map_or(0, |license| self.created(license));
        self.windows.window(window, created, time).0
    }

    pub(super) fn period(&self, time: Time) -> Span {
        self.windows.period(time)
    }

    pub(super) fn period_name(&self, time: Time) -> String {
        self.windows.name(time)
    }

    pub(super) fn created(&self, license: usize) -> Time {
        let first = self
            .terms
            .iter()
            .find(|it| it.licenses.contains_key(&license));
        first.map_or(Time::MAX, |it| it.since)
    }
}
