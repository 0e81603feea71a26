apiVersion: apps/v1
kind: StatefulSet
metadata: {name: NAME}
spec:
  selector: {matchLabels: {app: NAME}}
  template:
    metadata:
      labels: {app: NAME}
      annotations: {kontiki.dev/fencing: "FENCED"}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      tolerations: [{operator: Exists, effect: NoExecute}]
      containers:
      - name: writer
        image: kontiki.dev/demo-web:v1
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
        # Nothing is synced. The lines of one file stay in dirty pages. Those of the other are sent
        # whenever a sleep exits and so closes it, which leaves a request in the socket.
        command:
        - /busybox
        - sh
        - -c
        - |
          lines() { while echo line; do /busybox sleep 2; done; }
          lines | /busybox cat >> /data/NAME-$NODE.dirty &
          lines >> /data/NAME-$NODE.sent
        volumeMounts: [{name: data, mountPath: /data}, {name: shell, mountPath: /busybox}]
      volumes:
      - {name: data, nfs: {server: 10.99.0.11, path: /}}
      - {name: shell, hostPath: {path: /srv/layers/tools/usr/bin/busybox}}
