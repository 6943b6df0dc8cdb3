//! Handles quota windows that are open when a license switches to another plan or version.
//!
//! A switch records [`SwitchedWindow`]s on the license and the customer, and [`Catalog::limit`]
//! computes the limit from them. It does not touch any account, wait for an edge or need to know
//! how many units are leased. [`OnSwitch`] selects the behavior. A *prorated* window keeps its
//! account and gets a new limit. A *reset* window continues in a new account, so that earlier usage
//! still reaches the old account however late it is reported.
//!
//! [`crate::ledger::admin`] decides whether a license may switch.

use super::Catalog;
use super::calendars::CalendarOwner;
use crate::base::ids::Units;
use crate::base::time::LedgerTime;
use crate::model::account::{NAME_BYTES_MAX, Name, Per, WindowId};
use crate::model::calendar::{Calendar, GRACE_MS, Span};
use crate::model::catalog::{
    Allowance, CountedPlan, LIMITS_PER_PLAN_MAX, License, Limit, OnSwitch, Plan, SwitchedWindow,
};
use crate::model::window::Window;
use crate::planted::planted;
use crate::protocol::rules::Rule;
use std::collections::BTreeMap;

/// Windows that one record carries; the ones that switched longest ago give way. Those of the
/// newest plan always fit, because a license cannot prorate or reset more quotas than this.
pub const SWITCHED_MAX: usize = 32;

/// Plans remembered of one window; further ones count where the last of them does.
pub const COUNTED_MAX: usize = 12;

const _: () = assert!(LIMITS_PER_PLAN_MAX * 2 <= SWITCHED_MAX);
// A record on disk has at most 64 KiB, all told: a plan takes its name and four numbers, a window
// its own name besides.
const _: () =
    assert!(SWITCHED_MAX * (2 * NAME_BYTES_MAX + COUNTED_MAX * (NAME_BYTES_MAX + 40)) <= 48 * 1024);

impl SwitchedWindow {
    /// A window for which nothing but the present plan counts.
    fn new(limit: &Limit, span: Span) -> Self {
        Self {
            name: limit.name.clone(),
            per: limit.per,
            window: limit.allowance.window(),
            start: span.start,
            end: span.end,
            until: span.start,
            units: 0,
            rest: 0,
            counted: Vec::new(),
        }
    }

    /// A plan that counts in it as it is now.
    fn counting(&self, plan: &Name) -> CountedPlan {
        CountedPlan {
            plan: plan.clone(),
            start: self.start,
            until: self.until,
            units: self.units,
            rest: self.rest,
        }
    }

    fn counts(&self, name: &str, per: Per, window: Window) -> bool {
        self.name.as_str() == name && self.per == per && self.window == window
    }

    /// Whether it is a window of its owner still: in another calendar its accounts would end when
    /// no window does. One that a change of calendars ended is over, also if a further change
    /// brings its calendar back.
    pub(super) fn is_in(&self, calendar: &Calendar) -> bool {
        let was_ended = |anew| self.start < anew && anew < self.end;
        let whole = calendar.whole_span(self.window, self.start);
        !calendar.anew.is_some_and(was_ended) && whole.is_some_and(|whole| whole.end == self.end)
    }

    /// Whether an account of it begins then, that of the present plan or of one before.
    pub(super) fn has_part(&self, start: LedgerTime) -> bool {
        let mut counted = self.counted.iter();
        self.start == start || counted.any(|known| known.start == start)
    }

    /// What it allows if `units` a window count from `until` up to a moment, in parts of a unit,
    /// and how many make one.
    fn parts(&self, units: Units, to: LedgerTime) -> (u128, u128) {
        let length = u128::from(self.end.since_ms(self.start)).max(1);
        let before = u128::from(self.units)
            .saturating_mul(length)
            .saturating_add(self.rest.into());
        let since = u128::from(units).saturating_mul(to.since_ms(self.until).into());
        (before.saturating_add(since), length)
    }

    /// What it allows while the present plan has `units` a window: exact, less the part of a unit.
    fn allows(&self, units: Units) -> Units {
        let (parts, length) = self.parts(units, self.end);
        let whole = parts.checked_div(length).unwrap_or(0);
        Units::try_from(whole).unwrap_or(Units::MAX)
    }

    /// From this moment on another number counts.
    fn prorate(&mut self, units: Units, time: LedgerTime) {
        let (parts, length) = self.parts(units, time);
        let part = |parts: Option<u128>| u64::try_from(parts.unwrap_or(0)).unwrap_or(u64::MAX);
        self.units = part(parts.checked_div(length));
        self.rest = part(parts.checked_rem(length));
        self.until = time;
    }
}

/// The window of a limit among those that a record carries.
pub(super) fn find<'a>(
    switched: &'a [SwitchedWindow],
    name: &str,
    per: Per,
    window: Window,
) -> Option<&'a SwitchedWindow> {
    let mut known = switched.iter();
    known.find(|known| known.counts(name, per, window))
}

/// What an account allows whose limit has `units` a window; `None` where its window is over since a
/// reset.
pub(super) fn in_force(
    switched: Option<&SwitchedWindow>,
    window: WindowId,
    units: Units,
) -> Option<Units> {
    let is_balance = window.window() == Window::Open;
    let Some(switched) = switched else {
        return (!is_balance || window == WindowId::OPEN).then_some(units);
    };
    let start = window.start();
    if start == switched.start {
        return Some(switched.allows(units));
    }
    // The windows that follow are whole. Nothing follows a balance.
    (start >= switched.end).then_some(units)
}

/// Whose windows a switch changes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Owner {
    Customer,
    License,
}

impl Owner {
    fn of(per: Per) -> Self {
        match per {
            Per::Customer => Self::Customer,
            Per::License | Per::Key | Per::User | Per::Ip | Per::Attribute => Self::License,
        }
    }
}

/// A switch under way: nothing of it is written yet.
struct Switch<'a> {
    catalog: &'a Catalog,
    old: &'a License,
    new: &'a License,
    /// See [`Catalog::switched`].
    renewed: &'a BTreeMap<Name, u32>,
    time: LedgerTime,
    /// True if the license begins a new billing period, and with it new windows.
    restarts: bool,
}

impl Catalog {
    /// The windows that a license and its customer carry once it went from `old` to `new`, in this
    /// order.
    ///
    /// A customer's limit is one counter for all its licenses: what is prorated is the number in
    /// force for it, and where several have or had the limit, none resets it.
    ///
    /// * `renewed`: plans that have a new version since this moment, each with the newest before, 0
    ///   for none. Up to now that was in force.
    /// * `restarts`: the license begins a new billing period, whatever its `on_switch` says.
    pub(crate) fn switched(
        &self,
        old: &License,
        new: &License,
        renewed: &BTreeMap<Name, u32>,
        time: LedgerTime,
        restarts: bool,
    ) -> (Vec<SwitchedWindow>, Vec<SwitchedWindow>) {
        let switch = Switch {
            catalog: self,
            old,
            new,
            renewed,
            time,
            restarts,
        };
        let customer = self.customers.get(&old.customer);
        let of_customer = customer.map_or(&[][..], |customer| &customer.switched);
        let calendar = |owner, window| self.calendar_at(owner, window, time).0;
        let theirs = |window| customer.map(|it| calendar(CalendarOwner::Customer(it), window));
        (
            switch.windows(Owner::License, &old.switched, |window| {
                calendar(CalendarOwner::License(new), window)
            }),
            switch.windows(Owner::Customer, of_customer, |window| {
                theirs(window).unwrap_or_default()
            }),
        )
    }
}

impl Switch<'_> {
    /// The windows that an owner carries after the switch, those it changed first. `calendar`: what
    /// its windows of a kind follow.
    fn windows(
        &self,
        owner: Owner,
        before: &[SwitchedWindow],
        calendar: impl Fn(Window) -> Calendar,
    ) -> Vec<SwitchedWindow> {
        let new = self.catalog.plan_of(&self.new.plan, self.new.version);
        let old = self.plan_before(&self.old.plan, self.old.version);
        let plans = new.into_iter().chain(old);
        let mut after: Vec<SwitchedWindow> = Vec::new();
        for limit in plans.flat_map(|plan| &plan.limits) {
            let (per, window) = (limit.per, limit.allowance.window());
            let name = limit.name.as_str();
            let is_rate = limit.allowance.quota().is_none();
            if is_rate || Owner::of(per) != owner || find(&after, name, per, window).is_some() {
                continue;
            }
            let calendar = calendar(window);
            // Whole as far as switches go; another calendar may have begun it anew. No ledger
            // reaches the year 9999.
            let Some(whole) = calendar.span(window, self.time) else {
                continue;
            };
            let known = find(before, name, per, window).filter(|known| known.is_in(&calendar));
            let open = known.filter(|known| self.time < known.end);
            let start = open.map_or(whole.start, |known| known.start);
            let span = Span { start, ..whole };
            let mut switched = match known {
                Some(known) if known.start == span.start => known.clone(),
                _ => SwitchedWindow::new(limit, span),
            };
            if self.restarts {
                // Periods and years begin anew through the calendar, and a balance has no period.
                let is_exempt =
                    matches!(window, Window::BillingPeriod | Window::Year | Window::Open);
                if !is_exempt && !self.is_shared(limit) {
                    let start = self.time;
                    switched = SwitchedWindow::new(limit, Span { start, ..whole });
                }
            }
            let is_switch =
                (&self.old.plan, self.old.version) != (&self.new.plan, self.new.version);
            if is_switch && (!self.restarts || window == Window::Open) {
                switched = self.switch(limit, switched, whole);
            }
            let is_plain = switched == SwitchedWindow::new(limit, span);
            if !is_plain && known != Some(&switched) {
                after.push(switched);
            }
        }
        if after.is_empty() {
            return before.to_vec();
        }
        // A window is carried until its count is final, a balance for good.
        let others = before.iter().filter(|known| {
            let is_there = find(&after, known.name.as_str(), known.per, known.window).is_some();
            !is_there && self.time < known.end.plus_ms(GRACE_MS)
        });
        let others: Vec<_> = others.cloned().collect();
        after.extend(others);
        after.truncate(SWITCHED_MAX);
        after
    }

    /// A window after the license has switched as its `on_switch` says.
    fn switch(&self, limit: &Limit, mut window: SwitchedWindow, whole: Span) -> SwitchedWindow {
        let (on_switch, start) = (self.new.on_switch, window.start);
        let may_enter = on_switch == OnSwitch::Reset || !window.counted.is_empty();
        if may_enter && !self.is_shared(limit) {
            window = self.enter(limit, window, whole);
        }
        if on_switch == OnSwitch::Prorate && window.window != Window::Open && window.start == start
        {
            window.prorate(self.units_before(limit), self.weighted_time(&window));
        }
        window
    }

    /// The time of the switch, as far into the window as it is into the part of the window in which the
    /// limit's owner has had a license. The time before that then counts for no plan.
    fn weighted_time(&self, window: &SwitchedWindow) -> LedgerTime {
        let (catalog, old) = (self.catalog, self.old);
        let created = match window.per {
            Per::Customer => (catalog.licenses_of(&old.customer))
                .map(|it| catalog.created_at(&it.id))
                .min(),
            _ => Some(catalog.created_at(&old.id)),
        };
        let applies = Rule::ProrationFromCreation.applies_at(catalog.cluster_version);
        let Some(created) = created.filter(|at| applies && window.start < *at) else {
            return self.time;
        };
        let passed = u128::from(self.time.since_ms(created))
            .saturating_mul(window.end.since_ms(window.start).into())
            .checked_div(window.end.since_ms(created).into());
        let passed = passed.and_then(|ms| u64::try_from(ms).ok()).unwrap_or(0);
        window.start.plus_ms(passed).max(window.until)
    }

    /// The window as the new plan counts in it: where the license was on that plan before, there it
    /// left off; else from now on after a reset, and where the old plan counts after any other
    /// switch. So each plan counts in one account of a window and is had once in it, however often
    /// a license goes to and fro.
    fn enter(&self, limit: &Limit, mut window: SwitchedWindow, whole: Span) -> SwitchedWindow {
        let mut counted = std::mem::take(&mut window.counted);
        // Who comes back finds the account as it is left now.
        for known in counted
            .iter_mut()
            .filter(|known| known.start == window.start)
        {
            *known = window.counting(&known.plan);
        }
        // Plans that came and went since the last reset counted where the old one does. One that
        // was left with the window's first moment did not: the file that began the window, by
        // another calendar, may have switched the license, too.
        let former = self.old.former_plans.iter();
        let former = former.map(|plan| (&plan.plan.0, plan.left_at));
        let left = former.chain([(&self.old.plan, self.time)]);
        for (plan, _) in left.filter(|(_, left_at)| *left_at > whole.start) {
            if place_of(plan, &counted).is_none() {
                counted.push(window.counting(plan));
            }
        }
        planted!(returning_plan_counts_anew, {
            if self.new.on_switch == OnSwitch::Reset {
                let start = self.time;
                let window = SwitchedWindow::new(limit, Span { start, ..whole });
                counted.push(window.counting(&self.new.plan));
                return SwitchedWindow { counted, ..window };
            }
        });
        if let Some(known) = place_of(&self.new.plan, &counted) {
            window.start = known.start;
            window.until = known.until;
            window.units = known.units;
            window.rest = known.rest;
        } else {
            if self.new.on_switch == OnSwitch::Reset {
                let start = self.time;
                window = SwitchedWindow::new(limit, Span { start, ..whole });
            }
            counted.push(window.counting(&self.new.plan));
        }
        SwitchedWindow { counted, ..window }
    }

    /// Whether other licenses count in the same account, or did: one must not give all of them
    /// another, nor have anew what they used.
    fn is_shared(&self, limit: &Limit) -> bool {
        let counter = (limit.name.as_str(), limit.per, limit.allowance.window());
        limit.per == Per::Customer && self.catalog.index.others_had(self.old, counter)
    }

    /// A plan as it was up to now.
    fn plan_before(&self, id: &Name, version: Option<u32>) -> Option<&Plan> {
        let version = version.or_else(|| self.renewed.get(id).copied());
        self.catalog.plan_of(id, version)
    }

    /// The number that was in force for a limit; 0 where there was none.
    fn units_before(&self, limit: &Limit) -> Units {
        let same = |plan: &Name, version| {
            let mut limits = self.plan_before(plan, version)?.limits.iter();
            limits.find(|known| counts_with(known, limit))
        };
        let units = |allowance: Allowance| allowance.quota().map(|quota| quota.units);
        let in_force = if limit.per == Per::Customer {
            let standings = self.catalog.index.active_plans(self.old.customer.as_str());
            standings
                .filter_map(|it| units(it.allowance(same(&it.plan, it.version)?)))
                .max()
        } else {
            let record = self.catalog.license_record(self.old.id.as_str());
            same(&self.old.plan, self.old.version).and_then(|same| units(record.allowance(same)))
        };
        in_force.unwrap_or(0)
    }
}

/// Whether two limits are one, in different plans.
fn counts_with(one: &Limit, other: &Limit) -> bool {
    let counter = |limit: &Limit| (limit.per, limit.allowance.window());
    one.name == other.name && counter(one) == counter(other)
}

/// Where a plan counts in a window; `None` where it did not yet. Those beyond [`COUNTED_MAX`] count
/// with the last.
fn place_of<'a>(plan: &Name, counted: &'a [CountedPlan]) -> Option<&'a CountedPlan> {
    let known = counted.iter().find(|known| known.plan == *plan);
    known.or_else(|| counted.get(COUNTED_MAX.saturating_sub(1)))
}
