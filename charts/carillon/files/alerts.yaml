# Prometheus alerts for Carillon clusters. All rules group by (namespace, job), so each cluster
# needs its own scrape job. The PodMonitors of the operator create one for each cluster.
# critical: users are affected now. warning: act today.
# Tests: charts/carillon/tests/alerts_test.yaml. Runbooks: docs/runbooks/.
groups:
  - name: carillon-service
    rules:
      - alert: CarillonHighSendErrorRate
        expr: |
          sum by (namespace, job) (rate(carillon_gateway_sends_total{outcome="failed"}[5m]))
            / sum by (namespace, job) (rate(carillon_gateway_sends_total[5m])) > 0.01
          and sum by (namespace, job) (rate(carillon_gateway_sends_total{outcome="failed"}[5m])) > 0.05
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: '{{ $value | humanizePercentage }} of the messages sent to {{ $labels.job }} in {{ $labels.namespace }} fail'
          description: Nodes reject messages or do not store them in time. Clients keep these messages and retry.
          runbook_url: docs/runbooks/CarillonHighSendErrorRate.md
      - alert: CarillonHighCallErrorRate
        expr: |
          sum by (namespace, job) (rate(carillon_gateway_calls_total{code=~"UNAVAILABLE|DEADLINE_EXCEEDED|INTERNAL|UNKNOWN|DATA_LOSS|RESOURCE_EXHAUSTED"}[5m]))
            / sum by (namespace, job) (rate(carillon_gateway_calls_total[5m])) > 0.02
          and sum by (namespace, job) (rate(carillon_gateway_calls_total{code=~"UNAVAILABLE|DEADLINE_EXCEEDED|INTERNAL|UNKNOWN|DATA_LOSS|RESOURCE_EXHAUSTED"}[5m])) > 0.05
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: '{{ $value | humanizePercentage }} of the calls to {{ $labels.job }} in {{ $labels.namespace }} fail'
          description: The calls fail because of the server, not because of the clients.
          runbook_url: docs/runbooks/CarillonHighCallErrorRate.md
      - alert: CarillonShardsWithoutLeader
        # The median of all nodes: a partitioned node knows no leaders, a new node no shards.
        expr: |
          quantile by (namespace, job) (0.5, carillon_shards_without_leader) > 0
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: '{{ $value }} shards of {{ $labels.job }} in {{ $labels.namespace }} have no leader'
          description: Clients can neither read nor write the conversations of these shards.
          runbook_url: docs/runbooks/CarillonShardsWithoutLeader.md
      - alert: CarillonDeliveryBacklog
        expr: min_over_time(carillon_deliveries_pending[10m]) > 5000
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.pod }} in {{ $labels.namespace }} has {{ $value }} stored messages that are not in all inboxes'
          description: Recipients do not see these messages yet. No message is lost.
          runbook_url: docs/runbooks/CarillonDeliveryBacklog.md

      - alert: CarillonArchiveLagging
        expr: max by (namespace, job) (carillon_archive_lag_seconds) > 60
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: 'the log archive of {{ $labels.job }} in {{ $labels.namespace }} lags by {{ $value | humanizeDuration }}'
          description: If all nodes were lost now, the changes of this period would be lost too.
          runbook_url: docs/runbooks/CarillonArchiveLagging.md

      - alert: CarillonStandbyLagging
        expr: max by (namespace, job) (carillon_standby_lag_seconds) > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'the standby {{ $labels.job }} in {{ $labels.namespace }} lags by {{ $value | humanizeDuration }}'
          description: If the standby were promoted now, it would lack the changes of this period.
          runbook_url: docs/runbooks/CarillonStandbyLagging.md

      - alert: CarillonWebhookBacklog
        expr: max by (namespace, job) (carillon_webhook_lag_seconds) > 300
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'events of {{ $labels.job }} in {{ $labels.namespace }} have waited {{ $value | humanizeDuration }} for the application backend'
          description: Users get no push notifications. No event is lost.
          runbook_url: docs/runbooks/CarillonWebhookBacklog.md

  - name: carillon-nodes
    rules:
      - alert: CarillonNodeDown
        # Only jobs with a target that exported Carillon metrics within the last hour.
        expr: |
          up == 0
          and on (namespace, job) count by (namespace, job) (max_over_time(carillon_nodes_reachable[1h]))
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.pod }} in {{ $labels.namespace }} does not respond to Prometheus'
          description: If the other nodes cannot reach it either, they mark it lost after 10 minutes and rebuild its replicas.
          runbook_url: docs/runbooks/CarillonNodeDown.md
      - alert: CarillonMultipleNodesDown
        # These nodes may have two of the three replicas of a shard.
        expr: |
          (count by (namespace, job) (up == 0) >= 2)
          and on (namespace, job) count by (namespace, job) (max_over_time(carillon_nodes_reachable[1h]))
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: '{{ $value }} nodes of {{ $labels.job }} in {{ $labels.namespace }} do not respond to Prometheus'
          description: Shards with two of their three replicas on these nodes have no quorum.
          runbook_url: docs/runbooks/CarillonMultipleNodesDown.md
      - alert: CarillonNodePartitioned
        expr: |
          carillon_nodes_reachable
            < on (namespace, job) group_left () max by (namespace, job) (carillon_nodes_reachable)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.pod }} in {{ $labels.namespace }} reaches only {{ $value }} nodes, but other nodes reach more'
          description: The network between the nodes is partitioned, or nodes reject each other's certificates.
          runbook_url: docs/runbooks/CarillonNodePartitioned.md
      - alert: CarillonNodeCrashLooping
        # Only a restart resets this counter.
        expr: resets(carillon_log_fsyncs_total[1h]) > 3
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.pod }} in {{ $labels.namespace }} restarted more than 3 times within an hour'
          description: The process exits, runs out of memory, or fails its health checks.
          runbook_url: docs/runbooks/CarillonNodeCrashLooping.md
      - alert: CarillonCertificateExpiring
        expr: carillon_certificate_expiry_timestamp_seconds - time() < 7 * 86400 and carillon_certificate_expiry_timestamp_seconds > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: 'a certificate of {{ $labels.pod }} in {{ $labels.namespace }} expires in {{ $value | humanizeDuration }}'
          description: Nodes and clients reject an expired certificate. This one should have been renewed already.
          runbook_url: docs/runbooks/CarillonCertificateExpiring.md
      - alert: CarillonCredentialReloadFailed
        expr: increase(carillon_credential_reload_failures_total[15m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.pod }} in {{ $labels.namespace }} cannot load its new certificates or keys'
          description: The node keeps using the previous ones until they expire.
          runbook_url: docs/runbooks/CarillonCredentialReloadFailed.md
      - alert: CarillonReplicaLagging
        expr: min_over_time(carillon_replication_lag_entries_max[5m]) > 10000
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'a replica lags {{ $value }} log entries behind its leader on {{ $labels.pod }} in {{ $labels.namespace }}'
          description: Until the replica catches up, its shard tolerates one node failure less.
          runbook_url: docs/runbooks/CarillonReplicaLagging.md

  - name: carillon-storage
    rules:
      - alert: CarillonVolumeFillingUp
        # Kubelets export these metrics by claim. The pattern matches the names of the operator's claims.
        expr: |
          kubelet_volume_stats_available_bytes{persistentvolumeclaim=~"(data|warm)-.+-[0-9]+"}
            / kubelet_volume_stats_capacity_bytes < 0.15
          and on (namespace) count by (namespace) (carillon_state_bytes)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'the volume {{ $labels.persistentvolumeclaim }} in {{ $labels.namespace }} has {{ $value | humanizePercentage }} free space'
          description: A node with a full volume rejects messages. Its shards continue on the other replicas.
          runbook_url: docs/runbooks/CarillonVolumeFillingUp.md
      - alert: CarillonDiskPressure
        expr: carillon_disk_pressure > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: 'the disk of {{ $labels.pod }} in {{ $labels.namespace }} is nearly full'
          description: The node rejects messages until it has free space, and transfers its leaders to other nodes.
          runbook_url: docs/runbooks/CarillonDiskPressure.md
      - alert: CarillonSearchIndexLagging
        expr: carillon_search_index_lag_seconds > 60
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'the search index of {{ $labels.pod }} in {{ $labels.namespace }} lags by {{ $value | humanizeDuration }}'
          description: Searches in the shards that this node leads miss messages, and report that they are incomplete.
          runbook_url: docs/runbooks/CarillonSearchIndexLagging.md
      - alert: CarillonClockJump
        expr: avg by (namespace, job) (carillon_clock_skewed) > 0.5
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: 'most clocks of {{ $labels.job }} in {{ $labels.namespace }} have jumped'
          description: The cluster follows them within minutes, and then deletes expiring messages. If the new time is wrong, correct the clocks at once.
          runbook_url: docs/runbooks/CarillonClockJump.md
      - alert: CarillonClockSkew
        expr: carillon_clock_skewed > 0
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: 'the clock of {{ $labels.pod }} in {{ $labels.namespace }} is skewed'
          description: The node transfers its leaders to other nodes, and runs no timers until its clock is right.
          runbook_url: docs/runbooks/CarillonClockSkew.md
      - alert: CarillonClockDrift
        expr: carillon_clock_warning > 0 unless carillon_clock_skewed > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'the clock of {{ $labels.pod }} in {{ $labels.namespace }} differs from other clocks'
          description: Users notice nothing yet. Check the time synchronization of the machines.
          runbook_url: docs/runbooks/CarillonClockDrift.md
      - alert: CarillonHighFsyncDuration
        expr: |
          rate(carillon_log_fsync_seconds_total[5m])
            / (rate(carillon_log_fsyncs_total[5m]) > 0) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'an fsync on {{ $labels.pod }} in {{ $labels.namespace }} takes {{ $value | humanizeDuration }}'
          description: Each message waits for the fsyncs of a quorum.
          runbook_url: docs/runbooks/CarillonHighFsyncDuration.md
      - alert: CarillonWriteStall
        expr: min_over_time(carillon_state_writes_stopped[1m]) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.pod }} in {{ $labels.namespace }} cannot write its state'
          description: The disk is too slow for flushes and compactions, so the node does not apply log entries.
          runbook_url: docs/runbooks/CarillonWriteStall.md
      - alert: CarillonApplyStalls
        expr: rate(carillon_apply_stalls_total[5m]) > 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.pod }} in {{ $labels.namespace }} delays applying log entries {{ $value | humanize }} times per second'
          description: Clients send more than the disk can write. Messages are slow, and fail if this continues.
          runbook_url: docs/runbooks/CarillonApplyStalls.md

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
          runbook_url: docs/runbooks/CarillonConnectionLimitReached.md
      - alert: CarillonNodeOverloaded
        expr: min_over_time(carillon_overload_level[2m]) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.pod }} in {{ $labels.namespace }} is overloaded'
          description: To keep accepting messages, it rejects new connections, new streams and perhaps reads. Clients try other nodes.
          runbook_url: docs/runbooks/CarillonNodeOverloaded.md
      - alert: CarillonOperationBacklog
        expr: min_over_time(carillon_operations_in_flight[2m]) > 4096
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: '{{ $value }} client operations are in flight on {{ $labels.pod }} in {{ $labels.namespace }}'
          description: Clients send more than the shards can process, or a shard has no leader.
          runbook_url: docs/runbooks/CarillonOperationBacklog.md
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
          runbook_url: docs/runbooks/CarillonSlowConsumers.md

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
          runbook_url: docs/runbooks/CarillonOperatorWithoutLeader.md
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
          runbook_url: docs/runbooks/CarillonOperatorReconcileErrors.md
      - alert: CarillonClusterNotReady
        expr: max by (namespace, cluster_namespace, cluster, reason) (carillon_operator_cluster_not_ready) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: 'the ImCluster {{ $labels.cluster }} in {{ $labels.cluster_namespace }} is not Ready: {{ $labels.reason }}'
          description: For 30 minutes the operator has not brought the cluster into the state that its spec describes.
          runbook_url: docs/runbooks/CarillonClusterNotReady.md
      - alert: CarillonBackupFailing
        expr: max by (namespace, cluster_namespace, schedule, reason) (carillon_operator_backup_schedule_not_ready) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'the ImBackupSchedule {{ $labels.schedule }} in {{ $labels.cluster_namespace }} makes no backups: {{ $labels.reason }}'
          description: A restore would lose the changes since the last complete backup.
          runbook_url: docs/runbooks/CarillonBackupFailing.md
      - alert: CarillonOperatorWatchErrors
        expr: sum by (namespace, job, kind) (rate(carillon_operator_watch_failures_total[5m])) > 0.02
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'the operator {{ $labels.job }} in {{ $labels.namespace }} cannot watch objects of the kind {{ $labels.kind }}'
          description: The operator notices changes to these objects late or not at all.
          runbook_url: docs/runbooks/CarillonOperatorWatchErrors.md
