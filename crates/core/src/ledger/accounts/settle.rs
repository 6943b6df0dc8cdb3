//! Settles the units that a report says were spent from a quota account.

use super::division::{Admitted, Beyond, Counted};
use super::{AccountLayer, Row};
use crate::base::ids::SessionId;
use crate::catalog::history::AsOf;
use crate::ledger::tables::alarms::Alarm;
use crate::model::account::Name;
use crate::model::calendar::Span;
use crate::planted::planted;
use crate::protocol::command::SpentLine;
use crate::protocol::rules::Rule;

impl AccountLayer {
    /// Settles a line of which neither the license nor the time is known, by the present terms.
    /// Returns the units of it that the quota did not include.
    pub(in crate::ledger) fn settle(
        &mut self,
        session: SessionId,
        line: &SpentLine,
    ) -> Option<Beyond> {
        if !self.follows(Rule::UsageItems) {
            let row = self.spend(session, line, None)?;
            return self.classify(&line.account, &row, line.into());
        }
        let (catalog, now, customer) = (&self.catalog, self.time(), line.account.parts().customer);
        let since =
            Name::new(customer).map(|it| catalog.last_change(&it, catalog, AsOf::time(now)));
        let admitted = Admitted {
            quotas: vec![Counted {
                line,
                terms: None,
                has_ended: false,
                span: None,
            }],
            credits: self.payers(
                (catalog, AsOf::time(now)),
                (customer, None),
                std::slice::from_ref(line),
                now,
            ),
            since: since.unwrap_or_default(),
            is_trial: false,
        };
        Some(self.divide(session, &admitted)).filter(|it| *it != Beyond::default())
    }

    /// Adds a line to its account's row, and returns that row. `span` has the bounds of a window that
    /// the catalog may no longer know. A line that names no known account goes to suspense.
    pub(super) fn spend(
        &mut self,
        session: SessionId,
        line: &SpentLine,
        span: Option<Span>,
    ) -> Option<Row> {
        let (account, leased, unleased) = (&line.account, line.leased, line.unleased);
        let units = leased.saturating_add(unleased);
        let has_row = self.accounts.contains(account)
            || (self.catalog.knows(account) && self.make_row(account, span));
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
            return self.account(account).copied();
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
        // Usage without a lease exceeds the limit on purpose, so it raises no alarm.
        let units = excess.saturating_sub(unleased);
        if units > 0 {
            let account = account.clone();
            self.raise(Alarm::Excess { account, units });
        }
        self.account(account).copied()
    }
}
