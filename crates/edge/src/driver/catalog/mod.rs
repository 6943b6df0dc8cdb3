//! [`CatalogView`]: how current the edge's view of the catalog is, the routes in force, and the edge's
//! estimate of ledger time. It copies all three to the cache.
//!
//! When a node names a newer revision, the edge asks which customers have changed. The cache reaches
//! that revision once their callers and seats have been looked up again.

mod freshness;
mod routes;

use super::links::Links;
use crate::base::planted;
use crate::cache::PrincipalCache;
use freshness::Freshness;
use routes::{RouteTables, Unusable};
use std::sync::Arc;
use tollgate_core::base::ids::{Boot, NodeId, Revision};
use tollgate_core::base::time::{LedgerClock, LedgerTime, Mono, Received};
use tollgate_core::protocol::message::{ApiRoutes, EdgeMessage};
use tollgate_core::shares::drift::Marks;

/// The cache gets a ledger time that is this much too early. Between updates, checks add the local
/// clock, which may run 1% fast and is read in whole ms. The margin covers a second without an
/// update.
const BEHIND_MS: u64 = 12;

/// The revisions of the catalog, its routes and ledger time.
pub(super) struct CatalogView {
    cache: Arc<PrincipalCache>,
    freshness: Freshness,
    routes: RouteTables,
    clock: LedgerClock,
    has_unusable_routes: bool,
}

impl CatalogView {
    pub(super) fn new(cache: Arc<PrincipalCache>) -> Self {
        Self {
            cache,
            freshness: Freshness::default(),
            routes: RouteTables::default(),
            clock: LedgerClock::default(),
            has_unusable_routes: false,
        }
    }

    /// Forgets everything, and marks the cache as stale.
    pub(super) fn clear(&mut self, now: Mono) {
        *self = Self::new(self.cache.clone());
        self.cache.doubt();
        self.tell_ledger_time(now);
        self.update_cache();
    }

    /// The revision that the cache has reached.
    pub(super) fn acted(&self) -> Revision {
        self.freshness.acted()
    }

    /// The newest revision that a node has named.
    pub(super) fn known(&self) -> Revision {
        self.freshness.known()
    }

    /// True while the callers of changed customers are being looked up again.
    pub(super) fn is_refreshing(&self) -> bool {
        self.freshness.is_refreshing()
    }

    /// True if the cache has applied every known change.
    pub(super) fn is_current(&self) -> bool {
        self.acted() >= self.known() && !self.is_refreshing()
    }

    /// A lower bound of ledger time.
    pub(super) fn ledger_time(&self, now: Mono) -> LedgerTime {
        planted!(window_rolled_by_the_edges_own_clock, {
            return self.clock.read(now).plus_ms(10_000);
        });
        planted!(windows_as_they_were_resolved, {
            return LedgerTime(0);
        });
        self.clock.read(now)
    }

    /// The best estimate of ledger time, which is the date of usage that is collected now.
    pub(super) fn date(&self, now: Mono) -> Option<LedgerTime> {
        self.clock.estimate(now)
    }

    /// Notes the ledger time that a node has named.
    pub(super) fn hear_time(&mut self, now: Mono, time: LedgerTime) {
        self.clock.hear(Received(now), time);
        self.tell_ledger_time(now);
    }

    /// Updates the cache's ledger time.
    pub(super) fn tell_ledger_time(&self, now: Mono) {
        let time = self.ledger_time(now).0.saturating_sub(BEHIND_MS);
        self.cache.set_ledger_time(now, LedgerTime(time));
        self.cache.set_date(now, self.date(now).unwrap_or_default());
    }

    /// Notes a revision that a node has named, and returns whether it is new.
    pub(super) fn hear(&mut self, node: NodeId, revision: Revision) -> bool {
        let is_new = self.freshness.hear(node, revision);
        if is_new {
            self.update_cache();
        }
        is_new
    }

    /// Handles the answer to a keepalive, in which a node says that `revision` was current `age_ms`
    /// earlier. `sent` is by this edge's clock, and `received` by the node's.
    pub(super) fn handle_confirmation(
        &mut self,
        now: Mono,
        from: (NodeId, Boot),
        [sent, received]: [Mono; 2],
        age_ms: Option<u64>,
        revision: Revision,
    ) {
        if sent > now {
            return;
        }
        let marks = Marks {
            sent,
            received,
            answered: now,
        };
        if (self.freshness).handle_keepalive(from, marks, age_ms, revision) {
            self.cache.doubt();
        }
        planted!(revision_taken_for_acted_on, {
            self.freshness.reach(revision);
        });
        self.update_cache();
    }

    pub(super) fn handle_api_routes(&mut self, node: NodeId, part: ApiRoutes) {
        match self.routes.handle_part(node, part) {
            Ok(()) => self.update_cache(),
            Err(Unusable) => self.refuse_routes(),
        }
    }

    /// Asks another node soon, because this one cannot answer.
    pub(super) fn handle_unable(&mut self, now: Mono, node: NodeId) {
        self.freshness.handle_unable(now, node);
    }

    /// Asks a node what has changed, if the catalog has a newer revision. `is_empty` says that the
    /// edge knows no caller and no seat.
    pub(super) fn ask_for_changes(&mut self, now: Mono, is_empty: bool, links: &mut Links) {
        if is_empty && self.known() > self.acted() {
            // Nothing in the cache can be outdated, and answers from older revisions are ignored.
            self.freshness.reach(self.known());
            self.update_cache();
        }
        let Some((teller, except)) = self.freshness.wants_changes(now) else {
            return;
        };
        let teller = teller.filter(|node| links.boot(*node).is_some());
        if let Some(to) = teller.or_else(|| links.any(except)) {
            let since = self.acted();
            links.send(to, EdgeMessage::Changes { since });
            self.freshness.asked(now, to);
        }
    }

    /// Starts to apply the changes up to `revision`, and returns whether they are new.
    pub(super) fn begin_refresh(&mut self, revision: Revision) -> bool {
        let is_new = self.freshness.begin(revision);
        if is_new {
            self.update_cache();
        }
        is_new
    }

    /// Notes that nothing is left to look up again.
    pub(super) fn finish_refresh(&mut self) {
        if self.is_refreshing() {
            self.freshness.finish();
            self.update_cache();
        }
    }

    /// Returns the reason, once, if the edge must stop.
    pub(super) fn poll_failure(&mut self) -> Option<String> {
        let reason = "this edge cannot use the catalog's routes: run the same release as the nodes";
        std::mem::take(&mut self.has_unusable_routes).then(|| reason.to_owned())
    }

    fn update_cache(&mut self) {
        match self.routes.take_due(self.acted()) {
            Ok(Some((router, namespaces))) => {
                self.cache.set_routes(router);
                self.cache.namespaces.store(Arc::new(namespaces));
            }
            Ok(None) => {}
            Err(Unusable) => self.refuse_routes(),
        }
        self.cache.set_revisions(self.acted(), self.known());
        if let Some(at) = self.freshness.fresh_at() {
            self.cache.set_fresh_at(at);
        }
    }

    fn refuse_routes(&mut self) {
        self.routes.clear();
        self.cache.set_open(false);
        self.has_unusable_routes = true;
    }
}
