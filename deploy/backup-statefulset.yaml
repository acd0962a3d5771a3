# backup-statefulset.yaml
# Backs up the etcd of a StatefulSet every hour. Check the three values that are marked with EDIT, and apply this file in
# etcd's namespace. `kubectl delete` with this file also deletes the PVC with the backups.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: etcd-backups
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 10Gi  # EDIT: space for about 65 compressed backups
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: etcd-backup
spec:
  schedule: "17 * * * *"
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 1800
  jobTemplate:
    spec:
      # No backup starts while a job is active. So a job that hangs, or can't get its image, must fail.
      activeDeadlineSeconds: 3000
      backoffLimit: 2
      template:
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          terminationGracePeriodSeconds: 90
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            # A new volume belongs to root. The kubelet makes it writable for this group.
            fsGroup: 65532
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: backup
              image: localhost/dcos-etcd:0.4.0  # EDIT: the image in your registry
              # As init containers, a failed step would keep `check` from running.
              command: [/usr/bin/python3, -I, -c]
              args:
                - |
                  import signal, subprocess, sys

                  def run(command):
                      step = subprocess.Popen([sys.executable, "-I", "-m", "dcos_etcd", *command.split()])
                      signal.signal(signal.SIGTERM, lambda *_: step.terminate())
                      return step.wait()

                  # These steps stop at the first failure.
                  failure = (
                      run("backup --max-rate 50MiB")
                      or run("verify --mark-bad")
                      or run("prune --keep-within 2d --keep-daily 14 --yes")
                  )
                  alert = run("check --max-age 2h")
                  sys.exit(failure or alert)
              env:
                - {name: ETCDCTL_ENDPOINTS, value: "http://etcd:2379"}  # EDIT: etcd's Service
                - {name: DCOS_ETCD_REPOSITORY, value: /backups/etcd/}
              # Each key of this Secret is a variable, such as ETCDCTL_PASSWORD, and a file in /login.
              envFrom:
                - secretRef: {name: etcd-backup, optional: true}
              volumeMounts:
                - {name: login, mountPath: /login, readOnly: true}
                - {name: backups, mountPath: /backups}
                - {name: tmp, mountPath: /tmp}
              securityContext:
                allowPrivilegeEscalation: false
                capabilities: {drop: [ALL]}
                readOnlyRootFilesystem: true
          volumes:
            - name: login
              secret: {secretName: etcd-backup, optional: true}
            - name: backups
              persistentVolumeClaim: {claimName: etcd-backups}
            # The image is read-only here, and `verify` extracts a backup from a bucket in /tmp.
            - name: tmp
              emptyDir: {}
