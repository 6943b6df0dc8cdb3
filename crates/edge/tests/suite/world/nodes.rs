//! Runs the service of each node behind QUIC, and notes, drops or alters its messages as the test wants.

use super::{CLUSTER, State, name};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::sync::mpsc;
use tollgate_core::base::ids::{Boot, NodeId, Nonce};
use tollgate_core::base::tagged::Advisory;
use tollgate_core::base::time::{LedgerClock, Mono, Received, Sent};
use tollgate_core::ledger::Ledger;
use tollgate_core::model::account::Name;
use tollgate_core::model::catalog::{PepperId, SecretMac};
use tollgate_core::model::key_details::SealedSecret;
use tollgate_core::protocol::cluster_info::ClusterId;
use tollgate_core::protocol::command::{Command, Entry, OpenNode, Reply};
use tollgate_core::protocol::message::{EdgeMessage, NodeMessage};
use tollgate_node_core::output::{ConnectionId, Output, Stream};
use tollgate_node_core::service::{Service, Settings};
use tollgate_node_core::view::{Confirmed, Secrets, View};
use tollgate_wire::codec;
use tollgate_wire::frame::{Class, FrameWriter};
use tollgate_wire::quic::{Accepted, CloseCode, Connection, Framed, SendHalf};

/// One connection of an edge, as its node sees it.
struct Contact {
    is_greeted: bool,
    /// The queue of each stream that the edge has opened.
    queues: [Option<mpsc::UnboundedSender<NodeMessage>>; 3],
    connection: Connection,
}

pub(super) struct Node {
    pub(super) boot: Boot,
    pub(super) service: Service,
    contacts: BTreeMap<ConnectionId, Contact>,
    /// It sends nothing at all.
    pub(super) mute: bool,
    /// Its replica, if that lags.
    pub(super) behind: Option<Ledger>,
}

struct NoPepper;

impl Secrets for NoPepper {
    fn mac(&self, secret_sha256: &[u8; 32]) -> SecretMac {
        mac(*secret_sha256)
    }

    fn open(&self, _: &Name, _: &SealedSecret) -> Option<Vec<u8>> {
        None
    }
}

pub(super) fn mac(hmac: [u8; 32]) -> SecretMac {
    let pepper = PepperId(0);
    SecretMac { hmac, pepper }
}

impl State {
    pub(crate) fn apply(&mut self, command: Command) -> Reply {
        let reply = self.commit(command);
        self.pump();
        reply
    }

    /// Cuts every connection; edges dial again.
    pub(crate) fn cut(&mut self) {
        for contact in self.nodes.values().flat_map(|node| node.contacts.values()) {
            contact.connection.close(CloseCode::Done, "cut by the test");
        }
    }

    /// Starts a node anew: a new boot, an empty book.
    pub(super) fn start(&mut self, node: NodeId) {
        let nonce = Nonce(self.ledger.index() + 1);
        self.apply(Command::OpenNode(OpenNode { node, nonce }));
        let boot = self.ledger.node_boot(node).unwrap();
        let settings = Settings {
            cluster: name(CLUSTER),
            node,
            boot,
            proposed_id: ClusterId(1),
            secrets: Box::new(NoPepper),
        };
        let started = Node {
            boot,
            service: Service::new(Mono(0), settings),
            contacts: BTreeMap::new(),
            mute: false,
            behind: None,
        };
        self.nodes.insert(node, started);
    }

    pub(super) fn tick(&mut self) {
        for id in self.node_ids() {
            self.serve(id, Service::handle_timeout);
        }
        self.pump();
    }

    /// Sends the description of the cluster to the connected edges.
    pub(super) fn tell_info(&mut self) {
        let told = self.nodes.values().filter(|node| !node.mute);
        for contact in told.flat_map(|node| node.contacts.values()) {
            if contact.is_greeted && self.protocol >= 2 {
                contact.send(
                    Stream::Control,
                    NodeMessage::Cluster(Advisory(self.info.clone())),
                );
            }
        }
    }

    fn node_ids(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    fn commit(&mut self, command: Command) -> Reply {
        let entry = Entry {
            time: self.time(),
            commands: vec![command],
        };
        let reply = self.ledger.apply(self.ledger.index() + 1, &entry).remove(0);
        for id in self.node_ids() {
            self.serve(id, Service::handle_applied);
        }
        reply
    }

    /// Calls a node's service, with a view that was confirmed just now.
    fn serve<R>(&mut self, id: NodeId, call: impl FnOnce(&mut Service, Mono, &View<'_>) -> R) -> R {
        let (now, mut clock) = (self.now(), LedgerClock::default());
        clock.hear(Received(now), self.time());
        let node = self.nodes.get_mut(&id).unwrap();
        let view = View {
            ledger: node.behind.as_ref().unwrap_or(&self.ledger),
            confirmed: Confirmed {
                sent: Some(Sent(now)),
                clock,
            },
        };
        call(&mut node.service, now, &view)
    }

    /// Carries out what the services want.
    fn pump(&mut self) {
        for node in self.node_ids() {
            while let Some(output) = self.serve(node, Service::poll_output) {
                match output {
                    Output::Send(to, stream, message) => self.send(node, (to, stream), message),
                    Output::Announce(to, message) => {
                        self.send(node, (to, Stream::Control), message);
                    }
                    Output::Close(to, why) => {
                        let contact = &self.nodes[&node].contacts[&to];
                        contact.connection.close(CloseCode::Hello, &why.to_string());
                    }
                    Output::Propose { id, command, .. } => {
                        let reply = Ok(self.commit(command));
                        self.serve(node, |service, now, view| {
                            service.handle_reply(now, view, id, reply);
                        });
                    }
                    _ => {}
                }
            }
        }
    }

    fn send(&mut self, id: NodeId, (to, stream): (ConnectionId, Stream), mut message: NodeMessage) {
        let node = self.nodes.get_mut(&id).unwrap();
        let Some(contact) = node.contacts.get_mut(&to).filter(|_| !node.mute) else {
            return;
        };
        match &mut message {
            NodeMessage::Hello(hello) => {
                (hello.versions.1, contact.is_greeted) = (self.protocol, true);
            }
            NodeMessage::Cluster(info) => info.0 = self.info.clone(),
            NodeMessage::Report(_) if self.lose_report_answers => return,
            _ => {}
        }
        contact.send(stream, message);
    }

    fn receive(&mut self, id: NodeId, from: (ConnectionId, Stream), mut message: EdgeMessage) {
        let node = &self.nodes[&id];
        match &mut message {
            // The connection was to a cluster that has been replaced.
            _ if !node.contacts.contains_key(&from.0) => return,
            EdgeMessage::Hello(hello) => hello.versions.1 = self.protocol,
            EdgeMessage::OpenSession { .. } if self.refuse_sessions => return,
            EdgeMessage::Seats(_) if node.mute => return,
            EdgeMessage::Keepalive { boot, .. } if self.kept_alive.last() != Some(boot) => {
                self.kept_alive.push(*boot);
            }
            EdgeMessage::Resolve(_) => {
                self.asked.resolves_behind += u64::from(node.behind.is_some());
            }
            EdgeMessage::Report(report) => {
                self.asked.reports += 1;
                self.reports.push((report.session, report.boot, report.seq));
            }
            _ => {}
        }
        self.serve(id, |service, now, view| {
            service.handle_message(now, view, from, message);
        });
        self.pump();
    }
}

impl Contact {
    fn send(&self, stream: Stream, message: NodeMessage) {
        if let Some(queue) = &self.queues[stream as usize] {
            // An edge that is gone hears nothing.
            let _ = queue.send(message);
        }
    }
}

pub(super) async fn serve(state: Arc<Mutex<State>>, id: NodeId, connection: Connection) {
    let number = {
        let mut state = state.lock().unwrap();
        state.contacts += 1;
        let (number, identity) = (
            ConnectionId(state.contacts),
            connection.peer().name().clone(),
        );
        let contact = Contact {
            is_greeted: false,
            queues: Default::default(),
            connection: connection.clone(),
        };
        state
            .nodes
            .get_mut(&id)
            .unwrap()
            .contacts
            .insert(number, contact);
        state.serve(id, |service, now, view| {
            service.handle_connected(now, view, number, identity);
        });
        number
    };
    while let Ok(opening) = connection.accept().await {
        let state = state.clone();
        tokio::spawn(async move {
            if let Ok(Accepted::Framed(class, framed)) = opening.identify().await {
                let stream = match class {
                    Class::Control => Stream::Control,
                    Class::Lease => Stream::Lease,
                    _ => Stream::Report,
                };
                read(&state, id, (number, stream), framed).await;
            }
        });
    }
    let mut state = state.lock().unwrap();
    let node = state.nodes.get_mut(&id).unwrap();
    node.contacts.remove(&number);
    node.service.handle_disconnected(number);
}

async fn read(state: &Mutex<State>, id: NodeId, from: (ConnectionId, Stream), framed: Framed) {
    let Framed { writer, mut reader } = framed;
    let (queue, queued) = mpsc::unbounded_channel();
    tokio::spawn(write(writer, queued));
    if let Some(node) = state.lock().unwrap().nodes.get_mut(&id)
        && let Some(contact) = node.contacts.get_mut(&from.0)
    {
        contact.queues[from.1 as usize] = Some(queue);
    }
    while let Ok(Some(frame)) = reader.next().await {
        let message = codec::decode::<EdgeMessage, { codec::budget(512 * 1024) }>(frame).unwrap();
        state.lock().unwrap().receive(id, from, message);
    }
}

async fn write(
    mut writer: FrameWriter<SendHalf>,
    mut queued: mpsc::UnboundedReceiver<NodeMessage>,
) {
    while let Some(message) = queued.recv().await {
        writer.push_value(&message).unwrap();
        if writer.flush().await.is_err() {
            return;
        }
    }
}
