//! [`GracefulClose`]: the graceful shutdown of an edge.
//!
//! Each step starts when the previous one is complete. Running checks end, since they may put units
//! back. Open reservations count in full. Usage is collected for the last time. Units and shares are
//! returned, reports are acknowledged, and the session is closed. If the deadline expires first, the
//! result says what was left.
//!
//! Nothing here waits for reservations. The gateway does that before it closes its edge, while calls
//! about them can still arrive and lease units.

use super::Output;
use super::journal::JournalEntry;
use super::links::Links;
use super::reports::{Reports, SessionLoss};
use super::session::OwnSession;
use crate::api::status::Left;
use crate::cache::counts::{Counts, Quiet};
use crate::cache::reservations::Reservations;
use futures_channel::oneshot;
use tollgate_core::base::ids::NodeId;
use tollgate_core::base::time::Mono;
use tollgate_core::protocol::command::ReportReply;
use tollgate_core::protocol::message::{EdgeMessage, SessionAnswer};
use tollgate_core::quota::reporter::Reporter;

/// An unanswered request to close the session is sent to another node after this time.
const CLOSE_AGAIN_MS: u64 = 500;

/// The most warnings about reservations that were ended early.
const WARNINGS_MAX: usize = 1000;

/// Ends all open reservations as if they had expired, and logs what that bills to each license.
///
/// Their work may have been done, so giving their units back could exceed a quota.
pub(super) fn end_reservations(reservations: &Reservations) {
    let billed = reservations.billed_on_expiry();
    for ((license, meter), units) in billed.iter().take(WARNINGS_MAX) {
        tracing::warn!(
            %license,
            %meter,
            units,
            "reservations were still open and count in full. Correct the statement if the work cost less"
        );
    }
    if billed.len() > WARNINGS_MAX {
        let left_out = billed.len() - WARNINGS_MAX;
        tracing::warn!(
            left_out,
            "further warnings about open reservations are left out"
        );
    }
    reservations.expire(Mono(u64::MAX));
}

/// A step of the shutdown that concerns other parts of the driver.
pub(super) enum ClosingStep {
    /// No check is running any more. Collect the last usage, and return the units and shares.
    HandIn,
    /// Call [`GracefulClose::finish`]. `closed` is true if the ledger has closed the session.
    Finish { closed: bool },
}

/// The progress of a shutdown.
pub(super) struct GracefulClose {
    until: Mono,
    done: Option<oneshot::Sender<Left>>,
    left: Option<Left>,
    quiet: Quiet,
    /// True once the last usage is collected and the units are being returned.
    handed_in: bool,
    has_asked: bool,
    /// The request to close the session that awaits its answer.
    asked: Option<(NodeId, Mono)>,
    closed: bool,
}

impl GracefulClose {
    pub(super) fn new(until: Mono, done: oneshot::Sender<Left>) -> Self {
        Self {
            until,
            done: Some(done),
            left: None,
            quiet: Quiet::default(),
            handed_in: false,
            has_asked: false,
            asked: None,
            closed: false,
        }
    }

    /// True if the session may end. `is_returned` says whether all units are back and all reports are
    /// settled now. Both held when a node was asked to close the session, whatever was sent since.
    pub(super) fn has_nothing_left(&self, is_returned: bool) -> bool {
        self.has_asked || (self.handed_in && is_returned)
    }

    /// Handles the answer to the request to close the session.
    pub(super) fn handle_answer(
        &mut self,
        answer: &SessionAnswer,
        reports: &mut Reports,
    ) -> Option<SessionLoss> {
        reports.reporter().filter(|it| it.concerns(answer))?;
        if let ReportReply::Settled { .. } | ReportReply::Expired = answer.reply {
            self.note_closed(reports);
            return None;
        }
        self.asked = None;
        reports.handle_answer(answer)
    }

    pub(super) fn note_closed(&mut self, reports: &mut Reports) {
        self.closed = true;
        reports.append(JournalEntry::Closed);
    }

    /// Returns the step that is due, and asks a node to close the session when nothing else is left.
    /// `is_returned` says whether the issuers have all units and shares back.
    pub(super) fn poll(
        &mut self,
        now: Mono,
        counts: &Counts,
        (session, reports): (&OwnSession, &Reports),
        is_returned: impl FnOnce() -> bool,
        links: &mut Links,
    ) -> Option<ClosingStep> {
        if !self.handed_in && self.quiet.is_reached(&counts.look()) {
            self.handed_in = true;
            return Some(ClosingStep::HandIn);
        }
        let (closed, is_written) = (self.closed, reports.is_all_written());
        if now >= self.until || session.is_over() || (closed && is_written) {
            return Some(ClosingStep::Finish { closed });
        }
        let is_ready = self.handed_in && is_returned() && reports.is_settled() && is_written;
        let is_due = (self.asked).is_none_or(|(_, at)| now.since_ms(at) >= CLOSE_AGAIN_MS);
        if is_ready && is_due && !closed && session.boot().is_some() {
            let last_seq = reports.reporter().map(Reporter::last_seq);
            let close = EdgeMessage::CloseSession {
                last_seq: last_seq.unwrap_or_default(),
            };
            if let Some(to) = links.send_to_any(self.asked.map(|(node, _)| node), close) {
                (self.asked, self.has_asked) = (Some((to, now)), true);
            }
        }
        None
    }

    /// Ends the shutdown with this result.
    pub(super) fn finish(&mut self, left: Left) {
        self.left = Some(left);
    }

    pub(super) fn poll_stopped(&mut self) -> Option<Output> {
        let left = self.left.take()?;
        Some(Output::Stopped(self.done.take()?, left))
    }
}
