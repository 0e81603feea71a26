# Prints the numbers at both ends of its device. Then it counts up: first at the start, then at the end.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: "@NAME@", namespace: shop}
spec:
  accessModes: [ReadWriteOnce]
  volumeMode: Block
  resources: {requests: {storage: 64Mi}}
  dataSource: @SOURCE@
---
apiVersion: v1
kind: Pod
metadata: {name: "@NAME@", namespace: shop}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: counter
    image: kontiki.dev/busybox:1
    command:
    - sh
    - -ec
    - |
      at() { dd if=/dev/data bs=4k skip=$1 count=1 status=none | tr -cd 0-9; }
      echo $(at 0) $(at 16000)
      dd if=/dev/urandom of=/dev/data bs=1M seek=1 count=60 conv=notrunc status=none
      while true; do
        n=$((n + 1))
        for block in 0 16000; do
          echo $n | dd of=/dev/data bs=4k seek=$block conv=notrunc,fsync status=none
        done
        echo $n
      done
    volumeDevices: [{name: data, devicePath: /dev/data}]
  volumes:
  - {name: data, persistentVolumeClaim: {claimName: "@NAME@"}}
