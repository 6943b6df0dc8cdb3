//! The graceful shutdown of an edge.
//!
//! Each step starts when the previous one is complete. Running checks end, since they may put units
//! back. Open reservations count in full. Usage is collected for the last time. Units and shares are
//! returned, reports are acknowledged, and the session is closed. If the deadline expires first, the
//! result says what was left.

use super::journal::writer::Step;
use super::{Driver, Mono};
use crate::api::status::Left;
use crate::cache::counts::Quiet;
use crate::driver::journal::JournalEntry;
use std::time::Duration;
use tokio::sync::oneshot;
use tollgate_core::base::ids::NodeId;
use tollgate_core::protocol::command::ReportReply;
use tollgate_core::protocol::message::SessionAnswer;
use tollgate_core::quota::lessee::LesseeCell;

/// An unanswered request to close the session is sent to another node after this time.
const CLOSE_AGAIN_MS: u64 = 500;

/// The progress of a shutdown.
pub(super) struct Closing {
    until: Mono,
    done: oneshot::Sender<Left>,
    left: Option<Left>,
    quiet: Quiet,
    /// True once the last usage is collected and the units are being returned.
    handed_in: bool,
    asked: Option<(NodeId, Mono)>,
    closed: bool,
}

impl Driver {
    pub(super) fn begin_closing(
        &mut self,
        now: Mono,
        deadline: Duration,
        done: oneshot::Sender<Left>,
    ) {
        if self.closing.is_some() {
            return;
        }
        self.cache.set_open(false);
        let ms = u64::try_from(deadline.as_millis()).unwrap_or(u64::MAX);
        self.closing = Some(Closing {
            until: now.plus_ms(ms),
            done,
            left: None,
            quiet: Quiet::default(),
            handed_in: false,
            asked: None,
            closed: false,
        });
    }

    pub(super) fn handle_closed(&mut self, answer: &SessionAnswer) {
        let (Some(closing), Some(reporter)) = (&mut self.closing, &self.reports.reporter) else {
            return;
        };
        if !reporter.concerns(answer) {
            return;
        }
        match answer.reply {
            ReportReply::Settled { .. } | ReportReply::Expired => self.note_closed(),
            _ => {
                closing.asked = None;
                self.handle_report_answer(answer);
            }
        }
    }

    fn note_closed(&mut self) {
        if let Some(closing) = &mut self.closing {
            closing.closed = true;
            self.reports
                .writer
                .push([Step::Append(JournalEntry::Closed)]);
        }
    }

    /// Called when the ledger no longer knows this boot. If the edge is shutting down and has
    /// nothing left, its session was closed as requested and only the answer is missing. Returns
    /// `true` then.
    pub(super) fn ends_as_asked(&mut self) -> bool {
        let is_ending = self.closing.as_ref().is_some_and(|c| c.handed_in);
        let is_done =
            is_ending && self.lessee.surrendered_everything() && self.reports.is_settled();
        if is_done {
            self.note_closed();
        }
        is_done
    }

    pub(super) fn pump_closing(&mut self, now: Mono) {
        let Some(closing) = &mut self.closing else {
            return;
        };
        if !closing.handed_in && closing.quiet.is_reached(&self.cache.counts.look()) {
            closing.handed_in = true;
            // The application can no longer settle them.
            self.cache.reservations.expire(Mono(u64::MAX));
            self.collect(now);
            self.lessee.surrender_all();
            self.rates.leave(now);
            return;
        }
        let written = self.reports.writer.is_idle();
        let over = now >= closing.until || self.session.is_over() || (closing.closed && written);
        if over {
            self.finish_closing();
            return;
        }
        let ready = closing.handed_in
            && self.lessee.surrendered_everything()
            && self.rates.sharer.has_left()
            && self.reports.is_settled()
            && written
            && !closing.closed;
        let due = closing
            .asked
            .is_none_or(|(_, at)| now.since_ms(at) >= CLOSE_AGAIN_MS);
        if !(ready && due) || self.session.boot().is_none() {
            return;
        }
        let except = closing.asked.map(|(node, _)| node);
        let last_seq = self
            .reports
            .reporter
            .as_ref()
            .map(tollgate_core::quota::reporter::Reporter::last_seq);
        if let Some(to) = self.nodes.any(except)
            && self.send_close(to, last_seq.unwrap_or_default())
            && let Some(closing) = &mut self.closing
        {
            closing.asked = Some((to, now));
        }
    }

    fn finish_closing(&mut self) {
        let cells = self.lessee.cells().map(|(_, cell)| cell.free());
        let left = Left {
            units: cells.fold(0, u64::saturating_add),
            reports: self.reports.unacknowledged(),
            closed: self.closing.as_ref().is_some_and(|closing| closing.closed),
        };
        if !self.session.is_over() {
            self.session.set_closed();
        }
        if let Some(closing) = &mut self.closing {
            closing.left = Some(left);
        }
    }

    /// The result of the shutdown, and the channel to send it on.
    pub(super) fn take_end(&mut self) -> Option<(oneshot::Sender<Left>, Left)> {
        let closing = self.closing.take()?;
        Some((closing.done, closing.left?))
    }

    /// Whether the driver has nothing more to do.
    pub(super) fn is_over(&self) -> bool {
        self.closing
            .as_ref()
            .is_some_and(|closing| closing.left.is_some())
    }
}
