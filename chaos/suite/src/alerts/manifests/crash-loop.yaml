apiVersion: v1
kind: Namespace
metadata: {name: crash}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: crash, namespace: crash}
spec:
  progressDeadlineSeconds: 10
  selector: {matchLabels: {app: crash}}
  template:
    metadata: {labels: {app: crash}}
    spec:
      containers: [{name: crash, image: "kontiki.dev/demo-web:v1", args: [exit, "1"], readinessProbe: {tcpSocket: {port: 8080}}}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: crash, namespace: crash}
spec: {minAvailable: 1, selector: {matchLabels: {app: crash}}}
