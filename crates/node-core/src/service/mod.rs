//! [`Service`]: the node's side of the edge protocol, which `docs/internals/protocol.md` specifies.
//!
//! Inputs come through `handle_*`, and after them [`Service::poll_output`] is called until it returns
//! `None`. This file only passes the inputs on. `connection.rs` decides when a message is handled, and
//! `control.rs`, `lease.rs` and `report.rs` handle those of one stream each. Requests for units go to
//! [`crate::issuing`], and usage goes to the ledger.

mod api_routes;
mod callers;
mod connection;
mod control;
mod lease;
mod news;
mod report;
#[cfg(test)]
mod tests;

use crate::issuing::Issuing;
use crate::issuing::handover::Handover;
use crate::output::{
    Awaiting, ConnectionId, Counts, Outbox, Output, ProposalId, Stream, Violation,
};
use crate::raft::ProposeError;
use crate::view::{Secrets, View};
use connection::Connection;
use news::News;
use std::collections::{BTreeMap, BTreeSet};
use tollgate_core::base::ids::{Boot, NodeId, Slot};
use tollgate_core::base::tagged::Tagged;
use tollgate_core::base::time::Mono;
use tollgate_core::ledger::Ledger;
use tollgate_core::model::account::{AccountId, Name};
use tollgate_core::model::subject_memory::SubjectBudgets;
use tollgate_core::protocol::cluster_info::{ClusterId, MemberList};
use tollgate_core::protocol::command::{Command, Reply, SetClusterId};
use tollgate_core::protocol::message::EdgeMessage;
use tollgate_core::quota::issuer::Issuer;
use tollgate_core::shares::divider::Divider;

/// The pause before the cluster's id is proposed again.
const ID_PAUSE_MS: u64 = 100;

/// What stays the same during one boot of a node.
pub struct Settings {
    /// The cluster's name.
    pub cluster: Name,
    /// This node.
    pub node: NodeId,
    /// The number that the ledger has given to this start.
    pub boot: Boot,
    /// A random number. Every node proposes its own while the cluster has no id, and the ledger keeps
    /// the first.
    pub proposed_id: ClusterId,
    /// Checks the secrets of callers.
    pub secrets: Box<dyn Secrets>,
}

/// The state machine that serves edges during one boot of a node.
pub struct Service {
    settings: Settings,
    connections: BTreeMap<ConnectionId, Connection>,
    /// The connections that wait for a `Hello` or for the replica.
    waiting: BTreeSet<ConnectionId>,
    news: News,
    issuing: Issuing,
    outbox: Outbox,
    /// When the cluster's id may be proposed, or `None` while that proposal is in flight.
    proposes_id_at: Option<Mono>,
    /// True if an input has come since the outputs were last collected.
    has_input: bool,
}

/// What the handler of a message can use.
struct Context<'a> {
    now: Mono,
    view: &'a View<'a>,
    settings: &'a Settings,
    news: &'a News,
    issuing: &'a mut Issuing,
    outbox: &'a mut Outbox,
}

impl Service {
    /// Creates the service. No check is refused until all edges have had time to connect from `now`.
    #[must_use]
    pub fn new(now: Mono, settings: Settings) -> Self {
        Self {
            issuing: Issuing::new(now, settings.node, settings.boot),
            settings,
            connections: BTreeMap::new(),
            waiting: BTreeSet::new(),
            news: News::default(),
            outbox: Outbox::default(),
            proposes_id_at: Some(now),
            has_input: true,
        }
    }

    /// Sets the memory that subjects may take.
    pub fn set_budgets(&mut self, budgets: SubjectBudgets) {
        self.issuing.divider.set_subject_budget(budgets.rates);
        self.issuing.issuer.set_subject_budget(budgets.quotas);
    }

    /// Sets the members that edges are told of. Call [`Self::handle_applied`] afterwards.
    pub fn set_members(&mut self, members: MemberList) {
        self.news.set_members(members);
    }

    /// Sets the round trip of a connection, so that recalls wait long enough for its edge.
    pub fn set_round_trip(&mut self, id: ConnectionId, ms: u64) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.round_trip_ms = ms;
        }
    }

    /// Handles a new connection. `identity` is the edge's name in its certificate.
    pub fn handle_connected(
        &mut self,
        now: Mono,
        view: &View<'_>,
        id: ConnectionId,
        identity: Name,
    ) {
        self.connections.insert(id, Connection::new(id, identity));
        self.with_connection(now, view, id, |_, _| Ok(()));
    }

    /// Handles the end of a connection. Nothing is freed, because its edge may still hold units.
    pub fn handle_disconnected(&mut self, id: ConnectionId) {
        self.has_input = true;
        self.waiting.remove(&id);
        if let Some(mut connection) = self.connections.remove(&id) {
            connection.unbind(&mut self.issuing, &mut self.outbox);
        }
    }

    /// Handles a message. `now` must have been read after it was received.
    pub fn handle_message(
        &mut self,
        now: Mono,
        view: &View<'_>,
        (id, stream): (ConnectionId, Stream),
        message: EdgeMessage,
    ) {
        self.with_connection(now, view, id, |connection, cx| {
            connection.receive(cx, stream, message)
        });
    }

    /// Handles the end of a proposal.
    pub fn handle_reply(
        &mut self,
        now: Mono,
        view: &View<'_>,
        id: ProposalId,
        reply: Result<Reply, ProposeError>,
    ) {
        self.has_input = true;
        match self.outbox.end_proposal(id) {
            Some(Awaiting::Issuer(position)) => {
                (self.issuing).handle_reply(
                    now,
                    view.ledger,
                    (position.as_ref(), reply),
                    &mut self.outbox,
                );
            }
            Some(Awaiting::Buckets(retry)) => {
                (self.issuing).handle_handed_over(retry, reply.is_ok(), &mut self.outbox);
            }
            Some(Awaiting::ClusterId) => self.proposes_id_at = Some(now.plus_ms(ID_PAUSE_MS)),
            Some(Awaiting::Edge(id, request)) => {
                self.with_connection(now, view, id, |connection, cx| {
                    connection.handle_reply(cx, request, reply)
                });
            }
            None => {}
        }
    }

    /// Call this after the replica has applied entries, and once at the start.
    pub fn handle_applied(&mut self, now: Mono, view: &View<'_>) {
        self.tell_news(now, view);
        self.issuing.handle_applied(now, view);
        for id in self.waiting.clone() {
            self.with_connection(now, view, id, |_, _| Ok(()));
        }
    }

    /// When [`Self::handle_timeout`] is due. Call this after [`Self::poll_output`] has returned `None`.
    #[must_use]
    pub fn poll_timeout(&self, ledger: &Ledger) -> Mono {
        let deadlines = (self.waiting.iter()).filter_map(|id| self.connections.get(id)?.deadline());
        let id_due = self.proposes_id_at.filter(|_| ledger.needs_cluster_id());
        (deadlines.chain(id_due)).fold(self.issuing.poll_timeout(ledger), Mono::min)
    }

    /// Does the work that is due.
    pub fn handle_timeout(&mut self, now: Mono, view: &View<'_>) {
        self.has_input = true;
        self.issuing.handle_timeout(now, view);
        let is_late = |id: &&ConnectionId| {
            (self.connections.get(id).and_then(Connection::deadline)).is_some_and(|at| at <= now)
        };
        for id in Vec::from_iter(self.waiting.iter().filter(is_late).copied()) {
            self.with_connection(now, view, id, |_, _| Ok(()));
        }
        if view.ledger.needs_cluster_id() && self.proposes_id_at.take_if(|at| *at <= now).is_some()
        {
            let id = self.settings.proposed_id;
            let command = Command::SetClusterId(Tagged(SetClusterId { id }));
            self.outbox.propose(command, Awaiting::ClusterId);
        }
    }

    /// Returns the next thing to do. `now` should be read after the inputs were handled, because the
    /// service measures with it how long they took.
    pub fn poll_output(&mut self, now: Mono, view: &View<'_>) -> Option<Output> {
        if std::mem::take(&mut self.has_input) {
            self.issuing.pump(now, view, &mut self.outbox);
        }
        self.outbox.pop()
    }

    /// Releases slots, because other nodes are to take them.
    pub fn release(&mut self, now: Mono, ledger: &Ledger, slots: impl IntoIterator<Item = Slot>) {
        self.has_input = true;
        self.issuing.issuer.release(now, ledger, slots);
    }

    /// Begins a graceful shutdown by releasing all slots. [`Self::handover`] shows the progress.
    pub fn leave(&mut self) {
        (self.has_input, self.issuing.is_leaving) = (true, true);
    }

    /// Returns the remaining pools to the ledger. Pass in only replies from now on, until
    /// [`Self::has_stopped`] or for as many ms as this returns.
    pub fn stop(&mut self, now: Mono, ledger: &Ledger) -> u64 {
        self.has_input = true;
        self.issuing.stop(now, ledger)
    }

    /// After [`Self::stop`], true once the issuer's last proposals have ended.
    #[must_use]
    pub fn has_stopped(&self) -> bool {
        !self.has_input && self.issuing.is_idle()
    }

    /// Returns the commands that hand over the rate buckets of the slots that no other node has taken.
    /// The node saves them for [`Self::hand_over`] after its next start.
    #[must_use]
    pub fn into_saved_buckets(self, now: Mono, ledger: &Ledger) -> Vec<Command> {
        self.issuing.divider.into_hand_over(now, ledger)
    }

    /// Proposes the buckets that the previous boot has saved.
    pub fn hand_over(&mut self, saved: Vec<Command>) {
        for buckets in saved {
            self.issuing.hand_over(buckets, &mut self.outbox);
        }
    }

    /// Asks every connected edge how many units of an account it holds. Returns the number that
    /// [`Output::Counted`] will have, or `None` if too many censuses are running.
    pub fn begin_census(&mut self, ledger: &Ledger, account: AccountId) -> Option<u64> {
        self.has_input = true;
        self.issuing.begin_census(ledger, account, &mut self.outbox)
    }

    /// Forgets a census that nobody waits for any more.
    pub fn cancel_census(&mut self, number: u64) {
        self.issuing.cancel_census(number);
    }

    /// How far the node is with giving up slots.
    #[must_use]
    pub fn handover(&self) -> &Handover {
        &self.issuing.handover
    }

    /// The issuer of quotas.
    #[must_use]
    pub fn issuer(&self) -> &Issuer {
        &self.issuing.issuer
    }

    /// The divider of rates and permits.
    #[must_use]
    pub fn divider(&self) -> &Divider {
        &self.issuing.divider
    }

    /// The counts since the start.
    #[must_use]
    pub fn counts(&self) -> Counts {
        self.outbox.counts
    }

    /// The number of edges that are connected and have named their boot.
    #[must_use]
    pub fn edges(&self) -> usize {
        self.outbox.boots().len()
    }

    /// Tells every edge what has changed in the replica. This comes before any answer, so that an edge
    /// never considers a revision applied while it accepts the credentials of an older one.
    fn tell_news(&mut self, now: Mono, view: &View<'_>) {
        self.has_input = true;
        let Some(changes) = self.news.follow(view.ledger, &self.settings) else {
            return;
        };
        let mut by_protocol = BTreeMap::new();
        for connection in self.connections.values().filter(|it| it.is_greeted) {
            let protocol = connection.protocol();
            let messages = (by_protocol.entry(protocol))
                .or_insert_with(|| self.news.messages(now, view, &changes, protocol));
            for message in messages {
                self.outbox
                    .push(Output::Announce(connection.id, message.clone()));
            }
        }
    }

    /// Gives a connection an input, and then lets it handle the messages that no longer have to wait.
    fn with_connection(
        &mut self,
        now: Mono,
        view: &View<'_>,
        id: ConnectionId,
        input: impl FnOnce(&mut Connection, &mut Context<'_>) -> Result<(), Violation>,
    ) {
        self.tell_news(now, view);
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        let mut cx = Context {
            now,
            view,
            settings: &self.settings,
            news: &self.news,
            issuing: &mut self.issuing,
            outbox: &mut self.outbox,
        };
        if let Err(violation) =
            input(connection, &mut cx).and_then(|()| connection.advance(&mut cx))
        {
            self.handle_disconnected(id);
            self.outbox.push(Output::Close(id, violation));
        } else if connection.deadline().is_some() {
            self.waiting.insert(id);
        } else {
            self.waiting.remove(&id);
        }
    }
}
