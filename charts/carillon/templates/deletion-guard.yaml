{{- if .Values.crds.install }}
{{- $name := printf "%s-%s-retain" (include "carillon.name" .) .Release.Namespace }}
# The garbage collector deletes volumes that an ImCluster owns. After a change to the policy Retain,
# it owns them until the operator has released them.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels: {{- include "carillon.labels" . | nindent 4 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [carillon.dev]
        apiVersions: ["*"]
        operations: [DELETE]
        resources: [imclusters]
  validations:
    - expression: >-
        oldObject.spec.deletionPolicy == 'Delete'
        || oldObject.?status.?deletionPolicy.orValue('Retain') == 'Retain'
        || has(oldObject.metadata.deletionTimestamp)
        || request.?options.?propagationPolicy.orValue('') == 'Orphan'
        || namespaceObject.status.phase == 'Terminating'
      message: >-
        the policy Retain is not in effect yet, so the volumes would be deleted; try again when the
        operator has set status.deletionPolicy to Retain
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels: {{- include "carillon.labels" . | nindent 4 }}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
{{- end }}
