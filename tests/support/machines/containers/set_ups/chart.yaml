# Like Bitnami's chart: a start script, a password from a Secret, probes, and the Pod Security level `restricted`.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: etcd}
spec:
  replicas: 3
  serviceName: etcd
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: etcd}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  template:
    metadata: {labels: {app: etcd}}
    spec:
      enableServiceLinks: false
      securityContext: {fsGroup: 1001}
      containers:
        - name: etcd
          image: localhost/bitnami/etcd:1
          securityContext:
            runAsUser: 1001
            runAsGroup: 1001
            runAsNonRoot: true
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: BITNAMI_DEBUG, value: "false"}
            - {name: ETCD_NAME, value: $(POD)}
            - {name: ETCD_DATA_DIR, value: /bitnami/etcd/data}
            - {name: ETCD_DISASTER_RECOVERY, value: "no"}
            - {name: ETCD_ROOT_PASSWORD, valueFrom: {secretKeyRef: {name: login, key: password}}}
            - {name: ETCD_LISTEN_CLIENT_URLS, value: "http://0.0.0.0:2379"}
            - {name: ETCD_LISTEN_PEER_URLS, value: "http://0.0.0.0:2380"}
            - {name: ETCD_ADVERTISE_CLIENT_URLS, value: "http://$(POD).${DOMAIN}:2379"}
            - {name: ETCD_INITIAL_ADVERTISE_PEER_URLS, value: "http://$(POD).${DOMAIN}:2380"}
            - {name: ETCD_INITIAL_CLUSTER, value: "${MEMBERS}"}
          readinessProbe: {tcpSocket: {port: 2379}, periodSeconds: 2}
          livenessProbe: {tcpSocket: {port: 2379}, initialDelaySeconds: 60, periodSeconds: 30}
          volumeMounts:
            - {name: data, mountPath: /bitnami/etcd}
