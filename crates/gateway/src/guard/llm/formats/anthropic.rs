//! The messages of Anthropic.

use super::{
    Asked, Content, Count, Fields, Format, Meaning, SHARED_MEMBERS, Thinking, asked_limit,
    for_each_element, other_usage, read_shared, unknown_endpoint, write_limits,
};
use http::StatusCode;
use serde_json::{Value, json};
use tollgate_core::model::llm::Model;

pub(super) struct Anthropic;

/// The members of a request that make the server add no input. `thread` is looked at separately.
const MEMBERS: &str = "messages system stop_sequences output_config output_format inference_geo speed \
    compaction diagnostics server_timeout_minutes user_profile_id thread";

impl Format for Anthropic {
    fn read(
        &self,
        (path, _): (&str, &str),
        body: &mut Fields<'_>,
        content: &mut Content,
    ) -> Result<Asked, String> {
        let is_free = path.ends_with("/messages/count_tokens");
        if !is_free && !path.ends_with("/messages") {
            return Err(unknown_endpoint("/messages or /messages/count_tokens"));
        }
        content.read_top(body, &[SHARED_MEMBERS, MEMBERS]);
        content.read(body, &["messages", "system"]);
        if body.json("thread").is_some()
            && body.object("thread")?.word("type").as_deref() != Some("create")
        {
            content.note_outside("thread", "");
        }
        Ok(Asked {
            is_free,
            limit_min: Thinking::BUDGET_TOKENS.limit_min(body),
            compacts: compacts(body)?,
            ..read_shared(path, body)?
        })
    }

    fn limit(&self, _: &str, body: &mut Fields<'_>, _: &Model, tokens: u64) {
        Thinking::BUDGET_TOKENS.lower(body, asked_limit(body), tokens);
        write_limits(body, &["max_tokens"], tokens);
    }

    fn meaning(&self, path: &[u8], value: &[u8]) -> Option<Meaning> {
        let own = path.strip_prefix(b"/message").unwrap_or(path);
        if let Some(path) = own.strip_prefix(b"/usage/iterations/") {
            let kind = (path == b"type").then_some(Meaning::KindOfPass);
            return kind.or(count(path).map(Meaning::CountOfPass));
        }
        match own.strip_prefix(b"/usage/") {
            // The count in `message_start` is not that of the answer.
            Some(b"output_tokens") if own != path => None,
            Some(b"service_tier") => Some(Meaning::Tier),
            Some(b"speed") => (value == b"fast").then_some(Meaning::Tier),
            Some(path) => (count(path).map(Meaning::Count))
                .or_else(|| other_usage(path, "ephemeral_5m thinking_tokens web_fetch cost")),
            None => match own {
                b"/delta/stop_reason" => Some(Meaning::Finished),
                b"/delta/text"
                | b"/delta/thinking"
                | b"/delta/partial_json"
                | b"/content/text"
                | b"/content/thinking" => Some(Meaning::Text),
                _ => own.starts_with(b"/content/input/").then_some(Meaning::Text),
            },
        }
    }

    fn error(&self, status: StatusCode, _: &str, message: &str) -> Value {
        let kind = match status.as_u16() {
            401 => "authentication_error",
            402 => "billing_error",
            403 => "permission_error",
            413 => "request_too_large",
            429 => "rate_limit_error",
            500.. => "api_error",
            _ => "invalid_request_error",
        };
        json!({ "type": kind, "message": message })
    }
}

fn count(path: &[u8]) -> Option<Count> {
    Some(match path {
        b"input_tokens" => Count::OtherInput,
        b"cache_read_input_tokens" => Count::CachedInput,
        b"cache_creation_input_tokens" => Count::CacheWrite,
        b"cache_creation/ephemeral_1h_input_tokens" => Count::CacheWriteForAnHour,
        b"output_tokens" => Count::Output,
        _ => return None,
    })
}

/// True unless every edit of the context only clears parts of it.
fn compacts(body: &Fields<'_>) -> Result<bool, String> {
    let (management, mut compacts) = (
        body.object("context_management")?,
        body.json("compaction").is_some(),
    );
    for_each_element(management.json("edits").unwrap_or("[]"), |edit| {
        let kind = || Fields::parse(edit.as_bytes()).ok()?.word("type");
        compacts = compacts || !kind().is_some_and(|it| it.starts_with("clear_"));
    });
    Ok(compacts)
}
