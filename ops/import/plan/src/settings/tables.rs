//! What becomes of each flag. See [`is_among`](super::is_among) for the form of the tables.

/// Settings whose values may contain commas.
pub(super) const NOT_SPLIT: &str = "oidc-required-claim service-account-issuer tls-sni-cert-key";

/// Settings that name files which Kontiki reads.
pub(super) const FILES: &str = "
    admission-control-config-file audit-policy-file audit-webhook-config-file authentication-config
    authentication-token-webhook-config-file authorization-config authorization-webhook-config-file
    image-credential-provider-bin-dir image-credential-provider-config oidc-ca-file private-registry
    scheduler-config tls-sni-cert-key token-auth-file";

/// Flags of all of Kubernetes' programs that concern only their own process.
pub(super) const PROCESS: &str = "
    allow-metric-labels* alsologtostderr cert-dir contention-profiling disabled-metrics
    http2-max-streams-per-connection kube-api-* kubeconfig log-* logging-format logtostderr
    permit-address-sharing permit-port-sharing profiling show-hidden-metrics-for-version v vmodule";

/// Flags of the API server that Kontiki has under the same names.
pub(super) const API_SERVER_CARRIED: &str = "
    admission-control-config-file anonymous-auth api-audiences audit-log-maxage audit-log-maxbackup
    audit-log-maxsize audit-log-path audit-policy-file audit-webhook-batch-buffer-size
    audit-webhook-batch-max-size audit-webhook-batch-max-wait audit-webhook-batch-throttle-burst
    audit-webhook-batch-throttle-enable audit-webhook-batch-throttle-qps audit-webhook-config-file
    audit-webhook-initial-backoff audit-webhook-mode audit-webhook-truncate-enabled
    audit-webhook-truncate-max-batch-size audit-webhook-truncate-max-event-size
    audit-webhook-version authentication-config authentication-token-webhook-cache-ttl
    authentication-token-webhook-config-file authentication-token-webhook-version
    authorization-config authorization-webhook-cache-authorized-ttl
    authorization-webhook-cache-unauthorized-ttl authorization-webhook-config-file
    authorization-webhook-version default-not-ready-toleration-seconds
    default-unreachable-toleration-seconds enable-priority-and-fairness event-ttl
    max-mutating-requests-inflight max-requests-inflight min-request-timeout oidc-ca-file
    oidc-client-id oidc-groups-claim oidc-groups-prefix oidc-issuer-url oidc-required-claim
    oidc-signing-algs oidc-username-claim oidc-username-prefix request-timeout
    service-account-extend-token-expiration service-account-issuer service-account-jwks-uri
    service-account-max-token-expiration tls-sni-cert-key token-auth-file";

/// Flags of the API server that have code of their own, here or where the keys are taken.
pub(super) const API_SERVER_TRANSLATED: &str = "
    advertise-address allow-privileged audit-log-format audit-log-mode authorization-mode
    authorization-policy-file bind-address client-ca-file disable-admission-plugins
    enable-admission-plugins enable-bootstrap-token-auth encryption-provider-config* feature-gates
    proxy-client-cert-file proxy-client-key-file requestheader-* runtime-config secure-port
    service-account-key-file service-account-signing-endpoint service-account-signing-key-file
    service-cluster-ip-range service-node-port-range tls-cert-file tls-cipher-suites tls-min-version
    tls-private-key-file";

/// Flags of the API server that guard nothing, or whose strictest value is Kontiki's behaviour.
pub(super) const API_SERVER_HARMLESS: &str = "
    aggregator-reject-forwarding-redirect apiserver-count audit-log-batch-* audit-log-compress
    audit-log-truncate-* audit-log-version cloud-config cloud-provider coordinated-leadership-*
    debug-socket-path default-watch-cache-size delete-collection-workers enable-aggregator-routing
    enable-garbage-collector enable-logs-handler endpoint-reconciler-type etcd-* external-hostname
    goaway-chance kubelet-certificate-authority kubelet-client-certificate kubelet-client-key
    kubelet-preferred-address-types kubelet-timeout lease-reuse-duration-seconds livez-grace-period
    peer-advertise-* peer-ca-file service-account-lookup shutdown-* storage-* watch-cache*";

/// Flags of the controller manager that Kontiki has under the same names.
pub(super) const CONTROLLERS_CARRIED: &str = "
    cluster-signing-duration disable-force-detach-on-timeout
    horizontal-pod-autoscaler-cpu-initialization-period
    horizontal-pod-autoscaler-downscale-stabilization
    horizontal-pod-autoscaler-initial-readiness-delay horizontal-pod-autoscaler-sync-period
    horizontal-pod-autoscaler-tolerance large-cluster-size-threshold node-eviction-rate
    node-monitor-grace-period node-monitor-period secondary-node-eviction-rate
    terminated-pod-gc-threshold unhealthy-zone-threshold";

/// Flags of the controller manager and the scheduler that are translated elsewhere or not needed.
pub(super) const CONTROLLERS_KNOWN: &str = "
    allocate-node-cidrs authentication-* authorization-* bind-address client-ca-file cloud-config
    cloud-provider cluster-cidr cluster-name cluster-signing-* concurrent-* config
    configure-cloud-routes controllers feature-gates flex-volume-plugin-dir leader-elect* master
    node-cidr-mask-size* requestheader-* root-ca-file secure-port service-account-private-key-file
    service-cluster-ip-range tls-* use-service-account-credentials";

/// The admission plugins that can be enabled and disabled.
pub(super) const ADMISSION_PLUGINS: &str = "
    AlwaysAdmit AlwaysDeny AlwaysPullImages CertificateApproval CertificateSigning
    CertificateSubjectRestriction ClusterTrustBundleAttest DefaultIngressClass DefaultStorageClass
    DefaultTolerationSeconds DenyServiceExternalIPs EventRateLimit ExtendedResourceToleration
    ImagePolicyWebhook JobValidation LimitPodHardAntiAffinityTopology LimitRanger
    MutatingAdmissionPolicy MutatingAdmissionWebhook NamespaceAutoProvision NamespaceExists
    NamespaceLifecycle NodeRestriction OwnerReferencesPermissionEnforcement
    PersistentVolumeClaimResize PodGroupProtection PodGroupWorkloadExists PodNodeSelector
    PodResizeValidator PodSecurity PodTolerationRestriction PodTopologyLabels Priority ResourceQuota
    RuntimeClass ServiceAccount StorageObjectInUseProtection TaintNodesByCondition
    ValidatingAdmissionPolicy ValidatingAdmissionWebhook";

/// Flags of the kubelet that Kontiki has under the same names. Some exist in Kubernetes only as
/// fields of the KubeletConfiguration.
pub(super) const KUBELET_CARRIED: &str = "
    allowed-unsafe-sysctls cloud-provider container-log-max-files container-log-max-size
    cpu-manager-policy cpu-manager-policy-options enable-system-log-query eviction-hard
    eviction-max-pod-grace-period eviction-minimum-reclaim eviction-pressure-transition-period
    eviction-soft eviction-soft-grace-period image-credential-provider-bin-dir
    image-credential-provider-config image-gc-high-threshold image-gc-low-threshold
    image-maximum-gc-age image-pull-credentials-verification-policy kube-reserved
    max-container-restart-period max-parallel-image-pulls max-pods memory-manager-policy
    minimum-image-ttl-duration node-ip node-status-update-frequency pod-logs-dir pod-max-pids
    preloaded-images-verification-allowlist provider-id reserved-cpus reserved-memory seccomp-default
    shutdown-grace-period shutdown-grace-period-by-pod-priority shutdown-grace-period-critical-pods
    swap-behavior system-reserved";

/// Settings that can be validated only on their own node.
pub(super) const OF_THE_MACHINE: &str = "
    cpu-manager-* kube-reserved memory-manager-policy reserved-* system-reserved selinux
    default-runtime disable-default-registry-endpoint swap-behavior";

/// Flags of the kubelet that are translated elsewhere, guard nothing, or whose strictest value is
/// Kontiki's behaviour. A Node keeps its labels and taints without a flag.
pub(super) const KUBELET_KNOWN: &str = "
    anonymous-auth authentication-token-webhook* authorization-* bootstrap-kubeconfig cgroup-driver
    cgroup-root cgroups-per-qos client-ca-file cluster-dns cluster-domain container-runtime-endpoint
    containerd cpu-manager-reconcile-period event-burst event-qps fail-cgroupv1 fail-swap-on
    feature-gates file-check-frequency hairpin-mode healthz-* hostname-override housekeeping-interval
    http-check-frequency image-service-endpoint kernel-memcg-notification kubelet-cgroups
    make-iptables-util-chains max-open-files node-labels node-status-max-images oom-score-adj
    pod-infra-container-image pod-manifest-path port protect-kernel-defaults read-only-port
    register-node register-with-taints registry-burst registry-qps rotate-certificates
    root-dir rotate-server-certificates runtime-cgroups runtime-request-timeout serialize-image-pulls
    streaming-connection-idle-timeout sync-frequency system-cgroups tls-cert-file
    tls-private-key-file volume-plugin-dir volume-stats-agg-period";

/// Flags of the kubelet that are harmless with certain values, which are separated by `|`.
pub(super) const KUBELET_HARMLESS_VALUES: &[(&str, &str)] = &[
    ("address", "0.0.0.0|::"),
    ("cpu-cfs-quota", "true"),
    ("cpu-cfs-quota-period", "100ms"),
    ("enable-controller-attach-detach", "true"),
    ("enable-debugging-handlers", "true"),
    ("enable-server", "true"),
    ("enable-system-log-handler", "true"),
    ("enforce-node-allocatable", "pods"),
    ("local-storage-capacity-isolation", "true"),
    ("pods-per-core", "0"),
    ("resolv-conf", "/etc/resolv.conf|/run/systemd/resolve/resolv.conf"),
    ("single-process-oom-kill", "false"),
    ("tls-min-version", "VersionTLS10|VersionTLS11|VersionTLS12"),
    ("topology-manager-policy", "none"),
    ("topology-manager-scope", "container"),
];

/// Flags of k3s that Kontiki has under the same names on every node.
pub(super) const K3S_CARRIED: &str = "
    default-runtime disable-default-registry-endpoint image-credential-provider-bin-dir
    image-credential-provider-config node-external-ip node-ip private-registry selinux";

/// Flags of k3s that are translated elsewhere, or concern only parts of k3s that end with it.
pub(super) const K3S_KNOWN: &str = "
    advertise-address advertise-port agent-token agent-token-file airgap-extra-registry
    alsologtostderr apiserver-bind-address apiserver-port bind-address c cluster-cidr cluster-dns
    cluster-domain cluster-init config container-runtime-endpoint d data-dir datastore-* debug
    default-local-storage-path disable disable-agent disable-apiserver disable-apiserver-lb
    disable-cloud-controller disable-etcd disable-helm-controller disable-kube-proxy
    disable-network-policy disable-scheduler docker egress-selector-mode enable-pprof etcd-*
    flannel-backend flannel-iface flannel-ipv6-masq helm-* https-listen-port i image-service-endpoint
    kine-tls kube-apiserver-arg kube-cloud-controller-* kube-controller-arg
    kube-controller-manager-arg kube-proxy-arg kube-scheduler-arg kubelet-arg l lb-server-port log
    node-label node-name node-taint o pause-image prefer-bundled-bin protect-kernel-defaults
    resolv-conf rootless s secrets-encryption* server service-cidr service-node-port-range
    servicelb-namespace snapshotter supervisor-* system-default-registry t tls-san* token token-file
    v vmodule with-node-id write-kubeconfig*";
