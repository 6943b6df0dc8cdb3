//! An edge's `/metrics` page.
//!
//! The adapters count responses, refusals and the duration of checks. Most other values come from
//! the edge. No label names a customer, key or account, because their number is unbounded.

use super::AppState;
use axum::extract::State;
use axum::http::StatusCode;
use std::sync::Arc;
use std::time::Duration;
use tollgate_edge::{Checks, Edge, Status};
use tollgate_http::Slots;
use tollgate_http::metrics::{Counter, Histogram, MetricsPage};

/// The upper bounds of the buckets of `tollgate_check_duration_seconds`.
const BUCKETS: &[&str] = &[
    "1e-07", "2.5e-07", "5e-07", "1e-06", "2.5e-06", "5e-06", "1e-05", "2.5e-05", "5e-05",
    "0.0001", "0.0005", "0.001", "0.005", "0.01", "0.05", "0.1", "0.5", "1", "2.5",
];

/// The classes of HTTP status codes.
const CLASSES: [&str; 5] = ["1xx", "2xx", "3xx", "4xx", "5xx"];

/// The metrics that the HTTP API counts itself.
pub(crate) struct ApiMetrics {
    check_duration: Histogram,
    responses: [Counter; CLASSES.len()],
}

impl Default for ApiMetrics {
    fn default() -> Self {
        Self {
            check_duration: Histogram::new(BUCKETS),
            responses: Default::default(),
        }
    }
}

impl ApiMetrics {
    pub(crate) fn observe_check(&self, took: Duration) {
        self.check_duration.observe(took);
    }

    pub(crate) fn count_response(&self, status: StatusCode) {
        let class = usize::from(status.as_u16() / 100).saturating_sub(1);
        if let Some(count) = self.responses.get(class) {
            count.inc();
        }
    }
}

/// Adds the space on the journal's disk, under the names that nodes use for theirs.
#[cfg(unix)]
async fn journal_disk(page: &mut MetricsPage, journal: std::path::PathBuf) {
    if let Ok(Ok(disk)) = tokio::task::spawn_blocking(|| rustix::fs::statvfs(journal)).await {
        page.gauge(
            "tollgate_disk_size_bytes",
            "Size of the file system of the journal.",
            disk.f_blocks.saturating_mul(disk.f_frsize),
        );
        page.gauge(
            "tollgate_disk_free_bytes",
            "Free space on the file system of the journal.",
            disk.f_bavail.saturating_mul(disk.f_frsize),
        );
    }
}

pub(crate) async fn page<E: Checks>(State(state): State<Arc<AppState<E>>>) -> MetricsPage {
    let mut page = MetricsPage::default();
    page.build_info();
    page.process().await;
    #[cfg(unix)]
    if let Some(journal) = state.edge.edge().and_then(Edge::journal) {
        journal_disk(&mut page, journal.to_owned()).await;
    }
    let (status, counts) = (state.edge.status(), state.edge.check_counts());
    let checks = counts.iter().map(|(reason, count)| {
        let verdict = ("verdict", reason.verdict().to_string());
        (vec![verdict, ("reason", reason.to_string())], count)
    });
    page.counters(
        "tollgate_checks_total",
        "Checks decided, by verdict and reason.",
        checks,
    );
    page.histogram(
        "tollgate_check_duration_seconds",
        "Time from parsing a request to deciding it.",
        &state.metrics.check_duration,
    );
    page.counters(
        "tollgate_refusals_total",
        "Requests that a limit refused, by plan and limit.",
        state.abuse.refusals.series(),
    );
    let shadowed = state
        .edge
        .edge()
        .map(Edge::shadow_counts)
        .unwrap_or_default();
    if !shadowed.is_empty() {
        page.counters(
            "tollgate_shadow_refusals_total",
            "Requests that a limit in shadow mode would have refused, by plan and limit.",
            shadowed.iter().map(|(plan, limit, count)| {
                (
                    vec![("plan", plan.to_string()), ("limit", limit.to_string())],
                    *count,
                )
            }),
        );
    }
    let calls = state
        .edge
        .edge()
        .map(Edge::limit_counts)
        .unwrap_or_default();
    if !calls.is_empty() {
        page.counters(
            "tollgate_limit_calls_total",
            "Calls of the plain rate limiter, by namespace, rule and reason.",
            calls.into_iter().map(|(namespace, rule, reason, count)| {
                (
                    vec![
                        ("namespace", namespace),
                        ("rule", rule),
                        ("reason", reason.to_string()),
                    ],
                    count,
                )
            }),
        );
    }
    abuse_counters(&mut page, &state);
    if let Some(log) = &state.abuse.log {
        log.add_metrics(&mut page);
    }
    edge_counters(&mut page, &status);
    edge_gauges(&mut page, &status);
    state.authenticator.tokens.write_metrics(&mut page);
    state.token_metrics.add_to(&mut page);
    if let Some(expires) = status.certificate_expires {
        page.certificate_expiry(expires);
        let edge = state.edge.edge();
        let of_proxy = state
            .proxy_reload_failed
            .load(std::sync::atomic::Ordering::Relaxed);
        page.certificate_reload(of_proxy || edge.is_some_and(Edge::certificate_reload_failed));
    }
    page.gauge(
        "tollgate_http_connections",
        "Open connections to the HTTP API.",
        state.connections.as_ref().map_or(0, Slots::in_use),
    );
    let responses = CLASSES.iter().zip(&state.metrics.responses);
    page.counters(
        "tollgate_http_responses_total",
        "Responses of the HTTP API, by status class.",
        responses.map(|(class, count)| (vec![("class", (*class).to_owned())], count.get())),
    );
    page
}

fn abuse_counters<E: Checks>(page: &mut MetricsPage, state: &AppState<E>) {
    let guesses = state.edge.edge().map(Edge::guess_counts);
    if let Some(guesses) = guesses.filter(|guesses| guesses.wrong > 0) {
        page.counter(
            "tollgate_guesses_wrong_total",
            "Lookups that found a credential to be wrong.",
            guesses.wrong,
        );
        page.counter(
            "tollgate_guesses_throttled_total",
            "Requests refused without a lookup, because their source had guessed too often.",
            guesses.throttled,
        );
    }
    if let Some(penalty_box) = &state.abuse.penalty_box {
        page.counter(
            "tollgate_penalties_total",
            "Times that a caller was put in the penalty box.",
            penalty_box.penalties.get(),
        );
        page.counter(
            "tollgate_penalty_refusals_total",
            "Requests refused because their caller was in the penalty box.",
            penalty_box.refusals.get(),
        );
    }
}

fn edge_counters(page: &mut MetricsPage, status: &Status) {
    let traffic = status.traffic;
    page.counter(
        "tollgate_edge_leases_total",
        "Lease requests sent, not counting those that are part of a credential lookup.",
        traffic.leases,
    );
    page.counter(
        "tollgate_edge_lease_answers_total",
        "Lease responses received, including updates that the edge did not request.",
        traffic.lease_answers,
    );
    page.counter(
        "tollgate_edge_resolves_total",
        "Credential lookups sent to nodes, including retries.",
        traffic.resolves,
    );
    page.counter(
        "tollgate_edge_reports_total",
        "Usage reports sent, including retries.",
        traffic.reports,
    );
    page.counter(
        "tollgate_edge_reports_settled_total",
        "Usage reports that the cluster acknowledged.",
        traffic.reports_settled,
    );
    page.counter(
        "tollgate_edge_journal_late_total",
        "Journal checkpoints that reached the disk more than journal_interval after the last.",
        status.journal_late,
    );
    page.counter(
        "tollgate_edge_shares_total",
        "Shares of rate and concurrency limits received from issuers.",
        traffic.shares,
    );
    page.counter(
        "tollgate_edge_asks_total",
        "Checks that asked the issuer because this edge's share of a rate was too small.",
        traffic.asks,
    );
    page.counter(
        "tollgate_edge_clocks_differed_total",
        "Times a node's shares were dropped because its clock and this edge's drifted apart.",
        traffic.clocks_differed,
    );
    page.counter(
        "tollgate_edge_permits_overrun_total",
        "Permits still in use when their reservation or the contact with their issuer expired.",
        traffic.overrun,
    );
    page.counter(
        "tollgate_edge_recalls_total",
        "Recalls of leased units that this edge answered.",
        traffic.recalls,
    );
    page.counter(
        "tollgate_edge_messages_dropped_total",
        "Messages dropped because the queue to a node was full.",
        traffic.dropped,
    );
    page.counter(
        "tollgate_edge_granted_units_total",
        "Quota units leased to this edge.",
        traffic.granted,
    );
    page.counter(
        "tollgate_edge_surrendered_units_total",
        "Leased units that this edge returned.",
        traffic.surrendered,
    );
}

fn edge_gauges(page: &mut MetricsPage, status: &Status) {
    page.seconds(
        "tollgate_edge_view_age_seconds",
        "Time since the cluster last confirmed this edge's cache. Absent if it never has.",
        status.stale_ms.map(Duration::from_millis),
    );
    let connected = status.nodes.iter().filter(|node| node.connected).count();
    page.gauge(
        "tollgate_edge_ready",
        "1 if this edge is ready to answer checks, otherwise 0.",
        status.ready,
    );
    page.gauge(
        "tollgate_edge_held_units",
        "Leased units that this edge has not spent yet.",
        status.held,
    );
    page.gauge(
        "tollgate_edge_accounts",
        "Accounts for which this edge keeps a counter.",
        status.accounts as u64,
    );
    page.gauge(
        "tollgate_edge_principals",
        "Callers in this edge's cache.",
        status.principals as u64,
    );
    page.gauge(
        "tollgate_edge_reservations",
        "Open reservations.",
        status.reservations as u64,
    );
    page.gauge(
        "tollgate_edge_subjects",
        "Users and client addresses that are tracked for per-user and per-IP limits.",
        status.subjects as u64,
    );
    page.gauge(
        "tollgate_edge_resting",
        "Callers that have been idle for at least a minute and are stored compactly.",
        status.resting as u64,
    );
    page.gauge(
        "tollgate_edge_hot",
        "Always 0. It is kept for existing dashboards.",
        status.hot as u64,
    );
    page.gauge(
        "tollgate_edge_unacknowledged_reports",
        "Usage reports that the cluster has not acknowledged yet.",
        status.unacknowledged as u64,
    );
    page.gauge(
        "tollgate_edge_nodes",
        "Nodes that this edge dials, from its configuration or learned from the cluster.",
        status.nodes.len() as u64,
    );
    page.gauge(
        "tollgate_edge_nodes_connected",
        "Nodes that this edge is connected to.",
        connected as u64,
    );
    page.gauge(
        "tollgate_edge_issuers_unknown",
        "Issuers whose address is unknown. This edge cannot lease units for their slots.",
        status.strangers.len() as u64,
    );
    page.gauge(
        "tollgate_edge_slots_silent",
        "Slots whose issuer is not responding. Their checks follow on_unavailable.",
        status.silent_slots as u64,
    );
}
