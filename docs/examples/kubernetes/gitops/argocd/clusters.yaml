# Applies the directory `teams` of your repository: the ImClusters and their backup schedules.
# Keep the Namespaces out of it. Pruning a Namespace deletes its volumes.
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: chat
  namespace: argocd
spec:
  project: default
  source:
    repoURL: https://git.example.com/platform/chat.git
    targetRevision: main
    path: teams
    directory:
      recurse: true
  destination:
    server: https://kubernetes.default.svc
  syncPolicy:
    automated:
      prune: true
      selfHeal: true
    syncOptions:
      - ServerSideApply=true
