{{- if .Values.podMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "quorate.name" . }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "quorate.overridden" (list (include "quorate.labels" .) .Values.podMonitor.labels) | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      scheme: https
      tlsConfig:
        ca:
          secret: { name: {{ include "quorate.secret" (list . "client") | quote }}, key: ca.crt }
        serverName: {{ include "quorate.name" . }}.{{ .Release.Namespace }}.svc
{{- end }}
