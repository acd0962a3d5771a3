# read-backups.yaml
# A pod that mounts the PVC of backup-statefulset.yaml, so that `kubectl cp` can copy the backups from /backups/etcd.
apiVersion: v1
kind: Pod
metadata: {name: read-backups}
spec:
  volumes:
    - {name: pvc, persistentVolumeClaim: {claimName: etcd-backups}}
  containers:
    - name: read
      image: busybox
      command: [sleep, 1d]
      volumeMounts:
        - {name: pvc, mountPath: /backups, readOnly: true}
      securityContext:
        runAsUser: 65532
        runAsNonRoot: true
        allowPrivilegeEscalation: false
        capabilities: {drop: [ALL]}
        seccompProfile: {type: RuntimeDefault}
