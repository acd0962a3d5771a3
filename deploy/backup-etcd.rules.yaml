# backup-etcd.rules.yaml
# EtcdBackupNotChecked looks back 30 days, or less if Prometheus keeps less data. It also misses a job whose metrics
# vanish without a target that is down, if another job has the same path. So if you monitor several clusters, copy
# EtcdBackupMetricsMissing for each of them, and add a selector that only its job matches, such as {job="NAME"}.
# The rules also cover keep-etcd-copy.service, whose metrics have the label role="copy", and check-etcd.service, whose
# metrics have role="overview".
groups:
  - name: backup-etcd
    rules:
      - alert: EtcdBackupProblem
        # A service itself waits a minute for etcd and the store. A "for" would miss a problem that fails only one run.
        expr: dcos_etcd_repository_alarms > 0
        labels: {severity: critical}
        annotations:
          summary: "The etcd backups in {{ $labels.repository }} have a problem"
          description: "The log of the backup job names the failed step, the alert or the warning that has failed the run"
      - alert: EtcdBackupWarning
        expr: max without (severity) (dcos_etcd_repository_problem{severity="warning"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "The etcd backups in {{ $labels.repository }} have the warning {{ $labels.id }}"
          description: "The log of the backup job says what to do"
      - alert: EtcdBackupKeysHalved
        # Keys with a lease expire, so they don't count.
        expr: >-
          dcos_etcd_repository_newest_backup_keys_without_lease
          <= (max_over_time(dcos_etcd_repository_newest_backup_keys_without_lease[1d]) >= 20) / 2
        labels: {severity: warning}
        annotations:
          summary: "The keys in the etcd backups in {{ $labels.repository }} have halved within a day, to {{ $value }}"
          description: "Unless you have deleted them, pin an older backup, and run 'dcos-etcdctl diff' with it"
      - alert: EtcdBackupsVanished
        expr: dcos_etcd_repository_backups < max_over_time(dcos_etcd_repository_backups[1d]) / 2
        labels: {severity: warning}
        annotations:
          summary: "More than half of the etcd backups in {{ $labels.repository }} have gone within a day"
          description: "Unless the job's log shows that it has pruned them, check the mount or the bucket"
      - alert: EtcdBackupNotChecked
        # The three cases: a job's metrics are old, its target is down, or no job reports this path any more.
        # ">=" leaves out a repository that has moved: its target began to report another path after its last check.
        expr: >-
          time() - dcos_etcd_repository_check_timestamp_seconds > 7200
          or (time() - (last_over_time(dcos_etcd_repository_check_timestamp_seconds[30d])
          >= on (job, instance) group_left ()
          max by (job, instance) (min_over_time(dcos_etcd_repository_check_timestamp_seconds[30d]))) > 7200
          and on (job, instance) up == 0)
          or on (repository)
          time() - max by (repository) (last_over_time(dcos_etcd_repository_check_timestamp_seconds[30d])
          >= on (job, instance) group_left ()
          max by (job, instance) (min_over_time(dcos_etcd_repository_check_timestamp_seconds[30d]))) > 7200
        labels: {severity: critical}
        annotations:
          summary: "The etcd backups in {{ $labels.repository }} were not checked for two hours"
          description: "Check that the backup job runs"
      - alert: EtcdBackupMetricsMissing
        expr: absent_over_time(dcos_etcd_repository_check_timestamp_seconds{role!="copy"}[1d])
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus gets no metrics about the etcd backups"
          description: "Check that the backup job runs, and that Prometheus reads its --metrics-address or --textfile"
      - alert: EtcdBackupServiceFailed
        expr: >-
          node_systemd_unit_state{name=~"(backup-etcd|keep-etcd-copy|check-etcd)(@.+)?[.]service", state="failed"} == 1
        labels: {severity: warning}
        annotations:
          summary: "The last run of {{ $labels.name }} on {{ $labels.instance }} has failed"
          description: "Run 'journalctl --unit {{ $labels.name }}' on this machine"
