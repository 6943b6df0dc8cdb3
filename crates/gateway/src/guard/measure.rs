//! Settles a request by its response, for routes with `reserve`, `measure` or `charge_on`.

use crate::guard::llm::{CallEnding, LlmCall};
use crate::rare_warning::RareWarning;
use http::{HeaderMap, StatusCode, header};
use std::time::Duration;
use tokio::time::Instant;
use tollgate_core::base::ids::Units;
use tollgate_core::model::catalog::QUOTA_MAX;
use tollgate_core::model::routes::{Measure, Route};
use tollgate_edge::{Admission, InFlight, Interim, Reason};

/// A gRPC call has the HTTP status 200 even if it fails, and gives its result in this header or trailer.
const GRPC_STATUS: &str = "grpc-status";

static NOT_MEASURED: RareWarning = RareWarning::new();

/// An allowed request that holds units or permits. Dropping it charges what it holds.
pub(crate) struct RunningRequest {
    held: InFlight,
    began: Instant,
    /// The request's duration, if that has stopped before it is settled.
    lasted: Option<Duration>,
}

/// What an adapter saw of a request and its response.
#[derive(Default)]
pub(crate) struct Measured {
    /// The response's status, or `None` if the client hung up before there was one.
    pub(crate) status: Option<StatusCode>,
    /// True if the upstream failed, possibly after it had sent a status.
    pub(crate) has_failed: bool,
    /// True if the request was ended on the client's side before anything had failed.
    is_broken_off: bool,
    /// True if the response has announced a measured trailer.
    expects_trailer: bool,
    pub(crate) request_bytes: Option<Units>,
    pub(crate) response_bytes: Option<Units>,
    /// The call of a model, on a route that is metered by tokens.
    pub(crate) llm: Option<Box<LlmCall>>,
    /// True once the response's body has arrived whole.
    pub(crate) is_complete: bool,
    /// The numbers in response headers and trailers, in the order of their arrival.
    numbers: Vec<(String, Units)>,
}

impl Measured {
    /// Notes a response header or trailer, unless it holds no number that a meter can count.
    pub(crate) fn note(&mut self, name: &str, value: &str) {
        let is_number = value.bytes().all(|byte| byte.is_ascii_digit());
        let number = value
            .parse()
            .ok()
            .filter(|units| is_number && *units <= QUOTA_MAX);
        self.numbers
            .extend(number.map(|number| (name.to_owned(), number)));
    }

    /// Notes that the request was ended on the client's side. Failures that follow are the result of that.
    pub(crate) fn note_broken_off(&mut self) {
        let outcome = self.outcome();
        self.is_broken_off |= !outcome.is_client_error() && !outcome.is_server_error();
    }

    fn units(&self, measure: &Measure, duration: Duration) -> Option<Units> {
        match measure {
            Measure::Header(name) => self.number(name),
            Measure::RequestBytes => self.request_bytes,
            Measure::ResponseBytes => self.response_bytes,
            Measure::DurationMs => Units::try_from(duration.as_millis()).ok(),
        }
    }

    fn number(&self, name: &str) -> Option<Units> {
        let last = self.numbers.iter().rfind(|(found, _)| found == name);
        last.map(|(_, number)| *number)
    }

    /// The status that decides whether the request is charged.
    fn outcome(&self) -> StatusCode {
        if self.status.is_some_and(|it| it.is_success())
            && self.llm.as_ref().is_some_and(|it| it.has_failed())
        {
            return StatusCode::BAD_GATEWAY;
        }
        // The tokens of an answer that fails halfway have been delivered.
        if self.is_broken_off
            || (self.llm.is_some() && self.status.is_some_and(|it| it.is_success()))
        {
            return StatusCode::OK;
        }
        if self.has_failed || self.number(GRPC_STATUS).is_some_and(|code| code != 0) {
            return StatusCode::BAD_GATEWAY;
        }
        // The work may have been done, so hanging up must not make a request free.
        self.status.unwrap_or(StatusCode::OK)
    }
}

impl RunningRequest {
    pub(crate) fn new(held: InFlight) -> Self {
        let began = Instant::now();
        Self {
            held,
            began,
            lasted: None,
        }
    }

    pub(crate) fn age(&self) -> Duration {
        self.began.elapsed()
    }

    /// Ends the time that `duration_ms` measures.
    pub(crate) fn stop_clock(&mut self) {
        self.stop_clock_before(Duration::ZERO);
    }

    /// Ends that time for a request that was over `ago` already.
    pub(crate) fn stop_clock_before(&mut self, ago: Duration) {
        self.lasted = Some(self.duration().saturating_sub(ago));
    }

    fn duration(&self) -> Duration {
        self.lasted.unwrap_or_else(|| self.age())
    }

    pub(crate) fn release_permits(&mut self) {
        self.held.release_permits();
    }

    /// The request's route, if its cost depends on the response.
    pub(crate) fn settled_route(&self) -> Option<&Route> {
        let route = self.held.route().map(|route| &**route);
        route.filter(|route| route.is_settled_later())
    }

    /// The names of the response headers and trailers that the settlement depends on.
    pub(crate) fn headers(&self) -> impl Iterator<Item = &str> {
        let status = self.settled_route().map(|_| GRPC_STATUS);
        self.measured_headers().chain(status)
    }

    fn measured_headers(&self) -> impl Iterator<Item = &str> {
        let route = self.settled_route().into_iter();
        route
            .flat_map(|route| route.measure.values())
            .filter_map(|measure| match measure {
                Measure::Header(name) => Some(name.as_str()),
                _ => None,
            })
    }

    /// True if the rest of the response may bring tokens, or a measured header or trailer that is charged.
    pub(crate) fn awaits_usage(&self, measured: &Measured) -> bool {
        if measured.llm.is_some() {
            return !measured.is_complete
                && !measured.has_failed
                && measured.outcome().is_success();
        }
        let is_charged = |route: &Route| route.charge_on.charges(measured.outcome().as_u16());
        let is_awaited = |name| measured.expects_trailer || measured.number(name).is_none();
        self.settled_route().is_some_and(is_charged) && self.measured_headers().any(is_awaited)
    }

    /// Notes those of a response's headers or trailers that the settlement depends on.
    pub(crate) fn read(&self, headers: &HeaderMap, into: &mut Measured) {
        for name in self.headers() {
            let mut values = headers.get_all(name).iter();
            if let (Some(value), None) = (values.next(), values.next()) {
                into.note(name, value.to_str().unwrap_or_default().trim());
            }
        }
        into.expects_trailer = self.measured_headers().any(|name| {
            let lines = headers.get_all(header::TRAILER).iter();
            let mut announced = lines.flat_map(|line| line.to_str().unwrap_or_default().split(','));
            announced.any(|trailer| trailer.trim().eq_ignore_ascii_case(name))
        });
    }

    /// Measures the request while it runs. See [`InFlight::interim`].
    pub(crate) fn interim(
        &mut self,
        admission: &Admission,
        measured: &Measured,
        is_sending: bool,
    ) -> Option<Interim> {
        // The tokens are held until the end, because only then is their number known.
        if measured.llm.is_some() {
            self.held.prolong();
            return None;
        }
        let status = measured.status.map(|_| measured.outcome().as_u16());
        let duration = self.duration();
        let read = |_: &_, measure: &_| measured.units(measure, duration);
        self.held.interim(admission, status, is_sending, read)
    }

    /// See [`InFlight::advance`].
    pub(crate) fn advance(&mut self, interim: Interim, settles: bool) -> Option<Reason> {
        self.held.advance(interim, settles)
    }

    /// See [`InFlight::awaits_reserved_units`].
    pub(crate) fn awaits_reserved_units(&self) -> bool {
        self.held.awaits_reserved_units()
    }

    /// Ends the request. A meter that could not be measured counts what was reserved.
    pub(crate) fn finish(mut self, measured: &Measured) {
        if let Some(call) = &measured.llm {
            let ending = CallEnding {
                has_failed: measured.status.map_or(measured.has_failed, |it| {
                    !it.is_success() && !it.is_informational()
                }),
                is_complete: measured.is_complete,
                lasted: self.age(),
            };
            self.held.set_costs(&call.finish(ending));
        }
        let route = self.held.route().cloned();
        let duration = self.duration();
        self.held.finish(measured.outcome().as_u16(), |meter, measure| {
            let units = measured.units(measure, duration);
            if units.is_none() && measured.status.is_some() && NOT_MEASURED.is_due() {
                tracing::warn!(
                    route = route.as_ref().map(|route| route.id.as_str()),
                    %meter,
                    %measure,
                    "the measured value is absent or not a whole number, so the reserved units count"
                );
            }
            units
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_numbers_that_fit_a_meter_are_measured() {
        let mut measured = Measured::default();
        for wrong in ["", "-1", "+1", "1.5", "1e3", "1, 2", "9223372036854775808"] {
            measured.note("tokens", wrong);
        }
        assert_eq!(measured.number("tokens"), None);
        measured.note("tokens", "12");
        measured.note("tokens", "0");
        assert_eq!(
            measured.number("tokens"),
            Some(0),
            "a trailer replaces a header"
        );
    }

    #[test]
    fn a_grpc_error_is_a_failure_and_a_hang_up_is_not() {
        let mut measured = Measured::default();
        assert!(measured.outcome().is_success());
        measured.status = Some(StatusCode::OK);
        measured.note(GRPC_STATUS, "0");
        assert!(measured.outcome().is_success());
        measured.note(GRPC_STATUS, "14");
        assert!(measured.outcome().is_server_error());
    }
}
