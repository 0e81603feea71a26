# The machine's PostgreSQL. It has few buffers, so that it writes to the files of its tables all the time.
# The file /tmp/refuse makes the hook fail, and /tmp/linger delays the end of the pod.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: "@NAME@", namespace: "@NAMESPACE@"}
spec:
  selector: {matchLabels: {app: "@NAME@"}}
  template:
    metadata:
      labels: {app: "@NAME@"}
      annotations:
        kontiki.dev/before-backup: '["sh", "-c", "test ! -e /tmp/refuse && touch /data/in-backup"]'
        kontiki.dev/after-backup: '["rm", "-f", "/data/in-backup"]'
    spec:
      hostNetwork: true
      securityContext: {runAsUser: 65534, runAsGroup: 65534}
      containers:
      - name: postgres
        image: kontiki.dev/busybox:1
        command:
        - sh
        - -c
        - |
          export PATH=/bin:/usr/lib/postgresql/15/bin PGDATA=/data/postgres
          if [ ! -e $PGDATA ]; then
            initdb --username=postgres --auth=trust --no-locale --wal-segsize=1 --no-sync || exit
            echo 'host all all all trust' >> $PGDATA/pg_hba.conf
            sync -f /data
          fi
          rm -f $PGDATA/postmaster.pid
          postgres -h 0.0.0.0 -p @PORT@ -k /tmp --shared_buffers=1MB --jit=off --autovacuum=off \
            --wal_level=minimal --max_wal_senders=0 --max_wal_size=16MB --recovery_init_sync_method=syncfs &
          trap '[ -e /tmp/linger ] && sleep 5; kill -INT $!; wait' TERM
          wait
        volumeMounts:
        - {name: data, mountPath: /data}
        - {name: usr, mountPath: /usr, readOnly: true}
        - {name: lib, mountPath: /lib, readOnly: true}
        - {name: lib64, mountPath: /lib64, readOnly: true}
        - {name: users, mountPath: /etc/passwd, readOnly: true}
      volumes:
      - {name: usr, hostPath: {path: /usr}}
      - {name: lib, hostPath: {path: /usr/lib}}
      - {name: lib64, hostPath: {path: /usr/lib64}}
      - {name: users, hostPath: {path: /etc/passwd}}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      resources: {requests: {storage: "@CAPACITY@Mi"}}
      dataSource: @SOURCE@
