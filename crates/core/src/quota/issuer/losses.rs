//! Finds the outstanding units that a crash has lost, and has the ledger record or refund them.
//!
//! A count asks every edge that is not [gone](crate::ledger::tables::absence) what it holds of one account,
//! including its unreported usage. Outstanding units beyond the answers and the pool are lost. A
//! count never ends without all answers, so the units of an edge that is only slow are not taken
//! for lost. If the limit refunds lost units, a census follows. It is the same question, but edges
//! then give up the grants that they could not count.
//!
//! An account is counted when it refuses a check, and in a sweep over all accounts with outstanding
//! units after an edge or an issuer has ended. All of this needs cluster version 2.

use super::scan::Scan;
use super::{Issuer, IssuerOutput};
use crate::base::ids::{Boot, Epoch, Units};
use crate::base::tagged::Tagged;
use crate::base::time::Mono;
use crate::ledger::Ledger;
use crate::model::account::AccountId;
use crate::protocol::admin::Census;
use crate::protocol::command::Command;
use crate::protocol::losses::{LOSS_LINES_MAX, LossLine, Losses};
use crate::protocol::message::{Held, Recall};
use crate::protocol::rules::Rule;
use std::collections::{BTreeMap, BTreeSet};

/// The most accounts that one timeout of a sweep examines. A sweep pauses while as many are due.
const SCANNED_MAX: usize = 512;
/// The most accounts that wait for a count. Further refusals are ignored until there is room.
const DUE_MAX: usize = 4096;
/// The most questions to edges that wait for an answer, unless one count alone needs more.
const QUESTIONS_MAX: usize = 256;
/// An edge that has not answered is asked again after this long.
const REPEAT_MS: u64 = 500;
/// A count that lacks answers after this long starts again, with the edges that exist by then.
const PATIENCE_MS: u64 = 3000;
/// The pause between two counts of one account.
const PAUSE_MS: u64 = 2000;
/// A sweep is repeated after this long. By then a deposed issuer has returned what it had.
const SECOND_SWEEP_MS: u64 = 3000;
/// How often a count is repeated to see whether the ledger has taken its result.
const REPEATS_MAX: u8 = 4;

/// The counts of one issuer that are due, running or finished.
#[derive(Default)]
pub(super) struct LossCounter {
    /// The fenced boots, the gone edges and the slot table when the last sweep was scheduled.
    seen: Option<(u64, usize, u64)>,
    sweep: Scan,
    second_sweep_at: Option<Mono>,
    due: BTreeMap<AccountId, CountReason>,
    /// The accounts that were counted within the last [`PAUSE_MS`], and when.
    counted: BTreeMap<AccountId, Mono>,
    running: BTreeMap<AccountId, LossCount>,
    /// The results that have not been proposed yet.
    results: BTreeMap<AccountId, LossLine>,
}

/// Why an account is to be counted. Those that come first here are counted first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CountReason {
    Refusal,
    Sweep,
    /// An earlier count had a result, and has been repeated this often.
    Repeat(u8),
}

/// A count that waits for answers.
struct LossCount {
    question: Recall,
    due: CountReason,
    began_at: Mono,
    asked_at: Mono,
    unanswered: BTreeSet<Boot>,
    /// The sum of the answers, and of the grants that were on their way to those edges.
    held: Units,
    /// The account's outstanding units and its book's grants when the count began.
    before: (Units, Units),
}

impl LossCounter {
    /// When there is next something to do, unless the ledger changes.
    pub(super) fn due_at(&self) -> Option<Mono> {
        let is_idle = self.sweep.is_done() && self.due.is_empty() && self.running.is_empty();
        if is_idle {
            self.second_sweep_at
        } else {
            Some(Mono(0))
        }
    }

    /// Notes that a check was refused, perhaps because units are lost.
    pub(super) fn note_refusal(&mut self, account: &AccountId) {
        if self.seen.is_some() && self.due.len() < DUE_MAX && !self.due.contains_key(account) {
            self.due.insert(account.clone(), CountReason::Refusal);
        }
    }
}

impl Issuer {
    /// Returns the next command about lost units that is to be proposed to the ledger. It is safe if
    /// the proposal fails, and the reply can be ignored.
    pub fn poll_command(&mut self) -> Option<Command> {
        let results = std::iter::from_fn(|| self.losses.results.pop_first());
        let lines: Vec<_> = results.take(LOSS_LINES_MAX).map(|(_, line)| line).collect();
        (!lines.is_empty()).then_some(Command::Losses(Tagged(Losses { lines })))
    }

    /// Does the periodic work: schedules sweeps, repeats questions and starts the counts that are due.
    pub(super) fn count_losses(&mut self, now: Mono, ledger: &Ledger) {
        if !ledger.follows(Rule::Losses) {
            return;
        }
        self.sweep(now, ledger);
        self.repeat_questions(now);
        let losses = &mut self.losses;
        losses.counted.retain(|_, at| now.since_ms(*at) < PAUSE_MS);
        // An edge of protocol 1 does not state its unreported usage.
        if losses.due.is_empty() || !self.outdated.is_empty() {
            return;
        }
        let edges: BTreeSet<Boot> = ledger.edges_expected().map(|(boot, _)| boot).collect();
        if !edges.is_subset(&self.connected) {
            return;
        }
        let is_free = |id| !losses.counted.contains_key(id) && !losses.running.contains_key(id);
        let due = losses.due.iter().filter(|(account, _)| is_free(*account));
        let mut due: Vec<_> = due.map(|(account, due)| (*due, account.clone())).collect();
        due.sort_unstable();
        let most = QUESTIONS_MAX.checked_div(edges.len());
        for (due, account) in due.into_iter().take(SCANNED_MAX) {
            if self.losses.running.len() >= most.unwrap_or(QUESTIONS_MAX).max(1) {
                break;
            }
            self.losses.due.remove(&account);
            if self.may_have_news(ledger, &account, due) {
                self.begin_count(now, ledger, account, due, Recall::COUNT);
            }
        }
    }

    fn sweep(&mut self, now: Mono, ledger: &Ledger) {
        let is_strained = self.is_strained();
        let losses = &mut self.losses;
        let seen = (
            ledger.boots_fenced(),
            ledger.edges_gone(),
            ledger.routes_index(),
        );
        if losses.seen.replace(seen) != Some(seen) {
            losses.sweep.add_all();
            losses.second_sweep_at = Some(now.plus_ms(SECOND_SWEEP_MS));
        } else if losses.second_sweep_at.take_if(|at| *at <= now).is_some() {
            losses.sweep.add_all();
        }
        if losses.due.len() >= SCANNED_MAX || is_strained {
            return;
        }
        for account in losses.sweep.next(ledger, SCANNED_MAX) {
            if self.slots.contains_key(&account.slot()) {
                // The last count may be from before the crash, so this one does not wait.
                losses.counted.remove(&account);
                losses.due.insert(account, CountReason::Sweep);
            }
        }
    }

    fn repeat_questions(&mut self, now: Mono) {
        let (losses, outputs) = (&mut self.losses, &mut self.outputs);
        losses.running.retain(|account, count| {
            if now.since_ms(count.began_at) >= PATIENCE_MS {
                losses.due.entry(account.clone()).or_insert(count.due);
                return false;
            }
            if now.since_ms(count.asked_at) >= REPEAT_MS {
                count.asked_at = now;
                outputs.extend(count.questions());
            }
            true
        });
    }

    /// False if a count could not change anything, as far as the ledger and the pool tell.
    fn may_have_news(&self, ledger: &Ledger, account: &AccountId, due: CountReason) -> bool {
        if self.owned(ledger, account.slot()).is_none() || ledger.limit(account).is_none() {
            return false;
        }
        let out = ledger.account(account).map_or(0, |row| row.out);
        let elsewhere = out.saturating_sub(self.pool(account));
        let lost = ledger.lost(account);
        if due == CountReason::Refusal && !ledger.catalog().refunds(account) {
            return elsewhere > lost;
        }
        elsewhere > 0 || lost > 0
    }

    /// The outstanding units of an account, and all that its book has granted.
    fn movements(&self, ledger: &Ledger, account: &AccountId) -> (Units, Units) {
        let slot = self.slots.get(&account.slot());
        let book = slot.and_then(|slot| slot.accounts.get(account));
        let out = ledger.account(account).map_or(0, |row| row.out);
        (out, book.map_or(0, |book| book.granted))
    }

    fn begin_count(
        &mut self,
        now: Mono,
        ledger: &Ledger,
        account: AccountId,
        due: CountReason,
        keep: Units,
    ) {
        self.recall_number = self.recall_number.saturating_add(1);
        let count = LossCount {
            due,
            began_at: now,
            asked_at: now,
            unanswered: ledger.edges_expected().map(|(boot, _)| boot).collect(),
            held: 0,
            before: self.movements(ledger, &account),
            question: Recall {
                slot: account.slot(),
                epoch: ledger.route(account.slot()).epoch,
                account: account.clone(),
                number: self.recall_number,
                keep,
            },
        };
        if count.unanswered.is_empty() {
            return self.end_count(now, ledger, count);
        }
        self.outputs.extend(count.questions());
        self.losses.running.insert(account, count);
    }

    /// Takes an edge's answer, if it belongs to a count.
    pub(super) fn note_counted(&mut self, now: Mono, ledger: &Ledger, held: &Held) {
        let (account, slot) = (&held.account, held.account.slot());
        let Some(count) = self.losses.running.get_mut(account) else {
            return;
        };
        if count.question.number != held.number || !count.unanswered.remove(&held.boot) {
            return;
        }
        let book = self
            .slots
            .get(&slot)
            .and_then(|of| of.accounts.get(account));
        let under_way = book.map_or(0, |book| book.under_way_to_opening(held));
        count.held = (count.held).saturating_add(held.held.saturating_add(under_way));
        if count.unanswered.is_empty()
            && let Some(count) = self.losses.running.remove(account)
        {
            self.end_count(now, ledger, count);
        }
        if under_way > 0 {
            // If the grant was lost on its way, it would count as held for ever.
            self.tell_row(ledger, slot, account, held.boot);
        }
    }

    fn end_count(&mut self, now: Mono, ledger: &Ledger, count: LossCount) {
        let Recall { account, epoch, .. } = count.question;
        if self.owned(ledger, account.slot()) != Some(epoch) {
            return;
        }
        let movements = self.movements(ledger, &account);
        // Units that were granted during the count may have reached an edge after its answer.
        let granted = movements.1.saturating_sub(count.before.1);
        let census = self.census(ledger, &account, epoch, count.held.saturating_add(granted));
        let lost = census.stranded(ledger, &account).unwrap_or(0);
        let refund = lost > 0 && ledger.catalog().refunds(&account);
        if refund && count.question.keep != Recall::CENSUS {
            return self.begin_count(now, ledger, account, count.due, Recall::CENSUS);
        }
        let losses = &mut self.losses;
        losses.counted.insert(account.clone(), now);
        // Units that move during a count are counted twice, so a lower result then proves nothing.
        let recorded = ledger.lost(&account);
        if !(refund || lost > recorded || (lost < recorded && movements == count.before)) {
            return;
        }
        let repeats = match count.due {
            CountReason::Repeat(repeats) => repeats.saturating_add(1),
            CountReason::Refusal | CountReason::Sweep => 1,
        };
        if repeats <= REPEATS_MAX {
            let due = losses.due.entry(account.clone());
            due.or_insert(CountReason::Repeat(repeats));
        }
        let line = LossLine {
            account: account.clone(),
            census,
            refund,
        };
        losses.results.insert(account, line);
    }

    /// The census of an account of which edges hold at most `at_edges`.
    fn census(
        &self,
        ledger: &Ledger,
        account: &AccountId,
        epoch: Epoch,
        at_edges: Units,
    ) -> Census {
        let row = ledger.account(account);
        let pool = self.holdings(ledger, account, &[]).pool;
        Census {
            epoch,
            acquired_total: row.map_or(0, |row| row.acquired_under(epoch)),
            held: pool.saturating_add(at_edges),
        }
    }
}

impl LossCount {
    /// The question for each edge that has not answered.
    fn questions(&self) -> impl Iterator<Item = IssuerOutput> {
        self.unanswered.iter().map(|to| IssuerOutput::Recall {
            to: *to,
            recall: self.question.clone(),
        })
    }
}
