apiVersion: v1
kind: Namespace
metadata: {name: aggregated}
---
apiVersion: v1
kind: Service
metadata: {name: empty, namespace: aggregated}
spec: {selector: {app: none}, ports: [{port: 443}]}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.example.com}
spec:
  group: example.com
  version: v1
  groupPriorityMinimum: 1000
  versionPriority: 10
  service: {namespace: aggregated, name: missing}
