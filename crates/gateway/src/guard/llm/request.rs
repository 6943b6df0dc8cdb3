//! [`LlmRequest`]: the most tokens that a request can use, and the request with that limit written in.

use super::call::LlmCall;
use super::content::Content;
use super::fields::Fields;
use super::formats::{self, Asked, Format};
use super::metrics::TokenMetrics;
use super::response::ResponseReader;
use crate::problem::{Problem, cut};
use http::{HeaderValue, StatusCode, Uri};
use percent_encoding::percent_decode_str;
use std::collections::BTreeSet;
use std::sync::Arc;
use tollgate_core::base::ids::Units;
use tollgate_core::model::account::Name;
use tollgate_core::model::llm::{ExactCost, LlmRoute, LlmTable, Model};

/// What a server's chat template may add to a request, such as a default system prompt, in tokens.
const TEMPLATE_TOKENS: u64 = 256;
/// The bytes of a token when the room for an answer is worked out. Most text has more.
const DENSE_BYTES_PER_TOKEN: u64 = 3;
/// A limit that Tollgate adds is never less than the context divided by this, or than `max_output`.
const CONTEXT_PER_SHORTEST_ANSWER: u64 = 16;
/// The shortest input that a server compacts by itself.
const COMPACTED_TOKENS_MIN: u64 = 50_000;
/// From this size on, a refusal explains that text is held by its bytes.
const LONG_TEXT_BYTES: u64 = 10_000;

/// A request to a known model.
pub(crate) struct LlmRequest {
    format: &'static dyn Format,
    path: String,
    body_bytes: u64,
    asked: Asked,
    content: Content,
    model: Arc<Model>,
    advisor: Option<Arc<Model>>,
    /// The most output tokens of each answer.
    limit: u64,
}

impl LlmRequest {
    /// Reads a request, and returns it with the body to forward. This takes time in proportion to the body.
    pub(crate) fn read(
        route: &LlmRoute,
        models: &LlmTable,
        uri: &Uri,
        json: &[u8],
    ) -> Result<(Self, String), Problem> {
        let (format, mut content) = (formats::of(route.llm), Content::new(&route.text_fields));
        let path = percent_decode_str(uri.path()).decode_utf8_lossy();
        let path = path.trim_end_matches('/').to_ascii_lowercase();
        let mut body = Fields::parse(json).map_err(Problem::malformed_body)?;
        let asked = format.read((&path, uri.query().unwrap_or("")), &mut body, &mut content);
        let asked = asked.map_err(Problem::malformed_body)?;
        let find = |name: &str| models.model(name).cloned().ok_or_else(|| not_allowed(name));
        let name = route.model.as_ref().or(asked.model.as_ref());
        let name = name.ok_or_else(|| Problem::malformed_body("The field `model` is required."))?;
        let mut request = Self {
            model: find(name)?,
            advisor: asked
                .advisor
                .as_ref()
                .map(|it| find(&it.model))
                .transpose()?,
            body_bytes: json.len() as u64,
            limit: 0,
            format,
            path,
            asked,
            content,
        };
        request.limit = request.first_limit()?;
        let json = request.limited(body);
        Ok((request, json))
    }

    fn first_limit(&self) -> Result<u64, Problem> {
        let (asked, model) = (&self.asked, &*self.model);
        let limit = match asked.limit {
            // A server refuses a prompt and a limit that together exceed its context.
            None if asked.shares_context => {
                let images = self
                    .content
                    .images
                    .saturating_mul(model.image_tokens.unwrap_or(0));
                let prompt = self.text_bytes() / DENSE_BYTES_PER_TOKEN / asked.prompts.max(1);
                let room = model.context.saturating_sub(prompt).saturating_sub(images);
                room.max(model.context / CONTEXT_PER_SHORTEST_ANSWER)
                    .max(self.limit_min())
            }
            limit => limit.unwrap_or(u64::MAX),
        };
        if model.max_output < asked.limit.unwrap_or(u64::MAX).min(asked.limit_min) {
            return Err(Problem::bad_request(format!(
                "This request needs room for {} tokens of output, but this API allows the model only {}. \
                 If the request turns on thinking, send it without.",
                asked.limit_min, model.max_output
            )));
        }
        Ok(limit.min(model.max_output))
    }

    /// The limit below which the request would be invalid or useless.
    fn limit_min(&self) -> u64 {
        self.asked
            .limit_min
            .min(self.asked.limit.unwrap_or(u64::MAX))
            .max(1)
    }

    fn limited(&self, mut body: Fields<'_>) -> String {
        if !self.asked.is_free {
            self.format
                .limit(&self.path, &mut body, &self.model, self.limit);
        }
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

    /// The further feature of a model that a tool names.
    pub(crate) fn advisor_feature(&self) -> Option<&str> {
        self.advisor.as_ref()?.feature.as_ref().map(Name::as_str)
    }

    /// The model of each of the [passes](super::reported::Passes).
    pub(super) fn models(&self) -> [&Model; 3] {
        [
            &self.model,
            &self.model,
            self.advisor.as_ref().unwrap_or(&self.model),
        ]
    }

    /// The service tier, unless the request leaves it to the provider.
    pub(super) fn tier(&self) -> Option<&str> {
        self.asked.tier.as_deref().filter(|it| *it != "auto")
    }

    pub(super) fn is_free(&self) -> bool {
        self.asked.is_free
    }

    pub(super) fn answers(&self) -> u64 {
        self.asked.answers.saturating_mul(self.asked.prompts)
    }

    /// The bytes of the request without its images and outside content.
    pub(super) fn text_bytes(&self) -> u64 {
        self.body_bytes.saturating_sub(self.content.other_bytes)
    }

    /// The most tokens that the text becomes. A token has at least one byte.
    pub(super) fn text_tokens(&self) -> u64 {
        (self.text_bytes() + TEMPLATE_TOKENS).saturating_add(self.content.tool_tokens())
    }

    /// True if the size of the request tells too little of its input for an estimate.
    pub(super) fn has_input_of_unknown_size(&self) -> bool {
        self.content.outside.is_some() || self.content.images > 0
    }

    /// True if the server may run passes that only the end of its response reports.
    pub(super) fn may_have_passes(&self) -> bool {
        self.advisor.is_some() || (self.asked.compacts && self.input_max() >= COMPACTED_TOKENS_MIN)
    }

    /// A sentence that says why the request holds much more than it will probably use.
    pub(crate) fn cause_of_hold(&self) -> Option<String> {
        let (content, model) = (&self.content, &*self.model);
        let unknown = |cause: &str| {
            format!(
                "Because of {cause}, the size of the input is not known in advance, so the request needs room \
                 for the model's whole context of {} tokens.",
                model.context
            )
        };
        Some(match (&content.outside, model.image_tokens) {
            (Some(name), _) => unknown(&format!("`{name}`")),
            (_, None) if content.images > 0 => unknown("an image"),
            _ if content.stored_reasonings > 0 => format!(
                "Each item of reasoning without `encrypted_content` needs room for {} tokens. Leave out those \
                 of earlier turns.",
                model.max_output
            ),
            (_, Some(tokens)) if content.images > 0 => {
                format!("Each image needs room for {tokens} tokens.")
            }
            _ if self.text_bytes() >= LONG_TEXT_BYTES => {
                "Text needs room for one token for each byte, but only its real tokens are charged."
                    .to_owned()
            }
            _ => return None,
        })
    }

    fn input_max(&self) -> u64 {
        let (content, model) = (&self.content, &*self.model);
        let context = model.context.saturating_mul(self.asked.prompts.max(1));
        let parts = [
            content.outside.as_ref().map_or(0, |_| context),
            content
                .images
                .saturating_mul(model.image_tokens.unwrap_or(context)),
            content.stored_reasonings.saturating_mul(model.max_output),
        ];
        parts
            .into_iter()
            .fold(self.text_tokens(), u64::saturating_add)
            .min(context)
    }

    /// The most input and output tokens of the answers.
    pub(super) fn bounds(&self) -> (u64, u64) {
        self.bounds_at(self.limit)
    }

    fn bounds_at(&self, limit: u64) -> (u64, u64) {
        (self.input_max(), limit.saturating_mul(self.answers()))
    }

    /// Works out a cost on each meter that the request's models have.
    pub(super) fn by_meter(&self, cost: impl Fn(&Name) -> ExactCost) -> Vec<(&str, Units)> {
        let meters: BTreeSet<_> = self
            .models()
            .into_iter()
            .flat_map(|it| it.cost.keys())
            .collect();
        meters
            .into_iter()
            .map(|meter| (meter.as_str(), cost(meter).units()))
            .collect()
    }

    /// The most that the request can cost on each meter.
    pub(crate) fn hold(&self) -> Vec<(&str, Units)> {
        self.hold_at(self.limit)
    }

    fn hold_at(&self, limit: u64) -> Vec<(&str, Units)> {
        let ((input, output), [model, _, advisor]) = (self.bounds_at(limit), self.models());
        let mut passes = vec![(model, (input, output))];
        if self.asked.compacts {
            // The answer may read the summary beside what was kept of the input.
            passes.push((
                model,
                (input.saturating_add(output).min(model.context), output),
            ));
        }
        if let Some(asked) = &self.asked.advisor {
            let output = asked.limit.unwrap_or(advisor.max_output);
            let [input, output] = [advisor.context, output].map(|it| it.saturating_mul(asked.uses));
            passes.push((advisor, (input, output)));
        }
        passes.retain(|_| !self.asked.is_free);
        self.by_meter(|meter| {
            let bounds = passes
                .iter()
                .map(|(model, tokens)| model.bound(meter, *tokens, self.tier()));
            bounds.sum()
        })
    }

    /// Lowers the output limit to what these units cover. Returns false if they cover no valid limit.
    pub(crate) fn shorten(&mut self, available: &[(&str, Units)]) -> bool {
        let fits = |limit| {
            let exceeds = |(meter, held): &(&str, Units)| {
                available.iter().any(|it| it.0 == *meter && it.1 < *held)
            };
            !self.hold_at(limit).iter().any(exceeds)
        };
        let (mut low, mut high) = (self.limit_min(), self.limit);
        if !self.asked.takes_limit || low > high || !fits(low) {
            return false;
        }
        while low < high {
            let middle = high - (high - low) / 2;
            (low, high) = if fits(middle) {
                (middle, high)
            } else {
                (low, middle - 1)
            };
        }
        self.limit = low;
        true
    }

    /// Returns the reader of the response.
    pub(crate) fn begin(self, metrics: Arc<TokenMetrics>) -> LlmCall {
        let hides_usage = self.asked.hides_usage && !self.model.omits_stream_options;
        LlmCall {
            response: ResponseReader::new(self.format, hides_usage),
            request: self,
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
