# Installs a pod network as Flannel does: a program and a list in the standard directories, and
# routes to the other nodes. It expects `loopback`, `host-local` and `portmap` on the host.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: bridge, namespace: kube-system}
spec:
  selector: {matchLabels: {app: bridge}}
  template:
    metadata: {labels: {app: bridge}}
    spec:
      hostNetwork: true
      tolerations: [{operator: Exists, effect: NoSchedule}]
      containers:
        - name: install
          image: kontiki.dev/busybox:1
          securityContext: {capabilities: {add: [NET_ADMIN]}}
          env:
            - {name: OWN, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
          command:
            - sh
            - -ec
            - |
              for node in @NODES@; do
                address=${node%=*} range=${node#*=}
                if [ $address = $OWN ]; then own=$range; else ip route replace $range via $address; fi
              done
              cp /source/bridge /opt/cni/bin/own-bridge
              cat > /etc/cni/net.d/10-bridge.conflist <<END
              {"cniVersion": "1.0.0", "name": "own", "plugins": [
                {"type": "own-bridge", "isDefaultGateway": true, "hairpinMode": true,
                 "ipam": {"type": "host-local", "subnet": "$own"}},
                {"type": "portmap", "capabilities": {"portMappings": true}}]}
              END
              exec idle
          volumeMounts:
            - {name: source, mountPath: /source, readOnly: true}
            - {name: bin, mountPath: /opt/cni/bin}
            - {name: conf, mountPath: /etc/cni/net.d}
            - {name: netns, mountPath: /netns, mountPropagation: HostToContainer}
      volumes:
        - {name: source, hostPath: {path: /usr/lib/cni}}
        - {name: bin, hostPath: {path: /opt/cni/bin}}
        - {name: conf, hostPath: {path: /etc/cni/net.d}}
        - {name: netns, hostPath: {path: /var/run/netns, type: DirectoryOrCreate}}
