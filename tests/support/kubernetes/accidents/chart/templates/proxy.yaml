apiVersion: v1
kind: ServiceAccount
metadata: {name: proxy}
---
apiVersion: v1
kind: Secret
metadata: {name: proxy}
stringData: {password: first-password}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: proxy}
data: {tag: "{{ .Values.tag }}"}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: proxy}
rules: [{apiGroups: [""], resources: [services], verbs: [list]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: proxy}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: proxy}
subjects: [{kind: ServiceAccount, name: proxy, namespace: "{{ .Release.Namespace }}"}]
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: proxy}
spec: {controller: shop.example/proxy}
---
apiVersion: v1
kind: Service
metadata: {name: proxy}
spec:
  type: NodePort
  selector: {app: proxy}
  ports: [{port: 80}]
---
# The server adds `apiVersion` to the `fieldRef`, which is atomic. So Helm gets a conflict if it is not its only manager.
apiVersion: apps/v1
kind: Deployment
metadata: {name: proxy}
spec:
  selector: {matchLabels: {app: proxy}}
  template:
    metadata: {labels: {app: proxy}}
    spec:
      serviceAccountName: proxy
      terminationGracePeriodSeconds: 0
      containers:
        - name: proxy
          image: "registry.example/proxy:{{ .Values.tag }}"
          env: [{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
