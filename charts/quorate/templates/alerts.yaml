{{- if .Values.alerts.enabled }}
{{- $name := include "quorate.name" . }}
{{- $of := printf "namespace=%q,pod=~%q" .Release.Namespace (printf "%s-[0-9]+" $name) }}
{{- $volumes := printf "namespace=%q,persistentvolumeclaim=~%q" .Release.Namespace (printf "data-%s-[0-9]+" $name) }}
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
  groups:
    - name: {{ $name }}
      rules:
        - alert: QuorateNoLeader
          expr: max by (namespace) (etcd_server_has_leader{ {{- $of -}} }) == 0 or absent(up{ {{- $of -}} } == 1)
          for: 1m
          labels: { severity: critical }
          annotations:
            summary: {{ $name }} has no leader. Writes wait until most members reach each other.
        - alert: QuorateMemberUnreachable
          expr: min by (namespace, pod) (etcd_network_active_peers{ {{- $of -}} } == 0 and on (namespace, pod, Remote) etcd_network_known_peers{ {{- $of -}} })
          for: 5m
          labels: { severity: warning }
          annotations:
            summary: '{{ `{{ $labels.pod }}` }} does not reach another member. If one more member is lost, all writes may stop.'
        - alert: QuorateAlarm
          expr: max by (namespace, alarm_type) (etcd_debugging_server_alarms{ {{- $of -}} }) > 0
          labels: { severity: critical }
          annotations:
            summary: {{ $name }} has the alarm {{ `{{ $labels.alarm_type }}` }}. With NOSPACE it refuses writes, with CORRUPT the data of a member differ.
        - alert: QuorateSpaceLow
          expr: etcd_mvcc_db_total_size_in_use_in_bytes{ {{- $of -}} } / etcd_server_quota_backend_bytes{ {{- $of -}} } > 0.85
          for: 5m
          labels: { severity: warning }
          annotations:
            summary: '{{ `{{ $labels.pod }}` }} uses {{ `{{ $value | humanizePercentage }}` }} of its quota. At 100 % all members refuse writes.'
        - alert: QuorateVolumeFull
          expr: kubelet_volume_stats_available_bytes{ {{- $volumes -}} } / kubelet_volume_stats_capacity_bytes{ {{- $volumes -}} } < 0.1
          for: 5m
          labels: { severity: warning }
          annotations:
            summary: 'The volume {{ `{{ $labels.persistentvolumeclaim }}` }} has {{ `{{ $value | humanizePercentage }}` }} of its space left.'
        - alert: QuorateSlowDisk
          expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{ {{- $of -}} }[5m])) > 0.5
          for: 10m
          labels: { severity: warning }
          annotations:
            summary: 'The disk of {{ `{{ $labels.pod }}` }} takes more than half a second to sync. Each write waits for that.'
        - alert: QuorateCertificateExpires
          expr: min by (namespace, pod) (quorate_tls_certificate_not_after_seconds{ {{- $of -}} }) - time() < 7 * 86400
          labels: { severity: warning }
          annotations:
            summary: 'A certificate of {{ `{{ $labels.pod }}` }} expires within a week.{{ if and (eq .Values.tls.source "job") .Values.tls.renewSchedule }} The CronJob {{ $name }}-renew should have renewed it.{{ end }}'
        - alert: QuorateCertificateRefused
          expr: max by (namespace, pod) (quorate_tls_files_refused{ {{- $of -}} }) == 1
          for: 5m
          labels: { severity: warning }
          annotations:
            summary: '{{ `{{ $labels.pod }}` }} can''t use its new certificates, and keeps the old ones. Its log says why.'
{{- end }}
