//! A mock on loopback that stands for a billing system or a webhook's endpoint.

use axum::Router;
use axum::http::{HeaderMap, StatusCode, Uri, header};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use serde_json::Value;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};

/// A request that the mock got.
#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) path: String,
    headers: HeaderMap,
    pub(super) body: String,
}

impl Request {
    pub(super) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |it| it.to_str().unwrap())
    }

    pub(super) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap()
    }

    /// Verifies the request as the Standard Webhooks specification tells a receiver to.
    pub(super) fn is_signed_with(&self, secret: &str) -> bool {
        let key = STANDARD.decode(secret.strip_prefix("whsec_").unwrap());
        let key = hmac::Key::new(hmac::HMAC_SHA256, &key.unwrap());
        let (id, time) = (self.header("webhook-id"), self.header("webhook-timestamp"));
        let signed = format!("{id}.{time}.{}", self.body);
        let expected = format!(
            "v1,{}",
            STANDARD.encode(hmac::sign(&key, signed.as_bytes()))
        );
        let mut signatures = self.header("webhook-signature").split(' ');
        signatures.any(|signature| signature == expected)
    }
}

/// What the mock does with a request.
pub(super) enum Reply {
    /// Answers with this status and body.
    With(u16, &'static str),
    /// Never answers.
    Hang,
}

pub(super) struct Receiver {
    pub(super) address: SocketAddr,
    requests: Arc<Mutex<Vec<Request>>>,
    _runtime: Runtime,
}

impl Receiver {
    /// Starts a mock whose `reply` gets each request and all earlier ones.
    pub(super) fn start(
        reply: impl Fn(&Request, &[Request]) -> Reply + Send + Sync + 'static,
    ) -> Self {
        let requests: Arc<Mutex<Vec<Request>>> = Arc::default();
        let (seen, reply) = (requests.clone(), Arc::new(reply));
        let handle = move |uri: Uri, headers: HeaderMap, body: String| {
            let request = Request {
                path: uri.path().to_owned(),
                headers,
                body,
            };
            let mut seen = seen.lock().unwrap();
            let reply = reply(&request, &seen);
            seen.push(request);
            async move {
                let Reply::With(status, body) = reply else {
                    return std::future::pending().await;
                };
                let status = StatusCode::from_u16(status).unwrap();
                (status, [(header::LOCATION, "/moved")], body)
            }
        };
        let mut builder = Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).enable_all().build().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let address = listener.local_addr().unwrap();
        runtime.spawn(axum::serve(listener, Router::new().fallback(handle)).into_future());
        Self {
            address,
            requests,
            _runtime: runtime,
        }
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}/in", self.address)
    }

    pub(super) fn requests(&self) -> Vec<Request> {
        self.requests.lock().unwrap().clone()
    }
}
