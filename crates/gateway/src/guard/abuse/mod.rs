//! [`AbuseGuard`]: watches the decisions of all adapters for callers that misbehave, and passes
//! them on to the recent refusals and the decision log.
//!
//! An adapter passes a request through [`AbuseGuard::screen`], asks the edge about
//! [`Screened::request`], and shows the decision to [`Screened::finish`].

mod networks;
mod penalty_box;
mod refusal_counts;

pub(crate) use networks::THRESHOLD_DEFAULT as MANY_NETWORKS_DEFAULT;
pub use penalty_box::PenaltyBoxConfig;

use super::SettingError;
use super::decision_log::{DecisionLog, LogEntry, TRACEPARENT};
use super::reply::rounded;
use crate::problem::Problem;
use http::HeaderMap;
use networks::NetworkWatch;
use penalty_box::PenaltyBox;
use refusal_counts::RefusalCounts;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;
use tollgate_edge::{Decision, Edge, Identity, Reason, Request, ReservationId};

/// The penalty box, the counts of refusals and the count of each key's networks. Clones share them.
#[derive(Clone)]
pub(crate) struct AbuseGuard {
    pub(crate) penalty_box: Option<Arc<PenaltyBox>>,
    pub(crate) refusals: Arc<RefusalCounts>,
    networks: Option<Arc<NetworkWatch>>,
    pub(crate) log: Option<Arc<DecisionLog>>,
}

impl Default for AbuseGuard {
    fn default() -> Self {
        Self {
            penalty_box: None,
            refusals: Arc::default(),
            log: None,
            networks: Some(Arc::new(NetworkWatch::new(MANY_NETWORKS_DEFAULT))),
        }
    }
}

impl AbuseGuard {
    pub(crate) fn set_penalty_box(
        &mut self,
        config: &PenaltyBoxConfig,
    ) -> Result<(), SettingError> {
        self.penalty_box = Some(Arc::new(PenaltyBox::new(config)?));
        Ok(())
    }

    pub(crate) fn set_many_networks_threshold(
        &mut self,
        threshold: u32,
    ) -> Result<(), SettingError> {
        let range = networks::THRESHOLDS;
        if threshold != 0 && !range.contains(&threshold) {
            let (least, most) = range.into_inner();
            let problem = format!(
                "is {threshold}, but must be between {least} and {most}, or 0 for no events"
            );
            return Err(SettingError::new("http.many_networks_threshold", problem));
        }
        self.networks = (threshold != 0).then(|| Arc::new(NetworkWatch::new(threshold)));
        Ok(())
    }

    /// Logs a request that was refused before its caller could be read, such as one with two credentials.
    pub(crate) fn note_unread(
        &self,
        edge: &Edge,
        headers: &HeaderMap,
        target: Option<(&str, &str)>,
        source: Option<IpAddr>,
        problem: &Problem,
    ) {
        let Some(log) = &self.log else { return };
        let mut request = Request::new("");
        (request.method, request.source) = (target.map(|(method, _)| method), source);
        let route = target.and_then(|(method, path)| edge.route(method, path));
        log.write(LogEntry::refused(
            None,
            &request,
            headers.get(TRACEPARENT),
            route,
            reason_of(problem).into(),
        ));
    }

    /// Finds out whether the request's caller is in the penalty box. `headers` may name its trace.
    pub(crate) fn screen<'a>(
        &'a self,
        edge: &'a Edge,
        request: Request<'a>,
        headers: &'a HeaderMap,
    ) -> Screened<'a> {
        let penalty = self.penalty_box.as_ref().and_then(|penalty_box| {
            let caller = edge.on(&request).caller_id();
            let left = penalty_box.time_left(Instant::now(), caller, &request)?;
            let left_ms = u64::try_from(left.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
            let detail = format!(
                "Requests kept arriving after they had been refused, so all of them are refused \
                 for now. Try again in {}.",
                rounded(left_ms.div_ceil(1000))
            );
            Some((Identity::rejected(Reason::RateLimited, detail), left_ms))
        });
        Screened {
            guard: self,
            edge,
            request: request.unremembered(),
            headers,
            penalty,
        }
    }
}

/// The reason of a problem, or else the last part of its type, such as `malformed_body`.
fn reason_of(problem: &Problem) -> String {
    match problem.member("reason").and_then(|it| it.as_str()) {
        Some(reason) => reason.to_owned(),
        None => problem
            .kind()
            .strip_prefix("/problems/")
            .unwrap_or("error")
            .replace('-', "_"),
    }
}

/// A request between [`AbuseGuard::screen`] and its decision.
pub(crate) struct Screened<'a> {
    guard: &'a AbuseGuard,
    edge: &'a Edge,
    request: Request<'a>,
    headers: &'a HeaderMap,
    /// For a caller in the penalty box, its rejection and the ms until it is released.
    penalty: Option<(Identity, u64)>,
}

impl Screened<'_> {
    /// The request to ask the edge about. The edge refuses and counts one from the penalty box like any
    /// other that failed to authenticate, so it costs no units and public routes stay open.
    pub(crate) fn request(&self) -> Request<'_> {
        match &self.penalty {
            Some((rejected, _)) => self.request.authenticated(rejected),
            None => self.request,
        }
    }

    /// Completes the decision about a request that was only a peek, and holds nothing against it.
    pub(crate) fn finish_peek(&self, mut decision: Decision) -> Decision {
        if let Some((_, left_ms)) = self.penalty
            && decision.reason() == Reason::RateLimited
        {
            decision.outcome.retry_after_ms = Some(left_ms);
        }
        decision
    }

    /// Remembers a refusal. If a limit made it, counts it for the metrics and against the caller.
    #[cold]
    fn note_refusal(&self, decision: &Decision) {
        let (reason, route) = (decision.reason().as_str(), decision.route().map(|it| &**it));
        self.edge
            .on(&self.request)
            .remember_refusal(reason, route, decision.refused_by());
        let (Some(plan), Some(limit)) = (decision.plan(), decision.refused_by()) else {
            return;
        };
        self.guard.refusals.count(plan, limit);
        if let Some(penalty_box) = &self.guard.penalty_box {
            let caller = self.edge.on(&self.request).caller_id();
            if penalty_box.count_refusal(Instant::now(), caller, &self.request, decision) {
                let key = decision.key().map(|key| key.as_str());
                tracing::debug!(key, "a caller was put in the penalty box");
            }
        }
    }

    /// Takes note of a problem that has ended the request without a decision.
    pub(crate) fn note_problem(&self, problem: &Problem) {
        let reason = reason_of(problem);
        let (edge, request) = (self.edge, &self.request);
        let route = request
            .method
            .zip(request.path)
            .and_then(|(method, path)| edge.route(method, path));
        if problem.member("reason").is_some() {
            edge.on(request)
                .remember_refusal(&reason, route.as_deref(), None);
        }
        if let Some(log) = &self.guard.log {
            log.write(LogEntry::refused(
                edge.on(request).owner(),
                request,
                self.headers.get(TRACEPARENT),
                route,
                reason.into(),
            ));
        }
    }

    /// Takes note of the decision, and completes it. `held` is the reservation that it has made.
    pub(crate) fn finish(&self, decision: Decision, held: Option<ReservationId>) -> Decision {
        let Self {
            guard,
            edge,
            request,
            ..
        } = self;
        if !decision.is_allowed() {
            self.note_refusal(&decision);
        }
        if let Some(log) = &guard.log
            && (!decision.is_allowed() || log.samples())
        {
            let entry = LogEntry::decided(
                edge,
                request,
                self.headers.get(TRACEPARENT),
                &decision,
                held.is_some(),
            );
            match held {
                Some(id) => log.write_when_settled(entry, edge, id),
                None => log.write(entry),
            }
        }
        if let (Some(penalty_box), Some(_)) = (&guard.penalty_box, &self.penalty)
            && decision.reason() == Reason::RateLimited
        {
            penalty_box.refusals.inc();
        }
        // Only a key is presented as a credential. The other kinds of caller stand for many clients,
        // or have no secret that travels with their requests.
        if let (Some(watch), Some(key), Some(source)) =
            (&guard.networks, decision.key(), request.source)
            && !request.credential.is_empty()
            && let Some(networks) = watch.count(Instant::now(), key, source)
        {
            edge.report_many_networks(key, networks);
        }
        self.finish_peek(decision)
    }
}
