//! [`Settlements`]: ends the requests whose response only Envoy or a middleware sees.
//!
//! The answer to the check has a ticket. When the response has ended, the ticket comes back with what was
//! seen of it. If it comes to another edge, that one passes it on through the nodes.
//!
//! An edge that shuts down also waits here for these tickets, and for the reservations of applications.

mod tickets;

use crate::guard::{Measured, RunningRequest};
use crate::rare_warning::RareWarning;
use std::sync::{Arc, Once};
use std::time::Duration;
use tickets::Tickets;
use tokio::sync::{RwLock, RwLockReadGuard};
use tokio::time::{Instant, sleep, timeout_at};
use tollgate_edge::Edge;

/// How often old requests are expired, and how often a stopping edge looks for unsettled ones.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

static UNKNOWN_TICKET: RareWarning = RareWarning::new();
static NO_STATUS: RareWarning = RareWarning::new();

pub(crate) struct Settlements {
    edge: Option<Edge>,
    tickets: Tickets,
    started: Once,
    /// False once the shutdown waits for reservations. A call that makes one holds the lock for reading,
    /// so that the wait cannot miss it.
    takes_reservations: RwLock<bool>,
}

/// The value of one of the entries that describe a request's end, or an empty string.
fn entry<'a>(entries: &'a [(String, String)], key: &str) -> &'a str {
    let found = entries.iter().find(|(name, _)| name == key);
    found.map_or("", |(_, value)| value)
}

fn warn_of_unknown_ticket() {
    if UNKNOWN_TICKET.is_due() {
        tracing::warn!(
            "Envoy or a middleware settled a request that this edge does not hold, and no other edge took \
             it. It has expired, or its edge has stopped or cannot be reached"
        );
    }
}

impl Settlements {
    pub(crate) fn new(edge: Option<&Edge>) -> Arc<Self> {
        Arc::new(Self {
            edge: edge.cloned(),
            tickets: Tickets::default(),
            started: Once::new(),
            takes_reservations: RwLock::new(true),
        })
    }

    /// Keeps a request until it is settled, and returns its ticket.
    pub(crate) fn expect(self: &Arc<Self>, running: RunningRequest) -> String {
        self.started.call_once(|| self.start());
        self.tickets
            .issue(running, self.edge.as_ref().and_then(Edge::session))
    }

    /// Begins to receive the tickets that were sent to other edges, and to expire old requests.
    fn start(self: &Arc<Self>) {
        let (receiver, expirer) = (Arc::downgrade(self), Arc::downgrade(self));
        if let Some(edge) = &self.edge {
            edge.receive_tickets(move |report| {
                let waited = Duration::from_millis(report.waited_ms);
                if !(receiver.upgrade()).is_some_and(|it| it.settle(&report.entries, waited)) {
                    warn_of_unknown_ticket();
                }
            });
        }
        tokio::spawn(async move {
            while expirer.upgrade().map(|it| it.tickets.expire()).is_some() {
                sleep(LOOK_INTERVAL).await;
            }
        });
    }

    /// Returns a guard to hold while a reservation is made, or `None` if the edge takes no more of them.
    pub(crate) fn begin_reserving(&self) -> Option<RwLockReadGuard<'_, bool>> {
        let takes = self.takes_reservations.try_read().ok()?;
        (*takes).then_some(takes)
    }

    /// Refuses new reservations, and waits until applications have ended the open ones, or until `deadline`.
    pub(crate) async fn drain_reservations(&self, deadline: Instant) {
        if let Ok(mut takes) = timeout_at(deadline, self.takes_reservations.write()).await {
            *takes = false;
        }
        let is_open = || self.edge.as_ref().is_some_and(Edge::awaits_settlements);
        while is_open() && Instant::now() < deadline {
            sleep(LOOK_INTERVAL).await;
        }
    }

    /// Waits until no ticket is left to settle, or until `deadline`.
    pub(crate) async fn await_tickets(&self, deadline: Instant) {
        while !self.tickets.is_settled() && Instant::now() < deadline {
            sleep(LOOK_INTERVAL).await;
        }
    }

    /// Ends the request of a ticket, at whichever edge holds it.
    pub(crate) async fn settle_anywhere(&self, entries: Vec<(String, String)>) {
        if self.settle(&entries, Duration::ZERO) {
            return;
        }
        match self
            .edge
            .clone()
            .zip(Tickets::home_of(entry(&entries, "ticket")))
        {
            Some((edge, home)) if edge.session() != Some(home) => {
                // The task outlives the caller's timeout, so that a failure is still logged.
                let passed = tokio::spawn(async move {
                    if !edge.pass_ticket_on(home, entries).await {
                        warn_of_unknown_ticket();
                    }
                });
                drop(passed.await);
            }
            _ => warn_of_unknown_ticket(),
        }
    }

    /// Ends a request whose stream ended `waited` ago. Returns `false` if this edge does not hold it.
    fn settle(&self, entries: &[(String, String)], waited: Duration) -> bool {
        let entry = |key: &str| entry(entries, key);
        let Some(mut running) = self.tickets.redeem(entry("ticket")) else {
            return false;
        };
        let status = entry("status").parse::<u16>();
        if status.is_err() && NO_STATUS.is_due() {
            tracing::warn!(
                "Envoy settled a request without its status, so it is charged as a success. Compare \
                 the rate limit filter and `layered_runtime` with the recipe"
            );
        }
        let mut measured = Measured::default();
        // Envoy answers a malformed or stalled upload itself, although the API may have begun its work.
        let details = entry("details");
        let is_malformed = status == Ok(400) && details.starts_with("http1.");
        let is_stalled = status == Ok(408) && details.ends_with("_timeout");
        if is_malformed || is_stalled {
            measured.note_broken_off();
        }
        // The status is 0 if the client hung up first.
        measured.status = status.ok().and_then(|status| status.try_into().ok());
        measured.has_failed = details.starts_with("upstream_reset_after_response_started");
        measured.request_bytes = entry("request_bytes").parse().ok();
        measured.response_bytes = entry("response_bytes").parse().ok();
        let headers = entry("headers").split_whitespace();
        for (name, value) in headers.filter_map(|header| header.split_once('=')) {
            measured.note(name, value);
        }
        running.stop_clock_before(waited);
        running.finish(&measured);
        true
    }
}
