//! A node's `/metrics` page. No label names a customer, because their number is unbounded.

use super::{AdminState, status};
use crate::base::clock;
use crate::issuer::IssuerMetrics;
use crate::issuer::subject_memory::BudgetMetrics;
use crate::service::Service;
use axum::extract::State;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tollgate_http::metrics::MetricsPage;

fn load(counter: &AtomicU64) -> u64 {
    counter.load(Ordering::Relaxed)
}

pub(super) async fn metrics(State(state): State<Arc<AdminState>>) -> MetricsPage {
    let mut page = MetricsPage::default();
    page.build_info();
    page.process().await;
    raft(&mut page, &state);
    storage(&mut page, &state);
    ledger(&mut page, &state);
    issuer(&mut page, &state);
    subjects(&mut page, &state);
    state.latency.add_metrics(&mut page);
    super::delivery::add_metrics(&mut page, &state);
    if let Some(schedule) = &state.backup_schedule {
        schedule.add_metrics(&mut page);
    }
    let serving = state.serving.borrow().clone();
    page.gauge(
        "tollgate_serving",
        "1 if this node is serving edges, otherwise 0.",
        serving.is_some(),
    );
    if let Some(serving) = serving {
        service(&mut page, &serving, &state.issuer_counts);
    }
    page.certificate_expiry(state.tls.expires());
    page.certificate_reload(state.tls.reload_failed());
    page
}

fn raft(page: &mut MetricsPage, state: &AdminState) {
    let standing = state.consensus.standing().borrow().clone();
    let applied = state.consensus.applied().borrow().unwrap_or(0);
    let transfer = state.consensus.transfer();
    page.gauge(
        "tollgate_raft_term",
        "The current Raft term.",
        standing.term,
    );
    page.gauge(
        "tollgate_raft_is_leader",
        "1 if this node is the leader, otherwise 0.",
        standing.is_leader,
    );
    page.gauge(
        "tollgate_raft_has_leader",
        "1 if this node knows a leader, otherwise 0.",
        standing.leader.is_some(),
    );
    page.gauge(
        "tollgate_raft_last_log_index",
        "Index of the last log entry.",
        standing.last_index,
    );
    page.gauge(
        "tollgate_raft_first_log_index",
        "Index of the first log entry. A member that needs an earlier entry is sent a snapshot.",
        standing.first_index,
    );
    page.gauge(
        "tollgate_raft_committed_index",
        "Index of the last committed log entry.",
        standing.committed_index,
    );
    page.gauge(
        "tollgate_raft_applied_index",
        "Index of the last applied log entry.",
        applied,
    );
    page.gauge(
        "tollgate_raft_snapshot_bytes",
        "Size of the latest snapshot that a leader started sending to this node.",
        transfer.bytes,
    );
    page.gauge(
        "tollgate_raft_snapshot_received_bytes",
        "Bytes received of the latest snapshot.",
        transfer.received,
    );
    page.gauge(
        "tollgate_raft_snapshot_under_way",
        "1 while a snapshot is being received or installed, otherwise 0.",
        transfer.is_under_way,
    );
    page.histogram(
        "tollgate_raft_commit_duration_seconds",
        "Time that this node took, as the leader, to commit and apply a round of log entries.",
        state.raft.commit_duration(),
    );
}

fn storage(page: &mut MetricsPage, state: &AdminState) {
    page.counter(
        "tollgate_log_syncs_total",
        "Times the log was synced to disk.",
        load(&state.store.flush_counts().syncs),
    );
    page.counter(
        "tollgate_log_appended_bytes_total",
        "Bytes appended to the log.",
        state.store.appended_bytes(),
    );
    let (free, size) = status::disk(state);
    if let Some(size) = size {
        page.gauge(
            "tollgate_disk_size_bytes",
            "Size of the file system of the data directory.",
            size,
        );
    }
    if let Some(free) = free {
        page.gauge(
            "tollgate_disk_free_bytes",
            "Free space on the file system of the data directory.",
            free,
        );
    }
}

fn ledger(page: &mut MetricsPage, state: &AdminState) {
    let ledger = state.ledger.read();
    if let Some(cluster) = ledger.cluster_id() {
        let is_intended = cluster.incarnation.0 > 1 || cluster.adopts_edges;
        page.gauge(
            "tollgate_cluster_fingerprint",
            "A number that changes when a cluster is founded anew. It is 0 after a restore or an adoption.",
            // Prometheus keeps only 53 bits of a number.
            if is_intended { 0 } else { (cluster.id.0 >> 16) | 1 },
        );
    }
    let sizes = ledger.sizes();
    let owners = || {
        ledger
            .routes()
            .map(|route| route.owner.map(|(node, _)| node))
    };
    let owned = owners().filter(|owner| *owner == Some(state.node)).count();
    let unowned = owners().filter(Option::is_none).count();
    page.gauge(
        "tollgate_cluster_version",
        "The cluster version in force.",
        u64::from(ledger.cluster_version()),
    );
    page.gauge(
        "tollgate_cluster_version_supported",
        "The newest cluster version that this node supports.",
        u64::from(ledger.supported_version()),
    );
    page.seconds(
        "tollgate_ledger_time_seconds",
        "The ledger's clock, as a Unix time.",
        Some(Duration::from_millis(ledger.time().0)),
    );
    page.gauge(
        "tollgate_ledger_accounts",
        "Accounts stored in the ledger.",
        sizes.accounts as u64,
    );
    page.gauge(
        "tollgate_ledger_sessions",
        "Edge sessions stored in the ledger.",
        sizes.sessions_known as u64,
    );
    page.gauge(
        "tollgate_ledger_sessions_absent",
        "Open sessions whose edge is not responding because it was killed or is unreachable.",
        sizes.sessions_absent as u64,
    );
    page.gauge(
        "tollgate_suspense_units",
        "Units of usage that were reported under names which are not in the catalog.",
        ledger.suspense_units(),
    );
    page.gauge(
        "tollgate_lost_units",
        "Outstanding quota units that were lost in a crash and have not been written off.",
        ledger.lost_units(),
    );
    page.gauge(
        "tollgate_slots_owned",
        "Slots for which this node is the issuer.",
        owned as u64,
    );
    page.gauge(
        "tollgate_slots_unowned",
        "Slots without an issuer.",
        unowned as u64,
    );
    drop(ledger);
    let alarms = state.ledger.alarms().all();
    page.counters(
        "tollgate_alarms_total",
        "Alarms since this node started, by kind.",
        alarms.map(|(kind, count)| (vec![("kind", kind.to_owned())], count)),
    );
}

fn issuer(page: &mut MetricsPage, state: &AdminState) {
    let counts = &state.issuer_counts;
    page.counter(
        "tollgate_issuer_granted_units_total",
        "Quota units leased to edges.",
        load(&counts.granted),
    );
    page.counter(
        "tollgate_issuer_stranded_units_total",
        "Units that were left in the issuer's pools when their epoch ended.",
        load(&counts.stranded),
    );
    page.counter(
        "tollgate_issuer_recalls_total",
        "Recalls of leased units sent to edges.",
        load(&counts.recalls),
    );
    page.counter(
        "tollgate_issuer_overstated_total",
        "Lease lines in which an edge returned more units than it can have held.",
        load(&counts.overstated),
    );
    page.counter(
        "tollgate_issuer_held_dropped_total",
        "Requests dropped while they waited for this node's replica to catch up.",
        load(&counts.held_dropped),
    );
    page.counter(
        "tollgate_issuer_leases_total",
        "Lease requests received.",
        load(&counts.leases),
    );
    page.counter(
        "tollgate_issuer_resolves_total",
        "Credential lookups received.",
        load(&counts.resolves),
    );
    page.counter(
        "tollgate_issuer_withheld_keys_total",
        "Lookups of valid keys that were refused because the edge is too old for their plan.",
        load(&counts.withheld),
    );
    page.counter(
        "tollgate_issuer_positions_total",
        "Positions proposed, which move units between the ledger and the issuer's pools.",
        load(&counts.positions),
    );
    page.counter(
        "tollgate_issuer_positions_unknown_total",
        "Proposed positions whose outcome is unknown.",
        load(&counts.positions_unknown),
    );
    page.counter(
        "tollgate_issuer_dropped_total",
        "Messages to edges that were dropped.",
        load(&counts.dropped),
    );
    page.gauge(
        "tollgate_issuer_pooled_units",
        "Units in the issuer's pools, ready to be leased.",
        load(&counts.pooled),
    );
    page.counter(
        "tollgate_issuer_shares_total",
        "Rate shares sent to edges, including repeats.",
        load(&counts.shares),
    );
    let asks = [("served", &counts.served), ("refused", &counts.refused)];
    page.counters(
        "tollgate_issuer_asks_total",
        "Checks that asked the issuer because their edge's rate share was too small, by result.",
        asks.map(|(result, count)| (vec![("result", result.to_owned())], load(count))),
    );
    page.counter(
        "tollgate_issuer_asks_unused_total",
        "Served asks whose units were refunded because another limit refused the check.",
        load(&counts.unused),
    );
    page.counter(
        "tollgate_issuer_rates_used_up_total",
        "Times demand exceeded a rate for seconds, so that edges refuse without asking.",
        load(&counts.used_up),
    );
    page.counter(
        "tollgate_issuer_rates_recalled_total",
        "Times all shares of a rate were recalled to avoid a refusal. Its checks then ask.",
        load(&counts.recalled),
    );
    page.counter("tollgate_issuer_slots_inherited_total", "Slots whose rate buckets were handed over or started full. After a crash they start empty.", load(&counts.inherited));
    page.gauge(
        "tollgate_issuer_divided_rates",
        "Rate limits that are currently divided between edges.",
        load(&counts.divided),
    );
    page.gauge(
        "tollgate_edges_connected",
        "Edges connected to this node.",
        load(&counts.connected),
    );
}

fn subjects(page: &mut MetricsPage, state: &AdminState) {
    let counts = &state.issuer_counts;
    let by_budget = |figure: fn(&BudgetMetrics) -> &AtomicU64| {
        let budgets = [
            ("rates", &counts.subject_rates),
            ("quotas", &counts.subject_quotas),
        ];
        budgets.map(|(name, it)| (vec![("budget", name.to_owned())], load(figure(it))))
    };
    page.gauge(
        "tollgate_issuer_quiet_subjects",
        "Users, addresses and attribute values that have a bucket which is not full, and no share.",
        load(&counts.quiet_subjects),
    );
    page.gauges(
        "tollgate_subject_memory_bytes",
        "Memory that limits per user, address or attribute take, by budget.",
        by_budget(|it| &it.bytes),
    );
    page.gauges(
        "tollgate_subject_memory_used_percent",
        "The used part of each budget, or of one customer's half of it if that is more.",
        by_budget(|it| &it.percent),
    );
    page.counters(
        "tollgate_subjects_turned_away_total",
        "Times that a new user, address or attribute value found no room, by budget.",
        by_budget(|it| &it.turned_away),
    );
}

fn service(page: &mut MetricsPage, service: &Service, counts: &IssuerMetrics) {
    page.gauge(
        "tollgate_edges_waiting",
        "Edges of a former cluster that refuse to follow this one, counted by name.",
        service.waiting_edges().len() as u64,
    );
    page.counter(
        "tollgate_edge_contacts_total",
        "Connections accepted from edges.",
        load(&service.contacts),
    );
    page.counter(
        "tollgate_edge_violations_total",
        "Connections closed because the edge violated the protocol.",
        load(&service.directory.violations),
    );
    page.counter(
        "tollgate_reports_settled_total",
        "Usage reports posted to the ledger and acknowledged.",
        load(&counts.reports_settled),
    );
    page.counter(
        "tollgate_reports_refused_total",
        "Usage reports that the ledger did not accept.",
        load(&counts.reports_refused),
    );
    page.counter(
        "tollgate_unavailable_total",
        "Requests from edges that were answered as unavailable, with an unknown outcome.",
        load(&counts.unavailable),
    );
    if let Some(age) = service.confirmation.age_ms(clock::mono()) {
        page.seconds(
            "tollgate_confirmed_age_seconds",
            "Time since the leader confirmed this replica. Absent without a valid confirmation.",
            Some(Duration::from_millis(age)),
        );
    }
}
