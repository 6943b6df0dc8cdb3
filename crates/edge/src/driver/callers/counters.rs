//! Creates the principals of the plain rate limiter. A counter says all about itself, so no node is asked.
//!
//! Counters live like [subjects](super::subjects): a quiet bucket is a visitor, and a busy one or a quota is
//! in the cache until it is idle.

use super::registry::Origin;
use super::{Callers, Context};
use crate::driver::{DriverReply, Wake};
use crate::principal::credential::Hash;
use crate::principal::subject::{SUBJECTS_MAX, Visitor, VisitorSlot};
use crate::principal::{CachedPrincipal, Parts};
use std::sync::Arc;
use tollgate_core::model::limiter::Counter;

impl Callers {
    /// Gives a waiting call the principal of its counter. The call then asks for what it lacks.
    pub(in crate::driver) fn visit_counter(
        &mut self,
        cx: &mut Context<'_>,
        hash: Hash,
        counter: &Counter,
        slot: &VisitorSlot,
        wake: Wake,
    ) {
        self.replies.push(wake, DriverReply::LookAgain);
        if self.registry.caller(hash).is_some() {
            return;
        }
        let info = counter.principal(cx.catalog.ledger_time(cx.now));
        let caller = self
            .plans
            .caller_with(&info, &Arc::default(), cx.catalog.acted());
        if caller.plan.has_subject_holdings() || self.frequent.note(cx.now, hash.place) {
            if self.registry.counters() >= SUBJECTS_MAX
                && let Some(idlest) = self.registry.counter_to_forget(cx.now)
            {
                self.forget(idlest);
            }
            return self.set_up(cx, hash, caller, Origin::Counter);
        }
        let parts = Parts::gather(
            &caller,
            &cx.rates.open_cells(cx.leases.lessee(), &caller),
            &[],
        );
        cx.rates.open(cx.now, &parts.shares);
        self.registry.note_visitor();
        let principal = CachedPrincipal::new(caller, &parts, None);
        slot.get_or_init(|| Visitor {
            host: principal.clone(),
            principal,
        });
    }
}
