# A cluster for an autoscaler. It has no `nodes`: each apply of this file would set that number again.
apiVersion: carillon.dev/v1alpha1
kind: ImCluster
metadata:
  name: chat
spec:
  version: 0.5.0
  # Twice the autoscaler's maximum, so that each node can lead shards.
  shards: 18
  storage:
    size: 20Gi
  # The autoscaler compares the CPU time with this request.
  resources:
    requests:
      cpu: "1"
      memory: 2Gi
