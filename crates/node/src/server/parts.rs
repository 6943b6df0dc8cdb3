//! Starts the tasks that run beside the issuer's for as long as the node does.

use super::startup::Acceptor;
use super::{Listeners, removal, revocations};
use crate::admin::{self, AdminState};
use crate::base::fatal::Fatal;
use crate::cluster::drained;
use crate::config::ServerConfig;
use crate::delivery::{self, DeliveryContext};
use crate::raft::{RaftNode, give_votes};
use crate::storage::Store;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The tasks of a node. A panic in any of them stops it.
pub(super) struct Parts {
    state: Arc<AdminState>,
    fatal: Fatal,
    pub(super) tasks: JoinSet<()>,
}

impl Parts {
    pub(super) fn new(state: &Arc<AdminState>, fatal: &Fatal) -> Self {
        Self {
            state: state.clone(),
            fatal: fatal.clone(),
            tasks: JoinSet::new(),
        }
    }

    fn spawn(
        &mut self,
        on: &Handle,
        what: &'static str,
        part: impl Future<Output = ()> + Send + 'static,
    ) {
        self.tasks
            .spawn_on(self.fatal.clone().guard(what, part), on);
    }

    /// Starts the tasks that share Raft's runtime.
    pub(super) fn spawn_cluster_tasks(&mut self, admitted: watch::Receiver<bool>) {
        let (state, fatal, here) = (self.state.clone(), self.fatal.clone(), &Handle::current());
        let (raft, ledger, endpoint) = (&state.raft, &state.ledger, &state.endpoint);
        let watching = report_fatal(raft.clone(), state.store.clone(), fatal.clone());
        self.spawn(here, "the task that watches Raft", watching);
        let revoking = revocations::follow(state.clone(), fatal.clone());
        self.spawn(here, "the task that follows revocations", revoking);
        let accepting = Acceptor::new(&state, admitted).accept(endpoint.clone(), fatal.clone());
        self.spawn(here, "the connection acceptor", accepting);
        let coordinating =
            (state.coordinator.clone()).run(state.consensus.clone(), state.proposer.clone());
        self.spawn(here, "the coordinator", coordinating);
        let voting = give_votes(raft.clone(), ledger.clone(), fatal.clone());
        self.spawn(here, "the task that promotes new nodes to voters", voting);
        let relieving = drained::run(raft.clone(), state.node, ledger.clone(), fatal.clone());
        self.spawn(
            here,
            "the task that transfers a drained node's leadership",
            relieving,
        );
        let removal = removal::watch(state.clone(), endpoint.clone(), fatal);
        self.spawn(here, "the task that detects this node's removal", removal);
    }

    /// Starts the HTTP listeners, the deliveries and the backups on another runtime.
    pub(super) fn spawn_other_tasks(
        &mut self,
        config: &ServerConfig,
        listeners: Listeners,
        other: &Handle,
    ) {
        let (state, fatal) = (self.state.clone(), self.fatal.clone());
        if let Some(schedule) = state.backup_schedule.clone() {
            let taking = schedule.run(state.consensus.clone(), state.ledger.clone(), fatal.clone());
            self.spawn(other, "the task that takes backups", taking);
        }
        let senders = Arc::new(DeliveryContext {
            ledger: state.ledger.clone(),
            store: state.store.clone(),
            consensus: state.consensus.clone(),
            proposer: state.proposer.clone(),
            pepper: state.pepper.clone(),
        });
        let delivering = delivery::run(senders, config.delivery.clone(), fatal.clone());
        self.spawn(
            other,
            "the task that sends to sinks and webhooks",
            delivering,
        );
        let (renewals, stops) = (state.tls.clone().keep_renewed(), fatal.clone());
        let renewing = async move {
            tokio::select! {
                () = stops.stopping() => {}
                () = renewals => {}
            }
        };
        self.spawn(other, "the certificate reloader", renewing);
        let serving = admin::serve(
            listeners.admin,
            state.tls.clone(),
            state.clone(),
            fatal.clone(),
        );
        self.spawn(other, "the admin listener", serving);
        if let Some(metrics) = listeners.metrics {
            let serving = admin::serve_metrics(metrics, state.clone(), fatal.clone());
            self.spawn(other, "the metrics listener", serving);
        }
        if let Some(portal) = listeners.portal {
            self.spawn(
                other,
                "the portal's listener",
                admin::portal::serve(portal, state, fatal),
            );
        }
    }
}

async fn report_fatal(raft: RaftNode, store: Arc<Store>, fatal: Fatal) {
    let mut reason = raft.fatal();
    tokio::select! {
        found = reason.wait_for(Option::is_some) => {
            let Ok(words) = found else { return };
            let words = words.clone().unwrap_or_default();
            if let Some(words) = store.too_old() {
                fatal.report_unfit(words);
            } else if store.failure().borrow().is_some() || raft.stopped_by_storage() {
                fatal.report_storage(words);
            } else {
                fatal.report(words);
            }
        }
        () = fatal.stopping() => {}
    }
}
