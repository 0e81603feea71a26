apiVersion: v1
kind: Namespace
metadata: {name: chaos}
---
# One pod for each node. It is of the kind that is replaced soonest when a node is lost.
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: chaos}
spec:
  replicas: $NODES
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: web}}}
      containers:
        - name: web
          image: kontiki.dev/demo-web:v1
          env: [{name: DRAIN_SECONDS, value: "0"}]
          readinessProbe: {httpGet: {path: /readyz, port: 8080}, periodSeconds: 1, timeoutSeconds: 5}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: chaos}
spec:
  type: NodePort
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080, nodePort: 30080}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web, namespace: chaos}
spec:
  defaultBackend: {service: {name: web, port: {number: 80}}}
