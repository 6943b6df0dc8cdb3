//! The generation, the embeddings and the token counts of Gemini. Each field may also be spelled in snake case.

use super::{
    Asked, Content, Count, Fields, Format, Meaning, Thinking, for_each_element, other_usage,
    unknown_endpoint,
};
use http::StatusCode;
use serde_json::{Value, json};
use tollgate_core::model::llm::Model;

pub(super) struct Gemini;

const CONFIG: &str = "generationConfig";
const LIMIT: &str = "maxOutputTokens";
const ANSWERS: &str = "candidateCount";
const THINKING: Thinking = Thinking {
    object: "thinkingConfig",
    field: "thinkingBudget",
    minimum: 512,
};
/// The members of a request that make the server add no input.
const MEMBERS: &str = "model contents systemInstruction tools toolConfig safetySettings generationConfig labels \
    modelArmorConfig serviceTier store content requests taskType title outputDimensionality embedContentConfig";

/// The method of a path such as `/v1beta/models/NAME:generateContent`.
fn method(path: &str) -> &str {
    path.rsplit_once(':').map_or("", |(_, method)| method)
}

fn generates(path: &str) -> bool {
    matches!(method(path), "generatecontent" | "streamgeneratecontent")
}

impl Format for Gemini {
    fn read(
        &self,
        (path, query): (&str, &str),
        body: &mut Fields<'_>,
        content: &mut Content,
    ) -> Result<Asked, String> {
        let is_free = method(path) == "counttokens";
        if !generates(path)
            && !is_free
            && !matches!(method(path), "embedcontent" | "batchembedcontents")
        {
            return Err(unknown_endpoint(
                ":generateContent, :streamGenerateContent, :countTokens, :embedContent or :batchEmbedContents",
            ));
        }
        // Other parameters can set fields of the request, or take the usage out of the response.
        if !query
            .split('&')
            .all(|it| matches!(it, "" | "alt=sse" | "alt=json") || it.starts_with("key="))
        {
            return Err(
                "This API accepts only the query parameters `alt=sse`, `alt=json` and `key`."
                    .to_owned(),
            );
        }
        body.remove("model");
        content.read_top(body, &[MEMBERS]);
        content.read(
            body,
            &["contents", "systemInstruction", "content", "requests"],
        );
        let mut prompts = 0;
        for_each_element(body.json("requests").unwrap_or("[]"), |_| prompts += 1);
        let mut config = body.object(CONFIG)?;
        config.respell(LIMIT);
        config.respell(ANSWERS);
        let answers = config.counts(&[ANSWERS])?.pop().unwrap_or(1);
        let call = path
            .split_once("/models/")
            .and_then(|(_, call)| call.rsplit_once(':'));
        Ok(Asked {
            model: call.map(|(model, _)| model.to_owned()),
            is_free,
            takes_limit: generates(path),
            limit: config.counts(&[LIMIT])?.pop(),
            limit_min: THINKING.limit_min(&config),
            prompts: if generates(path) { 1 } else { prompts.max(1) },
            answers: if generates(path) { answers } else { 0 },
            tier: body.word("serviceTier").map(|it| it.to_ascii_lowercase()),
            ..Asked::default()
        })
    }

    fn limit(&self, path: &str, body: &mut Fields<'_>, _: &Model, tokens: u64) {
        if !generates(path) {
            return;
        }
        let mut config = body.object(CONFIG).unwrap_or_default();
        config.respell(LIMIT);
        let asked = config.counts(&[LIMIT]).unwrap_or_default().pop();
        config.set(LIMIT, &tokens);
        THINKING.lower(&mut config, asked, tokens);
        let config = config.to_string();
        body.set(CONFIG, &config);
    }

    fn meaning(&self, path: &[u8], _: &[u8]) -> Option<Meaning> {
        Some(match path {
            b"/usageMetadata/promptTokenCount" => Meaning::Count(Count::Input),
            b"/usageMetadata/toolUsePromptTokenCount" => Meaning::Count(Count::OtherInput),
            b"/usageMetadata/cachedContentTokenCount" => Meaning::Count(Count::CachedInput),
            b"/usageMetadata/candidatesTokenCount" => Meaning::Count(Count::Output),
            b"/usageMetadata/thoughtsTokenCount" => Meaning::Count(Count::OtherOutput),
            b"/usageMetadata/totalTokenCount" => Meaning::Count(Count::Total),
            b"/usageMetadata/serviceTier" => Meaning::Tier,
            b"/candidates/finishReason" | b"/promptFeedback/blockReason" => Meaning::Finished,
            b"/candidates/content/parts/text" => Meaning::Text,
            _ if path.starts_with(b"/candidates/content/parts/functionCall/") => Meaning::Text,
            _ => other_usage(path.strip_prefix(b"/usageMetadata/")?, "Details cost")?,
        })
    }

    fn error(&self, status: StatusCode, _: &str, message: &str) -> Value {
        let name = match status.as_u16() {
            401 => "UNAUTHENTICATED",
            402 | 403 => "PERMISSION_DENIED",
            429 => "RESOURCE_EXHAUSTED",
            500.. => "UNAVAILABLE",
            _ => "INVALID_ARGUMENT",
        };
        json!({ "code": status.as_u16(), "message": message, "status": name })
    }
}
