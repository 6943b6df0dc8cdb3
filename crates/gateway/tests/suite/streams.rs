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
use tokio::time::{Instant, sleep, timeout};
use tollgate_core::base::ids::Slot;
use tollgate_core::model::account::{Environment, Name};
use tollgate_core::model::catalog::Allowance;
use tollgate_core::model::credential::{RANDOM_BYTES, compose};
use tollgate_core::model::routes::{Route, Router};
use tollgate_core::model::terms::CallerTerms;
use tollgate_edge::{Checks, FakeEdge, Reason};
use tollgate_gateway::{GuardedBody, Permit, TollgateLayer};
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

/// An API whose routes measure the units of a quota. `/large` reserves 80 of them, and any other path 10.
struct Api {
    fake: Arc<FakeEdge>,
    layer: TollgateLayer,
    quota: u64,
    key: String,
    /// Another key of the same customer.
    spare_key: String,
}

impl Api {
    fn new(measure: &str) -> Self {
        Self::with_limits(measure, QUOTA, 3)
    }

    fn with_limits(measure: &str, quota: u64, permits: u64) -> Self {
        let (fake, meter) = (Arc::new(FakeEdge::new()), Name::new("units").unwrap());
        let routes = [("large", "* /large", 80), ("all", "* /{*rest}", 10)];
        let routes = routes.map(|(id, pattern, reserved)| {
            let mut route = Route::new(Name::new(id).unwrap(), pattern.parse().unwrap());
            route.cost.insert(Name::new("requests").unwrap(), 1);
            route.reserve.insert(meter.clone(), reserved);
            route
                .measure
                .insert(meter.clone(), measure.parse().unwrap());
            Arc::new(route)
        });
        fake.set_routes(Router::new(routes).unwrap());
        let limits = [
            ("budget", "units", Allowance::balance(quota)),
            ("at-once", "requests", Allowance::Permits(permits)),
        ];
        let [key, spare_key] = [7, 8].map(|byte| {
            let key = compose(Environment::Live, Slot::of("acme"), &[byte; RANDOM_BYTES]);
            fake.admit_plan(&key, "acme", &limits, CallerTerms::default())
                .unwrap();
            key.text
        });
        let layer = TollgateLayer::new(fake.edge().unwrap().clone());
        Self {
            fake,
            layer,
            quota,
            key,
            spare_key,
        }
    }

    async fn open(&self, content_type: &str) -> (UnboundedSender<Bytes>, GuardedBody<Body>) {
        let request = Request::get("/a").header("content-type", content_type);
        let (feed, response) = self.send(request, 0).await;
        (feed, response.into_body())
    }

    /// Uploads this many bytes. The response has the request's `Permit` as an extension.
    async fn send(
        &self,
        request: http::request::Builder,
        bytes: usize,
    ) -> (UnboundedSender<Bytes>, Response<GuardedBody<Body>>) {
        let (feed, fed) = unbounded_channel();
        let response = Some(Response::new(Body::new(Fed(fed))));
        let response = Arc::new(std::sync::Mutex::new(response));
        let answer = move |request: Request<Body>| {
            let mut response = response.lock().unwrap().take().unwrap();
            async move {
                let (head, upload) = request.into_parts();
                upload.collect().await.unwrap();
                *response.extensions_mut() = head.extensions;
                Ok::<_, Infallible>(response)
            }
        };
        let request = request
            .version(http::Version::HTTP_2)
            .header("x-api-key", &self.key);
        let service = self.layer.layer(tower::service_fn(answer));
        let response = service
            .oneshot(request.body(Body::from(vec![0; bytes])).unwrap())
            .await
            .unwrap();
        assert_eq!(response.status(), 200);
        (feed, response)
    }

    /// The units that are used or reserved.
    fn taken(&self) -> u64 {
        self.quota - self.fake.status().held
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

#[tokio::test(start_paused = true)]
async fn an_ended_stream_that_nobody_reads_holds_no_permit() {
    let mut api = Api::with_limits("response_bytes", QUOTA, 1);
    let _unread = api.open("text/plain").await;
    api.fake.deny(&api.key, Reason::CredentialRevoked);
    sleep(Duration::from_secs(2)).await;
    api.key = api.spare_key.clone();
    api.open("text/plain").await;
}

#[tokio::test(start_paused = true)]
async fn an_ended_stream_that_nobody_reads_is_charged_no_more_time() {
    let api = Api::with_limits("duration_ms", 1_000_000, 1);
    let unread = api.open("text/plain").await;
    sleep(Duration::from_secs(5)).await;
    api.fake.deny(&api.key, Reason::CredentialRevoked);
    sleep(Duration::from_secs(60)).await;
    drop(unread);
    assert!((5000..=7000).contains(&api.taken()), "{}", api.taken());
}

#[tokio::test(start_paused = true)]
async fn a_complete_upload_gets_its_answer_even_if_it_used_up_the_quota() {
    for bytes in [100, 150] {
        let api = Api::new("request_bytes");
        let (_feed, response) = api.send(Request::post("/a"), bytes).await;
        let mut body = response.into_body();
        stays_open(&mut body, 10_000).await;
        drop(body);
        assert_eq!(api.taken(), QUOTA);
    }
}

#[tokio::test(start_paused = true)]
async fn a_tunnel_ends_when_its_client_has_sent_the_whole_quota() {
    let api = Api::new("request_bytes");
    // Over HTTP/2, a WebSocket has the status 200.
    let (_feed, response) = api.send(Request::get("/a"), 0).await;
    let permit: &Permit = response.extensions().get().unwrap();
    permit.count_request_bytes(100);
    let reason = timeout(Duration::from_secs(2), permit.ended()).await;
    assert_eq!(reason, Ok(Reason::QuotaExceeded));
}

#[tokio::test(start_paused = true)]
async fn a_stream_outlasts_the_reservation_of_another_request() {
    let api = Api::new("response_bytes");
    // The second round finds that the first has left nothing behind but its usage.
    for (bytes, taken) in [(10, 10), (85, 95)] {
        let (feed, mut body) = api.open("text/plain").await;
        let large = api.send(Request::get("/large"), 0).await;
        pass(&feed, &mut body, bytes).await;
        stays_open(&mut body, 10_000).await;
        drop(large);
        stays_open(&mut body, 10_000).await;
        drop(body);
        assert_eq!(api.taken(), taken);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_pauses_while_all_that_is_left_is_reserved() {
    for is_released in [true, false] {
        let api = Api::new("response_bytes");
        let (feed, mut body) = api.open("text/plain").await;
        let large = api.send(Request::get("/large"), 0).await;
        pass(&feed, &mut body, 45).await;
        stays_open(&mut body, 2000).await;
        feed.send(vec![0; 45].into()).unwrap();
        stays_open(&mut body, 10_000).await;
        if is_released {
            drop(large);
            assert!(last_frame(&mut body).await.unwrap().is_data());
        } else {
            let error = body.frame().await.unwrap().unwrap_err().to_string();
            assert!(error.contains("quota_exceeded"), "{error}");
        }
    }
}
