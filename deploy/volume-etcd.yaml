# volume-etcd.yaml
# Runs one command on the volume of one member of a StatefulSet. Replace MEMBER by its pod, and ARGUMENTS by the command.
apiVersion: batch/v1
kind: Job
metadata:
  name: volume-etcd
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      # Root can read the data of any user, and a restore keeps its owner.
      securityContext:
        runAsUser: 0
        runAsGroup: 0
      containers:
        - name: volume
          image: localhost/dcos-etcd:0.9.0
          args: [ARGUMENTS]
          volumeMounts:
            - {name: data, mountPath: /volume}
            - {name: backups, mountPath: /backups}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL], add: [CHOWN, DAC_OVERRIDE, FOWNER]}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data-MEMBER}
        - name: backups
          persistentVolumeClaim: {claimName: etcd-backups}
