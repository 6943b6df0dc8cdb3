//! Requests, recorded responses, and what they cost.

use super::call::Basis;
use super::{CallEnding, LlmCall, LlmRequest};
use crate::problem::Problem;
use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use http::{HeaderMap, header};
use proptest::prelude::Rng;
use proptest::test_runner::{RngAlgorithm, TestRng};
use serde_json::{Value, json};
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;
use tollgate_core::model::llm::{LlmFormat, LlmTable};

const CHAT: &str = "/v1/chat/completions";
const MESSAGES: &str = "/v1/messages";
const GEMINI: &str = "/v1beta/models/small:streamGenerateContent?alt=sse";
const PLAIN: &str = r#"{"model":"small"}"#;
const WHOLE: CallEnding = CallEnding {
    has_failed: false,
    is_complete: true,
    lasted: Duration::ZERO,
};
const CUT: CallEnding = CallEnding {
    is_complete: false,
    ..WHOLE
};

/// Each sample, its path, and its uncached input, cached input and output.
const SAMPLES: [(&str, &str, [u64; 3]); 8] = [
    ("chat.json", CHAT, [33, 0, 3]),
    ("chat.sse", CHAT, [1, 32, 3]),
    ("completions.sse", "/v1/completions", [4, 0, 3]),
    ("responses.json", "/v1/responses", [1, 32, 3]),
    ("responses.sse", "/v1/responses", [1, 32, 3]),
    ("messages.json", MESSAGES, [1, 32, 3]),
    ("messages.sse", MESSAGES, [1, 32, 3]),
    ("gemini.sse", GEMINI, [1, 32, 3]),
];

fn sample(name: &str) -> String {
    std::fs::read_to_string(format!("testdata/llm/{name}")).unwrap()
}

/// Reads a request to a model whose meters `in` and `out` count its input and its output.
fn request(path: &str, body: &str) -> Result<(LlmRequest, String), Problem> {
    let prices = |input, output| json!({"input": input, "cached_input": input, "cache_write": input, "output": output});
    let cost = json!({"in": prices("1", "0"), "out": prices("0", "1")});
    let model = json!({"id": "small", "context": 8000, "max_output": 100, "cost": cost});
    let mut models = LlmTable::default();
    models.extend(vec![serde_json::from_value(model).unwrap()], [].into());
    let format = match path {
        MESSAGES => LlmFormat::Anthropic,
        _ if path.starts_with("/v1beta") => LlmFormat::Gemini,
        _ => LlmFormat::OpenAi,
    };
    let route = serde_json::from_value(json!({"llm": format, "when_short": "refuse"})).unwrap();
    LlmRequest::read(&route, &models, &path.parse().unwrap(), body.as_bytes())
}

fn call(path: &str, body: &str, is_stream: bool, encoding: &str) -> LlmCall {
    let mut call = request(path, body).unwrap().0.begin(Arc::default());
    let kind = if is_stream {
        "text/event-stream; charset=utf-8"
    } else {
        "application/json"
    };
    let headers = [
        (header::CONTENT_TYPE, kind),
        (header::CONTENT_ENCODING, encoding),
    ];
    call.read_head(&HeaderMap::from_iter(
        headers.map(|(name, value)| (name, value.parse().unwrap())),
    ));
    call
}

/// Feeds a response in pieces of random lengths, and returns what the client gets.
fn feed(call: &mut LlmCall, response: &[u8], seed: u8) -> Vec<u8> {
    let mut rng = TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]);
    let (mut rest, mut shown) = (Bytes::copy_from_slice(response), Vec::new());
    while !rest.is_empty() {
        let length = 1 + rng.next_u32() as usize % (1 << (seed % 12));
        let mut piece = rest.split_to(length.min(rest.len()));
        call.read(&mut piece);
        shown.extend(piece);
    }
    shown
}

fn charge(call: &LlmCall, ending: CallEnding) -> (Basis, [u64; 3]) {
    let (basis, [tokens, ..]) = call.passes(ending);
    (basis, [tokens.input, tokens.cached_input, tokens.output])
}

#[test]
fn every_sample_has_its_usage_wherever_it_is_split_and_if_it_is_compressed() {
    for (name, path, tokens) in SAMPLES {
        let plain = sample(name).into_bytes();
        let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
        gzip.write_all(&plain).unwrap();
        for (encoding, response) in [("identity", plain), ("gzip", gzip.finish().unwrap())] {
            for seed in 0..120 {
                let mut call = call(path, PLAIN, name.contains(".sse"), encoding);
                assert_eq!(feed(&mut call, &response, seed), response);
                assert_eq!(
                    charge(&call, WHOLE),
                    (Basis::Reported, tokens),
                    "{name}, {encoding}, seed {seed}"
                );
            }
        }
    }
}

#[test]
fn a_sample_that_is_cut_anywhere_costs_something_and_no_more_than_its_hold() {
    for (name, path, tokens) in SAMPLES {
        let mut call = call(path, PLAIN, name.contains(".sse"), "identity");
        for (at, byte) in sample(name).bytes().enumerate() {
            let (basis, [input, cached, output]) = charge(&call, CUT);
            assert!(
                basis == Basis::Estimated || [input, cached, output] == tokens,
                "{name} at {at}"
            );
            assert!(
                (1..=call.request.bounds().0).contains(&(input + cached))
                    && (1..=100).contains(&output)
            );
            feed(&mut call, &[byte], 0);
        }
    }
}

#[test]
fn a_client_that_has_not_asked_for_usage_sees_every_chunk_but_that_one() {
    for newline in ["\n", "\r\n"] {
        let stream = sample("chat.sse").replace('\n', newline);
        let end = newline.repeat(2);
        let expected: String = stream
            .split_inclusive(&end)
            .filter(|it| !it.contains(r#""usage""#))
            .collect();
        assert!(expected.len() < stream.len());
        for seed in 0..120 {
            let mut call = call(CHAT, r#"{"model":"small","stream":true}"#, true, "identity");
            assert_eq!(
                String::from_utf8(feed(&mut call, stream.as_bytes(), seed)).unwrap(),
                expected,
                "seed {seed}"
            );
            assert_eq!(charge(&call, WHOLE), (Basis::Reported, [1, 32, 3]));
        }
    }
}

#[test]
fn a_response_without_credible_usage_costs_its_hold_or_an_estimate() {
    let usage =
        |output| format!(r#"{{"usage":{{"prompt_tokens":5,"completion_tokens":{output}}}}}"#);
    let quoted = json!({"choices": [{"message": {"content": usage("1")}}]}).to_string();
    let hold = (Basis::Hold, [PLAIN.len() as u64 + 256, 0, 100]);
    for (response, expected) in [
        (usage("101"), (Basis::AboveHold, [5, 0, 101])),
        (usage("-1"), hold),
        (usage("99999999999999999999999"), hold),
        (usage("1.5"), hold),
        (quoted, (Basis::Estimated, [5, 0, 15])),
        ("<html>".to_owned(), (Basis::Estimated, [5, 0, 0])),
        ("[".repeat(100_000), (Basis::Estimated, [5, 0, 0])),
    ] {
        let mut call = call(CHAT, PLAIN, false, "identity");
        feed(&mut call, response.as_bytes(), 11);
        assert_eq!(charge(&call, WHOLE), expected, "{response:.80}");
    }
    let failed = CallEnding {
        has_failed: true,
        ..WHOLE
    };
    assert_eq!(
        charge(&call(CHAT, PLAIN, false, "identity"), failed),
        (Basis::Failed, [0; 3])
    );
}

#[test]
fn the_forwarded_request_carries_the_limit_that_was_held() {
    for (path, body, output, written) in [
        (
            CHAT,
            PLAIN,
            100,
            json!({"max_tokens": 100, "max_completion_tokens": 100}),
        ),
        (
            CHAT,
            r#"{"model":"SMALL","max_tok\u0065ns":7,"n":3}"#,
            21,
            json!({"max_tokens": 7}),
        ),
        (
            CHAT,
            r#"{"model":"small","max_tokens":7,"n_predict":-1}"#,
            7,
            json!({"n_predict": 7}),
        ),
        (
            CHAT,
            r#"{"model":"small","stream":true}"#,
            100,
            json!({"stream_options": {"include_usage": true}}),
        ),
        (
            "/v1/completions",
            r#"{"model":"small","prompt":["a","b"]}"#,
            200,
            json!({"max_tokens": 100}),
        ),
        (
            "/v1/responses",
            PLAIN,
            100,
            json!({"max_output_tokens": 100, "max_tokens": null}),
        ),
        ("/v1/embeddings", PLAIN, 0, json!({"max_tokens": null})),
        (
            MESSAGES,
            r#"{"model":"small","max_tokens":9000}"#,
            100,
            json!({"max_tokens": 100}),
        ),
        (
            GEMINI,
            r#"{"generation_config":{"max_output_tokens":9}}"#,
            9,
            json!({"generationConfig": {"maxOutputTokens": 9}}),
        ),
    ] {
        let (request, forwarded) = request(path, body).unwrap();
        assert_eq!(
            request.hold(),
            [("in", body.len() as u64 + 256), ("out", output)],
            "{body}"
        );
        let forwarded: Value = serde_json::from_str(&forwarded).unwrap();
        for (key, value) in written.as_object().unwrap() {
            assert_eq!(&forwarded[key], value, "{body}");
        }
    }
}

#[test]
fn a_client_cannot_lower_its_input_by_forcing_an_estimate() {
    let outside = call(
        CHAT,
        r#"{"model":"small","conversation":"a"}"#,
        true,
        "identity",
    );
    assert!(outside.needs_report() && !call(CHAT, PLAIN, true, "identity").needs_report());
    let several = r#"{"model":"small","n":2}"#;
    let mut call = call(CHAT, several, true, "identity");
    feed(&mut call, sample("chat.sse").as_bytes(), 0);
    assert_eq!(charge(&call, WHOLE).1[..2], [1, 32]);
    assert!(request("/v1/responses", several).is_err());
}

#[test]
fn outside_content_holds_the_whole_context() {
    for (path, fields) in [
        (
            CHAT,
            r#""messages":[{"content":[{"type":"image_url","image_url":{"url":"a"}}]}]"#,
        ),
        (
            CHAT,
            r#""messages":[{"content":[{"type":"text","image\u005furl":"a"}]}]"#,
        ),
        ("/v1/responses", r#""previous_response_id":"a""#),
        ("/v1/responses", r#""input":[{"id":"msg_a"}]"#),
        ("/v1/responses", r#""prompt":{"id":"pmpt_a"}"#),
        (
            CHAT,
            r#""messages":[{"content":[{"type":"text","type":"file"}]}]"#,
        ),
        (CHAT, r#""messages":[{"content":[{"type":"hologram"}]}]"#),
        (
            CHAT,
            r#""messages":[{"role":"assistant","audio":{"id":"a"}}]"#,
        ),
        (CHAT, r#""enable_search":true"#),
        (
            MESSAGES,
            r#""messages":[{"content":[{"type":"document","source":{"type":"url"}}]}]"#,
        ),
        (MESSAGES, r#""tools":[{"type":"web_search_20250305"}]"#),
        (
            GEMINI,
            r#""contents":[{"parts":[{"fileData":{"fileUri":"a"}}]}]"#,
        ),
        (GEMINI, r#""tools":[{"googleSearch":{}}]"#),
    ] {
        let body = format!(r#"{{"model":"small",{fields}}}"#);
        assert_eq!(
            request(path, &body).unwrap().0.hold()[0],
            ("in", 8000),
            "{fields}"
        );
    }
}

#[test]
fn a_request_that_servers_could_read_differently_is_refused() {
    for (body, message) in [
        ("model=small", "not a valid JSON object"),
        (
            r#"{"model":"small"} {"model":"large"}"#,
            "trailing characters",
        ),
        (r#"{"model":"small","mod\u0065l":"large"}"#, "appears twice"),
        (r#"{"model":"small","Model":"large"}"#, "appears twice"),
        (
            r#"{"model":"small","max_tokens":1,"max_tokens":99}"#,
            "appears twice",
        ),
        (r#"{"model":"small","MAX_TOKENS":999}"#, "as `max_tokens`"),
        (r#"{"model":"small","max_to\u212aens":999}"#, "ASCII"),
        (r#"{"model":"small","n":"5"}"#, "a whole number"),
        (r#"{"model":"large"}"#, "does not offer the model `large`"),
        (r#"{"model":"small","n":-4294967292}"#, "from 1 to"),
        ("{}", "`model` is required"),
    ] {
        let problem = request(CHAT, body).err().expect(body);
        assert!(
            problem.status().is_client_error() && problem.detail().contains(message),
            "{}",
            problem.detail()
        );
    }
}

#[test]
fn a_last_line_without_an_end_reaches_the_client() {
    for line in [r#"{"error":"overloaded"}"#, "data: [DONE]", "data:[DONE]\r"] {
        let mut call = call(CHAT, r#"{"model":"small","stream":true}"#, true, "identity");
        let mut shown = Bytes::from(line);
        call.read(&mut shown);
        assert_eq!(shown, line);
    }
}

#[test]
fn a_stop_costs_one_token_for_each_short_chunk_whatever_else_it_has() {
    for delta in [
        json!({"content": " the"}),
        json!({"tool_calls": [{"index": 0, "type": "function", "function": {"arguments": "abc"}}]}),
        json!({"reasoning": " the", "reasoning_details": [{"type": "reasoning.text", "text": " the"}]}),
    ] {
        let mut call = call(CHAT, PLAIN, true, "identity");
        let event = format!("data: {}\n\n", json!({"choices": [{"delta": delta}]}));
        feed(&mut call, event.repeat(20).as_bytes(), 5);
        assert_eq!(
            charge(&call, CUT),
            (Basis::Estimated, [5, 0, 20]),
            "{delta}"
        );
    }
}

#[test]
fn an_answer_is_read_to_its_end_if_it_has_an_advisor_or_costs_less_than_its_input() {
    let long = json!({"model": "small", "system": "a".repeat(500)}).to_string();
    let advised =
        json!({"model": "small", "tools": [{"type": "advisor_1", "model": "small"}]}).to_string();
    for (body, needs_it_after_the_start) in [(long, false), (advised, true)] {
        let mut call = call(MESSAGES, &body, true, "identity");
        assert!(call.needs_report());
        feed(
            &mut call,
            b"data: {\"message\":{\"usage\":{\"input_tokens\":9}}}\n\n",
            5,
        );
        assert_eq!(call.needs_report(), needs_it_after_the_start);
    }
}
