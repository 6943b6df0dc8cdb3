//! Lets unit tests add callers without a node.

use super::registry::Origin;
use crate::driver::testing::presented;
use crate::driver::{Driver, DriverRequest};
use crate::principal::Caller;
use crate::principal::credential::Hash;
use std::sync::Arc;
use tollgate_core::base::time::{LedgerTime, Mono};
use tollgate_core::model::account::Name;
use tollgate_core::model::principal::Principal as PrincipalInfo;

impl Driver {
    /// Adds a caller as if a node had resolved its credential.
    pub(crate) fn add(&mut self, now: Mono, hash: Hash, info: &PrincipalInfo) -> Arc<Caller> {
        let caller = self.callers.plans.caller(info);
        let origin = Origin::Presented(presented(&caller));
        self.with_callers(now, |it, cx| it.set_up(cx, hash, caller.clone(), origin));
        caller
    }

    pub(crate) fn add_idle(&mut self, credential: &str, info: &PrincipalInfo) {
        assert!(self.callers.idle.add(
            self.cache.hash(credential),
            (info.clone(), Arc::default()),
            LedgerTime(0)
        ));
    }

    /// Marks the idle callers of a customer as changed in the catalog.
    pub(crate) fn outdate_idle(&mut self, customer: &str) {
        self.callers
            .idle
            .note_changes(Some(&[Name::new(customer).unwrap()]));
    }

    /// Handles a request to resolve a credential, and returns true if a node is to be asked.
    pub(crate) fn looks_up(&mut self, request: DriverRequest) -> bool {
        let DriverRequest::Resolve(asker) = request else {
            return false;
        };
        let hash = asker.hash;
        self.handle_request(crate::base::clock::now(), DriverRequest::Resolve(asker));
        self.callers.resolves.has(hash)
    }
}
