//! The model's output: statements with their segments and adjustments, as in `docs/guides/billing.md`.

use super::{Meter, Model, Time};
use std::collections::BTreeMap;

/// Statements by their license and the name of their period.
pub(crate) type Statements = BTreeMap<(usize, String), Statement>;
pub(crate) type Meters = BTreeMap<String, Parts>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Parts {
    pub included: u64,
    pub credits: u64,
    pub grace: u64,
    pub overage: u64,
}

impl Parts {
    pub(crate) fn add_to(self, meters: &mut Meters, meter: &str) {
        let sum = meters.entry(meter.to_owned()).or_default();
        sum.included += self.included;
        sum.credits += self.credits;
        sum.grace += self.grace;
        sum.overage += self.overage;
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Statement {
    pub bounds: (Time, Time),
    pub plan: usize,
    pub meters: Meters,
    pub segments: Vec<Segment>,
    /// Late usage by the period in which it happened.
    pub late: BTreeMap<String, Meters>,
    /// The period, the meter and the units of each correction.
    pub corrections: Vec<(String, String, i64)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Segment {
    pub from: Time,
    pub to: Time,
    /// The plan, its version and the status.
    pub terms: (usize, usize, String),
    pub seats: u32,
    pub meters: Meters,
}

/// What has been put on the statement of one period.
#[derive(Clone, Default)]
pub(super) struct Draft {
    adjustments: Statement,
    /// Usage, each with a time at which its terms were in force.
    usage: Vec<(Time, Meter, Parts)>,
    pub(super) closed_early: Option<Time>,
}

impl Model {
    pub(super) fn draft(&mut self, license: usize, time: Time) -> &mut Draft {
        self.drafts
            .entry((license, self.period(time).0))
            .or_default()
    }

    /// True if a license's period at `time` is closed by now.
    pub(crate) fn is_closed(&self, now: Time, license: usize, time: Time) -> bool {
        let (start, end) = self.period(time);
        let draft = self.drafts.get(&(license, start));
        now >= end + self.grace || draft.is_some_and(|it| it.closed_early.is_some())
    }

    /// The statement that takes the adjustments of the period at `time`.
    fn open_statement(&mut self, now: Time, license: usize, mut time: Time) -> &mut Statement {
        while self.is_closed(now, license, time) {
            time = self.period(time).1.max(now);
        }
        &mut self.draft(license, time).adjustments
    }

    pub(super) fn bill(
        &mut self,
        now: Time,
        license: usize,
        time: Time,
        meter: Meter,
        parts: Parts,
    ) {
        if self.is_closed(now, license, time) {
            let period = self.period_name(time);
            let late = &mut self.open_statement(now, license, time).late;
            parts.add_to(late.entry(period).or_default(), meter);
        } else {
            self.draft(license, time).usage.push((time, meter, parts));
        }
    }

    pub(super) fn correct(
        &mut self,
        now: Time,
        license: usize,
        time: Time,
        meter: Meter,
        units: i64,
    ) {
        let correction = (self.period_name(time), meter.to_owned(), units);
        self.open_statement(now, license, time)
            .corrections
            .push(correction);
    }

    /// The statements of all periods that have begun by `now`. One without usage or adjustments is
    /// listed if its license could be used in the period.
    pub(crate) fn statements(&mut self, now: Time) -> Statements {
        self.pass_time(now);
        let mut statements = Statements::new();
        for &license in self.terms_at(now).licenses.keys() {
            let mut from = self.created(license);
            while from <= now {
                let (start, end) = self.period(from);
                let terms = &self.terms[self.revision_at(from)..=self.revision_at(end - 1)];
                let draft = self.drafts.get(&(license, start)).cloned();
                if draft.is_some() || terms.iter().any(|it| it.is_in_use(license)) {
                    let statement = self.statement(license, from, draft.unwrap_or_default());
                    statements.insert((license, self.period_name(from)), statement);
                }
                from = end;
            }
        }
        statements
    }

    fn statement(&self, license: usize, from: Time, draft: Draft) -> Statement {
        let bounds = self.period(from);
        // A closed statement never changes.
        let last = draft.closed_early.unwrap_or(Time::MAX).min(bounds.1 - 1);
        let mut segments: Vec<Segment> = Vec::new();
        let all = &self.terms[self.revision_at(from)..=self.revision_at(last)];
        let changes = all.iter().skip(1).map(|it| it.since).chain([bounds.1]);
        for (terms, changed) in all.iter().zip(changes) {
            let (from, it) = (terms.since.max(from), terms.licenses[&license]);
            let to = changed.min(it.end());
            let terms = (it.plan, terms.version(license), it.status.to_owned());
            match segments.last_mut() {
                _ if to <= from => {}
                Some(last) if last.to == from && last.terms == terms => last.to = to,
                _ => segments.push(Segment {
                    from,
                    to,
                    terms,
                    ..Segment::default()
                }),
            }
        }
        for segment in &mut segments {
            for &(time, _, taken) in self.seats.iter().filter(|it| it.1 == license) {
                if time <= segment.from {
                    segment.seats = taken;
                } else if time < segment.to && time <= last {
                    segment.seats = segment.seats.max(taken);
                }
            }
        }
        let mut meters = Meters::new();
        for (time, meter, parts) in &draft.usage {
            let after = segments.partition_point(|it| it.from <= *time);
            parts.add_to(&mut segments[after.saturating_sub(1)].meters, meter);
            parts.add_to(&mut meters, meter);
        }
        let plan = segments
            .last()
            .map_or(self.terms_at(last).licenses[&license].plan, |it| it.terms.0);
        Statement {
            bounds,
            plan,
            meters,
            segments,
            ..draft.adjustments
        }
    }
}
