# Prometheus rules for `quoratectl backup run --listen-metrics`, and for a standby. See docs/operate/backup.md.
groups:
  - name: quorate-backup
    rules:
      - alert: QuorateBackupStale
        expr: time() - quorate_backup_last_restorable_timestamp_seconds > 300
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The last moment that {{ $labels.instance }} can restore is {{ $value | humanizeDuration }} old.
          runbook_url: "docs/runbook.md#quoratebackupstale"
      - alert: QuorateBackupMissing
        expr: absent(quorate_backup_last_restorable_timestamp_seconds)
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: No backup is running, or its metrics cannot be scraped.
          runbook_url: "docs/runbook.md#quoratebackupmissing"
      - alert: QuorateBackupGap
        expr: increase(quorate_backup_gaps_total[1h]) > 0 or (quorate_backup_gaps_total > 0 unless quorate_backup_gaps_total offset 1h)
        labels: { severity: warning }
        annotations:
          summary: A compaction has overtaken {{ $labels.instance }}, so some moments cannot be restored.
          runbook_url: "docs/runbook.md#quoratebackupgap"
  - name: quorate-standby
    rules:
      - alert: QuorateStandbyLagging
        expr: quorate_standby_lag_seconds > 60
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: The standby {{ $labels.instance }} is {{ $value | humanizeDuration }} behind its source.
          runbook_url: "docs/runbook.md#quoratestandbylagging"
