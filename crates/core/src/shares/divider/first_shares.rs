//! Adds shares and estimates to the answer to a lookup, so that a caller's first check needs no
//! second round trip.

use super::{Divider, View};
use crate::base::ids::{Boot, Units};
use crate::base::time::Mono;
use crate::model::account::AccountId;
use crate::model::share::Bound;
use crate::protocol::message::{
    FirstShares, ShareLine, ShareLines, Shares, SharesOutcome, SlotShares,
};
use crate::quota::issuer::ResolveLease;

impl Divider {
    /// Handles the part of a `Resolve` that concerns rates and estimates. Returns `None` if no check
    /// is behind the lookup, or this node is not the issuer of its accounts.
    ///
    /// As with [`Divider::handle_estimates`], send everything that [`Divider::poll`] has first.
    pub fn handle_resolve(
        &mut self,
        now: Mono,
        view: &View<'_>,
        request: &ResolveLease<'_>,
    ) -> Option<FirstShares> {
        self.follow_routes(now, view);
        let (boot, slot) = (request.boot, request.accounts.first()?.slot());
        let epoch = self.slots.get(&slot).filter(|_| request.want > 0)?.epoch;
        let contact = self.contacts.live(now, boot)?;
        let mut estimates = super::estimates::empty_answer(view, boot, 0)?;
        let mut shares = Vec::new();
        // The accounts of users and addresses are not known before the check has been tried.
        let accounts = request.accounts.iter();
        for account in accounts.filter(|it| it.slot() == slot && it.unnamed().is_none()) {
            shares.extend(self.first_share(now, view, (boot, request.need.max(1)), account));
            let estimate =
                self.estimate(now, view, boot, &self.in_use.unchanged(now, boot, account));
            estimates
                .estimates
                .extend(estimate.map(|it| (account.clone(), it)));
        }
        let outcome = SharesOutcome::Lines(ShareLines {
            epoch,
            contact,
            rejoined: None,
            shares,
            answers: Vec::new(),
        });
        let slots = vec![SlotShares { slot, outcome }];
        Some(FirstShares {
            shares: Shares { boot, slots },
            estimates,
        })
    }

    fn first_share(
        &mut self,
        now: Mono,
        view: &View<'_>,
        asker: (Boot, Units),
        account: &AccountId,
    ) -> Option<ShareLine> {
        let bound @ Bound::Rate { .. } = (view.bounds)(account)? else {
            return None;
        };
        let state = self.slots.get(&account.slot())?;
        let is_early = state.is_beginning_for_slow_rates(now)
            || state.is_receiving(now, view.ledger, account.slot());
        if state.opened.is_none() || !view.holds(now) || is_early {
            return None;
        }
        self.allocation(now, view, account).ok()?;
        let state = self.slots.get_mut(&account.slot())?;
        let allocation = state.accounts.get_mut(account)?;
        allocation.set_bound(now, Some(bound));
        allocation.refund_lost_burst(now, view.ledger, account);
        state.last_rev = state.last_rev.next();
        let given = allocation.give_first(now, &self.contacts, asker, state.last_rev);
        // An allocation that has nothing to remember is forgotten at its next visit.
        let due = allocation.due.or_else(|| allocation.next_visit(now, None));
        self.timers.put(account, allocation, due.or(Some(now)));
        self.counts.shares = self.counts.shares.saturating_add(given.is_some().into());
        given.map(|it| it.line(account))
    }
}
