# A verified backup each night. The last seven stay, and all of the last 30 days.
apiVersion: carillon.dev/v1alpha1
kind: ImBackupSchedule
metadata:
  name: nightly
spec:
  cluster: chat
  store: s3://example-backups/chat
  schedule: 0 3 * * *
  timeZone: Europe/Berlin
  verify: true
  retention:
    keepLast: 7
    keepWithin: 30d
---
# One backup now. It stays until you set spec.purge.
apiVersion: carillon.dev/v1alpha1
kind: ImBackup
metadata:
  name: before-upgrade
spec:
  cluster: chat
  store: s3://example-backups/chat
