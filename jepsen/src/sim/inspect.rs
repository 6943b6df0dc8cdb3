//! Shows the observer what a real edge holds, sends and receives.

use super::edge::Leaving;
use super::shares::Holdings;
use super::situations::Situation;
use super::world::World;
use std::collections::BTreeMap;
use tollgate_core::base::ids::{AskNo, Boot, LeaseNo, Nonce, Seq, SessionId, Units};
use tollgate_core::base::time::Mono;
use tollgate_core::model::account::AccountId;
use tollgate_core::protocol::command::ReportReply;
use tollgate_core::protocol::message::{EdgeMessage, NodeMessage, SharesOutcome};
use tollgate_edge::simulation::HeldUnits;
use tollgate_edge::{Decision, SessionState};

/// What the observer has seen of one process of an edge.
#[derive(Default)]
pub(super) struct Seen {
    /// The cell of each open account, with the observer's number for the account.
    cells: Vec<(AccountId, usize, HeldUnits)>,
    pub(super) shares: Holdings,
    /// The session and the boot that it has had last.
    pub(super) session: Option<(SessionId, Boot)>,
    /// The boot under which each of its asks was answered. A check can get its grant just after
    /// the session has reopened with another boot.
    pub(super) answered: BTreeMap<AskNo, Boot>,
    /// The start number that it has sent last.
    pub(super) nonce: Nonce,
    /// The highest number of a report that it has sent.
    last_report: Seq,
    /// True once another process has opened its session.
    pub(super) has_twin: bool,
    /// How often it has published its status.
    pub(super) passes: u64,
    /// How many keepalives it has sent.
    pub(super) keepalives: u64,
    /// When the last keepalive was sent that a confirmed node has answered.
    pub(super) confirmed: Option<Mono>,
    /// When it first admitted each customer, and when it last admitted anybody.
    pub(super) known_since: BTreeMap<usize, u64>,
    pub(super) used_at: u64,
    /// The units of each account that its leases have returned.
    pub(super) surrendered: BTreeMap<AccountId, (LeaseNo, Units)>,
}

impl Seen {
    /// The cell of the account with this number of the observer.
    pub(super) fn cell(&self, number: usize) -> Option<HeldUnits> {
        let found = self.cells.iter().find(|(_, of, _)| *of == number);
        found.map(|(.., cell)| *cell)
    }

    pub(super) fn accounts(&self) -> impl Iterator<Item = &AccountId> {
        self.cells.iter().map(|(account, ..)| account)
    }

    pub(super) fn holds_units(&self) -> bool {
        self.cells.iter().any(|(.., cell)| cell.held > 0)
    }
}

impl World {
    /// Updates the observer after an edge has done something.
    pub(super) fn inspect(&mut self, number: usize) {
        if !self.scenario.is_judged {
            return self.inspect_shares(number);
        }
        self.find_expired_reservations(number);
        self.inspect_shares(number);
        let edge = &mut self.edges[number];
        let Some(process) = &edge.process else { return };
        let cells = &mut edge.seen.cells;
        (cells.iter()).for_each(|(_, of, cell)| *self.truth.held_by_edges(*of) -= cell.held);
        let mut count = 0;
        for (account, cell) in process.quotas() {
            if cells.get(count).is_none_or(|(known, ..)| known != account) {
                let Some(of) = self.truth.number_of(account) else {
                    continue;
                };
                cells.truncate(count);
                cells.push((account.clone(), of, cell));
            }
            cells[count].2 = cell;
            *self.truth.held_by_edges(cells[count].1) += cell.held;
            count += 1;
        }
        cells.truncate(count);
    }

    /// Notes that an edge's process has ended, so that nobody can spend its units.
    pub(super) fn forget_cells(&mut self, number: usize) {
        let seen = std::mem::take(&mut self.edges[number].seen);
        // Nothing is left for it to collect.
        (0..2).for_each(|_| self.truth.note_pass(number, self.now));
        (self.truth.naive.refunds.dead).extend(seen.session.map(|(_, boot)| boot));
        for (_, of, cell) in seen.cells {
            *self.truth.held_by_edges(of) -= cell.held;
        }
    }

    /// The observer's number for the account in which a decision's caller counts one limit.
    pub(super) fn account_of(
        &mut self,
        decision: &Decision,
        limit: (usize, usize),
    ) -> Option<usize> {
        tollgate_edge::simulation::accounts(decision).find_map(|account| {
            let number = self.truth.number_of(account)?;
            (self.truth.limit(number) == limit).then_some(number)
        })
    }

    pub(super) fn see_sent(&mut self, number: usize, node: usize, message: &EdgeMessage) {
        let seen = &mut self.edges[number].seen;
        seen.keepalives += u64::from(matches!(message, EdgeMessage::Keepalive { .. }));
        match message {
            EdgeMessage::Demand(_) => self.clients[number].tally.messages += 1,
            EdgeMessage::OpenSession { session, nonce } => {
                seen.nonce = *nonce;
                match (seen.session, session) {
                    (Some(_), _) => self.reach(Situation::EdgeFenced),
                    (None, Some(_)) => self.reach(Situation::JournalResumed),
                    (None, None) => {}
                }
            }
            EdgeMessage::Keepalive { boot, .. } if seen.session.is_none_or(|it| it.1 != *boot) => {
                self.see_boot(number, *boot);
            }
            EdgeMessage::Report(report) | EdgeMessage::DatedReport(report, _) => {
                seen.last_report = seen.last_report.max(report.seq);
                self.truth.report_sent(report);
            }
            EdgeMessage::Lease(lease) if self.measuring.is_none() => {
                self.surrenders(number, node, lease);
            }
            _ => {}
        }
    }

    fn see_boot(&mut self, number: usize, boot: Boot) {
        let session = self.truth.naive.session_of(boot).unwrap_or_default();
        self.edges[number].seen.session = Some((session, boot));
    }

    pub(super) fn see_received(&mut self, number: usize, message: &NodeMessage) {
        let edge = &mut self.edges[number];
        match message {
            NodeMessage::Report(answer) if self.scenario.is_judged => match answer.reply {
                ReportReply::Settled { last_seq } => {
                    (self.truth).acknowledged(answer.session, last_seq.min(edge.seen.last_report));
                }
                ReportReply::Fenced | ReportReply::Gap { .. } => {}
                // A late copy of a report has met the closed session.
                ReportReply::Expired if edge.leaving == Leaving::Closing => {}
                ref reply => {
                    (self.truth).fail("I9 reports", None, format!("e{number} was told {reply:?}"));
                }
            },
            NodeMessage::Standing(standing) if standing.confirmed => {
                edge.seen.confirmed = edge.seen.confirmed.max(Some(Mono(standing.sent_mark)));
            }
            NodeMessage::Shares(shares) => {
                self.clients[number].tally.messages += 1;
                let is_current = edge.seen.session.is_some_and(|it| it.1 == shares.boot);
                let mut outcomes = shares.slots.iter().map(|part| &part.outcome);
                for outcome in outcomes.clone().filter(|_| is_current) {
                    if let SharesOutcome::Lines(lines) = outcome {
                        let answers = lines.answers.iter();
                        (edge.seen.answered).extend(answers.map(|it| (it.number, shares.boot)));
                    }
                }
                if outcomes.any(|it| matches!(it, SharesOutcome::WrongEpoch(_))) {
                    self.reach(Situation::RejoinAfterLateRoute);
                }
            }
            _ => {}
        }
    }

    /// Reads an edge's status. An edge that has stopped is restarted, as its supervisor would.
    pub(super) fn see_status(&mut self, number: usize) {
        let edge = &mut self.edges[number];
        edge.seen.passes += 1;
        self.truth.note_pass(number, self.now);
        let Some(status) = (edge.process.as_ref()).map(|it| it.with(tollgate_edge::Edge::status))
        else {
            return;
        };
        match status.session {
            SessionState::Failed(_) if edge.seen.has_twin => self.crash_and_restart(number),
            SessionState::Failed(reason) => {
                (self.truth).fail("session", None, format!("e{number} stops: {reason}"));
            }
            _ => self.check_overrun(number, status.traffic.overrun),
        }
    }
}
