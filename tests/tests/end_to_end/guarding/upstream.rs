//! The API behind the gateways. It counts requests and tells each one what arrived.

use super::metered::Metered;
use super::model_server::ModelServer;
use axum::body::Body;
use axum::extract::{ConnectInfo, Query, Request, State};
use axum::http::{Response, StatusCode};
use axum::response::IntoResponse;
use axum::routing::any;
use axum::{Extension, Router};
use http_body_util::BodyExt;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use serde_json::{Map, Value, json};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::net::TcpSocket;
use tokio::runtime::Runtime;
use tollgate_gateway::{Caller, Permit};
use tower::Layer;

pub(super) struct Upstream {
    pub(super) address: SocketAddr,
    pub(super) router: Router,
    pub(super) runtime: Runtime,
    pub(super) metered: Metered,
    pub(super) model: ModelServer,
    requests: Arc<AtomicU64>,
}

impl Upstream {
    pub(super) fn start() -> Self {
        let requests = Arc::default();
        let metered = Metered::default();
        let model = ModelServer::default();
        let router = Router::new()
            .route(
                "/echo",
                any(async |body: Body| Body::from_stream(body.into_data_stream())),
            )
            .route(
                "/never",
                any(async |_unread: Body| std::future::pending::<()>().await),
            )
            .route("/reply", any(reply))
            .route("/socket", any(socket))
            .merge(metered.router())
            .merge(model.router())
            .fallback(describe)
            .with_state(Arc::clone(&requests));
        let runtime = Runtime::new().unwrap();
        let address = serve(&runtime, router.clone());
        Self {
            address,
            router,
            runtime,
            metered,
            model,
            requests,
        }
    }

    /// How many requests were answered with a description or a WebSocket.
    pub(super) fn requests(&self) -> u64 {
        self.requests.load(Ordering::SeqCst)
    }
}

/// Serves a router on a free port for as long as the runtime lives.
pub(super) fn serve(runtime: &Runtime, router: Router) -> SocketAddr {
    serve_streams(runtime, router, 200)
}

/// The same, with at most this many streams on a connection of HTTP/2.
pub(super) fn serve_streams(runtime: &Runtime, router: Router, streams: u32) -> SocketAddr {
    let listener = runtime.block_on(async {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        socket.listen(4096).unwrap()
    });
    let address = listener.local_addr().unwrap();
    runtime.spawn(async move {
        loop {
            let (stream, peer) = listener.accept().await.unwrap();
            let service =
                TowerToHyperService::new(Extension(ConnectInfo(peer)).layer(router.clone()));
            tokio::spawn(async move {
                let mut http = auto::Builder::new(TokioExecutor::new());
                http.http1().max_headers(400);
                http.http2().max_concurrent_streams(streams);
                http.serve_connection_with_upgrades(TokioIo::new(stream), service)
                    .await
            });
        }
    });
    address
}

/// Answers with the `status`, the `body` and the headers that the query names.
async fn reply(Query(query): Query<Vec<(String, String)>>) -> Response<Body> {
    let (mut response, mut body) = (Response::builder(), String::new());
    for (name, value) in query {
        match &*name {
            "status" => response = response.status(&*value),
            "body" => body = value,
            _ => response = response.header(name, value),
        }
    }
    response.body(body.into()).unwrap()
}

async fn describe(State(requests): State<Arc<AtomicU64>>, request: Request) -> impl IntoResponse {
    requests.fetch_add(1, Ordering::SeqCst);
    let (head, body) = request.into_parts();
    let joined = |name| {
        let values = head.headers.get_all(name).iter();
        values
            .map(|value| String::from_utf8_lossy(value.as_bytes()))
            .collect::<Vec<_>>()
            .join(" | ")
    };
    let headers: Map<String, Value> = head
        .headers
        .keys()
        .map(|name| (name.to_string(), joined(name).into()))
        .collect();
    let body = body
        .collect()
        .await
        .map(|body| body.to_bytes())
        .unwrap_or_default();
    let description = json!({
        "request": format!("{} {}", head.method, head.uri),
        "headers": headers,
        "body": String::from_utf8_lossy(&body),
        "caller": head.extensions.get::<Caller>().map(Caller::customer),
    });
    (
        [("connection", "x-hop"), ("x-hop", "1")],
        description.to_string(),
    )
}

/// Agrees to a WebSocket with the sample key of RFC 6455, and then sends every byte back.
async fn socket(State(requests): State<Arc<AtomicU64>>, request: Request) -> impl IntoResponse {
    requests.fetch_add(1, Ordering::SeqCst);
    // There is one only behind the layer.
    let permit = request.extensions().get::<Permit>().cloned();
    tokio::spawn(async move {
        if let Ok(upgraded) = hyper::upgrade::on(request).await {
            let (mut from, mut to) = tokio::io::split(TokioIo::new(upgraded));
            tokio::select! {
                _ = tokio::io::copy(&mut from, &mut to) => {}
                _ = async { permit.as_ref().unwrap().ended().await }, if permit.is_some() => {}
            }
        }
    });
    (
        StatusCode::SWITCHING_PROTOCOLS,
        [
            ("connection", "upgrade"),
            ("upgrade", "websocket"),
            ("sec-websocket-accept", "s3pPLMBiTxaQ9kYGzzhZRbK+xOo="),
        ],
    )
}
