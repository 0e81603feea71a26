# Valid objects of the groups for network, storage, devices, access and admission.
- apiVersion: networking.k8s.io/v1
  kind: Ingress
  spec:
    ingressClassName: a
    tls: [{hosts: [a.example], secretName: a}]
    rules:
    - host: a.example
      http: {paths: [{path: /a, pathType: Prefix, backend: {service: {name: a, port: {number: 80}}}}]}
  status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}
- {apiVersion: networking.k8s.io/v1, kind: IngressClass, spec: {controller: a.example/a}}
- apiVersion: networking.k8s.io/v1
  kind: NetworkPolicy
  spec:
    podSelector: {matchLabels: {app: a}}
    ingress: [{from: [{ipBlock: {cidr: 192.0.2.0/24}}], ports: [{port: 80}]}]
- apiVersion: discovery.k8s.io/v1
  kind: EndpointSlice
  addressType: IPv4
  endpoints: [{addresses: [192.0.2.1], conditions: {ready: true}}]
  ports: [{name: a, port: 80}]
- {apiVersion: coordination.k8s.io/v1, kind: Lease, spec: {holderIdentity: a, leaseDurationSeconds: 10}}
- {apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, value: 1}
- {apiVersion: node.k8s.io/v1, kind: RuntimeClass, handler: a, overhead: {podFixed: {cpu: 500m}}}
- {apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: a.example/a, parameters: {a: a}}
- {apiVersion: storage.k8s.io/v1, kind: VolumeAttributesClass, driverName: a.example, parameters: {a: a}}
- {apiVersion: storage.k8s.io/v1, kind: CSIDriver, spec: {attachRequired: false}}
- {apiVersion: storage.k8s.io/v1, kind: CSINode, spec: {drivers: [{name: a, nodeID: a}]}}
- {apiVersion: storage.k8s.io/v1, kind: CSIStorageCapacity, storageClassName: a, capacity: 1Gi}
- apiVersion: storage.k8s.io/v1
  kind: VolumeAttachment
  spec: {attacher: a.example, nodeName: a, source: {persistentVolumeName: a}}
  status: {attached: true}
- apiVersion: resource.k8s.io/v1
  kind: DeviceClass
  spec: {selectors: [{cel: {expression: "true"}}]}
- apiVersion: resource.k8s.io/v1
  kind: ResourceClaim
  spec: &claim
    devices: {requests: [{name: a, exactly: {deviceClassName: a}}]}
  status:
    allocation: {devices: {results: [{request: a, driver: a.example, pool: a, device: a}]}}
- {apiVersion: resource.k8s.io/v1, kind: ResourceClaimTemplate, spec: {spec: *claim}}
- apiVersion: resource.k8s.io/v1
  kind: ResourceSlice
  spec:
    driver: a.example
    nodeName: a
    pool: {name: a, generation: 1, resourceSliceCount: 1}
    devices: [{name: a, attributes: {a: {int: 1}}, capacity: {memory: {value: 1Gi}}}]
- apiVersion: rbac.authorization.k8s.io/v1
  kind: Role
  rules: &rules [{apiGroups: [a.example], resources: [a], verbs: [get]}]
- {apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, rules: *rules}
- apiVersion: rbac.authorization.k8s.io/v1
  kind: RoleBinding
  roleRef: {kind: Role, name: a}
  subjects: [{kind: User, name: a}, {kind: ServiceAccount, name: a}]
- apiVersion: admissionregistration.k8s.io/v1
  kind: ValidatingAdmissionPolicy
  spec:
    matchConstraints:
      resourceRules: &matched [{apiGroups: [a.example], apiVersions: [v1], operations: [CREATE], resources: [a]}]
    validations: [{expression: "true"}]
- apiVersion: admissionregistration.k8s.io/v1
  kind: ValidatingAdmissionPolicyBinding
  spec: {policyName: a, validationActions: [Audit]}
- apiVersion: admissionregistration.k8s.io/v1
  kind: MutatingWebhookConfiguration
  webhooks:
  - name: a.b.example
    admissionReviewVersions: [v1]
    sideEffects: None
    clientConfig: {service: {namespace: a, name: a}}
    rules: *matched
