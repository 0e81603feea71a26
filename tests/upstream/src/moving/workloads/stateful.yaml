# The machine's PostgreSQL, and a second, small user of a volume.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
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
            echo 'host all all all trust' >>$PGDATA/pg_hba.conf
          fi
          postgres -h 0.0.0.0 -k /tmp --shared_buffers=1MB --jit=off --autovacuum=off &
          trap 'kill -INT $!; wait' TERM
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
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 256Mi}}}
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec:
  type: NodePort
  selector: {app: db}
  ports: [{port: 5432, nodePort: 30432}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: notes}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: notes}}
  template:
    metadata: {labels: {app: notes}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: notes
        image: kontiki.dev/busybox:1
        command: [sleep, "1000002"]
        volumeMounts: [{name: notes, mountPath: /notes}]
      volumes: [{name: notes, persistentVolumeClaim: {claimName: notes}}]
