{{- if and (eq .Values.tls.source "job") .Values.tls.renewSchedule }}
{{- $account := printf "%s-renew" (include "quorate.name" .) }}
# Renews certificates between upgrades. It may not create Secrets, so it never makes a second CA if one was deleted.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $account }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $account }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
rules:
  - {{ include "quorate.certificatesRule" . | indent 4 | trim }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $account }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
{{ include "quorate.certificatesBinding" (list . $account) }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $account }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  schedule: {{ .Values.tls.renewSchedule | quote }}
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 1
  jobTemplate:
    spec: {{- include "quorate.certificatesJob" (list . $account) | nindent 6 }}
{{- end }}
