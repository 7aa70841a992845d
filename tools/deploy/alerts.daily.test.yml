# Run with: promtool test rules alerts.daily.test.yml
# These rules look back for a day, so they are evaluated less often than those in alerts.test.yml.
rule_files: [alerts.yml]
evaluation_interval: 5m
tests:
  - name: BackupMissed, a day after the last backup of any node
    interval: 5m
    input_series:
      - {series: 'quorate_backup_timestamp_seconds{job="quorate",instance="a"}', values: 0x500}
      - {series: 'quorate_backup_timestamp_seconds{job="quorate",instance="b"}', values: 0x60 18000x440}
    alert_rule_test:
      - {eval_time: 30h, alertname: QuorateBackupMissed}
      - eval_time: 32h
        alertname: QuorateBackupMissed
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate}
            exp_annotations:
              summary: "No node of quorate has been backed up for 26 hours."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratebackupmissed"
  - name: BackupMissed, a day after a cluster without backups has appeared
    interval: 5m
    input_series:
      - {series: 'quorate_backup_timestamp_seconds{job="quorate",instance="a"}', values: _x120 0x380}
    alert_rule_test:
      - {eval_time: 35h, alertname: QuorateBackupMissed}
      - eval_time: 37h
        alertname: QuorateBackupMissed
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate}
            exp_annotations:
              summary: "No node of quorate has been backed up for 26 hours."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratebackupmissed"
