//! The task that runs the [`Service`] state machine, which contains the issuer and the divider.
//!
//! The task decides nothing. It passes in messages, replies, the replica's progress and the time, and
//! carries out what the machine returns. Every queue is bounded.

pub mod confirmation;
mod connections;
pub(crate) mod inquiries;
mod metrics;
pub mod outgoing;
pub mod subject_memory;
pub(crate) mod traffic;

pub(crate) use connections::{Directory, Outlet};
pub use metrics::IssuerMetrics;

use crate::base::clock;
use crate::base::fatal::Fatal;
use crate::machine::SharedLedger;
use crate::raft::consensus::{Consensus, ProposeError, Proposer};
use crate::raft::member_addresses;
use crate::storage::Store;
use confirmation::Confirmation;
use connections::Connections;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use metrics::Publisher;
use outgoing::TAKEN_AT_ONCE;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tollgate_core::base::ids::{NodeId, Slot};
use tollgate_core::base::time::Mono;
use tollgate_core::model::account::AccountId;
use tollgate_core::model::subject_memory::SubjectBudgets;
use tollgate_core::protocol::cluster_info::{Member, MemberList};
use tollgate_core::protocol::command::{Command, Reply};
use tollgate_core::protocol::message::EdgeMessage;
use tollgate_core::quota::issuer::Holdings;
use tollgate_node_core::issuing::handover::Handover;
use tollgate_node_core::output::{ConnectionId, Output, ProposalId, Stream};
use tollgate_node_core::service::Service;
use tollgate_node_core::view::View;

/// The capacity of each of the task's queues, for all edges together. While one is full, the streams
/// that feed it are not read.
const INPUTS_MAX: usize = 8192;
/// After this long, the task stops taking inputs, and lets entries be applied and other tasks run.
const TAKE_MS: u64 = 3;

/// An input of the task.
pub(crate) enum Input {
    /// An edge has connected. The sender is dropped once the machine knows that.
    Connected(ConnectionId, Box<Outlet>, oneshot::Sender<()>),
    Disconnected(ConnectionId),
    Message(ConnectionId, Stream, EdgeMessage),
    /// Release these slots, because other nodes are to take them.
    Release(Vec<Slot>),
    /// Release all slots, because the node is shutting down.
    Leave,
    /// Count the held units of this account. It is answered once every connected edge has replied.
    Count(AccountId, oneshot::Sender<Holdings>),
}

/// The task's two queues, so that keepalives and reports never wait behind requests for units.
pub(crate) struct Queues<T> {
    pub(crate) control: T,
    pub(crate) leases: T,
}

/// Creates both ends of the task's queues.
pub(crate) fn queues() -> (Queues<mpsc::Sender<Input>>, Queues<mpsc::Receiver<Input>>) {
    let ((control, controls), (lease, leases)) =
        (mpsc::channel(INPUTS_MAX), mpsc::channel(INPUTS_MAX));
    (
        Queues {
            control,
            leases: lease,
        },
        Queues {
            control: controls,
            leases,
        },
    )
}

/// The parts of the node that the task uses.
pub(crate) struct Environment {
    pub(crate) ledger: SharedLedger,
    pub(crate) consensus: Arc<dyn Consensus>,
    pub(crate) confirmation: Arc<Confirmation>,
    pub(crate) store: Arc<Store>,
    /// The addresses of the nodes in the configuration.
    pub(crate) configured: BTreeMap<u64, String>,
    pub(crate) directory: Arc<Directory>,
    pub(crate) handover: watch::Sender<Handover>,
    pub(crate) metrics: Arc<IssuerMetrics>,
    pub(crate) budgets: SubjectBudgets,
    pub(crate) fatal: Fatal,
}

type Replied = (ProposalId, Result<Reply, ProposeError>);

/// The task for one boot of a node.
pub(crate) struct IssuerTask {
    service: Service,
    environment: Environment,
    connections: Connections,
    proposals: FuturesUnordered<BoxFuture<'static, Replied>>,
    censuses: BTreeMap<u64, oneshot::Sender<Holdings>>,
    members_index: Option<u64>,
    publisher: Publisher,
}

impl IssuerTask {
    pub(crate) fn new(mut service: Service, environment: Environment) -> Self {
        service.set_budgets(environment.budgets);
        Self {
            service,
            connections: Connections::new(environment.directory.clone()),
            proposals: FuturesUnordered::new(),
            censuses: BTreeMap::new(),
            members_index: None,
            publisher: Publisher::new(environment.metrics.clone(), environment.budgets.quotas),
            environment,
        }
    }

    /// Runs until the node stops, and then returns the pools to the ledger. Returns the commands that
    /// hand over the rate buckets of the slots that no other node has taken.
    pub(crate) async fn run(mut self, mut inputs: Queues<mpsc::Receiver<Input>>) -> Vec<Command> {
        let (mut applied, fatal) = (
            self.environment.consensus.applied(),
            self.environment.fatal.clone(),
        );
        let (mut stopping, mut timeout) = (std::pin::pin!(fatal.stopping()), Mono(0));
        applied.mark_changed();
        loop {
            // This also starts the new proposals, in their order.
            let mut replies = Vec::from_iter(std::iter::from_fn(|| {
                self.proposals.next().now_or_never()?
            }));
            let (mut first, mut has_applied) = (None, false);
            tokio::select! {
                () = std::future::ready(()), if !replies.is_empty() => {}
                Some(replied) = self.proposals.next() => replies.push(replied),
                Some(input) = inputs.control.recv() => first = Some(input),
                Some(input) = inputs.leases.recv() => first = Some(input),
                changed = applied.changed() => match changed {
                    Ok(()) => has_applied = true,
                    Err(_) => return Vec::new(),
                },
                () = clock::sleep_until(timeout) => {}
                () = &mut stopping => {
                    self.step(|task, view| task.take_replies(view, replies));
                    return self.stop().await;
                }
            }
            has_applied |= applied.borrow_and_update().has_changed();
            if has_applied {
                self.follow_members();
            }
            timeout = self.step(|task, view| {
                task.take_replies(view, replies);
                if has_applied {
                    task.service.handle_applied(clock::mono(), view);
                }
                task.take_inputs(view, first, &mut inputs);
                if clock::mono() >= timeout {
                    task.service.handle_timeout(clock::mono(), view);
                }
            });
            if !inputs.control.is_empty() || !inputs.leases.is_empty() {
                // Raft's heartbeats may share this thread, and must not wait for a long queue.
                tokio::task::yield_now().await;
            }
        }
    }

    async fn stop(mut self) -> Vec<Command> {
        let mut patience_ms = 0;
        self.step(|task, view| patience_ms = task.service.stop(clock::mono(), view.ledger));
        let draining = async {
            while !self.service.has_stopped()
                && let Some(replied) = self.proposals.next().await
            {
                self.step(|task, view| task.take_replies(view, vec![replied]));
            }
        };
        drop(tokio::time::timeout(Duration::from_millis(patience_ms), draining).await);
        let ledger = self.environment.ledger.read();
        self.service.into_saved_buckets(clock::mono(), &ledger)
    }

    /// Locks the replica, gives the machine some inputs and carries out its outputs. Returns the time of
    /// its next timeout.
    fn step(&mut self, give: impl FnOnce(&mut Self, &View<'_>)) -> Mono {
        let shared = self.environment.ledger.clone();
        let ledger = shared.read();
        let confirmed = self.environment.confirmation.newest();
        let view = View {
            ledger: &ledger,
            confirmed,
        };
        give(self, &view);
        let now = clock::mono();
        while let Some(output) = self.service.poll_output(now, &view) {
            self.carry_out(output);
        }
        self.environment.handover.send_if_modified(|known| {
            let handover = self.service.handover();
            // Only the deadline of a shutdown looks at this, so nobody is woken for it.
            known.winding = handover.winding;
            known != handover && std::mem::replace(known, handover.clone()) != *handover
        });
        self.publisher
            .publish(now, &self.service, &ledger, shared.alarms());
        self.service.poll_timeout(&ledger)
    }

    fn follow_members(&mut self) {
        // The index is read first, so that a list is never older than its index says.
        let Environment {
            store, configured, ..
        } = &self.environment;
        let index = store.members_index();
        if self.members_index.replace(index) != Some(index) {
            let member = |(node, address)| Member {
                node: NodeId(node),
                address,
            };
            let nodes = member_addresses(store, configured)
                .into_iter()
                .map(member)
                .collect();
            self.service.set_members(MemberList { index, nodes });
        }
    }

    fn take_replies(&mut self, view: &View<'_>, replies: Vec<Replied>) {
        for (id, reply) in replies {
            self.service.handle_reply(clock::mono(), view, id, reply);
        }
    }

    /// Takes inputs from both queues in turn, for at most [`TAKE_MS`].
    fn take_inputs(
        &mut self,
        view: &View<'_>,
        first: Option<Input>,
        inputs: &mut Queues<mpsc::Receiver<Input>>,
    ) {
        let until = clock::mono().plus_ms(TAKE_MS);
        first.into_iter().for_each(|input| self.take(view, input));
        for _ in 0..TAKEN_AT_ONCE {
            let next = [
                inputs.control.try_recv().ok(),
                inputs.leases.try_recv().ok(),
            ];
            let taken = next
                .into_iter()
                .flatten()
                .map(|input| self.take(view, input));
            if taken.count() == 0 || clock::mono() >= until {
                break;
            }
        }
    }

    fn take(&mut self, view: &View<'_>, input: Input) {
        let now = clock::mono();
        match input {
            Input::Connected(id, outlet, _known) => {
                let identity = outlet.connection.peer().name().clone();
                self.connections.insert(id, *outlet);
                self.service.handle_connected(now, view, id, identity);
            }
            Input::Disconnected(id) => {
                self.connections.remove(id);
                self.service.handle_disconnected(id);
            }
            Input::Message(id, stream, message) => {
                if let EdgeMessage::Keepalive { .. } = message {
                    self.service
                        .set_round_trip(id, self.connections.round_trip_ms(id));
                }
                self.service
                    .handle_message(now, view, (id, stream), message);
            }
            Input::Release(slots) => self.service.release(now, view.ledger, slots),
            Input::Leave => self.service.leave(),
            Input::Count(account, tell) => {
                self.censuses.retain(|number, tell| {
                    let is_awaited = !tell.is_closed();
                    if !is_awaited {
                        self.service.cancel_census(*number);
                    }
                    is_awaited
                });
                let number = self.service.begin_census(view.ledger, account);
                self.censuses.extend(number.map(|number| (number, tell)));
            }
        }
    }

    fn carry_out(&mut self, output: Output) {
        let directory = &self.environment.directory;
        match output {
            Output::Send(id, stream, message) => {
                self.connections
                    .send(id, stream, message, &mut self.publisher);
            }
            Output::Announce(id, message) => self.connections.announce(id, message),
            Output::Close(id, violation) => self.connections.close(id, &violation),
            Output::Bound {
                connection,
                session,
                protocol,
            } => self.connections.bind(connection, session, protocol),
            Output::Propose {
                id,
                command,
                patience_ms,
            } => {
                let proposer = Proposer::new(self.environment.consensus.clone());
                let patience = Duration::from_millis(patience_ms);
                let proposing =
                    async move { (id, proposer.propose_within(&command, patience).await) };
                self.proposals.push(proposing.boxed());
            }
            Output::Counted(number, holdings) => {
                // The caller may have stopped waiting.
                let _ = self
                    .censuses
                    .remove(&number)
                    .map(|tell| tell.send(holdings));
            }
            Output::Finding(from, call, finding) => directory.inquiries.take(from, call, finding),
            Output::Checks { before, totals } => {
                directory.traffic().add(clock::wall(), &before, &totals);
            }
        }
    }
}
