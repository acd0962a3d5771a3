# backup-etcd.rules.yaml
# EtcdBackupNotChecked looks back 30 days, or less if Prometheus keeps less data. If the metrics of a repository are
# missing for longer, that alert stops firing. So if you monitor several repositories, copy EtcdBackupMetricsMissing for
# each of them, and add the selector {repository="PATH"}.
groups:
  - name: backup-etcd
    rules:
      - alert: EtcdBackupProblem
        expr: dcos_etcd_repository_alarms > 0
        labels: {severity: critical}
        annotations:
          summary: "The etcd backups in {{ $labels.repository }} have a problem"
          description: "The log of the backup job names the failed step or the alert"
      - alert: EtcdBackupNotChecked
        expr: time() - max by (repository) (last_over_time(dcos_etcd_repository_check_timestamp_seconds[30d])) > 7200
        labels: {severity: critical}
        annotations:
          summary: "The etcd backups in {{ $labels.repository }} were not checked for two hours"
          description: "Check that the backup job runs"
      - alert: EtcdBackupMetricsMissing
        expr: absent_over_time(dcos_etcd_repository_check_timestamp_seconds[1d])
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus gets no metrics about the etcd backups"
          description: "Check that the backup job runs, and that Prometheus reads its --metrics-address or --textfile"
      - alert: EtcdBackupServiceFailed
        expr: node_systemd_unit_state{name="backup-etcd.service", state="failed"} == 1
        labels: {severity: warning}
        annotations:
          summary: "The last run of backup-etcd.service on {{ $labels.instance }} has failed"
          description: "Run 'journalctl --unit backup-etcd' on this machine"
