# Written by deploy/render from charts/quorate/files/alerts.yaml.
# Give each cluster a job of its own, whose name begins with quorate. See docs/operate/monitoring.md.
groups:
  - name: quorate
    rules:
      - alert: QuorateNoLeader
        expr: >-
          max by (job, namespace) (etcd_server_has_leader{job=~"quorate.*",job!~"quorate-(backup|controller).*"}) == 0
          or max by (job, namespace) (up{job=~"quorate.*",job!~"quorate-(backup|controller).*"}) == 0
        for: 1m
        labels: { severity: critical, quorate_cluster: "{{ $labels.job }}" }
        annotations:
          summary: "{{ $labels.job }} has no leader. Writes wait until most members reach each other."
          runbook_url: "docs/runbook.md#quoratenoleader"
      - alert: QuorateMemberUnreachable
        expr: >-
          max by (job, namespace, pod, instance) (etcd_network_known_peers{job=~"quorate.*",job!~"quorate-(backup|controller).*"} == 1
          unless etcd_network_active_peers{job=~"quorate.*",job!~"quorate-(backup|controller).*"} == 1
          unless label_replace(max without (Remote) (etcd_network_known_peers{job=~"quorate.*",job!~"quorate-(backup|controller).*"}), "Remote", "$1", "Local", "(.*)"))
        for: 5m
        labels: { severity: warning, quorate_cluster: "{{ $labels.job }}" }
        annotations:
          summary: "{{ or $labels.pod $labels.instance }} does not reach another member. If one more member is lost, all writes may stop."
          runbook_url: "docs/runbook.md#quoratememberunreachable"
      - alert: QuorateLeaderChanges
        # Each member that has started in the window explains two changes: it hands over, and it finds the new leader.
        # The limit lies between two whole numbers, because `increase` extrapolates.
        expr: >-
          max by (job, namespace) (increase(etcd_server_leader_changes_seen_total{job=~"quorate.*",job!~"quorate-(backup|controller).*"}[15m]))
          - 2 * sum by (job, namespace) (
          process_start_time_seconds{job=~"quorate.*",job!~"quorate-(backup|controller).*"} != bool process_start_time_seconds{job=~"quorate.*",job!~"quorate-(backup|controller).*"} offset 15m
          or process_start_time_seconds{job=~"quorate.*",job!~"quorate-(backup|controller).*"} > bool 0) > 3.5
        for: 1m
        labels: { severity: warning, quorate_cluster: "{{ $labels.job }}" }
        annotations:
          summary: "The leader of {{ $labels.job }} changes often, and restarts do not explain it. Each election holds up writes."
          runbook_url: "docs/runbook.md#quorateleaderchanges"
      - alert: QuorateRequestsFailing
        # The second condition ignores a few failures on a quiet member.
        expr: >-
          sum by (job, namespace, pod, instance) (rate(quorate_requests_total{job=~"quorate.*",job!~"quorate-(backup|controller).*",outcome="failed"}[3m]))
          / sum by (job, namespace, pod, instance) (rate(quorate_requests_total{job=~"quorate.*",job!~"quorate-(backup|controller).*"}[3m])) > 0.05
          and sum by (job, namespace, pod, instance) (rate(quorate_requests_total{job=~"quorate.*",job!~"quorate-(backup|controller).*",outcome="failed"}[3m])) > 0.1
        for: 5m
        labels: { severity: critical, quorate_cluster: "{{ $labels.job }}" }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ or $labels.pod $labels.instance }} fail or time out."
          runbook_url: "docs/runbook.md#quoraterequestsfailing"
      - alert: QuorateRequestsSlow
        # Logins, compactions and administration are slow by nature. The second condition ignores a few slow requests.
        expr: >-
          1 - sum by (job, namespace, pod, instance) (rate(quorate_request_duration_seconds_bucket{job=~"quorate.*",job!~"quorate-(backup|controller).*",operation=~"get|put|delete|txn|lease",le="0.512"}[3m]))
          / sum by (job, namespace, pod, instance) (rate(quorate_request_duration_seconds_count{job=~"quorate.*",job!~"quorate-(backup|controller).*",operation=~"get|put|delete|txn|lease"}[3m])) > 0.01
          and sum by (job, namespace, pod, instance) (rate(quorate_request_duration_seconds_count{job=~"quorate.*",job!~"quorate-(backup|controller).*",operation=~"get|put|delete|txn|lease"}[3m]))
          - sum by (job, namespace, pod, instance) (rate(quorate_request_duration_seconds_bucket{job=~"quorate.*",job!~"quorate-(backup|controller).*",operation=~"get|put|delete|txn|lease",le="0.512"}[3m])) > 0.1
        for: 10m
        labels: { severity: warning, quorate_cluster: "{{ $labels.job }}" }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ or $labels.pod $labels.instance }} take more than half a second."
          runbook_url: "docs/runbook.md#quoraterequestsslow"
      - alert: QuorateOverloaded
        expr: >-
          sum by (job, namespace, pod, instance, cause) (rate(quorate_admission_refusals_total{job=~"quorate.*",job!~"quorate-(backup|controller).*"}[3m])) > 0
        for: 5m
        labels: { severity: warning, quorate_cluster: "{{ $labels.job }}" }
        annotations:
          summary: "{{ or $labels.pod $labels.instance }} refuses clients to stay within its memory limit. The cause is {{ $labels.cause }}."
          runbook_url: "docs/runbook.md#quorateoverloaded"
      - alert: QuorateRefusing
        # The window is shorter than the wait, so one burst is no alert. A client that retries every few minutes is one.
        expr: >-
          sum by (job, namespace, pod, instance, limit) (rate(quorate_refusals_total{job=~"quorate.*",job!~"quorate-(backup|controller).*",limit!="overload"}[6m])) > 0
        for: 7m
        labels: { severity: warning, quorate_cluster: "{{ $labels.job }}" }
        annotations:
          summary: "{{ or $labels.pod $labels.instance }} keeps refusing clients because of the limit {{ $labels.limit }}. Its log names them."
          runbook_url: "docs/runbook.md#quoraterefusing"
      - alert: QuorateWatchersSlow
        expr: >-
          etcd_debugging_mvcc_slow_watcher_total{job=~"quorate.*",job!~"quorate-(backup|controller).*"} > 0
        for: 10m
        labels: { severity: warning, quorate_cluster: "{{ $labels.job }}" }
        annotations:
          summary: "Watchers of {{ or $labels.pod $labels.instance }} are behind, so their clients act on old data."
          runbook_url: "docs/runbook.md#quoratewatchersslow"
      - alert: QuorateAlarm
        expr: >-
          max by (job, namespace, alarm_type) (etcd_debugging_server_alarms{job=~"quorate.*",job!~"quorate-(backup|controller).*"}) > 0
        labels: { severity: critical, quorate_cluster: "{{ $labels.job }}" }
        annotations:
          summary: "{{ $labels.job }} has the alarm {{ $labels.alarm_type }}. With NOSPACE it refuses writes, with CORRUPT the data of a member differ."
          runbook_url: "docs/runbook.md#quoratealarm"
      - alert: QuorateFull
        expr: >-
          max by (job, namespace, pod, instance) (quorate_warning{job=~"quorate.*",job!~"quorate-(backup|controller).*",kind="full"}) == 1
        for: 1m
        labels: { severity: critical, quorate_cluster: "{{ $labels.job }}" }
        annotations:
          summary: "{{ or $labels.pod $labels.instance }} refuses writes, because its data fill a volume or a quota."
          runbook_url: "docs/runbook.md#quoratefull"
      - alert: QuorateSpaceLow
        # The member does not warn of old revisions that it will compact by itself.
        expr: >-
          etcd_mvcc_db_total_size_in_use_in_bytes{job=~"quorate.*",job!~"quorate-(backup|controller).*"}
          / etcd_server_quota_backend_bytes{job=~"quorate.*",job!~"quorate-(backup|controller).*"} > 0.85
          unless ignoring (kind) quorate_warning{job=~"quorate.*",job!~"quorate-(backup|controller).*",kind="space"} == 0
        for: 5m
        labels: { severity: warning, quorate_cluster: "{{ $labels.job }}" }
        annotations:
          summary: "{{ or $labels.pod $labels.instance }} uses {{ $value | humanizePercentage }} of its quota. At 100 % all members refuse writes."
          runbook_url: "docs/runbook.md#quoratespacelow"
      - alert: QuorateMemoryQuotaLow
        expr: >-
          quorate_state_memory_bytes{job=~"quorate.*",job!~"quorate-(backup|controller).*"}
          / quorate_state_memory_quota_bytes{job=~"quorate.*",job!~"quorate-(backup|controller).*"} > 0.85
          unless ignoring (kind, part) quorate_warning{job=~"quorate.*",job!~"quorate-(backup|controller).*",kind="memory"} == 0
        for: 5m
        labels: { severity: warning, quorate_cluster: "{{ $labels.job }}" }
        annotations:
          summary: "{{ or $labels.pod $labels.instance }} uses {{ $value | humanizePercentage }} of its memory quota ({{ $labels.part }}). At 100 % it refuses writes."
          runbook_url: "docs/runbook.md#quoratememoryquotalow"
      - alert: QuoratePrefixQuotaLow
        expr: >-
          max by (job, namespace, quota, resource) (quorate_prefix_quota_used_ratio{job=~"quorate.*",job!~"quorate-(backup|controller).*"}) > 0.85
        for: 5m
        labels: { severity: warning, quorate_cluster: "{{ $labels.job }}" }
        annotations:
          summary: "The prefix with the quota {{ $labels.quota }} uses {{ $value | humanizePercentage }} of its {{ $labels.resource }}. At 100 % its writes are refused."
          runbook_url: "docs/runbook.md#quorateprefixquotalow"
      - alert: QuorateNotCompacted
        expr: >-
          max by (job, namespace) (quorate_warning{job=~"quorate.*",job!~"quorate-(backup|controller).*",kind="no_compaction"}) == 1
        for: 15m
        labels: { severity: warning, quorate_cluster: "{{ $labels.job }}" }
        annotations:
          summary: "Nothing compacts the history of {{ $labels.job }}. It grows until writes are refused."
          runbook_url: "docs/runbook.md#quoratenotcompacted"
      - alert: QuorateVolumeFull
        expr: >-
          quorate_volume_available_bytes{job=~"quorate.*",job!~"quorate-(backup|controller).*"}
          / quorate_volume_size_bytes{job=~"quorate.*",job!~"quorate-(backup|controller).*"} < 0.1
        for: 5m
        labels: { severity: warning, quorate_cluster: "{{ $labels.job }}" }
        annotations:
          summary: "The volume of {{ or $labels.pod $labels.instance }} has {{ $value | humanizePercentage }} of its space left."
          runbook_url: "docs/runbook.md#quoratevolumefull"
      - alert: QuorateDiskHangs
        expr: quorate_log_sync_pending_seconds{job=~"quorate.*",job!~"quorate-(backup|controller).*"} > 10
        for: 1m
        labels: { severity: critical, quorate_cluster: "{{ $labels.job }}" }
        annotations:
          summary: "A sync of {{ or $labels.pod $labels.instance }} does not end, so this member stores no write."
          runbook_url: "docs/runbook.md#quoratediskhangs"
      - alert: QuorateSlowDisk
        # The limit is the end of a bucket, because a quantile inside one is a guess.
        expr: >-
          histogram_quantile(0.99,
          rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~"quorate.*",job!~"quorate-(backup|controller).*"}[5m])) > 0.512
        for: 10m
        labels: { severity: warning, quorate_cluster: "{{ $labels.job }}" }
        annotations:
          summary: "The disk of {{ or $labels.pod $labels.instance }} takes more than half a second to sync. Each write waits for that."
          runbook_url: "docs/runbook.md#quorateslowdisk"
      - alert: QuorateCertificateExpires
        expr: >-
          min by (job, namespace, pod, instance) (quorate_tls_certificate_renewal_due_seconds{job=~"quorate.*",job!~"quorate-(backup|controller).*"}) - time() < 0
        labels: { severity: warning, quorate_cluster: "{{ $labels.job }}" }
        annotations:
          summary: "A certificate of {{ or $labels.pod $labels.instance }} or its CA expires soon, and has not been renewed."
          runbook_url: "docs/runbook.md#quoratecertificateexpires"
      - alert: QuorateCertificateRefused
        expr: >-
          max by (job, namespace, pod, instance) (quorate_tls_files_refused{job=~"quorate.*",job!~"quorate-(backup|controller).*"}) == 1
        for: 5m
        labels: { severity: warning, quorate_cluster: "{{ $labels.job }}" }
        annotations:
          summary: "{{ or $labels.pod $labels.instance }} can't use its new certificates, and keeps the old ones. Its log says why."
          runbook_url: "docs/runbook.md#quoratecertificaterefused"
      - alert: QuorateAuditLinesLost
        # The second part is for lines that were lost before the first scrape.
        expr: >-
          increase(quorate_audit_dropped_lines_total{job=~"quorate.*",job!~"quorate-(backup|controller).*"}[10m]) > 0
          or (quorate_audit_dropped_lines_total{job=~"quorate.*",job!~"quorate-(backup|controller).*"} > 0
          unless quorate_audit_dropped_lines_total{job=~"quorate.*",job!~"quorate-(backup|controller).*"} offset 10m)
        labels: { severity: warning, quorate_cluster: "{{ $labels.job }}" }
        annotations:
          summary: "{{ or $labels.pod $labels.instance }} has lost lines of its audit log. Its ordinary log says why."
          runbook_url: "docs/runbook.md#quorateauditlineslost"
      - alert: QuorateTargetsMissing
        expr: absent(up{job=~"quorate.*",job!~"quorate-(backup|controller).*"})
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "No job whose name begins with quorate has a target, so no other alert of this file can fire."
          runbook_url: "docs/runbook.md#quoratetargetsmissing"
