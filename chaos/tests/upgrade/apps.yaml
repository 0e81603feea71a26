# A pod on each node, with all that leaves something on its host.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web, namespace: default}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: web
        image: kontiki.dev/demo-web:v1
        env: [{name: DRAIN_SECONDS, value: "0"}]
        ports: [{containerPort: 8080, hostPort: 8081}]
        volumeMounts: [{name: host, mountPath: /foreign, subPath: inner}]
      volumes: [{name: host, hostPath: {path: /run/foreign}}]
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: default}
spec:
  type: NodePort
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080, nodePort: 30080}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: web, namespace: default}
spec:
  podSelector: {}
  ingress: [{ports: [{port: 8080}]}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, namespace: default}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 16Mi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: data, namespace: default}
spec:
  selector: {matchLabels: {app: data}}
  template:
    metadata: {labels: {app: data}}
    spec:
      nodeSelector: {kubernetes.io/hostname: w2}
      containers:
      - name: data
        image: kontiki.dev/demo-web:v1
        env: [{name: DRAIN_SECONDS, value: "0"}]
        volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
