apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: impatient}
provisioner: kontiki.dev/replicated
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
# So the faults also meet comparisons.
parameters: {replaceAfter: 1m, compareEvery: 3m}
---
# The guests' own PostgreSQL. It has few buffers, so that it writes to its tables all the time.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata:
      labels: {app: db}
    spec:
      automountServiceAccountToken: false
      hostNetwork: true
      securityContext: {runAsUser: 65534, runAsGroup: 65534}
      containers:
      - name: postgres
        image: kontiki.dev/demo-web:v1
        command:
        - /bin/sh
        - -ec
        - |
          export PATH=/usr/lib/postgresql/17/bin PGDATA=/data/postgres TZ=UTC
          if [ ! -e $PGDATA ]; then
            initdb --username=postgres --auth=trust --no-locale --wal-segsize=1 --no-sync
            echo 'host all all all trust' >> $PGDATA/pg_hba.conf
            /bin/busybox sync -f /data
          fi
          /bin/busybox rm -f $PGDATA/postmaster.pid
          exec postgres -h 0.0.0.0 -k '' --shared_buffers=1MB --jit=off --autovacuum=off \
            --wal_level=minimal --max_wal_senders=0 --max_wal_size=8MB --recovery_init_sync_method=syncfs
        lifecycle:
          preStop: {exec: {command: [/bin/sh, -c, kill -INT 1]}}
        volumeMounts:
        - {name: data, mountPath: /data}
        - {name: usr, mountPath: /usr, readOnly: true}
        - {name: bin, mountPath: /bin, readOnly: true}
        - {name: lib, mountPath: /lib, readOnly: true}
        - {name: lib64, mountPath: /lib64, readOnly: true}
        - {name: users, mountPath: /etc/passwd, readOnly: true}
      volumes:
      - {name: usr, hostPath: {path: /srv/layers/postgres/usr}}
      - {name: bin, hostPath: {path: /srv/layers/postgres/usr/bin}}
      - {name: lib, hostPath: {path: /srv/layers/postgres/usr/lib}}
      - {name: lib64, hostPath: {path: /srv/layers/postgres/usr/lib64}}
      - {name: users, hostPath: {path: /etc/passwd}}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec:
      storageClassName: impatient
      accessModes: [ReadWriteOnce]
      resources: {requests: {storage: 96Mi}}
