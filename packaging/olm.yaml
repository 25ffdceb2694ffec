# The parts of the ClusterServiceVersion that are not in the chart. scripts/release/render-olm.py adds the others.
apiVersion: operators.coreos.com/v1alpha1
kind: ClusterServiceVersion
metadata:
  annotations:
    capabilities: Full Lifecycle
    categories: Streaming & Messaging
    operatorframework.io/suggested-namespace: carillon-system
  labels:
    operatorframework.io/arch.amd64: supported
    operatorframework.io/arch.arm64: supported
    operatorframework.io/os.linux: supported
spec:
  displayName: Carillon
  description: |
    Carillon is a self-hosted chat backend. This operator creates, scales, upgrades, repairs and backs up
    its clusters.

    Also apply `carillon-VERSION-admission-policy.yaml` from the release: an OLM bundle cannot contain it.
    It protects volumes right after a change to `deletionPolicy: Retain`.

    On OpenShift, set `securityContext: {}` in each ImCluster.
  maturity: alpha
  provider:
    name: The Carillon maintainers
  # One operator manages the ImClusters of all namespaces, as with the chart's default values.
  installModes:
    - {type: OwnNamespace, supported: false}
    - {type: SingleNamespace, supported: false}
    - {type: MultiNamespace, supported: false}
    - {type: AllNamespaces, supported: true}
