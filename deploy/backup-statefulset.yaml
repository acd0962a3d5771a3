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
            # A new volume belongs to root. The kubelet makes it writable for this group.
            # On OpenShift, which assigns a group itself, delete the next line.
            fsGroup: 65532
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: backup
              image: localhost/dcos-etcd:0.9.0  # EDIT: the image in your registry
              # For alerts, add "--ping-url=URL" with the quotes.
              args: [backup, --keep-daily=14, --max-age=2h, --max-rate=50MiB]
              env:
                - {name: ETCDCTL_ENDPOINTS, value: "http://etcd:2379"}  # EDIT: etcd's Service
                - {name: DCOS_ETCD_REPOSITORY, value: /backups/etcd/}  # or a bucket, such as s3://backups/etcd/
                # - {name: DCOS_ETCD_RECIPIENTS, value: age1...}  # the public key that encrypts the backups
              # Each key of this Secret is a variable, such as ETCDCTL_PASSWORD or AWS_ACCESS_KEY_ID, and a file in /login.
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
              secret: {secretName: etcd-backup, optional: true, defaultMode: 0440}
            - name: backups
              persistentVolumeClaim: {claimName: etcd-backups}
            - name: tmp
              emptyDir: {}
