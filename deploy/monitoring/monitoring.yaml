# Written by deploy/render from charts/quorate.
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: kv
  namespace: "default"
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: kv
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
      app.kubernetes.io/instance: kv
  podMetricsEndpoints:
    - port: metrics
      scheme: https
      tlsConfig:
        ca:
          secret: { name: "kv-client", key: ca.crt }
        serverName: kv.default.svc
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: kv
  namespace: "default"
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: kv
spec:
  groups:
  - name: kv
    rules:
    - alert: QuorateNoLeader
      annotations:
        summary: kv has no leader. Writes wait until most members reach each other.
      expr: max by (namespace) (etcd_server_has_leader{namespace="default",pod=~"kv-[0-9]+"})
        == 0 or max by (namespace) (up{namespace="default",pod=~"kv-[0-9]+"}) == 0
      for: 1m
      labels:
        quorate_cluster: kv
        severity: critical
    - alert: QuorateMemberUnreachable
      annotations:
        summary: '{{ $labels.pod }} does not reach another member. If one more member
          is lost, all writes may stop.'
      expr: max by (namespace, pod) (etcd_network_known_peers{namespace="default",pod=~"kv-[0-9]+"}
        == 1 unless on (namespace, pod, Remote) etcd_network_active_peers{namespace="default",pod=~"kv-[0-9]+"}
        == 1 unless on (namespace, pod, Remote) label_replace( max by (namespace, pod,
        Local) (etcd_network_known_peers{namespace="default",pod=~"kv-[0-9]+"}), "Remote",
        "$1", "Local", "(.*)"))
      for: 5m
      labels:
        quorate_cluster: kv
        severity: warning
    - alert: QuorateAlarm
      annotations:
        summary: kv has the alarm {{ $labels.alarm_type }}. With NOSPACE it refuses
          writes, with CORRUPT the data of a member differ.
      expr: max by (namespace, alarm_type) (etcd_debugging_server_alarms{namespace="default",pod=~"kv-[0-9]+"})
        > 0
      labels:
        quorate_cluster: kv
        severity: critical
    - alert: QuorateSpaceLow
      annotations:
        summary: '{{ $labels.pod }} uses {{ $value | humanizePercentage }} of its quota.
          At 100 % all members refuse writes.'
      expr: etcd_mvcc_db_total_size_in_use_in_bytes{namespace="default",pod=~"kv-[0-9]+"}
        / etcd_server_quota_backend_bytes{namespace="default",pod=~"kv-[0-9]+"} > 0.85
      for: 5m
      labels:
        quorate_cluster: kv
        severity: warning
    - alert: QuorateVolumeFull
      annotations:
        summary: The volume {{ $labels.persistentvolumeclaim }} has {{ $value | humanizePercentage
          }} of its space left.
      expr: kubelet_volume_stats_available_bytes{namespace="default",persistentvolumeclaim=~"data-kv-[0-9]+"}
        / kubelet_volume_stats_capacity_bytes{namespace="default",persistentvolumeclaim=~"data-kv-[0-9]+"}
        < 0.1
      for: 5m
      labels:
        quorate_cluster: kv
        severity: warning
    - alert: QuorateSlowDisk
      annotations:
        summary: The disk of {{ $labels.pod }} takes more than half a second to sync.
          Each write waits for that.
      expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{namespace="default",pod=~"kv-[0-9]+"}[5m]))
        > 0.5
      for: 10m
      labels:
        quorate_cluster: kv
        severity: warning
    - alert: QuorateCertificateExpires
      annotations:
        summary: A certificate of {{ $labels.pod }} expires soon, and has not been renewed.
      expr: min by (namespace, pod) (quorate_tls_certificate_not_after_seconds{namespace="default",pod=~"kv-[0-9]+"})
        - time() < 604800
      labels:
        quorate_cluster: kv
        severity: warning
    - alert: QuorateCertificateRefused
      annotations:
        summary: '{{ $labels.pod }} can''t use its new certificates, and keeps the old
          ones. Its log says why.'
      expr: max by (namespace, pod) (quorate_tls_files_refused{namespace="default",pod=~"kv-[0-9]+"})
        == 1
      for: 5m
      labels:
        quorate_cluster: kv
        severity: warning
    - alert: QuorateAuditLinesLost
      annotations:
        summary: '{{ $labels.pod }} has lost lines of its audit log. Its ordinary log
          says why.'
      expr: increase(quorate_audit_dropped_lines_total{namespace="default",pod=~"kv-[0-9]+"}[10m])
        > 0 or (quorate_audit_dropped_lines_total{namespace="default",pod=~"kv-[0-9]+"}
        > 0 unless quorate_audit_dropped_lines_total{namespace="default",pod=~"kv-[0-9]+"}
        offset 10m)
      labels:
        quorate_cluster: kv
        severity: warning
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: kv-dashboard
  namespace: "default"
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: kv
    grafana_dashboard: "1"
data:
  quorate-default.kv.json: "{\"panels\":[{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"unit\":\"none\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":0,\"y\":0},\"id\":1,\"targets\":[{\"expr\":\"sum(etcd_server_has_leader{namespace=\\\"$namespace\\\",pod=~\\\"$cluster-[0-9]+\\\"})\",\"legendFormat\":\"members\",\"refId\":\"A\"}],\"title\":\"Members with a leader\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"unit\":\"ops\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":8,\"y\":0},\"id\":2,\"targets\":[{\"expr\":\"rate(etcd_server_proposals_committed_total{namespace=\\\"$namespace\\\",pod=~\\\"$cluster-[0-9]+\\\"}[2m])\",\"legendFormat\":\"{{pod}}\",\"refId\":\"A\"}],\"title\":\"Writes per second\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"unit\":\"s\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":16,\"y\":0},\"id\":3,\"targets\":[{\"expr\":\"histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{namespace=\\\"$namespace\\\",pod=~\\\"$cluster-[0-9]+\\\"}[5m]))\",\"legendFormat\":\"{{pod}}\",\"refId\":\"A\"}],\"title\":\"Sync of the log, 99th percentile\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"unit\":\"percentunit\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":0,\"y\":8},\"id\":4,\"targets\":[{\"expr\":\"etcd_mvcc_db_total_size_in_use_in_bytes{namespace=\\\"$namespace\\\",pod=~\\\"$cluster-[0-9]+\\\"} / etcd_server_quota_backend_bytes{namespace=\\\"$namespace\\\",pod=~\\\"$cluster-[0-9]+\\\"}\",\"legendFormat\":\"{{pod}}\",\"refId\":\"A\"}],\"title\":\"Share of the quota in use\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"unit\":\"none\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":8,\"y\":8},\"id\":5,\"targets\":[{\"expr\":\"increase(etcd_server_leader_changes_seen_total{namespace=\\\"$namespace\\\",pod=~\\\"$cluster-[0-9]+\\\"}[1h])\",\"legendFormat\":\"{{pod}}\",\"refId\":\"A\"}],\"title\":\"Changes of the leader, last hour\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"unit\":\"s\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":16,\"y\":8},\"id\":6,\"targets\":[{\"expr\":\"histogram_quantile(0.99, sum by (le, pod, To) (rate(etcd_network_peer_round_trip_time_seconds_bucket{namespace=\\\"$namespace\\\",pod=~\\\"$cluster-[0-9]+\\\"}[5m])))\",\"legendFormat\":\"{{pod}} to {{To}}\",\"refId\":\"A\"}],\"title\":\"Round trip between members, 99th percentile\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"unit\":\"none\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":0,\"y\":16},\"id\":7,\"targets\":[{\"expr\":\"rate(etcd_server_proposals_failed_total{namespace=\\\"$namespace\\\",pod=~\\\"$cluster-[0-9]+\\\"}[5m])\",\"legendFormat\":\"{{pod}} failed\",\"refId\":\"A\"},{\"expr\":\"etcd_server_proposals_pending{namespace=\\\"$namespace\\\",pod=~\\\"$cluster-[0-9]+\\\"}\",\"legendFormat\":\"{{pod}} pending\",\"refId\":\"B\"}],\"title\":\"Failed and pending writes\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"unit\":\"bytes\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":8,\"y\":16},\"id\":8,\"targets\":[{\"expr\":\"process_resident_memory_bytes{namespace=\\\"$namespace\\\",pod=~\\\"$cluster-[0-9]+\\\"}\",\"legendFormat\":\"{{pod}}\",\"refId\":\"A\"}],\"title\":\"Memory\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"unit\":\"none\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":16,\"y\":16},\"id\":9,\"targets\":[{\"expr\":\"rate(process_cpu_seconds_total{namespace=\\\"$namespace\\\",pod=~\\\"$cluster-[0-9]+\\\"}[2m])\",\"legendFormat\":\"{{pod}}\",\"refId\":\"A\"}],\"title\":\"CPU\",\"type\":\"timeseries\"}],\"refresh\":\"30s\",\"schemaVersion\":39,\"templating\":{\"list\":[{\"name\":\"datasource\",\"query\":\"prometheus\",\"type\":\"datasource\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"name\":\"namespace\",\"query\":\"label_values(etcd_server_has_leader, namespace)\",\"refresh\":2,\"type\":\"query\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"name\":\"cluster\",\"query\":\"label_values(etcd_server_has_leader{namespace=\\\"$namespace\\\"}, pod)\",\"refresh\":2,\"regex\":\"/(.*)-[0-9]+/\",\"type\":\"query\"}]},\"time\":{\"from\":\"now-1h\",\"to\":\"now\"},\"title\":\"Quorate default/kv\",\"uid\":\"quorate-998ce7f2fdbb\"}"
# Written by deploy/render from charts/quorate-operator.
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: quorate-operator
  namespace: "quorate-system"
  labels:
    app.kubernetes.io/name: quorate-operator
    app.kubernetes.io/instance: quorate-operator
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate-operator
      app.kubernetes.io/instance: quorate-operator
  podMetricsEndpoints:
    - port: metrics
      # The label `namespace` is that of the cluster.
      honorLabels: true
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: quorate-operator
  namespace: "quorate-system"
  labels:
    app.kubernetes.io/name: quorate-operator
    app.kubernetes.io/instance: quorate-operator
spec:
  groups:
    - name: quorate-operator
      rules:
        - alert: QuorateControllerMissing
          expr: absent(quorate_controller_leader{namespace="quorate-system",pod=~"quorate-operator-.+"} == 1)
          for: 5m
          labels: { severity: warning }
          annotations:
            summary: No replica of quorate-operator acts. Clusters go on serving, but lost members are not replaced.
        - alert: QuorateClusterUnavailable
          # A cluster without members is scaled to zero on purpose.
          expr: max by (namespace, name) (quorate_controller_cluster_condition{pod=~"quorate-operator-.+",condition="Available"}) == 0 and max by (namespace, name) (quorate_controller_cluster_members_wanted{pod=~"quorate-operator-.+"}) > 0
          for: 2m
          labels: { severity: critical }
          annotations:
            summary: '{{ $labels.namespace }}/{{ $labels.name }} accepts no writes. Its conditions say why.'
        - alert: QuorateClusterStalled
          expr: max by (namespace, name) (quorate_controller_cluster_condition{pod=~"quorate-operator-.+",condition="Stalled"}) == 1
          for: 5m
          labels: { severity: warning }
          annotations:
            summary: 'The controller can''t go on with {{ $labels.namespace }}/{{ $labels.name }}. The condition Stalled says what to do.'
        - alert: QuorateClusterDegraded
          expr: max by (namespace, name) (quorate_controller_cluster_condition{pod=~"quorate-operator-.+",condition="Degraded"}) == 1
          for: 15m
          labels: { severity: warning }
          annotations:
            summary: '{{ $labels.namespace }}/{{ $labels.name }} lacks a healthy member. Its condition Degraded says which.'
        - alert: QuorateClusterCertificateExpires
          expr: min by (namespace, name) (quorate_controller_cluster_certificate_not_after_seconds{pod=~"quorate-operator-.+"}) - time() < 7 * 86400
          labels: { severity: warning }
          annotations:
            summary: 'A certificate of {{ $labels.namespace }}/{{ $labels.name }} expires within a week.'
        - alert: QuorateBackupFailing
          expr: max by (namespace, name) (quorate_controller_backup_failing{pod=~"quorate-operator-.+"}) == 1
          for: 5m
          labels: { severity: warning }
          annotations:
            summary: 'The QuorateBackup {{ $labels.namespace }}/{{ $labels.name }} or its trial restore fails or is overdue. Its conditions say why.'
        - alert: QuorateBackupBehind
          expr: time() - max by (namespace, name) (quorate_controller_backup_last_restorable_timestamp_seconds{pod=~"quorate-operator-.+"}) > 300
          for: 5m
          labels: { severity: critical }
          annotations:
            summary: 'The QuorateBackup {{ $labels.namespace }}/{{ $labels.name }} lacks more than five minutes of writes.'
