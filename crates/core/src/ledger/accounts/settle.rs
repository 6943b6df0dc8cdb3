//! Settles the units that a report says were spent from a quota account.

use super::AccountLayer;
use super::tally::{BeyondQuota, Reported};
use crate::base::ids::SessionId;
use crate::ledger::tables::alarms::Alarm;
use crate::planted::planted;
use crate::protocol::command::SpentLine;

impl AccountLayer {
    /// Settles one line of a report, and returns the units of it that the quota did not include.
    /// A line that names no known account goes to suspense.
    pub(in crate::ledger) fn settle(
        &mut self,
        session: SessionId,
        line: &SpentLine,
    ) -> Option<BeyondQuota> {
        let (account, leased, unleased) = (&line.account, line.leased, line.unleased);
        let units = leased.saturating_add(unleased);
        let has_row = self.accounts.contains(account)
            || (self.catalog.knows(account) && self.make_row(account));
        if !has_row {
            self.suspend(session, account.as_str(), units);
            return None;
        }
        let mut is_closed = self.account(account).is_some_and(|row| row.closed);
        planted!(late_report_settled_into_a_closed_window, {
            is_closed = false;
        });
        if is_closed {
            self.count_late(account, units);
            return self.update_tally(account, Reported { leased, unleased });
        }
        let lost = self.lost(account);
        let excess = self
            .accounts
            .update(account, |row| row.spend(leased, unleased));
        self.recount_lost(account, lost);
        let Some(excess) = excess.flatten() else {
            self.raise(Alarm::Overflow {
                account: account.clone(),
            });
            self.suspend(session, account.as_str(), units);
            return None;
        };
        let beyond = self.update_tally(account, Reported { leased, unleased });
        // Usage without a lease exceeds the limit on purpose, so it raises no alarm.
        let units = excess.saturating_sub(unleased);
        if units > 0 {
            let account = account.clone();
            self.raise(Alarm::Excess { account, units });
        }
        beyond
    }
}
