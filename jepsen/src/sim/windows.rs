//! Moves an edge's callers to new accounts when a window ends, using the same core functions as a
//! real edge.
//!
//! For active callers, the next window's accounts are opened in the minute before it starts, so
//! their checks switch at the boundary without waiting. Other callers switch on their next check or
//! during periodic work. Accounts of ended windows are dropped with their remaining units.

use super::cell::SimCell;
use super::edge::Edge;
use super::world::World;
use std::collections::BTreeSet;
use std::sync::Arc;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::model::account::{AccountId, Name};
use tollgate_core::model::principal::Principal;
use tollgate_core::quota::lessee::{Fate, LesseeCell as _};

/// Units of the next window are asked for from so long before it begins.
const EARLY_MS: u64 = 60_000;
/// Each caller's are asked for within so much of that.
const SPREAD_MS: u64 = EARLY_MS * 3 / 4;
/// They are asked for again so long before, by the demand of then.
const LAST_LOOK_MS: u64 = 1500;
/// A caller unused for so long gets no units ahead of its next window.
const ACTIVE_MS: u64 = 60_000;
/// A caller known for so long before a turn has units of the next window when it begins.
const READY_MS: u64 = 3000;

/// A limit of a caller, open at an edge.
#[derive(Clone, Debug)]
pub(super) struct Open {
    pub(super) account: AccountId,
    pub(super) cell: SimCell,
    /// The index of the limit in the plan.
    pub(super) limit: usize,
    pub(super) meter: Name,
    /// The observer's number of the account.
    pub(super) observed: usize,
}

/// What a caller's checks take from.
#[derive(Clone, Debug)]
pub(super) struct Purse {
    who: Arc<Principal>,
    pub(super) open: Vec<Open>,
    /// When the first of its windows ends.
    ends_at: LedgerTime,
}

/// A customer's key as an edge knows it.
#[derive(Clone, Debug)]
pub(super) struct Caller {
    purse: Purse,
    /// What its checks take from once a window ends.
    next: Option<Purse>,
    /// When something is to be done for its windows.
    due: LedgerTime,
    known_since: u64,
    pub(super) used_at: u64,
}

impl Caller {
    fn accounts(&self) -> impl Iterator<Item = &AccountId> {
        let next = self.next.iter().flat_map(|next| &next.open);
        self.purse.open.iter().chain(next).map(|open| &open.account)
    }
}

impl World {
    /// Finds or makes the cells of a caller's limits.
    pub(super) fn gather(&mut self, number: usize, customer: usize, who: Arc<Principal>) -> Purse {
        let edge = &mut self.edges[number];
        let mono = edge.mono(self.now);
        if let Some(shares) = &mut edge.shares {
            shares.open(mono, customer, &who);
        }
        let mut open = Vec::new();
        let limits = who.limits.iter().enumerate();
        for (limit, stated) in limits.filter(|(_, limit)| limit.allowance.quota().is_some()) {
            let account = stated.account.clone();
            let observed = self.truth.observe((customer, limit), &account);
            let held = self.truth.held_by_edges(observed);
            let lessee = self.edges[number].lessee.as_ref();
            let cell = lessee.and_then(|lessee| lessee.cell(&account).cloned());
            let cell = cell.unwrap_or_else(|| SimCell::new(held, stated.ends_at()));
            let included = stated.allowance.quota().map_or(0, |quota| quota.units);
            cell.set_size(included, self.truth.naive.books.cap((customer, limit)));
            open.push(Open {
                cell,
                account,
                limit,
                meter: stated.meter.clone(),
                observed,
            });
        }
        Purse {
            ends_at: who.ends_at(),
            who,
            open,
        }
    }

    /// Takes a caller in, or over to other windows.
    pub(super) fn install(&mut self, number: usize, customer: usize, purse: Purse) {
        let mut due = purse.ends_at;
        if due != LedgerTime::NEVER {
            let lead_ms = EARLY_MS - self.random.disk.below(SPREAD_MS);
            due = LedgerTime(due.0 - lead_ms);
        }
        if self.scenario.hasty {
            due = LedgerTime(0);
        }
        let callers = &mut self.edges[number].known;
        let known_since = callers.get(&customer).map(|caller| caller.known_since);
        callers.insert(
            customer,
            Caller {
                purse,
                next: None,
                due,
                known_since: known_since.unwrap_or(self.now),
                used_at: self.now,
            },
        );
    }

    /// Looks after callers whose windows end now or soon.
    pub(super) fn roll_due(&mut self, number: usize) {
        let time = self.edges[number].ledger_time(self.now);
        let callers = self.edges[number].known.iter();
        let due = callers.filter(|(_, caller)| caller.due <= time);
        for customer in due.map(|(customer, _)| *customer).collect::<Vec<_>>() {
            let Some(caller) = self.edges[number].known.get_mut(&customer) else {
                continue;
            };
            let ends_at = caller.purse.ends_at;
            if time >= ends_at {
                self.roll(number, customer);
                continue;
            }
            let last_look = LedgerTime(ends_at.0 - LAST_LOOK_MS);
            caller.due = if time < last_look { last_look } else { ends_at };
            if ends_at != LedgerTime::NEVER && self.now < caller.used_at + ACTIVE_MS {
                self.prepare(number, customer);
            }
        }
    }

    /// Opens a caller's accounts of the next window, with units, and has them lie ready.
    fn prepare(&mut self, number: usize, customer: usize) {
        let before = self.edges[number].known[&customer].purse.clone();
        let who = Arc::new(before.who.at(before.ends_at));
        let next = self.gather(number, customer, who);
        let edge = &mut self.edges[number];
        let starts_in = before.ends_at.since_ms(edge.ledger_time(self.now));
        let start = edge.mono(self.now).plus_ms(starts_in);
        let (Some(lessee), Some(caller)) = (&mut edge.lessee, edge.known.get_mut(&customer)) else {
            return;
        };
        for (before, open) in before.open.iter().zip(&next.open) {
            if before.account != open.account {
                lessee.open_next(&before.account, &open.account, open.cell.clone(), start);
            }
        }
        caller.next = Some(next);
    }

    /// Takes a caller over to the windows that ledger time is in.
    fn roll(&mut self, number: usize, customer: usize) {
        let time = self.edges[number].ledger_time(self.now);
        let Some(caller) = self.edges[number].known.get_mut(&customer) else {
            return;
        };
        let prepared = caller.next.take().filter(|next| time < next.ends_at);
        let who = caller.purse.who.clone();
        let purse = match prepared {
            Some(prepared) => prepared,
            None => self.gather(number, customer, Arc::new(who.at(time))),
        };
        let edge = &mut self.edges[number];
        let mono = edge.mono(self.now);
        if let Some(lessee) = &mut edge.lessee {
            for open in &purse.open {
                lessee.open(mono, &open.account, open.cell.clone(), None);
            }
        }
        self.install(number, customer, purse);
    }

    /// What a check takes from; `None` while nobody has said whom it is for.
    pub(super) fn purse(&mut self, number: usize, customer: usize) -> Option<&[Open]> {
        let time = self.edges[number].ledger_time(self.now);
        let is_over = |purse: &Purse| time >= purse.ends_at;
        let caller = self.edges[number].known.get(&customer)?;
        if is_over(&caller.purse) && caller.next.as_ref().is_none_or(is_over) {
            self.roll(number, customer);
        }
        let caller = self.edges[number].known.get(&customer)?;
        let next = caller.next.as_ref().filter(|_| is_over(&caller.purse));
        Some(&next.unwrap_or(&caller.purse).open)
    }

    /// Whether a caller that was active before a turn must find units of the new window.
    pub(super) fn expects_units(&self, number: usize, customer: usize, begins: u64) -> bool {
        let caller = self.edges[number].known.get(&customer);
        // By the clock that is furthest ahead: its node may lead.
        let begins = begins.saturating_sub(self.scenario.clocks.range(0).most);
        // Who used nothing for a minute gets none ahead.
        self.slept_ms == 0 && caller.is_some_and(|caller| caller.known_since + READY_MS < begins)
    }

    /// Forgets accounts that no caller's checks take from any more, once their use is on its way to a report.
    pub(super) fn let_go(&mut self, number: usize) {
        let time = self.edges[number].ledger_time(self.now);
        let Edge {
            lessee: Some(lessee),
            known,
            reported,
            reservations,
            ..
        } = &mut self.edges[number]
        else {
            return;
        };
        let in_use = known.values().flat_map(Caller::accounts);
        let in_use: BTreeSet<&AccountId> = in_use.chain(reservations.accounts()).collect();
        let planted = tollgate_core::planted::window_forgotten_before_its_use_is_reported();
        let dropped = lessee.let_go(|account, cell| {
            let told = reported.get(account).copied().unwrap_or_default();
            if in_use.contains(account) || (told != cell.used() && !planted) {
                return Fate::Kept;
            }
            if time < cell.ends_at() {
                return Fate::LetGo;
            }
            cell.bury();
            Fate::Lapsed
        });
        if dropped > 0 {
            // A cell made anew counts from zero.
            reported.retain(|account, _| lessee.cell(account).is_some());
        }
    }
}
