# Tests of alerts.yml for `promtool test rules`. Each series has one sample a minute.
# `0+10x20` rises from 0 in 20 steps of 10, and `1x4` is the value 1 five times.
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  # One confirmed node is enough, and another cluster does not hide the loss.
  - name: TollgateClusterUnavailable
    interval: 1m
    input_series:
      - series: 'up{job="tollgate-node", instance="n1", tollgate_cluster="demo"}'
        values: 1x20
      - series: 'up{job="tollgate-node", instance="n2", tollgate_cluster="demo"}'
        values: 1x4 0x15
      - series: 'up{job="tollgate-node", instance="n3", tollgate_cluster="demo"}'
        values: 1x4 0x15
      - series: 'tollgate_confirmed_age_seconds{job="tollgate-node", instance="n1", tollgate_cluster="demo"}'
        values: 0.1x9 stale
      - series: 'up{job="tollgate-node", instance="n9", tollgate_cluster="other"}'
        values: 1x20
      - series: 'tollgate_confirmed_age_seconds{job="tollgate-node", instance="n9", tollgate_cluster="other"}'
        values: 0.1x20
    alert_rule_test:
      - {eval_time: 9m, alertname: TollgateClusterUnavailable, exp_alerts: []}
      - {eval_time: 10m, alertname: TollgateClusterUnavailable, exp_alerts: []}
      - eval_time: 12m
        alertname: TollgateClusterUnavailable
        exp_alerts:
          - exp_labels: {severity: critical, tollgate_cluster: demo}
            exp_annotations:
              summary: No node of cluster demo is in contact with a majority.
              runbook: docs/operations/alerts.md#tollgateclusterunavailable

  # The edges of `a` complain. Those of `b` do not, and a restore ends the alert.
  - name: TollgateClusterReplaced
    interval: 1m
    input_series:
      - series: 'tollgate_edges_waiting{instance="n1", tollgate_cluster="a"}'
        values: 0x4 2x4 0x90
      - series: 'tollgate_cluster_fingerprint{instance="n2", tollgate_cluster="b"}'
        values: 7x69 9x9 0x20
    alert_rule_test:
      - eval_time: 5m
        alertname: TollgateClusterReplaced
        exp_alerts:
          - exp_labels: {severity: critical, tollgate_cluster: a}
            exp_annotations:
              summary: The nodes of cluster a run without its data.
              runbook: docs/operations/alerts.md#tollgateclusterreplaced
      - {eval_time: 65m, alertname: TollgateClusterReplaced, exp_alerts: []}
      - eval_time: 70m
        alertname: TollgateClusterReplaced
        exp_alerts:
          - exp_labels: {severity: critical, tollgate_cluster: b}
            exp_annotations:
              summary: The nodes of cluster b run without its data.
              runbook: docs/operations/alerts.md#tollgateclusterreplaced
      - {eval_time: 81m, alertname: TollgateClusterReplaced, exp_alerts: []}

  # One client with a wrong key does not fire it, even if no other is calling.
  - name: TollgateKeysUnknown
    interval: 1m
    input_series:
      - series: 'tollgate_checks_total{reason="credential_invalid", tollgate_cluster="a"}'
        values: 0+600x20
      - series: 'tollgate_checks_total{reason="ok", tollgate_cluster="a"}'
        values: 0+600x9 5400x10
      - series: 'tollgate_checks_total{reason="credential_invalid", tollgate_cluster="b"}'
        values: 0+10x20
    alert_rule_test:
      - {eval_time: 9m, alertname: TollgateKeysUnknown, exp_alerts: []}
      - eval_time: 15m
        alertname: TollgateKeysUnknown
        exp_alerts:
          - exp_labels: {severity: critical, tollgate_cluster: a}
            exp_annotations:
              summary: The edges of cluster a call nearly every key invalid.
              runbook: docs/operations/alerts.md#tollgatekeysunknown

  # A restart does not fire it.
  - name: TollgateNodeDown
    interval: 1m
    input_series:
      - series: 'up{job="tollgate-node", instance="n1", tollgate_cluster="demo"}'
        values: 1x4 0x15
      - series: 'up{job="tollgate-node", instance="n2", tollgate_cluster="demo"}'
        values: 1x4 0 0 1x13
      - series: 'up{job="tollgate-edge", instance="e1", tollgate_cluster="demo"}'
        values: 0x20
    alert_rule_test:
      - {eval_time: 6m, alertname: TollgateNodeDown, exp_alerts: []}
      - eval_time: 11m
        alertname: TollgateNodeDown
        exp_alerts:
          - exp_labels: {severity: warning, job: tollgate-node, instance: n1, tollgate_cluster: demo}
            exp_annotations:
              summary: Node n1 cannot be scraped.
              runbook: docs/operations/alerts.md#tollgatenodedown

  # It ignores confirmed nodes and those that are down.
  - name: TollgateNodeNotReady
    interval: 1m
    input_series:
      - series: 'up{job="tollgate-node", instance="n1", tollgate_cluster="demo"}'
        values: 1x20
      - series: 'up{job="tollgate-node", instance="n2", tollgate_cluster="demo"}'
        values: 1x20
      - series: 'up{job="tollgate-node", instance="n3", tollgate_cluster="demo"}'
        values: 0x20
      - series: 'tollgate_confirmed_age_seconds{job="tollgate-node", instance="n1", tollgate_cluster="demo"}'
        values: 0.1x4 stale
      - series: 'tollgate_confirmed_age_seconds{job="tollgate-node", instance="n2", tollgate_cluster="demo"}'
        values: 0.1x20
    alert_rule_test:
      - {eval_time: 8m, alertname: TollgateNodeNotReady, exp_alerts: []}
      - eval_time: 11m
        alertname: TollgateNodeNotReady
        exp_alerts:
          - exp_labels: {severity: warning, job: tollgate-node, instance: n1, tollgate_cluster: demo}
            exp_annotations:
              summary: Node n1 runs, but cannot serve edges.
              runbook: docs/operations/alerts.md#tollgatenodenotready

  # A failover does not fire it.
  - name: TollgateSlotsUnowned
    interval: 1m
    input_series:
      - series: 'tollgate_slots_unowned{job="tollgate-node", instance="n1", tollgate_cluster="demo"}'
        values: 0 0 85 0x6 85x10
      - series: 'tollgate_slots_unowned{job="tollgate-node", instance="n2", tollgate_cluster="demo"}'
        values: 0 0 85 0x6 85x10
    alert_rule_test:
      - {eval_time: 2m, alertname: TollgateSlotsUnowned, exp_alerts: []}
      - {eval_time: 8m, alertname: TollgateSlotsUnowned, exp_alerts: []}
      - eval_time: 13m
        alertname: TollgateSlotsUnowned
        exp_alerts:
          - exp_labels: {severity: critical, tollgate_cluster: demo}
            exp_annotations:
              summary: Some customers of cluster demo have no node that serves them.
              runbook: docs/operations/alerts.md#tollgateslotsunowned

  # A rolling restart of five nodes does not fire it.
  - name: TollgateFrequentElections
    interval: 1m
    input_series:
      - series: 'tollgate_raft_term{job="tollgate-node", instance="n1", tollgate_cluster="demo"}'
        values: 1+1x5 6x20 7+1x10
    alert_rule_test:
      - {eval_time: 10m, alertname: TollgateFrequentElections, exp_alerts: []}
      - eval_time: 35m
        alertname: TollgateFrequentElections
        exp_alerts:
          - exp_labels: {severity: warning, tollgate_cluster: demo}
            exp_annotations:
              summary: Cluster demo has had more than five elections in 15 minutes.
              runbook: docs/operations/alerts.md#tollgatefrequentelections

  # It fires for 5% of slow commits, and not for 0.5%.
  - name: TollgateCommitsSlow
    interval: 1m
    input_series:
      - series: 'tollgate_raft_commit_duration_seconds_bucket{job="tollgate-node", instance="n1", tollgate_cluster="demo", le="0.1"}'
        values: 0+950x30
      - series: 'tollgate_raft_commit_duration_seconds_bucket{job="tollgate-node", instance="n1", tollgate_cluster="demo", le="0.25"}'
        values: 0+950x30
      - series: 'tollgate_raft_commit_duration_seconds_bucket{job="tollgate-node", instance="n1", tollgate_cluster="demo", le="0.5"}'
        values: 0+1000x30
      - series: 'tollgate_raft_commit_duration_seconds_bucket{job="tollgate-node", instance="n1", tollgate_cluster="demo", le="+Inf"}'
        values: 0+1000x30
      - series: 'tollgate_raft_commit_duration_seconds_bucket{job="tollgate-node", instance="n9", tollgate_cluster="other", le="0.1"}'
        values: 0+995x30
      - series: 'tollgate_raft_commit_duration_seconds_bucket{job="tollgate-node", instance="n9", tollgate_cluster="other", le="0.25"}'
        values: 0+995x30
      - series: 'tollgate_raft_commit_duration_seconds_bucket{job="tollgate-node", instance="n9", tollgate_cluster="other", le="0.5"}'
        values: 0+1000x30
      - series: 'tollgate_raft_commit_duration_seconds_bucket{job="tollgate-node", instance="n9", tollgate_cluster="other", le="+Inf"}'
        values: 0+1000x30
    alert_rule_test:
      - {eval_time: 5m, alertname: TollgateCommitsSlow, exp_alerts: []}
      - eval_time: 20m
        alertname: TollgateCommitsSlow
        exp_alerts:
          - exp_labels: {severity: warning, tollgate_cluster: demo}
            exp_annotations:
              summary: More than 1% of the commits of cluster demo take longer than 250 ms.
              runbook: docs/operations/alerts.md#tollgatecommitsslow

  # It fires at 10% of free space, and not at 20%.
  - name: TollgateDiskLow
    interval: 1m
    input_series:
      - series: 'tollgate_disk_free_bytes{job="tollgate-node", instance="n1", tollgate_cluster="demo"}'
        values: 10x20
      - series: 'tollgate_disk_size_bytes{job="tollgate-node", instance="n1", tollgate_cluster="demo"}'
        values: 100x20
      - series: 'tollgate_disk_free_bytes{job="tollgate-node", instance="n2", tollgate_cluster="demo"}'
        values: 20x20
      - series: 'tollgate_disk_size_bytes{job="tollgate-node", instance="n2", tollgate_cluster="demo"}'
        values: 100x20
    alert_rule_test:
      - {eval_time: 4m, alertname: TollgateDiskLow, exp_alerts: []}
      - eval_time: 6m
        alertname: TollgateDiskLow
        exp_alerts:
          - exp_labels: {severity: warning, job: tollgate-node, instance: n1, tollgate_cluster: demo}
            exp_annotations:
              summary: Less than 15% of the disk of node n1 is free.
              runbook: docs/operations/alerts.md#tollgatedisklow

  # It covers the disk of an edge's journal.
  - name: TollgateDiskLow at an edge
    interval: 1m
    input_series:
      - series: 'tollgate_disk_free_bytes{job="tollgate-edge", instance="e1", tollgate_cluster="demo"}'
        values: 10x20
      - series: 'tollgate_disk_size_bytes{job="tollgate-edge", instance="e1", tollgate_cluster="demo"}'
        values: 100x20
    alert_rule_test:
      - {eval_time: 4m, alertname: TollgateDiskLow, exp_alerts: []}
      - eval_time: 6m
        alertname: TollgateDiskLow
        exp_alerts:
          - exp_labels: {severity: warning, job: tollgate-edge, instance: e1, tollgate_cluster: demo}
            exp_annotations:
              summary: Less than 15% of the disk of edge e1 is free.
              runbook: docs/operations/alerts.md#tollgatedisklow

  # One edge is enough. Targets that vanish count as down, and a cluster that never had an edge is ignored.
  - name: TollgateNoEdgeUp
    interval: 1m
    input_series:
      - series: 'up{job="tollgate-edge", instance="e1", tollgate_cluster="demo"}'
        values: 0x20
      - series: 'up{job="tollgate-edge", instance="e2", tollgate_cluster="demo"}'
        values: 1x4 0x15
      - series: 'up{job="tollgate-edge", instance="e3", tollgate_cluster="pods"}'
        values: 1x4 stale
      - series: 'up{job="tollgate-edge", instance="e4", tollgate_cluster="other"}'
        values: 1x20
      - series: 'up{job="tollgate-node", instance="n1", tollgate_cluster="embedded"}'
        values: 1x20
    alert_rule_test:
      - {eval_time: 4m, alertname: TollgateNoEdgeUp, exp_alerts: []}
      - eval_time: 6m
        alertname: TollgateNoEdgeUp
        exp_alerts:
          - exp_labels: {severity: critical, tollgate_cluster: demo}
            exp_annotations:
              summary: No edge of cluster demo is up.
              runbook: docs/operations/alerts.md#tollgatenoedgeup
          - exp_labels: {severity: critical, tollgate_cluster: pods}
            exp_annotations:
              summary: No edge of cluster pods is up.
              runbook: docs/operations/alerts.md#tollgatenoedgeup

  # A failure that the next attempt mends does not fire it.
  - name: TollgateBackupFailing
    interval: 1m
    input_series:
      - series: 'tollgate_backup_failing{job="tollgate-node", instance="n1", tollgate_cluster="demo"}'
        values: 1x20
      - series: 'tollgate_backup_failing{job="tollgate-node", instance="n2", tollgate_cluster="demo"}'
        values: 1x5 0x14
    alert_rule_test:
      - {eval_time: 9m, alertname: TollgateBackupFailing, exp_alerts: []}
      - eval_time: 11m
        alertname: TollgateBackupFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: tollgate-node, instance: n1, tollgate_cluster: demo}
            exp_annotations:
              summary: Node n1 cannot list, write or delete backups.
              runbook: docs/operations/alerts.md#tollgatebackupfailing

  # It fires for an old backup and for none, but not while one node sees a recent one.
  - name: TollgateBackupStale
    interval: 1m
    input_series:
      - series: 'tollgate_backup_interval_seconds{job="tollgate-node", instance="n1", tollgate_cluster="demo"}'
        values: 3600x20
      - series: 'tollgate_backup_age_seconds{job="tollgate-node", instance="n1", tollgate_cluster="demo"}'
        values: 7200+60x20
      - series: 'tollgate_backup_interval_seconds{job="tollgate-node", instance="n2", tollgate_cluster="never"}'
        values: 3600x20
      - series: 'tollgate_backup_interval_seconds{job="tollgate-node", instance="n3", tollgate_cluster="other"}'
        values: 3600x20
      - series: 'tollgate_backup_age_seconds{job="tollgate-node", instance="n3", tollgate_cluster="other"}'
        values: 9000x20
      - series: 'tollgate_backup_interval_seconds{job="tollgate-node", instance="n4", tollgate_cluster="other"}'
        values: 3600x20
      - series: 'tollgate_backup_age_seconds{job="tollgate-node", instance="n4", tollgate_cluster="other"}'
        values: 4000x20
    alert_rule_test:
      - {eval_time: 9m, alertname: TollgateBackupStale, exp_alerts: []}
      - eval_time: 11m
        alertname: TollgateBackupStale
        exp_alerts:
          - exp_labels: {severity: warning, tollgate_cluster: demo}
            exp_annotations:
              summary: Cluster demo has no recent backup.
              runbook: docs/operations/alerts.md#tollgatebackupstale
          - exp_labels: {severity: warning, tollgate_cluster: never}
            exp_annotations:
              summary: Cluster never has no recent backup.
              runbook: docs/operations/alerts.md#tollgatebackupstale

  # It ignores late usage, and ends after 15 minutes.
  - name: TollgateAlarm
    interval: 1m
    input_series:
      - series: 'tollgate_alarms_total{job="tollgate-node", instance="n1", tollgate_cluster="demo", kind="clock"}'
        values: 0x4 1x30
      - series: 'tollgate_alarms_total{job="tollgate-node", instance="n1", tollgate_cluster="demo", kind="late"}'
        values: 0+1x35
    alert_rule_test:
      - {eval_time: 4m, alertname: TollgateAlarm, exp_alerts: []}
      - eval_time: 6m
        alertname: TollgateAlarm
        exp_alerts:
          - exp_labels: {severity: warning, job: tollgate-node, instance: n1, tollgate_cluster: demo, kind: clock}
            exp_annotations:
              summary: Node n1 has raised the alarm clock.
              runbook: docs/operations/alerts.md#tollgatealarm
      - {eval_time: 25m, alertname: TollgateAlarm, exp_alerts: []}

  # It names the budget, and ends when there is room again.
  - name: TollgateSubjectMemoryHigh
    interval: 1m
    input_series:
      - series: 'tollgate_subject_memory_used_percent{instance="n1", budget="rates"}'
        values: 79x4 80x4 30x4
      - series: 'tollgate_subject_memory_used_percent{instance="n1", budget="quotas"}'
        values: 5x14
    alert_rule_test:
      - {eval_time: 4m, alertname: TollgateSubjectMemoryHigh, exp_alerts: []}
      - eval_time: 7m
        alertname: TollgateSubjectMemoryHigh
        exp_alerts:
          - exp_labels: {severity: critical, instance: n1, budget: rates}
            exp_annotations:
              summary: Node n1 will soon have no room for the rates of new users and addresses.
              runbook: docs/operations/alerts.md#tollgatesubjectmemoryhigh
      - {eval_time: 11m, alertname: TollgateSubjectMemoryHigh, exp_alerts: []}

  # It ends with a write-off.
  - name: TollgateUnitsLost
    interval: 1m
    input_series:
      - series: 'tollgate_lost_units{job="tollgate-node", instance="n1", tollgate_cluster="demo"}'
        values: 48x70 0x10
    alert_rule_test:
      - {eval_time: 30m, alertname: TollgateUnitsLost, exp_alerts: []}
      - eval_time: 65m
        alertname: TollgateUnitsLost
        exp_alerts:
          - exp_labels: {severity: info, tollgate_cluster: demo}
            exp_annotations:
              summary: Customers of cluster demo cannot use units that were lost in a crash.
              runbook: docs/operations/alerts.md#tollgateunitslost
      - {eval_time: 75m, alertname: TollgateUnitsLost, exp_alerts: []}

  # A restart does not fire it.
  - name: TollgateEdgeDown
    interval: 1m
    input_series:
      - series: 'up{job="tollgate-edge", instance="e1", tollgate_cluster="demo"}'
        values: 1x4 0x15
      - series: 'up{job="tollgate-edge", instance="e2", tollgate_cluster="demo"}'
        values: 1x4 0 0 1x13
      - series: 'up{job="tollgate-node", instance="n1", tollgate_cluster="demo"}'
        values: 0x20
    alert_rule_test:
      - {eval_time: 6m, alertname: TollgateEdgeDown, exp_alerts: []}
      - eval_time: 11m
        alertname: TollgateEdgeDown
        exp_alerts:
          - exp_labels: {severity: warning, job: tollgate-edge, instance: e1, tollgate_cluster: demo}
            exp_annotations:
              summary: Edge e1 cannot be scraped.
              runbook: docs/operations/alerts.md#tollgateedgedown

  # A start does not fire it.
  - name: TollgateEdgeNotReady
    interval: 1m
    input_series:
      - series: 'tollgate_edge_ready{job="tollgate-edge", instance="e1", tollgate_cluster="demo"}'
        values: 1x4 0x10
      - series: 'tollgate_edge_ready{job="tollgate-edge", instance="e2", tollgate_cluster="demo"}'
        values: 0 1x14
    alert_rule_test:
      - {eval_time: 0m, alertname: TollgateEdgeNotReady, exp_alerts: []}
      - {eval_time: 5m, alertname: TollgateEdgeNotReady, exp_alerts: []}
      - eval_time: 7m
        alertname: TollgateEdgeNotReady
        exp_alerts:
          - exp_labels: {severity: critical, job: tollgate-edge, instance: e1, tollgate_cluster: demo}
            exp_annotations:
              summary: Edge e1 is refusing checks or failing open.
              runbook: docs/operations/alerts.md#tollgateedgenotready

  # A failover does not fire it.
  - name: TollgateEdgeSlotsSilent
    interval: 1m
    input_series:
      - series: 'tollgate_edge_slots_silent{job="tollgate-edge", instance="e1", tollgate_cluster="demo"}'
        values: 0x4 85x10
      - series: 'tollgate_edge_slots_silent{job="tollgate-edge", instance="e2", tollgate_cluster="demo"}'
        values: 0x4 85 0x9
    alert_rule_test:
      - {eval_time: 5m, alertname: TollgateEdgeSlotsSilent, exp_alerts: []}
      - eval_time: 8m
        alertname: TollgateEdgeSlotsSilent
        exp_alerts:
          - exp_labels: {severity: warning, job: tollgate-edge, instance: e1, tollgate_cluster: demo}
            exp_annotations:
              summary: Edge e1 gets no answer for some customers.
              runbook: docs/operations/alerts.md#tollgateedgeslotssilent

  # It waits five minutes.
  - name: TollgateEdgeIssuersUnknown
    interval: 1m
    input_series:
      - series: 'tollgate_edge_issuers_unknown{job="tollgate-edge", instance="e1", tollgate_cluster="demo"}'
        values: 1x10
      - series: 'tollgate_edge_issuers_unknown{job="tollgate-edge", instance="e2", tollgate_cluster="demo"}'
        values: 0x10
    alert_rule_test:
      - {eval_time: 4m, alertname: TollgateEdgeIssuersUnknown, exp_alerts: []}
      - eval_time: 6m
        alertname: TollgateEdgeIssuersUnknown
        exp_alerts:
          - exp_labels: {severity: warning, job: tollgate-edge, instance: e1, tollgate_cluster: demo}
            exp_annotations:
              summary: Edge e1 does not know the address of a node.
              runbook: docs/operations/alerts.md#tollgateedgeissuersunknown

  # It fires at 5%, and not at 0.5%, for exceeded quotas or without traffic.
  - name: TollgateChecksUnavailable
    interval: 1m
    input_series:
      - series: 'tollgate_checks_total{job="tollgate-edge", instance="e1", tollgate_cluster="demo", verdict="allow", reason="ok"}'
        values: 0+950x20
      - series: 'tollgate_checks_total{job="tollgate-edge", instance="e1", tollgate_cluster="demo", verdict="refuse", reason="unavailable"}'
        values: 0+50x20
      - series: 'tollgate_checks_total{job="tollgate-edge", instance="e1", tollgate_cluster="demo", verdict="refuse", reason="quota_exceeded"}'
        values: 0+0x20
      - series: 'tollgate_checks_total{job="tollgate-edge", instance="e2", tollgate_cluster="demo", verdict="allow", reason="ok"}'
        values: 0+495x20
      - series: 'tollgate_checks_total{job="tollgate-edge", instance="e2", tollgate_cluster="demo", verdict="refuse", reason="unavailable"}'
        values: 0+5x20
      - series: 'tollgate_checks_total{job="tollgate-edge", instance="e2", tollgate_cluster="demo", verdict="refuse", reason="quota_exceeded"}'
        values: 0+500x20
      - series: 'tollgate_checks_total{job="tollgate-edge", instance="e3", tollgate_cluster="demo", verdict="allow", reason="ok"}'
        values: 0+0x20
      - series: 'tollgate_checks_total{job="tollgate-edge", instance="e3", tollgate_cluster="demo", verdict="refuse", reason="unavailable"}'
        values: 0+0x20
      - series: 'tollgate_checks_total{job="tollgate-edge", instance="e3", tollgate_cluster="demo", verdict="refuse", reason="quota_exceeded"}'
        values: 0+0x20
    alert_rule_test:
      - {eval_time: 3m, alertname: TollgateChecksUnavailable, exp_alerts: []}
      - eval_time: 10m
        alertname: TollgateChecksUnavailable
        exp_alerts:
          - exp_labels: {severity: critical, job: tollgate-edge, instance: e1, tollgate_cluster: demo}
            exp_annotations:
              summary: Edge e1 cannot decide more than 1% of its checks.
              runbook: docs/operations/alerts.md#tollgatechecksunavailable

  # One short burst does not fire it.
  - name: TollgateFailingOpen
    interval: 1m
    input_series:
      - series: 'tollgate_checks_total{job="tollgate-edge", instance="e1", tollgate_cluster="demo", verdict="allow", reason="emergency"}'
        values: 0+10x20
      - series: 'tollgate_checks_total{job="tollgate-edge", instance="e2", tollgate_cluster="demo", verdict="allow", reason="emergency"}'
        values: 0x6 500x13
    alert_rule_test:
      - {eval_time: 3m, alertname: TollgateFailingOpen, exp_alerts: []}
      - eval_time: 8m
        alertname: TollgateFailingOpen
        exp_alerts:
          - exp_labels: {severity: warning, job: tollgate-edge, instance: e1, tollgate_cluster: demo}
            exp_annotations:
              summary: Edge e1 admits requests without enforcing their limits.
              runbook: docs/operations/alerts.md#tollgatefailingopen

  # It ignores busy edges and idle ones.
  - name: TollgateUsageNotReported
    interval: 1m
    input_series:
      - series: 'tollgate_edge_unacknowledged_reports{job="tollgate-edge", instance="e1", tollgate_cluster="demo"}'
        values: 3x20
      - series: 'tollgate_edge_reports_settled_total{job="tollgate-edge", instance="e1", tollgate_cluster="demo"}'
        values: 7x20
      - series: 'tollgate_edge_unacknowledged_reports{job="tollgate-edge", instance="e2", tollgate_cluster="demo"}'
        values: 1x20
      - series: 'tollgate_edge_reports_settled_total{job="tollgate-edge", instance="e2", tollgate_cluster="demo"}'
        values: 0+60x20
      - series: 'tollgate_edge_unacknowledged_reports{job="tollgate-edge", instance="e3", tollgate_cluster="demo"}'
        values: 0x20
      - series: 'tollgate_edge_reports_settled_total{job="tollgate-edge", instance="e3", tollgate_cluster="demo"}'
        values: 7x20
    alert_rule_test:
      - {eval_time: 8m, alertname: TollgateUsageNotReported, exp_alerts: []}
      - eval_time: 15m
        alertname: TollgateUsageNotReported
        exp_alerts:
          - exp_labels: {severity: warning, job: tollgate-edge, instance: e1, tollgate_cluster: demo}
            exp_annotations:
              summary: The cluster does not acknowledge the usage of edge e1.
              runbook: docs/operations/alerts.md#tollgateusagenotreported

  # A single late write does not fire it.
  - name: TollgateJournalLate
    interval: 1m
    input_series:
      - series: 'tollgate_edge_journal_late_total{job="tollgate-edge", instance="e1", tollgate_cluster="demo"}'
        values: 0x15 1+1x15
      - series: 'tollgate_edge_journal_late_total{job="tollgate-edge", instance="e2", tollgate_cluster="demo"}'
        values: 0x9 1x21
    alert_rule_test:
      - {eval_time: 14m, alertname: TollgateJournalLate, exp_alerts: []}
      - eval_time: 25m
        alertname: TollgateJournalLate
        exp_alerts:
          - exp_labels: {severity: warning, job: tollgate-edge, instance: e1, tollgate_cluster: demo}
            exp_annotations:
              summary: The journal of edge e1 is often written late.
              runbook: docs/operations/alerts.md#tollgatejournallate

  # It fires once for all nodes.
  - name: TollgateDeliveryBehind
    interval: 1m
    input_series:
      - series: 'tollgate_delivery_lag_seconds{job="tollgate-node", instance="n1", tollgate_cluster="demo", kind="sink", id="stripe"}'
        values: 3000+60x30
      - series: 'tollgate_delivery_lag_seconds{job="tollgate-node", instance="n2", tollgate_cluster="demo", kind="sink", id="stripe"}'
        values: 3000+60x30
      - series: 'tollgate_delivery_lag_seconds{job="tollgate-node", instance="n1", tollgate_cluster="demo", kind="webhook", id="app"}'
        values: 60x30
    alert_rule_test:
      - {eval_time: 10m, alertname: TollgateDeliveryBehind, exp_alerts: []}
      - eval_time: 20m
        alertname: TollgateDeliveryBehind
        exp_alerts:
          - exp_labels: {severity: warning, tollgate_cluster: demo, kind: sink, id: stripe}
            exp_annotations:
              summary: The sink stripe is more than an hour behind.
              runbook: docs/operations/alerts.md#tollgatedeliverybehind

  # It ends after a retry.
  - name: TollgateDeliveryRejected
    interval: 1m
    input_series:
      - series: 'tollgate_delivery_rejected{job="tollgate-node", instance="n1", tollgate_cluster="demo", kind="sink", id="stripe"}'
        values: 0x4 2x10 0x5
      - series: 'tollgate_delivery_rejected{job="tollgate-node", instance="n1", tollgate_cluster="demo", kind="webhook", id="app"}'
        values: 0x20
    alert_rule_test:
      - {eval_time: 4m, alertname: TollgateDeliveryRejected, exp_alerts: []}
      - eval_time: 12m
        alertname: TollgateDeliveryRejected
        exp_alerts:
          - exp_labels: {severity: warning, tollgate_cluster: demo, kind: sink, id: stripe}
            exp_annotations:
              summary: The sink stripe has rejected something that needs a decision.
              runbook: docs/operations/alerts.md#tollgatedeliveryrejected
      - {eval_time: 18m, alertname: TollgateDeliveryRejected, exp_alerts: []}

  # It ignores an old loss, even on a node that catches up.
  - name: TollgateEventsLost
    interval: 1m
    input_series:
      - series: 'tollgate_delivery_lost_total{job="tollgate-node", instance="n1", tollgate_cluster="demo", kind="webhook", id="app"}'
        values: 4x69 9x10
      - series: 'tollgate_delivery_lost_total{job="tollgate-node", instance="n2", tollgate_cluster="demo", kind="webhook", id="app"}'
        values: 4x30 0 4x37 9x10
    alert_rule_test:
      - {eval_time: 65m, alertname: TollgateEventsLost, exp_alerts: []}
      - eval_time: 75m
        alertname: TollgateEventsLost
        exp_alerts:
          - exp_labels: {severity: warning, tollgate_cluster: demo, kind: webhook, id: app}
            exp_annotations:
              summary: The webhook app has missed events.
              runbook: docs/operations/alerts.md#tollgateeventslost

  # It fires at 13 days, not at 15, and ends after a renewal.
  - name: TollgateCertificateExpiring
    interval: 1m
    input_series:
      - series: 'tollgate_certificate_expires_timestamp_seconds{job="tollgate-node", instance="n1", tollgate_cluster="demo"}'
        values: 1123200x10 31536000x5
      - series: 'tollgate_certificate_expires_timestamp_seconds{job="tollgate-edge", instance="e1", tollgate_cluster="demo"}'
        values: 1296000x16
    alert_rule_test:
      - eval_time: 6m
        alertname: TollgateCertificateExpiring
        exp_alerts:
          - exp_labels: {severity: warning, job: tollgate-node, instance: n1, tollgate_cluster: demo}
            exp_annotations:
              summary: A certificate of n1 expires within 14 days.
              runbook: docs/operations/alerts.md#tollgatecertificateexpiring
      - {eval_time: 13m, alertname: TollgateCertificateExpiring, exp_alerts: []}

  # It ends once the files are correct again.
  - name: TollgateCertificateReloadFailed
    interval: 1m
    input_series:
      - series: 'tollgate_certificate_reload_failed{job="tollgate-edge", instance="e1", tollgate_cluster="demo"}'
        values: 1x10 0x5
    alert_rule_test:
      - eval_time: 6m
        alertname: TollgateCertificateReloadFailed
        exp_alerts:
          - exp_labels: {severity: warning, job: tollgate-edge, instance: e1, tollgate_cluster: demo}
            exp_annotations:
              summary: e1 cannot use its certificate files, and would not start again.
              runbook: docs/operations/alerts.md#tollgatecertificatereloadfailed
      - {eval_time: 13m, alertname: TollgateCertificateReloadFailed, exp_alerts: []}

  # A single restart does not fire it.
  - name: TollgateRestarting
    interval: 1m
    input_series:
      - series: 'process_start_time_seconds{job="tollgate-node", instance="n1", tollgate_cluster="demo"}'
        values: 0x9 600+60x10
      - series: 'process_start_time_seconds{job="tollgate-edge", instance="e1", tollgate_cluster="demo"}'
        values: 0x4 300x15
    alert_rule_test:
      - {eval_time: 9m, alertname: TollgateRestarting, exp_alerts: []}
      - eval_time: 15m
        alertname: TollgateRestarting
        exp_alerts:
          - exp_labels: {severity: warning, job: tollgate-node, instance: n1, tollgate_cluster: demo}
            exp_annotations:
              summary: n1 has restarted more than three times in 30 minutes.
              runbook: docs/operations/alerts.md#tollgaterestarting

  # It fires at 88%, and not at 50%.
  - name: TollgateFileDescriptorsLow
    interval: 1m
    input_series:
      - series: 'process_open_fds{job="tollgate-edge", instance="e1", tollgate_cluster="demo"}'
        values: 900x10
      - series: 'process_max_fds{job="tollgate-edge", instance="e1", tollgate_cluster="demo"}'
        values: 1024x10
      - series: 'process_open_fds{job="tollgate-node", instance="n1", tollgate_cluster="demo"}'
        values: 512x10
      - series: 'process_max_fds{job="tollgate-node", instance="n1", tollgate_cluster="demo"}'
        values: 1024x10
    alert_rule_test:
      - {eval_time: 4m, alertname: TollgateFileDescriptorsLow, exp_alerts: []}
      - eval_time: 6m
        alertname: TollgateFileDescriptorsLow
        exp_alerts:
          - exp_labels: {severity: warning, job: tollgate-edge, instance: e1, tollgate_cluster: demo}
            exp_annotations:
              summary: e1 uses more than 80% of its file descriptors.
              runbook: docs/operations/alerts.md#tollgatefiledescriptorslow
