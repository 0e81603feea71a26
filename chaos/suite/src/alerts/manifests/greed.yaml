apiVersion: v1
kind: Namespace
metadata: {name: greed}
---
apiVersion: v1
kind: Pod
metadata: {name: huge, namespace: greed}
spec:
  containers: [{name: huge, image: "kontiki.dev/demo-web:v1", resources: {requests: {cpu: "10000", memory: 100Ti}}}]
---
apiVersion: v1
kind: Pod
metadata: {name: loop, namespace: greed}
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: loop
      image: "kontiki.dev/busybox:1"
      command: [sh, -c, "while :; do :; done"]
      resources: {limits: {cpu: 50m, memory: 64Mi}}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: huge, namespace: greed}
spec: {hard: {requests.cpu: "100000", requests.memory: 1000Ti}}
