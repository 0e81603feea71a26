# Collections and their objects. The file is applied for two nodes, whose names replace the word in capitals.
- - /api/v1/nodes
  - {apiVersion: v1, kind: Node, metadata: {name: NODE}}
- - /api/v1/namespaces/rights/secrets
  - {apiVersion: v1, kind: Secret, metadata: {name: NODE}}
- - /api/v1/namespaces/rights/configmaps
  - {apiVersion: v1, kind: ConfigMap, metadata: {name: NODE}}
- - /api/v1/namespaces/rights/serviceaccounts
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: NODE}, automountServiceAccountToken: false}
- - /api/v1/persistentvolumes
  - apiVersion: v1
    kind: PersistentVolume
    metadata: {name: NODE}
    spec:
      accessModes: [ReadWriteOnce]
      capacity: {storage: 1Gi}
      claimRef: {namespace: rights, name: NODE}
      csi: {driver: a.example, volumeHandle: NODE}
- - /api/v1/namespaces/rights/persistentvolumeclaims
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: NODE}
    spec: {accessModes: [ReadWriteOnce], storageClassName: "", volumeName: NODE, resources: {requests: {storage: 1Gi}}}
- - /apis/storage.k8s.io/v1/volumeattachments
  - apiVersion: storage.k8s.io/v1
    kind: VolumeAttachment
    metadata: {name: NODE}
    spec: {attacher: a.example, nodeName: NODE, source: {persistentVolumeName: NODE}}
- - /apis/storage.k8s.io/v1/csidrivers
  - {apiVersion: storage.k8s.io/v1, kind: CSIDriver, metadata: {name: a.example}, spec: {}}
- - /apis/storage.k8s.io/v1/csinodes
  - {apiVersion: storage.k8s.io/v1, kind: CSINode, metadata: {name: NODE}, spec: {drivers: []}}
- - /apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases
  - {apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {name: NODE}}
- - /apis/resource.k8s.io/v1/resourceslices
  - apiVersion: resource.k8s.io/v1
    kind: ResourceSlice
    metadata: {name: NODE}
    spec: {driver: a.example, nodeName: NODE, pool: {name: NODE, generation: 1, resourceSliceCount: 1}}
- - /api/v1/namespaces/rights/pods
  - apiVersion: v1
    kind: Pod
    metadata: {name: NODE}
    spec:
      nodeName: NODE
      serviceAccountName: NODE
      containers: [{name: a, image: a, resources: {limits: {a.example/a: 1}}}]
      resourceClaims: [{name: a, resourceClaimName: NODE}]
      volumes:
      - {name: a, secret: {secretName: NODE}}
      - {name: b, configMap: {name: NODE}}
      - {name: c, persistentVolumeClaim: {claimName: NODE}}
      - {name: d, projected: {sources: [{serviceAccountToken: {path: a, audience: wanted}}]}}
- - /apis/rbac.authorization.k8s.io/v1/clusterroles
  - apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRole
    metadata: {name: steward}
    rules:
    - {apiGroups: [rbac.authorization.k8s.io], resources: [clusterroles, clusterrolebindings], verbs: [list, create, patch]}
    - {apiGroups: [rbac.authorization.k8s.io], resources: [clusterroles], resourceNames: [view], verbs: [bind]}
    - {apiGroups: [""], resources: [configmaps], verbs: [get]}
- - /apis/rbac.authorization.k8s.io/v1/namespaces/rights/rolebindings
  - apiVersion: rbac.authorization.k8s.io/v1
    kind: RoleBinding
    metadata: {name: view}
    roleRef: {kind: ClusterRole, name: view}
    subjects: [{kind: User, name: view}]
- - /apis/rbac.authorization.k8s.io/v1/namespaces/rights/rolebindings
  - apiVersion: rbac.authorization.k8s.io/v1
    kind: RoleBinding
    metadata: {name: edit}
    roleRef: {kind: ClusterRole, name: edit}
    subjects: [{kind: User, name: edit}]
- - /apis/rbac.authorization.k8s.io/v1/namespaces/rights/rolebindings
  - apiVersion: rbac.authorization.k8s.io/v1
    kind: RoleBinding
    metadata: {name: admin}
    roleRef: {kind: ClusterRole, name: admin}
    subjects: [{kind: User, name: admin}]
- - /apis/rbac.authorization.k8s.io/v1/clusterrolebindings
  - apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRoleBinding
    metadata: {name: steward}
    roleRef: {kind: ClusterRole, name: steward}
    subjects: [{kind: User, name: steward}]
