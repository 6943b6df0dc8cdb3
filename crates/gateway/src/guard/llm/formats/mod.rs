//! What differs between the APIs of providers. Each file implements [`Format`] for one of them.

mod anthropic;
mod gemini;
mod openai;

use super::fields::Fields;
use super::scanner::{Scalar, Scanner};
use crate::problem::Problem;
use http::StatusCode;
use serde_json::Value;
use std::num::NonZeroU16;
use tollgate_core::model::llm::{LlmFormat, Model};

/// A provider's API. An error is a sentence for the client.
pub(super) trait Format: Sync {
    /// Reads a request. `path` is decoded. It may change the request so that the response has its usage.
    fn read(&self, path: &str, query: &str, body: &mut Fields<'_>) -> Result<Asked, String>;

    /// Writes the most output tokens of each answer into a request that [`Self::read`] has accepted.
    fn limit(&self, path: &str, body: &mut Fields<'_>, model: &Model, tokens: u64);

    /// What the value at this path of a response or of a streamed event means.
    fn meaning(&self, path: &[u8]) -> Option<Meaning>;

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
pub(crate) fn with_error(format: LlmFormat, problem: Problem) -> Problem {
    let reason = problem
        .member("reason")
        .and_then(Value::as_str)
        .unwrap_or("request_failed");
    let error = of(format).error(problem.status(), reason, problem.detail());
    problem.with("error", error)
}

/// What a request asks for.
pub(super) struct Asked {
    pub(super) model: String,
    /// The client's limit for each answer.
    pub(super) limit: Option<u64>,
    pub(super) prompts: u64,
    /// The number of answers to each prompt, which is 0 for embeddings.
    pub(super) answers: u64,
    /// True if the input has or names something other than text, so that its size says nothing.
    pub(super) has_outside_content: bool,
    /// True if Tollgate has asked for a chunk with the usage, and the client has not.
    pub(super) hides_usage: bool,
}

/// The meaning of a value in a response.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Meaning {
    /// A number of tokens so far. A later value replaces it.
    Count(Count),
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

/// The longest name of a model, with room for escapes.
const MODEL_JSON_BYTES_MAX: usize = 4096;
/// How much of a value's path is looked at.
const PATH_BYTES_MAX: usize = 127;

/// Reads the fields that the formats of OpenAI and Anthropic share.
fn read_shared(path: &str, body: &Fields<'_>, has_outside_content: bool) -> Result<Asked, String> {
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
        .is_some_and(|it| it.len() > MODEL_JSON_BYTES_MAX)
    {
        return Err("The name in `model` is too long.".to_owned());
    }
    Ok(Asked {
        model: body
            .get("model", "a string")?
            .ok_or("The field `model` is required.")?,
        limit: body.counts(&OTHER_LIMITS)?.into_iter().min(),
        prompts: 1,
        answers,
        has_outside_content,
        hides_usage: false,
    })
}

/// Writes the limit into the `standard` fields, and into each other limit that the client has sent.
fn write_limits(body: &mut Fields<'_>, standard: &[&str], tokens: u64) {
    for key in OTHER_LIMITS {
        if body.remove(key) || standard.contains(&key) {
            body.set(key, &tokens);
        }
    }
}

/// True if `is_text` holds for every value in these fields. What is not known to be text counts as outside
/// content, so that an unusual spelling can only raise the hold.
fn is_all_text(body: &Fields<'_>, keys: &[&str], is_text: impl Fn(&str, &str) -> bool) -> bool {
    let mut holds = true;
    for json in keys.iter().filter_map(|key| body.json(key)) {
        Scanner::default().feed(json.as_bytes(), |Scalar { path, start, .. }| {
            // A path can be a thousand times as long as its value, and only its first keys matter.
            let path = &path[..path.len().min(PATH_BYTES_MAX)];
            holds = holds
                && is_text(
                    &String::from_utf8_lossy(path),
                    &String::from_utf8_lossy(start),
                );
        });
    }
    holds
}

/// True if the path has one of these keys at this position.
fn has_key(path: &str, position: usize, keys: &[&str]) -> bool {
    path.split('/')
        .nth(position + 1)
        .is_some_and(|key| keys.contains(&key))
}
