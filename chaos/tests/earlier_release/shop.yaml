{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
apiVersion: v1
kind: Secret
metadata: {name: word, namespace: shop}
stringData: {message: balsa}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: web
        image: kontiki.dev/demo-web:v1
        readinessProbe: {httpGet: {path: /readyz, port: 8080}, periodSeconds: 2, timeoutSeconds: 10}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: shop}
spec:
  type: NodePort
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080, nodePort: 30080}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web, namespace: shop}
spec:
  tls: [{hosts: [shop.example], secretName: certificate}]
  rules:
  - host: shop.example
    http:
      paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]
---
# These pods are replaced after each step. Each one needs its node's DNS, a Secret and a host port.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: visitor, namespace: shop}
spec:
  selector: {matchLabels: {app: visitor}}
  template:
    metadata: {labels: {app: visitor}}
    spec:
      initContainers:
      - {name: visit, image: "kontiki.dev/demo-web:v1", args: [get, "http://web.shop/"]}
      containers:
      - name: visitor
        image: kontiki.dev/demo-web:v1
        env: [{name: DRAIN_SECONDS, value: "0"}]
        ports: [{containerPort: 8080, hostPort: 8081}]
        volumeMounts: [{name: word, mountPath: /etc/demo-web}]
      volumes: [{name: word, secret: {secretName: word}}]
---
{apiVersion: v1, kind: Namespace, metadata: {name: books}}
---
apiVersion: v1
kind: Secret
metadata: {name: word, namespace: books}
stringData: {message: balsa}
---
# Each pod writes numbered records to its volume, and does not start if one is missing.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: journal, namespace: books}
spec:
  serviceName: journal
  replicas: 2
  selector: {matchLabels: {app: journal}}
  template:
    metadata: {labels: {app: journal}}
    spec:
      affinity:
        nodeAffinity:
          # The worker is only preferred, so that a restored volume can go to another node.
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            preference: {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [w1]}]}
      containers:
      - name: journal
        image: kontiki.dev/demo-web:v1
        args: [journal, /data/records]
        env: [{name: DRAIN_SECONDS, value: "0"}, {name: RATE, value: "2"}]
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      resources: {requests: {storage: 32Mi}}
