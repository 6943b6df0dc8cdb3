//! [`LlmCall`]: an admitted request to a model, and what it costs once it has ended.

use super::metrics::TokenMetrics;
use super::reported::Passes;
use super::request::LlmRequest;
use super::response::ResponseReader;
use bytes::Bytes;
use http::HeaderMap;
use std::sync::Arc;
use std::time::Duration;
use tollgate_core::base::ids::Units;
use tollgate_core::model::llm::{ExactCost, TokenCounts};

/// The bytes of a token in an estimate.
const BYTES_PER_TOKEN: u64 = 4;
/// The output that is assumed for each second of an answer of which nothing was seen.
const TOKENS_PER_SECOND: u64 = 20;
/// A reported count is not believed if it is this many times the model's context and the request's bounds.
const ABSURD: u64 = 100;

/// What a charge is based on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Basis {
    /// The response has reported its usage.
    Reported,
    /// It has reported more than was held.
    AboveHold,
    /// It was cut short, or had no usage.
    Estimated,
    /// It could not be read, or had usage that cannot be believed.
    Hold,
    /// The upstream has produced nothing.
    Failed,
}

/// How a call has ended.
#[derive(Clone, Copy)]
pub(crate) struct CallEnding {
    /// True if the upstream has answered with an error, or could not be reached.
    pub(crate) has_failed: bool,
    /// True if the response has arrived whole.
    pub(crate) is_complete: bool,
    pub(crate) lasted: Duration,
}

pub(crate) struct LlmCall {
    /// It has the models as they were at the admission, so that a change of their costs does not affect this call.
    pub(super) request: LlmRequest,
    pub(super) response: ResponseReader,
    pub(super) metrics: Arc<TokenMetrics>,
}

impl LlmCall {
    pub(crate) fn read_head(&mut self, headers: &HeaderMap) {
        self.response.read_head(headers);
    }

    /// Reads the next bytes of the response's body, and replaces them by what the client gets.
    pub(crate) fn read(&mut self, data: &mut Bytes) {
        self.response.read(data);
    }

    /// True if the client gets fewer bytes than the upstream sends.
    pub(crate) fn shortens_body(&self) -> bool {
        self.response.hides_usage
    }

    /// True if the response has an error in place of an answer, whatever its status.
    pub(crate) fn has_failed(&self) -> bool {
        let reported = &self.response.reported;
        reported.has_error && reported.text_pieces == 0 && self.exact(false).is_none()
    }

    /// True while an estimate could be far from what only the rest of the response tells.
    pub(crate) fn needs_report(&self) -> bool {
        let request = &self.request;
        let is_input_unknown = || request.has_input_of_unknown_size() || self.is_mostly_input();
        !request.is_free()
            && (request.may_have_passes()
                || (self.reported()[0].all_input() == 0 && is_input_unknown()))
    }

    /// True if the text costs more than the longest answer. How much of it was cached then decides the price.
    fn is_mostly_input(&self) -> bool {
        let ([model, ..], (_, output)) = (self.request.models(), self.request.bounds());
        let input = self.request.text_bytes() / BYTES_PER_TOKEN;
        let sum = |tokens| -> ExactCost {
            model
                .cost
                .keys()
                .map(|it| model.bound(it, tokens, None))
                .sum()
        };
        output > 0 && sum((input, 0)) > sum((0, output))
    }

    /// Counts the call in the metrics, and returns its cost on each meter.
    pub(crate) fn finish(&self, ending: CallEnding) -> Vec<(&str, Units)> {
        let ((basis, passes), reported) = (self.passes(ending), &self.response.reported);
        let anomalies = [reported.is_contradictory(), reported.has_unknown_usage];
        let models = self.request.models();
        self.metrics.count_call(&models[0].id, basis, anomalies);
        for (model, tokens) in models.into_iter().zip(passes) {
            self.metrics.count_tokens(&model.id, tokens);
        }
        self.costs(passes)
    }

    pub(super) fn costs(&self, passes: Passes) -> Vec<(&str, Units)> {
        let served = self
            .response
            .reported
            .tier
            .as_deref()
            .filter(|it| *it != "auto");
        let tier = served.or(self.request.tier());
        self.request.by_meter(|meter| {
            let priced = self.request.models().into_iter().zip(passes);
            priced
                .map(|(model, tokens)| model.charge(meter, tokens, tier))
                .sum::<ExactCost>()
        })
    }

    fn reported(&self) -> Passes {
        self.response.reported.passes(self.request.answers() > 0)
    }

    fn reported_tokens(&self) -> u64 {
        let counts = self
            .reported()
            .into_iter()
            .flat_map(|it| [it.all_input(), it.output]);
        counts.fold(0, u64::saturating_add)
    }

    fn is_absurd(&self) -> bool {
        let (input, output) = self.request.bounds();
        let plausible = input
            .max(self.request.models()[0].context)
            .saturating_add(output);
        self.reported_tokens() >= plausible.saturating_mul(ABSURD)
    }

    /// False if the server has reported the usage of only one of several answers.
    fn is_of_all_answers(&self) -> bool {
        self.request.answers() <= 1 || !self.response.reported.is_of_one_answer
    }

    /// The usage, if the response has reported all of it. A server that does not count tokens may still fill
    /// the fields with zeros.
    fn exact(&self, is_complete: bool) -> Option<Passes> {
        let is_exact = self
            .response
            .reported
            .has_counts(self.request.answers() > 0)
            && self.response.has_last_counts(is_complete)
            && self.is_of_all_answers()
            && !self.is_absurd()
            && self.reported_tokens() > 0;
        is_exact.then(|| self.reported())
    }

    pub(super) fn passes(&self, ending: CallEnding) -> (Basis, Passes) {
        let none = TokenCounts::default();
        if self.request.is_free() {
            return (Basis::Reported, [none; 3]);
        }
        if let Some(passes) = self.exact(ending.is_complete) {
            let mut costs = self.costs(passes).into_iter().zip(self.request.hold());
            let is_above = costs.any(|(cost, held)| cost > held);
            return (
                if is_above {
                    Basis::AboveHold
                } else {
                    Basis::Reported
                },
                passes,
            );
        }
        if ending.has_failed || self.has_failed() || (ending.is_complete && !self.response.has_body)
        {
            return (Basis::Failed, [none; 3]);
        }
        let (input_max, output) = self.request.bounds();
        if self.is_absurd() || (ending.is_complete && !self.response.is_readable()) {
            let input = self.request.text_tokens().min(input_max);
            return (
                Basis::Hold,
                [
                    TokenCounts {
                        input,
                        output,
                        ..none
                    },
                    none,
                    none,
                ],
            );
        }
        (Basis::Estimated, [self.estimate(ending), none, none])
    }

    /// The tokens that were probably used so far.
    fn estimate(&self, ending: CallEnding) -> TokenCounts {
        let ((input_max, output_max), reported) = (self.request.bounds(), self.reported()[0]);
        let of_request = self
            .request
            .text_bytes()
            .div_ceil(BYTES_PER_TOKEN)
            .clamp(1, input_max);
        let (input, mut tokens) = (reported.all_input(), reported);
        if !(1..=input_max).contains(&input) || (!self.is_of_all_answers() && input < of_request) {
            let input = input.clamp(of_request, input_max);
            tokens = TokenCounts {
                input,
                ..TokenCounts::default()
            };
        }
        let seen = &self.response.reported;
        let output = match seen.text_pieces {
            0 if ending.is_complete => 0,
            0 => ending
                .lasted
                .as_secs()
                .saturating_mul(TOKENS_PER_SECOND)
                .max(1),
            pieces => pieces.max(seen.text_bytes.div_ceil(BYTES_PER_TOKEN)),
        };
        tokens.output = output.max(reported.output).min(output_max);
        tokens
    }
}
