apiVersion: v1
kind: Namespace
metadata: {name: missing}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: missing}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers: [{name: db, image: "example.com/missing:1", imagePullPolicy: Never}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: logs, namespace: missing}
spec:
  selector: {matchLabels: {app: logs}}
  template:
    metadata: {labels: {app: logs}}
    spec:
      nodeSelector: {kubernetes.io/hostname: w1}
      containers: [{name: logs, image: "example.com/missing:1", imagePullPolicy: Never}]
