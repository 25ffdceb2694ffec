# Unit tests of files/alerts.yaml. scripts/lint-charts.sh runs them with `promtool test rules`.
# Each test has a series for which the alert fires, and a similar one for which it does not.
# The nodes a-1 to a-3 are one cluster; b-1 belongs to another one in the same namespace.
rule_files: [../files/alerts.yaml]
evaluation_interval: 30s

tests:
  - name: sends fail in one cluster; elsewhere few fail
    interval: 30s
    input_series:
      - series: carillon_gateway_sends_total{namespace="n", job="a", pod="a-1", outcome="stored"}
        values: 0+3000x40
      - series: carillon_gateway_sends_total{namespace="n", job="a", pod="a-2", outcome="failed"}
        values: 0+0x10 0+60x30
      # No alert for one failure in a thousand, nor for a few failures with little traffic.
      - series: carillon_gateway_sends_total{namespace="n", job="b", pod="b-1", outcome="stored"}
        values: 0+3000x40
      - series: carillon_gateway_sends_total{namespace="n", job="b", pod="b-1", outcome="failed"}
        values: 0+3x40
      - series: carillon_gateway_sends_total{namespace="n", job="quiet", pod="q-1", outcome="stored"}
        values: 0+1x40
      - series: carillon_gateway_sends_total{namespace="n", job="quiet", pod="q-1", outcome="failed"}
        values: 0+0.2x40
    alert_rule_test:
      - {eval_time: 5m, alertname: CarillonHighSendErrorRate}
      - eval_time: 20m
        alertname: CarillonHighSendErrorRate
        exp_alerts:
          - exp_labels: {namespace: n, job: a, severity: critical}
            exp_annotations:
              summary: 1.961% of the messages sent to a in n fail
              description: Nodes reject messages or do not store them in time. Clients keep these messages and retry.
              runbook_url: docs/runbooks/CarillonHighSendErrorRate.md

  - name: calls fail because of the server; elsewhere because of clients, or rarely
    interval: 30s
    input_series:
      - series: carillon_gateway_calls_total{namespace="n", job="a", pod="a-1", method="Sync", code="OK"}
        values: 0+900x40
      - series: carillon_gateway_calls_total{namespace="n", job="a", pod="a-1", method="Sync", code="UNAVAILABLE"}
        values: 0+100x40
      - series: carillon_gateway_calls_total{namespace="n", job="b", pod="b-1", method="Sync", code="OK"}
        values: 0+900x40
      - series: carillon_gateway_calls_total{namespace="n", job="b", pod="b-1", method="Sync", code="INVALID_ARGUMENT"}
        values: 0+900x40
      - series: carillon_gateway_calls_total{namespace="n", job="c", pod="c-1", method="Sync", code="OK"}
        values: 0+1000x40
      - series: carillon_gateway_calls_total{namespace="n", job="c", pod="c-1", method="Sync", code="UNAVAILABLE"}
        values: 0+10x40
    alert_rule_test:
      - eval_time: 15m
        alertname: CarillonHighCallErrorRate
        exp_alerts:
          - exp_labels: {namespace: n, job: a, severity: critical}
            exp_annotations:
              summary: 10% of the calls to a in n fail
              description: The calls fail because of the server, not because of the clients.
              runbook_url: docs/runbooks/CarillonHighCallErrorRate.md

  - name: two shards lose their leaders; in another cluster one node is partitioned
    interval: 30s
    input_series:
      - series: carillon_shards_without_leader{namespace="n", job="a", pod="a-1"}
        values: 0x20 2x20
      - series: carillon_shards_without_leader{namespace="n", job="a", pod="a-2"}
        values: 0x20 2x20
      - series: carillon_shards_without_leader{namespace="n", job="b", pod="b-1"}
        values: 0x20 0x20
      - series: carillon_shards_without_leader{namespace="n", job="b", pod="b-2"}
        values: 0x20 16x20
      - series: carillon_shards_without_leader{namespace="n", job="b", pod="b-3"}
        values: 0x20 0x20
    alert_rule_test:
      - {eval_time: 10m, alertname: CarillonShardsWithoutLeader}
      - eval_time: 15m
        alertname: CarillonShardsWithoutLeader
        exp_alerts:
          - exp_labels: {namespace: n, job: a, severity: critical}
            exp_annotations:
              summary: 2 shards of a in n have no leader
              description: Clients can neither read nor write the conversations of these shards.
              runbook_url: docs/runbooks/CarillonShardsWithoutLeader.md

  - name: a delivery backlog stays; another one comes and goes
    interval: 30s
    input_series:
      - series: carillon_deliveries_pending{namespace="n", job="a", pod="a-1"}
        values: 6000x60
      - series: carillon_deliveries_pending{namespace="n", job="a", pod="a-2"}
        values: 9000x8 0x2 9000x8 0x2 9000x8 0x2 9000x8 0x2 9000x8 0x2
    alert_rule_test:
      - eval_time: 20m
        alertname: CarillonDeliveryBacklog
        exp_alerts:
          - exp_labels: {namespace: n, job: a, pod: a-1, severity: critical}
            exp_annotations:
              summary: a-1 in n has 6000 stored messages that are not in all inboxes
              description: Recipients do not see these messages yet. No message is lost.
              runbook_url: docs/runbooks/CarillonDeliveryBacklog.md

  - name: one node is down, and the targets of another application
    interval: 30s
    input_series:
      - series: up{namespace="n", job="a", pod="a-1"}
        values: 1x40
      - series: up{namespace="n", job="a", pod="a-2"}
        values: 1x10 0x30
      - series: carillon_nodes_reachable{namespace="n", job="a", pod="a-1"}
        values: 3x10 2x30
      - series: carillon_nodes_reachable{namespace="n", job="a", pod="a-2"}
        values: 3x10 stale
      - series: up{namespace="n", job="database", pod="d-1"}
        values: 0x40
      - series: up{namespace="n", job="database", pod="d-2"}
        values: 0x40
    alert_rule_test:
      - {eval_time: 7m, alertname: CarillonNodeDown}
      - eval_time: 15m
        alertname: CarillonNodeDown
        exp_alerts:
          - exp_labels: {namespace: n, job: a, pod: a-2, severity: warning}
            exp_annotations:
              summary: a-2 in n does not respond to Prometheus
              description: If the other nodes cannot reach it either, they mark it lost after 10 minutes and rebuild its replicas.
              runbook_url: docs/runbooks/CarillonNodeDown.md
      - {eval_time: 15m, alertname: CarillonMultipleNodesDown}

  - name: two nodes are down
    interval: 30s
    input_series:
      - series: up{namespace="n", job="a", pod="a-1"}
        values: 1x40
      - series: up{namespace="n", job="a", pod="a-2"}
        values: 1x10 0x30
      - series: up{namespace="n", job="a", pod="a-3"}
        values: 1x10 0x30
      - series: carillon_nodes_reachable{namespace="n", job="a", pod="a-1"}
        values: 3x10 1x30
    alert_rule_test:
      - eval_time: 8m
        alertname: CarillonMultipleNodesDown
        exp_alerts:
          - exp_labels: {namespace: n, job: a, severity: critical}
            exp_annotations:
              summary: 2 nodes of a in n do not respond to Prometheus
              description: Shards with two of their three replicas on these nodes have no quorum.
              runbook_url: docs/runbooks/CarillonMultipleNodesDown.md

  - name: one node is partitioned; in another cluster all nodes see the same
    interval: 30s
    input_series:
      - series: carillon_nodes_reachable{namespace="n", job="a", pod="a-1"}
        values: 3x40
      - series: carillon_nodes_reachable{namespace="n", job="a", pod="a-2"}
        values: 3x10 1x30
      - series: carillon_nodes_reachable{namespace="n", job="b", pod="b-1"}
        values: 3x10 2x30
      - series: carillon_nodes_reachable{namespace="n", job="b", pod="b-2"}
        values: 3x10 2x30
    alert_rule_test:
      - eval_time: 15m
        alertname: CarillonNodePartitioned
        exp_alerts:
          - exp_labels: {namespace: n, job: a, pod: a-2, severity: warning}
            exp_annotations:
              summary: a-2 in n reaches only 1 nodes, but other nodes reach more
              description: The network between the nodes is partitioned, or nodes reject each other's certificates.
              runbook_url: docs/runbooks/CarillonNodePartitioned.md

  - name: one node restarts repeatedly; another one once
    interval: 30s
    input_series:
      - series: carillon_log_fsyncs_total{namespace="n", job="a", pod="a-1"}
        values: 0+100x10 0+100x10 0+100x10 0+100x10 0+100x10
      - series: carillon_log_fsyncs_total{namespace="n", job="a", pod="a-2"}
        values: 0+100x10 0+100x40
    alert_rule_test:
      - eval_time: 25m
        alertname: CarillonNodeCrashLooping
        exp_alerts:
          - exp_labels: {namespace: n, job: a, pod: a-1, severity: warning}
            exp_annotations:
              summary: a-1 in n restarted more than 3 times within an hour
              description: The process exits, runs out of memory, or fails its health checks.
              runbook_url: docs/runbooks/CarillonNodeCrashLooping.md

  - name: a replica does not catch up; another one does
    interval: 30s
    input_series:
      - series: carillon_replication_lag_entries_max{namespace="n", job="a", pod="a-1"}
        values: 20000x60
      - series: carillon_replication_lag_entries_max{namespace="n", job="a", pod="a-2"}
        values: 20000-2000x10 0x50
    alert_rule_test:
      - eval_time: 20m
        alertname: CarillonReplicaLagging
        exp_alerts:
          - exp_labels: {namespace: n, job: a, pod: a-1, severity: warning}
            exp_annotations:
              summary: a replica lags 20000 log entries behind its leader on a-1 in n
              description: Until the replica catches up, its shard tolerates one node failure less.
              runbook_url: docs/runbooks/CarillonReplicaLagging.md

  - name: a Carillon volume fills up, and volumes of other applications
    interval: 30s
    input_series:
      - series: carillon_state_bytes{namespace="n", job="a", pod="a-1"}
        values: 1000x60
      - series: kubelet_volume_stats_available_bytes{namespace="n", persistentvolumeclaim="data-a-1"}
        values: 10x60
      - series: kubelet_volume_stats_capacity_bytes{namespace="n", persistentvolumeclaim="data-a-1"}
        values: 100x60
      - series: kubelet_volume_stats_available_bytes{namespace="n", persistentvolumeclaim="data-a-2"}
        values: 20x60
      - series: kubelet_volume_stats_capacity_bytes{namespace="n", persistentvolumeclaim="data-a-2"}
        values: 100x60
      - series: kubelet_volume_stats_available_bytes{namespace="n", persistentvolumeclaim="database"}
        values: 1x60
      - series: kubelet_volume_stats_capacity_bytes{namespace="n", persistentvolumeclaim="database"}
        values: 100x60
      - series: kubelet_volume_stats_available_bytes{namespace="other", persistentvolumeclaim="data-x-1"}
        values: 1x60
      - series: kubelet_volume_stats_capacity_bytes{namespace="other", persistentvolumeclaim="data-x-1"}
        values: 100x60
    alert_rule_test:
      - eval_time: 15m
        alertname: CarillonVolumeFillingUp
        exp_alerts:
          - exp_labels: {namespace: n, persistentvolumeclaim: data-a-1, severity: warning}
            exp_annotations:
              summary: the volume data-a-1 in n has 10% free space
              description: A node with a full volume rejects messages. Its shards continue on the other replicas.
              runbook_url: docs/runbooks/CarillonVolumeFillingUp.md

  - name: fsyncs take 200 ms on one node, 2 ms on another; a third node has none
    interval: 30s
    input_series:
      - series: carillon_log_fsyncs_total{namespace="n", job="a", pod="a-1"}
        values: 0+100x60
      - series: carillon_log_fsync_seconds_total{namespace="n", job="a", pod="a-1"}
        values: 0+20x60
      - series: carillon_log_fsyncs_total{namespace="n", job="a", pod="a-2"}
        values: 0+100x60
      - series: carillon_log_fsync_seconds_total{namespace="n", job="a", pod="a-2"}
        values: 0+0.2x60
      - series: carillon_log_fsyncs_total{namespace="n", job="a", pod="a-3"}
        values: 5x60
      - series: carillon_log_fsync_seconds_total{namespace="n", job="a", pod="a-3"}
        values: 5x60
    alert_rule_test:
      - eval_time: 20m
        alertname: CarillonHighFsyncDuration
        exp_alerts:
          - exp_labels: {namespace: n, job: a, pod: a-1, severity: warning}
            exp_annotations:
              summary: an fsync on a-1 in n takes 200ms
              description: Each message waits for the fsyncs of a quorum.
              runbook_url: docs/runbooks/CarillonHighFsyncDuration.md

  - name: one disk is nearly full; another one is not
    interval: 30s
    input_series:
      - series: carillon_disk_pressure{namespace="n", job="a", pod="a-1"}
        values: 0x10 1x20
      - series: carillon_disk_pressure{namespace="n", job="a", pod="a-2"}
        values: 0x30
    alert_rule_test:
      - {eval_time: 5m, alertname: CarillonDiskPressure}
      - eval_time: 10m
        alertname: CarillonDiskPressure
        exp_alerts:
          - exp_labels: {namespace: n, job: a, pod: a-1, severity: critical}
            exp_annotations:
              summary: the disk of a-1 in n is nearly full
              description: The node rejects messages until it has free space, and transfers its leaders to other nodes.
              runbook_url: docs/runbooks/CarillonDiskPressure.md

  - name: one clock is skewed; another one drifts
    interval: 30s
    input_series:
      - series: carillon_clock_skewed{namespace="n", job="a", pod="a-1"}
        values: 0x4 1x36
      - series: carillon_clock_warning{namespace="n", job="a", pod="a-1"}
        values: 0x4 1x36
      - series: carillon_clock_skewed{namespace="n", job="a", pod="a-2"}
        values: 0x40
      - series: carillon_clock_warning{namespace="n", job="a", pod="a-2"}
        values: 1x40
    alert_rule_test:
      - {eval_time: 2m, alertname: CarillonClockSkew}
      - eval_time: 5m
        alertname: CarillonClockSkew
        exp_alerts:
          - exp_labels: {namespace: n, job: a, pod: a-1, severity: warning}
            exp_annotations:
              summary: the clock of a-1 in n is skewed
              description: The node transfers its leaders to other nodes, and runs no timers until its clock is right.
              runbook_url: docs/runbooks/CarillonClockSkew.md
      - {eval_time: 5m, alertname: CarillonClockDrift}
      - eval_time: 18m
        alertname: CarillonClockDrift
        exp_alerts:
          - exp_labels: {namespace: n, job: a, pod: a-2, severity: warning}
            exp_annotations:
              summary: the clock of a-2 in n differs from other clocks
              description: Users notice nothing yet. Check the time synchronization of the machines.
              runbook_url: docs/runbooks/CarillonClockDrift.md

  - name: one clock jumps, and later a second one
    interval: 30s
    input_series:
      - series: carillon_clock_skewed{namespace="n", job="a", pod="a-1"}
        values: 1x20
      - series: carillon_clock_skewed{namespace="n", job="a", pod="a-2"}
        values: 0x9 1x10
      - series: carillon_clock_skewed{namespace="n", job="a", pod="a-3"}
        values: 0x20
    alert_rule_test:
      - {eval_time: 4m, alertname: CarillonClockJump}
      - eval_time: 7m
        alertname: CarillonClockJump
        exp_alerts:
          - exp_labels: {namespace: n, job: a, severity: critical}
            exp_annotations:
              summary: most clocks of a in n have jumped
              description: The cluster follows them within minutes, and then deletes expiring messages. If the new time is wrong, correct the clocks at once.
              runbook_url: docs/runbooks/CarillonClockJump.md

  - name: writes stall on one node; on another only briefly
    interval: 30s
    input_series:
      - series: carillon_state_writes_stopped{namespace="n", job="a", pod="a-1"}
        values: 1x40
      - series: carillon_state_writes_stopped{namespace="n", job="a", pod="a-2"}
        values: 0x4 1 0x4 1 0x4 1 0x4 1 0x4 1 0x4
    alert_rule_test:
      - eval_time: 10m
        alertname: CarillonWriteStall
        exp_alerts:
          - exp_labels: {namespace: n, job: a, pod: a-1, severity: critical}
            exp_annotations:
              summary: a-1 in n cannot write its state
              description: The disk is too slow for flushes and compactions, so the node does not apply log entries.
              runbook_url: docs/runbooks/CarillonWriteStall.md

  - name: applies stall for long on one node; on another in a burst
    interval: 30s
    input_series:
      - series: carillon_apply_stalls_total{namespace="n", job="a", pod="a-1"}
        values: 0+150x60
      - series: carillon_apply_stalls_total{namespace="n", job="a", pod="a-2"}
        values: 0+150x10 1500x50
    alert_rule_test:
      - eval_time: 25m
        alertname: CarillonApplyStalls
        exp_alerts:
          - exp_labels: {namespace: n, job: a, pod: a-1, severity: warning}
            exp_annotations:
              summary: a-1 in n delays applying log entries 5 times per second
              description: Clients send more than the disk can write. Messages are slow, and fail if this continues.
              runbook_url: docs/runbooks/CarillonApplyStalls.md

  - name: the connection limit is reached at the client port; the metrics port does not count
    interval: 30s
    input_series:
      - series: carillon_connections_refused_total{namespace="n", job="a", pod="a-1", port="client"}
        values: 0+10x40
      - series: carillon_connections_refused_total{namespace="n", job="a", pod="a-1", port="http"}
        values: 0+10x40
    alert_rule_test:
      - eval_time: 15m
        alertname: CarillonConnectionLimitReached
        exp_alerts:
          - exp_labels: {namespace: n, job: a, pod: a-1, port: client, severity: warning}
            exp_annotations:
              summary: a-1 in n has reached its connection limit
              description: The node closes new connections. The rejected clients try other nodes.
              runbook_url: docs/runbooks/CarillonConnectionLimitReached.md

  - name: one node is overloaded; another one had a short peak
    interval: 30s
    input_series:
      - series: carillon_overload_level{namespace="n", job="a", pod="a-1"}
        values: 1x10 2x30
      - series: carillon_overload_level{namespace="n", job="a", pod="a-2"}
        values: 0x8 1x2 0x30
      - series: carillon_overload_level{namespace="n", job="a", pod="a-3"}
        values: 0x40
    alert_rule_test:
      - eval_time: 6m
        alertname: CarillonNodeOverloaded
        exp_alerts:
          - exp_labels: {namespace: n, job: a, pod: a-1, severity: warning}
            exp_annotations:
              summary: a-1 in n is overloaded
              description: To keep accepting messages, it rejects new connections, new streams and perhaps reads. Clients try other nodes.
              runbook_url: docs/runbooks/CarillonNodeOverloaded.md

  - name: an operation backlog stays; another one is short
    interval: 30s
    input_series:
      - series: carillon_operations_in_flight{namespace="n", job="a", pod="a-1"}
        values: 5000x40
      - series: carillon_operations_in_flight{namespace="n", job="a", pod="a-2"}
        values: 5000x2 10x3 5000x2 10x3 5000x2 10x3 5000x2 10x3
    alert_rule_test:
      - eval_time: 10m
        alertname: CarillonOperationBacklog
        exp_alerts:
          - exp_labels: {namespace: n, job: a, pod: a-1, severity: warning}
            exp_annotations:
              summary: 5000 client operations are in flight on a-1 in n
              description: Clients send more than the shards can process, or a shard has no leader.
              runbook_url: docs/runbooks/CarillonOperationBacklog.md

  - name: many clients read too slowly; elsewhere few do
    interval: 30s
    input_series:
      - series: carillon_gateway_sessions{namespace="n", job="a", pod="a-1"}
        values: 100x60
      - series: carillon_gateway_resyncs_total{namespace="n", job="a", pod="a-1", reason="slow_consumer"}
        values: 0+10x60
      - series: carillon_gateway_sessions{namespace="n", job="b", pod="b-1"}
        values: 1000x60
      - series: carillon_gateway_resyncs_total{namespace="n", job="b", pod="b-1", reason="slow_consumer"}
        values: 0+10x60
    alert_rule_test:
      - eval_time: 25m
        alertname: CarillonSlowConsumers
        exp_alerts:
          - exp_labels: {namespace: n, job: a, severity: warning}
            exp_annotations:
              summary: a tenth or more of the clients of a in n read too slowly
              description: Each minute these clients miss pushed messages and synchronise instead, which adds load.
              runbook_url: docs/runbooks/CarillonSlowConsumers.md

  - name: one operator has no leader; another one has; a third one is gone
    interval: 30s
    input_series:
      - series: carillon_operator_leader{namespace="n", job="o", pod="o-1"}
        values: 1x10 0x40
      - series: carillon_operator_leader{namespace="n", job="o", pod="o-2"}
        values: 0x50
      - series: carillon_operator_leader{namespace="n", job="p", pod="p-1"}
        values: 1x20 0x30
      - series: carillon_operator_leader{namespace="n", job="p", pod="p-2"}
        values: 0x20 1x30
      - series: carillon_operator_leader{namespace="n", job="gone", pod="g-1"}
        values: 1x20 stale
    alert_rule_test:
      - {eval_time: 7m, alertname: CarillonOperatorWithoutLeader}
      - eval_time: 20m
        alertname: CarillonOperatorWithoutLeader
        exp_alerts:
          - exp_labels: {namespace: n, job: o, severity: warning}
            exp_annotations:
              summary: the operator o in n has no leader
              description: Clusters keep serving clients, but nothing is scaled, upgraded or replaced.
              runbook_url: docs/runbooks/CarillonOperatorWithoutLeader.md
          - exp_labels: {namespace: n, job: gone, severity: warning}
            exp_annotations:
              summary: the operator gone in n has no leader
              description: Clusters keep serving clients, but nothing is scaled, upgraded or replaced.
              runbook_url: docs/runbooks/CarillonOperatorWithoutLeader.md

  - name: most reconciliations of one operator fail; of another one some fail
    interval: 30s
    input_series:
      - series: carillon_operator_reconciles_total{namespace="n", job="o", pod="o-1", outcome="error"}
        values: 0+3x80
      - series: carillon_operator_reconciles_total{namespace="n", job="o", pod="o-1", outcome="ok"}
        values: 0+1x80
      - series: carillon_operator_reconciles_total{namespace="n", job="p", pod="p-1", outcome="error"}
        values: 0+1x80
      - series: carillon_operator_reconciles_total{namespace="n", job="p", pod="p-1", outcome="ok"}
        values: 0+3x80
    alert_rule_test:
      - eval_time: 30m
        alertname: CarillonOperatorReconcileErrors
        exp_alerts:
          - exp_labels: {namespace: n, job: o, severity: warning}
            exp_annotations:
              summary: 75% of the reconciliations of the operator o in n fail
              description: The operator retries, but changes to clusters are not made.
              runbook_url: docs/runbooks/CarillonOperatorReconcileErrors.md

  - name: one cluster stays not Ready; another one is not Ready for a while
    interval: 1m
    input_series:
      - series: carillon_operator_cluster_not_ready{namespace="n", pod="o-1", cluster_namespace="im", cluster="chat", reason="CanaryFailed"}
        values: 1x60
      - series: carillon_operator_cluster_not_ready{namespace="n", pod="o-1", cluster_namespace="im", cluster="other", reason="Reconciling"}
        values: 1x20
    alert_rule_test:
      - eval_time: 45m
        alertname: CarillonClusterNotReady
        exp_alerts:
          - exp_labels: {namespace: n, cluster_namespace: im, cluster: chat, reason: CanaryFailed, severity: warning}
            exp_annotations:
              summary: "the ImCluster chat in im is not Ready: CanaryFailed"
              description: For 30 minutes the operator has not brought the cluster into the state that its spec describes.
              runbook_url: docs/runbooks/CarillonClusterNotReady.md

  - name: one certificate expires soon; another one does not; a node in development mode has none
    interval: 1m
    input_series:
      - series: carillon_certificate_expiry_timestamp_seconds{namespace="n", job="a", pod="a-1"}
        values: 180000x180
      - series: carillon_certificate_expiry_timestamp_seconds{namespace="n", job="a", pod="a-2"}
        values: 7776000x180
      - series: carillon_certificate_expiry_timestamp_seconds{namespace="n", job="b", pod="b-1"}
        values: 0x180
    alert_rule_test:
      - eval_time: 2h
        alertname: CarillonCertificateExpiring
        exp_alerts:
          - exp_labels: {namespace: n, job: a, pod: a-1, severity: warning}
            exp_annotations:
              summary: a certificate of a-1 in n expires in 2d 0h 0m 0s
              description: Nodes and clients reject an expired certificate. This one should have been renewed already.
              runbook_url: docs/runbooks/CarillonCertificateExpiring.md

  - name: one node cannot reload its certificates; another one can
    interval: 1m
    input_series:
      - series: carillon_credential_reload_failures_total{namespace="n", job="a", pod="a-1"}
        values: 0x10 1+1x30
      - series: carillon_credential_reload_failures_total{namespace="n", job="a", pod="a-2"}
        values: 3x40
    alert_rule_test:
      - eval_time: 30m
        alertname: CarillonCredentialReloadFailed
        exp_alerts:
          - exp_labels: {namespace: n, job: a, pod: a-1, severity: warning}
            exp_annotations:
              summary: a-1 in n cannot load its new certificates or keys
              description: The node keeps using the previous ones until they expire.
              runbook_url: docs/runbooks/CarillonCredentialReloadFailed.md

  - name: one archive lags; another one lagged for a moment
    interval: 30s
    input_series:
      - series: carillon_archive_lag_seconds{namespace="n", job="a", pod="a-1"}
        values: 5x10 5+30x30
      - series: carillon_archive_lag_seconds{namespace="n", job="b", pod="b-1"}
        values: 5x10 70 5x30
    alert_rule_test:
      - {eval_time: 5m, alertname: CarillonArchiveLagging}
      - eval_time: 15m
        alertname: CarillonArchiveLagging
        exp_alerts:
          - exp_labels: {namespace: n, job: a, severity: warning}
            exp_annotations:
              summary: the log archive of a in n lags by 9m 35s
              description: If all nodes were lost now, the changes of this period would be lost too.
              runbook_url: docs/runbooks/CarillonArchiveLagging.md

  - name: one search index lags; another one lagged for a moment
    interval: 30s
    input_series:
      - series: carillon_search_index_lag_seconds{namespace="n", job="a", pod="a-1"}
        values: 0+30x40
      - series: carillon_search_index_lag_seconds{namespace="n", job="a", pod="a-2"}
        values: 0+30x9 0x30
    alert_rule_test:
      - {eval_time: 5m, alertname: CarillonSearchIndexLagging}
      - eval_time: 15m
        alertname: CarillonSearchIndexLagging
        exp_alerts:
          - exp_labels: {namespace: n, job: a, pod: a-1, severity: warning}
            exp_annotations:
              summary: the search index of a-1 in n lags by 15m 0s
              description: Searches in the shards that this node leads miss messages, and report that they are incomplete.
              runbook_url: docs/runbooks/CarillonSearchIndexLagging.md

  - name: one standby lags; another one lagged for a moment
    interval: 30s
    input_series:
      - series: carillon_standby_lag_seconds{namespace="n", job="a", pod="a-1"}
        values: 5x10 5+30x30
      - series: carillon_standby_lag_seconds{namespace="n", job="b", pod="b-1"}
        values: 5x10 70 5x30
    alert_rule_test:
      - {eval_time: 5m, alertname: CarillonStandbyLagging}
      - eval_time: 15m
        alertname: CarillonStandbyLagging
        exp_alerts:
          - exp_labels: {namespace: n, job: a, severity: warning}
            exp_annotations:
              summary: the standby a in n lags by 9m 35s
              description: If the standby were promoted now, it would lack the changes of this period.
              runbook_url: docs/runbooks/CarillonStandbyLagging.md

  - name: events wait for one application backend; another one accepts them in time
    interval: 30s
    input_series:
      - series: carillon_webhook_lag_seconds{namespace="n", job="a", pod="a-1"}
        values: 0x10 0+30x30
      - series: carillon_webhook_lag_seconds{namespace="n", job="b", pod="b-1"}
        values: 0+30x9 0x40
    alert_rule_test:
      - {eval_time: 5m, alertname: CarillonWebhookBacklog}
      - eval_time: 15m
        alertname: CarillonWebhookBacklog
        exp_alerts:
          - exp_labels: {namespace: n, job: a, severity: warning}
            exp_annotations:
              summary: events of a in n have waited 9m 30s for the application backend
              description: Users get no push notifications. No event is lost.
              runbook_url: docs/runbooks/CarillonWebhookBacklog.md

  - name: one watch fails repeatedly; another one failed once
    interval: 30s
    input_series:
      - series: carillon_operator_watch_failures_total{namespace="n", job="o", pod="o-1", kind="Pod"}
        values: 0+2x80
      - series: carillon_operator_watch_failures_total{namespace="n", job="o", pod="o-1", kind="Node"}
        values: 0x10 1x70
    alert_rule_test:
      - eval_time: 30m
        alertname: CarillonOperatorWatchErrors
        exp_alerts:
          - exp_labels: {namespace: n, job: o, kind: Pod, severity: warning}
            exp_annotations:
              summary: the operator o in n cannot watch objects of the kind Pod
              description: The operator notices changes to these objects late or not at all.
              runbook_url: docs/runbooks/CarillonOperatorWatchErrors.md

  - name: a scheduled backup fails, and the next one succeeds
    interval: 1m
    input_series:
      - series: carillon_operator_backup_schedule_not_ready{namespace="n", job="o", cluster_namespace="chat", schedule="nightly", reason="BackupFailed"}
        values: 1x20 stale
    alert_rule_test:
      - eval_time: 10m
        alertname: CarillonBackupFailing
        exp_alerts:
          - exp_labels: {namespace: n, cluster_namespace: chat, schedule: nightly, reason: BackupFailed, severity: warning}
            exp_annotations:
              summary: 'the ImBackupSchedule nightly in chat makes no backups: BackupFailed'
              description: A restore would lose the changes since the last complete backup.
              runbook_url: docs/runbooks/CarillonBackupFailing.md
      - {eval_time: 25m, alertname: CarillonBackupFailing}
