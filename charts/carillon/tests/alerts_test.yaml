# Unit tests of files/alerts.yaml. scripts/check/lint-charts.sh runs them with `promtool test rules`.
# Each test has a series for which the alert fires, and a similar one for which it does not.
# The nodes a-1 to a-3 are one cluster; b-1 belongs to another one in the same namespace.
rule_files: [../files/alerts.yaml]
evaluation_interval: 30s

tests:
  - name: one shard of five members loses both followers; in another cluster an election is short
    interval: 30s
    input_series:
      - series: carillon_diagnosis_nodes{namespace="n", job="a", instance="a-1"}
        values: 5x9 3x30
      - series: carillon_diagnosis_nodes{namespace="n", job="a", instance="a-2"}
        values: 0x40
      - series: carillon_diagnosis_nodes{namespace="n", job="a", instance="a-3"}
        values: 0x40
      - series: carillon_diagnosis_nodes{namespace="n", job="a", instance="a-4"}
        values: 0x9 stale
      - series: carillon_diagnosis_nodes{namespace="n", job="a", instance="a-5"}
        values: 0x9 stale
      - series: carillon_problems{namespace="n", job="a", instance="a-1", kind="ShardUnavailable", severity="critical"}
        values: _x10 1x30
      - series: carillon_problems{namespace="n", job="a", instance="a-1", kind="NodeDown", severity="warning"}
        values: _x10 2x30
      - series: carillon_diagnosis_nodes{namespace="n", job="b", instance="b-1"}
        values: 3x40
      - series: carillon_problems{namespace="n", job="b", instance="b-1", kind="ShardUnavailable", severity="critical"}
        values: _x12 1 stale
    alert_rule_test:
      - {eval_time: 5m30s, alertname: CarillonShardUnavailable}
      - eval_time: 7m
        alertname: CarillonShardUnavailable
        exp_alerts:
          - exp_labels: {namespace: n, job: a, kind: ShardUnavailable, severity: critical}
            exp_annotations:
              summary: a in n has the problem ShardUnavailable
              description: Run carillon admin status. It names the affected nodes and shards, and says what to do.
              runbook_url: docs/operate/runbooks/CarillonShardUnavailable.md
      - {eval_time: 7m, alertname: CarillonNodeDown}
      - eval_time: 11m
        alertname: CarillonNodeDown
        exp_alerts:
          - exp_labels: {namespace: n, job: a, kind: NodeDown, severity: warning}
            exp_annotations:
              summary: a in n has the problem NodeDown
              description: Run carillon admin status. It names the affected nodes and shards, and says what to do.
              runbook_url: docs/operate/runbooks/CarillonNodeDown.md

  - name: an isolated node reports shards as unavailable that work
    interval: 30s
    input_series:
      - series: carillon_diagnosis_nodes{namespace="n", job="a", instance="a-1"}
        values: 3x9 1x30
      - series: carillon_problems{namespace="n", job="a", instance="a-1", kind="ShardUnavailable", severity="critical"}
        values: _x10 1x30
      - series: carillon_problems{namespace="n", job="a", instance="a-1", kind="NodeDown", severity="warning"}
        values: _x10 2x30
      - series: carillon_diagnosis_nodes{namespace="n", job="a", instance="a-2"}
        values: 0x9 2x30
      - series: carillon_problems{namespace="n", job="a", instance="a-2", kind="NodeDown", severity="warning"}
        values: _x10 1x30
      - series: carillon_diagnosis_nodes{namespace="n", job="a", instance="a-3"}
        values: 0x40
    alert_rule_test:
      - {eval_time: 15m, alertname: CarillonShardUnavailable}
      - eval_time: 15m
        alertname: CarillonNodeDown
        exp_alerts:
          - exp_labels: {namespace: n, job: a, kind: NodeDown, severity: warning}
            exp_annotations:
              summary: a in n has the problem NodeDown
              description: Run carillon admin status. It names the affected nodes and shards, and says what to do.
              runbook_url: docs/operate/runbooks/CarillonNodeDown.md

  - name: an alert continues while another node takes over the diagnosis, and ends with its problem
    interval: 30s
    input_series:
      - series: carillon_diagnosis_nodes{namespace="n", job="a", instance="a-1"}
        values: 3x9 stale
      - series: carillon_problems{namespace="n", job="a", instance="a-1", kind="DiskPressure", severity="critical"}
        values: 1x9 stale
      - series: carillon_diagnosis_nodes{namespace="n", job="a", instance="a-2"}
        values: 0x11 2x20
      - series: carillon_problems{namespace="n", job="a", instance="a-2", kind="DiskPressure", severity="critical"}
        values: _x12 1x7 stale
    alert_rule_test:
      - eval_time: 5m30s
        alertname: CarillonDiskPressure
        exp_alerts:
          - exp_labels: {namespace: n, job: a, kind: DiskPressure, severity: critical}
            exp_annotations:
              summary: a in n has the problem DiskPressure
              description: Run carillon admin status. It names the affected nodes and shards, and says what to do.
              runbook_url: docs/operate/runbooks/CarillonDiskPressure.md
      - eval_time: 6m
        alertname: CarillonDiskPressure
        exp_alerts:
          - exp_labels: {namespace: n, job: a, kind: DiskPressure, severity: critical}
            exp_annotations:
              summary: a in n has the problem DiskPressure
              description: Run carillon admin status. It names the affected nodes and shards, and says what to do.
              runbook_url: docs/operate/runbooks/CarillonDiskPressure.md
      - {eval_time: 10m, alertname: CarillonDiskPressure}

  - name: a lost node has replicas, and later none
    interval: 30s
    input_series:
      - series: carillon_diagnosis_nodes{namespace="n", job="a", instance="a-1"}
        values: 3x40
      - series: carillon_problems{namespace="n", job="a", instance="a-1", kind="NodeLost", severity="warning"}
        values: 1x19 stale
      - series: carillon_problems{namespace="n", job="a", instance="a-1", kind="NodeLost", severity="info"}
        values: _x20 1x20
    alert_rule_test:
      - eval_time: 8m
        alertname: CarillonNodeLost
        exp_alerts:
          - exp_labels: {namespace: n, job: a, kind: NodeLost, severity: warning}
            exp_annotations:
              summary: a in n has the problem NodeLost
              description: Run carillon admin status. It names the affected nodes and shards, and says what to do.
              runbook_url: docs/operate/runbooks/CarillonNodeLost.md
      - {eval_time: 18m, alertname: CarillonNodeLost}

  - name: one cluster has no diagnosis; all nodes of another one are gone; a third one is healthy
    interval: 30s
    input_series:
      - series: carillon_nodes_reachable{namespace="n", job="a", instance="a-2"}
        values: 3x30
      - series: carillon_diagnosis_nodes{namespace="n", job="a", instance="a-2"}
        values: 0x30
      - series: carillon_nodes_reachable{namespace="n", job="b", instance="b-1"}
        values: 3x9 stale
      - series: carillon_diagnosis_nodes{namespace="n", job="b", instance="b-1"}
        values: 3x9 stale
      - series: carillon_problems{namespace="n", job="b", instance="b-1", kind="DiskPressure", severity="critical"}
        values: 1x9 stale
      - series: carillon_nodes_reachable{namespace="n", job="c", instance="c-1"}
        values: 3x30
      - series: carillon_diagnosis_nodes{namespace="n", job="c", instance="c-1"}
        values: 3x30
    alert_rule_test:
      - eval_time: 10m
        alertname: CarillonNoDiagnosis
        exp_alerts:
          - exp_labels: {namespace: n, job: a, severity: critical}
            exp_annotations:
              summary: the health of a in n is unknown
              description: No node that responds to Prometheus diagnoses the cluster, so no problem raises its alert.
              runbook_url: docs/operate/runbooks/CarillonNoDiagnosis.md
      - {eval_time: 6m, alertname: CarillonClusterDown}
      - eval_time: 10m
        alertname: CarillonClusterDown
        exp_alerts:
          - exp_labels: {namespace: n, job: b, severity: critical}
            exp_annotations:
              summary: no node of b in n responds to Prometheus
              description: All nodes are down, or Prometheus cannot reach them.
              runbook_url: docs/operate/runbooks/CarillonClusterDown.md
      - {eval_time: 10m, alertname: CarillonDiskPressure}

  - name: a cluster hibernates for 20 minutes, and its nodes do not come back
    interval: 1m
    input_series:
      - series: carillon_nodes_reachable{namespace="im", job="im/chat", instance="chat-0"}
        values: 3x4 stale
      - series: carillon_operator_cluster_hibernated{namespace="n", job="o", cluster_namespace="im", cluster="chat"}
        values: _x5 1x19 stale
    alert_rule_test:
      - {eval_time: 10m, alertname: CarillonClusterDown}
      - {eval_time: 30m, alertname: CarillonClusterDown}
      - eval_time: 40m
        alertname: CarillonClusterDown
        exp_alerts:
          - exp_labels: {namespace: im, job: im/chat, severity: critical}
            exp_annotations:
              summary: no node of im/chat in im responds to Prometheus
              description: All nodes are down, or Prometheus cannot reach them.
              runbook_url: docs/operate/runbooks/CarillonClusterDown.md

  - name: a fifth of the sends fail for a while; elsewhere clients are rejected, or a quiet cluster has few errors
    interval: 1m
    input_series:
      - series: carillon_gateway_sends_total{namespace="n", job="a", pod="a-1", outcome="stored"}
        values: 0+4800x130
      - series: carillon_gateway_sends_total{namespace="n", job="a", pod="a-1", outcome="failed"}
        values: 0x60 1200+1200x9 12000x60
      - series: carillon_gateway_sends_total{namespace="n", job="b", pod="b-1", outcome="stored"}
        values: 0+4800x130
      - series: carillon_gateway_sends_total{namespace="n", job="b", pod="b-1", outcome="failed"}
        values: 0+1x130
      - series: carillon_gateway_sends_total{namespace="n", job="b", pod="b-1", outcome="rejected"}
        values: 0+4800x130
      - series: carillon_gateway_sends_total{namespace="n", job="quiet", pod="quiet-1", outcome="stored"}
        values: 0+1x130
      - series: carillon_gateway_sends_total{namespace="n", job="quiet", pod="quiet-1", outcome="failed"}
        values: 0x60 1x70
    alert_rule_test:
      - {eval_time: 60m, alertname: CarillonHighSendErrorRate}
      - eval_time: 70m
        alertname: CarillonHighSendErrorRate
        exp_alerts:
          - exp_labels: {namespace: n, job: a, slo: send_errors, severity: critical}
            exp_annotations:
              summary: too many messages sent to a in n fail
              description: Nodes do not store messages, or not in time. Clients keep these messages and retry.
              runbook_url: docs/operate/runbooks/CarillonHighSendErrorRate.md
      # Only the slow burn remains when the short windows are free of errors.
      - eval_time: 110m
        alertname: CarillonHighSendErrorRate
        exp_alerts:
          - exp_labels: {namespace: n, job: a, slo: send_errors, severity: warning}
            exp_annotations:
              summary: too many messages sent to a in n fail
              description: Nodes do not store messages, or not in time. Clients keep these messages and retry.
              runbook_url: docs/operate/runbooks/CarillonHighSendErrorRate.md

  - name: calls fail because of the cluster; elsewhere because of clients
    interval: 30s
    input_series:
      - series: carillon_gateway_calls_total{namespace="n", job="a", pod="a-1", method="Sync", code="UNAVAILABLE"}
        values: 0+1000x20
      - series: carillon_gateway_calls_failed_total{namespace="n", job="a", pod="a-1"}
        values: 0+1000x20
      - series: carillon_gateway_calls_total{namespace="n", job="b", pod="b-1", method="Sync", code="INVALID_ARGUMENT"}
        values: 0+1000x20
      - series: carillon_gateway_calls_failed_total{namespace="n", job="b", pod="b-1"}
        values: 0x20
    alert_rule_test:
      - eval_time: 10m
        alertname: CarillonHighCallErrorRate
        exp_alerts:
          - exp_labels: {namespace: n, job: a, slo: call_errors, severity: critical}
            exp_annotations:
              summary: too many calls to a in n fail
              description: The calls fail because of the cluster, not because of the clients.
              runbook_url: docs/operate/runbooks/CarillonHighCallErrorRate.md

  - name: many sends and calls are slow, and some deliveries; elsewhere few sends, and searches
    interval: 30s
    input_series:
      - series: carillon_gateway_send_duration_seconds_count{namespace="n", job="a", pod="a-1"}
        values: 0+1000x20
      - series: carillon_gateway_send_duration_seconds_bucket{namespace="n", job="a", pod="a-1", le="0.25"}
        values: 0+500x20
      - series: carillon_gateway_delivery_duration_seconds_count{namespace="n", job="a", pod="a-1"}
        values: 0+1000x20
      - series: carillon_gateway_delivery_duration_seconds_bucket{namespace="n", job="a", pod="a-1", le="0.5"}
        values: 0+970x20
      - series: carillon_gateway_call_duration_seconds_count{namespace="n", job="a", pod="a-1", method="Sync"}
        values: 0+1000x20
      - series: carillon_gateway_call_duration_seconds_bucket{namespace="n", job="a", pod="a-1", method="Sync", le="0.5"}
        values: 0+900x20
      - series: carillon_gateway_send_duration_seconds_count{namespace="n", job="b", pod="b-1"}
        values: 0+1000x20
      - series: carillon_gateway_send_duration_seconds_bucket{namespace="n", job="b", pod="b-1", le="0.25"}
        values: 0+995x20
      - series: carillon_gateway_call_duration_seconds_count{namespace="n", job="b", pod="b-1", method="Search"}
        values: 0+1000x20
      - series: carillon_gateway_call_duration_seconds_bucket{namespace="n", job="b", pod="b-1", method="Search", le="0.5"}
        values: 0+0x20
    alert_rule_test:
      - eval_time: 10m
        alertname: CarillonHighSendLatency
        exp_alerts:
          - exp_labels: {namespace: n, job: a, slo: send_latency, severity: critical}
            exp_annotations:
              summary: too many messages sent to a in n take over 250 ms
              description: Senders wait for their acknowledgements.
              runbook_url: docs/operate/runbooks/CarillonHighSendLatency.md
      - eval_time: 10m
        alertname: CarillonHighDeliveryLatency
        exp_alerts:
          - exp_labels: {namespace: n, job: a, slo: delivery_latency, severity: warning}
            exp_annotations:
              summary: too many deliveries of a in n take over 500 ms
              description: Recipients see messages late.
              runbook_url: docs/operate/runbooks/CarillonHighDeliveryLatency.md
      - eval_time: 10m
        alertname: CarillonHighCallLatency
        exp_alerts:
          - exp_labels: {namespace: n, job: a, slo: call_latency, severity: critical}
            exp_annotations:
              summary: too many calls to a in n take over 500 ms
              description: Conversations and lists load slowly.
              runbook_url: docs/operate/runbooks/CarillonHighCallLatency.md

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
              runbook_url: docs/operate/runbooks/CarillonDeliveryBacklog.md

  - name: one node restarts repeatedly; another one once
    interval: 30s
    input_series:
      - series: carillon_log_fsync_duration_seconds_count{namespace="n", job="a", pod="a-1"}
        values: 0+100x10 0+100x10 0+100x10 0+100x10 0+100x10
      - series: carillon_log_fsync_duration_seconds_count{namespace="n", job="a", pod="a-2"}
        values: 0+100x10 0+100x40
    alert_rule_test:
      - eval_time: 25m
        alertname: CarillonNodeCrashLooping
        exp_alerts:
          - exp_labels: {namespace: n, job: a, pod: a-1, severity: warning}
            exp_annotations:
              summary: a-1 in n restarted more than 3 times within an hour
              description: The process exits, runs out of memory, or fails its health checks.
              runbook_url: docs/operate/runbooks/CarillonNodeCrashLooping.md

  - name: fsyncs take 200 ms on one node, 2 ms on another; a third node has none
    interval: 30s
    input_series:
      - series: carillon_log_fsync_duration_seconds_count{namespace="n", job="a", pod="a-1"}
        values: 0+100x60
      - series: carillon_log_fsync_duration_seconds_sum{namespace="n", job="a", pod="a-1"}
        values: 0+20x60
      - series: carillon_log_fsync_duration_seconds_count{namespace="n", job="a", pod="a-2"}
        values: 0+100x60
      - series: carillon_log_fsync_duration_seconds_sum{namespace="n", job="a", pod="a-2"}
        values: 0+0.2x60
      - series: carillon_log_fsync_duration_seconds_count{namespace="n", job="a", pod="a-3"}
        values: 5x60
      - series: carillon_log_fsync_duration_seconds_sum{namespace="n", job="a", pod="a-3"}
        values: 5x60
    alert_rule_test:
      - eval_time: 20m
        alertname: CarillonHighFsyncDuration
        exp_alerts:
          - exp_labels: {namespace: n, job: a, pod: a-1, severity: warning}
            exp_annotations:
              summary: an fsync on a-1 in n takes 200ms
              description: Each message waits for the fsyncs of a quorum.
              runbook_url: docs/operate/runbooks/CarillonHighFsyncDuration.md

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
              runbook_url: docs/operate/runbooks/CarillonApplyStalls.md

  - name: leaders keep changing in one cluster; in another during a restart
    interval: 30s
    input_series:
      - series: carillon_leader_changes_total{namespace="n", job="a", pod="a-1"}
        values: 0+2x80
      - series: carillon_shard_leaders{namespace="n", job="a", pod="a-1"}
        values: 6x80
      - series: carillon_leader_changes_total{namespace="n", job="b", pod="b-1"}
        values: 0+5x6 30x74
      - series: carillon_shard_leaders{namespace="n", job="b", pod="b-1"}
        values: 6x80
    alert_rule_test:
      - eval_time: 30m
        alertname: CarillonFrequentLeaderChanges
        exp_alerts:
          - exp_labels: {namespace: n, job: a, severity: warning}
            exp_annotations:
              summary: the leaders of a in n changed 60 times in 15 minutes
              description: Each election delays the sends and reads of its shard.
              runbook_url: docs/operate/runbooks/CarillonFrequentLeaderChanges.md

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
              runbook_url: docs/operate/runbooks/CarillonConnectionLimitReached.md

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
              runbook_url: docs/operate/runbooks/CarillonOperationBacklog.md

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
              runbook_url: docs/operate/runbooks/CarillonSlowConsumers.md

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
              runbook_url: docs/operate/runbooks/CarillonOperatorWithoutLeader.md
          - exp_labels: {namespace: n, job: gone, severity: warning}
            exp_annotations:
              summary: the operator gone in n has no leader
              description: Clusters keep serving clients, but nothing is scaled, upgraded or replaced.
              runbook_url: docs/operate/runbooks/CarillonOperatorWithoutLeader.md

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
              runbook_url: docs/operate/runbooks/CarillonOperatorReconcileErrors.md

  - name: one cluster stays not Ready; another one is not Ready for a while
    interval: 1m
    input_series:
      - series: carillon_operator_cluster_not_ready{namespace="n", pod="o-1", cluster_namespace="im", cluster="chat", reason="CanaryFailed"}
        values: 1x60
      - series: carillon_operator_cluster_not_ready{namespace="n", pod="o-1", cluster_namespace="im", cluster="other", reason="Reconciling"}
        values: 1x20
      - series: carillon_operator_cluster_not_ready{namespace="n", pod="o-1", cluster_namespace="im", cluster="flaps", reason="Stabilizing"}
        values: 1x60
    alert_rule_test:
      - eval_time: 45m
        alertname: CarillonClusterNotReady
        exp_alerts:
          - exp_labels: {namespace: n, cluster_namespace: im, cluster: chat, reason: CanaryFailed, severity: warning}
            exp_annotations:
              summary: "the ImCluster chat in im is not Ready: CanaryFailed"
              description: For 30 minutes the operator has not brought the cluster into the state that its spec describes.
              runbook_url: docs/operate/runbooks/CarillonClusterNotReady.md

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
              runbook_url: docs/operate/runbooks/CarillonOperatorWatchErrors.md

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
              runbook_url: docs/operate/runbooks/CarillonBackupFailing.md
      - {eval_time: 25m, alertname: CarillonBackupFailing}
