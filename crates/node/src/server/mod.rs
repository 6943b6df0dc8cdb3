//! Starts and stops a complete node.
//!
//! ```text
//! pepper, certificates ─► ports ─► store ─► Raft ─► NamePepper, OpenNode ─► issuer, edges
//! ```
//!
//! The node answers other nodes as soon as Raft runs. It serves edges once `OpenNode` has given
//! this start its boot number; [`crate::server::startup`] covers those steps. A graceful shutdown
//! goes in reverse: edges are notified, pools are returned, leadership is transferred, and the
//! store writes a final checkpoint.

pub mod backup;
mod founding;
mod parts;
mod refounded;
mod removal;
mod restart;
mod revocations;
mod startup;

use crate::admin::portal::Portal;
use crate::admin::{self, AdminListener, BindError};
use crate::base::fatal::{EXIT_REMOVED, Fatal, StopReason};
use crate::base::pepper::{Pepper, PepperError};
use crate::cluster::backups::BackupSchedule;
use crate::cluster::coordinator::Coordinator;
use crate::config::{NodeConfigError, ServerConfig};
use crate::machine::SharedLedger;
use crate::raft::consensus::{Consensus, Proposer};
use crate::raft::quic::Peers;
use crate::raft::{RaftHooks, RaftNode, StartError};
use crate::service::Serving;
use crate::storage::{EXIT_STORAGE, Store, StoreError};
use futures::future::BoxFuture;
use parts::Parts;
use startup::Starting;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tollgate_core::base::ids::{Boot, Incarnation, NodeId};
use tollgate_core::model::account::{Name, NameError};
use tollgate_core::protocol::version::CLUSTER_VERSION;
use tollgate_wire::identity::{PeerIdentity, Role};
use tollgate_wire::quic::{Endpoint, ListenError, Protocol};
use tollgate_wire::tls::{Tls, TlsError};

/// The life of the data a new cluster begins with; a restore begins another.
pub const FIRST_INCARNATION: Incarnation = Incarnation(1);

/// How long a shutdown waits for a task before it continues without it.
const STOP_DEADLINE: Duration = Duration::from_secs(5);

/// Exit code of a node whose configuration, certificate or pepper cannot be used.
pub const EXIT_CONFIG: i32 = 2;

/// Why a node did not start, or ended.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The configuration is wrong.
    #[error(transparent)]
    Config(#[from] NodeConfigError),
    /// The pepper is missing or unsafe.
    #[error(transparent)]
    Pepper(#[from] PepperError),
    /// A certificate is missing or wrong.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The certificate is another node's.
    #[error(
        "the certificate {file} is for {found}, but the configuration says {expected}: \
        correct `cluster`, `node` or `tls.certificate`"
    )]
    OtherNode {
        /// The file.
        file: String,
        /// The identity in the certificate.
        found: Box<PeerIdentity>,
        /// The identity that the configuration expects.
        expected: String,
    },
    /// The cluster's name cannot be.
    #[error("the cluster's name {0}")]
    Name(#[from] NameError),
    /// The QUIC port cannot be listened on.
    #[error("`listen.quic`: {0}; stop what uses the port, or choose another")]
    Quic(#[from] ListenError),
    /// A TCP port cannot be listened on.
    #[error(
        "`{field}`: cannot listen on {address}: {source}; stop what uses the port, or choose another"
    )]
    Tcp {
        /// The field of the configuration.
        field: &'static str,
        /// Its value.
        address: SocketAddr,
        /// The system's error.
        source: std::io::Error,
    },
    /// The data directory was refused.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Raft refused what it found.
    #[error(transparent)]
    Raft(#[from] StartError),
    /// Storage refused a write while the node ran; nothing of it was acknowledged.
    #[error(
        "the node stopped because a write to storage failed: {0}; free some space or repair the \
         disk, then start the node again"
    )]
    Storage(String),
    /// The cluster goes on without this node.
    #[error(
        "node {0} was removed from the cluster and no longer serves. Its data and its id cannot \
         be used again. To add this machine back, use `tollgate node add` with a new id and an \
         empty data directory"
    )]
    Removed(NodeId),
    /// The node's data, pepper or build does not fit the cluster.
    #[error("{0}")]
    Unfit(String),
    /// A part of the node could not be started, or the node had to stop.
    #[error("{0}")]
    Fatal(String),
}

impl From<BindError> for ServerError {
    fn from(error: BindError) -> Self {
        Self::Tcp {
            field: error.field,
            address: error.address,
            source: error.source,
        }
    }
}

impl ServerError {
    /// True if the node cannot run with this data directory until an operator has acted.
    #[must_use]
    pub fn is_unfit(&self) -> bool {
        matches!(
            self,
            Self::Unfit(_)
                | Self::Store(
                    StoreError::Unreadable { .. }
                        | StoreError::Damaged { .. }
                        | StoreError::Foreign { .. }
                        | StoreError::Format { .. }
                        | StoreError::Restore { .. }
                        | StoreError::TooOld { .. }
                )
        )
    }

    /// The process's exit code for this error: [`EXIT_STORAGE`] if a write to storage failed,
    /// [`EXIT_REMOVED`] if the node was removed from the cluster, [`EXIT_CONFIG`] if a file is
    /// invalid, and otherwise 1.
    #[must_use]
    pub fn exit_code(&self) -> i32 {
        match self {
            Self::Storage(_) => EXIT_STORAGE,
            Self::Removed(_) => EXIT_REMOVED,
            Self::Config(_)
            | Self::Pepper(_)
            | Self::Tls(_)
            | Self::OtherNode { .. }
            | Self::Name(_) => EXIT_CONFIG,
            _ => 1,
        }
    }
}

/// A running node.
pub struct Server {
    quic: SocketAddr,
    admin: SocketAddr,
    metrics: Option<SocketAddr>,
    node: NodeId,
    fatal: Fatal,
    raft: RaftNode,
    store: Arc<Store>,
    ledger: SharedLedger,
    endpoint: Endpoint,
    serving: Serving,
    issuer_task: JoinHandle<()>,
    parts: JoinSet<()>,
}

impl Server {
    /// Starts the node. Returns once it answers other nodes, which may be before it has its boot.
    ///
    /// # Errors
    /// [`ServerError`]: nothing is left running.
    pub fn start(config: ServerConfig) -> BoxFuture<'static, Result<Self, ServerError>> {
        Self::start_up_to_version(config, CLUSTER_VERSION)
    }

    /// Like [`Self::start`], but the node supports no cluster version above `version`. Tests of
    /// upgrades use it in place of an older build.
    ///
    /// # Errors
    /// [`ServerError`]: nothing is left running.
    #[doc(hidden)]
    pub fn start_up_to_version(
        config: ServerConfig,
        version: u32,
    ) -> BoxFuture<'static, Result<Self, ServerError>> {
        Box::pin(async move { Self::start_beside(config, version, Handle::current()).await })
    }

    /// Like [`Self::start_up_to_version`], but the HTTP listeners, deliveries and backups run on
    /// another runtime, so that they share only the ledger's lock with Raft and the issuer.
    ///
    /// # Errors
    /// [`ServerError`]: nothing is left running.
    pub fn start_beside(
        config: ServerConfig,
        version: u32,
        other: Handle,
    ) -> BoxFuture<'static, Result<Self, ServerError>> {
        Box::pin(async move {
            config.validate()?;
            let pepper = Pepper::load(&config.pepper.file)?;
            let tls = Tls::load(config.tls_files(), Role::Node)?;
            check_identity(&config, &tls)?;
            let listeners = Listeners::open(&config, &tls).await?;
            let (fatal, (serve, serving)) = (Fatal::default(), watch::channel(None));
            let state =
                open_state(&config, version, (pepper, tls), &listeners, serving, &fatal).await?;
            let (node, quic, admin) = (state.node, listeners.quic, listeners.admin.address);
            let metrics = listeners.metrics.as_ref().map(|it| it.address);
            let (admit, admitted) = watch::channel(false);
            let mut parts = Parts::new(&state, &fatal);
            parts.spawn_cluster_tasks(admitted);
            parts.spawn_other_tasks(&config, listeners, &other);
            let starting = Starting {
                state: state.clone(),
                endpoint: state.endpoint.clone(),
                admit,
                budgets: config.subjects.budgets(),
                fatal: fatal.clone(),
            };
            let issuer_task = tokio::spawn(fatal.clone().guard("the issuer", starting.run(serve)));
            tracing::info!(%node, %quic, %admin, "the node is listening");
            Ok(Self {
                quic,
                admin,
                metrics,
                node,
                fatal,
                raft: state.raft.clone(),
                store: state.store.clone(),
                ledger: state.ledger.clone(),
                endpoint: state.endpoint.clone(),
                serving: state.serving.clone(),
                issuer_task,
                parts: parts.tasks,
            })
        })
    }

    /// Where nodes and edges reach it.
    #[must_use]
    pub fn quic(&self) -> SocketAddr {
        self.quic
    }

    /// Where administrators reach it.
    #[must_use]
    pub fn admin(&self) -> SocketAddr {
        self.admin
    }

    /// Where `/metrics` is served.
    #[must_use]
    pub fn metrics(&self) -> Option<SocketAddr> {
        self.metrics
    }

    /// Waits until this start has its boot and serves edges.
    pub async fn serves(&self) -> Boot {
        let mut serving = self.serving.clone();
        match serving.wait_for(Option::is_some).await {
            Ok(service) => service.as_ref().map_or(Boot(0), |service| service.boot),
            // It ended before it had one.
            Err(_) => Boot(0),
        }
    }

    /// What the node does before it stops gracefully.
    #[must_use]
    pub fn leaving(&self) -> Leaving {
        Leaving {
            node: self.node,
            raft: self.raft.clone(),
            ledger: self.ledger.clone(),
            serving: self.serving.clone(),
        }
    }

    /// Asks the node to stop; [`Server::ended`] waits for it.
    pub fn stop(&self) {
        self.fatal.stop(StopReason::Asked);
    }

    /// Returns a function that does what [`Server::stop`] does, for use while [`Server::ended`] runs.
    pub fn stopper(&self) -> impl FnOnce() + Send + use<> {
        let fatal = self.fatal.clone();
        move || fatal.stop(StopReason::Asked)
    }

    /// Waits until the node is asked to stop or must, and closes everything.
    ///
    /// # Errors
    /// [`ServerError`] with the reason, when it had to.
    pub fn ended(mut self) -> BoxFuture<'static, Result<(), ServerError>> {
        Box::pin(async move {
            let reason = self.fatal.reason().await;
            match &reason {
                StopReason::Asked => tracing::info!(node = %self.node, "the node is shutting down"),
                StopReason::Removed => {
                    tracing::warn!(
                        node = %self.node,
                        "the node was removed from the cluster and is shutting down"
                    );
                }
                StopReason::Fatal(words)
                | StopReason::Unfit(words)
                | StopReason::Storage(words) => {
                    tracing::error!(node = %self.node, words, "the node must stop");
                }
            }
            // The issuer returns its pools and hands its buckets over, for which Raft must still run.
            drop(tokio::time::timeout(8 * STOP_DEADLINE, &mut self.issuer_task).await);
            if reason == StopReason::Asked {
                self.leaving().hand_over_leadership().await;
            }
            self.raft.shutdown().await;
            self.endpoint.close("the node is shutting down").await;
            let ended = async { while self.parts.join_next().await.is_some() {} };
            drop(tokio::time::timeout(STOP_DEADLINE, ended).await);
            self.parts.shutdown().await;
            let Self {
                store,
                raft,
                serving,
                node,
                ..
            } = self;
            drop((raft, serving));
            // Its last checkpoint blocks on the disk.
            drop(tokio::task::spawn_blocking(move || drop(store)).await);
            match reason {
                StopReason::Asked => Ok(()),
                StopReason::Storage(words) => Err(ServerError::Storage(words)),
                StopReason::Removed => Err(ServerError::Removed(node)),
                StopReason::Unfit(words) => Err(ServerError::Unfit(words)),
                StopReason::Fatal(words) => Err(ServerError::Fatal(words)),
            }
        })
    }

    /// Stops immediately without notifying other nodes, so that it looks like a crash. The data
    /// directory is released.
    #[doc(hidden)]
    pub fn abandon(mut self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.issuer_task.abort();
            self.parts.abort_all();
            self.raft.shutdown().await;
            self.parts.shutdown().await;
        })
    }
}

/// The first phase of a graceful shutdown. Other nodes take over leadership and slots before this
/// one stops, so that clients do not wait for an election or a takeover.
pub struct Leaving {
    node: NodeId,
    raft: RaftNode,
    ledger: SharedLedger,
    serving: Serving,
}

impl Leaving {
    /// Hands leadership and slots over, as far as others take them in time.
    pub fn leave(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if self.is_only_voter() {
                return;
            }
            self.hand_over_leadership().await;
            let service = self.serving.borrow().clone();
            if let Some(service) = service
                && !service.leave().await
            {
                tracing::warn!(
                    node = %self.node,
                    "not all slots were taken over; the rest will be reassigned after this node \
                     stops"
                );
            }
        })
    }

    fn is_only_voter(&self) -> bool {
        self.raft.standing().borrow().voters.iter().eq([&self.node])
    }

    /// Lets another voter lead, so that the cluster does not wait for an election.
    async fn hand_over_leadership(&self) {
        let has_others = {
            let standing = self.raft.standing();
            let standing = standing.borrow();
            standing.is_leader && standing.voters.iter().any(|voter| *voter != self.node)
        };
        if !has_others {
            return;
        }
        let drained = self.ledger.read().drained().collect();
        // Choose a live voter. A transfer to one that is down would end in an election anyway.
        match self.raft.heir(&drained).await {
            Some(heir) => self.raft.hand_over_leadership(heir.node).await,
            None => {
                tracing::warn!("cannot transfer leadership, because no other voter is responding");
            }
        }
    }
}

fn check_identity(config: &ServerConfig, tls: &Tls) -> Result<(), ServerError> {
    let found = tls.identity();
    if found.cluster().as_str() == config.cluster && found.node_id() == Some(config.node_id()) {
        return Ok(());
    }
    Err(ServerError::OtherNode {
        file: config.tls.certificate.display().to_string(),
        found: Box::new(found.clone()),
        expected: format!("node {} of cluster {}", config.node, config.cluster),
    })
}

async fn open_store(
    config: &ServerConfig,
    ledger: &SharedLedger,
) -> Result<Arc<Store>, ServerError> {
    let (config, machine) = (config.store_config(FIRST_INCARNATION), ledger.machine());
    match tokio::task::spawn_blocking(move || Store::open(&config, machine)).await {
        Ok(opened) => Ok(Arc::new(opened?)),
        Err(error) => Err(ServerError::Fatal(format!(
            "opening the data directory failed: {error}"
        ))),
    }
}

/// The ports of a node, taken before anything else is touched.
struct Listeners {
    endpoint: Endpoint,
    quic: SocketAddr,
    admin: AdminListener,
    metrics: Option<AdminListener>,
    portal: Option<AdminListener>,
}

impl Listeners {
    async fn open(config: &ServerConfig, tls: &Tls) -> Result<Self, ServerError> {
        let admin = AdminListener::bind("listen.admin", config.listen.admin).await?;
        let metrics = match config.listen.metrics {
            Some(address) => Some(AdminListener::bind("listen.metrics", address).await?),
            None => None,
        };
        let portal = match config.listen.portal {
            Some(address) => Some(AdminListener::bind("listen.portal", address).await?),
            None => None,
        };
        let address = config.listen.quic;
        let endpoint = Endpoint::listen(address, tls, &Protocol::ALL)?;
        let quic = endpoint
            .local_addr()
            .map_err(|source| ListenError { address, source })?;
        Ok(Self {
            endpoint,
            quic,
            admin,
            metrics,
            portal,
        })
    }
}

async fn start_raft(
    config: &ServerConfig,
    store: Arc<Store>,
    endpoint: &Endpoint,
    coordinator: &Arc<Coordinator>,
) -> Result<RaftNode, StartError> {
    let (clock, asked) = (coordinator.clone(), coordinator.clone());
    let hooks = RaftHooks {
        time: Arc::new(move || clock.ledger_time()),
        on_confirm: Arc::new(move |from, question| asked.handle_question(from, question)),
    };
    let peers =
        Arc::new(Peers::new(endpoint.clone()).with_addresses(config.configured_addresses()));
    let settings = config.raft_settings();
    RaftNode::start(&config.cluster, config.node, store, peers, &settings, hooks).await
}

/// Opens the data directory, starts Raft, and returns what the node's tasks share.
async fn open_state(
    config: &ServerConfig,
    version: u32,
    (pepper, tls): (Pepper, Tls),
    listeners: &Listeners,
    serving: Serving,
    fatal: &Fatal,
) -> Result<Arc<admin::AdminState>, ServerError> {
    let (cluster, node) = (Name::new(&config.cluster)?, config.node_id());
    let portal = Portal::new(
        &config.portal,
        listeners.portal.as_ref().map(|it| it.address),
    )?;
    let ledger = SharedLedger::up_to_version(FIRST_INCARNATION, version);
    let store = open_store(config, &ledger).await?;
    let lineage = crate::storage::lineage::read(&config.data_dir)?;
    listeners.endpoint.set_lineage(lineage);
    let coordinator = Arc::new(Coordinator::new(node, ledger.clone(), fatal.clone()));
    // Raft replays the committed entries as it starts, so it may stop at one here.
    let raft = start_raft(config, store.clone(), &listeners.endpoint, &coordinator)
        .await
        .map_err(|error| store.too_old().map_or(error.into(), ServerError::Unfit))?;
    let consensus: Arc<dyn Consensus> = Arc::new(raft.clone());
    Ok(Arc::new(admin::AdminState {
        cluster,
        plain_http_on_loopback: config.admin.plain_http_on_loopback,
        recording: Arc::default(),
        latency: admin::Latency::default(),
        backups: Arc::default(),
        portal,
        scanning: tokio::sync::Mutex::default(),
        backup_schedule: (config.backup.clone())
            .map(|section| BackupSchedule::new(section, &config.cluster, &store)),
        node,
        ledger,
        proposer: Proposer::new(consensus.clone()),
        consensus,
        pepper,
        serving,
        issuer_counts: Arc::default(),
        store,
        data_dir: config.data_dir.clone(),
        configured: config.configured_addresses(),
        raft,
        coordinator,
        tls,
        endpoint: listeners.endpoint.clone(),
        changing_members: tokio::sync::Mutex::default(),
    }))
}
