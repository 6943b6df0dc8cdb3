//! An HTTP/2 client with one connection, for tests that are not asynchronous.

use crate::process::DEADLINE;
use axum::body::Body;
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::net::SocketAddr;
use tokio::net::TcpStream;
use tokio::runtime::{Handle, Runtime};

pub(super) struct Http2Client {
    runtime: Handle,
    address: SocketAddr,
    sender: SendRequest<Body>,
}

impl Http2Client {
    pub(super) fn open(runtime: &Runtime, address: SocketAddr) -> Self {
        Self::with_window(runtime, address, None)
    }

    /// The server may send `window` bytes of each response before the client reads any.
    pub(super) fn with_window(runtime: &Runtime, address: SocketAddr, window: Option<u32>) -> Self {
        let socket = TokioIo::new(runtime.block_on(TcpStream::connect(address)).unwrap());
        let mut builder = Builder::new(TokioExecutor::new());
        let handshake = builder.initial_stream_window_size(window).handshake(socket);
        let (sender, connection) = runtime.block_on(handshake).unwrap();
        runtime.spawn(connection);
        Self {
            runtime: runtime.handle().clone(),
            address,
            sender,
        }
    }

    /// Sends a request, and returns the future of its response. `start` is its method and target.
    pub(super) fn begin(
        &mut self,
        start: &str,
        headers: &[(&str, &str)],
        body: Body,
    ) -> impl Future<Output = hyper::Result<Response<Incoming>>> + use<> {
        let (method, target) = start.split_once(' ').unwrap();
        let mut request = Request::builder()
            .method(method)
            .uri(format!("http://{}{target}", self.address));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        self.sender.send_request(request.body(body).unwrap())
    }

    pub(super) fn request(
        &mut self,
        start: &str,
        headers: &[(&str, &str)],
        body: &'static str,
    ) -> Response<Incoming> {
        let response = self.begin(start, headers, body.into());
        self.wait(response).unwrap()
    }

    pub(super) fn wait<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime
            .block_on(async { tokio::time::timeout(DEADLINE, future).await })
            .unwrap()
    }
}
