# backup-etcd.yaml
apiVersion: batch/v1
kind: CronJob
metadata:
  name: backup-etcd
  namespace: kube-system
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
          terminationGracePeriodSeconds: 90
          # kubeadm's etcd accepts clients on 127.0.0.1 of each control-plane node, or with IPv6 on ::1.
          hostNetwork: true
          # The pod gets the node's /etc/hosts, in which localhost often lacks ::1.
          hostAliases:
            - {ip: "::1", hostnames: [localhost]}
          # Without this, the name of a Service, such as that of MinIO, does not resolve.
          dnsPolicy: ClusterFirstWithHostNet
          nodeSelector:
            node-role.kubernetes.io/control-plane: ""
          tolerations:
            - key: node-role.kubernetes.io/control-plane
              effect: NoSchedule
          # On the nodes, only root can read the private key of etcd.
          securityContext:
            runAsUser: 0
            runAsGroup: 0
          containers:
            - name: backup
              image: localhost/dcos-etcd:0.9.0
              # For alerts, add "--ping-url=URL" with the quotes.
              args: [backup, --keep-daily=14, --max-age=2h, --max-rate=50MiB]
              env:
                - {name: ETCDCTL_ENDPOINTS, value: "https://localhost:2379"}
                - {name: ETCDCTL_CACERT, value: /pki/ca.crt}
                - {name: ETCDCTL_CERT, value: /pki/server.crt}
                - {name: ETCDCTL_KEY, value: /pki/server.key}
                - {name: DCOS_ETCD_REPOSITORY, value: /backups/}  # or a bucket, such as s3://backups/etcd/
                # - {name: DCOS_ETCD_RECIPIENTS, value: age1...}  # the public key that encrypts the backups
                # A rebuild needs the PKI, the manifests and the encryption configuration. Only encrypted backups can include them.
                # - {name: DCOS_ETCD_INCLUDE, value: "/etc/kubernetes/pki,/etc/kubernetes/manifests,/etc/kubernetes/enc"}
              # Each key of this Secret is a variable, such as AWS_ACCESS_KEY_ID for a bucket.
              envFrom:
                - secretRef: {name: etcd-backup, optional: true}
              volumeMounts:
                - {name: pki, mountPath: /pki, readOnly: true}
                - {name: kubernetes, mountPath: /etc/kubernetes, readOnly: true}
                - {name: backups, mountPath: /backups}
                - {name: tmp, mountPath: /tmp}
              securityContext:
                allowPrivilegeEscalation: false
                capabilities: {drop: [ALL]}
                readOnlyRootFilesystem: true
          volumes:
            - name: pki
              hostPath: {path: /etc/kubernetes/pki/etcd, type: Directory}
            - name: kubernetes
              hostPath: {path: /etc/kubernetes, type: Directory}
            - name: backups
              hostPath: {path: /var/backups/etcd, type: DirectoryOrCreate}
            - name: tmp
              emptyDir: {}
