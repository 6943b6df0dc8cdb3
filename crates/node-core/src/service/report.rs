//! The Report stream. It forwards usage reports and the closing of a session to the leader, and
//! replies once they are committed.
//!
//! An edge's reports are handled one at a time, because the ledger would reject one that overtook
//! its predecessor. An unknown outcome is answered with `Unavailable`. The edge then resends the
//! report, and the ledger counts it once.
//!
//! No client waits for a report, so reports are delayed by a few milliseconds and those of all
//! edges are proposed together. Otherwise thousands of edges would cause a log entry, and a flush
//! on every node, for every few reports.

use super::Context;
use super::connection::{BoundSession, Connection, WAITING_LINES_MAX, name, unavailable};
use crate::output::{Awaiting, EdgeRequest, Stream, Violation};
use crate::raft::ProposeError;
use tollgate_core::base::ids::SessionId;
use tollgate_core::base::time::Mono;
use tollgate_core::protocol::command::{CloseSession, Command, Reply, ReportReply};
use tollgate_core::protocol::message::{
    EdgeMessage, NodeMessage, SessionAnswer, UNACKNOWLEDGED_MAX,
};
use tollgate_core::protocol::rules::Rule;
use tollgate_core::quota::reporter::PATIENCE_MS;

/// An edge that reports again within this time of a reply has more usage than fits one report, so
/// its next report is not delayed.
const MORE_MS: u64 = 100;

/// The most messages that wait on the stream, which leaves room for repeats.
const WAITING_MAX: usize = 2 * UNACKNOWLEDGED_MAX;

/// Checks a message as it arrives, and returns how many lines it counts as while it waits.
pub(super) fn admit(message: &EdgeMessage) -> Result<usize, Violation> {
    match message {
        EdgeMessage::Report(_)
        | EdgeMessage::DatedReport(..)
        | EdgeMessage::CloseSession { .. } => Ok(WAITING_LINES_MAX / WAITING_MAX),
        _ => Err(Violation::Protocol(format!(
            "{} on the Report stream: expected Report or CloseSession",
            name(message)
        ))),
    }
}

impl Connection {
    pub(super) fn handle_report(
        &mut self,
        cx: &mut Context<'_>,
        bound: BoundSession,
        message: EdgeMessage,
    ) -> Result<(), Violation> {
        let (report, date) = match message {
            EdgeMessage::Report(report) => (report, None),
            EdgeMessage::DatedReport(report, date) => (report, Some(date)),
            EdgeMessage::CloseSession { last_seq } => {
                let BoundSession { boot, session } = bound;
                let command = Command::CloseSession(CloseSession {
                    session,
                    boot,
                    last_seq,
                });
                let request = EdgeRequest::CloseSession(session, boot);
                cx.outbox.propose(command, Awaiting::Edge(self.id, request));
                self.set_proposing(Stream::Report, true);
                return Ok(());
            }
            _ => unreachable!("the message was checked when it arrived"),
        };
        let (session, boot) = (report.session, report.boot);
        let answer = |reply| {
            NodeMessage::Report(SessionAnswer {
                session,
                boot,
                reply,
            })
        };
        if boot < bound.boot {
            // The ledger would say the same.
            self.send(cx, Stream::Report, answer(ReportReply::Fenced));
            return Ok(());
        }
        // The session is unknown here if the boot was fenced before its connection was made.
        if session != bound.session && bound.session != SessionId(0) {
            return Err(Violation::Protocol(format!(
                "a report of session {session} on the connection of session {}",
                bound.session
            )));
        }
        planted!(acknowledge_before_commit, {
            let last_seq = report.seq;
            self.send(
                cx,
                Stream::Report,
                answer(ReportReply::Settled { last_seq }),
            );
        });
        // Other nodes may be unable to decode what the cluster version does not allow.
        let command = match date {
            Some(mut date) if cx.view.ledger.follows(Rule::DatedUsage) => {
                if !cx.view.ledger.follows(Rule::UsageItems) {
                    date.items.clear();
                }
                Command::DatedReport(report, date)
            }
            _ => Command::Report(report),
        };
        let awaiting = Awaiting::Edge(self.id, EdgeRequest::Report(session, boot));
        (cx.outbox).propose_within(command, patience_ms(cx.now, self.answered_at), awaiting);
        self.set_proposing(Stream::Report, true);
        Ok(())
    }

    pub(super) fn end_report(
        &mut self,
        cx: &mut Context<'_>,
        BoundSession { boot, session }: BoundSession,
        reply: Result<Reply, ProposeError>,
    ) -> Result<(), Violation> {
        let answer = match reply {
            Ok(Reply::Report(reply)) => {
                match reply {
                    ReportReply::Settled { .. } => cx.outbox.counts.reports_settled += 1,
                    _ => cx.outbox.counts.reports_refused += 1,
                }
                NodeMessage::Report(SessionAnswer {
                    session,
                    boot,
                    reply,
                })
            }
            Ok(Reply::CloseSession(reply)) => NodeMessage::Closed(SessionAnswer {
                session,
                boot,
                reply,
            }),
            other => unavailable(cx, other)?,
        };
        self.send(cx, Stream::Report, answer);
        self.set_proposing(Stream::Report, false);
        self.answered_at = Some(cx.now);
        Ok(())
    }
}

/// How long a report may wait to be batched with others. A report that is part of a series does not
/// wait.
fn patience_ms(now: Mono, answered_at: Option<Mono>) -> u64 {
    match answered_at {
        Some(at) if now.since_ms(at) < MORE_MS => 0,
        _ => PATIENCE_MS,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_waits_for_others_unless_its_edge_has_many() {
        let ms = |answered_at| patience_ms(Mono(1000), answered_at);
        assert_eq!(
            [None, Some(Mono(900)), Some(Mono(901))].map(ms),
            [100, 100, 0]
        );
    }
}
