//! Moves usage from the cells to the reporter, then to the journal, and then to a node.
//!
//! This module applies `report_spacing` and `journal_interval` and chooses the node. [`Reporter`]
//! orders and repeats reports, and ensures that each is written before it is sent.

use super::journal::writer::{Step, Ticket, Writer};
use super::nodes::Stream;
use super::pass::Active;
use super::{Driver, Mono};
use crate::cache::reservations::Sums;
use crate::cache::touched::Group;
use crate::cells::quota::EdgeCell;
use crate::driver::journal::{Journal, JournalError, entries_of};
use std::collections::BTreeSet;
use std::time::Duration;
use tollgate_core::base::ids::{NodeId, Seq, Units};
use tollgate_core::base::tagged::Tagged;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::model::account::AccountId;
use tollgate_core::protocol::command::ReportReply;
use tollgate_core::protocol::message::{EdgeMessage, SessionAnswer};
use tollgate_core::protocol::report_date::ReportDate;
use tollgate_core::protocol::version::{CLUSTER_VERSION_3, EDGE_PROTOCOL_3};
use tollgate_core::quota::lessee::{Fate, LesseeCell};
use tollgate_core::quota::reporter::{JournalRecord, Reporter, ReporterEvent};

/// The pause before reports go to another node after one could not serve them.
const ELSEWHERE_MS: u64 = 100;

/// The state of usage reporting.
pub(super) struct Reports {
    /// `None` until the first session is open.
    pub(super) reporter: Option<Reporter>,
    pub(super) writer: Writer,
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
    pub(super) journal_late: u64,
    /// The number of open accounts at the last pass. `held` is the sum of their free units.
    pub(super) accounts: usize,
    pub(super) held: Units,
}

impl Reports {
    pub(super) fn new(journal: Option<Journal>) -> Self {
        Self {
            reporter: None,
            writer: Writer::new(journal),
            node: None,
            avoid: None,
            not_before: Mono(0),
            checkpoint_due: None,
            writing: None,
            safe_until: None,
            journal_late: 0,
            accounts: 0,
            held: 0,
        }
    }

    pub(super) fn unacknowledged(&self) -> usize {
        self.reporter.as_ref().map_or(0, Reporter::unacknowledged)
    }

    /// The usage of an account that the ledger may not have settled yet.
    pub(super) fn unsettled(&self, account: &AccountId, cell: Option<&EdgeCell>) -> Units {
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
    /// `interval_ms`.
    fn look_at_checkpoint(&mut self, now: Mono, interval_ms: u64) {
        let Some((ticket, collected_at)) = self.writing else {
            return;
        };
        if !self.writer.is_done(ticket) {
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
}

pub(super) fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Passes on the usage that no cell counts. `happened` is its date.
fn add_extra(reporter: &mut Reporter, (now, happened): (Mono, Option<LedgerTime>), extra: &Sums) {
    for line in extra.usage() {
        reporter.add_usage_at(now, &line, happened);
    }
    for (account, units) in &extra.unleased {
        reporter.add_spent(now, account, 0, *units);
    }
}

impl Driver {
    /// Passes the usage since the last call to the reporter.
    ///
    /// Usage gets a date only from cluster version 3 on. Until then, the journal stays readable by
    /// the previous release.
    pub(super) fn collect(&mut self, now: Mono) {
        let happened = self.date_of_usage(now);
        let Some(reporter) = &mut self.reports.reporter else {
            return;
        };
        self.registry.collect(now, &self.cache.counts, |line| {
            reporter.add_usage_at(now, line, happened);
        });
        (self.reports.accounts, self.reports.held) = (0, 0);
        for (account, cell) in self.lessee.cells() {
            self.reports.accounts += 1;
            self.reports.held = self.reports.held.saturating_add(cell.free());
            reporter.add_spent(now, account, cell.take_unreported(), 0);
        }
        add_extra(
            reporter,
            (now, happened),
            &self.cache.reservations.extra.take(),
        );
    }

    /// Works like [`Self::collect`], but visits only some groups of principals and the active accounts.
    pub(super) fn collect_active(
        &mut self,
        now: Mono,
        groups: &BTreeSet<Group>,
        active: &mut Active,
    ) {
        let happened = self.date_of_usage(now);
        let Some(reporter) = &mut self.reports.reporter else {
            return;
        };
        let ranges = groups.iter().map(|group| group.hashes());
        self.registry
            .collect_of(ranges, now, &self.cache.counts, |line| {
                reporter.add_usage_at(now, line, happened);
            });
        let extra = self.cache.reservations.extra.take();
        add_extra(reporter, (now, happened), &extra);
        extra.callers.values().for_each(|caller| active.add(caller));
        for account in &active.quotas {
            let units = self
                .lessee
                .cell(account)
                .map_or(0, EdgeCell::take_unreported);
            reporter.add_spent(now, account, units, 0);
        }
    }

    fn date_of_usage(&self, now: Mono) -> Option<LedgerTime> {
        let is_dated = self.cluster.version >= CLUSTER_VERSION_3;
        self.ledger_clock.estimate(now).filter(|_| is_dated)
    }

    /// Closes the accounts that no principal and no running check refers to. This bounds the open
    /// accounts by the limits of [`PRINCIPALS_MAX`](crate::cache::PRINCIPALS_MAX) principals, plus
    /// those whose issuers have not confirmed the close yet. Call it after [`Driver::collect`].
    pub(super) fn let_go(&mut self, now: Mono) {
        self.cache.sweep();
        self.plans.sweep();
        let Self {
            ledger_clock,
            lessee,
            waiters,
            ..
        } = self;
        let time = ledger_clock.read(now);
        lessee.let_go(|account, cell| {
            // The order matters. Usage is read only after no check can add to it.
            let unused = cell.is_unshared() && !waiters.has(account);
            let is_reported = cell.reported() == cell.used();
            match (unused && is_reported, time >= cell.ends_at()) {
                (false, _) => Fate::Kept,
                (true, false) => Fate::LetGo,
                (true, true) => Fate::Lapsed,
            }
        });
    }

    /// Journals usage while a session is being opened, because held units are still being spent.
    /// Reports are sealed only under an open session.
    pub(super) fn keep_use(&mut self, now: Mono) {
        self.pump_journal(now);
    }

    pub(super) fn pump_reports(&mut self, now: Mono) {
        let spacing_ms = if self.closing.is_some() {
            0
        } else {
            ms(self.config.report_spacing)
        };
        let Some(reporter) = &mut self.reports.reporter else {
            return;
        };
        let is_due = |reporter: &Reporter| {
            let open = reporter.open_for_ms(now);
            open.is_some_and(|open| open >= spacing_ms)
        };
        // Seal as many as may be unacknowledged, so that usage beyond one report does not wait.
        while is_due(reporter) && reporter.seal() {}
        self.pump_journal(now);
        if now < self.reports.not_before {
            return;
        }
        let node = self
            .reports
            .node
            .or_else(|| self.nodes.any(self.reports.avoid));
        self.reports.node = node;
        let (Some(node), Some(reporter)) = (node, &mut self.reports.reporter) else {
            return;
        };
        let takes_dates = self.nodes.protocol(node) >= Some(EDGE_PROTOCOL_3);
        while let Some(report) = reporter.poll_send(now) {
            let message = match reporter.date_of(report.seq).filter(|_| takes_dates) {
                Some(happened) => EdgeMessage::DatedReport(report, Tagged(ReportDate { happened })),
                None => EdgeMessage::Report(report),
            };
            if self.nodes.send(node, Stream::Report, message) {
                self.traffic.reports += 1;
            }
        }
    }

    /// Writes the sealed reports to the journal, and a checkpoint of the remaining usage if one is
    /// due.
    fn pump_journal(&mut self, now: Mono) {
        let Some(reporter) = &mut self.reports.reporter else {
            return;
        };
        let mut records: Vec<JournalRecord> =
            std::iter::from_fn(|| reporter.poll_journal()).collect();
        let mut collected_at = None;
        if self.reports.checkpoint_due.is_some() && self.reports.writer.has_room() {
            collected_at = self.reports.checkpoint_due.take();
            records.extend(reporter.checkpoint());
        }
        let entries = records.into_iter().flat_map(entries_of);
        let ticket = self.reports.writer.push(entries.map(Step::Append));
        if let Some(collected_at) = collected_at {
            self.reports.writing = Some((ticket, collected_at));
        }
        let interval_ms = ms(self.config.journal_interval);
        self.reports.look_at_checkpoint(now, interval_ms);
    }

    /// Drops all usage that is not acknowledged, after queueing it for the journal. Returns `true`
    /// if a session had been open.
    pub(super) fn abandon_reports(&mut self) -> bool {
        drop(self.cache.reservations.extra.take());
        let reports = &mut self.reports;
        (reports.accounts, reports.held) = (0, 0);
        (reports.checkpoint_due, reports.writing, reports.safe_until) = (None, None, None);
        let Some(mut reporter) = reports.reporter.take() else {
            return false;
        };
        let mut records: Vec<JournalRecord> =
            std::iter::from_fn(|| reporter.poll_journal()).collect();
        records.extend(reporter.checkpoint());
        let entries = records.into_iter().flat_map(entries_of);
        reports.writer.push(entries.map(Step::Append));
        true
    }

    /// Handles a finished or failed journal write.
    pub(super) fn handle_written(&mut self, written: Result<Option<Seq>, JournalError>) {
        match (written, &mut self.reports.reporter) {
            (Ok(Some(seq)), Some(reporter)) => reporter.handle_written(seq),
            (Ok(_), _) => {}
            (Err(error), _) => self.fail(format!(
                "{error}. Usage can no longer be saved, so all checks are refused. The next \
                 start reports what was already written"
            )),
        }
    }

    pub(super) fn handle_report_answer(&mut self, answer: &SessionAnswer) {
        let Some(reporter) = &mut self.reports.reporter else {
            return;
        };
        let before = reporter.unacknowledged();
        let event = reporter.handle_answer(answer);
        let settled = before.saturating_sub(reporter.unacknowledged());
        if let ReportReply::Settled { last_seq } = &answer.reply
            && settled > 0
        {
            self.traffic.reports_settled += u64::try_from(settled).unwrap_or(u64::MAX);
            self.reports.avoid = None;
            let entries = entries_of(JournalRecord::Acknowledged(*last_seq));
            self.reports
                .writer
                .push(entries.into_iter().map(Step::Append));
        }
        match event {
            None => {}
            Some(ReporterEvent::Fenced) => self.handle_fenced(),
            Some(ReporterEvent::SessionLost) => {
                self.handle_session_lost("the ledger does not know the session");
            }
            Some(ReporterEvent::LedgerAhead) => {
                self.handle_session_lost("the ledger knows reports that this edge does not");
            }
            Some(ReporterEvent::Mismatch) => {
                self.handle_session_lost(
                    "the ledger has a different report under one of this edge's numbers",
                );
            }
        }
    }
}
