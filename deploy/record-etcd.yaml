# record-etcd.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: record-etcd
  namespace: kube-system
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: record-etcd}
  template:
    metadata:
      labels: {app: record-etcd}
    spec:
      automountServiceAccountToken: false
      # Saving the last changes takes up to a minute if the repository fails.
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
        - name: record
          image: localhost/dcos-etcd:0.9.0
          # For alerts, add "--ping-url=URL" with the quotes, or --metrics-address=:9479, which opens that port on the node.
          args: [record, --backup-every=1h, --keep-daily=14, --max-rate=50MiB]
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
