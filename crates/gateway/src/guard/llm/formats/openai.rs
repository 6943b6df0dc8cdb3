//! The chat completions, completions, responses and embeddings of OpenAI, and of servers that imitate them.

use super::{
    Asked, Content, Count, Fields, Format, Meaning, SHARED_MEMBERS, Thinking, asked_limit,
    for_each_element, other_usage, read_shared, unknown_endpoint, write_limits,
};
use http::StatusCode;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use tollgate_core::model::llm::Model;

pub(super) struct OpenAi;

/// The members of a request that make the server add no input.
const MEMBERS: &str = "messages input prompt instructions functions function_call parallel_tool_calls \
    max_tool_calls frequency_penalty presence_penalty logit_bias logprobs top_logprobs seed stop echo suffix \
    stream_options response_format text reasoning reasoning_effort verbosity prediction modalities audio \
    moderation include store background truncation user safety_identifier prompt_cache_key \
    prompt_cache_options prompt_cache_retention dimensions encoding_format client_metadata";
/// The same for servers and routers that imitate the API.
const MEMBERS_OF_OTHERS: &str = "min_p typical_p top_a repetition_penalty repeat_penalty repeat_last_n \
    length_penalty min_tokens random_seed stop_token_ids ignore_eos skip_special_tokens prompt_logprobs \
    add_generation_prompt continue_final_message add_special_tokens truncate_prompt_tokens \
    chat_template_kwargs structured_outputs guided_json guided_regex guided_choice guided_grammar grammar \
    json_schema cache_prompt cache_salt id_slot timings_per_token keep_alive priority request_id session_id \
    enable_thinking clear_thinking thinking_budget reasoning_format include_reasoning prompt_mode safe_prompt \
    provider transforms usage input_type output_dimension output_dtype";
/// Words in the paths of values in the usage that cost nothing more.
const HARMLESS_USAGE: &str = "time latency per_second cost context_details reasoning_tokens text_tokens \
    prediction_tokens cache_miss draft_tokens prompt_tokens_details/image prompt_tokens_details/video";
/// The lowest `max_output_tokens` that OpenAI accepts.
const RESPONSE_LIMIT_MIN: u64 = 16;
/// Where routers take a budget for thinking.
const THINKING: [Thinking; 2] = [
    Thinking::BUDGET_TOKENS,
    Thinking {
        object: "reasoning",
        field: "max_tokens",
        minimum: 1024,
    },
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Endpoint {
    Chat,
    Completions,
    Responses,
    Compact,
    InputTokens,
    Embeddings,
}

impl Endpoint {
    fn of(path: &str) -> Option<Self> {
        let ends = [
            ("/chat/completions", Self::Chat),
            ("/completions", Self::Completions),
            ("/responses", Self::Responses),
            ("/responses/compact", Self::Compact),
            ("/responses/input_tokens", Self::InputTokens),
            ("/embeddings", Self::Embeddings),
        ];
        ends.into_iter()
            .find_map(|(end, it)| path.ends_with(end).then_some(it))
    }
}

impl Format for OpenAi {
    fn read(
        &self,
        (path, _): (&str, &str),
        body: &mut Fields<'_>,
        content: &mut Content,
    ) -> Result<Asked, String> {
        let endpoint = Endpoint::of(path).ok_or_else(|| {
            unknown_endpoint("/completions, /responses, /responses/compact, /responses/input_tokens or /embeddings")
        })?;
        content.read_top(body, &[SHARED_MEMBERS, MEMBERS, MEMBERS_OF_OTHERS]);
        content.read(body, &["messages", "input", "instructions"]);
        // An object names a prompt that the server has stored.
        for_each_element(body.json("prompt").unwrap_or("[]"), |prompt| {
            if prompt.starts_with('{') {
                content.note_outside("prompt", prompt);
            }
        });
        let mut asked = read_shared(path, body)?;
        if body.get("background", "true or false")? == Some(true) {
            return Err("This API does not run requests in the background.".to_owned());
        }
        match endpoint {
            Endpoint::Chat | Endpoint::Completions => {
                (asked.prompts, asked.shares_context) = (prompts(body.json("prompt")), true);
                let options = body.object("stream_options")?;
                asked.hides_usage = body.get("stream", "true or false")? == Some(true)
                    && options.get("include_usage", "true or false")? != Some(true);
            }
            Endpoint::Responses => {
                (asked.limit_min, asked.shares_context) = (RESPONSE_LIMIT_MIN, true);
            }
            Endpoint::Compact => (asked.takes_limit, asked.limit) = (false, None),
            Endpoint::InputTokens => asked.is_free = true,
            Endpoint::Embeddings => {
                (asked.prompts, asked.answers, asked.takes_limit) =
                    (prompts(body.json("input")), 0, false);
            }
        }
        asked.limit_min = THINKING
            .iter()
            .map(|it| it.limit_min(body))
            .fold(asked.limit_min, u64::max);
        Ok(asked)
    }

    fn limit(&self, path: &str, body: &mut Fields<'_>, model: &Model, tokens: u64) {
        let (old, new) = ("max_tokens", "max_completion_tokens");
        let endpoint = Endpoint::of(path);
        if !matches!(
            endpoint,
            Some(Endpoint::Chat | Endpoint::Completions | Endpoint::Responses)
        ) {
            return;
        }
        for thinking in &THINKING {
            thinking.lower(body, asked_limit(body), tokens);
        }
        if body
            .counts(&["min_tokens"])
            .is_ok_and(|it| it.first() > Some(&tokens))
        {
            body.set("min_tokens", &tokens);
        }
        match endpoint {
            Some(Endpoint::Chat) => {
                body.remove(old);
                body.remove(new);
                let fields = [old, new].map(|field| model.limit_field.as_deref().unwrap_or(field));
                write_limits(body, &fields, tokens);
            }
            Some(Endpoint::Completions) => write_limits(body, &[old], tokens),
            _ => return write_limits(body, &["max_output_tokens"], tokens),
        }
        if body.json("stream") == Some("true") && !model.omits_stream_options {
            let mut options = body.object("stream_options").unwrap_or_default();
            options.set("include_usage", &true);
            let options = options.to_string();
            body.set("stream_options", &options);
        }
    }

    fn meaning(&self, path: &[u8], _: &[u8]) -> Option<Meaning> {
        let own = path
            .strip_prefix(b"/response")
            .or(path.strip_prefix(b"/x_groq"))
            .unwrap_or(path);
        Some(match own.strip_prefix(b"/usage/") {
            // Only the last event of a streamed response has its usage.
            Some(b"total_tokens") if path.starts_with(b"/response") => Meaning::Finished,
            Some(b"service_tier") => Meaning::Tier,
            Some(path) => {
                (count(path).map(Meaning::Count)).or_else(|| other_usage(path, HARMLESS_USAGE))?
            }
            None => match own {
                b"/service_tier" => Meaning::Tier,
                b"/choices/finish_reason" => Meaning::Finished,
                b"/timings/predicted_n" => Meaning::UsageOfOneAnswer,
                b"/choices/text" | b"/delta" => Meaning::Text,
                // The last event of a stream repeats the text.
                b"/output/content/text" | b"/output/arguments" if own == path => Meaning::Text,
                _ if path.starts_with(b"/choices/delta/")
                    || path.starts_with(b"/choices/message/") =>
                {
                    part_of_message(path)
                }
                _ => other_usage(own.strip_prefix(b"/tool_usage/")?, "")?,
            },
        })
    }

    fn error(&self, status: StatusCode, reason: &str, message: &str) -> Value {
        let (kind, code) = match status.as_u16() {
            _ if reason == "quota_exceeded" => ("insufficient_quota", "insufficient_quota"),
            429 => ("rate_limit_error", "rate_limit_exceeded"),
            401 => ("invalid_request_error", "invalid_api_key"),
            500.. => ("server_error", reason),
            _ => ("invalid_request_error", reason),
        };
        json!({ "message": message, "type": kind, "param": null, "code": code })
    }
}

/// Only these members of a message are produced by the model. `reasoning_details` repeats `reasoning`.
fn part_of_message(path: &[u8]) -> Meaning {
    let mut keys = path.rsplit(|byte| *byte == b'/');
    let last = keys.next().unwrap_or_default();
    let is_text = matches!(
        last,
        b"content" | b"text" | b"arguments" | b"reasoning" | b"reasoning_content" | b"refusal"
    );
    match is_text && !keys.any(|key| key == b"reasoning_details") {
        true => Meaning::Text,
        false => Meaning::Content,
    }
}

fn count(path: &[u8]) -> Option<Count> {
    let details = path
        .strip_prefix(b"prompt_tokens_details/")
        .or(path.strip_prefix(b"input_tokens_details/"));
    Some(match (path, details) {
        (b"prompt_tokens" | b"input_tokens", _) => Count::Input,
        (b"completion_tokens" | b"output_tokens", _) => Count::Output,
        (b"total_tokens", _) => Count::Total,
        (b"cached_tokens" | b"num_cached_tokens" | b"prompt_cache_hit_tokens", _)
        | (_, Some(b"cached_tokens")) => Count::CachedInput,
        (_, Some(b"cache_write_tokens")) => Count::CacheWrite,
        (b"cache_read_input_tokens", _) => Count::OuterCachedInput,
        (b"cache_creation_input_tokens", _) => Count::OuterCacheWrite,
        _ => return None,
    })
}

/// The number of prompts in a field. A list of numbers is one prompt in the form of tokens.
fn prompts(json: Option<&str>) -> u64 {
    let list = json.filter(|json| {
        json.strip_prefix('[')
            .is_some_and(|it| it.contains(['"', '[', '{']))
    });
    let list = list.and_then(|list| serde_json::from_str::<Vec<IgnoredAny>>(list).ok());
    list.map_or(1, |list| list.len() as u64)
}
