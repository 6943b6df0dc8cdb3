//! Handles the messages from nodes, and updates the cache, the lessee and the waiting checks.

use super::nodes::{Stranger, Stream};
use super::registry::Origin;
use super::resolve::Pending;
use super::wait::reply;
use super::{Driver, DriverReply, Mono};
use crate::api::Reason;
use crate::cache::{Denial, PRINCIPALS_MAX};
use crate::driver::link::Event;
use crate::principal::credential::Hash;
use crate::principal::{Caller, Parts};
use std::sync::Arc;

use tollgate_core::base::ids::{Boot, NodeId, Revision, Slot};
use tollgate_core::base::time::Received;
use tollgate_core::model::account::Name;
use tollgate_core::protocol::message::{
    EdgeMessage, LeaseAnswer, LeaseState, NodeMessage, ResolveAnswer, ResolveOutcome, SlotAnswer,
    SlotOutcome,
};
use tollgate_core::shares::drift::Marks;

impl Driver {
    pub(super) fn handle_event(&mut self, now: Mono, event: Event) {
        match event {
            Event::Up(arrival) => self.handle_arrival(now, arrival),
            Event::Down { node, reason } => {
                tracing::warn!(%node, %reason, "not connected to a node");
                self.nodes.handle_down(node, reason);
                self.retry_elsewhere(now, node);
            }
            Event::Message { node, message } => {
                // Ignore late messages from a node that is already down.
                if let Some(boot) = self.nodes.boot(node) {
                    self.handle_message(now, (node, boot), message);
                }
            }
        }
    }

    /// Sends the requests that a node has not answered to other nodes, because it is gone.
    pub(super) fn retry_elsewhere(&mut self, now: Mono, node: NodeId) {
        self.resolves.handle_down(now, node);
        self.reports.handle_down(now, node);
        self.session.handle_unable(now, node);
        self.freshness.handle_unable(now, node);
    }

    fn handle_message(&mut self, now: Mono, from: (NodeId, Boot), message: NodeMessage) {
        let is_routine = matches!(
            message,
            NodeMessage::Keepalive { .. } | NodeMessage::Standing(_) | NodeMessage::Estimates(_)
        );
        if !is_routine {
            self.passes.note_change(now);
        }
        match message {
            // The link has handled the first `Hello`.
            NodeMessage::Hello(_) => {}
            NodeMessage::Cluster(info) => self.handle_cluster_info(now, info.0),
            NodeMessage::Session(reply) => self.handle_session(now, &reply),
            NodeMessage::Keepalive {
                sent_mark,
                received_mark,
                confirmed_age_ms,
                revision,
                time,
                ..
            } => {
                self.ledger_clock.hear(Received(now), time);
                self.tell_ledger_time(now);
                self.hear(from.0, revision);
                self.note_answer(from.0, confirmed_age_ms);
                if sent_mark <= now.0 {
                    let marks = Marks {
                        sent: Mono(sent_mark),
                        received: Mono(received_mark),
                        answered: now,
                    };
                    let freshness = &mut self.freshness;
                    if freshness.handle_keepalive(from, marks, confirmed_age_ms, revision) {
                        self.cache.doubt();
                    }
                    self.update_cache();
                }
            }
            NodeMessage::Push { revision } => self.hear(from.0, revision),
            NodeMessage::Routes { index, routes } => {
                self.lessee.handle_routes(now, &routes);
                self.rates.sharer.handle_routes(now, index, &routes);
                self.look_for_strangers();
                self.tell_silence();
            }
            NodeMessage::Standing(standing) => {
                let sharer = &mut self.rates.sharer;
                let before = sharer.counts().clocks_differed;
                sharer.handle_standing(now, from, &standing);
                if sharer.counts().clocks_differed > before {
                    tracing::warn!(node = %from.0, "this node's clock drifted from the edge's, so all its shares of rates were \
                     ended");
                }
            }
            NodeMessage::Shares(shares) => self.rates.sharer.handle_shares(now, from, &shares),
            NodeMessage::Changes {
                revision,
                customers,
            } => {
                self.handle_changes(revision, customers.as_deref());
            }
            NodeMessage::ApiRoutes(part) => self.handle_api_routes(from.0, part.0),
            NodeMessage::Credentials(accepted) => self.cache.set_accepted(accepted.0),
            NodeMessage::Seats(answers) => self.handle_seat_answers(now, from.0, &answers),
            NodeMessage::Estimates(answer) => self.handle_estimates(now, from.0, &answer),
            NodeMessage::Resolve(answer) => self.handle_resolved(now, from, answer),
            NodeMessage::Lease(answer) => self.handle_lease_answer(now, from, &answer),
            NodeMessage::Recall(recall) => {
                let unsettled = |cell: Option<&_>| self.reports.unsettled(&recall.account, cell);
                self.lessee
                    .handle_recall_with(now, from, &recall, unsettled);
            }
            NodeMessage::Report(answer) => self.handle_report_answer(&answer),
            NodeMessage::Closed(answer) => self.handle_closed(&answer),
            NodeMessage::Unavailable(reason) => {
                tracing::debug!(node = %from.0, %reason, "a node cannot serve a request; trying another one");
                self.reports.handle_unable(now, from.0);
                self.session.handle_unable(now, from.0);
                self.freshness.handle_unable(now, from.0);
            }
        }
    }

    /// Logs the issuers whose address neither the cluster nor the configuration has given.
    pub(super) fn look_for_strangers(&mut self) {
        let owner = |slot| Some(self.lessee.route(slot)?.owner?.0);
        for stranger in self.nodes.handle_owners(Slot::all().filter_map(owner)) {
            match stranger {
                Stranger::Issues(node, slots) => tracing::error!(
                    %node, slots,
                    "the address of this issuer is unknown, so accounts in its slots get no units \
                     here. Upgrade the nodes, or add it to `edge.nodes` and restart this edge"
                ),
                Stranger::Ended(node) => {
                    tracing::info!(%node, "this issuer now has an address, or no slots any more");
                }
            }
        }
    }

    pub(super) fn hear(&mut self, node: NodeId, revision: Revision) {
        if self.freshness.hear(node, revision) {
            self.lessee.handle_revision(revision);
            self.update_cache();
        }
    }

    fn handle_changes(&mut self, revision: Revision, customers: Option<&[Name]>) {
        if self.freshness.begin(revision) {
            self.lessee.handle_revision(self.freshness.known());
            self.resolves.refresh(self.registry.of_customers(customers));
            self.idle.note_changes(customers);
            self.seats.refresh(&self.cache.seats, customers);
            self.update_cache();
        }
    }

    fn handle_lease_answer(&mut self, now: Mono, from: (NodeId, Boot), answer: &LeaseAnswer) {
        self.traffic.lease_answers += 1;
        self.lessee.handle_answer(now, from, answer);
        for part in &answer.slots {
            self.after_slot_answer(now, answer.revision, part);
        }
    }

    /// Updates the estimates and wakes checks after the lessee has processed a slot's answer.
    fn after_slot_answer(&mut self, now: Mono, revision: Revision, part: &SlotAnswer) {
        let SlotOutcome::Lines { lines, .. } = &part.outcome else {
            return;
        };
        for line in lines {
            // An issuer leaves the figure at 0 for an opening that has ended or a window that has
            // not begun.
            let has_figure = line.remaining > 0
                || !matches!(
                    line.state,
                    LeaseState::Closed | LeaseState::Stale | LeaseState::Pending
                );
            if has_figure {
                self.tell_remaining(&line.account, line.remaining, revision, None);
            }
            let under_way = matches!(line.state, LeaseState::Pending | LeaseState::Recalling);
            self.look_after(now, &line.account, !under_way);
        }
    }

    fn handle_resolved(&mut self, now: Mono, from: (NodeId, Boot), answer: ResolveAnswer) {
        let ResolveAnswer {
            nonce,
            revision,
            outcome,
            lease,
        } = answer;
        self.hear(from.0, revision);
        if outcome == ResolveOutcome::Invalid
            && let Some(source) = self.resolves.take_abandoned(nonce)
        {
            self.cache.sources.charge(now, source);
        }
        let usable = outcome != ResolveOutcome::Unconfirmed && revision >= self.freshness.known();
        if !usable {
            self.resolves.elsewhere(now, nonce);
        }
        let caller = match &outcome {
            ResolveOutcome::Principal(info) => Some(self.plans.caller(info)),
            ResolveOutcome::Licensed(info, terms) => {
                Some(self.plans.caller_with(info, &Arc::new(terms.0.clone())))
            }
            _ => None,
        };
        let Some(pending) = usable.then(|| self.resolves.close(nonce)).flatten() else {
            // The answer is outdated or a duplicate. Its units are still accepted, because they
            // would otherwise stay outstanding with no edge to return them.
            if let (Some(part), Some(caller)) = (&lease, &caller) {
                self.take_units(now, from, revision, caller, part);
            }
            return;
        };
        if let Some(caller) = caller {
            let claimed = pending.presented.environment;
            if claimed.is_none_or(|claimed| claimed == caller.environment) {
                return self.admit(now, from, revision, pending, caller, lease.as_ref());
            }
            // A test key was presented with the live prefix, or the reverse.
            if let Some(part) = &lease {
                self.take_units(now, from, revision, &caller, part);
            }
        }
        let reason = match outcome {
            ResolveOutcome::Revoked => Reason::CredentialRevoked,
            ResolveOutcome::KeyExpired => Reason::CredentialExpired,
            ResolveOutcome::LicenseSuspended => Reason::LicenseSuspended,
            ResolveOutcome::LicenseExpired => Reason::LicenseExpired,
            ResolveOutcome::Principal(_)
            | ResolveOutcome::Licensed(..)
            | ResolveOutcome::Invalid
            | ResolveOutcome::Unconfirmed => Reason::CredentialInvalid,
        };
        if let (Some(guess), Reason::CredentialInvalid) = (pending.guess, reason) {
            guess.wrong(now);
        }
        self.remember_denied(pending.hash);
        self.cache.deny(
            pending.hash,
            Denial {
                reason,
                index: revision.index,
            },
        );
        self.registry.remove(pending.hash);
        for (wake, _) in pending.waiting {
            reply(wake, DriverReply::LookAgain);
        }
    }

    /// Accepts the units of a `Resolve` whose answer is otherwise ignored.
    fn take_units(
        &mut self,
        now: Mono,
        from: (NodeId, Boot),
        revision: Revision,
        caller: &Caller,
        part: &SlotAnswer,
    ) {
        let SlotOutcome::Lines { lines, .. } = &part.outcome else {
            return;
        };
        let parts = Parts::gather(caller, &self.rates.open_cells(&self.lessee, caller), &[]);
        for (account, cell) in parts.accounts {
            let line = lines.iter().find(|line| line.account == account);
            if let Some(line) = line {
                self.lessee.open(now, &account, cell, Some(line.lease_no));
            }
        }
        self.lessee.handle_slot_answer(now, from, revision, part);
        self.after_slot_answer(now, revision, part);
    }

    /// Adds a resolved caller to the cache, with the units that came with the answer.
    fn admit(
        &mut self,
        now: Mono,
        from: (NodeId, Boot),
        revision: Revision,
        pending: Pending,
        caller: Arc<Caller>,
        lease: Option<&SlotAnswer>,
    ) {
        let hash = pending.hash;
        self.make_room(now, hash);
        let time = self.ledger_clock.read(now);
        let caller = if time >= caller.ends_at() {
            // A new window has begun since the node answered.
            caller.at(time)
        } else {
            caller
        };
        let former = self.registry.meters(hash);
        let open = self.rates.open_cells(&self.lessee, &caller);
        let parts = Parts::gather(&caller, &open, &former);
        for (account, cell) in &parts.accounts {
            self.lessee
                .open(now, account, cell.clone(), Some(pending.lease_no));
        }
        if let Some(part) = lease {
            self.lessee.handle_slot_answer(now, from, revision, part);
        }
        if self
            .registry
            .caller(hash)
            .is_some_and(|(before, _)| **before != *caller)
        {
            self.registry.follow(hash);
        }
        let has_subjects = !caller.plan.subject_keys.is_none();
        self.install(
            now,
            hash,
            caller.clone(),
            Origin::Presented(pending.presented),
            parts,
        );
        if let Some(part) = lease {
            self.after_slot_answer(now, revision, part);
        }
        if has_subjects {
            // What a check needs depends on its user or address, so it must try again first.
            for (wake, _) in pending.waiting {
                reply(wake, DriverReply::LookAgain);
            }
            return;
        }
        let answered = match lease.map(|part| &part.outcome) {
            Some(SlotOutcome::Lines { lines, .. }) => &lines[..],
            _ => &[],
        };
        for (wake, cost) in pending.waiting {
            let mut short = caller.prefetched(cost);
            self.keep_short(&mut short);
            for (account, _) in &short {
                if answered.iter().all(|line| line.account != *account) {
                    self.lessee.handle_want(now, account, cost);
                }
            }
            self.wait_or_wake(now, wake, short);
        }
    }

    /// Evicts callers until the cache has room for `hash`.
    pub(super) fn make_room(&mut self, now: Mono, hash: Hash) {
        if self.registry.presented(hash).is_some() {
            return;
        }
        while self.registry.len() >= PRINCIPALS_MAX {
            let Some(hash) = self.registry.give_way(now) else {
                return;
            };
            self.deactivate(now, hash);
        }
    }

    /// Asks a node to close the session.
    pub(super) fn send_close(
        &mut self,
        to: NodeId,
        last_seq: tollgate_core::base::ids::Seq,
    ) -> bool {
        self.nodes
            .send(to, Stream::Report, EdgeMessage::CloseSession { last_seq })
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::driver;
    use super::*;

    use crate::principal::testing::info;
    use tollgate_core::base::ids::Incarnation;
    use tollgate_core::base::time::LedgerTime;

    #[test]
    fn a_guess_counts_once_even_if_its_answer_comes_after_it_was_abandoned() {
        use crate::cache::source_limiter::Source;
        use crate::driver::Asker;
        use crate::principal::credential::Presented;

        let (asked_at, late) = (Mono(1000), Mono(60_000));
        let mut driver = driver(asked_at, 600_000);
        let asker = Asker {
            hash: driver.cache.hash("wrong"),
            presented: Presented {
                key: Name::new("wrong").unwrap(),
                environment: None,
                secret_sha256: [1; 32],
                slot: None,
            },
            cost: 1,
            wake: None,
            source: Source::of(None),
        };
        driver.resolve(asked_at, asker);
        driver.pump_resolves(late, Boot(4));
        assert!(driver.resolves.is_empty());
        assert_eq!(driver.cache.sources.counts().wrong, 0);
        for _ in 0..2 {
            let answer = ResolveAnswer {
                nonce: 1,
                revision: driver.freshness.known(),
                outcome: ResolveOutcome::Invalid,
                lease: None,
            };
            driver.handle_resolved(late, (NodeId(1), Boot(7)), answer);
            assert_eq!(driver.cache.sources.counts().wrong, 1);
        }
    }

    #[test]
    fn a_change_that_was_only_heard_of_leaves_the_view_as_old_as_it_was() {
        let revision = |index| Revision {
            incarnation: Incarnation(1),
            index,
        };
        let (proved, now) = (Mono(1000), Mono(5000));
        let mut driver = driver(proved, 600_000);
        driver.freshness.reach(revision(5));
        driver.add(proved, driver.cache.hash("k1"), &info("k1", &[]));
        let mut after = |message| {
            driver.handle_message(now, (NodeId(1), Boot(7)), message);
            driver.pump_changes(now);
            driver.pump_resolves(now, Boot(4));
            (driver.freshness.acted().index, driver.cache.stale_ms(now))
        };
        let revision = revision(7);
        assert_eq!(after(NodeMessage::Push { revision }), (5, Some(4000)));
        let keepalive = NodeMessage::Keepalive {
            sent_mark: now.0,
            contact: 1,
            received_mark: now.0,
            confirmed_age_ms: Some(300),
            time: LedgerTime(0),
            revision,
            routes_index: 0,
        };
        assert_eq!(after(keepalive), (5, Some(4000)));
        // None of its callers has changed, so the confirmation now applies.
        let changes = NodeMessage::Changes {
            revision,
            customers: Some(Vec::new()),
        };
        assert_eq!(after(changes), (7, Some(300)));
    }
}
