//! The steps between opening the QUIC port and serving the first edge.
//!
//! [`Acceptor`] accepts connections and passes each to Raft or to [`crate::service`]. [`Starting`]
//! joins Raft if that is safe ([`crate::cluster::joining`]), sets the version of a new cluster,
//! checks that its pepper is the cluster's, gets a boot number from the ledger, and then runs the
//! [`crate::issuer`] until the node stops.

use super::{founding, refounded, restart};
use crate::admin::AdminState;
use crate::base::clock;
use crate::base::fatal::{Fatal, StopReason};
use crate::cluster::confirm;
use crate::cluster::joining::{self, Joining};
use crate::cluster::lineage::ConfiguredMembers;
use crate::cluster::versions::Survey;
use crate::issuer::confirmation::Confirmation;
use crate::issuer::{self, Directory, Environment, IssuerTask};
use crate::raft::consensus::OnConfirm;
use crate::raft::old_release;
use crate::service::limiter::ConnectionLimiter;
use crate::service::{EDGES_MAX, Service, connection};
use crate::storage::REBUILD;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tollgate_core::base::ids::{Boot, Nonce};
use tollgate_core::model::subject_memory::SubjectBudgets;
use tollgate_core::protocol::admin::AdminReply;
use tollgate_core::protocol::cluster_info::ClusterId;
use tollgate_core::protocol::command::{Command, NamePepperReply, OpenNode, OpenNodeReply, Reply};
use tollgate_node_core::service::Settings;
use tollgate_wire::quic::{CloseCode, Connection, Endpoint, Lineage, Protocol};
use tollgate_wire::tls::{LOOK_EVERY, Tls};

/// How long a connection stays open after its peer's CA is no longer trusted. The peer may already
/// have new certificates, which it loads within [`LOOK_EVERY`].
const NOTICE: Duration = LOOK_EVERY.saturating_mul(2);
/// Pause before a start that has no boot yet asks for one again.
const OPEN_PAUSE: Duration = Duration::from_millis(100);

/// What a connection meets.
#[derive(Clone)]
pub(crate) struct Acceptor {
    state: Arc<AdminState>,
    /// Turns once this node may take part in Raft.
    admitted: watch::Receiver<bool>,
    on_question: OnConfirm,
}

impl Acceptor {
    pub(crate) fn new(state: &Arc<AdminState>, admitted: watch::Receiver<bool>) -> Self {
        let standing = state.consensus.standing();
        let on_question = joining::on_question(state.ledger.clone(), state.store.clone(), standing);
        Self {
            state: state.clone(),
            admitted,
            on_question,
        }
    }

    /// Takes connections of nodes and edges until the endpoint closes.
    pub(crate) async fn accept(self, endpoint: Endpoint, fatal: Fatal) {
        // Ends with the node: connections are its tasks.
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                incoming = endpoint.accept() => {
                    let Some(incoming) = incoming else { break };
                    let (acceptor, shown, fatal) = (self.clone(), incoming.lineage(), fatal.clone());
                    connections.spawn(async move {
                        match incoming.establish().await {
                            Ok(connection) => {
                                let tls = acceptor.state.tls.clone();
                                let serving = acceptor.serve(connection.clone(), shown, fatal);
                                while_believed(&tls, connection, NOTICE, serving).await;
                            }
                            Err(error) if old_release::note_accept_error(&error) => {}
                            Err(error) => tracing::info!(%error, "rejected a connection"),
                        }
                    });
                }
                Some(ended) = connections.join_next(), if !connections.is_empty() => {
                    if let Err(error) = ended
                        && error.is_panic()
                    {
                        fatal.report(format!("a connection's task failed: {error}"));
                    }
                }
            }
        }
    }

    /// Serves a connection on which this node has shown the lineage `shown`.
    async fn serve(self, connection: Connection, shown: Lineage, fatal: Fatal) {
        match connection.protocol() {
            Protocol::Raft => {
                joining::answer_only(&connection, &self.on_question, self.admitted).await;
                if shown != self.state.endpoint.lineage() {
                    let reason = "this node has joined a restored cluster";
                    return connection.close(CloseCode::Hello, reason);
                }
                if let Err(why) =
                    refounded::answer_stranger(&self.state, &connection, &self.on_question).await
                {
                    return fatal.report_unfit(why);
                }
                self.state
                    .raft
                    .inbound()
                    .serve_answering(connection, Some(self.on_question))
                    .await;
            }
            Protocol::Edge => {
                let service = self.state.serving.borrow().clone();
                match service {
                    Some(service) => connection::serve(service, connection).await,
                    None => {
                        connection.close(CloseCode::Done, "the node is starting: use another node");
                    }
                }
            }
        }
    }
}

/// Serves a connection until it ends. If the peer's certificate is no longer trusted, this closes
/// the connection after `notice`, which also ends the future that serves it.
async fn while_believed(
    tls: &Tls,
    connection: Connection,
    notice: Duration,
    serving: impl Future<Output = ()>,
) {
    let chain = connection.chain();
    let mut serving = std::pin::pin!(serving);
    let error = tokio::select! {
        () = &mut serving => return,
        error = tls.disbelieved(&chain) => error,
    };
    tokio::select! {
        () = &mut serving => return,
        () = tokio::time::sleep(notice) => {}
    }
    let peer = connection.peer();
    tracing::info!(%peer, %error, "closing a connection whose certificate is no longer trusted");
    connection.close(CloseCode::Role, &error.to_string());
    serving.await;
}

/// A start that has no boot yet.
pub(crate) struct Starting {
    pub(crate) state: Arc<AdminState>,
    pub(crate) endpoint: Endpoint,
    pub(crate) admit: watch::Sender<bool>,
    pub(crate) budgets: SubjectBudgets,
    pub(crate) fatal: Fatal,
}

impl Starting {
    /// Gets a boot, then serves as issuer until the node stops.
    pub(crate) async fn run(self, serve: watch::Sender<Option<Arc<Service>>>) {
        // Rates wait only briefly for their buckets, so the file is read before the new epochs begin.
        let saved = restart::read_saved_buckets(&self.state).await;
        let started = tokio::select! {
            started = self.take_part() => started,
            () = self.fatal.stopping() => return restart::save_buckets(&self.state, saved).await,
        };
        let boot = match started {
            Ok(boot) => boot,
            // A restart can help once the disk has room again.
            Err(words) if self.state.store.failure().borrow().is_some() => {
                return self.fatal.report(words);
            }
            Err(words) => return self.fatal.report_unfit(words),
        };
        let Self {
            state,
            budgets,
            fatal,
            ..
        } = self;
        tracing::info!(node = %state.node, %boot, "the node has its boot number");
        let proposed_id = match getrandom::u64() {
            Ok(random) => ClusterId(random),
            Err(error) => {
                return fatal.report(format!(
                    "the system's random number generator failed: {error}"
                ));
            }
        };
        let settings = Settings {
            cluster: state.cluster.clone(),
            node: state.node,
            boot,
            proposed_id,
            secrets: Box::new(state.pepper.clone()),
        };
        let mut machine = tollgate_node_core::service::Service::new(clock::mono(), settings);
        machine.hand_over(saved);
        let (senders, inputs) = issuer::queues();
        let service = Arc::new(Service {
            node: state.node,
            boot,
            ledger: state.ledger.clone(),
            inputs: senders,
            confirmation: Arc::new(Confirmation::new(state.consensus.applied())),
            handover: watch::Sender::default(),
            directory: Arc::new(Directory::new(boot)),
            fatal: fatal.clone(),
            contacts: 0.into(),
            limiter: Mutex::new(ConnectionLimiter::new(EDGES_MAX)),
            waiting: Mutex::default(),
        });
        let environment = Environment {
            ledger: state.ledger.clone(),
            consensus: state.consensus.clone(),
            confirmation: service.confirmation.clone(),
            store: state.store.clone(),
            configured: state.configured.clone(),
            directory: service.directory.clone(),
            handover: service.handover.clone(),
            metrics: state.issuer_counts.clone(),
            budgets,
            fatal: fatal.clone(),
        };
        let mut parts = JoinSet::new();
        let confirming = confirm::run(service.clone(), state.consensus.clone());
        parts.spawn(
            fatal
                .clone()
                .guard("the task that confirms the replica", confirming),
        );
        serve.send_replace(Some(service));
        let buckets = IssuerTask::new(machine, environment).run(inputs).await;
        serve.send_replace(None);
        if fatal.reason().await == StopReason::Asked {
            restart::save_buckets(&state, buckets).await;
        }
        parts.shutdown().await;
    }

    /// Joins Raft if that is safe, checks the pepper, and gets a boot number.
    async fn take_part(&self) -> Result<Boot, String> {
        let failed = |error: &dyn std::fmt::Display| error.to_string();
        let AdminState {
            node,
            raft,
            store,
            configured,
            ..
        } = &*self.state;
        let mut survey = self.state.survey();
        let data_dir = &self.state.data_dir;
        let (endpoint, node) = (&self.endpoint, *node);
        let begun = raft
            .raft()
            .is_initialized()
            .await
            .map_err(|error| failed(&error))?;
        if begun {
            let members = crate::raft::member_addresses(store, configured);
            if members != store.members() {
                tracing::info!(
                    ?members,
                    "some members have moved since they joined; using their addresses in the \
                     configuration"
                );
            }
            if !members.is_empty() && members != *configured {
                tracing::info!(
                    ?members,
                    "the membership has changed since the configuration was written; using the \
                     members in the log"
                );
            }
            let addresses = &members;
            let members = ConfiguredMembers {
                endpoint,
                data_dir,
                node,
                addresses,
            };
            members.meet_after_restore().await?;
        } else {
            let addresses = configured;
            let members = ConfiguredMembers {
                endpoint,
                data_dir,
                node,
                addresses,
            };
            if members.join().await? == Joining::Begin {
                // All founders are running now. With their answers in hand, this node can finish
                // the founding even if one of them fails.
                founding::common_version(&self.state, &mut survey, configured).await;
                raft.initialize(configured)
                    .await
                    .map_err(|error| failed(&error))?;
            }
        }
        self.admit.send_replace(true);
        founding::catch_up_at_first_start(&self.state).await;
        self.set_first_version(&mut survey).await?;
        self.compare_peppers().await?;
        self.open().await
    }

    /// Raises a new cluster to the newest version that all its members support.
    async fn set_first_version(&self, survey: &mut Survey) -> Result<(), String> {
        let members = crate::raft::member_addresses(&self.state.store, &self.state.configured);
        let Some(version) = founding::common_version(&self.state, survey, &members).await else {
            return Ok(());
        };
        match self.answer_to(&founding::command(version)?).await {
            Reply::Admin(reply)
                if matches!(
                    *reply,
                    AdminReply::Done { .. } | AdminReply::Unchanged { .. }
                ) =>
            {
                Ok(())
            }
            other => Err(format!(
                "the ledger answered RaiseClusterVersion with {other:?}"
            )),
        }
    }

    /// Gets this start's boot number. The same start count always gets the same boot, so an unknown
    /// outcome can be retried.
    async fn open(&self) -> Result<Boot, String> {
        let (node, starts) = (self.state.node, self.state.store.starts());
        let command = Command::OpenNode(OpenNode {
            node,
            nonce: Nonce(starts),
        });
        match self.answer_to(&command).await {
            Reply::OpenNode(OpenNodeReply::Boot(boot)) => Ok(boot),
            Reply::OpenNode(OpenNodeReply::StaleNonce { last }) => Err(format!(
                "the cluster has recorded start {last} of node {node}, but this data directory is \
                 at start {starts}: its data was lost or rolled back; {REBUILD}"
            )),
            other => Err(format!("the ledger answered OpenNode with {other:?}")),
        }
    }

    /// Fails unless this node has the cluster's pepper, which is the first one that any node named.
    /// That never changes, so even a lagging replica's value can be used.
    async fn compare_peppers(&self) -> Result<(), String> {
        let pepper = &self.state.pepper;
        let known = self.state.ledger.read().pepper();
        let cluster = match known {
            Some(cluster) => cluster,
            None => match self.answer_to(&Command::NamePepper(pepper.id())).await {
                Reply::NamePepper(NamePepperReply::Same) => pepper.id(),
                Reply::NamePepper(NamePepperReply::Other { cluster }) => cluster,
                other => return Err(format!("the ledger answered NamePepper with {other:?}")),
            },
        };
        pepper
            .is_the_clusters(cluster)
            .map_err(|error| error.to_string())
    }

    /// Proposes an idempotent command until the ledger replies. This node's clock is sent to the
    /// leader first, so that a new cluster's time is backed by a majority from its second node on.
    async fn answer_to(&self, command: &Command) -> Reply {
        loop {
            match confirm::tell_clock(&*self.state.consensus).await {
                Ok(_) => match self.state.proposer.propose(command).await {
                    Ok(reply) => return reply,
                    Err(error) => tracing::debug!(%error, "the ledger has not replied yet"),
                },
                Err(error) => tracing::debug!(
                    %error,
                    "waiting for a leader to report this node's clock to"
                ),
            }
            tokio::time::sleep(OPEN_PAUSE).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_wire::certs::{Authority, Validity};
    use tollgate_wire::identity::Role;

    /// Only a test that hangs reaches this timeout.
    const PATIENCE: Duration = Duration::from_secs(30);

    #[tokio::test]
    async fn a_connection_ends_whose_authority_is_replaced() {
        let home = tempfile::tempdir().unwrap();
        let day = Validity::days(1);
        let issue = |authority: &Authority, role, name| {
            let issued = authority.issue(home.path(), (role, name), &[], day, true);
            issued.unwrap()
        };
        let first = Authority::create(home.path(), "c", day, true).unwrap();
        let node = Tls::load(issue(&first, Role::Node, "1"), Role::Node).unwrap();
        let edge = Tls::load(issue(&first, Role::Edge, "a"), Role::Edge).unwrap();
        let any = "127.0.0.1:0".parse().unwrap();
        let listening = Endpoint::listen(any, &node, &Protocol::ALL).unwrap();
        let dialling = Endpoint::dialling(&edge).unwrap();
        let address = listening.local_addr().unwrap();
        let accepted = async { listening.accept().await.unwrap().establish().await };
        let dialled = dialling.dial(tollgate_core::base::ids::NodeId(1), address, Protocol::Edge);
        let (dialled, accepted) = tokio::join!(dialled, accepted);
        let (dialled, accepted) = (dialled.unwrap(), accepted.unwrap());

        let served = accepted.clone();
        let serving = async move { drop(served.closed().await) };
        let next = Authority::create(home.path(), "c", day, true).unwrap();
        issue(&next, Role::Node, "1");
        let ended = tokio::time::timeout(
            PATIENCE,
            while_believed(&node, accepted, Duration::ZERO, serving),
        );
        // It waits by then.
        let reload = async { node.reload().unwrap() };
        let (ended, is_new) = tokio::join!(ended, reload);
        ended.expect("the node closes it");
        assert!(is_new);
        let reason = dialled.closed().await.to_string();
        assert!(reason.contains("not issued by a CA"), "{reason}");
    }
}
