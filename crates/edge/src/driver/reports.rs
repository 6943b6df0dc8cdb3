//! [`Reports`]: takes the usage that a pass has collected to the journal, and then to a node.
//!
//! This module applies `report_spacing` and `journal_interval` and chooses the node. [`Reporter`]
//! orders and repeats reports, and ensures that each is written before it is sent.

use super::journal::{JournalEntry, Kept, Ticket, WriteQueue, WriteStep, entries_of};
use super::links::Links;
use super::{Output, ms};
use crate::api::config::EdgeConfig;
use crate::api::status::TrafficCounts;
use crate::base::planted;
use crate::cells::quota::EdgeCell;
use tollgate_core::base::ids::{Boot, Incarnation, NodeId, Seq, SessionId, Units};
use tollgate_core::base::tagged::Tagged;
use tollgate_core::base::time::Mono;
use tollgate_core::model::account::AccountId;
use tollgate_core::protocol::command::ReportReply;
use tollgate_core::protocol::message::{EdgeMessage, SessionAnswer};
use tollgate_core::protocol::report_date::UsageItem;
use tollgate_core::protocol::rules::Rule;
use tollgate_core::protocol::version::{EDGE_PROTOCOL_3, EDGE_PROTOCOL_4};
use tollgate_core::quota::lessee::LesseeCell;
use tollgate_core::quota::reporter::{JournalRecord, Reporter, ReporterEvent, ResumeError};

/// The pause before reports go to another node after one could not serve them.
const ELSEWHERE_MS: u64 = 100;

/// What the ledger no longer accepts.
#[derive(Clone, Copy)]
pub(super) enum SessionLoss {
    /// This boot, because the session has a later one.
    Boot,
    /// The session, for this reason.
    Session(&'static str),
}

/// The state of usage reporting.
pub(super) struct Reports {
    spacing_ms: u64,
    journal_interval_ms: u64,
    /// `None` until the first session is open.
    reporter: Option<Reporter>,
    journal: WriteQueue,
    /// The node that reports go to, as long as it answers.
    node: Option<NodeId>,
    /// The last node that failed to answer.
    avoid: Option<NodeId>,
    /// Nothing is sent before this moment.
    not_before: Mono,
    /// The start of a pass whose usage must be written to the journal.
    checkpoint_due: Option<Mono>,
    /// The checkpoint that is being written, and the start of its pass.
    writing: Option<(Ticket, Mono)>,
    /// The start of the last pass whose usage is completely on disk.
    safe_until: Option<Mono>,
    journal_late: u64,
    /// The numbers of reports that were sent and acknowledged.
    sent: u64,
    settled: u64,
}

impl Reports {
    pub(super) fn new(config: &EdgeConfig, keeps_journal: bool) -> Self {
        Self {
            spacing_ms: ms(config.report_spacing),
            journal_interval_ms: ms(config.journal_interval),
            reporter: None,
            journal: WriteQueue::new(keeps_journal),
            node: None,
            avoid: None,
            not_before: Mono(0),
            checkpoint_due: None,
            writing: None,
            safe_until: None,
            journal_late: 0,
            sent: 0,
            settled: 0,
        }
    }

    pub(super) fn reporter(&self) -> Option<&Reporter> {
        self.reporter.as_ref()
    }

    /// Adds usage in the newest form that this cluster version allows, so that the previous release can
    /// read the journal until the version is raised. It must not be called before a session is open.
    pub(super) fn add(&mut self, now: Mono, item: &UsageItem, version: u32) {
        let Some(reporter) = &mut self.reporter else {
            return;
        };
        if Rule::UsageItems.applies_at(version) {
            return reporter.add_item(now, item);
        }
        for line in &item.spent {
            reporter.add_spent(now, &line.account, line.leased, line.unleased);
        }
        let date = Rule::DatedUsage
            .applies_at(version)
            .then_some(item.admitted);
        reporter.add_usage_at(now, &item.usage, date);
    }

    pub(super) fn add_counts(&self, counts: &mut TrafficCounts) {
        (counts.reports, counts.reports_settled) = (self.sent, self.settled);
    }

    /// How many checkpoints reached the disk later than `journal_interval` allows.
    pub(super) fn journal_late(&self) -> u64 {
        self.journal_late
    }

    pub(super) fn unacknowledged(&self) -> usize {
        self.reporter.as_ref().map_or(0, Reporter::unacknowledged)
    }

    /// The usage of an account that the ledger may not have settled yet.
    pub(super) fn unsettled(&self, account: &AccountId, cell: Option<&EdgeCell>) -> Units {
        planted!(unreported_usage_counted_as_lost, {
            return 0;
        });
        let under_way = self.reporter.as_ref().map_or(0, |r| r.unsettled(account));
        let since = cell.map_or(0, |cell| cell.used().saturating_sub(cell.reported()));
        since.saturating_add(under_way)
    }

    pub(super) fn is_settled(&self) -> bool {
        self.reporter.as_ref().is_none_or(Reporter::is_settled)
    }

    /// Resends reports after a reconnect, because the old connection may have lost them.
    pub(super) fn handle_up(&mut self, node: NodeId) {
        if self.node == Some(node) {
            self.resend();
        }
    }

    /// Sends reports to another node after this one disconnected.
    pub(super) fn handle_down(&mut self, now: Mono, node: NodeId) {
        if self.node == Some(node) {
            self.node = None;
            self.avoid = Some(node);
            self.not_before = now;
            self.resend();
        }
    }

    /// Tries another node soon, because this one cannot serve, for example without a leader.
    pub(super) fn handle_unable(&mut self, now: Mono, node: NodeId) {
        self.handle_down(now, node);
        self.not_before = now.plus_ms(ELSEWHERE_MS);
    }

    /// Requests a checkpoint for the pass that began at `now`.
    pub(super) fn checkpoint_due(&mut self, now: Mono) {
        self.checkpoint_due = Some(now);
    }

    /// Tests whether the current checkpoint is on disk, and counts it as late if it missed
    /// `journal_interval`.
    fn look_at_checkpoint(&mut self, now: Mono) {
        let interval_ms = self.journal_interval_ms;
        let Some((ticket, collected_at)) = self.writing else {
            return;
        };
        if !self.journal.is_done(ticket) {
            return;
        }
        self.writing = None;
        let before = self.safe_until.replace(collected_at);
        let age_ms = before.map_or(0, |before| now.since_ms(before));
        if age_ms > interval_ms {
            self.journal_late = self.journal_late.saturating_add(1);
            tracing::warn!(
                age_ms,
                interval_ms,
                "the journal is late: a crash would have lost usage that is older than \
                 journal_interval"
            );
        }
    }

    fn resend(&mut self) {
        if let Some(reporter) = &mut self.reporter {
            reporter.handle_reconnected();
        }
    }

    /// Starts to report in the session that the ledger has opened. `kept` is what the journal held
    /// before, and `new_in` is the cluster's incarnation unless the session was resumed.
    pub(super) fn begin_session(
        &mut self,
        now: Mono,
        (session, boot, last_seq): (SessionId, Boot, Seq),
        kept: Option<Kept>,
        new_in: Option<Incarnation>,
    ) -> Result<(), ResumeError> {
        match (&mut self.reporter, kept, new_in) {
            (None, Some(kept), None) => {
                let records = kept.records();
                self.reporter = Some(Reporter::resume(now, session, boot, last_seq, records)?);
            }
            (None, kept, _) => {
                let mut reporter = Reporter::new(session, boot, self.journal.is_kept());
                // This usage was written after the previous session was lost, and is in no report.
                let unreported = kept.filter(|kept| kept.session.is_none());
                if let Some(checkpoint) = unreported.and_then(|kept| kept.checkpoint) {
                    reporter.add_checkpoint(now, &checkpoint);
                }
                self.reporter = Some(reporter);
            }
            (Some(reporter), _, None) => reporter.handle_new_boot(boot),
            (Some(reporter), _, Some(_)) => {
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
        if let Some(incarnation) = new_in {
            self.append(JournalEntry::Session {
                session,
                incarnation,
            });
            // Earlier checkpoints belong to the previous session, so one is written again.
            self.append_records(self.reporter.as_ref().and_then(Reporter::checkpoint));
        }
        Ok(())
    }

    /// Seals, journals and sends the reports that are due. In a hurry, all usage is due.
    pub(super) fn pump(&mut self, now: Mono, is_hurried: bool, links: &mut Links) {
        let spacing_ms = if is_hurried { 0 } else { self.spacing_ms };
        let Some(reporter) = &mut self.reporter else {
            return;
        };
        let is_due = |reporter: &Reporter| {
            let open = reporter.open_for_ms(now);
            open.is_some_and(|open| open >= spacing_ms)
        };
        // Seal as many as may be unacknowledged, so that usage beyond one report does not wait.
        while is_due(reporter) && reporter.seal() {}
        self.pump_journal(now);
        if now < self.not_before {
            return;
        }
        self.node = self.node.or_else(|| links.any(self.avoid));
        let (Some(node), Some(reporter)) = (self.node, &mut self.reporter) else {
            return;
        };
        let takes_dates = links.protocol(node) >= Some(EDGE_PROTOCOL_3);
        while let Some(report) = reporter.poll_send(now) {
            let message = match reporter.date_of(report.seq).filter(|_| takes_dates) {
                Some(mut date) => {
                    if links.protocol(node) < Some(EDGE_PROTOCOL_4) {
                        date.items.clear();
                    }
                    EdgeMessage::DatedReport(report, Tagged(date))
                }
                None => EdgeMessage::Report(report),
            };
            self.sent += u64::from(links.send(node, message));
        }
    }

    /// Queues the sealed reports for the journal, and a checkpoint of the remaining usage if one is
    /// due.
    pub(super) fn pump_journal(&mut self, now: Mono) {
        let Some(reporter) = &mut self.reporter else {
            return;
        };
        let mut records: Vec<_> = std::iter::from_fn(|| reporter.poll_journal()).collect();
        let collected_at = self.checkpoint_due.take_if(|_| self.journal.has_room());
        records.extend(collected_at.and_then(|_| reporter.checkpoint()));
        let ticket = self.append_records(records);
        if let Some(collected_at) = collected_at {
            self.writing = Some((ticket, collected_at));
        }
        self.look_at_checkpoint(now);
    }

    /// Drops all usage that is not acknowledged, after queueing it for the journal. Returns `true`
    /// if a session had been open.
    pub(super) fn abandon(&mut self) -> bool {
        (self.checkpoint_due, self.writing, self.safe_until) = (None, None, None);
        let Some(mut reporter) = self.reporter.take() else {
            return false;
        };
        self.append_records(std::iter::from_fn(|| reporter.poll_journal()));
        self.append_records(reporter.checkpoint());
        true
    }

    pub(super) fn handle_answer(&mut self, answer: &SessionAnswer) -> Option<SessionLoss> {
        let reporter = self.reporter.as_mut()?;
        let before = reporter.unacknowledged();
        let event = reporter.handle_answer(answer);
        let settled = before.saturating_sub(reporter.unacknowledged());
        if let ReportReply::Settled { last_seq } = &answer.reply
            && settled > 0
        {
            self.settled += settled as u64;
            self.avoid = None;
            self.append_records([JournalRecord::Acknowledged(*last_seq)]);
        }
        Some(SessionLoss::Session(match event? {
            ReporterEvent::Fenced => return Some(SessionLoss::Boot),
            ReporterEvent::SessionLost => "the ledger does not know the session",
            ReporterEvent::LedgerAhead => "the ledger knows reports that this edge does not",
            ReporterEvent::Mismatch => {
                "the ledger has a different report under one of this edge's numbers"
            }
        }))
    }

    pub(super) fn keeps_journal(&self) -> bool {
        self.journal.is_kept()
    }

    /// Queues an entry for the journal, and returns a ticket for [`Reports::is_written`].
    pub(super) fn append(&mut self, entry: JournalEntry) -> Ticket {
        self.journal.push([WriteStep::Append(entry)])
    }

    fn append_records(&mut self, records: impl IntoIterator<Item = JournalRecord>) -> Ticket {
        let entries = records.into_iter().flat_map(entries_of);
        self.journal.push(entries.map(WriteStep::Append))
    }

    /// Moves the journal of a lost session out of the way.
    pub(super) fn put_journal_aside(&mut self) {
        // A reporter takes its unreported usage into the next session. That usage moves to the new
        // file, so that an import of the old one cannot bill it again.
        let carried = self.reporter.as_ref().and_then(Reporter::checkpoint);
        self.append_records(self.reporter.as_ref().map(|it| JournalRecord::Checkpoint {
            seq: it.last_seq().next(),
            spent: Vec::new(),
            usage: Vec::new(),
        }));
        self.journal.push([WriteStep::PutAside]);
        self.append_records(carried);
    }

    pub(super) fn is_written(&self, ticket: Ticket) -> bool {
        self.journal.is_done(ticket)
    }

    pub(super) fn is_all_written(&self) -> bool {
        self.journal.is_idle()
    }

    pub(super) fn poll_write(&mut self) -> Option<Output> {
        self.journal.poll().map(Output::Write)
    }

    /// Notes that the last write is on disk, so that its reports may be sent.
    pub(super) fn handle_written(&mut self) {
        if let Some((seq, reporter)) = self.journal.handle_written().zip(self.reporter.as_mut()) {
            reporter.handle_written(seq);
        }
    }
}
