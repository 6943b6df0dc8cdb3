//! [`LlmRequest`]: the most tokens that a request can use, and the request with that limit written in.

use super::call::LlmCall;
use super::fields::Fields;
use super::formats::{self, Asked, Format};
use super::metrics::TokenMetrics;
use super::response::ResponseReader;
use crate::problem::{Problem, cut};
use http::{HeaderValue, StatusCode, Uri};
use percent_encoding::percent_decode_str;
use std::sync::Arc;
use tollgate_core::base::ids::Units;
use tollgate_core::model::account::Name;
use tollgate_core::model::llm::{LlmFormat, LlmTable, Model};

/// What a server's chat template may add to a request, such as a default system prompt, in tokens.
const TEMPLATE_TOKENS: u64 = 256;
/// The same for the instructions that a server adds to a request with tools.
const TOOL_TEMPLATE_TOKENS: u64 = 1024;

/// A request to a known model.
pub(crate) struct LlmRequest {
    format: &'static dyn Format,
    path: String,
    body_bytes: u64,
    asked: Asked,
    model: Arc<Model>,
    /// The most input tokens.
    input: u64,
    /// The most output tokens of each answer.
    limit: u64,
}

impl LlmRequest {
    /// Reads a request, and returns it with the body to forward. This takes time in proportion to the body.
    pub(crate) fn read(
        format: LlmFormat,
        models: &LlmTable,
        uri: &Uri,
        json: &[u8],
    ) -> Result<(Self, String), Problem> {
        let (format, body_bytes) = (formats::of(format), json.len() as u64);
        let path = percent_decode_str(uri.path()).decode_utf8_lossy();
        let path = path.trim_end_matches('/').to_ascii_lowercase();
        let mut body = Fields::parse(json).map_err(Problem::malformed_body)?;
        let asked = format.read(&path, uri.query().unwrap_or(""), &mut body);
        let asked = asked.map_err(Problem::malformed_body)?;
        let model = models
            .model(&asked.model)
            .ok_or_else(|| not_allowed(&asked.model))?;
        let context = model.context.saturating_mul(asked.prompts);
        // A token has at least one byte. Tools count twice, because a template may indent them.
        let tools = body
            .json("tools")
            .or(body.json("functions"))
            .map_or(0, |it| it.len() as u64 + TOOL_TEMPLATE_TOKENS);
        let of_text = body_bytes + TEMPLATE_TOKENS + tools;
        let request = Self {
            input: if asked.has_outside_content {
                context
            } else {
                of_text.min(context)
            },
            limit: asked.limit.unwrap_or(u64::MAX).min(model.max_output),
            model: model.clone(),
            format,
            path,
            body_bytes,
            asked,
        };
        let json = request.limited(body);
        Ok((request, json))
    }

    fn limited(&self, mut body: Fields<'_>) -> String {
        self.format
            .limit(&self.path, &mut body, &self.model, self.limit);
        body.to_json()
    }

    /// Writes the limit that [`Self::shorten`] has lowered into the body that [`Self::read`] returned.
    pub(crate) fn rewrite(&self, json: &[u8]) -> Result<String, Problem> {
        Ok(self.limited(Fields::parse(json).map_err(Problem::malformed_body)?))
    }

    /// The feature that the caller's plan must have.
    pub(crate) fn feature(&self) -> Option<&str> {
        self.model.feature.as_ref().map(Name::as_str)
    }

    fn answers(&self) -> u64 {
        self.asked.answers.saturating_mul(self.asked.prompts)
    }

    /// The most that the request can cost on each meter.
    pub(crate) fn hold(&self) -> Vec<(&str, Units)> {
        let output = self.limit.saturating_mul(self.answers());
        let costs = self.model.cost.iter();
        costs
            .map(|(meter, prices)| (meter.as_str(), prices.bound(self.input, output)))
            .collect()
    }

    /// Lowers the output limit to what these units cover. Returns false if they cover no output at all.
    pub(crate) fn shorten(&mut self, available: &[(&str, Units)]) -> bool {
        let limits = available.iter().filter_map(|(meter, units)| {
            let output = self
                .model
                .cost
                .get(*meter)?
                .affordable_output(self.input, *units);
            Some(
                output
                    .and_then(|it| it.checked_div(self.answers()))
                    .unwrap_or(0),
            )
        });
        self.limit = limits.fold(self.limit, u64::min);
        self.limit > 0
    }

    /// Returns the reader of the response.
    pub(crate) fn begin(self, metrics: Arc<TokenMetrics>) -> LlmCall {
        LlmCall {
            response: ResponseReader::new(self.format, self.asked.hides_usage),
            input_max: self.input,
            has_one_answer: self.answers() <= 1,
            output_max: self.limit.saturating_mul(self.answers()),
            request_bytes: self.body_bytes,
            has_outside_content: self.asked.has_outside_content,
            model: self.model,
            metrics,
        }
    }
}

fn not_allowed(model: &str) -> Problem {
    const REASON: &str = "model_not_allowed";
    let detail = format!("This API does not offer the model `{}`.", cut(model));
    let problem = Problem::new(
        StatusCode::FORBIDDEN,
        "/problems/not-entitled",
        "Not entitled",
        detail,
    );
    let mut problem = problem.with("reason", REASON);
    problem
        .headers_mut()
        .insert("x-tollgate-reason", HeaderValue::from_static(REASON));
    problem
}
