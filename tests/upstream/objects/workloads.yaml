# Valid objects, which sequences begin with and change. Those of one kind are its API versions.
- apiVersion: v1
  kind: Pod
  metadata: &labelled
    labels: {app: a}
  spec:
    initContainers: [{name: i, image: "a:1"}]
    containers:
    - name: a
      image: "a:1"
      env: [{name: a, value: a}]
      ports: [{name: http, containerPort: 80}]
      resources: {requests: {cpu: 500m, memory: 1Gi}, limits: {cpu: "2"}}
      volumeMounts: [{name: a, mountPath: /a}]
      readinessProbe: {httpGet: {port: http}}
      securityContext: {runAsNonRoot: true}
    volumes: [{name: a, emptyDir: {}}]
    tolerations: [{key: a, operator: Exists}]
  status:
    phase: Running
    conditions: &conditions [{type: Ready, status: "True"}]
    podIP: 192.0.2.1
    containerStatuses: [{name: a, image: "a:1", imageID: a, ready: true, restartCount: 0, state: {running: {}}}]
- apiVersion: v1
  kind: PodTemplate
  template: &template
    metadata: *labelled
    spec:
      containers:
      - {name: a, image: "a:1", env: [{name: a, value: a}], ports: [{containerPort: 80}]}
- apiVersion: v1
  kind: ReplicationController
  spec: {replicas: 2, template: *template}
  status: {replicas: 2, conditions: *conditions}
- apiVersion: apps/v1
  kind: Deployment
  metadata: *labelled
  spec:
    replicas: 2
    selector: &selector
      matchLabels: {app: a}
    strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 1}}
    template: *template
  status: {replicas: 2, conditions: *conditions}
- apiVersion: apps/v1
  kind: ReplicaSet
  spec: {selector: *selector, template: *template}
  status: {replicas: 2, conditions: *conditions}
- apiVersion: apps/v1
  kind: StatefulSet
  spec:
    selector: *selector
    template: *template
    serviceName: a
    volumeClaimTemplates:
    - metadata: {name: a}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  status: {replicas: 2, conditions: *conditions}
- apiVersion: apps/v1
  kind: DaemonSet
  spec: {selector: *selector, template: *template}
  status: {currentNumberScheduled: 1, desiredNumberScheduled: 1, numberMisscheduled: 0, numberReady: 1}
- apiVersion: apps/v1
  kind: ControllerRevision
  revision: 1
  data: {a: 1}
- apiVersion: batch/v1
  kind: Job
  spec: &job
    completions: 2
    suspend: true
    template:
      spec:
        restartPolicy: Never
        containers: [{name: a, image: "a:1"}]
  status: {active: 1, conditions: [{type: Suspended, status: "True"}]}
- apiVersion: batch/v1
  kind: CronJob
  spec: {schedule: "0 * * * *", jobTemplate: {spec: *job}}
- apiVersion: autoscaling/v2
  kind: HorizontalPodAutoscaler
  spec:
    scaleTargetRef: &target {apiVersion: apps/v1, kind: Deployment, name: a}
    maxReplicas: 5
    metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}}]
  status: {desiredReplicas: 2, conditions: [{type: AbleToScale, status: "True"}]}
- apiVersion: autoscaling/v1
  kind: HorizontalPodAutoscaler
  spec: {scaleTargetRef: *target, maxReplicas: 5, targetCPUUtilizationPercentage: 50}
  status: {currentReplicas: 1, desiredReplicas: 2}
- apiVersion: policy/v1
  kind: PodDisruptionBudget
  spec: {selector: *selector, minAvailable: 1}
  status: {currentHealthy: 1, desiredHealthy: 1, disruptionsAllowed: 0, expectedPods: 1}
- apiVersion: compare.example.com/v1
  kind: Widget
  spec: &widget
    colour: red
    tags: [a]
    options: {a: a}
    selector: {a: a}
    parts: [{name: a, inner: {deep: true}}]
  status: {replicas: 1, conditions: *conditions}
- apiVersion: compare.example.com/v2
  kind: Widget
  spec: *widget
  status: {conditions: *conditions}
