# Replicas of the operator. One is the leader, the others are on standby.
replicas: 2
# Time until a standby replaces a failed leader, from 5 to 300. Increase it if the API server is slow.
leaseDurationSeconds: 15
# Maximum number of clusters that restart their nodes at a time in their maintenance windows, after an
# upgrade of the operator or a change of nodeImage. Changes of a spec never wait.
maxConcurrentRollouts: 3

image:
  # Required, such as registry.example.com/carillon-operator. A published chart has its registry.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  # sha256:…; overrides the tag. A published chart has the digest of its release.
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Repository of the node images, for ImClusters with a version and no image.
nodeImage:
  # Required, like image.repository.
  repository: ""
  # Digests by version, such as "0.4.0": sha256:…. Other versions use their tag. A published chart has
  # the digests of its release and of the earlier ones.
  digests: {}

# cluster: the operator manages the ImClusters of all namespaces. namespaced: of one namespace
# only, with a Role there instead of a ClusterRole.
scope: cluster
# The namespace for `scope: namespaced`. It must exist. Default: the namespace of the release.
namespace: ""

crds:
  # Install and upgrade the CustomResourceDefinition with the chart. It stays when you uninstall the
  # chart, since deleting it would delete all ImClusters. Set this to false for a second
  # release of the chart in the same Kubernetes cluster. It also installs the admission policy that
  # protects volumes right after a change to `deletionPolicy: Retain`.
  install: true

serviceAccount:
  create: true
  # Default: the name of the release.
  name: ""
  annotations: {}

rbac:
  create: true

logging:
  # error, warn, info or debug; or by module, such as info,carillon_operator=debug.
  filter: info
  # json or text
  format: json

resources:
  requests:
    cpu: 20m
    memory: 48Mi
  limits:
    memory: 256Mi

podDisruptionBudget:
  enabled: true

networkPolicy:
  # Allow ingress to the metrics port only, for scrapes and probes.
  enabled: true
  # Sources that may scrape the metrics, as NetworkPolicyPeers. Default: all.
  metricsFrom: []

monitoring:
  # Scraping of the operator's metrics: enable one of these two. They need the CRDs of the Prometheus
  # operator. For the metrics of clusters see imcluster.spec.monitoring.
  podMonitor:
    enabled: false
    labels: {}
    interval: 30s
  serviceMonitor:
    enabled: false
    labels: {}
    interval: 30s
  # Alerts for all Carillon clusters and for the operator.
  prometheusRule:
    enabled: false
    labels: {}
    # Base URL of the runbook links in alerts, such as https://git.example.com/carillon/.
    # Default: the links are paths in Carillon's repository.
    runbookBase: ""
  # A ConfigMap with the dashboard, for Grafana's sidecar.
  dashboard:
    enabled: false
    labels:
      grafana_dashboard: "1"
    annotations: {}

podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
