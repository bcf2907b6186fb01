# The alerts of one cluster. The chart and the controller fill in the words between @ signs.
groups:
  - name: "@NAME@"
    rules:
      - alert: QuorateNoLeader
        expr: >-
          max by (namespace) (etcd_server_has_leader{namespace="@NAMESPACE@",pod=~"@NAME@-[0-9]+"}) == 0
          or max by (namespace) (up{namespace="@NAMESPACE@",pod=~"@NAME@-[0-9]+"}) == 0
        for: 1m
        labels: { severity: critical, quorate_cluster: "@NAME@" }
        annotations:
          summary: "@NAME@ has no leader. Writes wait until most members reach each other."
      - alert: QuorateMemberUnreachable
        expr: >-
          max by (namespace, pod) (etcd_network_known_peers{namespace="@NAMESPACE@",pod=~"@NAME@-[0-9]+"} == 1
          unless on (namespace, pod, Remote) etcd_network_active_peers{namespace="@NAMESPACE@",pod=~"@NAME@-[0-9]+"} == 1
          unless on (namespace, pod, Remote) label_replace(
          max by (namespace, pod, Local) (etcd_network_known_peers{namespace="@NAMESPACE@",pod=~"@NAME@-[0-9]+"}), "Remote", "$1", "Local", "(.*)"))
        for: 5m
        labels: { severity: warning, quorate_cluster: "@NAME@" }
        annotations:
          summary: "{{ $labels.pod }} does not reach another member. If one more member is lost, all writes may stop."
      - alert: QuorateAlarm
        expr: >-
          max by (namespace, alarm_type) (etcd_debugging_server_alarms{namespace="@NAMESPACE@",pod=~"@NAME@-[0-9]+"}) > 0
        labels: { severity: critical, quorate_cluster: "@NAME@" }
        annotations:
          summary: "@NAME@ has the alarm {{ $labels.alarm_type }}. With NOSPACE it refuses writes, with CORRUPT the data of a member differ."
      - alert: QuorateSpaceLow
        expr: >-
          etcd_mvcc_db_total_size_in_use_in_bytes{namespace="@NAMESPACE@",pod=~"@NAME@-[0-9]+"}
          / etcd_server_quota_backend_bytes{namespace="@NAMESPACE@",pod=~"@NAME@-[0-9]+"} > 0.85
        for: 5m
        labels: { severity: warning, quorate_cluster: "@NAME@" }
        annotations:
          summary: "{{ $labels.pod }} uses {{ $value | humanizePercentage }} of its quota. At 100 % all members refuse writes."
      - alert: QuorateVolumeFull
        expr: >-
          kubelet_volume_stats_available_bytes{namespace="@NAMESPACE@",persistentvolumeclaim=~"data-@NAME@-[0-9]+"}
          / kubelet_volume_stats_capacity_bytes{namespace="@NAMESPACE@",persistentvolumeclaim=~"data-@NAME@-[0-9]+"} < 0.1
        for: 5m
        labels: { severity: warning, quorate_cluster: "@NAME@" }
        annotations:
          summary: "The volume {{ $labels.persistentvolumeclaim }} has {{ $value | humanizePercentage }} of its space left."
      - alert: QuorateSlowDisk
        expr: >-
          histogram_quantile(0.99,
          rate(etcd_disk_wal_fsync_duration_seconds_bucket{namespace="@NAMESPACE@",pod=~"@NAME@-[0-9]+"}[5m])) > 0.5
        for: 10m
        labels: { severity: warning, quorate_cluster: "@NAME@" }
        annotations:
          summary: "The disk of {{ $labels.pod }} takes more than half a second to sync. Each write waits for that."
      - alert: QuorateCertificateExpires
        expr: >-
          min by (namespace, pod) (quorate_tls_certificate_not_after_seconds{namespace="@NAMESPACE@",pod=~"@NAME@-[0-9]+"})
          - time() < @EXPIRY_SECONDS@
        labels: { severity: warning, quorate_cluster: "@NAME@" }
        annotations:
          summary: "A certificate of {{ $labels.pod }} expires soon, and has not been renewed."
      - alert: QuorateCertificateRefused
        expr: >-
          max by (namespace, pod) (quorate_tls_files_refused{namespace="@NAMESPACE@",pod=~"@NAME@-[0-9]+"}) == 1
        for: 5m
        labels: { severity: warning, quorate_cluster: "@NAME@" }
        annotations:
          summary: "{{ $labels.pod }} can't use its new certificates, and keeps the old ones. Its log says why."
      - alert: QuorateAuditLinesLost
        # The second part is for lines that were lost before the first scrape.
        expr: >-
          increase(quorate_audit_dropped_lines_total{namespace="@NAMESPACE@",pod=~"@NAME@-[0-9]+"}[10m]) > 0
          or (quorate_audit_dropped_lines_total{namespace="@NAMESPACE@",pod=~"@NAME@-[0-9]+"} > 0
          unless quorate_audit_dropped_lines_total{namespace="@NAMESPACE@",pod=~"@NAME@-[0-9]+"} offset 10m)
        labels: { severity: warning, quorate_cluster: "@NAME@" }
        annotations:
          summary: "{{ $labels.pod }} has lost lines of its audit log. Its ordinary log says why."
