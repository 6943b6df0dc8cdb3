//! Answers the edges' questions about what is left of a limit. See [`crate::protocol::estimates`].
//!
//! Each question states what the asking edge holds, and the answers to the other edges include
//! that. Quotas are answered here too, because their reservations are counted like permits. No
//! grant depends on anything in this module.

use super::allocation::Allocation;
use super::{Divider, View};
use crate::base::ids::{Boot, Rev, Units};
use crate::base::time::Mono;
use crate::ledger::EdgeBoot;
use crate::model::account::AccountId;
use crate::model::share::{Bound, CONTACT_TTL_MS};
use crate::protocol::estimates::{Estimate, EstimateAsk, EstimateAsks, Estimates};
use std::collections::BTreeMap;

/// The most pairs of an account and an edge in [`InUse`]. Further ones are left out of estimates.
const IN_USE_MAX: usize = 200_000;

/// What running requests hold at each edge: permits, and the reserved units of quotas. An entry
/// expires like a contact, unless its edge repeats it.
#[derive(Default)]
pub(super) struct InUse {
    entries: BTreeMap<(AccountId, Boot), (Units, Mono)>,
    swept_at: Mono,
}

impl InUse {
    /// Records what the asking edge holds, and returns what all other edges hold.
    fn exchange(&mut self, now: Mono, boot: Boot, ask: &EstimateAsk) -> Units {
        let key = |boot| (ask.account.clone(), boot);
        self.entries.remove(&key(boot));
        let others = self.entries.range(key(Boot(0))..=key(Boot(u64::MAX)));
        let current = others.filter(|(_, (_, until))| now < *until);
        let sum = current.fold(0, |sum: Units, (_, (units, _))| sum.saturating_add(*units));
        if ask.units > 0 && self.entries.len() < IN_USE_MAX {
            let until = now.plus_ms(CONTACT_TTL_MS);
            self.entries.insert(key(boot), (ask.units, until));
        }
        sum
    }

    /// A question that states nothing new about what an edge holds.
    pub(super) fn unchanged(&self, now: Mono, boot: Boot, account: &AccountId) -> EstimateAsk {
        let entry = self.entries.get(&(account.clone(), boot));
        EstimateAsk {
            account: account.clone(),
            units: entry
                .filter(|(_, until)| now < *until)
                .map_or(0, |(units, _)| *units),
            share: Rev(u64::MAX),
        }
    }

    /// Removes the expired entries from time to time.
    pub(super) fn sweep(&mut self, now: Mono) {
        if now.since_ms(self.swept_at) >= CONTACT_TTL_MS {
            self.swept_at = now;
            self.entries.retain(|_, (_, until)| now < *until);
        }
    }
}

/// An answer without estimates, or `None` if the edge's boot is fenced or not known yet.
pub(super) fn empty_answer(view: &View<'_>, boot: Boot, number: u64) -> Option<Estimates> {
    let EdgeBoot::Live(session) = view.ledger.edge_boot(boot) else {
        return None;
    };
    Some(Estimates {
        boot,
        number,
        revision: view.ledger.catalog().revision(),
        last_report: view.ledger.session(session)?.last_seq,
        estimates: Vec::new(),
    })
}

impl Divider {
    /// Answers an edge's questions. Returns `None` if its boot is fenced or not known yet.
    ///
    /// Send everything that [`Divider::poll`] has before this answer. The estimates already account
    /// for those messages, and the edge would otherwise subtract their units a second time.
    pub fn handle_estimates(
        &mut self,
        now: Mono,
        view: &View<'_>,
        asks: &EstimateAsks,
    ) -> Option<Estimates> {
        let mut answer = empty_answer(view, asks.boot, asks.number)?;
        let estimates = asks.asks.iter().filter_map(|ask| {
            let estimate = self.estimate(now, view, asks.boot, ask)?;
            Some((ask.account.clone(), estimate))
        });
        answer.estimates = estimates.collect();
        Some(answer)
    }

    pub(super) fn estimate(
        &mut self,
        now: Mono,
        view: &View<'_>,
        boot: Boot,
        ask: &EstimateAsk,
    ) -> Option<Estimate> {
        let account = &ask.account;
        let state = self.slots.get_mut(&account.slot())?;
        match (view.bounds)(account) {
            Some(Bound::Rate { .. }) if state.opened.is_none() || state.is_beginning(now) => None,
            Some(bound @ Bound::Rate { .. }) => {
                let parts = match state.accounts.get_mut(account) {
                    Some(allocation) => allocation.estimate(now, boot, ask),
                    // A question alone does not make the issuer track an account.
                    None => {
                        let mut untracked = match state.bare(now, account, bound.whole()) {
                            Some(bare) => Allocation::from_bare(now, bound, bare),
                            None => state.new_allocation(now, view.ledger, account, bound),
                        };
                        untracked.refund_lost_burst(now, view.ledger, account);
                        untracked.estimate(now, boot, ask)
                    }
                };
                parts.map(|parts| Estimate::Rate { parts })
            }
            Some(Bound::Permits(_)) => Some(Estimate::Permits {
                in_use: self.in_use.exchange(now, boot, ask),
            }),
            None => {
                let supply = view.ledger.supply(account)?;
                let row = view.ledger.account(account).copied().unwrap_or_default();
                Some(Estimate::Quota {
                    remaining: supply.remaining,
                    unleased: row.room(supply.limit),
                    reserved: self.in_use.exchange(now, boot, ask),
                })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::Rev;

    #[test]
    fn an_edge_hears_what_the_others_hold_until_they_stop_repeating_it() {
        let mut in_use = InUse::default();
        let mut tell = |ms, boot, limit: &str, units| {
            let account = AccountId::parse(&format!("live/acme/-/customer/{limit}/open")).unwrap();
            let ask = EstimateAsk {
                account,
                units,
                share: Rev(0),
            };
            in_use.sweep(Mono(ms));
            in_use.exchange(Mono(ms), Boot(boot), &ask)
        };
        assert_eq!(tell(0, 1, "a", 2), 0);
        assert_eq!(tell(0, 1, "b", 50), 0);
        assert_eq!(tell(10, 2, "a", 3), 2);
        assert_eq!(tell(10, 3, "a", 0), 5);
        assert_eq!(tell(20, 2, "a", 1), 2);
        assert_eq!(tell(CONTACT_TTL_MS, 3, "a", 0), 1);
        assert_eq!(in_use.entries.len(), 1);
    }
}
