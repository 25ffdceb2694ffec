# Prometheus alerts for Carillon clusters. All rules group by (namespace, job), so each cluster
# needs its own scrape job. The PodMonitors of the operator create one for each cluster.
# critical: users are affected now, or data is at risk. warning: act today.
# Tests: charts/carillon/tests/alerts_test.yaml. Runbooks: docs/operate/runbooks/.
groups:
  # The nodes diagnose the cluster (ListProblems), and give each problem its severity. These alerts only
  # wait until a problem has outlasted an election or a restart.
  - name: carillon-problems
    rules:
      - record: carillon:hibernated
        # With the job of the cluster's PodMonitor. It outlasts a restart of the operator, and the start
        # of the nodes.
        expr: |
          max by (namespace, job) (label_replace(
            label_join(max_over_time(carillon_operator_cluster_hibernated[10m]), "job", "/", "cluster_namespace", "cluster"),
            "namespace", "$1", "cluster_namespace", "(.*)"))
      - record: carillon:problems
        # In a partition each side has a diagnosis. Use the one that most nodes have answered: an isolated
        # node reports shards as unavailable that work. While another node takes over the diagnosis, keep
        # the last problems, so that their alerts do not start over.
        expr: |
          max by (namespace, job, kind, severity) (
            carillon_problems{severity!="info"} and on (namespace, job, instance) (
              carillon_diagnosis_nodes == on (namespace, job) group_left () max by (namespace, job) (carillon_diagnosis_nodes)))
          or (carillon:problems
            and on (namespace, job) max_over_time(carillon_diagnosis_nodes[3m]) > 0
            unless on (namespace, job) carillon_diagnosis_nodes > 0
            unless on (namespace, job) carillon:hibernated)
      - alert: CarillonClusterNotStarted
        expr: carillon:problems{kind="ClusterNotStarted"}
        for: 10m
        annotations: &problem
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind }}'
          description: Run carillon admin status. It names the affected nodes and shards, and says what to do.
          runbook_url: docs/operate/runbooks/Carillon{{ $labels.kind }}.md
      - {alert: CarillonShardUnavailable, expr: 'carillon:problems{kind="ShardUnavailable"}', for: 1m, annotations: *problem}
      - {alert: CarillonMetaGroupUnavailable, expr: 'carillon:problems{kind="MetaGroupUnavailable"}', for: 1m, annotations: *problem}
      - {alert: CarillonShardUnderReplicated, expr: 'carillon:problems{kind="ShardUnderReplicated"}', for: 15m, annotations: *problem}
      - {alert: CarillonNodeDown, expr: 'carillon:problems{kind="NodeDown"}', for: 5m, annotations: *problem}
      - {alert: CarillonNodeLost, expr: 'carillon:problems{kind="NodeLost"}', for: 5m, annotations: *problem}
      - {alert: CarillonNodePartitioned, expr: 'carillon:problems{kind="NodePartitioned"}', for: 5m, annotations: *problem}
      - {alert: CarillonNodeOverloaded, expr: 'carillon:problems{kind="NodeOverloaded"}', for: 3m, annotations: *problem}
      - {alert: CarillonDiskStalled, expr: 'carillon:problems{kind="DiskStalled"}', for: 30s, annotations: *problem}
      - {alert: CarillonDiskPressure, expr: 'carillon:problems{kind="DiskPressure"}', for: 1m, annotations: *problem}
      - {alert: CarillonDiskFillingUp, expr: 'carillon:problems{kind="DiskFillingUp"}', for: 5m, annotations: *problem}
      - {alert: CarillonDataDamaged, expr: 'carillon:problems{kind="DataDamaged"}', annotations: *problem}
      - {alert: CarillonApplyFailed, expr: 'carillon:problems{kind="ApplyFailed"}', annotations: *problem}
      - {alert: CarillonReplicasDiffer, expr: 'carillon:problems{kind="ReplicasDiffer"}', annotations: *problem}
      - {alert: CarillonSegmentLost, expr: 'carillon:problems{kind="SegmentLost"}', annotations: *problem}
      - {alert: CarillonPassOverdue, expr: 'carillon:problems{kind="PassOverdue"}', for: 15m, annotations: *problem}
      - {alert: CarillonErasureOverdue, expr: 'carillon:problems{kind="ErasureOverdue"}', for: 15m, annotations: *problem}
      - {alert: CarillonColdTierFailing, expr: 'carillon:problems{kind="ColdTierFailing"}', for: 5m, annotations: *problem}
      - {alert: CarillonStoreContested, expr: 'carillon:problems{kind="StoreContested"}', for: 1m, annotations: *problem}
      - {alert: CarillonStoreUnsafe, expr: 'carillon:problems{kind="StoreUnsafe"}', for: 5m, annotations: *problem}
      - {alert: CarillonStoreMismatch, expr: 'carillon:problems{kind="StoreMismatch"}', for: 5m, annotations: *problem}
      - {alert: CarillonOriginMismatch, expr: 'carillon:problems{kind="OriginMismatch"}', for: 1m, annotations: *problem}
      - {alert: CarillonArchiveLagging, expr: 'carillon:problems{kind="ArchiveLagging"}', for: 2m, annotations: *problem}
      - {alert: CarillonLedgerBacklog, expr: 'carillon:problems{kind="LedgerBacklog"}', for: 2m, annotations: *problem}
      - {alert: CarillonStandbyLagging, expr: 'carillon:problems{kind="StandbyLagging"}', for: 5m, annotations: *problem}
      - {alert: CarillonSearchIndexLagging, expr: 'carillon:problems{kind="SearchIndexLagging"}', for: 10m, annotations: *problem}
      - {alert: CarillonWebhookBacklog, expr: 'carillon:problems{kind="WebhookBacklog"}', for: 1m, annotations: *problem}
      - {alert: CarillonReviewUnavailable, expr: 'carillon:problems{kind="ReviewUnavailable"}', for: 1m, annotations: *problem}
      - {alert: CarillonPushKeyInvalid, expr: 'carillon:problems{kind="PushKeyInvalid"}', for: 1m, annotations: *problem}
      - {alert: CarillonNotificationBacklog, expr: 'carillon:problems{kind="NotificationBacklog"}', for: 5m, annotations: *problem}
      - {alert: CarillonClientCapacityLow, expr: 'carillon:problems{kind="ClientCapacityLow"}', for: 10m, annotations: *problem}
      - {alert: CarillonApiKeyExpiring, expr: 'carillon:problems{kind="ApiKeyExpiring"}', for: 1h, annotations: *problem}
      - {alert: CarillonCertificateExpiring, expr: 'carillon:problems{kind="CertificateExpiring"}', for: 1h, annotations: *problem}
      - {alert: CarillonCredentialReloadFailed, expr: 'carillon:problems{kind="CredentialReloadFailed"}', for: 5m, annotations: *problem}
      - {alert: CarillonTokenKeyFetchFailed, expr: 'carillon:problems{kind="TokenKeyFetchFailed"}', for: 2m, annotations: *problem}
      - {alert: CarillonTokenKeyUnusable, expr: 'carillon:problems{kind="TokenKeyUnusable"}', for: 5m, annotations: *problem}
      - {alert: CarillonClockDrift, expr: 'carillon:problems{kind="ClockDrift"}', for: 10m, annotations: *problem}
      - {alert: CarillonClockSkew, expr: 'carillon:problems{kind="ClockSkew"}', for: 30s, annotations: *problem}
      - {alert: CarillonClockJump, expr: 'carillon:problems{kind="ClockJump"}', for: 15s, annotations: *problem}
      - alert: CarillonNoDiagnosis
        expr: count by (namespace, job) (carillon_nodes_reachable) unless on (namespace, job) carillon_diagnosis_nodes > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: 'the health of {{ $labels.job }} in {{ $labels.namespace }} is unknown'
          description: No node that responds to Prometheus diagnoses the cluster, so no problem raises its alert.
          runbook_url: docs/operate/runbooks/CarillonNoDiagnosis.md
      - alert: CarillonClusterDown
        # The targets may be gone, so look for the metrics of the past instead of failed scrapes.
        expr: |
          count by (namespace, job) (max_over_time(carillon_nodes_reachable[6h]))
            unless on (namespace, job) carillon_nodes_reachable
            unless on (namespace, job) carillon:hibernated
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: 'no node of {{ $labels.job }} in {{ $labels.namespace }} responds to Prometheus'
          description: All nodes are down, or Prometheus cannot reach them.
          runbook_url: docs/operate/runbooks/CarillonClusterDown.md

  # Multi-window burn-rate alerts: https://sre.google/workbook/alerting-on-slos/.
  # docs/operate/metrics.md lists the objectives.
  - name: carillon-objectives
    rules:
      # For each objective: the bad events per second, and the number that its error budget allows. The
      # budget assumes at least one event per second, so that a few errors in a quiet cluster raise no alert.
      - record: carillon:slo_bad:rate5m
        labels: {slo: send_errors}
        expr: sum by (namespace, job) (rate(carillon_gateway_sends_total{outcome="failed"}[5m]))
      - record: carillon:slo_budget:rate5m
        labels: {slo: send_errors}
        expr: 0.001 * clamp_min(sum by (namespace, job) (rate(carillon_gateway_sends_total{outcome!="rejected"}[5m])), 1)
      - record: carillon:slo_bad:rate5m
        labels: {slo: call_errors}
        expr: sum by (namespace, job) (rate(carillon_gateway_calls_failed_total[5m]))
      - record: carillon:slo_budget:rate5m
        labels: {slo: call_errors}
        expr: 0.001 * clamp_min(sum by (namespace, job) (rate(carillon_gateway_calls_total[5m])), 1)
      - record: carillon:slo_bad:rate5m
        labels: {slo: send_latency}
        expr: |
          sum by (namespace, job) (rate(carillon_gateway_send_duration_seconds_count[5m]))
            - sum by (namespace, job) (rate(carillon_gateway_send_duration_seconds_bucket{le="0.25"}[5m]))
      - record: carillon:slo_budget:rate5m
        labels: {slo: send_latency}
        expr: 0.01 * clamp_min(sum by (namespace, job) (rate(carillon_gateway_send_duration_seconds_count[5m])), 1)
      - record: carillon:slo_bad:rate5m
        labels: {slo: delivery_latency}
        expr: |
          sum by (namespace, job) (rate(carillon_gateway_delivery_duration_seconds_count[5m]))
            - sum by (namespace, job) (rate(carillon_gateway_delivery_duration_seconds_bucket{le="0.5"}[5m]))
      - record: carillon:slo_budget:rate5m
        labels: {slo: delivery_latency}
        expr: 0.01 * clamp_min(sum by (namespace, job) (rate(carillon_gateway_delivery_duration_seconds_count[5m])), 1)
      - record: carillon:slo_bad:rate5m
        labels: {slo: call_latency}
        expr: |
          sum by (namespace, job) (rate(carillon_gateway_call_duration_seconds_count{method!~"Search.*|Import.*"}[5m]))
            - sum by (namespace, job) (rate(carillon_gateway_call_duration_seconds_bucket{method!~"Search.*|Import.*", le="0.5"}[5m]))
      - record: carillon:slo_budget:rate5m
        labels: {slo: call_latency}
        expr: 0.01 * clamp_min(sum by (namespace, job) (rate(carillon_gateway_call_duration_seconds_count{method!~"Search.*|Import.*"}[5m])), 1)
      # At the burn rate 1, the budget lasts exactly for its period of 30 days.
      - record: carillon:slo_burn_rate
        labels: {window: 5m}
        expr: carillon:slo_bad:rate5m / carillon:slo_budget:rate5m
      - record: carillon:slo_burn_rate
        labels: {window: 30m}
        expr: sum_over_time(carillon:slo_bad:rate5m[30m]) / sum_over_time(carillon:slo_budget:rate5m[30m])
      - record: carillon:slo_burn_rate
        labels: {window: 1h}
        expr: sum_over_time(carillon:slo_bad:rate5m[1h]) / sum_over_time(carillon:slo_budget:rate5m[1h])
      - record: carillon:slo_burn_rate
        labels: {window: 6h}
        expr: sum_over_time(carillon:slo_bad:rate5m[6h]) / sum_over_time(carillon:slo_budget:rate5m[6h])
      - record: carillon:slo_burn_rate
        labels: {window: 3d}
        expr: sum_over_time(carillon:slo_bad:rate5m[3d]) / sum_over_time(carillon:slo_budget:rate5m[3d])
      # critical: 2 % of the budget in an hour, or 5 % in 6 hours. warning: 10 % in 3 days. The short windows
      # end an alert soon after its cause.
      - record: carillon:slo_burning
        labels: {severity: critical}
        expr: |
          max without (window) (
            (carillon:slo_burn_rate{window="1h"} > 14.4 and ignoring (window) carillon:slo_burn_rate{window="5m"} > 14.4)
            or (carillon:slo_burn_rate{window="6h"} > 6 and ignoring (window) carillon:slo_burn_rate{window="30m"} > 6))
      - record: carillon:slo_burning
        labels: {severity: warning}
        expr: |
          max without (window) (carillon:slo_burn_rate{window="3d"} > 1 and ignoring (window) carillon:slo_burn_rate{window="6h"} > 1)
            unless ignoring (severity) carillon:slo_burning{severity="critical"}
      - alert: CarillonHighSendErrorRate
        expr: carillon:slo_burning{slo="send_errors"}
        for: 2m
        annotations:
          summary: 'too many messages sent to {{ $labels.job }} in {{ $labels.namespace }} fail'
          description: Nodes do not store messages, or not in time. Clients keep these messages and retry.
          runbook_url: docs/operate/runbooks/CarillonHighSendErrorRate.md
      - alert: CarillonHighCallErrorRate
        expr: carillon:slo_burning{slo="call_errors"}
        for: 2m
        annotations:
          summary: 'too many calls to {{ $labels.job }} in {{ $labels.namespace }} fail'
          description: The calls fail because of the cluster, not because of the clients.
          runbook_url: docs/operate/runbooks/CarillonHighCallErrorRate.md
      - alert: CarillonHighSendLatency
        expr: carillon:slo_burning{slo="send_latency"}
        for: 2m
        annotations:
          summary: 'too many messages sent to {{ $labels.job }} in {{ $labels.namespace }} take over 250 ms'
          description: Senders wait for their acknowledgements.
          runbook_url: docs/operate/runbooks/CarillonHighSendLatency.md
      - alert: CarillonHighDeliveryLatency
        expr: carillon:slo_burning{slo="delivery_latency"}
        for: 2m
        annotations:
          summary: 'too many deliveries of {{ $labels.job }} in {{ $labels.namespace }} take over 500 ms'
          description: Recipients see messages late.
          runbook_url: docs/operate/runbooks/CarillonHighDeliveryLatency.md
      - alert: CarillonHighCallLatency
        expr: carillon:slo_burning{slo="call_latency"}
        for: 2m
        annotations:
          summary: 'too many calls to {{ $labels.job }} in {{ $labels.namespace }} take over 500 ms'
          description: Conversations and lists load slowly.
          runbook_url: docs/operate/runbooks/CarillonHighCallLatency.md

  - name: carillon-nodes
    rules:
      - alert: CarillonDeliveryBacklog
        expr: min_over_time(carillon_deliveries_pending[10m]) > 5000
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.pod }} in {{ $labels.namespace }} has {{ $value }} stored messages that are not in all inboxes'
          description: Recipients do not see these messages yet. No message is lost.
          runbook_url: docs/operate/runbooks/CarillonDeliveryBacklog.md
      - alert: CarillonNodeCrashLooping
        # Only a restart resets this counter.
        expr: resets(carillon_log_fsync_duration_seconds_count[1h]) > 3
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.pod }} in {{ $labels.namespace }} restarted more than 3 times within an hour'
          description: The process exits, runs out of memory, or fails its health checks.
          runbook_url: docs/operate/runbooks/CarillonNodeCrashLooping.md
      - alert: CarillonHighFsyncDuration
        expr: |
          rate(carillon_log_fsync_duration_seconds_sum[5m])
            / (rate(carillon_log_fsync_duration_seconds_count[5m]) > 0) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'an fsync on {{ $labels.pod }} in {{ $labels.namespace }} takes {{ $value | humanizeDuration }}'
          description: Each message waits for the fsyncs of a quorum.
          runbook_url: docs/operate/runbooks/CarillonHighFsyncDuration.md
      - alert: CarillonApplyStalls
        expr: rate(carillon_apply_stalls_total[5m]) > 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.pod }} in {{ $labels.namespace }} delays applying log entries {{ $value | humanize }} times per second'
          description: Clients send more than the disk can write. Messages are slow, and fail if this continues.
          runbook_url: docs/operate/runbooks/CarillonApplyStalls.md
      # A rolling restart moves each leader twice.
      - alert: CarillonFrequentLeaderChanges
        expr: |
          sum by (namespace, job) (increase(carillon_leader_changes_total[15m]))
            > 4 * sum by (namespace, job) (avg_over_time(carillon_shard_leaders[15m]))
        for: 20m
        labels:
          severity: warning
        annotations:
          summary: 'the leaders of {{ $labels.job }} in {{ $labels.namespace }} changed {{ $value | humanize }} times in 15 minutes'
          description: Each election delays the sends and reads of its shard.
          runbook_url: docs/operate/runbooks/CarillonFrequentLeaderChanges.md

  - name: carillon-clients
    rules:
      - alert: CarillonConnectionLimitReached
        expr: increase(carillon_connections_refused_total{port="client"}[5m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.pod }} in {{ $labels.namespace }} has reached its connection limit'
          description: The node closes new connections. The rejected clients try other nodes.
          runbook_url: docs/operate/runbooks/CarillonConnectionLimitReached.md
      - alert: CarillonOperationBacklog
        expr: min_over_time(carillon_operations_in_flight[2m]) > 4096
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: '{{ $value }} client operations are in flight on {{ $labels.pod }} in {{ $labels.namespace }}'
          description: Clients send more than the shards can process, or a shard has no leader.
          runbook_url: docs/operate/runbooks/CarillonOperationBacklog.md
      - alert: CarillonSlowConsumers
        expr: |
          sum by (namespace, job) (rate(carillon_gateway_resyncs_total{reason="slow_consumer"}[10m]))
            > 0.1 * sum by (namespace, job) (carillon_gateway_sessions) / 60
          and sum by (namespace, job) (carillon_gateway_sessions) > 10
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'a tenth or more of the clients of {{ $labels.job }} in {{ $labels.namespace }} read too slowly'
          description: Each minute these clients miss pushed messages and synchronise instead, which adds load.
          runbook_url: docs/operate/runbooks/CarillonSlowConsumers.md

  - name: carillon-operator
    rules:
      - alert: CarillonOperatorWithoutLeader
        # Either no operator is the leader, or none exports metrics.
        expr: |
          (max by (namespace, job) (carillon_operator_leader)
            or 0 * max by (namespace, job) (max_over_time(carillon_operator_leader[6h]))) < 1
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: 'the operator {{ $labels.job }} in {{ $labels.namespace }} has no leader'
          description: Clusters keep serving clients, but nothing is scaled, upgraded or replaced.
          runbook_url: docs/operate/runbooks/CarillonOperatorWithoutLeader.md
      - alert: CarillonOperatorReconcileErrors
        expr: |
          sum by (namespace, job) (rate(carillon_operator_reconciles_total{outcome="error"}[10m]))
            / sum by (namespace, job) (rate(carillon_operator_reconciles_total[10m])) > 0.5
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: '{{ $value | humanizePercentage }} of the reconciliations of the operator {{ $labels.job }} in {{ $labels.namespace }} fail'
          description: The operator retries, but changes to clusters are not made.
          runbook_url: docs/operate/runbooks/CarillonOperatorReconcileErrors.md
      - alert: CarillonClusterNotReady
        # A scale-in waits on purpose for as long as an autoscaler flaps.
        expr: max by (namespace, cluster_namespace, cluster, reason) (carillon_operator_cluster_not_ready{reason!="Stabilizing"}) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: 'the ImCluster {{ $labels.cluster }} in {{ $labels.cluster_namespace }} is not Ready: {{ $labels.reason }}'
          description: For 30 minutes the operator has not brought the cluster into the state that its spec describes.
          runbook_url: docs/operate/runbooks/CarillonClusterNotReady.md
      - alert: CarillonBackupFailing
        expr: max by (namespace, cluster_namespace, schedule, reason) (carillon_operator_backup_schedule_not_ready) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'the ImBackupSchedule {{ $labels.schedule }} in {{ $labels.cluster_namespace }} makes no backups: {{ $labels.reason }}'
          description: A restore would lose the changes since the last complete backup.
          runbook_url: docs/operate/runbooks/CarillonBackupFailing.md
      - alert: CarillonOperatorWatchErrors
        expr: sum by (namespace, job, kind) (rate(carillon_operator_watch_failures_total[5m])) > 0.02
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'the operator {{ $labels.job }} in {{ $labels.namespace }} cannot watch objects of the kind {{ $labels.kind }}'
          description: The operator notices changes to these objects late or not at all.
          runbook_url: docs/operate/runbooks/CarillonOperatorWatchErrors.md
