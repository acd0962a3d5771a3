# Objects in the versions that earlier releases of Kubernetes have stored. `served` has the sections that differ in v1.
- {kind: PodDisruptionBudget, version: policy/v1beta1, name: labels,
   stored: {spec: {minAvailable: 1, selector: {matchLabels: {app: db}}}}}
- {kind: PodDisruptionBudget, version: policy/v1beta1, name: no-selector, stored: {spec: {minAvailable: 1}}}
- kind: PodDisruptionBudget
  version: policy/v1beta1
  name: no-pod
  stored: {spec: {selector: {}}}
  served:
    spec:
      selector:
        matchExpressions: [{key: &empty pdb.kubernetes.io/deprecated-v1beta1-empty-selector-match, operator: Exists}]
- kind: PodDisruptionBudget
  version: policy/v1beta1
  name: all-pods
  stored: {spec: {selector: {matchExpressions: [{key: *empty, operator: DoesNotExist}]}}}
  served: {spec: {selector: {}}}
- kind: PodDisruptionBudget
  version: policy/v1beta1
  name: mixed
  stored: {spec: {selector: {matchExpressions: [{key: *empty, operator: DoesNotExist}, {key: a, operator: Exists}]}}}
  served: {spec: {selector: {matchExpressions: [{key: a, operator: Exists}]}}}

- kind: EndpointSlice
  version: discovery.k8s.io/v1beta1
  stored:
    addressType: IPv4
    ports: [{name: "", port: 5432, protocol: TCP}]
    endpoints:
      - {addresses: [10.1.0.1], conditions: {}}
      - {addresses: [10.1.0.2], conditions: {}, nodeName: a,
         topology: {kubernetes.io/hostname: a, topology.kubernetes.io/zone: north}}
      - {addresses: [10.1.0.3], conditions: {}, nodeName: a, topology: {kubernetes.io/hostname: b, rack: "7"}}
      - {addresses: [10.1.0.4], conditions: {}, topology: {kubernetes.io/hostname: b}}
  served:
    endpoints:
      - {addresses: [10.1.0.1], conditions: {}}
      - {addresses: [10.1.0.2], conditions: {}, nodeName: a, zone: north}
      - {addresses: [10.1.0.3], conditions: {}, nodeName: a, deprecatedTopology: {kubernetes.io/hostname: b, rack: "7"}}
      - {addresses: [10.1.0.4], conditions: {}, deprecatedTopology: {kubernetes.io/hostname: b}}

- &ingress
  kind: Ingress
  version: networking.k8s.io/v1beta1
  stored:
    spec:
      backend: {serviceName: web, servicePort: 80}
      rules:
        - host: other.example
        - http:
            paths:
              - {path: /a, backend: {serviceName: api, servicePort: http}}
              - {path: /b, pathType: Prefix, backend: {servicePort: 0, resource: &bucket {apiGroup: a.example, kind: B, name: c}}}
  served:
    spec:
      defaultBackend: {service: {name: web, port: {number: 80}}}
      rules:
        - host: other.example
        - http:
            paths:
              - {path: /a, pathType: ImplementationSpecific, backend: {service: {name: api, port: {name: http}}}}
              - {path: /b, pathType: Prefix, backend: {resource: *bucket}}
- {<<: *ingress, version: extensions/v1beta1, name: older}

- &level
  kind: PriorityLevelConfiguration
  version: flowcontrol.apiserver.k8s.io/v1beta1
  stored: {spec: {type: Limited, limited: {<<: &limits {lendablePercent: 0, limitResponse: {type: Reject}}, assuredConcurrencyShares: 5}}}
  served: {spec: {type: Limited, limited: {<<: *limits, nominalConcurrencyShares: 5}}}
- {<<: *level, version: flowcontrol.apiserver.k8s.io/v1beta2, name: beta2}
- kind: PriorityLevelConfiguration
  version: flowcontrol.apiserver.k8s.io/v1beta3
  name: default-shares
  stored: {spec: &zero {type: Limited, limited: {<<: *limits, nominalConcurrencyShares: 0}}}
  served: {spec: {type: Limited, limited: {<<: *limits, nominalConcurrencyShares: 30}}}
- kind: PriorityLevelConfiguration
  version: flowcontrol.apiserver.k8s.io/v1beta3
  name: no-shares
  stored: {metadata: {annotations: {flowcontrol.k8s.io/v1beta3-preserve-zero-concurrency-shares: ""}}, spec: *zero}
  served: {metadata: {}}
- {kind: FlowSchema, version: flowcontrol.apiserver.k8s.io/v1beta2,
   stored: {spec: {matchingPrecedence: 900, priorityLevelConfiguration: {name: global-default}}}}

- kind: ResourceClaim
  version: resource.k8s.io/v1beta1
  stored:
    spec: &old-claim
      devices:
        requests:
          - {<<: &gpu {deviceClassName: gpu, allocationMode: ExactCount, count: 2}, name: a}
          - {name: b, deviceClassName: "", firstAvailable: [{<<: *gpu, name: c}]}
  served:
    spec: &claim {devices: {requests: [{name: a, exactly: *gpu}, {name: b, firstAvailable: [{<<: *gpu, name: c}]}]}}
- kind: ResourceClaimTemplate
  version: resource.k8s.io/v1beta1
  stored: {spec: {metadata: {}, spec: *old-claim}}
  served: {spec: {metadata: {}, spec: *claim}}
- kind: ResourceSlice
  version: resource.k8s.io/v1beta1
  stored:
    spec:
      <<: &pool {driver: gpu.example, allNodes: true, pool: {name: a, generation: 1, resourceSliceCount: 1}}
      devices: [{name: a, basic: {attributes: {model: {string: x}}}}]
  served: {spec: {<<: *pool, devices: [{name: a, attributes: {model: {string: x}}}]}}
- {kind: DeviceClass, version: resource.k8s.io/v1beta1, stored: {spec: {}}}

- {kind: CSIStorageCapacity, version: storage.k8s.io/v1alpha1, stored: {storageClassName: fast, capacity: 1Gi}}
- {kind: StorageClass, version: storage.k8s.io/v1beta1,
   stored: {provisioner: a.example/b, reclaimPolicy: Delete, volumeBindingMode: Immediate}}
- {kind: PriorityClass, version: scheduling.k8s.io/v1beta1, stored: {value: 7, preemptionPolicy: Never}}
- {kind: Role, version: rbac.authorization.k8s.io/v1beta1,
   stored: {rules: [{apiGroups: [""], resources: [pods], verbs: [get]}]}}
- kind: ValidatingWebhookConfiguration
  version: admissionregistration.k8s.io/v1beta1
  stored:
    # Without rules, it is never called.
    webhooks:
      - {name: a.shop.example, clientConfig: {url: "https://127.0.0.1/"}, failurePolicy: Ignore, matchPolicy: Exact,
         namespaceSelector: {}, objectSelector: {}, sideEffects: None, timeoutSeconds: 30,
         admissionReviewVersions: [v1beta1]}
