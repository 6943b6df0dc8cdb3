//! The requests of real clients and the answers of real providers: what is held, forwarded and charged.

use super::{Connection, Response, Setup, bearer, key_id, licenses};
use crate::process::{get, run, until};
use serde_json::{Value, json};

const PRICES: &str = "cost.tokens = { input = 1, output = 1 }, \
    cost.spend = { input = 1, cached_input = 0.1, cache_write = 1.25, output = 5 }";

const ROUTES_AND_PLANS: &str = r#"
meter = [{ id = "tokens" }, { id = "spend" }]
plan = [
  { id = "tiny", limit = [{ name = "budget", meter = "tokens", quota = 320, window = "open" }] },
  { id = "modest", limit = [{ name = "budget", meter = "tokens", quota = 50_000, window = "open" }] },
  { id = "ample" },
  { id = "top", features = { large = true } },
]
route = [
  { id = "openai", match = "POST /script/o/{*rest}", llm = "openai", when_short = "shorten" },
  { id = "anthropic", match = "POST /script/a/{*rest}", llm = "anthropic" },
  { id = "gemini", match = "POST /script/g/{*rest}", llm = "gemini" },
"#;

const CHAT: &str = "o/chat/completions";
const RESPONSES: &str = "o/responses";
const MESSAGES: &str = "a/messages";
const GEMINI: &str = "g/models/small:generateContent";

/// Starts a proxy whose catalog has these further routes and tables.
fn start(routes: &str, tables: &str) -> Setup {
    let catalog = format!(
        "{ROUTES_AND_PLANS}{routes}]\n{tables}\n{}",
        licenses(&["tiny", "modest", "ample", "top"])
    );
    let mut setup = Setup::with_catalog(&catalog).patient();
    std::fs::write(setup.dir().join("secret"), "sk-of-the-seller").unwrap();
    setup.start_edge(
        "",
        "upstream_secret = { header = \"authorization\", file = \"secret\" }",
    );
    setup
}

fn start_with_plain_models() -> Setup {
    let models = [
        ("small", "context = 200_000, max_output = 8192"),
        ("short", "context = 200_000, max_output = 1024"),
        ("local", "context = 16_000, max_output = 8000"),
        (
            "big",
            "context = 200_000, max_output = 8192, feature = 'large'",
        ),
    ];
    let models = models.map(|(id, more)| {
        format!(
            "{{ id = '{id}', {more}, {} }}",
            match id {
                "big" => PRICES.replace("output = 5", "output = 25"),
                _ => PRICES.to_owned(),
            }
        )
    });
    start("", &format!("model = [{}]", models.join(", ")))
}

/// A call, and what must be true of its outcome.
struct Case {
    name: &'static str,
    plan: &'static str,
    path: &'static str,
    request: Value,
    answer: Value,
    /// Values by their JSON pointer into `status`, `said`, `forwarded`, `tokens` and `spend`. What was said
    /// need only contain its value.
    expected: Value,
}

fn case(name: &'static str, plan: &'static str, path: &'static str, request: Value) -> Case {
    let answer = json!({"usage": {"input_tokens": 20, "output_tokens": 5}});
    Case {
        name,
        plan,
        path,
        request,
        answer,
        expected: json!({"/status": 200}),
    }
}

impl Case {
    fn answered(self, answer: Value) -> Self {
        Self { answer, ..self }
    }

    fn gives(self, expected: Value) -> Self {
        Self { expected, ..self }
    }

    fn send(&self, setup: &Setup, key: &str) -> Response {
        let mut request = self.request.clone();
        request
            .as_object_mut()
            .unwrap()
            .entry("model")
            .or_insert(json!("small"));
        let (body, mut connection) = (request.to_string(), Connection::open(setup.proxy));
        let (length, answer) = (
            format!("content-length: {}", body.len()),
            format!("x-answer: {}", self.answer),
        );
        let headers = [&*bearer(key), &length, &answer, "openai-project: another"];
        connection
            .send(&format!("POST /script/{}", self.path), &headers)
            .write(&body);
        connection.response()
    }
}

/// Makes each call with a key of its own, and reports all that went wrong.
fn judge(setup: &Setup, cases: &[Case]) {
    let calls = Vec::from_iter(cases.iter().map(|case| {
        let key = setup.key(case.plan).1;
        (case.send(setup, &key), key)
    }));
    let usage = until("the usage of every call", || {
        let usage = setup.usage_by_key();
        let mut served = calls.iter().filter(|it| it.0.status == 200);
        served
            .all(|(_, key)| usage[key_id(key)]["requests"] == 1)
            .then_some(usage)
    });
    let mut wrong = Vec::new();
    for (case, (response, key)) in cases.iter().zip(&calls) {
        let units = |meter: &str| usage[key_id(key)][meter].as_u64().unwrap_or(0);
        let forwarded = response
            .header("x-request")
            .map(|it| it.parse::<Value>().unwrap());
        let outcome = json!({
            "status": response.status, "said": response.body, "forwarded": forwarded,
            "tokens": units("tokens"), "spend": units("spend"),
        });
        let holds = |(pointer, value): (&String, &Value)| match pointer.as_str() {
            "/said" => response.body.contains(value.as_str().unwrap()),
            _ => outcome.pointer(pointer).unwrap_or(&Value::Null) == value,
        };
        if !case.expected.as_object().unwrap().iter().all(holds) {
            wrong.push(format!(
                "{}: expected {}, found {outcome}",
                case.name, case.expected
            ));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn text_is_held_as_text_and_what_the_server_adds_is_held_too() {
    let said = json!({"type": "message", "id": "msg_a", "phase": "final", "content": [{"type": "output_text", "text": "Hi"}]});
    let function = json!({"type": "function", "name": "f", "parameters": {"type": "object", "properties": {"file": {}}}});
    let tools = json!({"type": "additional_tools", "tools": [{"type": "namespace", "name": "n", "tools": [function]}]});
    let reasonings =
        |count| json!({"input": vec![json!({"type": "reasoning", "id": "rs_a"}); count]});
    let thread =
        json!({"max_tokens": 9, "thread": {"type": "continue", "previous_message_id": "a"}});
    judge(
        &start_with_plain_models(),
        &[
            case(
                "a second turn",
                "modest",
                RESPONSES,
                json!({"input": [said]}),
            ),
            case(
                "tools in the input",
                "modest",
                RESPONSES,
                json!({"input": [tools]}),
            ),
            case("stored reasoning", "modest", RESPONSES, reasonings(1)),
            case("much stored reasoning", "modest", RESPONSES, reasonings(7))
                .gives(json!({"/status": 429, "/said": "item of reasoning"})),
            case(
                "a new member of a tool",
                "modest",
                MESSAGES,
                json!({"tools": [{"name": "f", "defer_loading": true}]}),
            ),
            case(
                "a new member of a message",
                "modest",
                MESSAGES,
                json!({"messages": [{"new": {"type": "unheard"}}]}),
            ),
            case(
                "snake case",
                "modest",
                GEMINI,
                json!({"contents": [{"parts": [{"text": "a", "thought_signature": "QQ"}]}]}),
            ),
            case("a thread", "modest", MESSAGES, thread)
                .gives(json!({"/status": 429, "/said": "Because of `thread`"})),
            case(
                "a new member at the top",
                "modest",
                CHAT,
                json!({"unheard": 1}),
            )
            .gives(json!({"/status": 429, "/said": "Because of `unheard`"})),
        ],
    );
}

#[test]
fn every_reported_token_is_charged_and_no_error_or_guess_is() {
    let setup = start_with_plain_models();
    let usage = |name, path, usage: Value| {
        case(name, "top", path, json!({})).answered(json!({"usage": usage}))
    };
    let chat = |name, more: Value| {
        let mut counts = json!({"prompt_tokens": 110, "completion_tokens": 2, "total_tokens": 112});
        counts
            .as_object_mut()
            .unwrap()
            .extend(more.as_object().unwrap().clone());
        usage(name, CHAT, counts)
    };
    let passes = |pass: Value| {
        let own = json!({"type": "message", "input_tokens": 200, "output_tokens": 10});
        json!({"usage": {"input_tokens": 200, "output_tokens": 10, "iterations": [pass, own]}})
    };
    let compaction =
        passes(json!({"type": "compaction", "input_tokens": 5000, "output_tokens": 300}));
    let advice =
        passes(json!({"type": "advisor_message", "input_tokens": 3000, "output_tokens": 900}));
    let advised =
        json!({"tools": [{"type": "advisor_20260301", "name": "advisor", "model": "big"}]});
    let compacting = json!({"max_tokens": 9, "system": "a".repeat(30_000), "context_management": {"edits": [{"type": "compact_20260112"}]}});
    let groq = json!([{"choices": [{"finish_reason": "stop"}], "x_groq": {"usage": {"prompt_tokens": 40, "completion_tokens": 300}}}]);
    let zeros = json!({"output": [{"content": [{"text": "The Nile"}]}], "usage": {"input_tokens": 0, "output_tokens": 0}});
    let (stored, free) = (
        json!({"previous_response_id": "a"}),
        json!({"/status": 200, "/tokens": 0}),
    );
    judge(
        &setup,
        &[
            case("a compaction", "top", MESSAGES, json!({}))
                .answered(compaction)
                .gives(json!({"/tokens": 5510})),
            case("the hold of a compaction", "modest", MESSAGES, compacting)
                .gives(json!({"/status": 429})),
            case("an advisor", "top", MESSAGES, advised.clone())
                .answered(advice)
                .gives(json!({"/spend": 250 + 3000 + 900 * 25})),
            case("an advisor without its feature", "ample", MESSAGES, advised)
                .gives(json!({"/status": 403})),
            case("an error", "top", CHAT, json!({}))
                .answered(json!({"error": {"code": 502}}))
                .gives(free.clone()),
            case("a failed response", "top", RESPONSES, stored.clone())
                .answered(json!({"status": "failed"}))
                .gives(free.clone()),
            case("a stream of an error", "top", MESSAGES, json!({}))
                .answered(json!([{"type": "error"}]))
                .gives(free),
            case("a blocked prompt", "top", GEMINI, json!({}))
                .answered(json!({"promptFeedback": {"blockReason": "SAFETY"}}))
                .gives(json!({"/tokens": 5, "/spend": 5})),
            case("zeros", "top", RESPONSES, stored)
                .answered(zeros)
                .gives(json!({"/tokens": 11 + 2})),
            case("an empty stream", "top", CHAT, json!({})).answered(json!([])).gives(json!({"/status": 200, "/tokens": 0})),
            case("a later zero", "top", MESSAGES, json!({}))
                .answered(json!([{"message": {"usage": {"input_tokens": 500}}}, {"usage": {"input_tokens": 0, "output_tokens": 5}}]))
                .gives(json!({"/tokens": 505})),
            chat("Mistral's cache", json!({"num_cached_tokens": 100})).gives(json!({"/spend": 30})),
            chat("DeepSeek's cache", json!({"prompt_cache_hit_tokens": 100}))
                .gives(json!({"/spend": 30})),
            chat(
                "a cache within the input",
                json!({"cache_read_input_tokens": 100}),
            )
            .gives(json!({"/spend": 30})),
            chat(
                "a cache in the total",
                json!({"cache_read_input_tokens": 200, "total_tokens": 312}),
            )
            .gives(json!({"/spend": 140})),
            chat(
                "a contradiction",
                json!({"total_tokens": 50, "holograms": 3}),
            )
            .gives(json!({"/tokens": 112})),
            usage("only a total", "o/embeddings", json!({"total_tokens": 3}))
                .gives(json!({"/tokens": 3, "/spend": 3})),
            case("Groq's stream", "top", CHAT, json!({"stream": true}))
                .answered(groq)
                .gives(json!({"/tokens": 340})),
        ],
    );
    let metrics = get(&setup.http, "/metrics").unwrap().1;
    for kind in ["contradictory", "unknown"] {
        let series =
            format!("tollgate_llm_usage_anomalies_total{{model=\"small\",kind=\"{kind}\"}} 1");
        assert!(metrics.contains(&series), "{metrics}");
    }
}

#[test]
fn a_forwarded_request_is_valid_for_its_endpoint_and_keeps_its_meaning() {
    let setup = start_with_plain_models();
    let thinking = |model| json!({"model": model, "max_tokens": 20_000, "thinking": {"budget_tokens": 10_000}});
    let long = json!({"model": "local", "messages": [{"content": "word".repeat(9000)}]});
    let thoughts = json!({"generationConfig": {"maxOutputTokens": 16_384, "thinking_config": {"thinking_budget": 9000}}});
    let unlimited =
        |tokens| json!({"/status": 200, "/tokens": tokens, "/forwarded": {"model": "small"}});
    judge(
        &setup,
        &[
            case(
                "thinking keeps its share",
                "top",
                MESSAGES,
                thinking("small"),
            )
            .gives(
                json!({"/forwarded/max_tokens": 8192, "/forwarded/thinking/budget_tokens": 4096}),
            ),
            case("no room for thinking", "top", MESSAGES, thinking("short"))
                .gives(json!({"/status": 400, "/said": "thinking"})),
            case("Gemini's thinking", "top", GEMINI, thoughts)
                .gives(json!({"/forwarded/generationConfig/thinkingConfig/thinkingBudget": 4500})),
            case(
                "a limit below 16",
                "tiny",
                RESPONSES,
                json!({"input": "Name a river in Africa."}),
            )
            .gives(json!({"/status": 429})),
            case("a router's thinking", "top", CHAT, json!({"max_tokens": 16_384, "min_tokens": 9000, "reasoning": {"max_tokens": 8000}}))
                .gives(json!({"/forwarded/reasoning/max_tokens": 4000, "/forwarded/min_tokens": 8192})),
            case("a limit of 0", "top", MESSAGES, json!({"max_tokens": 0}))
                .gives(json!({"/forwarded/max_tokens": 0})),
            case("a long prompt", "top", CHAT, long).gives(json!({"/forwarded/max_tokens": 3985})),
            case(
                "Anthropic's count",
                "top",
                "a/messages/count_tokens",
                json!({}),
            )
            .gives(unlimited(0)),
            case(
                "OpenAI's count",
                "top",
                "o/responses/input_tokens",
                json!({}),
            )
            .gives(unlimited(0)),
            case(
                "Gemini's count",
                "top",
                "g/models/small:countTokens",
                json!({}),
            )
            .gives(json!({"/status": 200, "/tokens": 0})),
            case("a compaction", "top", "o/responses/compact", json!({})).gives(unlimited(25)),
            case(
                "Gemini's embeddings",
                "top",
                "g/models/small:embedContent",
                json!({}),
            )
            .answered(json!({"usageMetadata": {"promptTokenCount": 4}}))
            .gives(json!({"/tokens": 4, "/forwarded": {}})),
            case("images", "top", "o/images/generations", json!({}))
                .gives(json!({"/status": 400, "/said": "cannot count"})),
            case("Ollama's own chat", "top", "o/api/chat", json!({}))
                .gives(json!({"/status": 400})),
        ],
    );
}

#[test]
fn the_sellers_account_is_private_in_both_directions() {
    let setup = start_with_plain_models();
    let response = case("", "top", CHAT, json!({})).send(&setup, &setup.key("top").1);
    let headers = [
        "x-had-project",
        "openai-organization",
        "x-ratelimit-remaining-tokens",
    ];
    assert_eq!(
        headers.map(|it| response.header(it)),
        [Some("false"), None, None]
    );
}

const HOSTED_ROUTES: &str = r#"
  { id = "deployment", match = "POST /script/deployments/big/chat/completions", llm = "openai", model = "big" },
  { id = "own", match = "POST /script/own/chat/completions", llm = "openai", text_fields = ["unheard"] },
"#;

const HOSTED_MODELS: &str = r#"
[[model]]
id = "big"
feature = "large"
context = 200_000
max_output = 100
cost.tokens = { input = 1, output = 1 }

[[model]]
id = "small"
context = 200_000
max_output = 100
image_tokens = 2000
stream_options = false
cost.tokens = { input = 1, output = 1 }
cost.spend = { input = 3, cached_input = 0.3, cache_write = 3.75, cache_write_1h = 6, output = 15 }
  [[model.surcharge]]
  above_input = 1000
  cost.spend = { input = 6, output = 22.5 }
  [[model.surcharge]]
  service_tier = "priority"
  cost.tokens = { input = 200, output = 200 }
"#;

#[test]
fn a_catalog_can_describe_a_hosted_provider() {
    let setup = start(HOSTED_ROUTES, HOSTED_MODELS);
    let image = |url: &str| json!({"type": "image_url", "image_url": {"url": url}});
    let images =
        |parts: Vec<Value>| json!({"service_tier": "default", "messages": [{"content": parts}]});
    let large = image(&format!("data:image/png;base64,{}", "A".repeat(500_000)));
    let cached = json!({"usage": {
        "input_tokens": 10, "output_tokens": 2, "cache_creation_input_tokens": 300,
        "cache_creation": {"ephemeral_1h_input_tokens": 100},
    }});
    let long = json!({"usage": {"input_tokens": 100, "cache_read_input_tokens": 1000, "output_tokens": 2}});
    let in_tier = |tier| json!({"service_tier": tier, "usage": {"prompt_tokens": 10, "completion_tokens": 1}});
    let (priority, refused) = (json!({"service_tier": "priority"}), json!({"/status": 429}));
    judge(
        &setup,
        &[
            case("a large image", "modest", CHAT, images(vec![large])),
            case(
                "many images",
                "modest",
                CHAT,
                images(vec![image("https://example.com/a"); 25]),
            )
            .gives(refused.clone()),
            case(
                "a document as an image",
                "modest",
                CHAT,
                images(vec![image("data:application/pdf;base64,AA")]),
            )
            .gives(refused.clone()),
            case("a cache for an hour", "top", MESSAGES, json!({}))
                .answered(cached)
                .gives(json!({"/spend": 30 + 750 + 600 + 30})),
            case("a long input", "top", MESSAGES, json!({}))
                .answered(long)
                .gives(json!({"/spend": 600 + 600 + 45})),
            case("a tier", "top", CHAT, priority.clone())
                .answered(in_tier("priority"))
                .gives(json!({"/tokens": 2200, "/spend": 45})),
            case("a tier that was not granted", "top", CHAT, priority.clone())
                .answered(in_tier("default"))
                .gives(json!({"/tokens": 11})),
            case("the hold of a tier", "modest", CHAT, priority).gives(refused),
            case(
                "a model by path",
                "ample",
                "deployments/big/chat/completions",
                json!({}),
            )
            .gives(json!({"/status": 403})),
            case(
                "a harmless member",
                "modest",
                "own/chat/completions",
                json!({"service_tier": "default", "unheard": 1}),
            ),
            case("no stream_options", "top", CHAT, json!({"stream": true}))
                .gives(json!({"/status": 200, "/forwarded/stream_options": null})),
        ],
    );

    let exported = run(setup.dir(), &["export"], &[]).out();
    for field in [
        "cache_write_1h = 12",
        "image_tokens",
        "text_fields",
        "stream_options = false",
        "model = \"big\"",
    ] {
        assert!(exported.contains(field), "{exported}");
    }
    setup.apply(&exported);
    assert_eq!(run(setup.dir(), &["export"], &[]).out(), exported);
    let wrong = exported.replace("model = \"big\"", "model = \"bug\"");
    std::fs::write(setup.dir().join("wrong.toml"), wrong).unwrap();
    let said = run(
        setup.dir(),
        &["apply", "-f", "wrong.toml", "--reason", "a test"],
        &[],
    );
    assert!(said.err().contains("the id of a model"), "{said}");
}
