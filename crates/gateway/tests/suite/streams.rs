//! The layer's deadlines for long requests and hang-ups, on a paused clock.

use axum::body::{Body, Bytes};
use http::{Request, Response};
use http_body::Frame;
use http_body_util::BodyExt;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Instant, timeout};
use tollgate_core::account::{Environment, Name};
use tollgate_core::catalog::Allowance;
use tollgate_core::credential::{RANDOM_BYTES, compose};
use tollgate_core::ids::Slot;
use tollgate_core::routes::{Route, Router};
use tollgate_core::terms::CallerTerms;
use tollgate_edge::{Checks, FakeEdge, Reason};
use tollgate_gateway::{GuardedBody, TollgateLayer};
use tower::{Layer, ServiceExt};

const QUOTA: u64 = 100;

/// A body that sends what the test gives it.
struct Fed(UnboundedReceiver<Bytes>);

impl http_body::Body for Fed {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let data = self.0.poll_recv(context);
        data.map(|data| data.map(|data| Ok(Frame::data(data))))
    }
}

/// An API with one route, which reserves 10 units of a quota and measures them.
struct Api {
    fake: Arc<FakeEdge>,
    layer: TollgateLayer,
    key: String,
}

impl Api {
    fn new(measure: &str) -> Self {
        let (fake, meter) = (Arc::new(FakeEdge::new()), Name::new("units").unwrap());
        let mut route = Route::new(Name::new("all").unwrap(), "* /{*rest}".parse().unwrap());
        route.reserve.insert(meter.clone(), 10);
        route.measure.insert(meter, measure.parse().unwrap());
        fake.set_routes(Router::new([Arc::new(route)]).unwrap());
        let key = compose(Environment::Live, Slot::of("acme"), &[7; RANDOM_BYTES]);
        let limits = [("budget", "units", Allowance::balance(QUOTA))];
        fake.admit_plan(&key, "acme", &limits, CallerTerms::default())
            .unwrap();
        let layer = TollgateLayer::new(fake.edge().unwrap().clone());
        Self {
            fake,
            layer,
            key: key.text,
        }
    }

    async fn open(&self, content_type: &str) -> (UnboundedSender<Bytes>, GuardedBody<Body>) {
        let (feed, fed) = unbounded_channel();
        let response = Some(Response::new(Body::new(Fed(fed))));
        let response = Arc::new(std::sync::Mutex::new(response));
        let service = self.layer.layer(tower::service_fn(move |_| {
            std::future::ready(Ok::<_, Infallible>(
                response.lock().unwrap().take().unwrap(),
            ))
        }));
        let request = Request::get("/a")
            .version(http::Version::HTTP_2)
            .header("x-api-key", &self.key)
            .header("content-type", content_type);
        let response = service
            .oneshot(request.body(Body::empty()).unwrap())
            .await
            .unwrap();
        assert_eq!(response.status(), 200);
        (feed, response.into_body())
    }

    /// The units that are used or reserved.
    fn taken(&self) -> u64 {
        QUOTA - self.fake.status().held
    }
}

async fn pass(feed: &UnboundedSender<Bytes>, body: &mut GuardedBody<Body>, bytes: usize) {
    feed.send(vec![0; bytes].into()).unwrap();
    assert!(body.frame().await.unwrap().unwrap().is_data());
}

async fn stays_open(body: &mut GuardedBody<Body>, ms: u64) {
    let frame = timeout(Duration::from_millis(ms), body.frame()).await;
    assert!(frame.is_err(), "{frame:?}");
}

async fn last_frame(body: &mut GuardedBody<Body>) -> Result<Frame<Bytes>, axum::Error> {
    let frame = timeout(Duration::from_secs(2), body.frame()).await;
    frame.expect("must end within two seconds").unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_stream_of_any_age_ends_within_two_seconds() {
    for age_ms in [0, 300, 990, 1010, 7777] {
        let api = Api::new("response_bytes");
        let (feed, mut body) = api.open("text/plain").await;
        let (_feed, mut call) = api.open("application/grpc").await;
        stays_open(&mut body, age_ms).await;
        pass(&feed, &mut body, 200).await;
        let error = last_frame(&mut body).await.unwrap_err().to_string();
        assert!(error.contains("quota_exceeded"), "{error}");

        // The other stream is still within what it has reserved.
        stays_open(&mut call, age_ms).await;
        api.fake.deny(&api.key, Reason::CredentialRevoked);
        let trailers = last_frame(&mut call)
            .await
            .unwrap()
            .into_trailers()
            .unwrap();
        assert_eq!(trailers["grpc-status"], "16");
        assert!(call.frame().await.is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn short_requests_start_no_tasks_of_their_own() {
    let api = Api::new("response_bytes");
    for _ in 0..20 {
        let (_feed, mut body) = api.open("text/plain").await;
        stays_open(&mut body, 700).await;
        assert_eq!(Handle::current().metrics().num_alive_tasks(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn each_byte_counts_once_even_if_the_reservation_expires() {
    for (expires, more, expected) in [
        (false, 1, 5),
        (false, 20, 24),
        (true, 1, 10),
        (true, 20, 24),
    ] {
        let api = Api::new("response_bytes");
        let (feed, mut body) = api.open("text/plain").await;
        pass(&feed, &mut body, 4).await;
        // A reservation lasts for 15 minutes after the stream was last checked.
        for minutes in [10, 10, if expires { 16 } else { 10 }] {
            stays_open(&mut body, 5000).await;
            api.fake.advance_ms(minutes * 60_000);
            // This expires the reservations that are due.
            api.fake.edge();
        }
        pass(&feed, &mut body, more).await;
        stays_open(&mut body, 5000).await;
        drop(body);
        assert_eq!((api.taken(), api.fake.status().reservations), (expected, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_response_is_read_on_only_for_usage_and_only_for_hang_up_wait() {
    for (measure, seconds, charged) in [("header:x-units", 5, 10), ("response_bytes", 0, 0)] {
        let api = Api::new(measure);
        let (feed, body) = api.open("text/plain").await;
        let hung_up = Instant::now();
        drop(body);
        feed.closed().await;
        assert_eq!(
            (hung_up.elapsed().as_secs(), api.taken()),
            (seconds, charged)
        );
    }
}
