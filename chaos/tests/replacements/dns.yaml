# A DNS server that knows one name, behind a Service with the cluster's DNS address.
apiVersion: v1
kind: Pod
metadata: {name: dns, namespace: kube-system, labels: {k8s-app: kube-dns}}
spec:
  containers:
    - name: dns
      image: kontiki.dev/busybox:1
      command: [sh, -c, "echo own.demo.svc.cluster.local @ADDRESS@ > /etc/dnsd.conf; exec dnsd"]
---
apiVersion: v1
kind: Service
metadata: {name: kube-dns, namespace: kube-system}
spec:
  clusterIP: 10.43.0.10
  selector: {k8s-app: kube-dns}
  ports: [{port: 53, protocol: UDP}]
