//! The six rules of "What a customer can rely on" in `docs/guides/billing.md`, as properties of a history.
//!
//! They use only what a customer can see: the plans and licenses as they were stated, the statements, the
//! list of credits, and refusals. They take nothing from the model's division of usage.

use super::model::{Event, OnSwitch, Parts, Quota, Segment, Statement, Statements, Time, Window};
use std::collections::BTreeMap;

/// Something that a customer saw, other than a statement.
#[derive(Clone, Debug)]
pub(crate) enum Observation {
    /// A quota refused a request while the cluster was healthy.
    Refusal {
        quota: Quota,
        cost: u64,
        free_credits: u64,
        /// The units that the period has charged for so far, if that alone can have used up a cap.
        billed: Option<u64>,
    },
    /// A license with an override moved to another plan. `sizes` are those of the old plan, the override
    /// and the new plan.
    Switch { sizes: [u64; 3], is_kept: bool },
}

type History = [(Time, Event)];

/// The first rule that is broken, and how. A catalog of `tollgate init` must keep the first rule with
/// whatever windows it has.
pub(super) fn broken(
    history: &History,
    observations: &[(Time, Observation)],
    statements: &Statements,
    is_template: bool,
) -> Option<(&'static str, String)> {
    let seen = observations
        .iter()
        .find_map(|(time, it)| Some((contradicted_rule(it)?, format!("{time} {it:?}"))));
    let bills = Bills::new(history, statements, is_template);
    seen.or_else(|| {
        statements.iter().find_map(|((license, name), statement)| {
            let rule = bills.contradicted_rule(*license, name, statement)?;
            Some((rule, format!("license {license} {name} {statement:?}")))
        })
    })
}

fn contradicted_rule(observation: &Observation) -> Option<&'static str> {
    match *observation {
        Observation::Refusal {
            cost, free_credits, ..
        } if cost <= free_credits => Some("rule 2"),
        Observation::Refusal {
            quota,
            cost,
            billed: Some(billed),
            ..
        } if quota.overage == "bill" && quota.cap.is_none_or(|cap| billed + cost <= cap) => {
            Some("rule 4")
        }
        Observation::Switch { sizes, is_kept } if is_kept == sizes.is_sorted() => Some("rule 6"),
        _ => None,
    }
}

fn units(parts: &Parts) -> u64 {
    parts.included + parts.credits + parts.grace + parts.overage
}

/// The statements of one customer, and what was agreed with that customer.
struct Bills<'a> {
    history: &'a History,
    statements: &'a Statements,
    /// The quotas of each version of each plan.
    plans: BTreeMap<usize, Vec<&'a [Quota]>>,
    is_template: bool,
}

impl<'a> Bills<'a> {
    fn new(history: &'a History, statements: &'a Statements, is_template: bool) -> Self {
        let mut plans = BTreeMap::<_, Vec<&[Quota]>>::new();
        for (_, event) in history {
            if let Event::Plan(plan, quotas) = event {
                plans.entry(*plan).or_default().push(quotas);
            }
        }
        Self {
            history,
            statements,
            plans,
            is_template,
        }
    }

    fn contradicted_rule(
        &self,
        license: usize,
        name: &str,
        statement: &Statement,
    ) -> Option<&'static str> {
        let mut meters = statement
            .meters
            .keys()
            .filter(|_| self.has_plain_quotas(statement));
        if self.outlasts_license(license, statement) {
            return Some("rule 3");
        }
        meters.find_map(|meter| {
            if self.bills_within_allowance(name, statement, meter) {
                return Some("rule 1");
            }
            self.charges_for_later_usage(name, statement, meter)
                .then_some("rule 5")
        })
    }

    /// False if the period's quotas cannot be read from its segments, because one was prorated or
    /// because it was closed early.
    fn has_plain_quotas(&self, statement: &Statement) -> bool {
        let (start, end) = statement.bounds;
        !self.history.iter().any(|(time, event)| match event {
            Event::License(_, _, OnSwitch::Prorate) => (start..end).contains(time),
            Event::Schedule(_, Some(it)) => it.on_switch == OnSwitch::Prorate && *time < end,
            Event::Close(_, time) => (start..end).contains(time),
            _ => false,
        })
    }

    /// Every quota that a plan ever had on a meter.
    fn quotas(&self, meter: &str) -> impl Iterator<Item = &Quota> {
        let all = self.plans.values().flatten().copied().flatten();
        all.filter(move |it| it.meter == meter)
    }

    /// The sizes of a segment's quotas on a meter.
    fn sizes(&self, segment: &Segment, meter: &str) -> impl Iterator<Item = u64> {
        let quotas = self.plans[&segment.terms.0][segment.terms.1 - 1];
        quotas
            .iter()
            .filter(move |it| it.meter == meter)
            .map(|it| it.size)
    }

    /// The sizes of all overrides that were stated before a time.
    fn overrides(&self, end: Time) -> impl Iterator<Item = u64> {
        self.history
            .iter()
            .filter_map(move |(time, event)| match event {
                Event::License(_, license, _) if *time < end => Some(license.overridden?.size),
                _ => None,
            })
    }

    /// The statements of all licenses for the period of this name.
    fn of_period(&self, name: &str) -> impl Iterator<Item = &Statement> {
        let all = self.statements.iter();
        all.filter(move |((_, period), _)| period == name)
            .map(|it| it.1)
    }

    fn late_units(&self, name: &str, meter: &str) -> u64 {
        let late = self
            .statements
            .values()
            .filter_map(|it| it.late.get(name)?.get(meter));
        late.map(units).sum()
    }

    /// The units that the customer was admitted in a span of time. An earlier statement has those that an
    /// edge admitted after the license's end.
    fn requested(&self, (start, end): (Time, Time), meter: &str) -> u64 {
        let costs = self.history.iter().filter_map(|(_, event)| match event {
            Event::Usage(it) if !it.caller.is_test && (start..end).contains(&it.admitted) => {
                Some(&it.costs)
            }
            _ => None,
        });
        costs
            .flatten()
            .filter(|it| it.0 == meter)
            .map(|it| it.1)
            .sum()
    }

    /// Rule 1: under `billing_period` quotas, overage needs more units than a quota of that period.
    fn bills_within_allowance(&self, name: &str, statement: &Statement, meter: &str) -> bool {
        let mut billing = self.quotas(meter).filter(|it| it.overage == "bill");
        let applies = self.is_template || billing.all(|it| it.window == Window::Period);
        let own = self.of_period(name).filter_map(|it| it.meters.get(meter));
        let billed = own.map(units).sum::<u64>() + self.late_units(name, meter);
        let used = billed.max(self.requested(statement.bounds, meter));
        let segments = self.of_period(name).flat_map(|it| &it.segments);
        let mut sizes = segments
            .flat_map(|it| self.sizes(it, meter))
            .chain(self.overrides(statement.bounds.1));
        applies && statement.meters[meter].overage > 0 && sizes.all(|size| used <= size)
    }

    /// Rule 5: a segment is charged only if the usage up to its end, or under its own plan, passed its
    /// quota. Usage under a later plan is no reason, in whatever order it arrived.
    fn charges_for_later_usage(&self, name: &str, statement: &Statement, meter: &str) -> bool {
        let applies = self.quotas(meter).all(|it| it.window == Window::Period)
            && self.statements.keys().all(|(license, _)| *license == 0)
            && self.overrides(statement.bounds.1).next().is_none();
        let is_wrong = |segment: &Segment| {
            let version = |it: &Segment| (it.terms.0, it.terms.1);
            let counting = (statement.segments.iter())
                .filter(|it| it.from <= segment.from || version(it) == version(segment));
            let used: u64 = counting
                .filter_map(|it| it.meters.get(meter))
                .map(units)
                .sum();
            let used = used + self.late_units(name, meter);
            segment
                .meters
                .get(meter)
                .is_some_and(|it| it.overage + it.credits > 0)
                && self.sizes(segment, meter).all(|size| used <= size)
        };
        applies && statement.segments.iter().any(is_wrong)
    }

    /// Rule 3: no segment covers a time after its license has ended, and a period without a segment has a
    /// statement only for adjustments, or because somebody closed it.
    fn outlasts_license(&self, license: usize, statement: &Statement) -> bool {
        let stated: Vec<_> = (self.history.iter())
            .filter_map(|(time, event)| match event {
                Event::License(number, it, _) if *number == license => Some((*time, it.end())),
                _ => None,
            })
            .collect();
        let replaced = stated.iter().skip(1).map(|it| it.0).chain([Time::MAX]);
        let mut ended = stated
            .iter()
            .zip(replaced)
            .map(|((since, end), until)| (*since.max(end), until));
        let period = statement.bounds.0..statement.bounds.1;
        let closed_at = self.history.iter().find_map(|(at, event)| match event {
            Event::Close(number, time) if *number == license && period.contains(time) => Some(*at),
            _ => None,
        });
        let is_covered = |(from, to): (Time, Time)| {
            // A closed statement cannot know of later changes.
            closed_at.is_none()
                && statement
                    .segments
                    .iter()
                    .any(|it| it.from.max(from) < it.to.min(to))
        };
        let has_reason =
            closed_at.is_some() || !statement.late.is_empty() || !statement.corrections.is_empty();
        ended.any(is_covered) || (statement.segments.is_empty() && !has_reason)
    }
}
