//! [`Exchange`]: what a log line says about a request and its response.

use super::SubjectNo;
use crate::base::ids::Units;
use crate::model::catalog::QUOTA_MAX;
use crate::model::routes::{Measure, Route};
use crate::model::tariff::{Charge, Denied, Needs, Stage, Tariff};
use std::sync::Arc;

/// A request and its response, as far as routes need them.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Exchange<'a> {
    /// The request's method.
    pub method: &'a str,
    /// The request's path, as the client sent it.
    pub path: &'a str,
    /// How the request was answered.
    pub response: Response,
}

/// What a log says about a response.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Response {
    /// The status, if the log has it.
    pub status: Option<u16>,
    /// The size of the request.
    pub request_bytes: Option<Units>,
    /// The size of the response.
    pub response_bytes: Option<Units>,
    /// How long the request took.
    pub duration_ms: Option<Units>,
}

/// The route of a request under one candidate. It is `None` if the candidate has no routes.
pub(super) type Routed = Result<Option<Arc<Route>>, ()>;

/// A request that waits for its turn.
#[derive(Debug)]
pub(super) struct QueuedRequest {
    pub(super) subject: SubjectNo,
    /// Its route under each candidate, and its response. `None` if no candidate has routes.
    pub(super) routed: Option<Box<([Routed; 2], Response)>>,
}

impl Response {
    /// Prices a request as the proxy does. Returns what it must find room for, and what it comes to.
    pub(super) fn price(
        &self,
        tariff: &Tariff,
        route: Option<&Route>,
    ) -> Result<[Charge; 2], Denied> {
        let needs = Needs::default();
        tariff.permit(route, &needs)?;
        let held = tariff.price(route, &needs, Stage::Reserve)?;
        let Some(route) = route.filter(|route| route.is_settled_later()) else {
            return Ok([held; 2]);
        };
        if self
            .status
            .is_some_and(|status| !route.charge_on.charges(status))
        {
            return Ok([held, Charge::default()]);
        }
        let measured = route.measure.iter().filter_map(|(meter, measure)| {
            let units = match measure {
                Measure::Header(_) => None,
                Measure::ResponseBytes => self.response_bytes,
                Measure::RequestBytes => self.request_bytes,
                Measure::DurationMs => self.duration_ms,
            };
            Some((meter.as_str(), units?.min(QUOTA_MAX)))
        });
        let full = tariff.price(Some(route), &needs, Stage::Check)?;
        let used = tariff.reprice(Some(route), full, &measured.collect::<Vec<_>>())?;
        Ok([held, used])
    }
}
