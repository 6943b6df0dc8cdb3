# Alert rules for Prometheus. docs/operations/alerts.md says what to do about each alert.
# They expect the jobs and the label `tollgate_cluster` of prometheus.yml.
# After a change, run `promtool test rules alerts.test.yml`.
groups:
  - name: tollgate-cluster
    rules:
      # A node has this metric only while a leader with a majority confirms its state.
      - alert: TollgateClusterUnavailable
        expr: |
          count by (tollgate_cluster) (up{job="tollgate-node"})
          unless on (tollgate_cluster) tollgate_confirmed_age_seconds
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node of cluster {{ $labels.tollgate_cluster }} is in contact with a majority."
          runbook: docs/operations/alerts.md#tollgateclusterunavailable

      # Edges that have lost their journals too do not complain, but the fingerprint still changes.
      - alert: TollgateClusterReplaced
        expr: |
          max by (tollgate_cluster) (tollgate_edges_waiting) > 0
          or
          (max by (tollgate_cluster) (tollgate_cluster_fingerprint) > 0)
            != max by (tollgate_cluster) (last_over_time(tollgate_cluster_fingerprint[1d] offset 1h))
        labels: {severity: critical}
        annotations:
          summary: "The nodes of cluster {{ $labels.tollgate_cluster }} run without its data."
          runbook: docs/operations/alerts.md#tollgateclusterreplaced

      - alert: TollgateNodeDown
        expr: up{job="tollgate-node"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} cannot be scraped."
          runbook: docs/operations/alerts.md#tollgatenodedown

      - alert: TollgateNodeNotReady
        expr: |
          up{job="tollgate-node"} == 1
          unless on (job, instance) tollgate_confirmed_age_seconds
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} runs, but cannot serve edges."
          runbook: docs/operations/alerts.md#tollgatenodenotready

      - alert: TollgateSlotsUnowned
        expr: max by (tollgate_cluster) (tollgate_slots_unowned) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Some customers of cluster {{ $labels.tollgate_cluster }} have no node that serves them."
          runbook: docs/operations/alerts.md#tollgateslotsunowned

      # A rolling restart causes at most one election for each node.
      - alert: TollgateFrequentElections
        expr: max by (tollgate_cluster) (changes(tollgate_raft_term[15m])) > 5
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.tollgate_cluster }} has had more than five elections in 15 minutes."
          runbook: docs/operations/alerts.md#tollgatefrequentelections

      - alert: TollgateCommitsSlow
        expr: |
          histogram_quantile(0.99,
            sum by (tollgate_cluster, le) (rate(tollgate_raft_commit_duration_seconds_bucket[5m]))
          ) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "More than 1% of the commits of cluster {{ $labels.tollgate_cluster }} take longer than 250 ms."
          runbook: docs/operations/alerts.md#tollgatecommitsslow

      - alert: TollgateDiskLow
        expr: tollgate_disk_free_bytes / tollgate_disk_size_bytes < 0.15
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Less than 15% of the disk of {{ if eq $labels.job `tollgate-edge` }}edge{{ else }}node{{ end }} {{ $labels.instance }} is free."
          runbook: docs/operations/alerts.md#tollgatedisklow

      # Late usage is billed like any other, so it needs no action.
      - alert: TollgateAlarm
        expr: increase(tollgate_alarms_total{kind!="late"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} has raised the alarm {{ $labels.kind }}."
          runbook: docs/operations/alerts.md#tollgatealarm

      - alert: TollgateSubjectMemoryHigh
        expr: tollgate_subject_memory_used_percent >= 80
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.instance }} will soon have no room for the {{ $labels.budget }} of new users and addresses."
          runbook: docs/operations/alerts.md#tollgatesubjectmemoryhigh

      - alert: TollgateUnitsLost
        expr: max by (tollgate_cluster) (tollgate_lost_units) > 0
        for: 1h
        labels: {severity: info}
        annotations:
          summary: "Customers of cluster {{ $labels.tollgate_cluster }} cannot use units that were lost in a crash."
          runbook: docs/operations/alerts.md#tollgateunitslost

  - name: tollgate-edges
    rules:
      # Service discovery drops the targets of deleted pods, so the rule remembers edges for a day.
      - alert: TollgateNoEdgeUp
        expr: |
          count by (tollgate_cluster) (last_over_time(up{job="tollgate-edge"}[1d]))
          unless on (tollgate_cluster) up{job="tollgate-edge"} == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "No edge of cluster {{ $labels.tollgate_cluster }} is up."
          runbook: docs/operations/alerts.md#tollgatenoedgeup

      - alert: TollgateEdgeDown
        expr: up{job="tollgate-edge"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Edge {{ $labels.instance }} cannot be scraped."
          runbook: docs/operations/alerts.md#tollgateedgedown

      - alert: TollgateEdgeNotReady
        expr: tollgate_edge_ready == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Edge {{ $labels.instance }} is refusing checks or failing open."
          runbook: docs/operations/alerts.md#tollgateedgenotready

      - alert: TollgateEdgeSlotsSilent
        expr: tollgate_edge_slots_silent > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Edge {{ $labels.instance }} gets no answer for some customers."
          runbook: docs/operations/alerts.md#tollgateedgeslotssilent

      - alert: TollgateEdgeIssuersUnknown
        expr: tollgate_edge_issuers_unknown > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Edge {{ $labels.instance }} does not know the address of a node."
          runbook: docs/operations/alerts.md#tollgateedgeissuersunknown

      - alert: TollgateChecksUnavailable
        expr: |
          sum without (verdict, reason) (rate(tollgate_checks_total{reason="unavailable"}[5m]))
          / sum without (verdict, reason) (rate(tollgate_checks_total[5m])) > 0.01
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Edge {{ $labels.instance }} cannot decide more than 1% of its checks."
          runbook: docs/operations/alerts.md#tollgatechecksunavailable

      - alert: TollgateKeysUnknown
        expr: |
          (sum by (tollgate_cluster) (rate(tollgate_checks_total{reason="credential_invalid"}[2m])) > 1)
          / sum by (tollgate_cluster) (rate(tollgate_checks_total[2m])) > 0.95
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The edges of cluster {{ $labels.tollgate_cluster }} call nearly every key invalid."
          runbook: docs/operations/alerts.md#tollgatekeysunknown

      - alert: TollgateFailingOpen
        expr: sum without (verdict, reason) (rate(tollgate_checks_total{reason="emergency"}[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Edge {{ $labels.instance }} admits requests without enforcing their limits."
          runbook: docs/operations/alerts.md#tollgatefailingopen

      # A busy edge nearly always has a report under way, so the rule also asks for progress.
      - alert: TollgateUsageNotReported
        expr: |
          tollgate_edge_unacknowledged_reports > 0
          and rate(tollgate_edge_reports_settled_total[5m]) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The cluster does not acknowledge the usage of edge {{ $labels.instance }}."
          runbook: docs/operations/alerts.md#tollgateusagenotreported

      - alert: TollgateJournalLate
        expr: increase(tollgate_edge_journal_late_total[15m]) > 5
        labels: {severity: warning}
        annotations:
          summary: "The journal of edge {{ $labels.instance }} is often written late."
          runbook: docs/operations/alerts.md#tollgatejournallate

  - name: tollgate-deliveries
    rules:
      # Every node reports the same values, so these rules keep one of them.
      - alert: TollgateDeliveryBehind
        expr: max by (tollgate_cluster, kind, id) (tollgate_delivery_lag_seconds) > 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.kind }} {{ $labels.id }} is more than an hour behind."
          runbook: docs/operations/alerts.md#tollgatedeliverybehind

      - alert: TollgateDeliveryRejected
        expr: max by (tollgate_cluster, kind, id) (tollgate_delivery_rejected) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.kind }} {{ $labels.id }} has rejected something that needs a decision."
          runbook: docs/operations/alerts.md#tollgatedeliveryrejected

      # The count is replicated. A node that catches up after a restart must not look like a new loss.
      - alert: TollgateEventsLost
        expr: delta(max by (tollgate_cluster, kind, id) (tollgate_delivery_lost_total)[1h:1m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.kind }} {{ $labels.id }} has missed events."
          runbook: docs/operations/alerts.md#tollgateeventslost

  - name: tollgate-backups
    rules:
      - alert: TollgateBackupFailing
        expr: tollgate_backup_failing == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} cannot list, write or delete backups."
          runbook: docs/operations/alerts.md#tollgatebackupfailing

      # One node that sees a recent backup is enough. A node that sees none has no age.
      - alert: TollgateBackupStale
        expr: |
          count by (tollgate_cluster) (tollgate_backup_interval_seconds)
          unless on (tollgate_cluster) tollgate_backup_age_seconds < 2 * tollgate_backup_interval_seconds
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.tollgate_cluster }} has no recent backup."
          runbook: docs/operations/alerts.md#tollgatebackupstale

  - name: tollgate-processes
    rules:
      - alert: TollgateCertificateExpiring
        expr: tollgate_certificate_expires_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires within 14 days."
          runbook: docs/operations/alerts.md#tollgatecertificateexpiring

      - alert: TollgateCertificateReloadFailed
        expr: tollgate_certificate_reload_failed > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use its certificate files, and would not start again."
          runbook: docs/operations/alerts.md#tollgatecertificatereloadfailed

      - alert: TollgateRestarting
        expr: changes(process_start_time_seconds{job=~"tollgate-(node|edge)"}[30m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has restarted more than three times in 30 minutes."
          runbook: docs/operations/alerts.md#tollgaterestarting

      - alert: TollgateFileDescriptorsLow
        expr: process_open_fds{job=~"tollgate-(node|edge)"} / process_max_fds > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses more than 80% of its file descriptors."
          runbook: docs/operations/alerts.md#tollgatefiledescriptorslow
