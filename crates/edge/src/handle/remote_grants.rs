//! [`RemoteGrants`]: the units that issuers of rates have granted to one waiting check.
//!
//! Unused grants are returned to their issuers however the check ends, even if its future is
//! dropped. **An allowed check must call [`RemoteGrants::use_up`] before anything else can
//! happen**, or its units would be refunded and used twice (invariant I4).

use crate::cells::share::ShareCell;
use crate::driver::DriverRequest;
use crate::principal::LimitMask;
use crate::shell::Mailbox;
use tollgate_core::base::ids::{AskNo, Units};
use tollgate_core::base::time::Mono;
use tollgate_core::model::account::AccountId;
use tollgate_core::model::share::ASK_TTL_MS;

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

/// The grants of one check, at most one for each limit.
pub(crate) struct RemoteGrants<'a> {
    driver: &'a Mailbox,
    held: Vec<RemoteGrant>,
}

impl<'a> RemoteGrants<'a> {
    pub(crate) fn new(driver: &'a Mailbox) -> Self {
        let held = Vec::new();
        Self { driver, held }
    }

    pub(crate) fn add(&mut self, grant: RemoteGrant) {
        self.held.push(grant);
    }

    /// Returns the expired grants to their issuers, and names the rates that still have one.
    pub(crate) fn valid(&mut self, now: Mono) -> LimitMask {
        self.give_back(|grant| now.since_ms(grant.asked_at) >= ASK_TTL_MS);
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
            grant.cell.note_unused(grant.cost);
            let RemoteGrant { account, ask, .. } = grant;
            // If the queue is full, the units are lost.
            let _ = self.driver.try_send(DriverRequest::Unused { account, ask });
        }
    }
}

impl Drop for RemoteGrants<'_> {
    fn drop(&mut self) {
        self.give_back(|_| true);
    }
}
