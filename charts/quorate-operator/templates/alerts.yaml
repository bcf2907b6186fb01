{{- if .Values.alerts.enabled }}
{{- $name := include "operator.name" . }}
{{- $pods := printf "pod=~%q" (printf "%s-.+" $name) }}
{{- $condition := printf "max by (namespace, name) (quorate_controller_cluster_condition{%s,condition=%%q})" $pods }}
{{- $runbook := .Values.alerts.runbookUrl | default "docs/runbook.md" }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "operator.labels" . | nindent 4 }}
    {{- with .Values.alerts.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  groups:
    - name: {{ $name }}
      rules:
        - alert: QuorateControllerMissing
          expr: absent(quorate_controller_leader{namespace={{ .Release.Namespace | quote }}, {{- $pods -}} } == 1)
          for: 5m
          labels: { severity: warning }
          annotations:
            summary: No replica of {{ $name }} acts. Clusters go on serving, but lost members are not replaced.
            runbook_url: "{{ $runbook }}#quoratecontrollermissing"
        - alert: QuorateClusterUnavailable
          # A cluster without members is scaled to zero on purpose.
          expr: {{ printf $condition "Available" }} == 0 and max by (namespace, name) (quorate_controller_cluster_members_wanted{ {{- $pods -}} }) > 0
          for: 2m
          labels: { severity: critical }
          annotations:
            summary: '{{ `{{ $labels.namespace }}/{{ $labels.name }}` }} accepts no writes. Its conditions say why.'
            runbook_url: "{{ $runbook }}#quorateclusterunavailable"
        - alert: QuorateClusterStalled
          expr: {{ printf $condition "Stalled" }} == 1
          for: 5m
          labels: { severity: warning }
          annotations:
            summary: 'The controller can''t go on with {{ `{{ $labels.namespace }}/{{ $labels.name }}` }}. The condition Stalled says what to do.'
            runbook_url: "{{ $runbook }}#quorateclusterstalled"
        - alert: QuorateClusterDegraded
          expr: {{ printf $condition "Degraded" }} == 1
          for: 15m
          labels: { severity: warning }
          annotations:
            summary: '{{ `{{ $labels.namespace }}/{{ $labels.name }}` }} is degraded. Its condition Degraded says why.'
            runbook_url: "{{ $runbook }}#quorateclusterdegraded"
        - alert: QuorateClusterCertificateExpires
          expr: min by (namespace, name) (quorate_controller_cluster_certificate_renewal_due_seconds{ {{- $pods -}} }) - time() < 0
          labels: { severity: warning }
          annotations:
            summary: 'A certificate of {{ `{{ $labels.namespace }}/{{ $labels.name }}` }} or its CA expires soon, and has not been renewed.'
            runbook_url: "{{ $runbook }}#quorateclustercertificateexpires"
        - alert: QuorateBackupFailing
          expr: max by (namespace, name) (quorate_controller_backup_failing{ {{- $pods -}} }) == 1
          for: 5m
          labels: { severity: warning }
          annotations:
            summary: 'The QuorateBackup {{ `{{ $labels.namespace }}/{{ $labels.name }}` }} or its trial restore fails or is overdue. Its conditions say why.'
            runbook_url: "{{ $runbook }}#quoratebackupfailing"
        - alert: QuorateBackupIncomplete
          expr: max by (namespace, name) (increase(quorate_controller_backup_gaps_total{ {{- $pods -}} }[1h])) > 0
          labels: { severity: warning }
          annotations:
            summary: 'A compaction has overtaken the QuorateBackup {{ `{{ $labels.namespace }}/{{ $labels.name }}` }}, so some moments cannot be restored.'
            runbook_url: "{{ $runbook }}#quoratebackupincomplete"
        - alert: QuorateBackupBehind
          expr: time() - max by (namespace, name) (quorate_controller_backup_last_restorable_timestamp_seconds{ {{- $pods -}} }) > 300
          for: 5m
          labels: { severity: critical }
          annotations:
            summary: 'The QuorateBackup {{ `{{ $labels.namespace }}/{{ $labels.name }}` }} lacks more than five minutes of writes.'
            runbook_url: "{{ $runbook }}#quoratebackupbehind"
{{- end }}
