# Applies the directory `teams` of your repository: the ImClusters and their backup schedules.
# Keep the Namespaces out of it. Pruning a Namespace deletes its volumes.
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata:
  name: chat
  namespace: flux-system
spec:
  sourceRef:
    kind: GitRepository
    name: chat
  path: teams
  interval: 10m
  # The first attempts fail until the operator's chart has installed the CRDs.
  retryInterval: 1m
  prune: true
  # Wait until all clusters are Ready. The timeout must cover your longest rollout, with its canary.
  wait: true
  timeout: 30m
