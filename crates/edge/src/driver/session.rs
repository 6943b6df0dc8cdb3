//! Opens and resumes the edge's session with the ledger, and handles being fenced.
//!
//! A start number is written to disk before it is sent ([`OwnSession::ticket`]), so that a start that
//! crashed cannot fence a later one. A fenced edge without a journal stops, because another process
//! has taken over its identity. With a journal, the lock proves that this is the only process, so
//! it reopens the session and keeps its cells.

use super::journal::{JournalEntry, Kept, Ticket};
use super::links::Links;
use super::reports::Reports;
use crate::api::status::SessionState;
use crate::cache::PrincipalCache;
use siphasher::sip::SipHasher13;
use std::sync::Arc;
use tollgate_core::base::ids::{Boot, Incarnation, NodeId, Nonce, Seq, SessionId};
use tollgate_core::base::time::Mono;
use tollgate_core::ledger::tables::sessions::SESSION_RETENTION_MS;
use tollgate_core::protocol::command::OpenSessionReply;
use tollgate_core::protocol::message::EdgeMessage;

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

/// What the rest of the driver must do about a reply.
pub(super) enum SessionNews {
    /// The session is open under this boot.
    Opened(Boot),
    /// The node belongs to another incarnation of the cluster.
    OtherIncarnation,
}

/// The state of the session, and the start number under which it is opened.
pub(super) struct OwnSession {
    cache: Arc<PrincipalCache>,
    phase: Phase,
    /// The random number from which the steps between start numbers are derived.
    seed: u64,
    nonce: Nonce,
    /// Completes when the start number is on disk. It is `None` until that write is queued.
    ticket: Option<Ticket>,
    /// What a journal held before this start, until a session is open.
    kept: Option<Kept>,
}

impl OwnSession {
    pub(super) fn new(seed: u64, kept: Option<Kept>, cache: Arc<PrincipalCache>) -> Self {
        let resumed = kept.as_ref().and_then(|kept| kept.session);
        let mut session = Self {
            cache,
            phase: Phase::Closed,
            seed,
            nonce: kept.as_ref().map_or(Nonce(0), |kept| kept.nonce),
            ticket: None,
            kept,
        };
        session.open_again(resumed.map(|(session, _)| session));
        session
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

    /// Ends a graceful shutdown. A session that has failed keeps its reason.
    pub(super) fn set_closed(&mut self) {
        if !self.is_over() {
            self.phase = Phase::Closed;
        }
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

    /// Stops the edge permanently. The status shows the reason.
    pub(super) fn fail(&mut self, reason: String) {
        tracing::error!(%reason, "this edge stops");
        self.cache.set_open(false);
        self.phase = Phase::Failed(reason);
    }

    /// Leaves the session of a cluster that was replaced. `restored` is the incarnation of the next
    /// cluster, if that comes from a backup of this one.
    ///
    /// A later incarnation is asked which of the session's reports it has. Any other cluster reuses
    /// the session's id, so the unacknowledged usage is set aside.
    pub(super) fn leave(
        &mut self,
        previous: Option<Incarnation>,
        restored: Option<Incarnation>,
        reports: &mut Reports,
    ) {
        let is_lost = matches!(self.phase, Phase::Opening { session: None, .. });
        let running = reports.reporter().zip(previous).filter(|_| !is_lost);
        let kept = (self.kept.take())
            .or_else(|| running.map(|(reporter, of)| Kept::of_reporter(reporter, of)));
        let was_open = reports.abandon();
        let session = kept.as_ref().and_then(|kept| kept.session);
        if let Some((session, _)) = session.filter(|(_, incarnation)| Some(*incarnation) < restored)
        {
            self.kept = kept;
            return self.open_again(Some(session));
        }
        if was_open || session.is_some() || kept.is_some_and(|kept| kept.checkpoint.is_some()) {
            reports.put_journal_aside();
        }
        self.open_again(None);
    }

    /// Opens a new session for the usage that a restored cluster lacks. Its backup has the reports
    /// of the previous session up to `applied`.
    fn carry_usage_over(&mut self, applied: Seq, reports: &mut Reports) {
        let kept = self.kept.take();
        self.kept = kept.and_then(|kept| kept.into_usage_after(applied));
        if self.kept.is_none() {
            tracing::error!(%applied, "the restored cluster knows reports that this edge does not");
            return self.open_new_session(reports);
        }
        tracing::info!(%applied, "reporting the unacknowledged usage to the restored cluster");
        self.open_again(None);
    }

    /// Abandons a lost session: sets its journal aside and opens a new session.
    fn open_new_session(&mut self, reports: &mut Reports) {
        self.kept = None;
        reports.put_journal_aside();
        self.open_again(None);
    }

    /// Opens a session under the next start number.
    fn open_again(&mut self, session: Option<SessionId>) {
        let drawn = SipHasher13::new_with_keys(self.seed, self.nonce.0).hash(&[]);
        (self.nonce, self.ticket) = (self.nonce.next_start(drawn), None);
        self.phase = Phase::Opening {
            session,
            asked: None,
        };
    }

    /// Queues the write of the start number, unless that was done before.
    pub(super) fn write_start(&mut self, reports: &mut Reports) -> Ticket {
        let write = || reports.append(JournalEntry::Start(self.nonce));
        *self.ticket.get_or_insert_with(write)
    }

    /// Sends the request to open the session, or the daily sign of life, if it is due.
    pub(super) fn pump(&mut self, now: Mono, links: &mut Links, reports: &mut Reports) {
        let nonce = self.nonce;
        let open = |session| EdgeMessage::OpenSession { session, nonce };
        if let Some(session) = self.to_say_again(now)
            && links.send_to_any(None, open(Some(session))).is_some()
            && let Phase::Open { said_at, .. } = &mut self.phase
        {
            *said_at = now;
        }
        if !self.is_opening() {
            return;
        }
        let ticket = self.write_start(reports);
        let Phase::Opening { session, asked } = &mut self.phase else {
            return;
        };
        let is_due = asked.is_none_or(|(_, at)| now.since_ms(at) >= OPEN_AGAIN_MS);
        if is_due
            && reports.is_written(ticket)
            && let Some(to) = links.send_to_any(asked.map(|(node, _)| node), open(*session))
        {
            *asked = Some((to, now));
        }
    }

    /// Handles the ledger's reply. `incarnation` is that of the edge's cluster.
    pub(super) fn handle_reply(
        &mut self,
        now: Mono,
        reply: &OpenSessionReply,
        incarnation: Option<Incarnation>,
        reports: &mut Reports,
    ) -> Option<SessionNews> {
        let Phase::Opening {
            session: wanted, ..
        } = self.phase
        else {
            return None;
        };
        match *reply {
            // A restored cluster answers so about a session from before the restore.
            OpenSessionReply::Opened { session, boot: Boot(0), last_seq } => {
                if wanted == Some(session) {
                    self.carry_usage_over(last_seq, reports);
                }
            }
            // This is a late answer to an earlier request. Taking it would abandon the usage of the wanted session.
            OpenSessionReply::Opened { session, .. } if wanted.is_some_and(|it| it != session) => {}
            OpenSessionReply::Opened { session, boot, last_seq } => {
                let resumed = wanted == Some(session);
                if !resumed && last_seq > Seq(0) {
                    // Another process has reported under this session, so its leases are not ours.
                    tracing::error!(%session, %boot, %last_seq, "another process has used the new session; opening another one");
                    self.open_new_session(reports);
                    return None;
                }
                let new_in = incarnation.filter(|_| !resumed);
                let opened = (session, boot, last_seq);
                if let Err(error) = reports.begin_session(now, opened, self.kept.take(), new_in) {
                    tracing::error!(%error, "cannot resume from the journal; opening a new session");
                    self.open_new_session(reports);
                    return None;
                }
                self.cache.reservations.set_session(session);
                tracing::info!(%session, %boot, resumed, "session open");
                self.phase = Phase::Open { session, boot, said_at: now };
                return Some(SessionNews::Opened(boot));
            }
            OpenSessionReply::StaleNonce { last } => self.fail(format!(
                "a later start of this edge's session exists (number {last}, this one is {}): another \
                 process has, or had, a copy of its journal; remove the copy, or give this edge a new \
                 journal",
                self.nonce
            )),
            OpenSessionReply::Unknown | OpenSessionReply::Expired => {
                tracing::error!(?reply, ?wanted, "cannot resume the session; opening a new one");
                self.open_new_session(reports);
            }
            OpenSessionReply::TooMany { limit } => self.fail(format!(
                "the cluster already has the maximum of {limit} open sessions for this edge's \
                 identity; give the edge a journal, so that a restart resumes its session, or \
                 shut it down gracefully, which closes the session. A session expires after 35 \
                 days without contact"
            )),
            OpenSessionReply::OtherIncarnation { .. } => return Some(SessionNews::OtherIncarnation),
        }
        None
    }

    /// Handles the news that the ledger knows a later boot of this session.
    pub(super) fn handle_fenced(&mut self, reports: &Reports) {
        let Phase::Open { session, boot, .. } = self.phase else {
            return;
        };
        if reports.keeps_journal() {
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
    pub(super) fn handle_lost(&mut self, why: &str, reports: &mut Reports) {
        if matches!(self.phase, Phase::Open { .. }) {
            tracing::error!(why, "the session is lost; opening a new one");
            self.open_new_session(reports);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{driver, outputs};
    use super::*;
    use crate::driver::{DriverRequest, Output};
    use std::time::Duration;

    #[test]
    fn an_edge_with_nothing_left_is_not_fenced_by_the_end_that_it_asked_for() {
        let now = Mono(10);
        let mut driver = driver(now, 600_000);
        driver.session.phase = Phase::Open {
            session: SessionId(3),
            boot: Boot(4),
            said_at: now,
        };
        let (deadline, done) = (
            Duration::from_secs(9),
            futures_channel::oneshot::channel().0,
        );
        driver.handle_request(now, DriverRequest::Close { deadline, done });
        outputs(&mut driver, now);
        driver.handle_fenced();
        driver.handle_timeout(now);
        let last = outputs(&mut driver, now).pop();
        assert!(matches!(last, Some(Output::Stopped(_, left)) if left.is_nothing()));
    }

    #[test]
    fn the_ledger_hears_of_an_open_session_every_day() {
        let mut session = driver(Mono(10), 600_000).session;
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
