//! The part of the upstream that streams chat completions. It reports 10 tokens of input, and as much
//! output as the request allows. Below `/script`, it gives the answer that the request's headers have.

use axum::Router;
use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse;
use axum::routing::post;
use hyper::body::Frame;
use serde_json::{Value, json};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::sync::{RwLock, RwLockWriteGuard, mpsc};

#[derive(Clone, Default)]
pub(super) struct ModelServer(Arc<RwLock<()>>);

impl ModelServer {
    /// Makes every answer wait after its first chunk, until the guard is dropped.
    pub(super) fn pause(&self) -> RwLockWriteGuard<'_, ()> {
        self.0.blocking_write()
    }

    pub(super) fn router<S: Clone + Send + Sync + 'static>(&self) -> Router<S> {
        let server = self.clone();
        let chat = async move |headers: HeaderMap, body: Bytes| {
            let request: Value = serde_json::from_slice(&body).unwrap();
            if let Some(status) = request["fail"].as_str() {
                return (
                    status.parse::<StatusCode>().unwrap(),
                    format!("{headers:?}"),
                )
                    .into_response();
            }
            let (sender, events) = mpsc::unbounded_channel();
            tokio::spawn(server.answer(request, sender));
            (
                [("content-type", "text/event-stream")],
                Body::new(Events(events)),
            )
                .into_response()
        };
        Router::new()
            .route("/llm/chat/completions", post(chat))
            .route("/script/{*rest}", post(scripted))
    }

    async fn answer(self, request: Value, sender: mpsc::UnboundedSender<Value>) {
        let _ = sender.send(json!({"choices": [{"delta": {"content": "Twelve bytes"}}]}));
        drop(self.0.read().await);
        if request["cut"] == true {
            let _ = sender.send(Value::Null);
        }
        let _ = sender.send(json!({"choices": [{"finish_reason": "length"}]}));
        if request["stream_options"]["include_usage"] == true {
            let usage = json!({"prompt_tokens": 10, "completion_tokens": request["max_tokens"]});
            let _ = sender.send(json!({"choices": [], "usage": usage}));
        }
    }
}

/// Answers with the header `x-answer`, which is a stream if it is a list. The response's headers show what
/// has arrived, and describe the seller's account.
async fn scripted(headers: HeaderMap, body: Bytes) -> impl IntoResponse {
    let answer = headers
        .get("x-answer")
        .map_or(&b"{}"[..], |it| it.as_bytes());
    let (kind, answer) = match serde_json::from_slice(answer).unwrap() {
        Value::Array(events) => {
            let lines = events
                .iter()
                .map(|event| ["data: ", &event.to_string(), "\n\n"].concat());
            ("text/event-stream", lines.collect())
        }
        answer => ("application/json", answer.to_string()),
    };
    let mut request: Value = serde_json::from_slice(&body).unwrap();
    for long in ["messages", "input"] {
        request.as_object_mut().unwrap().remove(long);
    }
    let head = [
        ("content-type", kind.to_owned()),
        ("x-request", request.to_string()),
        (
            "x-had-project",
            headers.contains_key("openai-project").to_string(),
        ),
        ("openai-organization", "the-seller".to_owned()),
        ("x-ratelimit-remaining-tokens", "9000000".to_owned()),
    ];
    (head, answer)
}

/// A stream of events, which a null breaks.
struct Events(mpsc::UnboundedReceiver<Value>);

impl hyper::body::Body for Events {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let frame = |event| match event {
            Value::Null => Err(io::ErrorKind::BrokenPipe.into()),
            event => Ok(Frame::data(format!("data: {event}\n\n").into())),
        };
        self.0.poll_recv(context).map(|event| event.map(frame))
    }
}
