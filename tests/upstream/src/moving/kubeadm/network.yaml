# A network plugin that runs as pods. The ConfigMap has the script and the table of nodes.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: bridges, namespace: kube-system}
spec:
  selector: {matchLabels: {app: bridges}}
  template:
    metadata: {labels: {app: bridges}}
    spec:
      hostNetwork: true
      terminationGracePeriodSeconds: 1
      tolerations: [{operator: Exists}]
      containers:
      - name: bridges
        image: kontiki.dev/busybox:1
        command: [sh, -c, "sh /plugin/network.sh $NODE /plugin/nodes /host/net.d && exec sleep 1000003"]
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
        securityContext: {capabilities: {add: [NET_ADMIN]}}
        volumeMounts:
        - {name: plugin, mountPath: /plugin}
        - {name: settings, mountPath: /host/net.d}
      volumes:
      - {name: plugin, configMap: {name: bridges}}
      - {name: settings, hostPath: {path: /etc/cni/net.d}}
