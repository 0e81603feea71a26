---
apiVersion: apps/v1
kind: Deployment
metadata: {name: $name, namespace: default}
spec:
  replicas: $replicas
  selector: {matchLabels: {app: $name}}
  template:
    metadata: {labels: {app: $name}}
    spec:
      containers:
      - name: web
        image: kontiki.dev/demo-web:v1
        env: [{name: VERSION, value: $version}, {name: DRAIN_SECONDS, value: "0"}]
        readinessProbe: {httpGet: {path: /readyz, port: 8080}}
---
apiVersion: v1
kind: Service
metadata: {name: $name, namespace: default}
spec:
  selector: {app: $name}
  ports: [{port: 80, targetPort: 8080}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: $name, namespace: default}
spec:
  rules:
  - host: $name.example
    http:
      paths: [{path: /, pathType: Prefix, backend: {service: {name: $name, port: {number: 80}}}}]
