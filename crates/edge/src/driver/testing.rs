//! A driver without nodes, for unit tests that call its methods directly.

use super::link::Event;
use super::registry::Origin;
use super::{Driver, DriverRequest, Inputs};
use crate::api::config::{EdgeConfig, TlsConfig};
use crate::api::status::Status;
use crate::cache::PrincipalCache;
use crate::cells::share::ShareCell;
use crate::principal::Caller;
use crate::principal::credential::{Hash, HashKeys, Presented};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tollgate_core::base::ids::Nonce;
use tollgate_core::base::time::{LedgerTime, Mono};
use tollgate_core::model::account::{AccountId, Name};
use tollgate_core::model::principal::Principal as PrincipalInfo;

/// A driver whose cache was confirmed at `now`.
pub(crate) fn driver(now: Mono, max_stale_ms: u64) -> Driver {
    let config = EdgeConfig {
        cluster: Name::new("c").unwrap(),
        nodes: Vec::new(),
        tls: TlsConfig {
            ca: PathBuf::new(),
            certificate: PathBuf::new(),
            key: PathBuf::new(),
        },
        journal: None,
        journal_interval: Duration::from_secs(1),
        report_spacing: Duration::from_secs(1),
        keepalive: Duration::from_secs(1),
        cold_deadline: Duration::ZERO,
        max_stale: Duration::from_millis(max_stale_ms),
    };
    let cache = PrincipalCache::new(HashKeys::new((1, 2)), max_stale_ms);
    cache.set_open(true);
    cache.set_fresh_at(now);
    Driver::new(Inputs {
        cache: Arc::new(cache),
        asks: mpsc::channel(1).1,
        events: mpsc::channel(1).1,
        links: watch::Sender::default(),
        status: watch::channel(Driver::first_status(&config)).0,
        journal: None,
        nonce: Nonce(1),
        config,
    })
}

pub(crate) fn presented(caller: &Caller) -> Presented {
    Presented {
        key: caller.key.clone(),
        environment: Some(caller.environment),
        secret_sha256: [0; 32],
        slot: Some(caller.slot()),
    }
}

impl Driver {
    /// Adds a caller as if a node had resolved its credential.
    pub(crate) fn add(&mut self, now: Mono, hash: Hash, info: &PrincipalInfo) -> Arc<Caller> {
        let caller = self.plans.caller(info);
        self.set_up(
            now,
            hash,
            caller.clone(),
            Origin::Presented(presented(&caller)),
        );
        caller
    }

    pub(crate) fn add_idle(&mut self, credential: &str, info: &PrincipalInfo) {
        assert!(self.idle.add(
            self.cache.hash(credential),
            (info.clone(), Arc::default()),
            LedgerTime(0)
        ));
    }

    /// Marks the idle callers of a customer as changed in the catalog.
    pub(crate) fn outdate_idle(&mut self, customer: &str) {
        self.idle
            .note_changes(Some(&[Name::new(customer).unwrap()]));
    }

    /// Handles a request to resolve a credential, and returns true if a node is to be asked.
    pub(crate) fn looks_up(&mut self, request: DriverRequest) -> bool {
        let DriverRequest::Resolve(asker) = request else {
            return false;
        };
        let hash = asker.hash;
        self.resolve(crate::base::clock::now(), asker);
        self.resolves.has(hash)
    }

    pub(crate) fn share(&self, account: &AccountId) -> ShareCell {
        self.rates.sharer.cell(account).unwrap().clone()
    }

    /// What a handle reads of this driver.
    pub(crate) fn outputs(&self) -> (Arc<PrincipalCache>, watch::Receiver<Status>) {
        (self.cache.clone(), self.status.subscribe())
    }

    /// Runs the driver until one of the returned senders is dropped.
    pub(crate) fn spawn(mut self) -> (mpsc::Sender<DriverRequest>, mpsc::Sender<Event>) {
        let (asks, events);
        ((asks, self.asks), (events, self.events)) = (mpsc::channel(8), mpsc::channel(8));
        tokio::spawn(self.run());
        (asks, events)
    }
}
