# TLS everywhere, and data at the top of the volume. The certificate of the user root is in no pod.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: etcd}
spec:
  replicas: 3
  serviceName: etcd
  podManagementPolicy: OrderedReady
  selector: {matchLabels: {app: etcd}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  template:
    metadata: {labels: {app: etcd}}
    spec:
      enableServiceLinks: false
      volumes:
        - {name: pki, secret: {secretName: pki}}
      containers:
        - name: etcd
          image: localhost/plain-etcd:1
          command:
            - etcd
            - --name=$(POD)
            - --data-dir=/var/run/etcd
            - --listen-client-urls=https://0.0.0.0:2379
            - --listen-peer-urls=https://0.0.0.0:2380
            - --advertise-client-urls=https://$(POD).${DOMAIN}:2379
            - --initial-advertise-peer-urls=https://$(POD).${DOMAIN}:2380
            - --initial-cluster=${MEMBERS}
            - --initial-cluster-state=new
            - --client-cert-auth=true
            - --trusted-ca-file=/pki/ca.crt
            - --cert-file=/pki/member.crt
            - --key-file=/pki/member.key
            - --peer-client-cert-auth=true
            - --peer-trusted-ca-file=/pki/ca.crt
            - --peer-cert-file=/pki/member.crt
            - --peer-key-file=/pki/member.key
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
          volumeMounts:
            - {name: data, mountPath: /var/run/etcd}
            - {name: pki, mountPath: /pki}
