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
      # kubeadm's etcd accepts clients on 127.0.0.1 of each control-plane node.
      hostNetwork: true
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
          image: localhost/dcos-etcd:0.4.0
          args: [record, /backups/, --max-rate, 50MiB]
          env:
            - {name: ETCDCTL_ENDPOINTS, value: "https://127.0.0.1:2379"}
            - {name: ETCDCTL_CACERT, value: /pki/ca.crt}
            - {name: ETCDCTL_CERT, value: /pki/server.crt}
            - {name: ETCDCTL_KEY, value: /pki/server.key}
          volumeMounts:
            - {name: pki, mountPath: /pki, readOnly: true}
            - {name: backups, mountPath: /backups}
            - {name: tmp, mountPath: /tmp}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            readOnlyRootFilesystem: true
      volumes:
        - name: pki
          hostPath: {path: /etc/kubernetes/pki/etcd, type: Directory}
        - name: backups
          hostPath: {path: /var/backups/etcd, type: DirectoryOrCreate}
        - name: tmp
          emptyDir: {}
