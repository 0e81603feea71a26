# No pod meets these targets, so both autoscalers always want more.
apiVersion: v1
kind: Namespace
metadata: {name: autoscalers}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: most, namespace: autoscalers}
spec:
  selector: {matchLabels: {app: most}}
  template:
    metadata: {labels: {app: most}}
    spec:
      containers: [{name: most, image: "kontiki.dev/demo-web:v1", args: [sleep, "3600"]}]
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: most, namespace: autoscalers}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: most}
  maxReplicas: 2
  metrics: [{type: Resource, resource: {name: memory, target: {type: AverageValue, averageValue: 1Ki}}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: reset, namespace: autoscalers}
spec:
  replicas: 2
  selector: {matchLabels: {app: reset}}
  template:
    metadata: {labels: {app: reset}}
    spec:
      containers: [{name: reset, image: "kontiki.dev/demo-web:v1", args: [sleep, "3600"]}]
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: reset, namespace: autoscalers}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: reset}
  maxReplicas: 3
  metrics: [{type: Resource, resource: {name: memory, target: {type: AverageValue, averageValue: 1Ki}}}]
