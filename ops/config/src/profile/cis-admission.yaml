# Admission under --profile cis. AlwaysPullImages (1.2.11) is left out: imported images have no registry.
apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins:
- name: DenyServiceExternalIPs # 1.2.3
- name: EventRateLimit # 1.2.9
  configuration:
    apiVersion: eventratelimit.admission.k8s.io/v1alpha1
    kind: Configuration
    limits:
    - {type: Server, qps: 1000, burst: 10000}
    - {type: Namespace, qps: 100, burst: 2000}
- name: PodSecurity # 5.2
  configuration:
    apiVersion: pod-security.admission.config.k8s.io/v1
    kind: PodSecurityConfiguration
    defaults: {enforce: restricted, audit: restricted, warn: restricted}
    exemptions:
      namespaces: [kube-system]
