# The backend of all requests.
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: chaos}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
        - name: web
          image: kontiki.dev/demo-web:v1
          env: [{name: DRAIN_SECONDS, value: "0"}]
          readinessProbe: {httpGet: {path: /readyz, port: 8080}, periodSeconds: 2, timeoutSeconds: 5}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: chaos}
spec:
  type: NodePort
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080, nodePort: 30080}]
---
# Sends requests to the Service by its name from every node, and counts.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: client, namespace: chaos}
spec:
  selector: {matchLabels: {app: client}}
  template:
    metadata: {labels: {app: client}}
    spec:
      containers:
        - name: client
          image: kontiki.dev/demo-web:v1
          args: [loop, "http://web/"]
          env: [{name: RATE, value: "5"}, {name: DRAIN_SECONDS, value: "0"}]
---
# Appends numbered records to its volume.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: journal, namespace: chaos}
spec:
  selector: {matchLabels: {app: journal}}
  template:
    metadata: {labels: {app: journal}}
    spec:
      containers:
        - name: journal
          image: kontiki.dev/demo-web:v1
          args: [journal, /data/records]
          env: [{name: RATE, value: "2"}, {name: DRAIN_SECONDS, value: "0"}]
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 32Mi}}
---
# May run on any node, and is evicted as soon as its node seems lost.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: singleton, namespace: chaos}
spec:
  selector: {matchLabels: {app: singleton}}
  template:
    metadata: {labels: {app: singleton}}
    spec:
      tolerations:
        - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 0}
        - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 0}
      containers:
        - name: singleton
          image: kontiki.dev/demo-web:v1
          # Outlives SIGTERM, so that a successor which starts too early is seen.
          env: [{name: DRAIN_SECONDS, value: "3"}]
