# The pods by which k3s opens the port of a LoadBalancer on each node.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: svclb-traefik-@UID@
  labels: &service {svccontroller.k3s.cattle.io/svcname: traefik, svccontroller.k3s.cattle.io/svcnamespace: kube-system}
spec:
  selector: {matchLabels: {app: svclb-traefik-@UID@}}
  template:
    metadata: {labels: {<<: *service, app: svclb-traefik-@UID@}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: lb-tcp-80
        image: kontiki.dev/busybox:1
        command: [nc, -ll, -p, "80", -e, nc, "@ADDRESS@", "80"]
        ports: [{containerPort: 80, hostPort: 80}]
