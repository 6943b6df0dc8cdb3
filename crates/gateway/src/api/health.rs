//! `/livez` and `/readyz`, with one line per part in the style of Kubernetes.
//!
//! A line starts with `[+]` if the part is healthy, `[-]` if it makes the check fail, and `[!]` for a
//! fault that leaves the edge ready. An edge is live while it can still become ready by itself. It is
//! ready while it can admit some caller. Otherwise a load balancer would remove every edge at once during
//! an outage of the cluster, although `on_unavailable` says to keep serving.

use super::AppState;
use axum::extract::State;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use std::fmt::Write;
use std::sync::Arc;
use tollgate_edge::{Checks, SessionState, Status};

/// How a part stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PartHealth {
    Well,
    /// Something is wrong, and the edge is ready all the same.
    Faulty,
    Unready,
}

impl PartHealth {
    fn well_if(well: bool) -> Self {
        if well { Self::Well } else { Self::Unready }
    }
}

pub(crate) async fn live<E: Checks>(State(state): State<Arc<AppState<E>>>) -> Response {
    let status = state.edge.status();
    let over = matches!(
        status.session,
        SessionState::Failed(_) | SessionState::Closed
    );
    page(&[(
        PartHealth::well_if(!over),
        format!("session: {}", status.session),
    )])
}

pub(crate) async fn ready<E: Checks>(State(state): State<Arc<AppState<E>>>) -> Response {
    let mut parts = parts(&state.edge.status(), state.edge.can_admit());
    if state.is_draining() {
        parts.push((PartHealth::Unready, "shutting down".to_owned()));
    }
    page(&parts)
}

fn parts(status: &Status, can_admit: bool) -> Vec<(PartHealth, String)> {
    let open = matches!(status.session, SessionState::Open { .. });
    let fresh = match status.stale_ms {
        Some(ms) => format!(
            "view: last confirmed {ms} ms ago, at revision {}",
            status.revision
        ),
        None => "view: not confirmed yet".to_owned(),
    };
    let mut parts = vec![
        (
            PartHealth::well_if(open),
            format!("session: {}", status.session),
        ),
        // The view is what is left when the session is open and the edge is not ready.
        (
            PartHealth::well_if(status.ready || (!open && status.stale_ms.is_some())),
            fresh,
        ),
    ];
    for node in &status.nodes {
        let state = match (&node.last_error, node.connected) {
            (_, true) => "connected",
            (Some(error), false) => error,
            (None, false) => "not connected yet",
        };
        // One node that is away makes no edge unready.
        let health = match (node.connected, status.ready) {
            (false, true) => PartHealth::Faulty,
            (connected, _) => PartHealth::well_if(connected),
        };
        parts.push((
            health,
            format!("node {} at {}: {state}", node.node, node.address),
        ));
    }
    for (node, slots) in &status.strangers {
        parts.push((
            PartHealth::Faulty,
            format!(
                "node {node}: `edge.nodes` does not name it, and it issues {slots} slots: their accounts get no units here"
            ),
        ));
    }
    if can_admit && !status.ready {
        for (mark, _) in parts
            .iter_mut()
            .filter(|(mark, _)| *mark == PartHealth::Unready)
        {
            *mark = PartHealth::Faulty;
        }
        let line = "outage: only callers whose limits fail open (`on_unavailable`) are admitted";
        parts.push((PartHealth::Faulty, line.to_owned()));
    }
    parts
}

fn page(parts: &[(PartHealth, String)]) -> Response {
    let well = parts.iter().all(|(mark, _)| *mark != PartHealth::Unready);
    let mut text = String::new();
    for (mark, line) in parts {
        let sign = match mark {
            PartHealth::Well => '+',
            PartHealth::Faulty => '!',
            PartHealth::Unready => '-',
        };
        // Writing to a text cannot fail.
        let _ = writeln!(text, "[{sign}]{line}");
    }
    text.push_str(if well { "ok\n" } else { "not ok\n" });
    let status = if well {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    let mut response = (status, text).into_response();
    response
        .headers_mut()
        .insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_edge::FakeEdge;

    #[test]
    fn a_stale_edge_is_ready_exactly_while_it_can_admit_somebody() {
        let mut status = FakeEdge::new().status();
        status.ready = false;
        assert_eq!(page(&parts(&status, true)).status(), StatusCode::OK);
        assert_eq!(
            page(&parts(&status, false)).status(),
            StatusCode::SERVICE_UNAVAILABLE
        );
    }

    #[tokio::test]
    async fn an_issuer_without_an_address_is_named_and_leaves_the_edge_ready() {
        let mut status = FakeEdge::new().status();
        let node = serde_json::from_str("4").unwrap();
        status.strangers.insert(node, 256);
        let response = page(&parts(&status, true));
        assert_eq!(response.status(), StatusCode::OK);
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await;
        let text = String::from_utf8(body.unwrap().to_vec()).unwrap();
        let named = "[!]node 4: `edge.nodes` does not name it, and it issues 256 slots: ";
        assert!(text.contains(named) && text.ends_with("\nok\n"), "{text}");
    }
}
