{{- if .Values.alerts.enabled }}
{{- $name := include "quorate.name" . }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "quorate.overridden" (list (include "quorate.labels" .) .Values.alerts.labels) | nindent 4 }}
spec:
  {{- $rules := .Files.Get "files/alerts.yaml" | replace "@MEMBERS@" `namespace="@NAMESPACE@",pod=~"@NAME@-[0-9]+"` }}
  {{- $rules = replace "docs/runbook.md" (.Values.alerts.runbookUrl | default "docs/runbook.md") $rules }}
  {{- $rules | replace "@NAME@" $name | replace "@NAMESPACE@" .Release.Namespace | fromYaml | toYaml | nindent 2 }}
{{- end }}
