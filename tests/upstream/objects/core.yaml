# Valid objects of the core group that are no workloads.
- {apiVersion: v1, kind: ConfigMap, data: {a: a}, binaryData: {c: YQ==}}
- {apiVersion: v1, kind: Secret, data: {a: YQ==}}
- {apiVersion: v1, kind: ServiceAccount, imagePullSecrets: [{name: a}], secrets: [{name: a}]}
- apiVersion: v1
  kind: Service
  spec:
    type: LoadBalancer
    selector: {app: a}
    ports: [{name: a, port: 80}]
  status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}
- apiVersion: v1
  kind: Endpoints
  subsets: [{addresses: [{ip: 192.0.2.1}], ports: [{name: a, port: 80}]}]
- apiVersion: v1
  kind: PersistentVolumeClaim
  spec: {accessModes: [ReadWriteOnce], storageClassName: a, resources: {requests: {storage: 1Gi}}}
  status: {phase: Bound, capacity: {storage: 1Gi}}
- apiVersion: v1
  kind: PersistentVolume
  spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, csi: {driver: a.example, volumeHandle: a}}
  status: {phase: Available}
- apiVersion: v1
  kind: Node
  spec: {taints: [{key: a, effect: NoSchedule}]}
  status:
    capacity: {cpu: "2"}
    addresses: [{type: InternalIP, address: 192.0.2.1}]
    conditions: [{type: Ready, status: "True"}]
- {apiVersion: v1, kind: Namespace, metadata: {labels: {a: a}}, status: {phase: Active}}
- apiVersion: v1
  kind: LimitRange
  spec: {limits: [{type: Container, max: {cpu: "2"}, min: {memory: 1Gi}}]}
- apiVersion: v1
  kind: ResourceQuota
  spec: {hard: {cpu: "2"}, scopes: [NotTerminating]}
  status: {hard: {cpu: "2"}, used: {cpu: "1"}}
- apiVersion: v1
  kind: Event
  involvedObject: &pod {apiVersion: v1, kind: Pod, name: a, namespace: compare-event}
  eventTime: "2020-01-01T00:00:00.000001Z"
  action: a
  reason: a
  message: a
  type: Normal
  reportingComponent: a.example/a
  reportingInstance: a
- apiVersion: events.k8s.io/v1
  kind: Event
  regarding: *pod
  eventTime: "2020-01-01T00:00:00.000001Z"
  action: a
  reason: a
  note: a
  type: Normal
  reportingController: a.example/a
  reportingInstance: a
