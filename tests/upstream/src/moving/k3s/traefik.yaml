# What the chart of Traefik would have made, with a plain web server in its place.
apiVersion: apps/v1
kind: Deployment
metadata: {name: traefik, labels: {app.kubernetes.io/name: traefik}}
spec:
  selector: {matchLabels: {app.kubernetes.io/name: traefik}}
  template:
    metadata: {labels: {app.kubernetes.io/name: traefik}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: traefik
        image: kontiki.dev/busybox:1
        command: [sh, -c, "echo traefik >/tmp/index.html; exec httpd -f -p 8000 -h /tmp"]
---
apiVersion: v1
kind: Service
metadata:
  name: traefik
  labels: {app.kubernetes.io/name: traefik}
  finalizers: [service.kubernetes.io/load-balancer-cleanup]
spec:
  type: LoadBalancer
  selector: {app.kubernetes.io/name: traefik}
  ports: [{name: web, port: 80, targetPort: 8000}]
