//! Replays past requests against candidate plans, to show who would have been refused, when, and by
//! which limit.
//!
//! A [`Backtest`] takes requests in log order, sorts them by time ([`order`]) and builds a
//! [`CandidateVerdict`] for every [`Candidate`], which is a file of plans. Each subject counts as a customer
//! with one license and one key, so limits per customer, license and key behave alike. Limits per
//! user or per IP address apply only if the subjects are users or addresses. Requests are routed
//! and priced by the code that edges use. As on an edge, either all limits of the plan admit it or none is charged.
//!
//! A backtest sees every request, so it needs no leases and no rounding, and its results are exact
//! for the timestamps given. It cannot evaluate permits, because a log does not say when a request
//! ended. It reads no files, and needs a subject's name only for its first request.
//!
//! Memory grows with the number of subjects, not of requests. A subject takes 8 bytes, plus 16 for
//! each candidate and 16 for each of the candidate's limits. A subject that is refused takes about
//! 100 bytes more.

pub mod candidate;
mod exchange;
pub mod order;
pub mod over_time;
mod terms;
pub mod verdict;

pub use candidate::{Candidate, CandidateError};
pub use exchange::{Exchange, Response};
pub use order::Late;
pub use verdict::CandidateVerdict;

use exchange::QueuedRequest;
use order::RequestOrder;
use serde::{Serialize, Serializer};
use std::fmt;

/// Most subjects of one backtest.
pub const SUBJECTS_MAX: u32 = 50_000_000;

/// Time as logs have it: whole seconds since 1970-01-01 UTC, up to February 2106.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Second(pub u32);

impl Second {
    /// The second that a moment lies in; the last one for what comes after it.
    #[must_use]
    pub fn of_ms(time_ms: u64) -> Self {
        Self(u32::try_from(time_ms / 1000).unwrap_or(u32::MAX))
    }
}

impl fmt::Display for Second {
    /// As in `2015-05-17T10:05:03Z`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match jiff::Timestamp::from_second(self.0.into()) {
            Ok(stamp) => stamp.fmt(f),
            Err(_) => Err(fmt::Error),
        }
    }
}

impl Serialize for Second {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.collect_str(self)
    }
}

/// The number of a subject, counted from 0 in the order of [`Backtest::open`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SubjectNo(u32);

impl SubjectNo {
    /// The number, as a place in a list.
    #[must_use]
    pub fn index(self) -> usize {
        self.0 as usize
    }
}

/// Requests of the past before a candidate, and before a second one to compare with.
#[derive(Debug)]
pub struct Backtest {
    order: RequestOrder<QueuedRequest>,
    /// The earliest and the latest second with a request that was not late.
    span: Option<(Second, Second)>,
    /// By subject.
    requests: Vec<u64>,
    verdicts: Verdicts,
}

#[derive(Debug)]
struct Verdicts {
    first: CandidateVerdict,
    against: Option<CandidateVerdict>,
}

impl Backtest {
    /// Nothing was asked yet. `reorder_s`: how far a request may lie behind the newest before it,
    /// in seconds, at most [`order::REORDER_S_MAX`].
    #[must_use]
    pub fn new(candidate: Candidate, against: Option<Candidate>, reorder_s: u32) -> Self {
        Self {
            order: RequestOrder::new(reorder_s),
            span: None,
            requests: Vec::new(),
            verdicts: Verdicts {
                first: CandidateVerdict::new(candidate),
                against: against.map(CandidateVerdict::new),
            },
        }
    }

    /// The next subject; `None` when there are [`SUBJECTS_MAX`].
    ///
    /// * `customer`: whom a file may name to put it on a plan of its own.
    pub fn open(&mut self, customer: &str) -> Option<SubjectNo> {
        let number = u32::try_from(self.requests.len()).ok()?;
        if number >= SUBJECTS_MAX {
            return None;
        }
        self.requests.push(0);
        for verdict in self.verdicts.each() {
            verdict.open(customer);
        }
        Some(SubjectNo(number))
    }

    /// A subject asked at a second. It is judged once nothing before it can come any more.
    ///
    /// # Errors
    /// [`Late`] when its turn is over: it changes nothing.
    pub fn request(&mut self, at: Second, subject: SubjectNo) -> Result<(), Late> {
        self.exchange(at, subject, &Exchange::default())
    }

    /// Works like [`Backtest::request`], with what the candidates' routes need to know.
    ///
    /// # Errors
    /// Returns [`Late`], and changes nothing, if the request's turn is over.
    pub fn exchange(
        &mut self,
        at: Second,
        subject: SubjectNo,
        exchange: &Exchange<'_>,
    ) -> Result<(), Late> {
        let candidates = [Some(&self.verdicts.first), self.verdicts.against.as_ref()];
        let routes =
            candidates.map(|verdict| verdict.map_or(Ok(None), |v| v.candidate().route(exchange)));
        let has_routes = routes.iter().any(|route| !matches!(route, Ok(None)));
        let routed = has_routes.then(|| Box::new((routes, exchange.response)));
        let verdicts = &mut self.verdicts;
        self.order
            .put(at, QueuedRequest { subject, routed }, |at, subjects| {
                verdicts.judge(at, subjects);
            })?;
        let (first, last) = self.span.unwrap_or((at, at));
        self.span = Some((first.min(at), last.max(at)));
        if let Some(requests) = self.requests.get_mut(subject.index()) {
            *requests += 1;
        }
        Ok(())
    }

    /// The log has ended: what was held back is judged.
    pub fn finish(&mut self) {
        let verdicts = &mut self.verdicts;
        self.order
            .finish(|at, subjects| verdicts.judge(at, subjects));
    }

    /// The earliest and the latest second with a request in time; `None` where there was none.
    #[must_use]
    pub fn span(&self) -> Option<(Second, Second)> {
        self.span
    }

    /// Every subject in the order of their numbers, with its requests in time: none where all were
    /// late.
    pub fn requests(&self) -> impl Iterator<Item = (SubjectNo, u64)> {
        (0..).map(SubjectNo).zip(self.requests.iter().copied())
    }

    /// What the candidate answered; final after [`Self::finish`].
    #[must_use]
    pub fn verdict(&self) -> &CandidateVerdict {
        &self.verdicts.first
    }

    /// What the second one answered.
    #[must_use]
    pub fn against(&self) -> Option<&CandidateVerdict> {
        self.verdicts.against.as_ref()
    }
}

impl Verdicts {
    fn each(&mut self) -> impl Iterator<Item = &mut CandidateVerdict> {
        std::iter::once(&mut self.first).chain(&mut self.against)
    }

    fn judge(&mut self, at: Second, requests: &[QueuedRequest]) {
        for (candidate, verdict) in self.each().enumerate() {
            verdict.judge(at, requests, candidate);
        }
    }
}
