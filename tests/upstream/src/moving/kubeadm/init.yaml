apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
bootstrapTokens: [{token: "@TOKEN@"}]
certificateKey: "@CERTIFICATE_KEY@"
localAPIEndpoint: {advertiseAddress: "@ADDRESS@"}
nodeRegistration: {imagePullPolicy: Never}
patches: {directory: /etc/kubernetes/patches}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: "@VERSION@"
controlPlaneEndpoint: "@ENDPOINT@"
networking: {podSubnet: 10.244.0.0/16}
dns: {imageTag: "@DNS_VERSION@"}
etcd:
  local:
    imageTag: "@ETCD_VERSION@"
    extraArgs:
    - {name: heartbeat-interval, value: "500"}
    - {name: election-timeout, value: "5000"}
apiServer:
  extraArgs:
  - {name: encryption-provider-config, value: /etc/kubernetes/policies/encryption.yaml}
  - {name: audit-policy-file, value: /etc/kubernetes/policies/audit.yaml}
  - {name: audit-log-path, value: /var/log/kubernetes/audit.log}
  extraVolumes:
  - {name: policies, hostPath: /etc/kubernetes/policies, mountPath: /etc/kubernetes/policies, readOnly: true}
  - {name: audit, hostPath: /var/log/kubernetes, mountPath: /var/log/kubernetes, pathType: DirectoryOrCreate}
controllerManager:
  extraArgs: &patient
  - {name: leader-elect-lease-duration, value: 30s}
  - {name: leader-elect-renew-deadline, value: 25s}
  - {name: leader-elect-retry-period, value: 4s}
scheduler:
  extraArgs: *patient
---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupDriver: cgroupfs
failCgroupV1: false
failSwapOn: false
evictionHard: {memory.available: 100Mi}
imageGCHighThresholdPercent: 100
---
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
mode: iptables
# The size of the table belongs to the whole machine.
conntrack: {maxPerCore: 0}
