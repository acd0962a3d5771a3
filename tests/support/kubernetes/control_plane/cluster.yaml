# The sample objects without a namespace.
#
# Definitions are stored as v1beta1. There, what all versions share stands outside of the versions. Cache has different
# versions, and License has only one.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: caches.shop.example}
spec:
  group: shop.example
  names: {kind: Cache, plural: caches, shortNames: [ca], categories: [all]}
  scope: Namespaced
  versions:
    - name: v1
      served: true
      storage: true
      subresources: {status: {}}
      selectableFields: [{jsonPath: .spec.engine}]
      additionalPrinterColumns:
        - {name: Engine, type: string, jsonPath: .spec.engine}
        - {name: Shards, type: integer, jsonPath: .spec.shards}
        - {name: Ready, type: boolean, jsonPath: .status.ready, priority: 1}
      schema:
        openAPIV3Schema:
          type: object
          properties:
            spec:
              type: object
              required: [engine]
              properties:
                engine: {type: string, enum: [memory, disk]}
                shards: {type: integer, default: 2, minimum: 0}
                hitRate: {type: number, maximum: 1.5}
                options: {type: object, x-kubernetes-preserve-unknown-fields: true}
            status: {type: object, properties: {ready: {type: boolean}}}
    - name: v1alpha1
      served: true
      storage: false
      deprecated: true
      subresources: {status: {}}
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: licenses.shop.example}
spec:
  group: shop.example
  names: {kind: License, plural: licenses}
  scope: Cluster
  versions:
    - name: v1
      served: true
      storage: true
      selectableFields: [{jsonPath: .spec.serial}]
      additionalPrinterColumns: [{name: Seats, type: integer, jsonPath: .spec.seats}]
      schema:
        openAPIV3Schema:
          type: object
          properties:
            spec: {type: object, properties: {serial: {type: string}, seats: {type: integer, format: int64}}}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: ssd}
provisioner: csi.shop.example
allowVolumeExpansion: false
---
apiVersion: storage.k8s.io/v1
kind: VolumeAttributesClass
metadata: {name: gold}
driverName: csi.shop.example
parameters: {throughput: 200Mi}
---
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: csi.shop.example}
spec: {attachRequired: false, podInfoOnMount: false}
---
apiVersion: storage.k8s.io/v1
kind: CSINode
metadata: {name: worker-1}
spec:
  drivers: [{name: csi.shop.example, nodeID: worker-1, allocatable: {count: 0}}]
---
apiVersion: storage.k8s.io/v1
kind: VolumeAttachment
metadata: {name: tape}
spec: {attacher: tape.shop.example, nodeName: worker-9, source: {persistentVolumeName: tape}}
---
# A negative int32 takes ten bytes.
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: background}
value: -2000000000
preemptionPolicy: Never
---
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata: {name: isolated}
handler: isolated
overhead: {podFixed: {memory: 120Mi}}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: public}
spec: {controller: shop.example/proxy}
---
# The opaque parameters are a RawExtension.
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: {name: scanner}
spec:
  config:
    - opaque: {driver: scanner.shop.example, parameters: {dpi: 600, sides: [front, back], gamma: 2.2}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: scanners}
spec:
  driver: scanner.shop.example
  allNodes: true
  pool: {name: office, generation: 0, resourceSliceCount: 1}
  devices:
    - name: first
      attributes: {color: {bool: false}, floor: {int: 0}, model: {string: ""}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "shop:nodes"}
rules: [{apiGroups: [""], resources: [nodes], verbs: [list]}]
---
# The webhooks have no rules, so they are never called.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: defaults}
webhooks:
  - name: defaults.shop.example
    admissionReviewVersions: [v1]
    sideEffects: None
    clientConfig: {service: {namespace: shop, name: web, path: /defaults}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: prices}
webhooks:
  - name: prices.shop.example
    admissionReviewVersions: [v1]
    sideEffects: None
    clientConfig: {service: {namespace: shop, name: web, path: /prices}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: short-names}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [batch], apiVersions: [v1], resources: [cronjobs], operations: [CREATE]}]
  validations: [{expression: size(object.metadata.name) < 40, message: The name is too long.}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: short-names}
spec: {policyName: short-names, validationActions: [Warn]}
