# The sample objects of one namespace, and the objects without a namespace that belong to it.
apiVersion: v1
kind: ServiceAccount
metadata: {name: web}
automountServiceAccountToken: false
---
apiVersion: v1
kind: LimitRange
metadata: {name: defaults}
spec:
  limits: [{type: Container, defaultRequest: {memory: 16Mi}}]
---
apiVersion: v1
kind: Secret
metadata: {name: db}
stringData: {user: shop, password: first-password, comment: ""}
---
apiVersion: v1
kind: Secret
metadata:
  name: web-token
  annotations: {kubernetes.io/service-account.name: web}
type: kubernetes.io/service-account-token
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings, labels: {app: web}}
data: {currency: EUR, theme: light}
---
# Strings that YAML can take for something else, or that a terminal or a browser would act on.
apiVersion: v1
kind: ConfigMap
metadata: {name: odd-strings}
data:
  "no": "yes"
  "y": "off"
  "null": "~"
  "1": "1e3"
  mode: "0644"
  hex: "0x1F"
  grouped: "1_000"
  clock: "12:30:45"
  date: "2001-02-03"
  empty: ""
  padded: "  both sides "
  lines: "first\n  second\n\n"
  indented: "  first\nsecond"
  windows: "a\r\nb\tc"
  syntax: "- a: {b} # c"
  document: "a\n---\nb\n"
  markup: "<b>\"fish\" & 'chips'</b> \\"
  control: "\e[31m\0\x7f\u0085\u2028"
  unicode: "Größe 価格 🛒"
binaryData: {icon: /wABgP4=}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: "web:settings"}
rules: [{apiGroups: [""], resources: [configmaps], resourceNames: [settings], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: web}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: "web:settings"}
subjects: [{kind: ServiceAccount, name: web, namespace: $namespace}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: $namespace-web}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "shop:nodes"}
subjects: [{kind: ServiceAccount, name: web, namespace: $namespace}]
---
# CBOR stores 0.75 in 16 bits, 100000.5 in 32 bits, and 0.1 in 64 bits. A float can't hold the largest integers.
apiVersion: shop.example/v1
kind: Cache
metadata: {name: sessions}
spec:
  engine: memory
  hitRate: 0.75
  options:
    floats: [100000.5, 0.1, -1.5]
    integers: [0, -1, 9223372036854775807, -9007199254740993]
    others: [null, false, "", "on", [], {}]
---
# Its key has as many parts as that of an object in a namespace.
apiVersion: shop.example/v1
kind: License
metadata: {name: $namespace}
spec: {serial: "007", seats: 9007199254740995}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: $namespace-db}
spec:
  storageClassName: ssd
  accessModes: [ReadWriteOnce]
  capacity: {storage: 10Gi}
  persistentVolumeReclaimPolicy: Retain
  claimRef: {namespace: $namespace, name: data-db-0}
  csi: {driver: csi.shop.example, volumeHandle: $namespace-db}
---
# No provisioner runs, so this volume stays in spite of its policy.
apiVersion: v1
kind: PersistentVolume
metadata:
  name: $namespace-uploads
  annotations: {pv.kubernetes.io/provisioned-by: csi.shop.example}
spec:
  storageClassName: ssd
  accessModes: [ReadWriteMany]
  capacity: {storage: 500M}
  persistentVolumeReclaimPolicy: Delete
  claimRef: {namespace: $namespace, name: uploads}
  csi: {driver: csi.shop.example, volumeHandle: $namespace-uploads}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: uploads}
spec:
  storageClassName: ssd
  accessModes: [ReadWriteMany]
  resources: {requests: {storage: 500M}}
---
# Each 0 and false here is a pointer in Go, and must not be left out. Probes and volumes have inline structs.
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, labels: {app: web}}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  strategy: {rollingUpdate: {maxUnavailable: 0, maxSurge: 100%}}
  template:
    metadata: {labels: {app: web, tier: front}}
    spec:
      serviceAccountName: web
      enableServiceLinks: false
      terminationGracePeriodSeconds: 1
      securityContext: {runAsGroup: 0, supplementalGroups: [0, 2000]}
      containers:
        - name: web
          image: registry.example/web:1.0
          ports: [{name: http, containerPort: 8000}]
          env:
            - {name: DEBUG, value: ""}
            - {name: DB_PASSWORD, valueFrom: {secretKeyRef: {name: db, key: password, optional: false}}}
          resources: {requests: {cpu: "0.25"}, limits: {memory: 1.5Gi}}
          securityContext: {runAsUser: 0, privileged: false}
          startupProbe: {tcpSocket: {port: 8000}}
          readinessProbe: {httpGet: {port: http, path: /ready}}
          volumeMounts: [{name: uploads, mountPath: /uploads}]
      volumes:
        - {name: uploads, persistentVolumeClaim: {claimName: uploads}}
        - {name: settings, configMap: {name: settings, defaultMode: 0}}
        - {name: scratch, emptyDir: {}}
---
# The key of `web` is a prefix of its key.
apiVersion: apps/v1
kind: Deployment
metadata: {name: web-canary, labels: {app: web-canary}}
spec:
  replicas: 0
  selector: {matchLabels: {app: web-canary}}
  template:
    metadata: {labels: {app: web-canary}}
    spec: {containers: [{name: web, image: "registry.example/web:2.0"}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec: {terminationGracePeriodSeconds: 1, containers: [{name: db, image: "registry.example/db:16"}]}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {storageClassName: ssd, accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: logs}
spec:
  selector: {matchExpressions: [{key: app, operator: In, values: [logs]}]}
  template:
    metadata: {labels: {app: logs}}
    spec: {terminationGracePeriodSeconds: 0, containers: [{name: logs, image: "registry.example/logs:4"}]}
---
apiVersion: v1
kind: ReplicationController
metadata: {name: legacy}
spec:
  replicas: 0
  template:
    metadata: {labels: {app: legacy}}
    spec: {containers: [{name: legacy, image: "registry.example/legacy:9"}]}
---
# This Job finishes.
apiVersion: batch/v1
kind: Job
metadata: {name: migrate}
spec:
  backoffLimit: 0
  template:
    spec: {restartPolicy: Never, containers: [{name: migrate, image: "registry.example/tools:1"}]}
---
# This Job keeps running.
apiVersion: batch/v1
kind: Job
metadata: {name: import}
spec:
  activeDeadlineSeconds: 4294967297
  template:
    spec:
      restartPolicy: OnFailure
      terminationGracePeriodSeconds: 0
      containers: [{name: import, image: "registry.example/tools:1"}]
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: invoices}
spec:
  schedule: 30 2 * * *
  suspend: true
  failedJobsHistoryLimit: 0
  jobTemplate:
    spec:
      template:
        spec: {restartPolicy: Never, containers: [{name: invoices, image: "registry.example/tools:1"}]}
---
apiVersion: v1
kind: Pod
metadata: {name: shell}
spec:
  priorityClassName: background
  terminationGracePeriodSeconds: 0
  containers: [{name: shell, image: "registry.example/tools:1", stdin: true}]
---
apiVersion: v1
kind: PodTemplate
metadata: {name: worker}
template:
  spec: {containers: [{name: worker, image: "registry.example/tools:1"}]}
---
apiVersion: v1
kind: Service
metadata: {name: web, labels: {app: web}}
spec:
  type: NodePort
  selector: {app: web}
  ports: [{name: http, port: 80, targetPort: http}]
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec:
  clusterIP: None
  selector: {app: db}
  ports: [{port: 5432}]
---
# A Service without a selector has Endpoints that no controller would write again.
apiVersion: v1
kind: Service
metadata: {name: payments}
spec:
  ports: [{port: 443}]
---
apiVersion: v1
kind: Endpoints
metadata: {name: payments}
subsets: [{addresses: [{ip: 198.51.100.7}], ports: [{port: 443}]}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  ingressClassName: public
  rules:
    - host: $namespace.example
      http:
        paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {name: http}}}}]
---
# An empty selector selects everything, and a missing one nothing.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: internal}
spec:
  podSelector: {}
  ingress: [{from: [{namespaceSelector: {}}]}]
  egress: [{}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec: {minAvailable: 50%, selector: {matchLabels: {app: web}}}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web-canary}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web-canary}
  maxReplicas: 3
  behavior: {scaleDown: {stabilizationWindowSeconds: 0}}
---
# Its times are MicroTimes.
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata: {name: shop-operator}
spec:
  holderIdentity: operator-0
  leaseTransitions: 0
  acquireTime: "2025-03-04T05:06:07.000000Z"
  renewTime: "2025-03-04T05:06:08.012300Z"
---
apiVersion: storage.k8s.io/v1
kind: CSIStorageCapacity
metadata: {name: ssd}
storageClassName: ssd
capacity: 2Ti
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {name: scanner}
spec:
  devices: {requests: [{name: scanner, exactly: {deviceClassName: scanner}}]}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {name: scanners}
spec:
  spec:
    devices: {requests: [{name: scanners, exactly: {deviceClassName: scanner, count: 2}}]}
---
# A quota refuses objects until its controller has counted them, so it comes last.
apiVersion: v1
kind: ResourceQuota
metadata: {name: limits}
spec: {hard: {services: "10", services.loadbalancers: "0"}}
