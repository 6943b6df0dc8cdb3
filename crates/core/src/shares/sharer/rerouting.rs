//! [`Rerouting`] briefly delays a slot's new route while answers from the previous issuer are still
//! in flight.
//!
//! After an edge has rejoined, it ignores the previous issuer. The last grants of that issuer would
//! be lost, and for a slow rate they can be the whole burst. The new route therefore waits for a
//! moment, and nothing more is sent for the slot meanwhile. This is as safe as a slot table that
//! arrives late, **provided that the table's index is delayed too** (invariant I4).

use super::{Sharer, SharerCell};
use crate::base::ids::Slot;
use crate::base::time::Mono;
use crate::protocol::message::Route;
use std::collections::{BTreeMap, BTreeSet};

/// The longest that a route is delayed. It covers a round trip, and is a small part of the time in
/// which the next issuer expects a rejoin.
const WAIT_MS: u64 = 50;

/// New routes that wait for outstanding answers from the previous issuer.
#[derive(Default)]
pub(super) struct Rerouting {
    /// The newest route of each slot, and the time until which it may be delayed.
    routes: BTreeMap<Slot, (Route, Mono)>,
    /// The log index up to which the slot table is complete once these routes are applied.
    index: u64,
}

impl Rerouting {
    /// True if a newer route for the same slot is waiting.
    pub(super) fn is_ending(&self, route: Route) -> bool {
        let next = self.routes.get(&route.slot);
        next.is_some_and(|(next, _)| next.epoch > route.epoch)
    }
}

impl<C: SharerCell> Sharer<C> {
    /// Handles a slot table, or the changes since the same node's previous one, complete up to log
    /// index `index`. Shares of slots with a new epoch stay valid, and are declared to the new
    /// issuers.
    pub fn handle_routes(&mut self, now: Mono, index: u64, routes: &[Route]) {
        for route in routes {
            let next = self.rerouting.routes.entry(route.slot);
            let (next, _) = next.or_insert((*route, now.plus_ms(WAIT_MS)));
            if route.epoch > next.epoch {
                *next = *route;
            }
        }
        self.rerouting.index = self.rerouting.index.max(index);
        self.apply_routes(now);
    }

    /// Applies the routes that wait for no answer, or have waited long enough.
    pub(super) fn apply_routes(&mut self, now: Mono) {
        if !self.rerouting.routes.is_empty() {
            let asked = self.slots_asked();
            for (slot, (route, until)) in std::mem::take(&mut self.rerouting.routes) {
                let state = self.slots.get(&slot);
                let is_news = state.is_some_and(|state| route.epoch > state.route.epoch);
                if is_news && now < until && asked.contains(&slot) {
                    self.rerouting.routes.insert(slot, (route, until));
                } else {
                    self.handle_route(now, route);
                }
            }
        }
        // Until the index advances, a keepalive answer that knows of the move extends nothing. That
        // is required, because the previous issuer no longer vouches for the slot.
        if self.rerouting.routes.is_empty() {
            self.routes_index = self.rerouting.index;
        }
    }

    /// The slots with an ask in flight.
    fn slots_asked(&self) -> BTreeSet<Slot> {
        let asked = self.asks.waiting().filter(|(ask, account)| {
            let state = self.slots.get(&account.slot());
            let row = state.and_then(|state| state.rows.get(*account));
            row.is_some_and(|row| row.ask_queue.was_asked(*ask))
        });
        asked.map(|(_, account)| account.slot()).collect()
    }
}
