//! Opens and resumes the edge's session with the ledger, and handles being fenced.
//!
//! A start number is written to disk before it is sent ([`Session::ticket`]), so that a start that
//! crashed cannot fence a later one. A fenced edge without a journal stops, because another process
//! has taken over its identity. With a journal, the lock proves that this is the only process, so
//! it reopens the session and keeps its cells.

use super::journal::writer::{Step, Ticket};
use super::{Driver, Mono, Stream};
use crate::api::status::SessionState;
use crate::driver::journal::{JournalEntry, Kept, entries_of};
use tollgate_core::base::ids::{Boot, Incarnation, NodeId, Nonce, Seq, SessionId};
use tollgate_core::ledger::tables::sessions::SESSION_RETENTION_MS;
use tollgate_core::protocol::command::OpenSessionReply;
use tollgate_core::protocol::message::EdgeMessage;
use tollgate_core::quota::reporter::Reporter;

/// An unanswered request to open a session is sent to another node after this time.
const OPEN_AGAIN_MS: u64 = 1000;
/// Pause before another node is asked because one could not answer.
const ELSEWHERE_MS: u64 = 100;
/// How often an open session is reopened under the same number. This only tells the ledger that the
/// edge is alive, which it could not know of an edge without usage.
const SAY_AGAIN_MS: u64 = 24 * 3_600_000;

const _: () = assert!(SAY_AGAIN_MS * 7 < SESSION_RETENTION_MS);

enum Phase {
    Opening {
        /// The session to resume.
        session: Option<SessionId>,
        asked: Option<(NodeId, Mono)>,
    },
    Open {
        session: SessionId,
        boot: Boot,
        /// When the ledger was last told that the session is alive.
        said_at: Mono,
    },
    Failed(String),
    Closed,
}

/// The state of the session, and the start number under which it is opened.
pub(super) struct Session {
    phase: Phase,
    nonce: Nonce,
    /// Completes when the start number is on disk.
    ticket: Option<Ticket>,
    /// What a journal held before this start, until a session is open.
    kept: Option<Kept>,
}

impl Session {
    pub(super) fn new(nonce: Nonce, kept: Option<Kept>) -> Self {
        let session = kept
            .as_ref()
            .and_then(|kept| kept.session)
            .map(|(session, _)| session);
        let phase = Phase::Opening {
            session,
            asked: None,
        };
        Self {
            phase,
            nonce,
            ticket: None,
            kept,
        }
    }

    pub(super) fn boot(&self) -> Option<Boot> {
        match self.phase {
            Phase::Open { boot, .. } => Some(boot),
            _ => None,
        }
    }

    pub(super) fn is_opening(&self) -> bool {
        matches!(self.phase, Phase::Opening { .. })
    }

    pub(super) fn is_over(&self) -> bool {
        matches!(self.phase, Phase::Failed(_) | Phase::Closed)
    }

    pub(super) fn set_closed(&mut self) {
        self.phase = Phase::Closed;
    }

    pub(super) fn state(&self) -> SessionState {
        match &self.phase {
            Phase::Opening { .. } => SessionState::Opening,
            Phase::Open { session, boot, .. } => SessionState::Open {
                session: *session,
                boot: *boot,
            },
            Phase::Failed(reason) => SessionState::Failed(reason.clone()),
            Phase::Closed => SessionState::Closed,
        }
    }

    /// The open session, if it is time to tell the ledger again that it is alive.
    fn to_say_again(&self, now: Mono) -> Option<SessionId> {
        match self.phase {
            Phase::Open {
                session, said_at, ..
            } if now.since_ms(said_at) >= SAY_AGAIN_MS => Some(session),
            _ => None,
        }
    }

    /// Retries soon at another node, because this one cannot answer.
    pub(super) fn handle_unable(&mut self, now: Mono, node: NodeId) {
        if let Phase::Opening {
            asked: Some((to, at)),
            ..
        } = &mut self.phase
            && *to == node
        {
            *at = Mono(now.0.saturating_sub(OPEN_AGAIN_MS - ELSEWHERE_MS));
        }
    }
}

impl Driver {
    /// Stops the edge permanently. The status shows the reason.
    pub(super) fn fail(&mut self, reason: String) {
        tracing::error!(%reason, "this edge stops");
        self.cache.set_open(false);
        self.session.phase = Phase::Failed(reason);
    }

    /// Leaves the session of a cluster that was replaced by one of incarnation `next`.
    ///
    /// A later incarnation was restored from a backup, and is asked which of the session's reports
    /// it has. Any other cluster reuses the session's id, so the unacknowledged usage is set aside.
    pub(super) fn leave_session(&mut self, previous: Option<Incarnation>, next: Incarnation) {
        let is_lost = matches!(self.session.phase, Phase::Opening { session: None, .. });
        let running = self
            .reports
            .reporter
            .as_ref()
            .zip(previous)
            .filter(|_| !is_lost);
        let kept = (self.session.kept.take())
            .or_else(|| running.map(|(reporter, of)| Kept::of_reporter(reporter, of)));
        let was_open = self.abandon_reports();
        let session = kept.as_ref().and_then(|kept| kept.session);
        if let Some((session, _)) = session.filter(|(_, incarnation)| *incarnation < next) {
            self.session.kept = kept;
            return self.open_again(Some(session));
        }
        if was_open || session.is_some() || kept.is_some_and(|kept| kept.checkpoint.is_some()) {
            self.reports.writer.push([Step::PutAside]);
        }
        self.open_again(None);
    }

    /// Opens a new session for the usage that a restored cluster lacks. Its backup has the reports
    /// of the previous session up to `applied`.
    fn carry_usage_over(&mut self, applied: Seq) {
        let kept = self.session.kept.take();
        self.session.kept = kept.and_then(|kept| kept.into_usage_after(applied));
        if self.session.kept.is_none() {
            tracing::error!(%applied, "the restored cluster knows reports that this edge does not");
            return self.open_new_session();
        }
        tracing::info!(%applied, "reporting the unacknowledged usage to the restored cluster");
        self.open_again(None);
    }

    /// Abandons a lost session: sets its journal aside and opens a new session.
    fn open_new_session(&mut self) {
        self.session.kept = None;
        self.reports.writer.push([Step::PutAside]);
        self.open_again(None);
    }

    /// Opens a session under the next start number.
    fn open_again(&mut self, session: Option<SessionId>) {
        let drawn = match getrandom::u64() {
            Ok(drawn) => drawn,
            Err(error) => {
                return self.fail(format!(
                    "the system's random number generator failed: {error}"
                ));
            }
        };
        self.session.nonce = self.session.nonce.next_start(drawn);
        if self.reports.writer.keeps_journal() {
            let start = JournalEntry::Start(self.session.nonce);
            self.session.ticket = Some(self.reports.writer.push([Step::Append(start)]));
        }
        self.session.phase = Phase::Opening {
            session,
            asked: None,
        };
    }

    pub(super) fn pump_session(&mut self, now: Mono) {
        self.say_again(now);
        let written = self
            .session
            .ticket
            .is_none_or(|ticket| self.reports.writer.is_done(ticket));
        let Phase::Opening { session, asked } = self.session.phase else {
            return;
        };
        let due = asked.is_none_or(|(_, at)| now.since_ms(at) >= OPEN_AGAIN_MS);
        if !(due && written) {
            return;
        }
        let Some(to) = self.nodes.any(asked.map(|(node, _)| node)) else {
            return;
        };
        let nonce = self.session.nonce;
        if self.nodes.send(
            to,
            Stream::Control,
            EdgeMessage::OpenSession { session, nonce },
        ) {
            self.session.phase = Phase::Opening {
                session,
                asked: Some((to, now)),
            };
        }
    }

    fn say_again(&mut self, now: Mono) {
        let (Some(session), Some(to)) = (self.session.to_say_again(now), self.nodes.any(None))
        else {
            return;
        };
        let open = EdgeMessage::OpenSession {
            session: Some(session),
            nonce: self.session.nonce,
        };
        if self.nodes.send(to, Stream::Control, open)
            && let Phase::Open { said_at, .. } = &mut self.session.phase
        {
            *said_at = now;
        }
    }

    pub(super) fn handle_session(&mut self, now: Mono, reply: &OpenSessionReply) {
        let Phase::Opening {
            session: wanted, ..
        } = self.session.phase
        else {
            return;
        };
        match *reply {
            // A restored cluster answers so about a session from before the restore.
            OpenSessionReply::Opened { session, boot: Boot(0), last_seq } => {
                if wanted == Some(session) {
                    self.carry_usage_over(last_seq);
                }
            }
            OpenSessionReply::Opened { session, boot, last_seq } => {
                let resumed = wanted == Some(session);
                if !resumed && last_seq > Seq(0) {
                    // Another process has reported under this session, so its leases are not ours.
                    tracing::error!(%session, %boot, %last_seq, "another process has used the new session; opening another one");
                    return self.open_new_session();
                }
                if let Err(error) = self.take_session(now, session, boot, last_seq, resumed) {
                    tracing::error!(%error, "cannot resume from the journal; opening a new session");
                    self.open_new_session();
                }
            }
            OpenSessionReply::StaleNonce { last } => self.fail(format!(
                "a later start of this edge's session exists (number {last}, this one is {}): another \
                 process has, or had, a copy of its journal; remove the copy, or give this edge a new \
                 journal",
                self.session.nonce
            )),
            OpenSessionReply::Unknown | OpenSessionReply::Expired => {
                tracing::error!(?reply, ?wanted, "cannot resume the session; opening a new one");
                self.open_new_session();
            }
            OpenSessionReply::TooMany { limit } => self.fail(format!(
                "the cluster already has the maximum of {limit} open sessions for this edge's \
                 identity; give the edge a journal, so that a restart resumes its session, or \
                 shut it down gracefully, which closes the session. A session expires after 35 \
                 days without contact"
            )),
            OpenSessionReply::OtherIncarnation { .. } => {
                // The next handshake finds out which cluster this is.
                self.disconnect_all(now, "the cluster has a new incarnation");
            }
        }
    }

    fn take_session(
        &mut self,
        now: Mono,
        session: SessionId,
        boot: Boot,
        last_seq: Seq,
        resumed: bool,
    ) -> Result<(), tollgate_core::quota::reporter::ResumeError> {
        let journal = self.reports.writer.keeps_journal();
        match (
            &mut self.reports.reporter,
            self.session.kept.take(),
            resumed,
        ) {
            (None, Some(kept), true) => {
                let records = kept.records();
                let reporter = Reporter::resume(now, session, boot, last_seq, records)?;
                self.reports.reporter = Some(reporter);
            }
            (None, kept, _) => {
                let mut reporter = Reporter::new(session, boot, journal);
                // This usage was written after the previous session was lost, and is in no report.
                let unreported = kept.filter(|kept| kept.session.is_none());
                if let Some(checkpoint) = unreported.and_then(|kept| kept.checkpoint) {
                    reporter.add_checkpoint(now, &checkpoint);
                }
                self.reports.reporter = Some(reporter);
            }
            (Some(reporter), _, true) => reporter.handle_new_boot(boot),
            (Some(reporter), _, false) => {
                let unknown = reporter.move_to(session, boot);
                if !unknown.is_empty() {
                    tracing::error!(
                        reports = unknown.len(),
                        "reports of the lost session may or may not have been counted, and will \
                         not be sent again"
                    );
                }
            }
        }
        if let (false, Some(incarnation)) = (resumed, self.cluster.incarnation()) {
            let entry = JournalEntry::Session {
                session,
                incarnation,
            };
            // Earlier checkpoints belong to the previous session, so write one again.
            let checkpoint = self
                .reports
                .reporter
                .as_ref()
                .and_then(Reporter::checkpoint);
            let entries = checkpoint.into_iter().flat_map(entries_of);
            let entries = std::iter::once(entry).chain(entries);
            self.reports.writer.push(entries.map(Step::Append));
        }
        self.lessee.handle_new_boot(now, boot);
        self.rates.sharer.handle_new_boot(now, boot);
        self.session.phase = Phase::Open {
            session,
            boot,
            said_at: now,
        };
        if self.closing.is_none() {
            self.cache.set_open(true);
        }
        for node in self.nodes.connected().collect::<Vec<_>>() {
            self.name_boot(node, boot);
        }
        self.keep_alive(now);
        tracing::info!(%session, %boot, resumed, "session open");
        Ok(())
    }

    /// Handles the news that the ledger knows a later boot of this session.
    pub(super) fn handle_fenced(&mut self) {
        let Phase::Open { session, boot, .. } = self.session.phase else {
            return;
        };
        if self.ends_as_asked() {
            return;
        }
        if self.reports.writer.keeps_journal() {
            tracing::warn!(%session, %boot, "fenced, but this process still has the journal; reopening the session");
            self.open_again(Some(session));
        } else {
            self.fail(format!(
                "fenced: another process opened session {session} after boot {boot}, or the \
                 session expired after 35 days without contact. Check whether another process \
                 uses the same certificate. Give each edge its own certificate, and a journal so \
                 that it can recover from this"
            ));
        }
    }

    /// Opens a new session after the ledger ended this one or disagrees about its reports.
    pub(super) fn handle_session_lost(&mut self, why: &str) {
        if matches!(self.session.phase, Phase::Open { .. }) {
            tracing::error!(why, "the session is lost; opening a new one");
            self.open_new_session();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::driver;
    use super::*;
    use std::time::Duration;
    use tokio::sync::oneshot;

    #[test]
    fn an_edge_with_nothing_left_is_not_fenced_by_the_end_that_it_asked_for() {
        let now = Mono(10);
        let mut driver = driver(now, 600_000);
        driver.session.phase = Phase::Open {
            session: SessionId(3),
            boot: Boot(4),
            said_at: now,
        };
        let (done, _left) = oneshot::channel();
        driver.begin_closing(now, Duration::from_secs(9), done);
        // The first step sees that no check is running, and the next returns the units.
        (0..3).for_each(|_| driver.pump_closing(now));
        driver.handle_fenced();
        driver.pump_closing(now);
        assert!(driver.take_end().unwrap().1.is_nothing());
    }

    #[test]
    fn the_ledger_hears_of_an_open_session_every_day() {
        let mut session = Session::new(Nonce(7), None);
        assert_eq!(
            session.to_say_again(Mono(3 * SAY_AGAIN_MS)),
            None,
            "opening"
        );
        session.phase = Phase::Open {
            session: SessionId(3),
            boot: Boot(4),
            said_at: Mono(1000),
        };
        assert_eq!(session.to_say_again(Mono(SAY_AGAIN_MS + 999)), None);
        assert_eq!(
            session.to_say_again(Mono(SAY_AGAIN_MS + 1000)),
            Some(SessionId(3))
        );
        session.phase = Phase::Closed;
        assert_eq!(session.to_say_again(Mono(3 * SAY_AGAIN_MS)), None);
    }
}
