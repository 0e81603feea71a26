# Values for the chart kube-prometheus-stack. The chart looks for pods of the control plane, and
# Kontiki has none. These values find the same jobs at the ports that servers and nodes already have.
coreDns: {enabled: false}
kubeControllerManager: &without-pods
  service: {enabled: false}
  serviceMonitor: {enabled: false}
kubeEtcd: *without-pods
kubeProxy: *without-pods
kubeScheduler: *without-pods

prometheus:
  additionalRulesForClusterRole:
    - nonResourceURLs: [/metrics/controllers, /metrics/scheduler, /metrics/store]
      verbs: [get]
  additionalServiceMonitors:
    - name: kontiki-servers
      namespaceSelector: {matchNames: [default]}
      selector: {matchLabels: {component: apiserver, provider: kubernetes}}
      endpoints:
        - &server
          path: /metrics/controllers
          relabelings: [{targetLabel: job, replacement: kube-controller-manager}]
          port: https
          scheme: https
          bearerTokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token
          tlsConfig:
            caFile: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt
            serverName: kubernetes
        - <<: *server
          path: /metrics/scheduler
          relabelings: [{targetLabel: job, replacement: kube-scheduler}]
        - <<: *server
          path: /metrics/store
          relabelings: [{targetLabel: job, replacement: kube-etcd}]
    # The operator keeps the addresses of all nodes in its Service for kubelets.
    - name: kontiki-nodes
      namespaceSelector: {matchNames: [kube-system]}
      selector: {matchLabels: {app.kubernetes.io/name: kubelet, k8s-app: kubelet}}
      endpoints:
        - port: https-metrics
          scheme: https
          bearerTokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token
          tlsConfig: {caFile: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
          relabelings: [{targetLabel: job, replacement: kube-proxy}]
          # The port has the metrics of the node's whole process.
          metricRelabelings:
            - action: keep
              sourceLabels: [__name__]
              regex: (coredns|go|kontiki_(announced|client|ingress|network|task)|kubeproxy|kubernetes|nginx_ingress|process|rest_client)_.*

# Without the folders of Kontiki in this filter, each new pod would add series.
prometheus-node-exporter:
  extraArgs:
    - --collector.filesystem.mount-points-exclude=^/(dev|proc|sys|run/(containerd|kontiki)/.+|var/lib/(kontiki/)?kubelet/(pods|plugins)/.+)($|/)
