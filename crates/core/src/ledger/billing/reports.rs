//! Posts a usage report to the accounts, the usage records and the statements.
//!
//! This is the only way by which reported units reach billing. The layer below counts each line and
//! returns what billing needs to know about it.

use super::{BillingLayer, add_units};
use crate::base::ids::SessionId;
use crate::base::time::LedgerTime;
use crate::model::account::{AccountId, Environment};
use crate::planted::planted;
use crate::protocol::command::{Report, ReportReply, SpentLine, UsageLine};

impl BillingLayer {
    /// Applies a report. `date` is when its usage happened, if the edge said so.
    pub(in crate::ledger) fn report(
        &mut self,
        report: &Report,
        date: Option<LedgerTime>,
    ) -> ReportReply {
        if let Err(reply) = self.accept_report(report) {
            return reply;
        }
        let happened = self.booking_time(date);
        for line in &report.spent {
            if let Some(beyond) = self.settle(report.session, line) {
                self.note_beyond_quota(&line.account, beyond);
            }
        }
        for line in &report.usage {
            self.post_usage(report.session, line, happened);
            planted!(further_meters_billed_twice, {
                if line.meter.as_str() != crate::model::terms::REQUESTS {
                    self.post_usage(report.session, line, happened);
                }
            });
        }
        ReportReply::Settled {
            last_seq: report.seq,
        }
    }

    /// Settles the units of a line without a lease on each of `accounts`, and bills them at `time`.
    pub(in crate::ledger) fn post_at(
        &mut self,
        session: SessionId,
        line: &UsageLine,
        accounts: &[AccountId],
        time: LedgerTime,
    ) {
        for account in accounts {
            let spent = SpentLine {
                account: account.clone(),
                leased: 0,
                unleased: line.units,
            };
            if let Some(beyond) = self.settle(session, &spent) {
                self.note_beyond_quota(account, beyond);
            }
        }
        self.post_usage(session, line, time);
    }

    fn post_usage(&mut self, session: SessionId, line: &UsageLine, happened: LedgerTime) {
        if self.count_usage(session, line, happened) {
            self.bill_usage(line, happened);
        }
    }

    /// Books a line of a report that the catalog knows.
    fn bill_usage(&mut self, line: &UsageLine, happened: LedgerTime) {
        if !self.has_billing() || line.units == 0 {
            return;
        }
        let happened = happened.min(self.meta.time);
        let booking = match line.environment {
            Environment::Live => self.book(&line.license, happened),
            Environment::Test => None,
        };
        if let Some(booking) = &booking {
            let key = booking.total_key(&line.meter);
            add_units(&mut self.billing.totals, &key, line.units);
            self.assign_to_line(&key, line.units, happened);
        }
        self.add_unsealed(line, happened, booking);
    }
}
