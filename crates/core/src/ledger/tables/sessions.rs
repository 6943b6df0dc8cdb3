//! Edge sessions, and the order of their usage reports.
//!
//! **Invariant I9** (promise P4): the reports of a session are accepted strictly in order, and each
//! only once. A repeated report is recognized by its number and hash, and is acknowledged without
//! changing anything. A report is never rejected because of an amount. `ledger/billing/reports.rs`
//! posts the lines of an accepted report.

use super::TableLayer;
use super::alarms::Alarm;
use super::registry::EdgeBoot;
use crate::base::ids::{Boot, Nonce, Seq, SessionId};
use crate::base::time::LedgerTime;
use crate::model::account::Name;
use crate::planted::planted;
use crate::protocol::command::{CloseSession, OpenSession, OpenSessionReply, Report, ReportReply};
use crate::protocol::message::UNACKNOWLEDGED_MAX;
use crate::protocol::relay::{RelayAnswer, RelayBody, Relayed};
use crate::protocol::rules::Rule;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// How long a silent session is kept: 35 days.
pub const SESSION_RETENTION_MS: u64 = 35 * 24 * 3_600_000;

/// Sessions that one `Tick` takes out of the registry; what is left goes with the next ones.
pub const SESSIONS_RETIRED_PER_TICK_MAX: usize = 4096;

/// Sessions kept for one identity. Beyond it the one closed first makes room for another; open ones
/// are never forgotten before [`SESSION_RETENTION_MS`], since their edge may hold units and unsent
/// reports. An edge without a journal opens one with every start: this is one every three minutes
/// for 35 days.
pub const SESSIONS_PER_IDENTITY_MAX: usize = 16_384;

/// An edge's numbered stream of reports.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Session {
    /// The name in the edge's certificate; no other edge can go on with it.
    pub identity: Name,
    /// The latest boot; older ones are fenced.
    pub boot: Boot,
    /// The start number of that boot.
    pub nonce: Nonce,
    /// The last report applied.
    pub last_seq: Seq,
    /// Hashes of the last [`UNACKNOWLEDGED_MAX`] reports, newest last.
    pub hashes: VecDeque<u64>,
    /// Ledger time of its last command.
    pub seen: LedgerTime,
    /// Whether it was closed.
    pub closed: bool,
}

impl TableLayer {
    pub(crate) fn open_session(&mut self, open: &OpenSession) -> OpenSessionReply {
        if open.incarnation != self.meta.incarnation {
            return OpenSessionReply::OtherIncarnation {
                current: self.meta.incarnation,
            };
        }
        match open.session {
            Some(id) => self.reopen_session(id, open),
            None => self.new_session(open),
        }
    }

    fn new_session(&mut self, open: &OpenSession) -> OpenSessionReply {
        // A repeat of an unanswered first open must not make a second session.
        if let Some((session, known)) = self.sessions.started(&open.identity, open.nonce) {
            return OpenSessionReply::Opened {
                session,
                boot: known.boot,
                last_seq: known.last_seq,
            };
        }
        if self.sessions.count_of(&open.identity) >= SESSIONS_PER_IDENTITY_MAX {
            let Some(closed) = self.sessions.oldest_closed(&open.identity) else {
                return OpenSessionReply::TooMany {
                    limit: SESSIONS_PER_IDENTITY_MAX as u64,
                };
            };
            self.sessions.remove(closed);
        }
        let boot = self.next_boot();
        self.meta.last_session = self.meta.last_session.next();
        let session = self.meta.last_session;
        self.sessions.put(
            session,
            Session {
                identity: open.identity.clone(),
                boot,
                nonce: open.nonce,
                last_seq: Seq(0),
                hashes: VecDeque::new(),
                seen: self.meta.time,
                closed: false,
            },
        );
        OpenSessionReply::Opened {
            session,
            boot,
            last_seq: Seq(0),
        }
    }

    fn reopen_session(&mut self, id: SessionId, open: &OpenSession) -> OpenSessionReply {
        let Some(known) = self.sessions.get(id) else {
            return self.missing_session(id, OpenSessionReply::Expired, OpenSessionReply::Unknown);
        };
        if known.identity != open.identity {
            return OpenSessionReply::Unknown;
        }
        if known.closed {
            return OpenSessionReply::Expired;
        }
        if open.nonce < known.nonce {
            return OpenSessionReply::StaleNonce { last: known.nonce };
        }
        let (last_seq, same_start) = (known.last_seq, open.nonce == known.nonce);
        let boot = if same_start {
            known.boot
        } else {
            self.next_boot()
        };
        let time = self.meta.time;
        self.sessions.update(id, |session| {
            session.boot = boot;
            session.nonce = open.nonce;
            session.seen = time;
        });
        OpenSessionReply::Opened {
            session: id,
            boot,
            last_seq,
        }
    }

    /// A session that is not in the registry: once given out (it ended by retention), or never.
    fn missing_session<R>(&self, id: SessionId, ended: R, never: R) -> R {
        if id <= self.meta.last_session && id != SessionId(0) {
            ended
        } else {
            never
        }
    }

    /// The sessions with a higher id than this one, in order, for listings in pages.
    pub fn sessions_after(&self, id: SessionId) -> impl Iterator<Item = (SessionId, &Session)> {
        self.sessions.after(id)
    }

    /// The time at which the usage of a report is booked. An edge's date counts from cluster version
    /// 3 on. It is moved into the time for which a session can be silent, up to the present.
    pub(in crate::ledger) fn booking_time(&self, date: Option<LedgerTime>) -> LedgerTime {
        let date = date.filter(|_| self.follows(Rule::DatedUsage));
        let now = self.meta.time;
        date.map_or(now, |date| date.clamp(self.retention_limit(), now))
    }

    /// Records a report as the latest of its session, after which the caller must post its lines.
    /// The error is the reply to a report that must not be posted, such as a repeated one.
    pub(in crate::ledger) fn accept_report(&mut self, report: &Report) -> Result<(), ReportReply> {
        self.may_report(report.session, report.boot)?;
        let Some(session) = self.sessions.get(report.session) else {
            unreachable!("checked above");
        };
        let hash = Report::content_hash(report.session, report.seq, &report.spent, &report.usage);
        if hash != report.hash {
            return Err(self.mismatch(report));
        }
        let last_seq = session.last_seq;
        planted!(last_seq_instead_of_in_order, {
            if report.seq <= last_seq {
                return Err(ReportReply::Settled { last_seq });
            }
            self.record_report(report);
            return Ok(());
        });
        planted!(repeated_report_refused, {
            if report.seq <= last_seq {
                let expected = last_seq.next();
                return Err(ReportReply::Gap { expected });
            }
        });
        if report.seq <= last_seq {
            let age =
                usize::try_from(last_seq.0.saturating_sub(report.seq.0)).unwrap_or(usize::MAX);
            let kept = session.hashes.iter().rev().nth(age);
            return Err(match kept {
                Some(kept) if *kept != hash => self.mismatch(report),
                _ => ReportReply::Settled { last_seq },
            });
        }
        if report.seq != last_seq.next() {
            return Err(ReportReply::Gap {
                expected: last_seq.next(),
            });
        }
        self.record_report(report);
        Ok(())
    }

    fn record_report(&mut self, report: &Report) {
        let time = self.meta.time;
        self.sessions.update(report.session, |session| {
            session.last_seq = report.seq;
            session.seen = time;
            session.hashes.push_back(report.hash);
            if session.hashes.len() > UNACKNOWLEDGED_MAX {
                session.hashes.pop_front();
            }
        });
    }

    fn mismatch(&mut self, report: &Report) -> ReportReply {
        self.raise(Alarm::HashMismatch {
            session: report.session,
        });
        ReportReply::HashMismatch { seq: report.seq }
    }

    fn may_report(&self, id: SessionId, boot: Boot) -> Result<(), ReportReply> {
        let Some(session) = self.sessions.get(id) else {
            let (ended, never) = (ReportReply::Expired, ReportReply::Unknown);
            return Err(self.missing_session(id, ended, never));
        };
        if session.closed {
            return Err(ReportReply::Expired);
        }
        if session.boot != boot {
            return Err(ReportReply::Fenced);
        }
        Ok(())
    }

    pub(crate) fn close_session(&mut self, close: &CloseSession) -> ReportReply {
        if let Some(session) = self.sessions.get(close.session)
            && session.closed
            && session.boot == close.boot
        {
            return ReportReply::Settled {
                last_seq: session.last_seq,
            };
        }
        if let Err(refusal) = self.may_report(close.session, close.boot) {
            return refusal;
        }
        let Some(last_seq) = self.sessions.get(close.session).map(|s| s.last_seq) else {
            unreachable!("checked above");
        };
        if last_seq != close.last_seq {
            return ReportReply::Gap {
                expected: last_seq.next(),
            };
        }
        let time = self.meta.time;
        self.sessions.update(close.session, |session| {
            session.closed = true;
            session.seen = time;
        });
        ReportReply::Settled { last_seq }
    }

    /// Takes sessions out of the registry that were silent for [`SESSION_RETENTION_MS`], the
    /// longest silent first, at most [`SESSIONS_RETIRED_PER_TICK_MAX`].
    pub(crate) fn retire_sessions(&mut self) {
        let silent = self.sessions.silent_since(self.retention_limit());
        let old: Vec<SessionId> = silent.take(SESSIONS_RETIRED_PER_TICK_MAX).collect();
        for id in old {
            self.sessions.remove(id);
        }
    }

    /// True if a session has been silent for longer than [`SESSION_RETENTION_MS`].
    pub(in crate::ledger) fn has_old_sessions(&self) -> bool {
        let mut silent = self.sessions.silent_since(self.retention_limit());
        silent.next().is_some()
    }

    fn retention_limit(&self) -> LedgerTime {
        LedgerTime(self.meta.time.0.saturating_sub(SESSION_RETENTION_MS))
    }

    /// A session of the registry.
    #[must_use]
    pub fn session(&self, session: SessionId) -> Option<&Session> {
        self.sessions.get(session)
    }

    /// All sessions, in order.
    pub fn sessions(&self) -> impl Iterator<Item = (SessionId, &Session)> {
        self.sessions.iter()
    }

    /// What the registry says of an edge's boot.
    #[must_use]
    pub fn edge_boot(&self, boot: Boot) -> EdgeBoot {
        match self.sessions.of_boot(boot) {
            Some(session) => EdgeBoot::Live(session),
            None if boot <= self.meta.last_boot => EdgeBoot::Fenced,
            None => EdgeBoot::NotYet,
        }
    }

    /// Decides where a node sends a message that the edge of session `from` has for another edge.
    /// Returns the recipient's session and boot, and the message as the recipient gets it.
    ///
    /// A call to a session that has ended is answered at once, because its reservations have ended
    /// too. A message to a session that this replica does not know yet is dropped.
    #[must_use]
    pub fn route_relayed(
        &self,
        from: SessionId,
        mut message: Relayed,
    ) -> Option<(SessionId, Boot, Relayed)> {
        let boot_of = |id| Some(self.sessions.get(id).filter(|it| !it.closed)?.boot);
        let (to, sender) = (message.peer, boot_of(from)?);
        if let Some(boot) = boot_of(to) {
            message.peer = from;
            return Some((to, boot, message));
        }
        let is_call = !matches!(message.body, RelayBody::Answer(_));
        message.body = RelayBody::Answer(RelayAnswer::Unknown);
        (is_call && to <= self.meta.last_session).then_some((from, sender, message))
    }

    /// Of how many boots [`Self::edge_boot`] says that they are fenced. None comes back, so the
    /// same number means the same ones.
    pub(crate) fn boots_fenced(&self) -> u64 {
        let live = self.sessions.open() as u64;
        self.meta.last_boot.0.saturating_sub(live)
    }
}
