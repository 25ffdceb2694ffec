# Three zones, a node in each; two may be added by raising `nodes`. Clients show tokens that are
# signed with the keys in the Secret chat-keys, and see the certificate in chat-public-tls. Files
# that they send are in an S3 bucket, whose credentials are in chat-media, and so are old messages.
apiVersion: carillon.dev/v1alpha1
kind: ImCluster
metadata:
  name: chat
spec:
  version: 0.5.0
  nodes: 3
  shardsPerNode: 2
  replicationFactor: 3
  topology:
    zoneKey: topology.kubernetes.io/zone
    spread: Required
  storage:
    size: 100Gi
    autoGrow:
      maxSize: 500Gi
  resources:
    requests:
      cpu: 2
      memory: 4Gi
    limits:
      memory: 8Gi
  config:
    logging:
      filter: info
    clients:
      connections_max: 50000
  tls:
    servingCertificate:
      secret:
        name: chat-public-tls
  auth:
    jwks:
      name: chat-keys
      key: jwks.json
    issuer: https://accounts.example.com
    audience: chat
    apiKeys:
      name: chat-api-keys
      key: keys.toml
  media:
    store: s3://example-chat/media
    region: eu-central-1
    secret:
      name: chat-media
  cold:
    store: s3://example-chat/old
    region: eu-central-1
    secret:
      name: chat-media
  updateStrategy:
    minReadyDuration: 30s
    canary:
      soak: 10m
    maintenanceWindow:
      schedule: 0 2 * * SAT
      timeZone: Europe/Berlin
      duration: 4h
    finalizeAfter: 7d
  failureReplacement:
    after: 10m
    maxAtOnce: 1
  service:
    type: LoadBalancer
  monitoring:
    enabled: true
    labels:
      release: prometheus
  networkPolicy:
    enabled: true
  deletionPolicy: Retain
