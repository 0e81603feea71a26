# Scrapes a Kontiki cluster under the job names that the rules and dashboards of kubernetes-mixin
# and etcd select. Replace SERVER with an address of the API; ca.crt and token are next to this file.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [rules/*]

scrape_configs:
  - job_name: apiserver
    metrics_path: /metrics/apiserver
    <<: &servers
      scheme: https
      <<: &client
        tls_config: {ca_file: ca.crt}
        # Prometheus 2.42 gets 401 in http_sd_configs without the type.
        authorization: {type: Bearer, credentials_file: token}
      # Either line finds the servers. Debian's Prometheus knows only the first.
      http_sd_configs: [{<<: *client, url: "https://SERVER:6443/metrics/targets/servers"}]
      # kubernetes_sd_configs: [{<<: *client, api_server: "https://SERVER:6443", role: endpoints, namespaces: {names: [default]}, selectors: [{role: endpoints, field: metadata.name=kubernetes}]}]

  - {<<: *servers, job_name: etcd, metrics_path: /metrics/store}
  - {<<: *servers, job_name: kube-controller-manager, metrics_path: /metrics/controllers}
  - {<<: *servers, job_name: kube-scheduler, metrics_path: /metrics/scheduler}

  - <<: *servers
    job_name: kube-state-metrics
    metrics_path: /metrics/state
    # Only the leader has these series. Without `instance` they stay the same when it changes.
    metric_relabel_configs: [{action: labeldrop, regex: instance}]

  # A node's port has the metrics of its whole process. Each job keeps its own.
  - job_name: kube-proxy
    <<: &nodes
      <<: *client
      scheme: https
      # Either line finds the nodes.
      http_sd_configs: [{<<: *client, url: "https://SERVER:6443/metrics/targets/nodes"}]
      # kubernetes_sd_configs: [{<<: *client, api_server: "https://SERVER:6443", role: node}]
    relabel_configs:
      - &node {source_labels: [__meta_kubernetes_node_name], target_label: node}
    metric_relabel_configs:
      - action: keep
        source_labels: [__name__]
        regex: (coredns|go|kontiki_(announced|client|ingress|network|task)|kubeproxy|kubernetes|nginx_ingress|process|rest_client)_.*

  - job_name: kubelet
    <<: &kubelets
      <<: *nodes
      relabel_configs:
        - *node
        - {source_labels: [__metrics_path__], target_label: metrics_path}
        - {target_label: job, replacement: kubelet}
    metric_relabel_configs:
      - action: keep
        source_labels: [__name__]
        regex: (csi|dra|go|kubelet|kubernetes|process|rest_client|storage_operation|volume_manager)_.*

  - {<<: *kubelets, job_name: cadvisor, metrics_path: /metrics/cadvisor}
  - {<<: *kubelets, job_name: probes, metrics_path: /metrics/probes}
