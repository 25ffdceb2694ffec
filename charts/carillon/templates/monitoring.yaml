{{- $monitoring := .Values.monitoring -}}
{{- if $monitoring.podMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "carillon.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
    {{- with $monitoring.podMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- include "carillon.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      path: /metrics
      interval: {{ $monitoring.podMonitor.interval }}
---
{{- end }}
{{- if $monitoring.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "carillon.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
    {{- with $monitoring.serviceMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- include "carillon.selector" . | nindent 6 }}
  endpoints:
    - port: metrics
      path: /metrics
      interval: {{ $monitoring.serviceMonitor.interval }}
---
{{- end }}
{{- if $monitoring.prometheusRule.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "carillon.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
    {{- with $monitoring.prometheusRule.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- $alerts := .Files.Get "files/alerts.yaml" | fromYaml }}
  {{- with $monitoring.prometheusRule.runbookBase }}
  {{- $base := printf "%s/docs/operate/runbooks/" (trimSuffix "/" .) }}
  {{- range $alerts.groups }}{{ range .rules }}{{ if .alert }}
  {{- $_ := set .annotations "runbook_url" (.annotations.runbook_url | replace "docs/operate/runbooks/" $base) }}
  {{- end }}{{ end }}{{ end }}
  {{- end }}
  groups: {{- toYaml $alerts.groups | nindent 4 }}
---
{{- end }}
{{- if $monitoring.dashboard.enabled }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "carillon.name" . }}-dashboard
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
    {{- with $monitoring.dashboard.labels }}{{ toYaml . | nindent 4 }}{{ end }}
  {{- with $monitoring.dashboard.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
data:
  carillon.json: {{ .Files.Get "files/dashboard.json" | toJson }}
{{- end }}
