# A cluster for an autoscaler. It has no `nodes`: each apply of this file would set that number again.
apiVersion: carillon.dev/v1alpha1
kind: ImCluster
metadata:
  name: chat
spec:
  version: 0.5.0
  # The shards grow with the nodes, so that each new node can lead some.
  shardsPerNode: 2
  storage:
    size: 20Gi
  # The autoscaler compares the CPU time with this request.
  resources:
    requests:
      cpu: "1"
      memory: 2Gi
