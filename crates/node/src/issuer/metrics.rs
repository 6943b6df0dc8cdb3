//! Copies what the service's state machine counts to where metrics and status read it.

use super::subject_memory::{BudgetMetrics, BudgetWatch};
use crate::machine::AlarmCounts;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tollgate_core::base::time::Mono;
use tollgate_core::ledger::Ledger;
use tollgate_node_core::service::Service;

/// The time between two sums over all pools.
const SUM_EVERY_MS: u64 = 2000;

/// What the task counts, for metrics and status.
#[derive(Debug, Default)]
pub struct IssuerMetrics {
    /// Units granted.
    pub granted: AtomicU64,
    /// Units stranded in pools of ended epochs.
    pub stranded: AtomicU64,
    /// Units in pools now.
    pub pooled: AtomicU64,
    /// Recalls sent.
    pub recalls: AtomicU64,
    /// Lease lines that surrendered more than their edge can have had.
    pub overstated: AtomicU64,
    /// Requests that were dropped while they waited for this replica to catch up.
    pub held_dropped: AtomicU64,
    /// Edges connected now.
    pub connected: AtomicU64,
    /// Shares sent to edges, including repeats.
    pub shares: AtomicU64,
    /// Checks that central buckets served.
    pub served: AtomicU64,
    /// Checks that central buckets refused.
    pub refused: AtomicU64,
    /// Checks that a central bucket served but that did not pass.
    pub unused: AtomicU64,
    /// Times that a rate became saturated.
    pub used_up: AtomicU64,
    /// Times that the shares of a rate were recalled.
    pub recalled: AtomicU64,
    /// Epochs that started with the previous epoch's buckets, or were their slot's first.
    pub inherited: AtomicU64,
    /// Rates that are divided now.
    pub divided: AtomicU64,
    /// Lease requests received.
    pub leases: AtomicU64,
    /// `Resolve` requests received.
    pub resolves: AtomicU64,
    /// Valid keys that were refused to an edge too old for their plan.
    pub withheld: AtomicU64,
    /// Positions proposed.
    pub positions: AtomicU64,
    /// Positions of unknown outcome.
    pub positions_unknown: AtomicU64,
    /// Answers and recalls dropped because a connection's queue was full or gone.
    pub dropped: AtomicU64,
    /// The memory for the rates and permits of subjects.
    pub subject_rates: BudgetMetrics,
    /// The memory for their quotas.
    pub subject_quotas: BudgetMetrics,
    /// Reports answered with `Settled`.
    pub reports_settled: AtomicU64,
    /// Reports answered otherwise.
    pub reports_refused: AtomicU64,
    /// Requests of edges that could not be served, or whose outcome is unknown.
    pub unavailable: AtomicU64,
    /// Bare buckets now.
    pub quiet_subjects: AtomicU64,
}

/// Keeps [`IssuerMetrics`] up to date.
pub(super) struct Publisher {
    metrics: Arc<IssuerMetrics>,
    /// The answers of the issuer and the divider that found their queue full, and the other answers.
    pub(super) dropped: u64,
    pub(super) unavailable: u64,
    quotas_budget: u64,
    rates_watch: BudgetWatch,
    quotas_watch: BudgetWatch,
    sums_at: Mono,
    /// The log index and the numbers of requests at the last sum. Pools change only with those.
    summed: Option<[u64; 3]>,
}

impl Publisher {
    pub(super) fn new(metrics: Arc<IssuerMetrics>, quotas_budget: u64) -> Self {
        Self {
            metrics,
            dropped: 0,
            unavailable: 0,
            quotas_budget,
            rates_watch: BudgetWatch::new("rates_mib"),
            quotas_watch: BudgetWatch::new("quotas_mib"),
            sums_at: Mono(0),
            summed: None,
        }
    }

    pub(super) fn publish(
        &mut self,
        now: Mono,
        service: &Service,
        ledger: &Ledger,
        alarms: &AlarmCounts,
    ) {
        let (to, own) = (&*self.metrics, service.counts());
        let (issuer, divider) = (service.issuer().counts(), service.divider().counts());
        let store = |(metric, value): (&AtomicU64, u64)| metric.store(value, Ordering::Relaxed);
        let counts = [
            (&to.granted, issuer.granted),
            (&to.stranded, issuer.stranded),
            (&to.recalls, issuer.recalls),
            (&to.overstated, issuer.overstated),
            (&to.held_dropped, issuer.held_dropped),
            (&to.shares, divider.shares),
            (&to.served, divider.served),
            (&to.refused, divider.refused),
            (&to.unused, divider.unused),
            (&to.used_up, divider.used_up),
            (&to.recalled, divider.recalled),
            (&to.inherited, divider.inherited),
            (&to.leases, own.leases),
            (&to.resolves, own.resolves),
            (&to.withheld, own.withheld),
            (&to.positions, own.positions),
            (&to.positions_unknown, own.positions_unknown),
            (&to.reports_settled, own.reports_settled),
            (&to.reports_refused, own.reports_refused),
            (&to.dropped, own.dropped + self.dropped),
            (&to.unavailable, own.unavailable + self.unavailable),
            (&to.subject_rates.turned_away, own.rates_turned_away),
            (&to.subject_quotas.turned_away, own.quotas_turned_away),
            (&to.connected, service.edges() as u64),
        ];
        counts.into_iter().for_each(store);
        if now < self.sums_at {
            return;
        }
        self.sums_at = now.plus_ms(SUM_EVERY_MS);
        let state = [ledger.index(), own.leases, own.resolves];
        if self.summed.replace(state) != Some(state) {
            store((&to.pooled, service.issuer().pooled()));
        }
        store((&to.divided, service.divider().accounts() as u64));
        store((
            &to.quiet_subjects,
            service.divider().quiet_subjects() as u64,
        ));
        let rates = service.divider().subject_fullness();
        self.rates_watch.see(&rates, &to.subject_rates, alarms);
        let quotas = ledger.subject_memory().fullness(self.quotas_budget);
        self.quotas_watch.see(&quotas, &to.subject_quotas, alarms);
    }
}
