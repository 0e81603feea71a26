apiVersion: v1
kind: Namespace
metadata: {name: volumes}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, namespace: volumes}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: writer, namespace: volumes}
spec:
  terminationGracePeriodSeconds: 1
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
  containers:
    - name: writer
      image: "kontiki.dev/busybox:1"
      command: [sh, -c, "cd /data; : > big; seq 100000 | while read i && true > $i; do :; done; cat /dev/zero > big; sleep 3600"]
      volumeMounts: [{name: data, mountPath: /data}]
---
# Its claim is gone, and no plugin can delete NFS volumes.
apiVersion: v1
kind: PersistentVolume
metadata: {name: orphan}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteOnce]
  persistentVolumeReclaimPolicy: Delete
  claimRef: {namespace: volumes, name: gone, uid: 00000000-0000-0000-0000-000000000000}
  nfs: {server: 10.99.0.1, path: /data}
