# Push notifications for browsers, iOS and Android; see docs/kubernetes/push.md. The operator creates
# the key for Web Push. The keys from Apple and Google are in the Secret chat-push.
apiVersion: carillon.dev/v1alpha1
kind: ImCluster
metadata:
  name: chat
spec:
  version: 0.5.0
  shardsPerNode: 2
  storage:
    size: 20Gi
  auth:
    jwks: {name: chat-keys, key: jwks.json}
  web:
    origins: ["https://chat.example.com"]
  push:
    web:
      subject: mailto:ops@example.com
    apps:
      - id: com.example.chat
        apns:
          key: {name: chat-push, key: apns.p8}
          keyId: ABCDE12345
          teamId: FGHIJ67890
        fcm:
          serviceAccount: {name: chat-push, key: fcm.json}
