//! Tests the order in which the service handles the messages of its connections. The simulator covers
//! what it answers.

use super::*;
use crate::view::Proofs;
use tollgate_core::base::ids::{Incarnation, Nonce, Seq, SessionId};
use tollgate_core::base::time::LedgerTime;
use tollgate_core::model::catalog::SecretMac;
use tollgate_core::model::key_details::SealedSecret;
use tollgate_core::protocol::command::{Entry, OpenNode, OpenSession, OpenSessionReply, Report};
use tollgate_core::protocol::message::{Hello, NodeMessage, Sender};
use tollgate_core::protocol::version::EDGE_PROTOCOLS;

const OLD: ConnectionId = ConnectionId(1);
const NEW: ConnectionId = ConnectionId(2);

struct NoSecrets;

impl Secrets for NoSecrets {
    fn mac(&self, _: &[u8; 32]) -> SecretMac {
        unreachable!("no test looks up a key")
    }

    fn open(&self, _: &Name, _: &SealedSecret) -> Option<Vec<u8>> {
        None
    }
}

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

/// A node of a cluster without customers, to which one edge has connected twice.
struct Node {
    service: Service,
    ledger: Ledger,
    now: Mono,
}

impl Node {
    fn new() -> Self {
        let mut ledger = Ledger::new(Incarnation(1));
        let (node, nonce) = (NodeId(1), Nonce(1));
        commit(&mut ledger, Command::OpenNode(OpenNode { node, nonce }));
        let settings = Settings {
            cluster: name("test"),
            node,
            boot: ledger.node_boot(node).unwrap(),
            proposed_id: ClusterId(1),
            secrets: Box::new(NoSecrets),
        };
        let (service, now) = (Service::new(Mono(0), settings), Mono(0));
        let mut node = Self {
            service,
            ledger,
            now,
        };
        for id in [OLD, NEW] {
            node.run(|service, now, view| service.handle_connected(now, view, id, name("edge")));
        }
        node
    }

    fn run(&mut self, input: impl FnOnce(&mut Service, Mono, &View<'_>)) -> Vec<Output> {
        let view = View {
            ledger: &self.ledger,
            confirmed: Proofs::default().of_replica(None),
        };
        input(&mut self.service, self.now, &view);
        std::iter::from_fn(|| self.service.poll_output(self.now, &view)).collect()
    }

    fn receive(&mut self, from: (ConnectionId, Stream), message: EdgeMessage) -> Vec<Output> {
        self.run(|service, now, view| service.handle_message(now, view, from, message))
    }

    fn hello(&mut self, id: ConnectionId, boot: Boot) -> Vec<Output> {
        let hello = Hello {
            cluster: name("test"),
            incarnation: None,
            sender: Sender::Edge { boot: Some(boot) },
            versions: EDGE_PROTOCOLS,
        };
        self.receive((id, Stream::Control), EdgeMessage::Hello(hello))
    }

    fn report(&mut self, (session, boot): (SessionId, Boot), seq: u64) -> Vec<Output> {
        let report = Report {
            session,
            boot,
            seq: Seq(seq),
            hash: Report::content_hash(session, Seq(seq), &[], &[]),
            spent: Vec::new(),
            usage: Vec::new(),
        };
        self.receive((NEW, Stream::Report), EdgeMessage::Report(report))
    }

    /// Opens a session at another node.
    fn open_session(&mut self, nonce: u64) -> (SessionId, Boot) {
        let command = Command::OpenSession(OpenSession {
            session: None,
            nonce: Nonce(nonce),
            identity: name("edge"),
            incarnation: Incarnation(1),
        });
        match commit(&mut self.ledger, command) {
            Reply::OpenSession(OpenSessionReply::Opened { session, boot, .. }) => (session, boot),
            other => panic!("{other:?}"),
        }
    }

    /// The connections that are closed when the clock reaches `ms`.
    fn closed_at(&mut self, ms: u64) -> Vec<ConnectionId> {
        self.now = Mono(ms);
        let outputs = self.run(Service::handle_timeout).into_iter();
        let closed = outputs.filter_map(|output| match output {
            Output::Close(id, Violation::Timeout(_)) => Some(id),
            _ => None,
        });
        closed.collect()
    }
}

fn commit(ledger: &mut Ledger, command: Command) -> Reply {
    let entry = Entry {
        time: LedgerTime(1_800_000_000_000),
        commands: vec![command],
    };
    ledger.apply(ledger.index() + 1, &entry).remove(0)
}

fn proposals(outputs: Vec<Output>) -> Vec<(ProposalId, Command)> {
    let proposals = outputs.into_iter().filter_map(|output| match output {
        Output::Propose { id, command, .. } => Some((id, command)),
        _ => None,
    });
    proposals.collect()
}

#[test]
fn an_edge_is_reached_on_its_newest_connection_even_if_the_hello_of_an_older_one_comes_later() {
    let mut node = Node::new();
    let (_, boot) = node.open_session(1);
    node.hello(NEW, boot);
    node.hello(OLD, boot);
    let reached = |node: &Node| node.service.outbox.connection_of(boot).map(|it| it.0);
    assert_eq!(reached(&node), Some(NEW));
    node.service.handle_disconnected(OLD);
    assert_eq!((reached(&node), node.service.edges()), (Some(NEW), 1));
}

#[test]
fn a_hello_waits_until_the_replica_knows_its_boot() {
    let mut node = Node::new();
    let boot = Boot(node.service.settings.boot.0 + 1);
    assert!(node.hello(NEW, boot).is_empty());
    assert_eq!(node.open_session(1).1, boot);
    let outputs = node.run(Service::handle_applied);
    let greets = |it: &Output| matches!(it, Output::Announce(NEW, NodeMessage::Hello(_)));
    assert!(outputs.iter().any(greets), "{outputs:?}");
    assert_eq!(node.closed_at(9999), []);
    assert_eq!(node.closed_at(10_000), [OLD], "it has never said Hello");
}

#[test]
fn a_report_that_overtakes_the_hello_of_its_boot_waits_for_two_seconds() {
    let mut node = Node::new();
    let [first, second, third] = [1, 2, 3].map(|nonce| node.open_session(nonce));
    node.hello(NEW, first.1);
    assert!(node.report(second, 1).is_empty());
    let (id, command) = proposals(node.hello(NEW, second.1)).remove(0);
    let reply = Ok(commit(&mut node.ledger, command));
    node.run(|service, now, view| service.handle_reply(now, view, id, reply));

    assert!(node.report(third, 1).is_empty());
    assert_eq!(node.closed_at(1999), []);
    assert_eq!(node.closed_at(2000), [NEW]);
}

#[test]
fn reports_are_proposed_one_at_a_time_and_an_unknown_outcome_is_not_acknowledged() {
    let mut node = Node::new();
    let edge = node.open_session(1);
    node.hello(NEW, edge.1);
    let (id, _) = proposals(node.report(edge, 1)).remove(0);
    assert!(node.report(edge, 2).is_empty());
    let lost = Err(ProposeError::UnknownFate("the leader has changed".into()));
    let outputs = node.run(|service, now, view| service.handle_reply(now, view, id, lost));
    assert!(
        matches!(
            &outputs[..],
            [
                Output::Send(NEW, Stream::Report, NodeMessage::Unavailable(_)),
                Output::Propose {
                    command: Command::Report(Report { seq: Seq(2), .. }),
                    ..
                },
            ]
        ),
        "{outputs:?}"
    );
}
