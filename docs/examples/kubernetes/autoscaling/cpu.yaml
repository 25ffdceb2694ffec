# Scales the cluster by the CPU time of its nodes. It needs metrics-server.
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: chat
spec:
  scaleTargetRef:
    apiVersion: carillon.dev/v1alpha1
    kind: ImCluster
    name: chat
  # At least spec.replicationFactor.
  minReplicas: 3
  maxReplicas: 9
  metrics:
    # Only the node's container: a sidecar without a request would make the metric of the Pod unknown.
    - type: ContainerResource
      containerResource:
        name: cpu
        container: node
        target:
          type: Utilization
          averageUtilization: 60
  # Each change moves replicas, which costs CPU time. So change by one node, and wait for the result.
  behavior:
    scaleUp:
      stabilizationWindowSeconds: 120
      policies:
        - {type: Pods, value: 1, periodSeconds: 300}
    scaleDown:
      stabilizationWindowSeconds: 1800
      policies:
        - {type: Pods, value: 1, periodSeconds: 900}
