apiVersion: v2
name: carillon
description: The Kubernetes operator of Carillon, a self-hosted chat backend
type: application
# The chart has the version of Carillon.
version: 0.5.0
appVersion: "0.5.0"
kubeVersion: ">=1.33.0-0"
keywords: [chat, messaging, operator]
maintainers:
  - name: The Carillon maintainers
annotations:
  artifacthub.io/license: Apache-2.0
