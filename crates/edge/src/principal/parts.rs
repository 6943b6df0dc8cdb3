//! [`Parts`]: finds or creates the cells of a caller.
//!
//! Cells are created when a check first needs the caller. An account that is open already keeps
//! its cell, because all keys of a customer must charge the same one. New cells are packed into as
//! few cache lines as possible.

use super::{CachedPrincipal, Caller, LimitCell};
use crate::cells::quota::EdgeCell;
use crate::cells::share::{ShareCell, ShareCounter, SlotContacts};
use std::sync::Arc;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::model::account::AccountId;
use tollgate_core::model::catalog::Allowance;
use tollgate_counters::{CellBlock, CellRef, LimitBlock, RateRef, UsageRef};

/// Finds the cells of accounts that are already open.
pub(crate) trait OpenCells {
    /// The cell of a quota.
    fn quota(&self, account: &AccountId) -> Option<EdgeCell>;
    /// The cell of a rate or a concurrency limit.
    fn share(&self, account: &AccountId) -> Option<ShareCell>;
    /// The deadlines of the shares in the caller's slot.
    fn contacts(&self) -> Arc<SlotContacts>;
}

#[cfg(test)]
impl OpenCells for std::collections::BTreeMap<AccountId, EdgeCell> {
    fn quota(&self, account: &AccountId) -> Option<EdgeCell> {
        self.get(account).cloned()
    }
    fn share(&self, _: &AccountId) -> Option<ShareCell> {
        None
    }
    fn contacts(&self) -> Arc<SlotContacts> {
        SlotContacts::new()
    }
}

/// The cells of one caller, from which its principal is built.
pub(crate) struct Parts {
    /// The quotas, in the order of the plan.
    pub(crate) accounts: Vec<(AccountId, EdgeCell)>,
    /// The rates and concurrency limits, in the order of the plan.
    pub(crate) shares: Vec<(AccountId, ShareCell)>,
    /// In the order of the plan's `usages`.
    pub(crate) meters: Vec<UsageRef>,
    pub(super) contacts: Arc<SlotContacts>,
}

/// Allocates cells from new blocks, keeping those of one principal close together.
#[derive(Default)]
struct NewCells {
    /// The newest block of quotas and meters, and how many cells of each kind are taken.
    cells: Option<(Arc<CellBlock>, usize, usize)>,
    /// The newest block with rates, and how many of them are taken.
    rates: Option<(Arc<LimitBlock>, usize)>,
    /// Each of these three is a block with rates whose cell of that kind is still unused.
    permits: Option<Arc<LimitBlock>>,
    quota: Option<Arc<LimitBlock>>,
    usage: Option<Arc<LimitBlock>>,
}

impl NewCells {
    /// If the caller needs a new rate, its quotas and meters go into the same block.
    fn of(caller: &Caller, open: &impl OpenCells) -> Self {
        let mut new = Self::default();
        let mut rates = caller
            .limits()
            .filter(|(limit, _)| limit.allowance.is_rate());
        if rates.any(|(_, account)| open.share(&account.id).is_none()) {
            new.begin_limits();
        }
        new
    }

    fn begin_limits(&mut self) {
        let block = Arc::new(LimitBlock::new());
        self.rates = Some((block.clone(), 0));
        for free in [&mut self.permits, &mut self.quota, &mut self.usage] {
            free.get_or_insert_with(|| block.clone());
        }
    }

    fn rate(&mut self, contacts: Arc<SlotContacts>) -> ShareCell {
        loop {
            if let Some((block, taken)) = &mut self.rates
                && let Some(rate) = RateRef::new(block.clone(), *taken)
            {
                *taken += 1;
                return ShareCell::new(ShareCounter::Rate(rate), contacts);
            }
            self.begin_limits();
        }
    }

    fn permits(&mut self, contacts: Arc<SlotContacts>) -> ShareCell {
        let block = self.permits.take();
        let block = block.unwrap_or_else(|| Arc::new(LimitBlock::new()));
        ShareCell::new(ShareCounter::Permits(block.into()), contacts)
    }

    fn quota(&mut self, ends_at: LedgerTime) -> EdgeCell {
        let cell = match self.quota.take() {
            Some(block) => block.into(),
            None => self.in_cells(|(block, quotas, _)| {
                let cell = CellRef::new(block.clone(), *quotas);
                *quotas += 1;
                cell
            }),
        };
        EdgeCell::new(cell, ends_at)
    }

    fn usage(&mut self) -> UsageRef {
        match self.usage.take() {
            Some(block) => block.into(),
            None => self.in_cells(|(block, _, usages)| {
                let cell = UsageRef::new(block.clone(), *usages);
                *usages += 1;
                cell
            }),
        }
    }

    /// Takes a cell from the newest block of quotas and meters, and starts a new block if it is
    /// full.
    fn in_cells<T>(
        &mut self,
        next: impl Fn(&mut (Arc<CellBlock>, usize, usize)) -> Option<T>,
    ) -> T {
        loop {
            let newest = self.cells.get_or_insert_with(|| (Arc::default(), 0, 0));
            if let Some(cell) = next(newest) {
                return cell;
            }
            self.cells = None;
        }
    }
}

impl Parts {
    /// The cells of a subject that has only rates of its own. All others are those of `host`, the
    /// principal of its credential.
    pub(crate) fn of_visitor(
        caller: &Caller,
        open: &impl OpenCells,
        host: &CachedPrincipal,
    ) -> Self {
        let (mut new, contacts) = (NewCells::default(), open.contacts());
        let (mut accounts, mut shares) = (Vec::new(), Vec::new());
        for (at, (account, cell)) in caller.accounts.iter().zip(host.limits.cells()).enumerate() {
            let id = account.id.clone();
            match cell {
                LimitCell::Quota(cell) => accounts.push((id, cell.clone())),
                LimitCell::Share(_) if caller.plan.per_subject.has(at) => {
                    let cell = open.share(&id);
                    shares.push((id, cell.unwrap_or_else(|| new.rate(contacts.clone()))));
                }
                LimitCell::Share(cell) => shares.push((id, cell.clone())),
            }
        }
        Self {
            accounts,
            shares,
            meters: host.limits.usages().to_vec(),
            contacts,
        }
    }

    /// Finds or creates the cells of `caller`. `former` has its usage cells, if it has any yet.
    pub(crate) fn gather(caller: &Caller, open: &impl OpenCells, former: &[UsageRef]) -> Self {
        let (mut new, contacts) = (NewCells::of(caller, open), open.contacts());
        let (mut accounts, mut shares) = (Vec::new(), Vec::new());
        for (limit, account) in caller.limits() {
            let id = account.id.clone();
            if let Allowance::Quota(_) = limit.allowance {
                let cell = open
                    .quota(&id)
                    .unwrap_or_else(|| new.quota(account.ends_at));
                cell.set_end(account.ends_at);
                cell.set_size(limit.quota_units(), limit.overage_cap);
                accounts.push((id, cell));
            } else {
                let cell = open.share(&id).unwrap_or_else(|| match limit.allowance {
                    Allowance::Permits(_) => new.permits(contacts.clone()),
                    _ => new.rate(contacts.clone()),
                });
                shares.push((id, cell));
            }
        }
        let meters = (0..caller.plan.usages.len())
            .map(|at| former.get(at).cloned().unwrap_or_else(|| new.usage()));
        Self {
            accounts,
            shares,
            meters: meters.collect(),
            contacts,
        }
    }
}
