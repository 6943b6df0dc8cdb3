//! What differs between the APIs of providers. Each file implements [`Format`] for one of them.

mod anthropic;
mod gemini;
mod openai;

use super::content::Content;
use super::fields::{Fields, WORD_JSON_BYTES_MAX, for_each_element};
use crate::guard::SHOULD_RETRY;
use crate::problem::Problem;
use http::StatusCode;
use serde_json::Value;
use std::num::NonZeroU16;
use tollgate_core::model::llm::{LlmFormat, Model};

/// A provider's API. An error is a sentence for the client.
pub(super) trait Format: Sync {
    /// Reads a request with this path and query, and notes its input in `content`. The path is decoded.
    fn read(
        &self,
        target: (&str, &str),
        body: &mut Fields<'_>,
        content: &mut Content,
    ) -> Result<Asked, String>;

    /// Writes the most output tokens of each answer into a request that [`Self::read`] has accepted, and asks
    /// for its usage.
    fn limit(&self, path: &str, body: &mut Fields<'_>, model: &Model, tokens: u64);

    /// What the value at this path of a response or of a streamed event means. `value` is its beginning.
    fn meaning(&self, path: &[u8], value: &[u8]) -> Option<Meaning>;

    /// The member `error` of a refusal.
    fn error(&self, status: StatusCode, reason: &str, message: &str) -> Value;
}

pub(super) fn of(format: LlmFormat) -> &'static dyn Format {
    match format {
        LlmFormat::OpenAi => &openai::OpenAi,
        LlmFormat::Anthropic => &anthropic::Anthropic,
        LlmFormat::Gemini => &gemini::Gemini,
    }
}

/// Adds the member that a provider's SDKs read to a problem document.
pub(crate) fn with_error(format: LlmFormat, mut problem: Problem) -> Problem {
    let is_final = problem.headers_mut().contains_key(SHOULD_RETRY);
    let reason = match problem.member("reason").and_then(Value::as_str) {
        // Running calls hold the rest of the budget. Clients give up if they are told that it is spent.
        Some("quota_exceeded") if !is_final => "rate_limited",
        reason => reason.unwrap_or("request_failed"),
    };
    let error = of(format).error(problem.status(), reason, problem.detail());
    problem.with("error", error)
}

/// What a request asks for.
#[derive(Default)]
pub(super) struct Asked {
    pub(super) model: Option<String>,
    /// True for an endpoint that only counts tokens.
    pub(super) is_free: bool,
    /// False if the endpoint has no field for a limit.
    pub(super) takes_limit: bool,
    /// The client's limit for each answer.
    pub(super) limit: Option<u64>,
    /// The lowest limit that the provider accepts for this request.
    pub(super) limit_min: u64,
    /// True if servers may count the limit against the context.
    pub(super) shares_context: bool,
    pub(super) prompts: u64,
    /// The number of answers to each prompt, which is 0 for embeddings.
    pub(super) answers: u64,
    pub(super) tier: Option<String>,
    /// True if the server may first summarize the input, in a pass of its own.
    pub(super) compacts: bool,
    pub(super) advisor: Option<Advisor>,
    /// True if the request is for a stream, and the client has not asked for a chunk with the usage.
    pub(super) hides_usage: bool,
}

/// A second model that a tool lets the server ask.
pub(super) struct Advisor {
    pub(super) model: String,
    /// The most output tokens of each use.
    pub(super) limit: Option<u64>,
    pub(super) uses: u64,
}

/// The meaning of a value in a response.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Meaning {
    /// A number of tokens so far. A later value replaces it.
    Count(Count),
    /// A number of tokens of an entry in the list of passes, and the kind of that entry.
    CountOfPass(Count),
    KindOfPass,
    /// A number in the usage that is not known.
    UnknownUsage,
    /// The service tier that has served the request.
    Tier,
    /// A part of an error.
    Error,
    /// A piece of the answer.
    Text,
    /// An answer is complete.
    Finished,
    /// The server reports the usage of only one answer, however many it gives. llama.cpp does that.
    UsageOfOneAnswer,
    /// Anything else that the client must see.
    Content,
}

/// A number of tokens that a response can report.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Count {
    /// The input, including what a cache has read or written.
    Input,
    /// Input that is in no other count.
    OtherInput,
    CachedInput,
    CacheWrite,
    /// The part of [`Self::CacheWrite`] that is kept for an hour.
    CacheWriteForAnHour,
    /// Tokens of a cache that may or may not be part of [`Self::Input`]. Only the total tells.
    OuterCachedInput,
    OuterCacheWrite,
    Output,
    /// Output that is in no other count.
    OtherOutput,
    Total,
}

/// The limits of servers that imitate the providers' APIs. They can win over the standard field.
const OTHER_LIMITS: [&str; 7] = [
    "max_tokens",
    "max_completion_tokens",
    "max_output_tokens",
    "n_predict",
    "num_predict",
    "max_new_tokens",
    "max_tokens_to_sample",
];

/// The members of a request that all servers with the formats of OpenAI or Anthropic take to be settings.
const SHARED_MEMBERS: &str = "model stream temperature top_p top_k metadata tools tool_choice thinking \
    cache_control context_management service_tier max_tokens max_completion_tokens max_output_tokens \
    n_predict num_predict max_new_tokens max_tokens_to_sample n best_of n_cmpl";

/// Reads the fields that the formats of OpenAI and Anthropic share.
fn read_shared(path: &str, body: &Fields<'_>) -> Result<Asked, String> {
    // With these, a router or a server would take the model or the limit from somewhere else.
    let indirect = ["models", "fallbacks", "extra_body", "sampling_params"];
    if let Some(key) = indirect.into_iter().find(|key| body.json(key).is_some()) {
        return Err(format!("This API does not accept the field `{key}`."));
    }
    let mut answers = 1;
    for key in ["n", "best_of", "n_cmpl"] {
        let count = body.get::<NonZeroU16>(key, "a whole number from 1 to 65535")?;
        answers = count.map_or(answers, |it| answers.max(it.get().into()));
    }
    if answers > 1 && !path.ends_with("/completions") {
        return Err("This endpoint gives only one answer. Leave out `n`.".to_owned());
    }
    if body
        .json("model")
        .is_some_and(|it| it.len() > WORD_JSON_BYTES_MAX)
    {
        return Err("The name in `model` is too long.".to_owned());
    }
    // A limit of 0 fills a cache or echoes the prompt. For a chat, some servers take it to mean "no limit".
    let has_zero = body.json("max_tokens") == Some("0")
        && (path.ends_with("/messages")
            || (path.ends_with("/completions") && !path.ends_with("/chat/completions")));
    let fast = body.word("speed").filter(|it| it == "fast");
    Ok(Asked {
        model: body.get("model", "a string")?,
        takes_limit: true,
        limit: body
            .counts(&OTHER_LIMITS)?
            .into_iter()
            .chain(has_zero.then_some(0))
            .min(),
        prompts: 1,
        answers,
        tier: fast
            .or(body.word("service_tier"))
            .map(|it| it.to_ascii_lowercase()),
        advisor: advisor(body)?,
        ..Asked::default()
    })
}

/// The advisor among a request's tools. `OpenRouter` has its settings in `parameters`.
fn advisor(body: &Fields<'_>) -> Result<Option<Advisor>, String> {
    let mut found = Ok(None);
    for_each_element(body.json("tools").unwrap_or("[]"), |json| {
        if json.starts_with('{')
            && let Ok(known) = &mut found
        {
            found = match (read_advisor(json), known.take()) {
                (Ok(Some(_)), Some(_)) => {
                    Err("This API accepts only one advisor in `tools`.".to_owned())
                }
                (advisor, known) => advisor.map(|it| it.or(known)),
            };
        }
    });
    found
}

fn read_advisor(json: &str) -> Result<Option<Advisor>, String> {
    let tool = Fields::parse(json.as_bytes()).map_err(|error| format!("{error} See `tools`."))?;
    if !tool.word("type").is_some_and(|it| it.contains("advisor")) {
        return Ok(None);
    }
    let parameters = tool.object("parameters")?;
    let settings = if tool.json("model").is_some() {
        &tool
    } else {
        &parameters
    };
    Ok(Some(Advisor {
        model: settings
            .word("model")
            .ok_or("An advisor in `tools` must name its `model`.")?,
        limit: settings.counts(&OTHER_LIMITS)?.into_iter().max(),
        uses: settings.counts(&["max_uses"])?.pop().unwrap_or(1),
    }))
}

/// The refusal of a path that is none of these endpoints.
fn unknown_endpoint(endpoints: &str) -> String {
    format!("This API cannot count the tokens of this endpoint. The path must end in {endpoints}.")
}

/// Writes the limit into the `standard` fields, and into each other limit that the client has sent.
fn write_limits(body: &mut Fields<'_>, standard: &[&str], tokens: u64) {
    for key in OTHER_LIMITS {
        if body.remove(key) || standard.contains(&key) {
            body.set(key, &tokens);
        }
    }
}

/// Where a request states its budget for thinking, and the lowest budget that providers accept there.
struct Thinking {
    object: &'static str,
    field: &'static str,
    minimum: u64,
}

/// The room for the answer that a lowered limit leaves beside the thinking.
const ANSWER_MIN: u64 = 256;

impl Thinking {
    /// Anthropic's, which routers also accept in a chat.
    const BUDGET_TOKENS: Self = Self {
        object: "thinking",
        field: "budget_tokens",
        minimum: 1024,
    };

    fn budget<'a>(&self, owner: &'a Fields<'_>) -> Option<(Fields<'a>, u64)> {
        let mut object = owner.object(self.object).ok()?;
        object.respell(self.field);
        let budget = object.counts(&[self.field]).ok()?.pop()?;
        Some((object, budget))
    }

    /// The lowest limit that has room for the thinking and an answer, or 0 without a budget.
    fn limit_min(&self, owner: &Fields<'_>) -> u64 {
        self.budget(owner)
            .map_or(0, |(_, budget)| budget.min(self.minimum) + ANSWER_MIN)
    }

    /// Lets the budget keep its share when the limit changes from `asked` to `limit`.
    fn lower(&self, owner: &mut Fields<'_>, asked: Option<u64>, limit: u64) {
        let Some((mut object, budget)) = self.budget(owner) else {
            return;
        };
        let share = match asked {
            Some(asked) => budget.saturating_mul(limit) / asked.max(1),
            None => limit / 4 * 3,
        };
        object.set(self.field, &share.max(self.minimum).min(budget));
        let object = object.to_string();
        owner.set(self.object, &object);
    }
}

/// The lowest of the limits that a request has.
fn asked_limit(body: &Fields<'_>) -> Option<u64> {
    body.counts(&OTHER_LIMITS).ok()?.into_iter().min()
}

/// True if this value of a response, in any format, says that the call has failed.
pub(super) fn is_error(path: &[u8], value: &[u8]) -> bool {
    match path.strip_prefix(b"/response").unwrap_or(path) {
        b"/type" | b"/choices/finish_reason" => value == b"error",
        b"/status" => value == b"failed",
        path => path == b"/error" || path.starts_with(b"/error/"),
    }
}

/// The meaning of a value in the usage that is no count. It is unknown unless its path has one of the words
/// of values that cost nothing more, such as durations and the parts of a count.
fn other_usage(path: &[u8], harmless: &str) -> Option<Meaning> {
    let path = String::from_utf8_lossy(path);
    let is_harmless = harmless
        .split_ascii_whitespace()
        .any(|word| path.contains(word));
    (!is_harmless).then_some(Meaning::UnknownUsage)
}
