# Scales the cluster by its connected clients. It needs Prometheus, and prometheus-adapter with
# prometheus-adapter-values.yaml.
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
    - type: Pods
      pods:
        metric:
          name: carillon_gateway_sessions
        target:
          type: AverageValue
          averageValue: "10000"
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
