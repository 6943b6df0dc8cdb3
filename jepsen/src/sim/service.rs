//! A model of how a node serves the connections of edges. The issuer, the divider and the ledger
//! that answer them are the real ones.

use super::network::Actor;
use super::wire::{Asker, Wire};
use super::world::{Event, World};
use std::sync::Arc;
use tollgate_core::base::ids::{Boot, Incarnation, Revision, SessionId};
use tollgate_core::base::tagged::{Advisory, Tagged};
use tollgate_core::base::time::{Mono, Received};
use tollgate_core::catalog::{CallerRefusal, ProvenKey};
use tollgate_core::ledger::EdgeBoot;
use tollgate_core::ledger::billing::direct::DirectStep;
use tollgate_core::model::terms::REQUESTS;
use tollgate_core::protocol::cluster_info::{ClusterInfo, MemberList};
use tollgate_core::protocol::command::{
    CloseSession, Command, OpenSession, OpenSessionReply, Reply, Report, ReportReply,
};
use tollgate_core::protocol::direct_report::DirectReport;
use tollgate_core::protocol::message::{
    ApiRoutes, EdgeMessage, NodeMessage, Resolve, ResolveAnswer, ResolveOutcome, Sender,
    SessionAnswer,
};
use tollgate_core::protocol::report_date::ReportDate;
use tollgate_core::protocol::seats::SeatAsks;
use tollgate_core::protocol::version::{CLUSTER_VERSION_3, EDGE_PROTOCOLS};
use tollgate_core::quota::issuer::ResolveLease;
use tollgate_core::shares::divider::{Divider, View};
use tollgate_edge::simulation::Arrival;

/// An edge is told to ask another node if its proposal has no reply after this time.
const PROPOSAL_MS: u64 = 1500;

/// What a node has last told its edges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Told {
    slots: u64,
    revision: Revision,
    routes: Revision,
    version: u32,
}

impl World {
    /// Sends what a node says first on a new connection.
    pub(super) fn welcome(&mut self, id: u64, number: usize) {
        let node = &self.nodes[number];
        let arrival = Arrival {
            node: node.id(),
            boot: node.boot.unwrap_or_default(),
            incarnation: Incarnation(1),
            info: Some(self.cluster_info(number)),
            protocol: EDGE_PROTOCOLS.1,
        };
        let edge = Actor::Edge(self.connections[&id].edge);
        self.send(Actor::Node(number), edge, Wire::Welcome(id, arrival));
        self.send_to_edge(id, self.slot_table(number));
        self.send_to_edge(id, self.api_routes(number));
    }

    fn cluster_info(&self, number: usize) -> ClusterInfo {
        ClusterInfo {
            id: None,
            older_than_id: false,
            confirmed: true,
            members: MemberList::default(),
            version: self.nodes[number].ledger.cluster_version(),
            ..ClusterInfo::default()
        }
    }

    fn slot_table(&self, number: usize) -> NodeMessage {
        let ledger = &self.nodes[number].ledger;
        NodeMessage::Routes {
            index: ledger.routes_index(),
            routes: self.slots.iter().map(|slot| ledger.route(*slot)).collect(),
        }
    }

    fn api_routes(&self, number: usize) -> NodeMessage {
        let catalog = self.nodes[number].ledger.catalog();
        NodeMessage::ApiRoutes(Tagged(ApiRoutes {
            llm: [].into(),
            models: Vec::new(),
            revision: catalog.routes_revision(),
            is_first: true,
            is_last: true,
            paths: catalog.path_rules(),
            routes: catalog.routes().map(|route| (**route).clone()).collect(),
        }))
    }

    /// Tells every connected edge what has changed in a node's replica.
    pub(super) fn tell_edges(&mut self, number: usize) {
        let ledger = &self.nodes[number].ledger;
        let now = Told {
            slots: ledger.routes_index(),
            revision: ledger.catalog().revision(),
            routes: ledger.catalog().routes_revision(),
            version: ledger.cluster_version(),
        };
        let (before, revision) = (
            std::mem::replace(&mut self.nodes[number].told, now),
            now.revision,
        );
        let info = || NodeMessage::Cluster(Advisory(self.cluster_info(number)));
        let news = [
            (before.version != now.version).then(info),
            (before.slots != now.slots && !self.nodes[number].handicaps.hides_slots)
                .then(|| self.slot_table(number)),
            (before.routes != now.routes).then(|| self.api_routes(number)),
            (before.revision != revision).then_some(NodeMessage::Push { revision }),
        ];
        for message in news.into_iter().flatten() {
            let own = self.connections.iter().filter(|(_, it)| it.node == number);
            for id in own.map(|(id, _)| *id).collect::<Vec<_>>() {
                self.send_to_edge(id, message.clone());
            }
        }
    }

    fn send_to_edge(&mut self, id: u64, message: NodeMessage) {
        if let Some(connection) = self.connections.get(&id).filter(|it| it.is_open_at_node()) {
            let (from, to) = (Actor::Node(connection.node), Actor::Edge(connection.edge));
            self.send(from, to, Wire::ToEdge(id, message));
        }
    }

    /// Sends a message of the issuer or the divider to the connection of a boot.
    pub(super) fn send_to_boot(&mut self, number: usize, boot: Boot, message: NodeMessage) {
        if let Some(id) = self.nodes[number].contacts.get(&boot) {
            self.send_to_edge(*id, message);
        }
    }

    /// Ties a connection to a boot that its edge has named, unless it has named a later one. Returns
    /// `false` in that case.
    fn bind(&mut self, id: u64, boot: Boot) -> bool {
        let Some(connection) = self.connections.get_mut(&id) else {
            return false;
        };
        let (number, before) = (connection.node, connection.bound.map(|(boot, _)| boot));
        if before < Some(boot) {
            connection.bound = Some((boot, None));
            if let Some(before) = before {
                self.unbind(number, before, id);
            }
            let node = &mut self.nodes[number];
            let contact = node.contacts.entry(boot).or_default();
            *contact = id.max(*contact);
            if let Some(issuer) = &mut node.issuer {
                issuer.handle_connected(boot);
            }
        }
        before <= Some(boot)
    }

    /// Tells the issuer that a boot is gone, unless it has a newer connection.
    pub(super) fn unbind(&mut self, number: usize, boot: Boot, id: u64) {
        let node = &mut self.nodes[number];
        if node.contacts.get(&boot) == Some(&id) {
            node.contacts.remove(&boot);
            if let Some(issuer) = &mut node.issuer {
                issuer.handle_disconnected(boot);
            }
        }
    }

    /// The session and the boot of a connection, once the replica knows them.
    fn session_of(&mut self, id: u64) -> Option<(SessionId, Boot)> {
        let connection = self.connections.get_mut(&id)?;
        let (boot, session) = connection.bound.as_mut()?;
        *session = session.or(match self.nodes[connection.node].ledger.edge_boot(*boot) {
            EdgeBoot::Live(session) => Some(session),
            EdgeBoot::Fenced => Some(SessionId(0)),
            EdgeBoot::NotYet => None,
        });
        session.zip(Some(*boot))
    }

    /// Handles a message from an edge.
    pub(super) fn serve(&mut self, number: usize, id: u64, message: EdgeMessage) {
        let Some(connection) = self.connections.get(&id).filter(|it| it.is_open_at_node()) else {
            return;
        };
        let edge = connection.edge;
        let boot = match &message {
            EdgeMessage::Hello(hello) => match hello.sender {
                Sender::Edge { boot } => boot,
                Sender::Node { .. } => None,
            },
            EdgeMessage::Keepalive { boot, .. } => Some(*boot),
            EdgeMessage::Resolve(resolve) => Some(resolve.boot),
            EdgeMessage::Lease(lease) => Some(lease.boot),
            EdgeMessage::Held(held) => Some(held.boot),
            EdgeMessage::Demand(demand) => Some(demand.boot),
            EdgeMessage::Estimates(asks) => Some(asks.boot),
            EdgeMessage::Report(report) | EdgeMessage::DatedReport(report, _) => Some(report.boot),
            _ => None,
        };
        let is_current = boot.is_none_or(|boot| self.bind(id, boot));
        self.session_of(id);
        let node = &mut self.nodes[number];
        let mono = node.mono(self.now);
        match message {
            EdgeMessage::OpenSession { session, nonce } => {
                let open = OpenSession {
                    session,
                    nonce,
                    identity: super::catalog::name(&super::edge::Edge::identity(edge)),
                    incarnation: Incarnation(1),
                };
                self.propose_for(id, None, Command::OpenSession(open));
            }
            EdgeMessage::Keepalive {
                boot, sent_mark, ..
            } => {
                self.answer_keepalive(number, id, sent_mark);
                self.answer_with_divider(number, id, |divider, now, view| {
                    let standing = divider.handle_keepalive(Received(now), view, boot, sent_mark);
                    standing.map(NodeMessage::Standing)
                });
            }
            EdgeMessage::Changes { since } => {
                let catalog = node.ledger.catalog();
                let (revision, customers) =
                    (catalog.revision(), catalog.customers_changed_since(since));
                self.send_to_edge(
                    id,
                    NodeMessage::Changes {
                        revision,
                        customers,
                    },
                );
            }
            EdgeMessage::Report(report) => self.settle_report(id, report, None, is_current),
            EdgeMessage::DatedReport(report, date) => {
                let takes_dates = node.ledger.cluster_version() >= CLUSTER_VERSION_3;
                self.settle_report(id, report, takes_dates.then_some(date), is_current);
            }
            EdgeMessage::CloseSession { last_seq } => {
                if let Some((session, boot)) = self.session_of(id) {
                    let close = CloseSession {
                        session,
                        boot,
                        last_seq,
                    };
                    self.propose_for(id, Some((session, boot)), Command::CloseSession(close));
                }
            }
            EdgeMessage::Seats(asks) => self.answer_seats(number, id, asks.0),
            EdgeMessage::Relay(message) => {
                let from = self.session_of(id).map(|(session, _)| session);
                let ledger = &self.nodes[number].ledger;
                if let Some((_, to, message)) =
                    from.and_then(|it| ledger.route_relayed(it, message.0))
                {
                    self.send_to_boot(number, to, NodeMessage::Relay(Tagged(message)));
                }
            }
            EdgeMessage::DirectReport(report) => self.take_direct_report(number, id, &report),
            _ if !is_current => {}
            EdgeMessage::Resolve(resolve) => self.resolve(number, id, &resolve),
            EdgeMessage::Lease(lease) => {
                let issuer = node.issuer.as_mut();
                if let Some(answer) =
                    issuer.and_then(|it| it.handle_lease(mono, &node.ledger, &lease))
                {
                    self.send_to_edge(id, NodeMessage::Lease(answer));
                }
            }
            EdgeMessage::Held(held) => {
                if let Some(issuer) = &mut node.issuer {
                    issuer.handle_held(mono, &node.ledger, &held);
                }
            }
            EdgeMessage::Demand(demand) => self.divide(number, |divider, now, view| {
                divider.handle_demand(now, view, &demand);
            }),
            EdgeMessage::Estimates(asks) => {
                self.answer_with_divider(number, id, |divider, now, view| {
                    let answer = divider.handle_estimates(now, view, &asks);
                    answer.map(|answer| NodeMessage::Estimates(Tagged(answer)))
                });
            }
            EdgeMessage::Hello(_) | EdgeMessage::Traffic(_) | EdgeMessage::ManyNetworks(_) => {}
        }
        self.drain(number);
    }

    fn answer_with_divider(
        &mut self,
        number: usize,
        id: u64,
        ask: impl FnOnce(&mut Divider, Mono, &View<'_>) -> Option<NodeMessage>,
    ) {
        let mut answer = None;
        self.divide(number, |divider, now, view| {
            answer = ask(divider, now, view);
        });
        if let Some(answer) = answer {
            self.send_to_edge(id, answer);
        }
    }

    fn answer_keepalive(&mut self, number: usize, id: u64, sent_mark: u64) {
        let node = &self.nodes[number];
        let mono = node.mono(self.now);
        let answer = NodeMessage::Keepalive {
            sent_mark,
            contact: id,
            received_mark: mono.0,
            confirmed_age_ms: node.confirmation.age_ms(mono, node.ledger.index()),
            time: node.ledger_time(mono),
            revision: node.ledger.catalog().revision(),
            routes_index: node.ledger.routes_index(),
        };
        self.send_to_edge(id, answer);
    }

    /// Answers a lookup. Secrets are not checked.
    fn resolve(&mut self, number: usize, id: u64, resolve: &Resolve) {
        let node = &mut self.nodes[number];
        let (mono, catalog) = (node.mono(self.now), node.ledger.catalog());
        let caller = (node.confirmed_time(mono))
            .map(|time| catalog.caller_of_key(resolve.key.as_str(), time));
        let mut accounts = Vec::new();
        let outcome = match caller {
            None => ResolveOutcome::Unconfirmed,
            Some(Err(CallerRefusal::Revoked)) => ResolveOutcome::Revoked,
            Some(Err(_)) => ResolveOutcome::Invalid,
            Some(Ok((principal, terms))) => {
                let general = principal.limits.iter().filter(|limit| {
                    let terms = terms.plan.limits.get(&limit.name);
                    limit.meter.as_str() == REQUESTS && terms.is_none_or(|it| it.routes.is_empty())
                });
                accounts.extend(general.map(|limit| limit.account.clone()));
                ResolveOutcome::Licensed(Arc::new(principal), Box::new(Tagged(terms)))
            }
        };
        let first_units = ResolveLease {
            boot: resolve.boot,
            lease_no: resolve.lease_no,
            want: resolve.want,
            need: resolve.need,
            accounts: &accounts,
        };
        let issuer = node.issuer.as_mut();
        let answer = ResolveAnswer {
            nonce: resolve.nonce,
            revision: catalog.revision(),
            outcome,
            lease: issuer.and_then(|it| it.handle_resolve(mono, &node.ledger, &first_units)),
        };
        self.answer_with_divider(number, id, |divider, now, view| {
            Some(match divider.handle_resolve(now, view, &first_units) {
                Some(first) => NodeMessage::ResolveWithShares(answer, Box::new(first)),
                None => NodeMessage::Resolve(answer),
            })
        });
    }

    fn answer_seats(&mut self, number: usize, id: u64, SeatAsks { asks }: SeatAsks) {
        let node = &self.nodes[number];
        let Some(time) = node.confirmed_time(node.mono(self.now)) else {
            return;
        };
        let (answers, asks) = node.ledger.look_up_seats(asks, time);
        if !answers.answers.is_empty() {
            self.send_to_edge(id, NodeMessage::Seats(Tagged(answers)));
        }
        if !asks.is_empty() {
            let asker = Asker::Edge {
                connection: id,
                number: 0,
                about: None,
            };
            self.propose(number, asker, Command::Seats(Tagged(SeatAsks { asks })));
        }
    }

    /// Answers or proposes a direct report. Secrets are not checked.
    fn take_direct_report(&mut self, number: usize, id: u64, report: &DirectReport) {
        let (session, node) = (self.session_of(id), &self.nodes[number]);
        let step = || {
            let (ledger, now) = (&node.ledger, node.confirmed_time(node.mono(self.now))?);
            let key = ProvenKey {
                key: ledger.catalog().key(report.key.as_str())?.clone(),
                secret_ends: None,
            };
            ledger.prepare_direct(session?.0, report, &key, now.max(ledger.time()))
        };
        match step() {
            Some(DirectStep::Answer(answer)) => {
                self.send_to_edge(id, NodeMessage::DirectReport(Box::new(Tagged(answer))));
            }
            Some(DirectStep::Propose(posting)) => {
                let asker = Asker::Edge {
                    connection: id,
                    number: 0,
                    about: None,
                };
                self.propose(
                    number,
                    asker,
                    Command::DirectReport(Box::new(Tagged(posting))),
                );
            }
            None => {}
        }
    }

    fn settle_report(
        &mut self,
        id: u64,
        report: Report,
        date: Option<Tagged<ReportDate>>,
        is_current: bool,
    ) {
        let about = Some((report.session, report.boot));
        match date {
            _ if !is_current => {
                self.send_to_edge(id, NodeMessage::Report(answer(about, ReportReply::Fenced)));
            }
            Some(date) => self.propose_for(id, about, Command::DatedReport(report, date)),
            None => self.propose_for(id, about, Command::Report(report)),
        }
    }

    /// Proposes a command for the edge of a connection, which gets a reply or is told to go elsewhere.
    fn propose_for(&mut self, id: u64, about: Option<(SessionId, Boot)>, command: Command) {
        let number = self.next_number();
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.unanswered.insert(number);
            let node = connection.node;
            self.at(PROPOSAL_MS, Event::GiveUp { node, id, number });
            self.propose_patiently(
                node,
                Asker::Edge {
                    connection: id,
                    number,
                    about,
                },
                command,
            );
        }
    }

    /// Returns `true` if this is the first end of a proposal.
    fn end_proposal(&mut self, id: u64, number: u64) -> bool {
        (self.connections.get_mut(&id)).is_some_and(|it| it.unanswered.remove(&number))
    }

    pub(super) fn give_up_proposal(&mut self, id: u64, number: u64) {
        if self.end_proposal(id, number) {
            self.send_to_edge(id, NodeMessage::Unavailable("no reply".into()));
        }
    }

    /// Passes the ledger's reply on to the edge that has asked.
    pub(super) fn reply_to_edge(
        &mut self,
        (id, number): (u64, u64),
        about: Option<(SessionId, Boot)>,
        reply: Reply,
    ) {
        let message = match reply {
            Reply::Seats(answers) => NodeMessage::Seats(answers),
            Reply::DirectReport(answer) => NodeMessage::DirectReport(answer),
            _ if !self.end_proposal(id, number) => return,
            Reply::OpenSession(reply) => {
                if let OpenSessionReply::Opened { session, boot, .. } = reply
                    && self.connections[&id].is_open_at_node()
                    && self.bind(id, boot)
                    && let Some(connection) = self.connections.get_mut(&id)
                {
                    connection.bound = Some((boot, Some(session)));
                }
                NodeMessage::Session(reply)
            }
            Reply::Report(reply) => NodeMessage::Report(answer(about, reply)),
            Reply::CloseSession(reply) => NodeMessage::Closed(answer(about, reply)),
            other => unreachable!("no edge asks for {other:?}"),
        };
        self.send_to_edge(id, message);
    }
}

fn answer(about: Option<(SessionId, Boot)>, reply: ReportReply) -> SessionAnswer {
    let (session, boot) = about.unwrap_or_default();
    SessionAnswer {
        session,
        boot,
        reply,
    }
}
