# kube-proxy as kubeadm sets it up, with the host's files in place of its image.
apiVersion: v1
kind: ServiceAccount
metadata: {name: kube-proxy, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: kube-proxy}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "system:node-proxier"}
subjects: [{kind: ServiceAccount, name: kube-proxy, namespace: kube-system}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: kube-proxy, namespace: kube-system}
spec:
  selector: {matchLabels: {app: kube-proxy}}
  template:
    metadata: {labels: {app: kube-proxy}}
    spec:
      hostNetwork: true
      serviceAccountName: kube-proxy
      tolerations: [{operator: Exists}]
      containers:
        - name: kube-proxy
          image: kontiki.dev/busybox:1
          securityContext: {privileged: true}
          command:
            - /kube-proxy
            - --proxy-mode=nftables
            - --cluster-cidr=10.42.0.0/16
            # The size of the table belongs to the machine, not to a host of the lab.
            - --conntrack-max-per-core=0
          env:
            - {name: PATH, value: "/usr/sbin:/bin"}
            - {name: KUBERNETES_SERVICE_HOST, value: "@SERVER@"}
            - {name: KUBERNETES_SERVICE_PORT, value: "6443"}
          readinessProbe: {httpGet: {path: /healthz, port: 10256}, periodSeconds: 1}
          volumeMounts:
            - {name: program, mountPath: /kube-proxy, readOnly: true}
            - {name: usr, mountPath: /usr, readOnly: true}
            - {name: usr, mountPath: /lib, subPath: lib, readOnly: true}
            - {name: usr, mountPath: /lib64, subPath: lib64, readOnly: true}
      volumes:
        - {name: program, hostPath: {path: "@PROGRAM@", type: File}}
        - {name: usr, hostPath: {path: /usr}}
