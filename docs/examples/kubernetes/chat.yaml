# The smallest cluster that survives the loss of a node. `make run-kubernetes` applies it.
apiVersion: carillon.dev/v1alpha1
kind: ImCluster
metadata: {name: chat}
spec:
  version: 0.5.0
  nodes: 3
  shardsPerNode: 2
  storage: {size: 5Gi}
  search: {enabled: true}
  web: {origins: ["http://localhost:7800"]}
  console: {}
  push: {web: {subject: "mailto:demo@example.com"}}
  auth: {jwks: {name: chat-jwks, key: jwks.json}}
