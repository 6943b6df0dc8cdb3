//! Starts an [`Edge`]: loads the certificates, opens the journal, and spawns the driver and its
//! links.

use super::Edge;
use crate::api::config::{ConfigError, EdgeConfig};
use crate::cache::PrincipalCache;
use crate::driver::journal::{Journal, JournalEntry, JournalError};
use crate::driver::link::run_links;
use crate::driver::{ASKS_MAX, Driver, EVENTS_MAX, Inputs, addresses};
use crate::principal::credential::HashKeys;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tollgate_core::base::ids::Nonce;
use tollgate_wire::identity::Role;
use tollgate_wire::quic::{Endpoint, ListenError};
use tollgate_wire::tls::{Tls, TlsError};

/// Why an edge cannot start. Retrying does not help with any of these.
#[derive(Debug, thiserror::Error)]
pub enum EdgeError {
    /// The configuration is invalid.
    #[error("configuration: {0}")]
    Config(#[from] ConfigError),
    /// The certificates cannot be loaded.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The certificate belongs to another cluster than the one in the configuration.
    #[error(
        "`cluster` is `{configured}`, but the certificate is for {found}: use the certificate of this cluster"
    )]
    OtherCluster {
        /// The cluster in the configuration.
        configured: String,
        /// The identity in the certificate.
        found: String,
    },
    /// The journal cannot be opened.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// The UDP socket cannot be opened.
    #[error(transparent)]
    Socket(#[from] ListenError),
    /// The operating system's random number generator failed.
    #[error("the system's random number generator failed: {0}")]
    Randomness(getrandom::Error),
}

impl Edge {
    /// Starts an edge, which connects in the background and keeps retrying. Use [`Edge::ready`] to
    /// wait for it.
    ///
    /// Call this inside a tokio runtime that has timers and I/O enabled.
    ///
    /// # Errors
    /// Returns an [`EdgeError`] for a problem on this machine. An unreachable cluster is not an
    /// error.
    pub async fn connect(config: EdgeConfig) -> Result<Self, EdgeError> {
        config.validate()?;
        let tls = Tls::load((&config.tls).into(), Role::Edge)?;
        if *tls.identity().cluster() != config.cluster {
            let (configured, found) = (config.cluster.to_string(), tls.identity().to_string());
            return Err(EdgeError::OtherCluster { configured, found });
        }
        let drawn = getrandom::u64().map_err(EdgeError::Randomness)?;
        let (journal, nonce) = match config.journal.clone() {
            Some(path) => {
                let (cluster, identity) = (config.cluster.clone(), tls.identity().name().clone());
                let open = move || open_journal(&path, &cluster, &identity, drawn);
                let opened = tokio::task::spawn_blocking(open).await;
                let (journal, nonce) = opened.map_err(|error| JournalError::Io {
                    path: config.journal.clone().unwrap_or_default(),
                    source: std::io::Error::other(error),
                })??;
                (Some(journal), nonce)
            }
            None => (None, Nonce(0).next_start(drawn)),
        };
        Self::start(config, &tls, journal, nonce)
    }

    /// Spawns the tasks. It is not `async`, because async functions are compiled again in every
    /// program that awaits them.
    fn start(
        config: EdgeConfig,
        tls: &Tls,
        journal: Option<Journal>,
        nonce: Nonce,
    ) -> Result<Self, EdgeError> {
        let endpoint = Endpoint::dialling(tls)?;
        let max_stale_ms = u64::try_from(config.max_stale.as_millis()).unwrap_or(u64::MAX);
        let hash_keys = HashKeys::draw().map_err(EdgeError::Randomness)?;
        let cache = Arc::new(PrincipalCache::new(hash_keys, max_stale_ms));
        let (asks, asks_in) = mpsc::channel(ASKS_MAX);
        let (events_out, events) = mpsc::channel(EVENTS_MAX);
        let (links, wanted) = watch::channel(addresses(&config.nodes));
        let (status, status_in) = watch::channel(Driver::first_status(&config));
        let mut tasks = JoinSet::new();
        let cluster = config.cluster.clone();
        tasks.spawn(run_links(cluster, endpoint.clone(), wanted, events_out));
        let renewed = tls.clone();
        tasks.spawn(async move {
            loop {
                // The macro would skip the `await` if this log level were disabled.
                let renewal = renewed.renewal().await;
                tracing::warn!("{renewal}");
            }
        });
        let cold_deadline = config.cold_deadline;
        let driver = Driver::new(Inputs {
            config,
            cache: cache.clone(),
            asks: asks_in,
            events,
            links,
            status,
            journal,
            nonce,
        });
        tokio::spawn(async move {
            let end = driver.run().await;
            tasks.shutdown().await;
            endpoint.close("the edge stops").await;
            if let Some((done, left)) = end {
                // The caller of `close` may have stopped waiting.
                let _ = done.send(left);
            }
        });
        Ok(Self {
            tls: Some(tls.clone()),
            ..Self::new(cache, asks, status_in, cold_deadline)
        })
    }
}

/// Opens the journal and writes a new start number to it.
fn open_journal(
    path: &std::path::Path,
    cluster: &tollgate_core::model::account::Name,
    identity: &tollgate_core::model::account::Name,
    drawn: u64,
) -> Result<(Journal, Nonce), JournalError> {
    let mut journal = Journal::open(path, cluster, identity)?;
    let nonce = journal.kept().nonce.next_start(drawn);
    journal.append(&[JournalEntry::Start(nonce)])?;
    Ok((journal, nonce))
}
