apiVersion: v1
kind: Namespace
metadata: {name: quotas}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, namespace: quotas}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 95Mi}}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: one, namespace: quotas}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: two, namespace: quotas}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: all, namespace: quotas}
spec: {hard: {requests.storage: 100Mi, persistentvolumeclaims: "1", configmaps: "1", pods: "0"}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: logs, namespace: quotas}
spec:
  selector: {matchLabels: {app: logs}}
  template:
    metadata: {labels: {app: logs}}
    spec:
      containers: [{name: logs, image: "kontiki.dev/demo-web:v1"}]
