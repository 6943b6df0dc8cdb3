//! [`CandidateVerdict`] holds the results for one candidate: in total, over time and by subject.

use super::candidate::Candidate;
use super::exchange::QueuedRequest;
use super::over_time::{OverTime, TimeStep};
use super::terms::SubjectSpending;
use super::{Second, SubjectNo};
use crate::base::ids::Units;
use crate::model::account::Name;
use crate::model::tariff::Denied;
use serde::Serialize;
use std::collections::BTreeMap;

const HOUR_S: u32 = 3600;

/// What one candidate did to the requests judged so far.
#[derive(Debug)]
pub struct CandidateVerdict {
    candidate: Candidate,
    /// Cells of one subject: as many as the longest of the plans has limits.
    cells_each: usize,
    cells: Vec<SubjectSpending>,
    standings: Vec<SubjectState>,
    refused_by: Vec<u64>,
    overage: Vec<Units>,
    /// The units admitted under each of the candidate's terms, by the index of the meter.
    usage: Vec<Vec<Units>>,
    over_time: OverTime,
}

/// Where a subject stands.
#[derive(Debug)]
struct SubjectState {
    /// Its place in the candidate's terms.
    terms: usize,
    /// `None` while it was never refused, as most are.
    harm: Option<Box<Harm>>,
}

/// How a subject was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Harm {
    /// How often by each limit, by its place in [`Candidate::limits`].
    pub refused_by: Box<[u64]>,
    /// When first.
    pub first: Second,
    /// When last.
    pub last: Second,
    /// The hour with most refusals, the first of them where several have as many.
    pub worst: Hour,
    /// The hour of the last one.
    hour: Hour,
}

/// Refusals in an hour of UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Hour {
    /// When it begins.
    pub start: Second,
    /// How many there were.
    pub refused: u64,
}

impl Harm {
    /// How often in all.
    #[must_use]
    pub fn refused(&self) -> u64 {
        self.refused_by.iter().sum()
    }

    /// The limit that refused most often, by its place in [`Candidate::limits`].
    #[must_use]
    pub fn mostly_by(&self) -> usize {
        let by = self.refused_by.iter().enumerate().rev();
        by.max_by_key(|(_, refused)| **refused)
            .map_or(0, |(limit, _)| limit)
    }

    fn none(limits: usize, at: Second) -> Self {
        let hour = Hour {
            start: at,
            refused: 0,
        };
        Self {
            refused_by: vec![0; limits].into(),
            first: at,
            last: at,
            worst: hour,
            hour,
        }
    }

    fn add(&mut self, limit: usize, at: Second) {
        if let Some(refused) = self.refused_by.get_mut(limit) {
            *refused += 1;
        }
        self.last = at;
        let start = Second(at.0 - at.0 % HOUR_S);
        if self.hour.start != start {
            self.hour = Hour { start, refused: 0 };
        }
        self.hour.refused += 1;
        if self.hour.refused > self.worst.refused {
            self.worst = self.hour;
        }
    }
}

impl CandidateVerdict {
    pub(super) fn new(candidate: Candidate) -> Self {
        let cells_each = candidate.terms.iter().map(|terms| terms.bounds.len()).max();
        Self {
            cells_each: cells_each.unwrap_or(0),
            cells: Vec::new(),
            standings: Vec::new(),
            refused_by: vec![0; candidate.limits().len()],
            overage: vec![0; candidate.limits().len()],
            usage: candidate
                .terms
                .iter()
                .map(|terms| vec![0; terms.tariff.meters().len()])
                .collect(),
            over_time: OverTime::default(),
            candidate,
        }
    }

    /// What judged.
    #[must_use]
    pub fn candidate(&self) -> &Candidate {
        &self.candidate
    }

    /// Requests refused.
    #[must_use]
    pub fn refused(&self) -> u64 {
        self.refused_by.iter().sum()
    }

    /// Requests refused by each limit, in the order of [`Candidate::limits`]. A request that
    /// several would refuse counts at the first of its plan.
    #[must_use]
    pub fn refused_by(&self) -> &[u64] {
        &self.refused_by
    }

    /// The units admitted beyond each quota, in the order of [`Candidate::limits`].
    #[must_use]
    pub fn overage(&self) -> &[Units] {
        &self.overage
    }

    /// The units admitted on each meter.
    #[must_use]
    pub fn usage(&self) -> BTreeMap<&Name, Units> {
        let mut sums = BTreeMap::<_, Units>::new();
        for (terms, usage) in self.candidate.terms.iter().zip(&self.usage) {
            for (meter, units) in terms.tariff.meters().iter().zip(usage) {
                let sum = sums.entry(meter).or_default();
                *sum = sum.saturating_add(*units);
            }
        }
        sums
    }

    /// Requests admitted and refused over time.
    #[must_use]
    pub fn over_time(&self) -> &OverTime {
        &self.over_time
    }

    /// How a subject was refused; `None` if it never was.
    #[must_use]
    pub fn harm(&self, subject: SubjectNo) -> Option<&Harm> {
        self.standings.get(subject.index())?.harm.as_deref()
    }

    pub(super) fn open(&mut self, customer: &str) {
        let terms = self.candidate.terms_of(customer);
        self.standings.push(SubjectState { terms, harm: None });
        let cells = self.cells.len() + self.cells_each;
        self.cells.resize(cells, SubjectSpending::default());
    }

    /// Requests of one second, which is after that of the last call or the same. `candidate` says
    /// which of a request's routes is this candidate's.
    pub(super) fn judge(&mut self, at: Second, requests: &[QueuedRequest], candidate: usize) {
        let mut happened = TimeStep::default();
        for request in requests {
            if self.admit(at, request, candidate) {
                happened.admitted += 1;
            } else {
                happened.refused += 1;
            }
        }
        self.over_time.add(at, happened);
    }

    fn admit(&mut self, at: Second, request: &QueuedRequest, candidate: usize) -> bool {
        let SubjectState { terms, harm } = &mut self.standings[request.subject.index()];
        let (usage, terms) = (&mut self.usage[*terms], &mut self.candidate.terms[*terms]);
        let first = request.subject.index() * self.cells_each;
        let cells = &mut self.cells[first..first + self.cells_each];
        let routed = request.routed.as_deref();
        let [no_scope, no_feature] = self.candidate.route_refusals;
        let charges = match routed.map(|(routes, response)| (&routes[candidate], response)) {
            None | Some((Ok(None), _)) => Ok([terms.plain; 2]),
            Some((Err(()), _)) => Err(no_scope),
            Some((Ok(Some(route)), _)) if route.public => return true,
            Some((Ok(route), response)) => match response.price(&terms.tariff, route.as_deref()) {
                Err(Denied::Feature(_)) => Err(no_feature),
                priced => priced.or(Err(no_scope)),
            },
        };
        let admitted = charges.and_then(|charges @ [_, used]| {
            terms.admit(cells, at, charges, &mut self.overage)?;
            used.costs()
                .for_each(|(meter, cost)| usage[meter] = usage[meter].saturating_add(cost));
            Ok(())
        });
        let Err(limit) = admitted else {
            return true;
        };
        self.refused_by[limit] += 1;
        let limits = self.refused_by.len();
        harm.get_or_insert_with(|| Box::new(Harm::none(limits, at)))
            .add(limit, at);
        false
    }
}
