//! The observer's own implementation of how a plan switch affects the windows that are open.
//!
//! A window has one part until a switch resets it. After that each part has its own count, and a
//! plan always counts in the part in which it was first used. [`super::naive`] asks this module how
//! many units an account allows.

use super::calendar::{Counter, Span};
use super::naive::EARLY_MS;
use std::collections::BTreeMap;
use tollgate_core::model::account::Name;
use tollgate_core::model::catalog::OnSwitch;

/// A license that goes to another plan.
#[derive(Clone, Debug)]
pub(super) struct Switched {
    pub(super) customer: usize,
    pub(super) to: Name,
    pub(super) how: OnSwitch,
}

/// A part of a window, with a count of its own.
#[derive(Clone, Copy, Debug)]
struct Part {
    begins: u64,
    /// Up to then the numbers of before count, from then on the one in force.
    until: u64,
    /// What those before bring: units × milliseconds.
    earned: u128,
}

impl Part {
    fn new(begins: u64) -> Self {
        Self {
            begins,
            until: begins,
            earned: 0,
        }
    }
}

/// A window that a switch changed.
#[derive(Clone, Debug)]
struct Divided {
    /// The whole of it.
    span: Span,
    parts: Vec<Part>,
    /// The one that counts now.
    now: usize,
    /// In which one each plan counts.
    homes: BTreeMap<Name, usize>,
}

/// What switches have brought about.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Met {
    /// Units were out.
    pub(super) with_units: bool,
    /// A window was prorated with units out.
    pub(super) prorated: bool,
    /// One began anew with units out.
    pub(super) anew: bool,
    /// A plan counted on where it had been left.
    pub(super) back: bool,
}

/// Each customer's plans, and the parts into which plan switches have split its windows.
#[derive(Clone, Debug, Default)]
pub(super) struct Parts {
    /// The plan of each customer.
    plans: BTreeMap<usize, Name>,
    /// Those before, and whenever they were left.
    left: BTreeMap<(usize, Name), Vec<u64>>,
    /// The last window of each limit that a switch changed.
    divided: BTreeMap<(usize, usize), Divided>,
    /// The highest number that each plan had for a limit.
    highest: BTreeMap<(usize, usize), BTreeMap<Name, u64>>,
    pub(super) met: Met,
}

impl Parts {
    /// A customer's first plan.
    pub(super) fn begin(&mut self, customer: usize, plan: Name) {
        self.plans.entry(customer).or_insert(plan);
    }

    /// What a switch makes of a window. `units` was the number in force. Proration leaves out the time before
    /// `created`.
    pub(super) fn change(
        &mut self,
        &Counter { limit, span }: &Counter,
        switched: &Switched,
        (units, has_out): (u64, bool),
        (created, time): (u64, u64),
    ) {
        let Switched { customer, to, how } = switched;
        self.met.with_units |= has_out;
        let known = self.divided.get(&limit).filter(|known| known.span == span);
        // In a window's first moment nothing of it has passed.
        let is_whole = *how == OnSwitch::Keep || (*how == OnSwitch::Prorate && time == span.0);
        if known.is_none() && is_whole {
            return;
        }
        let mut divided = known.cloned().unwrap_or_else(|| {
            // Until now everything counted in one.
            let left = self.left.iter();
            let were = left.filter(|((of, _), at)| of == customer && at.last() > Some(&span.0));
            let plans = were
                .map(|((_, plan), _)| plan)
                .chain(self.plans.get(customer).filter(|_| time > span.0));
            Divided {
                span,
                parts: vec![Part::new(span.0)],
                now: 0,
                homes: plans.map(|plan| (plan.clone(), 0)).collect(),
            }
        });
        let before = divided.now;
        if let Some(home) = divided.homes.get(to) {
            divided.now = *home;
            self.met.back |= *home != before;
        } else if *how == OnSwitch::Reset {
            // Two that begin in the same millisecond are one account.
            if divided.parts.last().is_none_or(|part| part.begins < time) {
                divided.parts.push(Part::new(time));
            }
            divided.now = divided.parts.len() - 1;
            self.met.anew |= has_out;
        }
        divided.homes.insert(to.clone(), divided.now);
        let part = &mut divided.parts[divided.now];
        if *how == OnSwitch::Prorate && divided.now == before {
            let from = created.max(part.begins);
            let passed = u128::from(time - from) * u128::from(span.1 - part.begins)
                / u128::from(span.1 - from);
            let until = part
                .until
                .max(part.begins + u64::try_from(passed).expect("it lies in the window"));
            part.earned += u128::from(units) * u128::from(until - part.until);
            part.until = until;
            self.met.prorated |= has_out;
        }
        self.divided.insert(limit, divided);
    }

    /// The license is on the new plan.
    pub(super) fn end(&mut self, switched: &Switched, time: u64) {
        let Switched { customer, to, .. } = switched;
        if let Some(before) = self.plans.insert(*customer, to.clone()) {
            self.left.entry((*customer, before)).or_default().push(time);
        }
    }

    /// Notes the number of a limit under its customer's plan.
    pub(super) fn note(&mut self, limit: (usize, usize), units: u64) {
        if let Some(plan) = self.plans.get(&limit.0) {
            let highest = self.highest.entry(limit).or_default();
            let highest = highest.entry(plan.clone()).or_default();
            *highest = units.max(*highest);
        }
    }

    /// What an account allows while `units` is the number in force; `None` where another part of its window counts.
    pub(super) fn allows(&self, counter: &Counter, units: u64) -> Option<u64> {
        let Some(divided) = self.divided.get(&counter.limit) else {
            return Some(units);
        };
        let (begins, ends) = counter.span;
        if begins >= divided.span.1 {
            return Some(units);
        }
        let part = &divided.parts[divided.now];
        let rest = u128::from(units) * u128::from(ends - part.until.min(ends));
        let allowed = (part.earned + rest) / u128::from(ends - begins);
        (begins == part.begins).then(|| u64::try_from(allowed).unwrap_or(u64::MAX))
    }

    /// The least number under which an account allows so many units.
    pub(super) fn number_for(&self, counter: &Counter, units: u64) -> u64 {
        let divided = self.divided.get(&counter.limit);
        let part = divided.map(|divided| &divided.parts[divided.now]);
        let (begins, ends) = counter.span;
        let Some(part) = part.filter(|part| part.begins == begins && part.until > begins) else {
            return units;
        };
        let wanted = u128::from(units) * u128::from(ends - begins);
        let number = wanted
            .saturating_sub(part.earned)
            .div_ceil(u128::from(ends - part.until));
        u64::try_from(number).unwrap_or(u64::MAX)
    }

    /// When the part began that counts now of a window.
    pub(super) fn begins(&self, whole: &Counter) -> u64 {
        let divided = self.divided.get(&whole.limit);
        let divided = divided.filter(|divided| divided.span == whole.span);
        divided.map_or(whole.span.0, |divided| divided.parts[divided.now].begins)
    }

    /// What all parts of a window may come to, where it has several: each plan is had once. Units are leased before a window
    /// begins: under a plan that was left by then they are the first part's, and it may be had again where it came back into
    /// a later one.
    pub(super) fn all_plans(&self, counter: &Counter) -> Option<u64> {
        let divided = self.divided.get(&counter.limit)?;
        if divided.span.1 != counter.span.1 {
            return None;
        }
        let highest = self.highest.get(&counter.limit)?;
        let begins = divided.span.0;
        let is_early = |at: &u64| (begins.saturating_sub(EARLY_MS)..=begins).contains(at);
        let came_back = |plan| divided.homes.get(plan).is_some_and(|home| *home > 0);
        let early = self.left.iter().filter(|((customer, plan), left)| {
            *customer == counter.limit.0 && came_back(plan) && left.iter().any(is_early)
        });
        let early = early.filter_map(|((_, plan), _)| highest.get(plan));
        let all: u64 = highest.values().sum();
        Some(all + early.max().copied().unwrap_or(0))
    }
}
