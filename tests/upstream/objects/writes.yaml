# Each write is a dry run: the code that Kubernetes 1.36 answers, the caller, the request and its body.

# A node and its Node.
- [201, new node, POST /api/v1/nodes,
   {apiVersion: v1, kind: Node, metadata: {name: new}, spec: {taints: [{key: a, effect: NoSchedule}]}}]
- [403, new node, POST /api/v1/nodes, {apiVersion: v1, kind: Node, metadata: {name: other}}]
- [201, new node, POST /api/v1/nodes,
   {apiVersion: v1, kind: Node, metadata: {name: new, labels: {kubernetes.io/hostname: a}}}]
- [201, new node, POST /api/v1/nodes,
   {apiVersion: v1, kind: Node, metadata: {name: new, labels: {node.kubernetes.io/a: a}}}]
- [403, new node, POST /api/v1/nodes,
   {apiVersion: v1, kind: Node, metadata: {name: new, labels: {node-role.kubernetes.io/a: a}}}]
- [403, new node, POST /api/v1/nodes,
   {apiVersion: v1, kind: Node, metadata: {name: new, labels: {node-restriction.kubernetes.io/a: a}}}]
- [403, new node, POST /api/v1/nodes, {apiVersion: v1, kind: Node, metadata: {name: new, labels: {a.k8s.io/a: a}}}]
- [200, node, PATCH /api/v1/nodes/mine, {metadata: {labels: {example.com/a: a}}}]
- [200, node, PATCH /api/v1/nodes/mine, {metadata: {labels: {topology.kubernetes.io/zone: a}}}]
- [200, node, PATCH /api/v1/nodes/mine, {metadata: {labels: {a.kubelet.kubernetes.io/a: a}}}]
- [403, node, PATCH /api/v1/nodes/mine, {metadata: {labels: {node-role.kubernetes.io/a: a}}}]
- [403, node, PATCH /api/v1/nodes/mine, {metadata: {labels: {a.node-restriction.kubernetes.io/a: a}}}]
- [403, node, PATCH /api/v1/nodes/mine, {metadata: {labels: {kubernetes.io/a: a}}}]
- [200, node, PATCH /api/v1/nodes/mine/status, {metadata: {labels: {example.com/a: a}}}]
- [403, node, PATCH /api/v1/nodes/mine/status, {metadata: {labels: {node-role.kubernetes.io/a: a}}}]
- [403, node, PATCH /api/v1/nodes/theirs, {metadata: {labels: {a: a}}}]
- [403, node, PATCH /api/v1/nodes/theirs/status, {status: {phase: Running}}]
- [403, node, PATCH /api/v1/nodes/mine, {spec: {taints: [{key: a, effect: NoSchedule}]}}]
- [403, node, PATCH /api/v1/nodes/mine, {spec: {taints: null}}]
- [403, node, PATCH /api/v1/nodes/mine, {metadata: {ownerReferences: [{apiVersion: v1, kind: Node, name: a, uid: a}]}}]
- [403, node, PATCH /api/v1/nodes/mine/status,
   {metadata: {ownerReferences: [{apiVersion: v1, kind: Node, name: a, uid: a}]}}]
- [403, node, DELETE /api/v1/nodes/mine, null]

# Mirror pods.
- [201, node, POST /api/v1/namespaces/rights/pods,
   {apiVersion: v1, kind: Pod, metadata: {name: a, annotations: {kubernetes.io/config.mirror: a},
     ownerReferences: [{apiVersion: v1, kind: Node, name: mine, uid: NODE_UID, controller: true}]},
    spec: {nodeName: mine, containers: [{name: a, image: a}]}}]
- [403, node, POST /api/v1/namespaces/rights/pods,
   {apiVersion: v1, kind: Pod, metadata: {name: a,
     ownerReferences: [{apiVersion: v1, kind: Node, name: mine, uid: NODE_UID, controller: true}]},
    spec: {nodeName: mine, containers: [{name: a, image: a}]}}]
- [403, node, POST /api/v1/namespaces/rights/pods,
   {apiVersion: v1, kind: Pod, metadata: {name: a, annotations: {kubernetes.io/config.mirror: a},
     ownerReferences: [{apiVersion: v1, kind: Node, name: mine, uid: NODE_UID, controller: true}]},
    spec: {nodeName: theirs, containers: [{name: a, image: a}]}}]
- [403, node, POST /api/v1/namespaces/rights/pods,
   {apiVersion: v1, kind: Pod, metadata: {name: a, annotations: {kubernetes.io/config.mirror: a},
     ownerReferences: [{apiVersion: v1, kind: Node, name: mine, uid: a, controller: true}]},
    spec: {nodeName: mine, containers: [{name: a, image: a}]}}]
- [403, node, POST /api/v1/namespaces/rights/pods,
   {apiVersion: v1, kind: Pod, metadata: {name: a, annotations: {kubernetes.io/config.mirror: a},
     ownerReferences: [{apiVersion: v1, kind: Node, name: theirs, uid: NODE_UID, controller: true}]},
    spec: {nodeName: mine, containers: [{name: a, image: a}]}}]
- [403, node, POST /api/v1/namespaces/rights/pods,
   {apiVersion: v1, kind: Pod, metadata: {name: a, annotations: {kubernetes.io/config.mirror: a},
     ownerReferences: [{apiVersion: v1, kind: Node, name: mine, uid: NODE_UID}]},
    spec: {nodeName: mine, containers: [{name: a, image: a}]}}]
- [403, node, POST /api/v1/namespaces/rights/pods,
   {apiVersion: v1, kind: Pod, metadata: {name: a, annotations: {kubernetes.io/config.mirror: a},
     ownerReferences: [{apiVersion: v1, kind: Node, name: mine, uid: NODE_UID, controller: true, blockOwnerDeletion: true}]},
    spec: {nodeName: mine, containers: [{name: a, image: a}]}}]
- [403, node, POST /api/v1/namespaces/rights/pods,
   {apiVersion: v1, kind: Pod, metadata: {name: a, annotations: {kubernetes.io/config.mirror: a},
     ownerReferences: [{apiVersion: v1, kind: Node, name: mine, uid: NODE_UID, controller: true}]},
    spec: {nodeName: mine, containers: [{name: a, image: a}],
     serviceAccountName: theirs}}]
- [403, node, POST /api/v1/namespaces/rights/pods,
   {apiVersion: v1, kind: Pod, metadata: {name: a, annotations: {kubernetes.io/config.mirror: a},
     ownerReferences: [{apiVersion: v1, kind: Node, name: mine, uid: NODE_UID, controller: true}]},
    spec: {nodeName: mine, containers: [{name: a, image: a}],
     imagePullSecrets: [{name: theirs}]}}]
- [403, node, POST /api/v1/namespaces/rights/pods,
   {apiVersion: v1, kind: Pod, metadata: {name: a, annotations: {kubernetes.io/config.mirror: a},
     ownerReferences: [{apiVersion: v1, kind: Node, name: mine, uid: NODE_UID, controller: true}]},
    spec: {nodeName: mine,
     containers: [{name: a, image: a, envFrom: [{secretRef: {name: theirs}}]}]}}]
- [403, node, POST /api/v1/namespaces/rights/pods,
   {apiVersion: v1, kind: Pod, metadata: {name: a, annotations: {kubernetes.io/config.mirror: a},
     ownerReferences: [{apiVersion: v1, kind: Node, name: mine, uid: NODE_UID, controller: true}]},
    spec: {nodeName: mine, containers: [{name: a, image: a}],
     volumes: [{name: a, configMap: {name: theirs}}]}}]
- [403, node, POST /api/v1/namespaces/rights/pods,
   {apiVersion: v1, kind: Pod, metadata: {name: a, annotations: {kubernetes.io/config.mirror: a},
     ownerReferences: [{apiVersion: v1, kind: Node, name: mine, uid: NODE_UID, controller: true}]},
    spec: {nodeName: mine, containers: [{name: a, image: a}],
     volumes: [{name: a, persistentVolumeClaim: {claimName: theirs}}]}}]
- [403, node, POST /api/v1/namespaces/rights/pods,
   {apiVersion: v1, kind: Pod, metadata: {name: a, annotations: {kubernetes.io/config.mirror: a},
     ownerReferences: [{apiVersion: v1, kind: Node, name: mine, uid: NODE_UID, controller: true}]},
    spec: {nodeName: mine, containers: [{name: a, image: a}],
     volumes: [{name: a, csi: {driver: a.example}}]}}]
- [403, node, POST /api/v1/namespaces/rights/pods,
   {apiVersion: v1, kind: Pod, metadata: {name: a, annotations: {kubernetes.io/config.mirror: a},
     ownerReferences: [{apiVersion: v1, kind: Node, name: mine, uid: NODE_UID, controller: true}]},
    spec: {nodeName: mine, containers: [{name: a, image: a}],
     volumes: [{name: a, projected: {sources: [{serviceAccountToken: {path: a}}]}}]}}]

# Its own pods and those of others.
- [200, node, PATCH /api/v1/namespaces/rights/pods/mine/status, {status: {phase: Running}}]
- [200, node, DELETE /api/v1/namespaces/rights/pods/mine, null]
- [201, node, POST /api/v1/namespaces/rights/pods/mine/eviction,
   {apiVersion: policy/v1, kind: Eviction, metadata: {name: mine}}]
- [200, node, PATCH /api/v1/namespaces/rights/persistentvolumeclaims/mine/status, {status: {capacity: {storage: 2Gi}}}]
- [403, node, PATCH /api/v1/namespaces/rights/pods/theirs/status, {status: {phase: Running}}]
- [403, node, DELETE /api/v1/namespaces/rights/pods/theirs, null]
- [403, node, POST /api/v1/namespaces/rights/pods/theirs/eviction,
   {apiVersion: policy/v1, kind: Eviction, metadata: {name: theirs}}]
- [403, node, PATCH /api/v1/namespaces/rights/persistentvolumeclaims/theirs/status,
   {status: {capacity: {storage: 2Gi}}}]
- [403, node, PATCH /api/v1/namespaces/rights/pods/mine, {metadata: {annotations: {a: a}}}]
- [403, node, PATCH /api/v1/namespaces/rights/pods/mine/status, {metadata: {labels: {a: a}}}]
- [403, node, PATCH /api/v1/namespaces/rights/pods/mine/status,
   {status: {resourceClaimStatuses: [{name: a, resourceClaimName: theirs}]}}]
- [403, node, PATCH /api/v1/namespaces/rights/pods/mine/status,
   {status: {extendedResourceClaimStatus: {resourceClaimName: theirs,
     requestMappings: [{containerName: a, resourceName: a.example/a, requestName: a}]}}}]
- [403, node, PATCH /api/v1/namespaces/rights/persistentvolumeclaims/mine/status, {status: {phase: Lost}}]
- [403, node, PATCH /api/v1/namespaces/rights/persistentvolumeclaims/mine/status, {metadata: {labels: {a: a}}}]

# Tokens.
- [403, node, POST /api/v1/namespaces/rights/serviceaccounts/mine/token,
   {apiVersion: authentication.k8s.io/v1, kind: TokenRequest,
    spec: {audiences: [], boundObjectRef: {apiVersion: v1, kind: Pod, name: mine, uid: MY_POD_UID}}}]
- [201, node, POST /api/v1/namespaces/rights/serviceaccounts/mine/token,
   {apiVersion: authentication.k8s.io/v1, kind: TokenRequest,
    spec: {audiences: [wanted], boundObjectRef: {apiVersion: v1, kind: Pod, name: mine, uid: MY_POD_UID}}}]
- [403, node, POST /api/v1/namespaces/rights/serviceaccounts/mine/token,
   {apiVersion: authentication.k8s.io/v1, kind: TokenRequest,
    spec: {audiences: [other], boundObjectRef: {apiVersion: v1, kind: Pod, name: mine, uid: MY_POD_UID}}}]
- [403, node, POST /api/v1/namespaces/rights/serviceaccounts/mine/token,
   {apiVersion: authentication.k8s.io/v1, kind: TokenRequest,
    spec: {audiences: [wanted, other], boundObjectRef: {apiVersion: v1, kind: Pod, name: mine, uid: MY_POD_UID}}}]
- [403, node, POST /api/v1/namespaces/rights/serviceaccounts/mine/token,
   {apiVersion: authentication.k8s.io/v1, kind: TokenRequest,
    spec: {audiences: []}}]
- [403, node, POST /api/v1/namespaces/rights/serviceaccounts/mine/token,
   {apiVersion: authentication.k8s.io/v1, kind: TokenRequest,
    spec: {audiences: [], boundObjectRef: {apiVersion: v1, kind: Pod, name: mine}}}]
- [403, node, POST /api/v1/namespaces/rights/serviceaccounts/mine/token,
   {apiVersion: authentication.k8s.io/v1, kind: TokenRequest,
    spec: {audiences: [], boundObjectRef: {apiVersion: v1, kind: Pod, name: mine, uid: a}}}]
- [403, node, POST /api/v1/namespaces/rights/serviceaccounts/mine/token,
   {apiVersion: authentication.k8s.io/v1, kind: TokenRequest,
    spec: {audiences: [], boundObjectRef: {apiVersion: v1, kind: Pod, name: theirs, uid: THEIR_POD_UID}}}]
- [403, node, POST /api/v1/namespaces/rights/serviceaccounts/mine/token,
   {apiVersion: authentication.k8s.io/v1, kind: TokenRequest,
    spec: {audiences: [], boundObjectRef: {apiVersion: v1, kind: Secret, name: mine}}}]
- [403, node, POST /api/v1/namespaces/rights/serviceaccounts/theirs/token,
   {apiVersion: authentication.k8s.io/v1, kind: TokenRequest,
    spec: {audiences: [], boundObjectRef: {apiVersion: v1, kind: Pod, name: mine, uid: MY_POD_UID}}}]
- [201, edit, POST /api/v1/namespaces/rights/serviceaccounts/mine/token,
   {apiVersion: authentication.k8s.io/v1, kind: TokenRequest,
    spec: {audiences: []}}]
- [403, view, POST /api/v1/namespaces/rights/serviceaccounts/mine/token,
   {apiVersion: authentication.k8s.io/v1, kind: TokenRequest,
    spec: {audiences: []}}]

# Leases, drivers and devices.
- [201, new node, POST /apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases,
   {apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {name: new}}]
- [403, new node, POST /apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases,
   {apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {name: other}}]
- [403, new node, POST /apis/coordination.k8s.io/v1/namespaces/rights/leases,
   {apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {name: new}}]
- [201, new node, POST /apis/storage.k8s.io/v1/csinodes,
   {apiVersion: storage.k8s.io/v1, kind: CSINode, metadata: {name: new}, spec: {drivers: []}}]
- [403, new node, POST /apis/storage.k8s.io/v1/csinodes,
   {apiVersion: storage.k8s.io/v1, kind: CSINode, metadata: {name: other}, spec: {drivers: []}}]
- [201, node, POST /apis/resource.k8s.io/v1/resourceslices,
   {apiVersion: resource.k8s.io/v1, kind: ResourceSlice, metadata: {name: a},
    spec: {driver: a.example, nodeName: mine, pool: {name: a, generation: 1, resourceSliceCount: 1}}}]
- [403, node, POST /apis/resource.k8s.io/v1/resourceslices,
   {apiVersion: resource.k8s.io/v1, kind: ResourceSlice, metadata: {name: a},
    spec: {driver: a.example, nodeName: theirs, pool: {name: a, generation: 1, resourceSliceCount: 1}}}]
- [403, node, POST /apis/resource.k8s.io/v1/resourceslices,
   {apiVersion: resource.k8s.io/v1, kind: ResourceSlice, metadata: {name: a},
    spec: {driver: a.example, allNodes: true, pool: {name: a, generation: 1, resourceSliceCount: 1}}}]
- [200, node, PATCH /apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/mine, {spec: {holderIdentity: a}}]
- [200, node, DELETE /apis/storage.k8s.io/v1/csinodes/mine, null]
- [200, node, DELETE /apis/resource.k8s.io/v1/resourceslices/mine, null]
- [200, node, "DELETE /apis/resource.k8s.io/v1/resourceslices?fieldSelector=spec.nodeName%3Dmine", null]
- [403, node, PATCH /apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/theirs, {spec: {holderIdentity: a}}]
- [403, node, DELETE /apis/storage.k8s.io/v1/csinodes/theirs, null]
- [403, node, DELETE /apis/resource.k8s.io/v1/resourceslices/theirs, null]
- [403, node, "DELETE /apis/resource.k8s.io/v1/resourceslices?fieldSelector=spec.nodeName%3Dtheirs", null]
- [403, node, DELETE /apis/resource.k8s.io/v1/resourceslices, null]

# Escalation.
- [201, admin, POST /apis/rbac.authorization.k8s.io/v1/namespaces/rights/roles,
   {apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: a},
    rules: [{apiGroups: [""], resources: [pods], verbs: [get]}]}]
- [403, edit, POST /apis/rbac.authorization.k8s.io/v1/namespaces/rights/roles,
   {apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: a},
    rules: [{apiGroups: [""], resources: [pods], verbs: [get]}]}]
- [403, admin, POST /apis/rbac.authorization.k8s.io/v1/namespaces/rights/roles,
   {apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: a},
    rules: [{apiGroups: [""], resources: [pods], verbs: ["*"]}]}]
- [403, admin, POST /apis/rbac.authorization.k8s.io/v1/namespaces/rights/roles,
   {apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: a},
    rules: [{apiGroups: [""], resources: ["*"], verbs: [get]}]}]
- [403, admin, POST /apis/rbac.authorization.k8s.io/v1/namespaces/rights/roles,
   {apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: a},
    rules: [{apiGroups: ["*"], resources: [pods], verbs: [get]}]}]
- [403, admin, POST /apis/rbac.authorization.k8s.io/v1/namespaces/rights/roles,
   {apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: a},
    rules: [{apiGroups: [""], resources: [resourcequotas], verbs: [update]}]}]
- [403, admin, POST /apis/rbac.authorization.k8s.io/v1/namespaces/rights/roles,
   {apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: a},
    rules: [{apiGroups: [""], resources: ["*/status"], verbs: [get]}]}]
- [403, admin, POST /apis/rbac.authorization.k8s.io/v1/namespaces/rights/roles,
   {apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: a},
    rules: [{apiGroups: [rbac.authorization.k8s.io], resources: [roles], verbs: [escalate]}]}]
- [201, admin, POST /apis/rbac.authorization.k8s.io/v1/namespaces/rights/rolebindings,
   {apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: a},
    roleRef: {kind: ClusterRole, name: edit}, subjects: [{kind: User, name: a}]}]
- [403, admin, POST /apis/rbac.authorization.k8s.io/v1/namespaces/rights/rolebindings,
   {apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: a},
    roleRef: {kind: ClusterRole, name: cluster-admin}, subjects: [{kind: User, name: a}]}]
- [404, admin, POST /apis/rbac.authorization.k8s.io/v1/namespaces/rights/rolebindings,
   {apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: a},
    roleRef: {kind: Role, name: later}, subjects: [{kind: User, name: a}]}]
- [201, steward, POST /apis/rbac.authorization.k8s.io/v1/clusterroles,
   {apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: a},
    rules: [{apiGroups: [""], resources: [configmaps], verbs: [get]}]}]
- [403, steward, POST /apis/rbac.authorization.k8s.io/v1/clusterroles,
   {apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: a},
    rules: [{apiGroups: [""], resources: [secrets], verbs: [get]}]}]
- [403, steward, POST /apis/rbac.authorization.k8s.io/v1/clusterroles,
   {apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: a},
    rules: [{nonResourceURLs: [/metrics], verbs: [get]}]}]
- [403, steward, POST /apis/rbac.authorization.k8s.io/v1/clusterroles,
   {apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: a},
    aggregationRule: {clusterRoleSelectors: [{matchLabels: {a: a}}]}}]
- [403, steward, PATCH /apis/rbac.authorization.k8s.io/v1/clusterroles/steward,
   {rules: [{apiGroups: [""], resources: [secrets], verbs: [get]}]}]
- [403, steward, PATCH /apis/rbac.authorization.k8s.io/v1/clusterroles/cluster-admin,
   {metadata: {labels: {rbac.authorization.k8s.io/aggregate-to-view: "true"}}}]
- [200, steward, PATCH /apis/rbac.authorization.k8s.io/v1/clusterroles/cluster-admin,
   {metadata: {finalizers: [example.com/a]}}]
- [201, steward, POST /apis/rbac.authorization.k8s.io/v1/clusterrolebindings,
   {apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: a},
    roleRef: {kind: ClusterRole, name: view}, subjects: [{kind: User, name: a}]}]
- [403, steward, POST /apis/rbac.authorization.k8s.io/v1/clusterrolebindings,
   {apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: a},
    roleRef: {kind: ClusterRole, name: edit}, subjects: [{kind: User, name: a}]}]
- [403, steward, PATCH /apis/rbac.authorization.k8s.io/v1/clusterrolebindings/cluster-admin,
   {subjects: [{kind: User, name: steward}]}]

# What the holders of a namespace cannot change.
- [403, admin, PATCH /api/v1/namespaces/rights, {metadata: {labels: {pod-security.kubernetes.io/enforce: privileged}}}]
- [403, admin, PATCH /api/v1/namespaces/rights/pods/mine/status, {status: {podIP: 192.0.2.1}}]
- [403, edit, POST /api/v1/namespaces/rights/pods/mine/binding,
   {apiVersion: v1, kind: Binding, metadata: {name: mine}, target: {name: theirs}}]
- [403, edit, POST /api/v1/namespaces/rights/endpoints, {apiVersion: v1, kind: Endpoints, metadata: {name: a}}]
- [403, edit, POST /api/v1/namespaces/rights/pods,
   {apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {priority: 9, containers: [{name: a, image: a}]}}]
- [422, edit, PATCH /api/v1/namespaces/rights/pods/mine, {metadata: {annotations: {kubernetes.io/config.mirror: a}}}]
- [422, edit, PATCH /api/v1/namespaces/rights/pods/mine, {spec: {serviceAccountName: theirs}}]
