# A pod with limits and a host port on each node, and one with a local volume.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web, namespace: default}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      securityContext: {seccompProfile: {type: RuntimeDefault}}
      containers:
      - name: web
        image: kontiki.dev/demo-web:v1
        env: [{name: DRAIN_SECONDS, value: "0"}]
        ports: [{containerPort: 8080, hostPort: 8081}]
        resources: {limits: {memory: 64Mi}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, namespace: default}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 16Mi}}
---
apiVersion: v1
kind: Pod
metadata: {name: data, namespace: default}
spec:
  nodeSelector: {kubernetes.io/hostname: w1}
  containers:
  - name: data
    image: kontiki.dev/demo-web:v1
    env: [{name: DRAIN_SECONDS, value: "0"}]
    volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
