//! The checks that the targets in `fuzz/` make on this crate's private parsers.

use super::listener::TargetEncoder;
use crate::guard::llm::{CallEnding, LlmRequest};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, header};
use serde_json::{Value, json};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tollgate_core::model::llm::{LlmFormat, LlmTable};

const ENDPOINTS: [(LlmFormat, &str); 6] = [
    (LlmFormat::OpenAi, "/v1/chat/completions"),
    (LlmFormat::OpenAi, "/v1/completions"),
    (LlmFormat::OpenAi, "/v1/responses"),
    (LlmFormat::OpenAi, "/v1/embeddings"),
    (LlmFormat::Anthropic, "/v1/messages"),
    (
        LlmFormat::Gemini,
        "/v1beta/models/small:streamGenerateContent?alt=sse",
    ),
];

static MODELS: LazyLock<LlmTable> = LazyLock::new(|| {
    let prices = json!({"input": "1", "cached_input": "2", "cache_write": "3", "output": "5"});
    let model = json!({"id": "*", "context": 8000, "max_output": 100, "cost": {"tokens": prices}});
    let mut models = LlmTable::default();
    models.extend(vec![serde_json::from_value(model).unwrap()], [].into());
    models
});

fn read(choice: u8, body: &[u8]) -> Option<(LlmRequest, String)> {
    let (format, path) = ENDPOINTS[usize::from(choice) % ENDPOINTS.len()];
    let route = serde_json::from_value(json!({"llm": format, "when_short": "refuse"})).unwrap();
    LlmRequest::read(&route, &MODELS, &path.parse().unwrap(), body).ok()
}

/// The encoding does not depend on how the bytes arrive, and at most triples them.
pub fn request_target(piece: u8, input: &[u8]) {
    let [whole, in_pieces] = [usize::MAX, usize::from(piece) + 1].map(|size| {
        let (mut encoder, mut output) = (TargetEncoder::default(), Vec::new());
        for piece in input.chunks(size) {
            match encoder.skip(piece.len()) {
                true => output.extend_from_slice(piece),
                false => encoder.encode(piece, &mut output),
            }
        }
        output
    });
    assert_eq!(whole, in_pieces);
    assert!(whole.len() <= 3 * input.len());
}

/// A request that is accepted stays JSON, and writing its limit a second time changes nothing.
pub fn llm_request(choice: u8, body: &[u8]) {
    let Some((request, forwarded)) = read(choice, body) else {
        return;
    };
    drop(request.hold());
    if serde_json::from_slice::<Value>(body).is_ok() {
        serde_json::from_str::<Value>(&forwarded).unwrap();
    }
    if let Ok(again) = request.rewrite(forwarded.as_bytes()) {
        // The order of the keys may differ.
        let parse = |it: &str| serde_json::from_str::<Value>(it).ok();
        assert_eq!(parse(&again), parse(&forwarded));
    }
}

/// Neither the charge nor what the client gets depends on how a response arrives.
pub fn llm_response(choice: u8, response: &[u8]) {
    let kind = ["text/event-stream", "application/json"][usize::from(choice >> 3 & 1)];
    let encoding = ["identity", "identity", "gzip", "deflate"][usize::from(choice >> 4 & 3)];
    let head = [
        (header::CONTENT_TYPE, kind),
        (header::CONTENT_ENCODING, encoding),
    ];
    let head = HeaderMap::from_iter(head.map(|(name, it)| (name, HeaderValue::from_static(it))));
    let [whole, in_pieces] = [usize::MAX, 1 + 6 * usize::from(choice >> 6)].map(|size| {
        let (request, _) = read(choice & 7, br#"{"model":"m","stream":true}"#)?;
        let (mut call, mut shown) = (request.begin(Arc::default()), Vec::new());
        call.read_head(&head);
        for piece in response.chunks(size) {
            let mut piece = Bytes::copy_from_slice(piece);
            call.read(&mut piece);
            shown.extend(piece);
        }
        let ending = CallEnding {
            has_failed: false,
            is_complete: true,
            lasted: Duration::ZERO,
        };
        assert!(shown.len() <= response.len());
        Some((
            Vec::from_iter(call.finish(ending).into_iter().map(|it| it.1)),
            shown,
        ))
    });
    // A decoder may keep what precedes damage, or lose it.
    if encoding == "identity" {
        assert_eq!(whole, in_pieces);
    }
}
