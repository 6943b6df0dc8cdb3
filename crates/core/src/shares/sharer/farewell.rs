//! Returns an edge's shares, with the units that they hold, when the edge shuts down.
//!
//! Each share is emptied and sent back in a [farewell](DemandLine::farewell), which is repeated until
//! the issuer acknowledges it. The edge accepts no share afterwards, so the issuer can also take back
//! one that is still on its way. A farewell that never arrives costs only its units.

use super::{Sharer, SharerCell};
use crate::base::ids::{Epoch, Rev};
use crate::base::time::Mono;
use crate::model::account::AccountId;
use crate::protocol::message::{DemandLine, ShareLine, Shares, SharesOutcome};
use std::collections::BTreeMap;

/// An unacknowledged farewell is sent again after this long.
const REPEAT_MS: u64 = 200;
/// A shutdown waits this long for acknowledgements. The issuer may be down, or too old to send any.
const PATIENCE_MS: u64 = 1500;

/// The further time that issuers get for this many farewells: a second for 10,000, and at most three.
fn queue_ms(lines: usize) -> u64 {
    (lines as u64 / 10).min(3000)
}

/// The farewells that have not been acknowledged.
pub(super) struct Farewells {
    lines: BTreeMap<AccountId, (Epoch, DemandLine)>,
    due_at: Mono,
    until: Mono,
}

impl Farewells {
    /// Adds farewells for first shares that arrive too late. They name no share, so the issuer takes
    /// these back with the units that they brought.
    pub(super) fn decline(&mut self, now: Mono, shares: &Shares) {
        for part in &shares.slots {
            let SharesOutcome::Lines(lines) = &part.outcome else {
                continue;
            };
            for ShareLine { account, .. } in &lines.shares {
                let line = DemandLine::farewell(account.clone(), Rev(0), 0);
                self.lines
                    .entry(account.clone())
                    .or_insert((lines.epoch, line));
                self.due_at = now;
            }
        }
    }

    /// Takes the shares that an issuer sent. An empty one acknowledges the farewell of its revision.
    pub(super) fn acknowledge(&mut self, shares: &[ShareLine]) {
        for share in shares.iter().filter(|line| line.share.is_none()) {
            let sent = self.lines.get(&share.account);
            if sent.is_some_and(|(_, line)| line.rev == share.rev) {
                self.lines.remove(&share.account);
            }
        }
    }
}

impl<C: SharerCell> Sharer<C> {
    /// Gives all shares back, for a graceful shutdown. The driver must have stopped its checks.
    /// Permits that are still in use stay with this edge until its contact expires.
    pub fn leave(&mut self, now: Mono) {
        if self.farewells.is_some() {
            return;
        }
        let mut lines = BTreeMap::new();
        for state in self.slots.values_mut() {
            let epoch = state.route.epoch;
            state.rows.retain(|account, row| {
                if row.cell.in_use().is_some_and(|in_use| in_use > 0) {
                    return true;
                }
                let line = DemandLine::farewell(account.clone(), row.rev(), row.empty(now));
                lines.insert(account.clone(), (epoch, line));
                false
            });
        }
        let until = now.plus_ms(PATIENCE_MS).plus_ms(queue_ms(lines.len()));
        self.farewells = Some(Farewells {
            lines,
            due_at: now,
            until,
        });
    }

    /// True once [`Self::leave`] has nothing more to wait for.
    #[must_use]
    pub fn has_left(&self) -> bool {
        let farewells = self.farewells.as_ref();
        farewells.is_some_and(|farewells| farewells.lines.is_empty())
    }

    /// Sends the farewells that are due.
    pub(super) fn send_farewells(&mut self, now: Mono) {
        let Some(farewells) = self.farewells.as_mut().filter(|it| it.due_at <= now) else {
            return;
        };
        farewells.due_at = now
            .plus_ms(REPEAT_MS)
            .plus_ms(queue_ms(farewells.lines.len()));
        let is_over = now >= farewells.until;
        farewells.lines.retain(|account, (epoch, line)| {
            // A later issuer knows nothing of this share.
            let state = self.slots.get(&account.slot());
            let state = state.filter(|state| state.route.epoch == *epoch && !is_over);
            let Some(to) = state.and_then(|state| state.owner()) else {
                return false;
            };
            self.outbox.line(to, (account.slot(), *epoch), line.clone());
            true
        });
    }
}
