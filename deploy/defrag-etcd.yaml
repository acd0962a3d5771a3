# defrag-etcd.yaml
apiVersion: batch/v1
kind: CronJob
metadata:
  name: defrag-etcd
  namespace: kube-system
spec:
  # Once a week, and half an hour after a backup.
  schedule: "47 3 * * 0"
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 240
  jobTemplate:
    spec:
      # A job that starts late and hangs, or can't get its image, must end before the next backup.
      activeDeadlineSeconds: 1500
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
            - name: defrag
              image: localhost/dcos-etcd:0.9.0
              args: [defrag, --min-gain=100MiB, --yes]
              env:
                - {name: ETCDCTL_ENDPOINTS, value: "https://localhost:2379"}
                - {name: ETCDCTL_CACERT, value: /pki/ca.crt}
                - {name: ETCDCTL_CERT, value: /pki/server.crt}
                - {name: ETCDCTL_KEY, value: /pki/server.key}
              volumeMounts:
                - {name: pki, mountPath: /pki, readOnly: true}
              securityContext:
                allowPrivilegeEscalation: false
                capabilities: {drop: [ALL]}
                readOnlyRootFilesystem: true
          volumes:
            - name: pki
              hostPath: {path: /etc/kubernetes/pki/etcd, type: Directory}
