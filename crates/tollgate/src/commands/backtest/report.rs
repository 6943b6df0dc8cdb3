//! The results of a backtest. They are printed as JSON, or formatted as tables and charts.

use super::reading::OpenLog;
use crate::commands::log_input::Unreadable;
use crate::logs::interner::Subjects;
use serde::{Serialize, Serializer};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use tollgate_core::backtest::over_time::{OverTime, TimeStep};
use tollgate_core::backtest::verdict::{Harm, Hour};
use tollgate_core::backtest::{Backtest, CandidateVerdict, Second};
use tollgate_core::model::account::Name;

/// The complete results of a backtest.
#[derive(Debug, Serialize)]
pub(super) struct BacktestReport<'a> {
    /// The number of requests evaluated.
    pub(super) requests: u64,
    /// The results under the plan.
    #[serde(flatten)]
    pub(super) outcome: PlanTotals<'a>,
    /// The results under the second plan, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) against: Option<PlanTotals<'a>>,
    /// The time of the earliest request.
    pub(super) first: Option<Second>,
    /// The time of the latest request.
    pub(super) last: Option<Second>,
    /// The lines that were skipped.
    pub(super) left_out: LeftOut,
    /// How many of the bad lines could not be read.
    #[serde(skip)]
    pub(super) unreadable: Unreadable,
    /// The results for each subject, with the most refusals first.
    pub(super) by_subject: SubjectRows<'a>,
}

/// Counts of the lines that were skipped.
#[derive(Debug, Serialize)]
pub(super) struct LeftOut {
    /// Lines that are not valid requests.
    pub(super) bad_lines: u64,
    /// Requests that have no subject.
    pub(super) unnamed: u64,
    /// Requests that were too far out of order.
    pub(super) late: u64,
}

/// The totals under one plan.
#[derive(Debug, Serialize)]
pub(super) struct PlanTotals<'a> {
    /// Requests admitted.
    pub(super) admitted: u64,
    /// Requests refused.
    pub(super) refused: u64,
    /// The refusals by limit.
    pub(super) by_limit: LimitCounts<'a>,
    /// The units admitted on each meter.
    pub(super) usage: BTreeMap<&'a Name, u64>,
    /// The units admitted beyond each quota.
    pub(super) overage: BTreeMap<&'a Name, u64>,
    /// Subjects refused at least once.
    pub(super) subjects_refused: u64,
    /// The plan used for subjects that the file does not define.
    pub(super) plan: &'a Name,
    /// Limits that were not evaluated, because the log lacks what they need, such as the duration
    /// of requests.
    pub(super) not_judged: &'a [Name],
    /// Limits that refuse more than an edge would, because log times are whole seconds.
    pub(super) judged_strictly: &'a [Name],
    /// The admitted and refused requests over time.
    #[serde(serialize_with = "steps")]
    pub(super) over_time: &'a OverTime,
}

/// A number for each limit, in the order of the file.
#[derive(Clone, Copy, Debug)]
pub(super) struct LimitCounts<'a> {
    pub(super) limits: &'a [Name],
    pub(super) counts: &'a [u64],
}

/// The results for each subject, with the limit names of both plans.
#[derive(Debug)]
pub(super) struct SubjectRows<'a> {
    pub(super) rows: Vec<SubjectRow<'a>>,
    limits: &'a [Name],
    limits_against: Option<&'a [Name]>,
}

/// The results for one subject. It is kept small because there may be millions.
#[derive(Clone, Copy, Debug)]
pub(super) struct SubjectRow<'a> {
    pub(super) subject: &'a str,
    pub(super) requests: u64,
    /// The subject's refusals under the plan.
    pub(super) harm: Option<&'a Harm>,
    /// The subject's refusals under the second plan.
    against: Option<&'a Harm>,
}

impl SubjectRow<'_> {
    /// The number of refusals under the plan.
    pub(super) fn refused(&self) -> u64 {
        self.harm.map_or(0, Harm::refused)
    }

    /// The number of refusals under the second plan.
    pub(super) fn refused_against(&self) -> u64 {
        self.against.map_or(0, Harm::refused)
    }
}

impl<'a> BacktestReport<'a> {
    pub(super) fn new(sources: &[OpenLog], subjects: &'a Subjects, backtest: &'a Backtest) -> Self {
        let (verdict, against) = (backtest.verdict(), backtest.against());
        let asked = subjects.names().zip(backtest.requests());
        let mut rows: Vec<SubjectRow<'a>> = asked
            .filter(|(_, (_, requests))| *requests > 0)
            .map(|(subject, (number, requests))| SubjectRow {
                subject,
                requests,
                harm: verdict.harm(number),
                against: against.and_then(|against| against.harm(number)),
            })
            .collect();
        rows.sort_unstable_by_key(|row| {
            (Reverse(row.refused()), Reverse(row.requests), row.subject)
        });
        let refused = |count: fn(&SubjectRow<'a>) -> u64| {
            let refused = rows.iter().filter(|row| count(row) > 0);
            refused.count() as u64
        };
        let requests = rows.iter().map(|row| row.requests).sum();
        let span = backtest.span();
        let left_out = |count: fn(&OpenLog) -> u64| sources.iter().map(count).sum();
        Self {
            requests,
            outcome: PlanTotals::new(verdict, requests, refused(SubjectRow::refused)),
            against: against.map(|verdict| {
                PlanTotals::new(verdict, requests, refused(SubjectRow::refused_against))
            }),
            first: span.map(|(first, _)| first),
            last: span.map(|(_, last)| last),
            left_out: LeftOut {
                bad_lines: left_out(|source| source.log.tally().bad),
                unnamed: left_out(|source| source.unnamed),
                late: left_out(|source| source.late),
            },
            unreadable: Unreadable::of(sources.iter().map(|source| &source.log)),
            by_subject: SubjectRows {
                rows,
                limits: verdict.candidate().limits(),
                limits_against: against.map(|verdict| verdict.candidate().limits()),
            },
        }
    }
}

impl<'a> PlanTotals<'a> {
    fn new(verdict: &'a CandidateVerdict, requests: u64, subjects_refused: u64) -> Self {
        let refused = verdict.refused();
        let candidate = verdict.candidate();
        let overage = candidate
            .limits()
            .iter()
            .zip(verdict.overage().iter().copied());
        Self {
            admitted: requests - refused,
            refused,
            by_limit: LimitCounts {
                limits: candidate.limits(),
                counts: verdict.refused_by(),
            },
            usage: verdict.usage(),
            overage: overage.filter(|(_, units)| *units > 0).collect(),
            subjects_refused,
            plan: candidate.plan(),
            not_judged: candidate.not_judged(),
            judged_strictly: candidate.judged_strictly(),
            over_time: verdict.over_time(),
        }
    }
}

impl LimitCounts<'_> {
    /// Returns the count for a limit, if the plan has that limit.
    pub(super) fn of(&self, limit: &Name) -> Option<u64> {
        let place = self.limits.iter().position(|name| name == limit)?;
        self.counts.get(place).copied()
    }
}

impl Serialize for LimitCounts<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.collect_map(self.limits.iter().zip(self.counts))
    }
}

fn steps<S: Serializer>(over_time: &&OverTime, out: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct Steps {
        start: Second,
        step_s: u32,
        admitted: Vec<u64>,
        refused: Vec<u64>,
    }
    let each = |count: fn(&TimeStep) -> u64| over_time.steps().iter().map(count).collect();
    let steps = Steps {
        start: over_time.start(),
        step_s: over_time.step_s(),
        admitted: each(|step| step.admitted),
        refused: each(|step| step.refused),
    };
    steps.serialize(out)
}

/// The JSON form of a subject. It is built on the fly during serialization.
#[derive(Serialize)]
struct SubjectEntry<'a> {
    subject: &'a str,
    requests: u64,
    #[serde(flatten)]
    answer: BacktestAnswer<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    against: Option<BacktestAnswer<'a>>,
}

#[derive(Serialize)]
struct BacktestAnswer<'a> {
    admitted: u64,
    refused: u64,
    #[serde(flatten)]
    harm: Option<HarmEntry<'a>>,
}

#[derive(Serialize)]
struct HarmEntry<'a> {
    by_limit: LimitCounts<'a>,
    first_refused: Second,
    last_refused: Second,
    worst_hour: Hour,
}

impl<'a> BacktestAnswer<'a> {
    fn new(requests: u64, harm: Option<&'a Harm>, limits: &'a [Name]) -> Self {
        let refused = harm.map_or(0, Harm::refused);
        Self {
            admitted: requests - refused,
            refused,
            harm: harm.map(|harm| HarmEntry {
                by_limit: LimitCounts {
                    limits,
                    counts: &harm.refused_by,
                },
                first_refused: harm.first,
                last_refused: harm.last,
                worst_hour: harm.worst,
            }),
        }
    }
}

impl Serialize for SubjectRows<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.collect_seq(self.rows.iter().map(|row| {
            SubjectEntry {
                subject: row.subject,
                requests: row.requests,
                answer: BacktestAnswer::new(row.requests, row.harm, self.limits),
                against: self
                    .limits_against
                    .map(|limits| BacktestAnswer::new(row.requests, row.against, limits)),
            }
        }))
    }
}
