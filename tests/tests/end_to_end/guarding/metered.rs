//! The part of the upstream whose responses are measured. A request's query says how to answer it.
//!
//! | parameter | effect |
//! |---|---|
//! | `status=N`, `tokens=TEXT` | Sets the status, and the header `x-tokens-used`. |
//! | `trailer=TEXT` | Sends `x-tokens-used` as a trailer. |
//! | `hold` | Waits for [`Metered::release`] before it answers. |
//! | `late` | Waits for [`Metered::release`] after the first chunk. |
//! | `repeat=N` | Sends the first chunk N times instead of once. |
//! | `eager` | Answers without waiting for the request's body. Otherwise a broken body gets a 400. |
//! | `broken`, `endless` | Fails after the first chunk, or sends nothing more. |

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::Query;
use axum::http::{HeaderMap, Response};
use axum::routing::any;
use http_body_util::BodyExt;
use hyper::body::Frame;
use std::collections::{HashMap, VecDeque};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use tokio::sync::watch;

/// The body of every response, in two chunks.
pub(super) const CHUNKS: [&str; 2] = ["hello ", "world"];

#[derive(Clone, Default)]
pub(super) struct Metered {
    arrived: Arc<AtomicUsize>,
    uploaded: Arc<AtomicUsize>,
    gate: Arc<watch::Sender<()>>,
}

impl Metered {
    pub(super) fn router<S: Clone + Send + Sync + 'static>(&self) -> Router<S> {
        let metered = self.clone();
        let answer = move |Query(query), body: Body| metered.clone().answer(query, body);
        Router::new().route("/metered/{*rest}", any(answer))
    }

    /// How many requests have arrived.
    pub(super) fn arrived(&self) -> usize {
        self.arrived.load(Ordering::SeqCst)
    }

    /// How many bytes of request bodies have been read.
    pub(super) fn uploaded(&self) -> usize {
        self.uploaded.load(Ordering::SeqCst)
    }

    /// Answers the requests that have arrived with `hold` or `late`.
    pub(super) fn release(&self) {
        self.gate.send_replace(());
    }

    async fn answer(self, query: HashMap<String, String>, body: Body) -> Response<Body> {
        let mut gate = self.gate.subscribe();
        self.arrived.fetch_add(1, Ordering::SeqCst);
        let uploaded = self.uploaded.clone();
        let body = body.map_frame(move |frame| {
            uploaded.fetch_add(frame.data_ref().map_or(0, Bytes::len), Ordering::SeqCst);
            frame
        });
        if query.contains_key("eager") {
            tokio::spawn(body.collect());
        } else if body.collect().await.is_err() {
            return Response::builder().status(400).body(Body::empty()).unwrap();
        }
        if query.contains_key("hold") {
            gate.changed().await.unwrap();
        }
        let mut response = Response::builder().status(query.get("status").map_or("200", |s| &**s));
        if let Some(tokens) = query.get("tokens") {
            response = response.header("x-tokens-used", tokens);
        }
        let chunk = |index: usize| Step::Send(Frame::data(CHUNKS[index].into()));
        let repeat: usize = query.get("repeat").map_or(1, |n| n.parse().unwrap());
        let mut steps: VecDeque<_> = (0..repeat).map(|_| chunk(0)).collect();
        steps.push_back(Step::Flush);
        if query.contains_key("late") {
            steps.push_back(Step::Await(Box::pin(async move {
                gate.changed().await.unwrap();
            })));
        }
        steps.push_back(
            match (query.contains_key("broken"), query.contains_key("endless")) {
                (true, _) => Step::Fail,
                (_, true) => Step::Stall,
                _ => chunk(1),
            },
        );
        if let Some(tokens) = query.get("trailer") {
            response = response.header("trailer", "x-tokens-used");
            let mut trailers = HeaderMap::new();
            trailers.insert("x-tokens-used", tokens.parse().unwrap());
            steps.push_back(Step::Send(Frame::trailers(trailers)));
        }
        response.body(Body::new(Script(steps))).unwrap()
    }
}

enum Step {
    Send(Frame<Bytes>),
    Flush,
    Await(Pin<Box<dyn Future<Output = ()> + Send>>),
    Fail,
    Stall,
}

struct Script(VecDeque<Step>);

impl hyper::body::Body for Script {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        match self.0.pop_front() {
            None => Poll::Ready(None),
            Some(Step::Send(frame)) => Poll::Ready(Some(Ok(frame))),
            Some(Step::Fail) => Poll::Ready(Some(Err(io::ErrorKind::Other.into()))),
            Some(Step::Flush) => {
                context.waker().wake_by_ref();
                Poll::Pending
            }
            Some(Step::Await(mut event)) => {
                if event.as_mut().poll(context).is_ready() {
                    return self.poll_frame(context);
                }
                self.0.push_front(Step::Await(event));
                Poll::Pending
            }
            Some(Step::Stall) => {
                self.0.push_front(Step::Stall);
                Poll::Pending
            }
        }
    }
}
