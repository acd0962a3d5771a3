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
          # kubeadm's etcd accepts clients on 127.0.0.1 of each control-plane node.
          hostNetwork: true
          nodeSelector:
            node-role.kubernetes.io/control-plane: ""
          tolerations:
            - key: node-role.kubernetes.io/control-plane
              effect: NoSchedule
          # record-etcd.yaml records changes on one node. There, this job also deletes old changes.
          affinity:
            podAffinity:
              preferredDuringSchedulingIgnoredDuringExecution:
                - weight: 100
                  podAffinityTerm:
                    topologyKey: kubernetes.io/hostname
                    labelSelector:
                      matchLabels: {app: record-etcd}
          # On the nodes, only root can read the private key of etcd.
          securityContext:
            runAsUser: 0
            runAsGroup: 0
          containers:
            - name: backup
              image: localhost/dcos-etcd:0.4.0
              # As init containers, a failed step would keep `check` from running.
              command: [/usr/bin/python3, -I, -c]
              args:
                - |
                  import shlex, signal, subprocess, sys

                  def run(command):
                      step = subprocess.Popen([sys.executable, "-I", "-m", "dcos_etcd", *shlex.split(command)])
                      signal.signal(signal.SIGTERM, lambda *_: step.terminate())
                      return step.wait()

                  # These steps stop at the first failure.
                  failure = (
                      run("backup /backups/ --max-rate 50MiB")
                      or run("verify /backups/ --mark-bad")
                      or run("prune /backups/ --keep-within 2d --keep-daily 14 --yes")
                  )
                  alert = run("check /backups/ --max-age 2h")
                  sys.exit(failure or alert)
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
            # The image is read-only here, and `verify` extracts a backup from a bucket in /tmp.
            - name: tmp
              emptyDir: {}
