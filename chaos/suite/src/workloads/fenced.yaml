apiVersion: v1
kind: PersistentVolume
metadata: {name: journal}
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 64Mi}
  csi: {driver: csi.kontiki.test, volumeHandle: journal}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: journal, namespace: chaos}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 64Mi}}
  storageClassName: ""
  volumeName: journal
---
# Appends numbered records to the volume, and refuses to start if some are missing.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: journal, namespace: chaos}
spec:
  selector: {matchLabels: {app: journal}}
  template:
    metadata:
      labels: {app: journal}
      annotations: {kontiki.dev/fencing: "true"}
    spec:
      containers:
        - name: journal
          image: kontiki.dev/demo-web:v1
          args: [journal, /data/records]
          env: [{name: RATE, value: "5"}, {name: DRAIN_SECONDS, value: "0"}]
          readinessProbe: {httpGet: {path: /readyz, port: 8080}, periodSeconds: 1, timeoutSeconds: 5}
          volumeMounts: [{name: data, mountPath: /data}]
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: journal}}
