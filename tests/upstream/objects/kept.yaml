# Each step has a request, its body, the code that Kubernetes 1.36 answers, and values in its answer.
# PATCH is a merge patch. The word in capitals becomes a new name, and @ the namespace of that name.

# A node port follows the name of its port, a cluster IP cannot change, and only a balancer has addresses.
- [POST /api/v1/@/services, {metadata: {name: a}, spec: {type: LoadBalancer, ports: [{port: 1, nodePort: -1}]}}, 422, {}]
- [POST /api/v1/@/services, {metadata: {name: a}, spec: {type: LoadBalancer, ports: [{port: 1, nodePort: 30077}]}}, 201, {}]
- [PATCH /api/v1/@/services/a, {spec: {ports: [{port: 2}]}}, 200, {/spec/ports/0/nodePort: 30077}]
- [PATCH /api/v1/@/services/a, {spec: {clusterIP: 10.43.0.77}}, 422, {}]
- [PATCH /api/v1/@/services/a/status, {status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}}, 200, {}]
- [PATCH /api/v1/@/services/a, {spec: {type: ClusterIP}}, 200, {/status/loadBalancer: {}}]

# Jobs orphan their pods by default. Events never get a finalizer, and keep their counts.
- [POST /apis/batch/v1/@/jobs, {metadata: {name: a}, spec: {template: {metadata: {labels: {a: b}},
    spec: {restartPolicy: Never, containers: [{name: a, image: a}]}}}}, 201, {/metadata/labels/job-name: a}]
- [PATCH /apis/batch/v1/@/jobs/a/status, {status: {failedIndexes: ""}}, 422, {}]
- [DELETE /apis/batch/v1/@/jobs/a, {}, 200, {/metadata/finalizers: [orphan]}]
- [DELETE /apis/batch/v1/@/jobs/a, {propagationPolicy: Background}, 200, {}]
- [GET /apis/batch/v1/@/jobs/a, null, 404, {}]
- [POST /api/v1/@/events, {metadata: {name: a}, involvedObject: {namespace: KEPT}}, 201, {}]
- [PATCH /apis/events.k8s.io/v1/@/events/a, {deprecatedCount: 2}, 422, {}]
- [DELETE /api/v1/@/events/a, {propagationPolicy: Orphan}, 200, {/kind: Status}]

# Pods.
- [POST /api/v1/@/pods, &pod {metadata: {name: a}, spec: {nodeName: a, containers: [{name: a, image: a}]}}, 201, {}]
- [PATCH /api/v1/@/pods/a/status, {status: {podIP: 192.0.2.1, hostIP: 192.0.2.9}}, 200, {/status/hostIPs: null}]
- [PATCH /api/v1/@/pods/a/status, {status: {podIP: 192.0.2.2}}, 200, {/status/podIPs: [{ip: 192.0.2.2}]}]
- [PATCH /api/v1/@/pods/a/status, {status: {hostIPs: [{ip: 192.0.2.8}]}}, 422, {}]
- [PATCH /api/v1/@/pods/a/status, {status: {nominatedNodeName: b}}, 422, {}]
- [PATCH /api/v1/@/pods/a/status, {status: {containerStatuses: [{name: a, user: {linux: {uid: -1}}}]}}, 422, {}]
- [PATCH /api/v1/@/pods/a/status, {status: {containerStatuses: [{name: a, allocatedResourcesStatus: [{name: a.example/b}]}]}}, 422, {}]
- [PATCH /api/v1/@/pods/a/status, {status: {containerStatuses: [{name: a, volumeMounts: [{name: a, volumeStatus: {}}]}]}}, 200,
   {/status/containerStatuses/0/volumeMounts/0/volumeStatus: null}]
- [STRATEGIC /api/v1/@/pods/a/resize, {spec: {containers: [{name: mistyped, image: a}]}}, 422, {}]
- [DELETE /api/v1/@/pods/a, {}, 200, {/metadata/deletionGracePeriodSeconds: 30}]
- [DELETE /api/v1/@/pods/a, {propagationPolicy: Foreground}, 200, {/metadata/finalizers: null}]
- [DELETE /api/v1/@/pods/a, {gracePeriodSeconds: 0}, 200, {/metadata/deletionGracePeriodSeconds: 0}]
- [POST /api/v1/@/pods, *pod, 201, {}]
- [POST /api/v1/@/pods/a/eviction,
   {apiVersion: policy/v1, kind: Eviction, metadata: {name: a}, deleteOptions: {propagationPolicy: Orphan}}, 201, {}]
- [GET /api/v1/@/pods/a, null, 200, {/metadata/finalizers: [orphan]}]

# Apply creates whatever version it names, and removes what it has applied in another API version.
- [APPLY /api/v1/@/configmaps/a, {apiVersion: v1, kind: ConfigMap, metadata: {name: a, resourceVersion: "1"}}, 201, {}]
- [APPLY /apis/autoscaling/v2/@/horizontalpodautoscalers/a, {apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler,
    metadata: {name: a, labels: {a: b}}, spec: &scaler {maxReplicas: 2, scaleTargetRef: {apiVersion: a/v1, kind: A, name: a}}}, 201, {}]
- [APPLY /apis/autoscaling/v1/@/horizontalpodautoscalers/a,
   {apiVersion: autoscaling/v1, kind: HorizontalPodAutoscaler, metadata: {name: a}, spec: *scaler}, 200, {/metadata/labels: null}]
- [PUT /api/v1/@/limitranges/a, {metadata: {name: a}}, 201, {}]
- [PUT /api/v1/@/serviceaccounts/default, {metadata: {name: default}}, 200, {}]

# Storage.
- [POST /api/v1/persistentvolumes, {metadata: {name: KEPT},
    spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1}, csi: {driver: a.example, volumeHandle: a}}}, 201, {}]
- [PATCH /api/v1/persistentvolumes/KEPT, {spec: {csi: {controllerExpandSecretRef: {namespace: a, name: a}}}}, 200, {}]
- [APPLY /api/v1/persistentvolumes/KEPT, {apiVersion: v1, kind: PersistentVolume, metadata: {name: KEPT},
    spec: {claimRef: {name: a}}}, 200, {"/metadata/managedFields/0/fieldsV1/f:spec/f:claimRef": {"f:name": {}}}]
- [POST /api/v1/@/persistentvolumeclaims,
   {metadata: {name: a}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1}}}}, 201, {}]
- [PATCH /api/v1/@/persistentvolumeclaims/a, {spec: {volumeAttributesClassName: a}}, 422, {}]
- [PATCH /api/v1/@/persistentvolumeclaims/a/status, {status: {allocatedResourceStatuses: {storage: a}}}, 422, {}]
- [POST /apis/storage.k8s.io/v1/csidrivers, {metadata: {name: KEPT}}, 201, {/metadata/generation: null}]
- [PATCH /apis/storage.k8s.io/v1/csidrivers/KEPT, {spec: {podInfoOnMount: true}}, 200, {/metadata/generation: 1}]
- [PUT /apis/storage.k8s.io/v1/csidrivers/KEPT, {metadata: {name: KEPT}}, 422, {}]
- [DELETE /apis/storage.k8s.io/v1/csidrivers/KEPT, {}, 200, {/kind: CSIDriver}]
- [POST /apis/storage.k8s.io/v1/volumeattachments,
   {metadata: {name: KEPT}, spec: {attacher: a, nodeName: a, source: {inlineVolumeSpec: {}}}}, 422, {}]

# Statuses are validated.
- [POST /api/v1/nodes, {metadata: {name: KEPT}, spec: {podCIDR: 192.0.2.0/24, podCIDRs: [192.0.2.0/25]}}, 201,
   {/spec/podCIDRs: [192.0.2.0/24]}]
- [PATCH /api/v1/nodes/KEPT/status, {status: {capacity: {pods: 1.5}}}, 422, {}]
- [PATCH /api/v1/nodes/KEPT/status, {status: {declaredFeatures: [B, A]}}, 422, {}]
- [PATCH /api/v1/nodes/KEPT, {spec: {externalID: a}}, 422, {}]
- [DELETE /api/v1/nodes/KEPT, {}, 200, {}]
- [POST /apis/policy/v1/@/poddisruptionbudgets, {metadata: {name: a}}, 201, {}]
- [PATCH /apis/policy/v1/@/poddisruptionbudgets/a/status, {status: {conditions: [{type: a}]}}, 422, {}]
- [POST /apis/networking.k8s.io/v1/@/ingresses,
   {metadata: {name: a}, spec: {defaultBackend: {service: {name: a, port: {number: 1}}}}}, 201, {}]
- [PATCH /apis/networking.k8s.io/v1/@/ingresses/a/status, {status: {loadBalancer: {ingress: [{ip: a}]}}}, 422, {}]
- [POST /apis/apps/v1/@/daemonsets, {metadata: {name: a}, spec: {selector: {matchLabels: {c: d}},
    template: {metadata: {labels: {c: d}}, spec: {containers: [{name: a, image: a}]}}}}, 201, {}]
- [PATCH /apis/apps/v1/@/daemonsets/a/status, {status: {collisionCount: 2}}, 200, {}]
- [PATCH /apis/apps/v1/@/daemonsets/a/status, {status: {collisionCount: 1}}, 422, {}]

# A merge patch loses the nulls in its lists.
- [POST /api/v1/@/limitranges, {metadata: {name: nulls}}, 201, {}]
- [PATCH /api/v1/@/limitranges/nulls, {spec: {limits: [{type: Container, max: {cpu: null}}]}}, 200, {/spec/limits/0/default: null}]

# Devices.
- [POST /apis/resource.k8s.io/v1/@/resourceclaims, {metadata: {name: a},
    spec: {devices: {requests: [{name: a, exactly: {deviceClassName: a, tolerations: [{key: a}]}}]}}}, 201,
   {/spec/devices/requests/0/exactly/tolerations/0/operator: Equal}]
- [POST /apis/resource.k8s.io/v1/@/resourceclaimtemplates, {metadata: {name: a}, spec: {metadata: {finalizers: [a/b]}}}, 422, {}]

- [DELETE /api/v1/@, {}, 200, {/status/phase: Terminating, /metadata/deletionGracePeriodSeconds: null}]
- [DELETE /api/v1/@, {propagationPolicy: Foreground}, 200, {/metadata/finalizers: null}]
