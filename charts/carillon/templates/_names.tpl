{{/* Names and labels of all objects. */}}
{{- define "carillon.name" -}}
{{- $name := .Release.Name -}}
{{- if not (contains "carillon" $name) }}{{ $name = printf "%s-carillon" $name }}{{ end -}}
{{- $name | trunc 50 | trimSuffix "-" -}}
{{- end }}

{{- define "carillon.selector" -}}
app.kubernetes.io/name: carillon-operator
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "carillon.labels" -}}
{{ include "carillon.selector" . }}
app.kubernetes.io/component: operator
app.kubernetes.io/part-of: carillon
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end }}

{{- define "carillon.serviceAccount" -}}
{{- if .Values.serviceAccount.create -}}
{{ .Values.serviceAccount.name | default (include "carillon.name" .) }}
{{- else -}}
{{ required "serviceAccount.name is required if serviceAccount.create is false" .Values.serviceAccount.name }}
{{- end -}}
{{- end }}

{{- define "carillon.image" -}}
{{- range list "image" "nodeImage" -}}
{{- if not (get $.Values .).repository -}}
{{- fail (printf "%s.repository is not set, and a chart from a clone has no published images. Run `make run-kubernetes`, or push your own images and add --set image.repository=REGISTRY/carillon-operator,nodeImage.repository=REGISTRY/carillon-node" .) -}}
{{- end -}}
{{- end -}}
{{- $image := .Values.image -}}
{{- if $image.digest -}}
{{ $image.repository }}@{{ $image.digest }}
{{- else -}}
{{ $image.repository }}:{{ $image.tag | default .Chart.AppVersion }}
{{- end -}}
{{- end }}

{{/* The namespace of a namespaced operator. */}}
{{- define "carillon.namespace" -}}
{{- .Values.namespace | default .Release.Namespace -}}
{{- end }}
