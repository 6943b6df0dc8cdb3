//! Measures how long the admin API takes to answer, for `tollgate_admin_request_duration_seconds`.

use super::AdminState;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use std::sync::Arc;
use std::time::Instant;
use tollgate_http::metrics::{Histogram, MetricsPage};

/// The upper bounds of the buckets, in seconds. The last is [`super::REQUEST_DEADLINE`].
const BUCKETS: &[&str] = &[
    "0.001", "0.005", "0.01", "0.025", "0.05", "0.1", "0.25", "0.5", "1", "2.5", "5", "20",
];

/// The durations of requests. Reads and changes are apart, because only changes wait for a commit.
pub(crate) struct Latency {
    reads: Histogram,
    changes: Histogram,
}

impl Default for Latency {
    fn default() -> Self {
        Self {
            reads: Histogram::new(BUCKETS),
            changes: Histogram::new(BUCKETS),
        }
    }
}

impl Latency {
    pub(super) fn add_metrics(&self, page: &mut MetricsPage) {
        let kinds = [("read", &self.reads), ("change", &self.changes)];
        page.histograms(
            "tollgate_admin_request_duration_seconds",
            "Time from the headers of an admin API request to those of its response, by kind.",
            kinds.map(|(kind, histogram)| (vec![("kind", kind.to_owned())], histogram.clone())),
        );
    }
}

/// Counts its own lifetime. The slowest requests are canceled, and must still be counted.
struct Timer<'a> {
    histogram: &'a Histogram,
    began: Instant,
}

impl Drop for Timer<'_> {
    fn drop(&mut self) {
        self.histogram.observe(self.began.elapsed());
    }
}

/// Times the requests below `/admin/`, which leaves out scrapes and health checks.
pub(super) async fn measure(
    State(state): State<Arc<AdminState>>,
    request: Request,
    next: Next,
) -> Response {
    let histogram = match request.method().is_safe() {
        true => &state.latency.reads,
        false => &state.latency.changes,
    };
    let _timer = request.uri().path().starts_with("/admin/").then(|| Timer {
        histogram,
        began: Instant::now(),
    });
    next.run(request).await
}
