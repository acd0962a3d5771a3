# statefulset-role.yaml
# The rights that the user of kubectl needs for --statefulset. Only repairs need more than `get` on pods.
# `delete` shortens the recovery of a crashing pod, and the events explain why a pod has not started.
# `patch` on StatefulSets is only for the `kubectl annotate` and `kubectl scale` that a plan can ask you to run.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: dcos-etcd}
rules:
  - {apiGroups: [apps], resources: [statefulsets, statefulsets/scale], verbs: [get, patch]}
  - {apiGroups: [""], resources: [pods], verbs: [get, list, watch, patch, delete]}
  - {apiGroups: [""], resources: [events], verbs: [list]}
  - {apiGroups: [""], resources: [pods/ephemeralcontainers], verbs: [get, patch]}
  - {apiGroups: [""], resources: [pods/exec], verbs: [create, get]}
  - {apiGroups: [""], resources: [pods/log], verbs: [get]}
