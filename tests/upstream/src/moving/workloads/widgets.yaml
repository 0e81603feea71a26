# A Widget has `size` in v1alpha1 and `length` in v1. The webhook is this program in a pod.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.shop.example}
spec:
  group: shop.example
  scope: Namespaced
  names: {kind: Widget, plural: widgets}
  conversion:
    strategy: Webhook
    webhook:
      conversionReviewVersions: [v1]
      clientConfig: {service: {namespace: shop, name: converter}, caBundle: "@AUTHORITY@"}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    schema:
      openAPIV3Schema: {type: object, properties: {spec: {type: object, properties: {size: {type: integer}}}}}
  - name: v1
    served: true
    storage: false
    schema:
      openAPIV3Schema: {type: object, properties: {spec: {type: object, properties: {length: {type: integer}}}}}
---
apiVersion: v1
kind: Service
metadata: {name: converter}
spec:
  selector: {app: converter}
  ports: [{port: 443, targetPort: 8443}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: converter}
spec:
  selector: {matchLabels: {app: converter}}
  template:
    metadata: {labels: {app: converter}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: converter
        image: kontiki.dev/busybox:1
        command: [/converter, convert-widgets, /keys]
        volumeMounts:
        - {name: keys, mountPath: /keys}
        - {name: program, mountPath: /converter, readOnly: true}
        - {name: lib, mountPath: /lib, readOnly: true}
        - {name: lib64, mountPath: /lib64, readOnly: true}
      volumes:
      - {name: keys, secret: {secretName: converter}}
      - {name: program, hostPath: {path: /usr/local/bin/converter}}
      - {name: lib, hostPath: {path: /usr/lib}}
      - {name: lib64, hostPath: {path: /usr/lib64}}
