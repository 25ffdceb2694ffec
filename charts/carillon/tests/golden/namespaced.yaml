---
# Source: carillon/templates/networkpolicy.yaml
# Egress is not limited: a NetworkPolicy cannot select the API server in every Kubernetes.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: carillon
  namespace: carillon-system
  labels:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: carillon
    app.kubernetes.io/version: "0.0.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.0.0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: carillon-operator
      app.kubernetes.io/instance: carillon
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: metrics
---
# Source: carillon/templates/serviceaccount.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: carillon
  namespace: carillon-system
  labels:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: carillon
    app.kubernetes.io/version: "0.0.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.0.0
---
# Source: carillon/templates/rbac.yaml
# Cluster-wide, read-only: the zones of the Kubernetes nodes, and whether they exist.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: carillon-carillon-system-reader
  labels:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: carillon
    app.kubernetes.io/version: "0.0.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.0.0
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list, watch]
---
# Source: carillon/templates/rbac.yaml
# Extends the built-in roles edit and view with the resources of Carillon.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: carillon-carillon-system-edit
  labels:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: carillon
    app.kubernetes.io/version: "0.0.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.0.0
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
rules:
  - apiGroups: [carillon.dev]
    resources: [imclusters, imclusters/scale, imbackups, imbackupschedules]
    verbs: [get, list, watch, create, update, patch, delete, deletecollection]
---
# Source: carillon/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: carillon-carillon-system-view
  labels:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: carillon
    app.kubernetes.io/version: "0.0.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.0.0
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [carillon.dev]
    resources: [imclusters, imclusters/status, imclusters/scale, imbackups, imbackupschedules, imshards]
    verbs: [get, list, watch]
---
# Source: carillon/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: carillon-carillon-system-reader
  labels:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: carillon
    app.kubernetes.io/version: "0.0.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.0.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: carillon-carillon-system-reader
subjects:
  - kind: ServiceAccount
    name: carillon
    namespace: carillon-system
---
# Source: carillon/templates/rbac.yaml
# The Lease of the leader election.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: carillon-leader
  namespace: carillon-system
  labels:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: carillon
    app.kubernetes.io/version: "0.0.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.0.0
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [carillon-operator]
    verbs: [get, update]
  # A rule for create cannot have resource names.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
---
# Source: carillon/templates/rbac.yaml
# ImClusters and their objects in one namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: carillon
  namespace: chat
  labels:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: carillon
    app.kubernetes.io/version: "0.0.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.0.0
rules:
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
---
# Source: carillon/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: carillon-leader
  namespace: carillon-system
  labels:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: carillon
    app.kubernetes.io/version: "0.0.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.0.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: carillon-leader
subjects:
  - kind: ServiceAccount
    name: carillon
    namespace: carillon-system
---
# Source: carillon/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: carillon
  namespace: chat
  labels:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: carillon
    app.kubernetes.io/version: "0.0.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.0.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: carillon
subjects:
  - kind: ServiceAccount
    name: carillon
    namespace: carillon-system
---
# Source: carillon/templates/service.yaml
apiVersion: v1
kind: Service
metadata:
  name: carillon
  namespace: carillon-system
  labels:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: carillon
    app.kubernetes.io/version: "0.0.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.0.0
spec:
  # Headless: Prometheus scrapes each replica.
  clusterIP: None
  selector:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
  ports:
    - name: metrics
      port: 8080
      targetPort: metrics
---
# Source: carillon/templates/deployment.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: carillon
  namespace: carillon-system
  labels:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: carillon
    app.kubernetes.io/version: "0.0.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.0.0
spec:
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: carillon-operator
      app.kubernetes.io/instance: carillon
  strategy:
    rollingUpdate:
      maxUnavailable: 1
      maxSurge: 1
  template:
    metadata:
      labels:
        app.kubernetes.io/name: carillon-operator
        app.kubernetes.io/instance: carillon
        app.kubernetes.io/component: operator
        app.kubernetes.io/part-of: carillon
        app.kubernetes.io/version: "0.0.0"
        app.kubernetes.io/managed-by: Helm
        helm.sh/chart: carillon-0.0.0
      annotations:
        kubectl.kubernetes.io/default-container: operator
    spec:
      serviceAccountName: carillon
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      # On SIGTERM the operator releases its Lease.
      terminationGracePeriodSeconds: 15
      containers:
        - name: operator
          image: registry.example.com/carillon-operator:0.0.0
          imagePullPolicy: IfNotPresent
          args:
            - --namespace=chat
            - --lease-duration-seconds=15
            - --max-concurrent-rollouts=3
            - --log=info
            - --log-format=json
          env:
            - name: CARILLON_OPERATOR_IDENTITY
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: CARILLON_OPERATOR_LEASE_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: CARILLON_OPERATOR_IMAGE_REPOSITORY
              value: "registry.example.com/carillon-node"
          ports:
            - name: metrics
              containerPort: 8080
          # Also fails when watches are stale: a restart creates new ones.
          livenessProbe:
            httpGet:
              path: /healthz
              port: metrics
            periodSeconds: 20
            timeoutSeconds: 5
            failureThreshold: 3
          # Ready once all watches have their initial state.
          readinessProbe:
            httpGet:
              path: /readyz
              port: metrics
            periodSeconds: 5
            timeoutSeconds: 5
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 20m
              memory: 48Mi
      # Place the replicas on different Kubernetes nodes.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: carillon-operator
              app.kubernetes.io/instance: carillon
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: carillon-operator
              app.kubernetes.io/instance: carillon
