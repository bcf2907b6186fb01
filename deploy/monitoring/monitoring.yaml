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
          expr: max by (namespace) (etcd_server_has_leader{namespace="default",pod=~"kv-[0-9]+"}) == 0 or absent(up{namespace="default",pod=~"kv-[0-9]+"} == 1)
          for: 1m
          labels: { severity: critical }
          annotations:
            summary: kv has no leader. Writes wait until most members reach each other.
        - alert: QuorateMemberUnreachable
          expr: min by (namespace, pod) (etcd_network_active_peers{namespace="default",pod=~"kv-[0-9]+"} == 0 and on (namespace, pod, Remote) etcd_network_known_peers{namespace="default",pod=~"kv-[0-9]+"})
          for: 5m
          labels: { severity: warning }
          annotations:
            summary: '{{ $labels.pod }} does not reach another member. If one more member is lost, all writes may stop.'
        - alert: QuorateAlarm
          expr: max by (namespace, alarm_type) (etcd_debugging_server_alarms{namespace="default",pod=~"kv-[0-9]+"}) > 0
          labels: { severity: critical }
          annotations:
            summary: kv has the alarm {{ $labels.alarm_type }}. With NOSPACE it refuses writes, with CORRUPT the data of a member differ.
        - alert: QuorateSpaceLow
          expr: etcd_mvcc_db_total_size_in_use_in_bytes{namespace="default",pod=~"kv-[0-9]+"} / etcd_server_quota_backend_bytes{namespace="default",pod=~"kv-[0-9]+"} > 0.85
          for: 5m
          labels: { severity: warning }
          annotations:
            summary: '{{ $labels.pod }} uses {{ $value | humanizePercentage }} of its quota. At 100 % all members refuse writes.'
        - alert: QuorateVolumeFull
          expr: kubelet_volume_stats_available_bytes{namespace="default",persistentvolumeclaim=~"data-kv-[0-9]+"} / kubelet_volume_stats_capacity_bytes{namespace="default",persistentvolumeclaim=~"data-kv-[0-9]+"} < 0.1
          for: 5m
          labels: { severity: warning }
          annotations:
            summary: 'The volume {{ $labels.persistentvolumeclaim }} has {{ $value | humanizePercentage }} of its space left.'
        - alert: QuorateSlowDisk
          expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{namespace="default",pod=~"kv-[0-9]+"}[5m])) > 0.5
          for: 10m
          labels: { severity: warning }
          annotations:
            summary: 'The disk of {{ $labels.pod }} takes more than half a second to sync. Each write waits for that.'
        - alert: QuorateCertificateExpires
          expr: min by (namespace, pod) (quorate_tls_certificate_not_after_seconds{namespace="default",pod=~"kv-[0-9]+"}) - time() < 7 * 86400
          labels: { severity: warning }
          annotations:
            summary: 'A certificate of {{ $labels.pod }} expires within a week. The CronJob kv-renew should have renewed it.'
        - alert: QuorateCertificateRefused
          expr: max by (namespace, pod) (quorate_tls_files_refused{namespace="default",pod=~"kv-[0-9]+"}) == 1
          for: 5m
          labels: { severity: warning }
          annotations:
            summary: '{{ $labels.pod }} can''t use its new certificates, and keeps the old ones. Its log says why.'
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
  quorate.json: "{\n \"title\": \"Quorate\",\n \"uid\": \"quorate\",\n \"schemaVersion\": 39,\n \"refresh\": \"30s\",\n \"time\": {\n  \"from\": \"now-1h\",\n  \"to\": \"now\"\n },\n \"templating\": {\n  \"list\": [\n   {\n    \"name\": \"datasource\",\n    \"type\": \"datasource\",\n    \"query\": \"prometheus\"\n   },\n   {\n    \"name\": \"namespace\",\n    \"type\": \"query\",\n    \"datasource\": {\n     \"type\": \"prometheus\",\n     \"uid\": \"${datasource}\"\n    },\n    \"query\": \"label_values(etcd_server_has_leader, namespace)\",\n    \"refresh\": 2\n   },\n   {\n    \"name\": \"cluster\",\n    \"type\": \"query\",\n    \"datasource\": {\n     \"type\": \"prometheus\",\n     \"uid\": \"${datasource}\"\n    },\n    \"query\": \"label_values(etcd_server_has_leader{namespace=\\\"$namespace\\\"}, pod)\",\n    \"refresh\": 2,\n    \"regex\": \"/(.*)-[0-9]+/\"\n   }\n  ]\n },\n \"panels\": [\n  {\n   \"id\": 1,\n   \"type\": \"timeseries\",\n   \"title\": \"Members with a leader\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"h\": 8,\n    \"w\": 8,\n    \"x\": 0,\n    \"y\": 0\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"none\"\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"expr\": \"sum(etcd_server_has_leader{namespace=\\\"$namespace\\\",pod=~\\\"$cluster-[0-9]+\\\"})\",\n     \"legendFormat\": \"members\"\n    }\n   ]\n  },\n  {\n   \"id\": 2,\n   \"type\": \"timeseries\",\n   \"title\": \"Writes per second\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"h\": 8,\n    \"w\": 8,\n    \"x\": 8,\n    \"y\": 0\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"ops\"\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"expr\": \"rate(etcd_server_proposals_committed_total{namespace=\\\"$namespace\\\",pod=~\\\"$cluster-[0-9]+\\\"}[2m])\",\n     \"legendFormat\": \"{{pod}}\"\n    }\n   ]\n  },\n  {\n   \"id\": 3,\n   \"type\": \"timeseries\",\n   \"title\": \"Sync of the log, 99th percentile\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"h\": 8,\n    \"w\": 8,\n    \"x\": 16,\n    \"y\": 0\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"s\"\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"expr\": \"histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{namespace=\\\"$namespace\\\",pod=~\\\"$cluster-[0-9]+\\\"}[5m]))\",\n     \"legendFormat\": \"{{pod}}\"\n    }\n   ]\n  },\n  {\n   \"id\": 4,\n   \"type\": \"timeseries\",\n   \"title\": \"Share of the quota in use\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"h\": 8,\n    \"w\": 8,\n    \"x\": 0,\n    \"y\": 8\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"percentunit\"\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"expr\": \"etcd_mvcc_db_total_size_in_use_in_bytes{namespace=\\\"$namespace\\\",pod=~\\\"$cluster-[0-9]+\\\"} / etcd_server_quota_backend_bytes{namespace=\\\"$namespace\\\",pod=~\\\"$cluster-[0-9]+\\\"}\",\n     \"legendFormat\": \"{{pod}}\"\n    }\n   ]\n  },\n  {\n   \"id\": 5,\n   \"type\": \"timeseries\",\n   \"title\": \"Changes of the leader, last hour\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"h\": 8,\n    \"w\": 8,\n    \"x\": 8,\n    \"y\": 8\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"none\"\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"expr\": \"increase(etcd_server_leader_changes_seen_total{namespace=\\\"$namespace\\\",pod=~\\\"$cluster-[0-9]+\\\"}[1h])\",\n     \"legendFormat\": \"{{pod}}\"\n    }\n   ]\n  },\n  {\n   \"id\": 6,\n   \"type\": \"timeseries\",\n   \"title\": \"Round trip between members, 99th percentile\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"h\": 8,\n    \"w\": 8,\n    \"x\": 16,\n    \"y\": 8\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"s\"\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"expr\": \"histogram_quantile(0.99, rate(etcd_network_peer_round_trip_time_seconds_bucket{namespace=\\\"$namespace\\\",pod=~\\\"$cluster-[0-9]+\\\"}[5m]))\",\n     \"legendFormat\": \"{{pod}} to {{To}}\"\n    }\n   ]\n  },\n  {\n   \"id\": 7,\n   \"type\": \"timeseries\",\n   \"title\": \"Failed and pending writes\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"h\": 8,\n    \"w\": 8,\n    \"x\": 0,\n    \"y\": 16\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"none\"\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"expr\": \"rate(etcd_server_proposals_failed_total{namespace=\\\"$namespace\\\",pod=~\\\"$cluster-[0-9]+\\\"}[5m]) or etcd_server_proposals_pending{namespace=\\\"$namespace\\\",pod=~\\\"$cluster-[0-9]+\\\"}\",\n     \"legendFormat\": \"{{pod}}\"\n    }\n   ]\n  },\n  {\n   \"id\": 8,\n   \"type\": \"timeseries\",\n   \"title\": \"Memory\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"h\": 8,\n    \"w\": 8,\n    \"x\": 8,\n    \"y\": 16\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"bytes\"\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"expr\": \"process_resident_memory_bytes{namespace=\\\"$namespace\\\",pod=~\\\"$cluster-[0-9]+\\\"}\",\n     \"legendFormat\": \"{{pod}}\"\n    }\n   ]\n  },\n  {\n   \"id\": 9,\n   \"type\": \"timeseries\",\n   \"title\": \"CPU\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"h\": 8,\n    \"w\": 8,\n    \"x\": 16,\n    \"y\": 16\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"none\"\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"expr\": \"rate(process_cpu_seconds_total{namespace=\\\"$namespace\\\",pod=~\\\"$cluster-[0-9]+\\\"}[2m])\",\n     \"legendFormat\": \"{{pod}}\"\n    }\n   ]\n  }\n ]\n}\n"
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
