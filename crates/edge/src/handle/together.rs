//! Asks for all that the check of a user or an address lacks at once, so that it takes one round trip.
//!
//! An attempt names only the first limit that has too little. A quiet subject has no shares, so each of its
//! rates would otherwise cost another round trip. The further asks are sent with the first one, and
//! `slow_path.rs` collects their replies before its next attempt.

use super::miss::Miss;
use super::remote_grants::{EarlyAsk, RemoteGrants};
use super::{Decision, Edge};
use crate::api::{Outcome, Request};
use crate::cache::Operation;
use crate::driver::{DriverReply, DriverRequest};
use futures_channel::oneshot;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use tollgate_core::base::time::Mono;

impl Edge {
    /// Asks the driver for what is missing. Returns the outcome as
    /// [`Edge::ask`] does, when the driver was asked, and the channel of its reply.
    pub(super) async fn ask_together(
        &self,
        request: &Request<'_>,
        (operation, decision): (Operation, &Decision),
        miss: Miss,
        grants: &mut RemoteGrants<'_>,
    ) -> (Outcome, Mono, oneshot::Receiver<DriverReply>) {
        let first = miss.share();
        let lacks_units = matches!(miss, Miss::Share { .. } | Miss::Quota { .. });
        let (asked_at, (wake, woken)) = (self.clock.now(), oneshot::channel());
        let outcome = self.ask(request, miss, decision.outcome, Some(wake));
        let takes_rates = !matches!(operation, Operation::Peek | Operation::Record);
        if lacks_units && takes_rates && grants.begin_asking() {
            let waker = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
            let first = first.map(|(limit, _)| limit);
            self.ask_further_rates(decision, first, (asked_at, &waker), grants);
        }
        (outcome, asked_at, woken)
    }

    /// Asks for the units of every other rate whose share has too few.
    fn ask_further_rates(
        &self,
        decision: &Decision,
        first: Option<usize>,
        (asked_at, waker): (Mono, &Waker),
        grants: &mut RemoteGrants<'_>,
    ) {
        let Some(principal) = &decision.principal else {
            return;
        };
        let (limits, charge) = (&principal.limits, &decision.charge);
        if charge
            .limits
            .intersection(limits.plan().per_subject)
            .is_empty()
        {
            return;
        }
        let rates = limits.rates_among(charge.limits.without(limits.plan().shadow));
        let costs = rates.map(|(at, pace, cell)| (at, pace, cell, limits.cost_on(at, charge)));
        let short: Vec<_> = costs
            .filter(|(.., cell, cost)| cell.level() < *cost)
            .collect();
        // A check that will probably be refused must not take units that other subjects could use.
        let is_doomed = short.iter().any(|(_, pace, cell, cost)| {
            *cost > pace.burst || cell.issuer_has_at(*cost) > asked_at
        });
        for (at, _, cell, cost) in short.into_iter().filter(|_| !is_doomed) {
            if first == Some(at) || cell.no_room().holds(asked_at) {
                continue;
            }
            let (account, (wake, mut reply)) =
                (&principal.caller.accounts[at].id, oneshot::channel());
            // Every reply wakes its check. That is how the simulator knows whose grant it is.
            let _ = Pin::new(&mut reply).poll(&mut Context::from_waker(waker));
            let ask = DriverRequest::Share {
                account: account.clone(),
                cost,
                wake: Some(wake),
            };
            if self.driver.try_send(ask).is_ok() {
                grants.add_early(EarlyAsk {
                    limit: at,
                    account: account.clone(),
                    cell: cell.clone(),
                    cost,
                    asked_at,
                    reply,
                });
            }
        }
    }
}
