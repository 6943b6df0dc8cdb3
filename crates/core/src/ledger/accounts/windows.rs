//! The life cycle of an account with a window: when it can be leased from, when its count becomes
//! final, and when its row is removed.
//!
//! ```text
//!  start − EARLY_MS   start        end     + LATE_MS     + GRACE_MS      + the window's length
//!        |---------- units can be leased -------|             |                  |
//!                       |------- reports count normally ------|-- count as late -| row removed
//! ```
//!
//! All times are ledger time, so every replica decides the same way. Units that are still
//! outstanding when the count becomes final *lapse*, because no edge can spend them any more. A row
//! with late usage is the adjustment for its window, and is kept for [`ADJUSTMENT_KEPT_MS`]. So is
//! one with billed overage and a window of a day or more, because a report that is dated into a forgotten
//! window would get a second quota. No message is sent at a window boundary, because edges compute
//! boundaries themselves.
//!
//! Windows shorter than an hour make many rows, so their count is final after [`SHORT_GRACE_MS`],
//! and late usage does not keep their rows. It is still billed through the usage records.

use super::tally::Tally;
use super::usage::USAGE_RETENTION_HOURS;
use super::{AccountLayer, Row};
use crate::base::ids::Units;
use crate::base::tagged::Tagged;
use crate::base::time::{HOUR_MS, LedgerTime};
use crate::ledger::tables::alarms::Alarm;
use crate::model::account::{AccountId, Environment, Name};
use crate::model::calendar::{GRACE_MS, Span};
use crate::model::catalog::Overage;
use crate::model::window::Window;
use crate::planted::planted;
use crate::protocol::rules::Rule;
use std::collections::BTreeSet;

/// How long before a window begins its units can be had: edges take them over the last minute, not
/// all at midnight.
pub const EARLY_MS: u64 = 60_000;
/// How long after its end units of a window can be had: an edge is late by a round trip and the
/// drift of its clock.
pub const LATE_MS: u64 = 10_000;
/// How long after its count is final a row stays that has late use: as long as the usage records
/// that bill it.
pub const ADJUSTMENT_KEPT_MS: u64 = USAGE_RETENTION_HOURS * 3_600_000;
/// Replaces [`GRACE_MS`] for windows shorter than an hour. It outlasts the longest reservation,
/// which is 15 minutes.
pub const SHORT_GRACE_MS: u64 = 20 * 60_000;
/// How many due rows are closed or removed when a row of a short window is made. Each row needs two
/// such steps, so removal keeps up even where ticks alone would not.
const STEPS_PER_SHORT_ROW: usize = 4;
/// Rows closed or removed by one `Tick`: a few milliseconds of `apply`.
pub const WINDOWS_PER_TICK_MAX: usize = 4096;

const _: () = assert!(LATE_MS < SHORT_GRACE_MS && SHORT_GRACE_MS < GRACE_MS);

/// Where ledger time stands to the window of an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WindowState {
    /// Units can be had.
    Open,
    /// It begins later.
    Ahead,
    /// It is over, or was never one of its owner's calendar.
    Over,
}

/// Accounts whose window ends, by when something is to be done for them: a function of their rows
/// and tallies alone.
#[derive(Clone, Debug, Default)]
pub(crate) struct DueWindows(BTreeSet<(LedgerTime, AccountId)>);

impl DueWindows {
    fn add(&mut self, account: &AccountId, row: &Row, is_kept: bool) {
        if row.ends_at != LedgerTime::NEVER {
            self.0
                .insert((due_at(account, row, is_kept), account.clone()));
        }
    }

    /// Removes a row, whether or not it is kept.
    fn remove(&mut self, account: &AccountId, row: &Row) {
        self.0
            .remove(&(due_at(account, row, false), account.clone()));
        if row.closed {
            self.0
                .remove(&(due_at(account, row, true), account.clone()));
        }
    }

    fn first(&self, time: LedgerTime) -> Option<&AccountId> {
        let (at, account) = self.0.first()?;
        (*at <= time).then_some(account)
    }
}

fn early_ms() -> u64 {
    planted!(next_window_without_the_early_bound, {
        return u64::MAX;
    });
    EARLY_MS
}

/// How long after the end of a window its count becomes final.
fn grace_ms(window: Window) -> u64 {
    if window.is_short() {
        SHORT_GRACE_MS
    } else {
        GRACE_MS
    }
}

/// When a row is closed, or removed if it is closed.
fn due_at(account: &AccountId, row: &Row, is_kept: bool) -> LedgerTime {
    let id = account.parts().window;
    let closes_at = row.ends_at.plus_ms(grace_ms(id.window()));
    if !row.closed {
        return closes_at;
    }
    let length_ms = row.ends_at.since_ms(id.start());
    if is_kept {
        return closes_at.plus_ms(length_ms.max(ADJUSTMENT_KEPT_MS));
    }
    if row.late > 0 && !id.window().is_short() {
        return closes_at.plus_ms(ADJUSTMENT_KEPT_MS);
    }
    closes_at.plus_ms(length_ms)
}

/// True for windows of a day or more.
fn is_long(window: Window) -> bool {
    match window {
        Window::Minute | Window::Hour => false,
        Window::Fixed(length) => length.as_ms() >= 24 * HOUR_MS,
        _ => true,
    }
}

impl AccountLayer {
    /// Where ledger time stands to the window of an account.
    #[must_use]
    pub fn window_state(&self, account: &AccountId) -> WindowState {
        if account.is_endless() {
            return WindowState::Open;
        }
        let time = self.meta.time;
        if let Some(row) = self.accounts.get(account) {
            return if row.takes_units(time) {
                WindowState::Open
            } else {
                WindowState::Over
            };
        }
        match self.catalog.span(account) {
            Some(Span { start, .. }) if time.plus_ms(early_ms()) < start => WindowState::Ahead,
            Some(Span { end, .. }) if time < end.plus_ms(LATE_MS) => WindowState::Open,
            _ => WindowState::Over,
        }
    }

    /// From when on [`Self::window_state`] says that it is over, by the calendar of now.
    pub(crate) fn window_over_at(&self, account: &AccountId) -> LedgerTime {
        let end = self.accounts.get(account).map(|row| row.ends_at);
        let end = end.or_else(|| Some(self.catalog.span(account)?.end));
        end.map_or(LedgerTime(0), |end| end.plus_ms(LATE_MS))
    }

    /// Makes the row of an account, if a window of its owner's calendar has its name and there is
    /// room. `former` is its window under an earlier catalog.
    pub(super) fn make_row(&mut self, account: &AccountId, former: Option<Span>) -> bool {
        if !self.has_room_for(account) {
            return false;
        }
        let span = former.or_else(|| self.catalog.span(account));
        let Some(span) = span.or_else(|| self.catalog.past_part(account, self.meta.time)) else {
            return false;
        };
        let window = account.parts().window.window();
        if window.is_short() {
            self.close_due_windows(STEPS_PER_SHORT_ROW);
        }
        let row = Row {
            ends_at: span.end,
            closed: self.meta.time >= span.end.plus_ms(grace_ms(window)),
            ..Row::default()
        };
        self.put_row(account, row);
        self.alarm_if_crowded(account);
        true
    }

    pub(in crate::ledger) fn put_row(&mut self, account: &AccountId, row: Row) {
        let is_kept = row.closed && self.tally(account).is_some_and(|it| it.is_kept);
        self.due.add(account, &row, is_kept);
        if !self.accounts.contains(account) {
            self.user_accounts.enter(account);
        }
        let lost = self.lost(account);
        self.accounts.put(account.clone(), row);
        self.recount_lost(account, lost);
    }

    /// Stores a tally that may change how long its row is kept.
    pub(in crate::ledger) fn put_tally(&mut self, account: &AccountId, tally: Tally) {
        if let Some(row) = self.accounts.get(account).filter(|_| tally.is_kept) {
            self.due.remove(account, row);
            self.due.add(account, row, true);
        }
        self.tallies.put(account.clone(), Tagged(tally));
    }

    /// Keeps a row whose count has just become final, if a late report to it could be billed.
    fn keep_if_billed(&mut self, account: &AccountId, row: &Row) {
        let bills = |it: &&Tally| {
            it.terms.is_some_and(|terms| terms.overage == Overage::Bill)
                || it.overage.contains_key(&Overage::Bill)
        };
        if let Some(tally) = self.tally(account).filter(bills)
            && self.follows(Rule::KeptCounts)
            && row.settled > 0
            && is_long(account.parts().window.window())
        {
            let is_kept = true;
            self.put_tally(
                account,
                Tally {
                    is_kept,
                    ..tally.clone()
                },
            );
        }
    }

    /// The accounts with a row whose ids begin with `owner`.
    pub(in crate::ledger) fn accounts_of(
        &self,
        owner: &str,
    ) -> impl Iterator<Item = (&AccountId, &Row)> {
        let rows = self.accounts_after(owner);
        rows.take_while(move |(account, _)| account.as_str().starts_with(owner))
    }

    /// Gives windows of a customer that have not begun the end that they have in the calendar as it
    /// is now. Units of them may be out, and a calendar that changes in the last minute before may
    /// have one of the same first moment and another end. From cluster version 4 on, a running
    /// `billing_period` window gets its end too, because its customer can follow another license. So does
    /// a running year, which a billing anchor can end.
    ///
    /// O(rows of the customer), once for each file that changes its calendar or that of a license.
    pub(crate) fn end_windows_ahead(&mut self, customer: &Name) {
        for environment in [Environment::Live, Environment::Test] {
            let owner = format!("{environment}/{customer}/");
            let ahead = self.accounts_of(&owner).filter(|(account, row)| {
                let (id, now) = (account.parts().window, self.meta.time);
                let may_be_cut = now < row.ends_at
                    && match id.window() {
                        Window::BillingPeriod => self.follows(Rule::CalendarChanges),
                        Window::Year => self.follows(Rule::Anchors),
                        _ => false,
                    };
                may_be_cut || (!account.is_endless() && now <= id.start())
            });
            let ahead: Vec<_> = ahead.map(|(id, row)| (id.clone(), *row)).collect();
            for (account, row) in ahead {
                let span = self.catalog.span(&account);
                if let Some(Span { end: ends_at, .. }) = span {
                    self.due.remove(&account, &row);
                    self.put_row(&account, Row { ends_at, ..row });
                }
            }
        }
    }

    /// Counts use that came after the count of its window was final.
    pub(super) fn count_late(&mut self, account: &AccountId, units: Units) {
        if let Some(row) = self.accounts.get(account).copied() {
            self.due.remove(account, &row);
            let late = row.late.saturating_add(units);
            self.put_row(account, Row { late, ..row });
        }
        self.raise(Alarm::Late {
            account: account.clone(),
            units,
        });
    }

    /// Closes windows past their grace and removes the rows of those closed long ago, at most
    /// [`WINDOWS_PER_TICK_MAX`].
    pub(in crate::ledger) fn close_windows(&mut self) {
        self.close_due_windows(WINDOWS_PER_TICK_MAX);
    }

    fn close_due_windows(&mut self, steps: usize) {
        for _ in 0..steps {
            let Some(account) = self.due.first(self.meta.time).cloned() else {
                return;
            };
            let Some(row) = self.accounts.get(&account).copied() else {
                unreachable!("only accounts with a row are due");
            };
            self.due.remove(&account, &row);
            if row.closed {
                let lost = self.lost(&account);
                self.accounts.remove(&account);
                self.recount_lost(&account, lost);
                self.tallies.remove(&account);
                self.user_accounts.leave(&account);
            } else {
                planted!(out_of_a_closed_window_kept, {
                    let closed = true;
                    self.put_row(&account, Row { closed, ..row });
                    continue;
                });
                let closed = Row {
                    out: 0,
                    closed: true,
                    ..row
                };
                self.put_row(&account, closed);
                self.set_lost(&account, 0);
                self.update_tally(&account);
                self.keep_if_billed(&account, &closed);
            }
        }
    }

    /// Whether windows are past their grace or their keeping.
    pub(in crate::ledger) fn has_due_windows(&self) -> bool {
        self.due.first(self.meta.time).is_some()
    }
}
