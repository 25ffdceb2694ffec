{{/* The permissions of the operator in a namespace. It lists and watches objects, and applies its own.
     The watches of its own objects select them by label and request only metadata. It also watches
     the metadata of all Secrets, ConfigMaps and ServiceAccounts, which ImClusters may refer to. It reads Secrets
     by name: its own, and those that ImClusters refer to. A watch needs `list` for Secrets, too;
     anyone who may create Pods can read them anyway. */}}
{{- define "carillon.rules" -}}
- apiGroups: [carillon.dev]
  resources: [imclusters, imbackupschedules]
  verbs: [get, list, watch]
# Schedules create and purge backups.
- apiGroups: [carillon.dev]
  resources: [imbackups]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [carillon.dev]
  resources: [imclusters/status, imbackups/status, imbackupschedules/status]
  verbs: [get, update, patch]
- apiGroups: [carillon.dev]
  resources: [imshards]
  verbs: [get, list, watch, create, patch, delete]
# For owner references with blockOwnerDeletion.
- apiGroups: [carillon.dev]
  resources: [imclusters/finalizers]
  verbs: [update]
- apiGroups: [""]
  resources: [pods, persistentvolumeclaims]
  verbs: [get, list, watch, create, update, patch, delete]
- apiGroups: [""]
  resources: [services, configmaps, secrets, serviceaccounts]
  verbs: [get, list, watch, create, update, patch, delete]
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [get, list, watch, create, update, patch, delete]
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies, ingresses]
  verbs: [get, list, watch, create, update, patch, delete]
- apiGroups: [monitoring.coreos.com]
  resources: [podmonitors]
  verbs: [get, list, create, update, patch, delete]
- apiGroups: [gateway.networking.k8s.io]
  resources: [httproutes, grpcroutes, backendtlspolicies]
  verbs: [get, list, create, update, patch, delete]
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]
{{- end }}
