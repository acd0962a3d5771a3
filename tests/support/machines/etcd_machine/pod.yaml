apiVersion: v1
kind: Pod
metadata:
  labels:
    component: $name
    tier: control-plane
  name: $name
  namespace: kube-system
spec:
  containers:
  - command:
    - sleep
    - infinity
    image: registry.k8s.io/$name:v1.31.0
    name: $name
  hostNetwork: true
status: {}
