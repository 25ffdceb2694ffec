# The smallest cluster: one node, one replica of each shard. For trying out; a lost volume is lost
# data, and every restart is an interruption.
apiVersion: carillon.dev/v1alpha1
kind: ImCluster
metadata:
  name: small
spec:
  version: 0.5.0
  nodes: 1
  replicationFactor: 1
  shards: 4
  storage:
    size: 5Gi
  resources:
    requests:
      cpu: 250m
      memory: 512Mi
