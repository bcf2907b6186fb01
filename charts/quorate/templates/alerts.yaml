{{- if .Values.alerts.enabled }}
{{- $name := include "quorate.name" . }}
{{- /* A certificate is renewed when a third of its lifetime is left. */}}
{{- $warning := include "quorate.hours" .Values.tls.lifetime | trimSuffix "h" | int | mul 900 | min 604800 }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
    {{- with .Values.alerts.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- $rules := .Files.Get "files/alerts.yaml" | replace "@MEMBERS@" `namespace="@NAMESPACE@",pod=~"@NAME@-[0-9]+"` }}
  {{- $rules = replace "docs/runbook.md" (.Values.alerts.runbookUrl | default "docs/runbook.md") $rules }}
  {{- $rules | replace "@NAME@" $name | replace "@NAMESPACE@" .Release.Namespace | replace "@EXPIRY_SECONDS@" (toString $warning) | fromYaml | toYaml | nindent 2 }}
{{- end }}
