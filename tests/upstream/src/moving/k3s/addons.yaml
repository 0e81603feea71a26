# Objects with the names of those that k3s makes, by the name of their Addon. Only CoreDNS is real.
coredns:
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: coredns}}
- apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRole
  metadata: {name: "system:coredns"}
  rules: [{apiGroups: ["", discovery.k8s.io], resources: [namespaces, services, endpointslices], verbs: [list, watch]}]
- apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRoleBinding
  metadata: {name: "system:coredns"}
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "system:coredns"}
  subjects: [{kind: ServiceAccount, name: coredns, namespace: kube-system}]
- apiVersion: v1
  kind: ConfigMap
  metadata: {name: coredns}
  data:
    Corefile: |
      .:53 {
          errors
          kubernetes cluster.local in-addr.arpa ip6.arpa
          forward . /etc/resolv.conf
      }
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: coredns, labels: {k8s-app: kube-dns}}
  spec:
    selector: {matchLabels: {k8s-app: kube-dns}}
    template:
      metadata: {labels: {k8s-app: kube-dns}}
      spec:
        serviceAccountName: coredns
        dnsPolicy: Default
        containers:
        - name: coredns
          image: "registry.k8s.io/coredns/coredns:@DNS_VERSION@"
          args: [-conf, /etc/coredns/Corefile]
          volumeMounts: [{name: rules, mountPath: /etc/coredns}]
        volumes: [{name: rules, configMap: {name: coredns}}]
- apiVersion: v1
  kind: Service
  metadata: {name: kube-dns, labels: {k8s-app: kube-dns}}
  spec:
    clusterIP: 10.43.0.10
    selector: {k8s-app: kube-dns}
    ports: [{name: dns, port: 53, protocol: UDP}, {name: dns-tcp, port: 53}]
metrics-apiservice:
- apiVersion: apiregistration.k8s.io/v1
  kind: APIService
  metadata: {name: v1beta1.metrics.k8s.io}
  spec:
    group: metrics.k8s.io
    version: v1beta1
    groupPriorityMinimum: 50
    versionPriority: 50
    insecureSkipTLSVerify: true
    service: {namespace: kube-system, name: metrics-server}
metrics-server-service:
- apiVersion: v1
  kind: Service
  metadata: {name: metrics-server}
  spec: {clusterIP: 10.43.0.11, selector: {k8s-app: metrics-server}, ports: [{name: https, port: 443}]}
rolebindings:
- apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRole
  metadata: {name: "system:k3s-controller"}
  rules: [{apiGroups: [""], resources: [nodes], verbs: [get, list, watch]}]
- apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRoleBinding
  metadata: {name: "system:k3s-controller"}
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "system:k3s-controller"}
  subjects: [{apiGroup: rbac.authorization.k8s.io, kind: User, name: "system:k3s-controller"}]
traefik:
- apiVersion: helm.cattle.io/v1
  kind: HelmChart
  metadata: {name: traefik, finalizers: [wrangler.cattle.io/on-helm-chart-remove]}
  spec: {chart: "https://%{KUBERNETES_API}%/static/charts/traefik.tgz"}
