//! Recognizes the edge's cluster on each new connection, and starts over if it was replaced.
//!
//! A cluster that is wiped or restored from a backup keeps its name, but reuses the numbers of
//! boots, sessions and epochs, and knows nothing of the units that this edge holds. The edge must
//! therefore never mix two of them. It moves to another cluster only if that one has a majority and
//! its own no longer answers, so that a leftover node cannot pull it back and forth.

use super::freshness::Freshness;
use super::idle::IdleCache;
use super::journal::{Kept, KnownCluster};
use super::link::{self, Arrival};
use super::rates::Rates;
use super::registry::Registry;
use super::resolve::Resolves;
use super::routes::RouteTables;
use super::silence::Silence;
use super::wait::{ANSWERS_MS, Waiters};
use super::{Driver, Mono, Stream};
use crate::cache::counts::Quiet;
use crate::principal::Plans;
use std::fmt;
use tollgate_core::base::ids::{Boot, Incarnation, NodeId, Slot};
use tollgate_core::base::time::LedgerClock;
use tollgate_core::protocol::cluster_info::{ClusterId, ClusterInfo, MemberList};
use tollgate_core::quota::lessee::Lessee;

/// What tells two clusters of the same name apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) incarnation: Incarnation,
    /// A cluster has no id before cluster version 2.
    pub(super) id: Option<ClusterId>,
}

impl Identity {
    fn of(arrival: &Arrival) -> Self {
        Self {
            incarnation: arrival.incarnation,
            id: arrival.info.as_ref().and_then(|info| info.id),
        }
    }

    /// Whether a node with this incarnation and description belongs to the cluster. Returns `None`
    /// if that cannot be told.
    fn includes(self, incarnation: Incarnation, info: Option<&ClusterInfo>) -> Option<bool> {
        if incarnation != self.incarnation {
            return Some(false);
        }
        let Some(info) = info else {
            // A node of protocol 1 cannot be a member of a cluster that has an id.
            return Some(self.id.is_none());
        };
        match (self.id, info.id) {
            (Some(own), Some(theirs)) => Some(own == theirs),
            // The node's replica may be lagging.
            (Some(_), None) => None,
            (None, Some(_)) => Some(info.older_than_id),
            (None, None) => Some(true),
        }
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.id {
            Some(id) => write!(f, "id {id}, incarnation {}", self.incarnation),
            None => write!(f, "no id, incarnation {}", self.incarnation),
        }
    }
}

/// What the edge knows about its cluster.
#[derive(Default)]
pub(super) struct Cluster {
    /// `None` until the journal or the first node has said.
    pub(super) identity: Option<Identity>,
    pub(super) members: MemberList,
    /// The highest cluster version that a node has named, or 0 if none has.
    pub(super) version: u32,
    /// What the journal says about the cluster.
    pub(super) saved: Option<KnownCluster>,
    /// When the edge last connected to a node after having no connection.
    reached_at: Mono,
    /// A connection to the next cluster, which waits until the running checks have ended.
    successor: Option<(Arrival, Quiet)>,
}

impl Cluster {
    pub(super) fn new(kept: Option<&Kept>) -> Self {
        let saved = kept.and_then(|kept| kept.cluster.clone());
        let of_session = kept.and_then(|kept| kept.session);
        let identity = match (&saved, of_session) {
            (Some(saved), _) => Some((saved.incarnation, saved.id)),
            (None, Some((_, incarnation))) => Some((incarnation, None)),
            (None, None) => None,
        };
        let members = saved.as_ref().map(|saved| saved.members.clone());
        Self {
            identity: identity.map(|(incarnation, id)| Identity { incarnation, id }),
            members: members.unwrap_or_default(),
            saved,
            ..Self::default()
        }
    }

    pub(super) fn incarnation(&self) -> Option<Incarnation> {
        self.identity.map(|identity| identity.incarnation)
    }

    pub(super) fn is_changing(&self) -> bool {
        self.successor.is_some()
    }
}

impl Driver {
    /// True if a node is connected and the cluster has confirmed the cache lately, or has not had
    /// the time to.
    pub(super) fn cluster_answers(&self, now: Mono) -> bool {
        let confirmed_at = self.freshness.fresh_at().unwrap_or(Mono(0));
        self.nodes.connected().next().is_some()
            && now.since_ms(confirmed_at.max(self.cluster.reached_at)) < ANSWERS_MS
    }

    /// Accepts or rejects a new connection, or begins the move to its cluster.
    pub(super) fn handle_arrival(&mut self, now: Mono, arrival: Arrival) {
        let reject = |arrival: Arrival, reason| drop(arrival.verdict.send(Err(reason)));
        if !self.nodes.has(arrival.node) {
            return reject(arrival, "the node is no longer a member".to_owned());
        }
        if self.cluster.is_changing() {
            return reject(arrival, "this edge is moving to a new cluster".to_owned());
        }
        let Some(own) = self.cluster.identity else {
            return self.accept(now, arrival);
        };
        let is_confirmed = arrival.info.as_ref().is_none_or(|info| info.confirmed);
        let obstacle = match own.includes(arrival.incarnation, arrival.info.as_ref()) {
            Some(true) => return self.accept(now, arrival),
            None => {
                "either the node is behind, or its cluster is another one and needs `tollgate \
                 cluster upgrade`"
            }
            Some(false) if self.closing.is_some() || self.session.is_over() => {
                "this edge is stopping"
            }
            Some(false) if !is_confirmed => "no majority has confirmed the node",
            Some(false) if self.cluster_answers(now) => {
                "this edge's cluster still answers, so check the node's address"
            }
            Some(false) => {
                self.cache.set_open(false);
                self.disconnect_all(now, "the cluster was replaced");
                self.cluster.successor = Some((arrival, Quiet::default()));
                return;
            }
        };
        let theirs = Identity::of(&arrival);
        let reason =
            format!("the node's cluster ({theirs}) is not this edge's ({own}): {obstacle}");
        reject(arrival, reason);
    }

    fn accept(&mut self, now: Mono, arrival: Arrival) {
        self.cluster.identity.get_or_insert(Identity::of(&arrival));
        let Arrival {
            node, boot, outbox, ..
        } = arrival;
        if arrival.verdict.send(Ok(())).is_err() {
            return;
        }
        tracing::info!(%node, %boot, protocol = outbox.protocol, "connected");
        if self.nodes.connected().next().is_none() {
            self.cluster.reached_at = now;
        }
        self.nodes.handle_up(node, boot, outbox);
        self.reports.handle_up(node);
        self.told_checks.handle_up(node, self.cache.counts.totals());
        if let Some(own) = self.session.boot() {
            self.name_boot(node, own);
            self.keep_alive_at(node, own);
        }
        match arrival.info {
            Some(info) => self.handle_cluster_info(now, info),
            None => self.handle_members(now, MemberList::default()),
        }
    }

    /// Ties a connection to the edge's boot.
    pub(super) fn name_boot(&mut self, node: NodeId, boot: Boot) {
        let session = self.cluster.incarnation().zip(Some(boot));
        let hello = link::hello(&self.config.cluster, session);
        self.nodes.send(node, Stream::Control, hello);
    }

    /// Handles a description from a node that is known to belong to the edge's cluster.
    pub(super) fn handle_cluster_info(&mut self, now: Mono, info: ClusterInfo) {
        if let Some(identity) = &mut self.cluster.identity {
            identity.id = identity.id.or(info.id);
        }
        self.cluster.version = self.cluster.version.max(info.version);
        self.handle_members(now, info.members);
    }

    /// Closes every connection. The links connect again by themselves.
    pub(super) fn disconnect_all(&mut self, now: Mono, reason: &str) {
        for node in self.nodes.connected().collect::<Vec<_>>() {
            self.nodes.handle_down(node, reason.to_owned());
            self.retry_elsewhere(now, node);
        }
    }

    /// Completes the move to another cluster once no check can use the old one's units any more.
    pub(super) fn pump_cluster(&mut self, now: Mono) {
        let (counts, is_closing) = (&self.cache.counts, self.closing.is_some());
        let is_due = |(_, quiet): &mut (Arrival, Quiet)| quiet.is_reached(&counts.look());
        let Some((arrival, _)) = self.cluster.successor.take_if(is_due) else {
            return;
        };
        if is_closing || self.session.is_over() {
            return;
        }
        let before = self.cluster.identity.take();
        tracing::error!(
            before = before.map(tracing::field::display),
            now = %Identity::of(&arrival),
            "the cluster was started again from nothing, or restored from a backup. This edge \
             drops its callers, leases and reservations, and opens a new session. Usage that the \
             previous cluster had not acknowledged is billed only by a restored cluster"
        );
        // Collect the last usage first, so that all of it is carried over or set aside.
        self.cache.reservations.expire(Mono(u64::MAX));
        self.collect(now);
        self.leave_session(before.map(|it| it.incarnation), arrival.incarnation);
        self.forget_cluster(now);
        self.accept(now, arrival);
        self.publish(now);
    }

    /// Drops everything that came from the previous cluster.
    fn forget_cluster(&mut self, now: Mono) {
        for hash in self.registry.hashes() {
            self.cache.forget(hash);
        }
        for hash in self.denials.drain(..) {
            self.cache.forget_denial(hash);
        }
        Slot::all().for_each(|slot| self.cache.set_silent(slot, false));
        self.cache.set_admits_when_stale(false);
        self.cache.doubt();
        self.traffic = self.traffic_counts();
        self.cluster.members = MemberList::default();
        self.cluster.version = 0;
        self.lessee = Lessee::new(Boot(0));
        self.rates = Rates::default();
        self.resolves = Resolves::default();
        self.waiters = Waiters::default();
        self.registry = Registry::default();
        self.plans = Plans::default();
        self.routes = RouteTables::default();
        self.seats.clear(&self.cache.seats);
        self.idle = IdleCache::default();
        self.freshness = Freshness::default();
        self.silence = Silence::default();
        self.ledger_clock = LedgerClock::default();
        self.tell_ledger_time(now);
        self.update_cache();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_is_recognized_by_its_incarnation_and_its_id() {
        let includes = |own: Option<u64>, incarnation, theirs: Option<(Option<u64>, bool)>| {
            let info = theirs.map(|(id, older_than_id)| ClusterInfo {
                id: id.map(ClusterId),
                older_than_id,
                confirmed: true,
                members: MemberList::default(),
                version: 0,
            });
            let own = Identity {
                incarnation: Incarnation(1),
                id: own.map(ClusterId),
            };
            own.includes(Incarnation(incarnation), info.as_ref())
        };
        let (yes, no) = (Some(true), Some(false));
        for (case, own, incarnation, theirs, expected) in [
            ("the same", Some(7), 1, Some((Some(7), false)), yes),
            ("wiped", Some(7), 1, Some((Some(8), true)), no),
            ("restored", Some(7), 2, Some((Some(7), true)), no),
            ("restored at version 1", None, 2, Some((None, false)), no),
            ("a lagging node", Some(7), 1, Some((None, false)), None),
            ("still at version 1", None, 1, Some((None, false)), yes),
            ("upgraded meanwhile", None, 1, Some((Some(7), true)), yes),
            ("wiped at version 1", None, 1, Some((Some(7), false)), no),
            ("an old node", None, 1, None, yes),
            ("wiped for an old release", Some(7), 1, None, no),
        ] {
            assert_eq!(includes(own, incarnation, theirs), expected, "{case}");
        }
    }
}
