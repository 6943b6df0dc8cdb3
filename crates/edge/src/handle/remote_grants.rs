//! [`RemoteGrants`]: the units that issuers of rates have granted to one waiting check.
//!
//! Unused grants are returned to their issuers however the check ends, even if its future is
//! dropped. **An allowed check must call [`RemoteGrants::use_up`] before anything else can
//! happen**, or its units would be refunded and used twice (invariant I4).

use crate::cells::share::ShareCell;
use crate::driver::{DriverReply, DriverRequest};
use crate::principal::LimitMask;
use crate::shell::{Mailbox, time};
use futures_channel::oneshot;
use tollgate_core::base::ids::{AskNo, Units};
use tollgate_core::base::time::Mono;
use tollgate_core::model::account::AccountId;

/// A grant from the issuer of one rate.
pub(crate) struct RemoteGrant {
    /// The index of the rate in the plan.
    pub(crate) limit: usize,
    pub(crate) account: AccountId,
    pub(crate) cell: ShareCell,
    pub(crate) cost: Units,
    pub(crate) ask: AskNo,
    pub(crate) asked_at: Mono,
}

/// An ask for a rate that no attempt has come to yet. Its reply may be a grant.
pub(crate) struct EarlyAsk {
    /// The index of the rate in its plan.
    pub(crate) limit: usize,
    pub(crate) account: AccountId,
    pub(crate) cell: ShareCell,
    pub(crate) cost: Units,
    pub(crate) asked_at: Mono,
    pub(crate) reply: oneshot::Receiver<DriverReply>,
}

/// The grants of one check, at most one for each limit.
pub(crate) struct RemoteGrants<'a> {
    driver: &'a Mailbox,
    held: Vec<RemoteGrant>,
    early: Vec<EarlyAsk>,
    has_asked: bool,
}

impl<'a> RemoteGrants<'a> {
    pub(crate) fn new(driver: &'a Mailbox) -> Self {
        Self {
            driver,
            held: Vec::new(),
            early: Vec::new(),
            has_asked: false,
        }
    }

    /// Notes that the check asks for units, and returns true if that is its first time.
    pub(crate) fn begin_asking(&mut self) -> bool {
        !std::mem::replace(&mut self.has_asked, true)
    }

    pub(crate) fn add_early(&mut self, ask: EarlyAsk) {
        self.early.push(ask);
    }

    /// Waits for the replies to the early asks, and keeps their grants. An attempt that came before a
    /// reply could pay a second time, from a share that has just arrived.
    pub(crate) async fn collect_early(&mut self, deadline: time::Instant) {
        while let Some(early) = self.early.last_mut() {
            let Some(reply) = time::timeout_at(deadline, &mut early.reply).await else {
                return;
            };
            if let (Some(early), Ok(DriverReply::Granted(ask))) = (self.early.pop(), reply) {
                self.held.push(RemoteGrant {
                    limit: early.limit,
                    account: early.account,
                    cell: early.cell,
                    cost: early.cost,
                    ask,
                    asked_at: early.asked_at,
                });
            }
        }
    }

    pub(crate) fn add(&mut self, grant: RemoteGrant) {
        self.held.push(grant);
    }

    /// Returns the expired grants to their issuers, and names the rates that still have one.
    pub(crate) fn valid(&mut self, now: Mono, ttl_ms: u16) -> LimitMask {
        self.give_back(|grant| now.since_ms(grant.asked_at) >= ttl_ms.into());
        let mut granted = LimitMask::NONE;
        self.held.iter().for_each(|grant| granted.add(grant.limit));
        granted
    }

    /// Consumes the grants, because the check was allowed.
    pub(crate) fn use_up(&mut self) {
        self.held.clear();
    }

    fn give_back(&mut self, is_over: impl FnMut(&mut RemoteGrant) -> bool) {
        for grant in self.held.extract_if(.., is_over) {
            return_units(
                self.driver,
                (grant.account, grant.ask),
                &grant.cell,
                grant.cost,
            );
        }
    }
}

fn return_units(
    driver: &Mailbox,
    (account, ask): (AccountId, AskNo),
    cell: &ShareCell,
    cost: Units,
) {
    cell.note_unused(cost);
    // If the queue is full, the units are lost.
    let _ = driver.try_send(DriverRequest::Unused { account, ask });
}

impl Drop for RemoteGrants<'_> {
    fn drop(&mut self) {
        self.give_back(|_| true);
        for mut early in self.early.drain(..) {
            // The driver itself returns a grant that comes after this.
            early.reply.close();
            if let Ok(Some(DriverReply::Granted(ask))) = early.reply.try_recv() {
                return_units(self.driver, (early.account, ask), &early.cell, early.cost);
            }
        }
    }
}
