//! The translation of flags into settings.

use serde_json::json;

use super::{flags, k3s, kubeadm, obstacles, planned};
use crate::{
    ControlPlane, Distribution, Kubelet, node_settings, server_settings,
    settings::node_settings_below,
};

fn kubelet(line: &str, yaml: &str) -> Kubelet {
    let config = kontiki_api::yaml::first(yaml).unwrap().value;
    Kubelet { distribution: Distribution::Kubeadm, flags: flags(line), config }
}

#[test]
fn k3s_has_no_anonymous_access_and_an_audience_of_its_own() {
    let line = "--cluster-domain=example.org --kube-apiserver-arg=api-audiences+=vault
        --kube-apiserver-arg=--service-account-issuer-=https://id.example.org
        --kube-controller-manager-arg=terminated-pod-gc-threshold=10";
    let (settings, findings) = server_settings(&k3s(line));
    let issuer = "https://kubernetes.default.svc.example.org";
    assert_eq!(
        json!(settings),
        json!({
            "anonymous-auth": false,
            "api-audiences": [issuer, "k3s", "vault"],
            "enable-admission-plugins": ["NodeRestriction"],
            "service-account-issuer": ["https://id.example.org", issuer],
            "terminated-pod-gc-threshold": 10,
        })
    );
    assert_eq!(findings, []);
}

#[test]
fn the_flags_of_a_hardened_api_server_are_carried_over() {
    let line = "--anonymous-auth=False --audit-policy-file=/a --audit-log-path=/b --audit-log-maxage=30
        --audit-webhook-mode=batch --authorization-mode=Node,RBAC --authorization-webhook-version=v1
        --tls-min-version=VersionTLS11 --profiling=false --request-timeout=1m30s --bind-address=0.0.0.0
        --tls-cipher-suites=TLS_RSA_WITH_AES_128_CBC_SHA,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256
        --oidc-issuer-url=https://id.example.org --oidc-client-id=0123 --oidc-required-claim=a=b,c
        --enable-admission-plugins=NodeRestriction,AlwaysPullImages --feature-gates=HPAScaleToZero=true";
    let (settings, findings) = server_settings(&kubeadm(line));
    assert_eq!(
        json!(settings),
        json!({
            "anonymous-auth": false, "audit-policy-file": "/a", "audit-log-path": "/b",
            "audit-log-maxage": 30, "request-timeout": "1m30s",
            "tls-cipher-suites": ["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"],
            "oidc-issuer-url": "https://id.example.org", "oidc-client-id": "0123",
            "oidc-required-claim": ["a=b,c"],
            "enable-admission-plugins": ["NodeRestriction", "AlwaysPullImages"],
            "feature-gates": ["HPAScaleToZero=true"],
        })
    );
    assert_eq!(obstacles(&findings), [""; 0]);
}

#[test]
fn a_guard_that_cannot_be_carried_over_needs_its_name() {
    for (line, expected) in [
        ("--some-new-flag=secret", "flags"),
        ("--enable-admission-plugins=SomePlugin", "admission"),
        ("--allow-privileged=false", "privileged"),
        ("--authorization-mode=RBAC,ABAC", "authorization"),
        ("--audit-policy-file=/a --audit-log-path=/b --audit-log-mode=blocking-strict", "audit"),
        ("--feature-gates=AllowServiceExternalIPs=false", "feature-gates"),
        ("--runtime-config=batch/v1=false,api/alpha=true", "feature-gates"),
        ("--service-account-signing-endpoint=/a.sock", "blocked"),
        ("--event-ttl=soon", "blocked"),
    ] {
        let (_, findings) = server_settings(&kubeadm(line));
        assert_eq!(obstacles(&findings), [expected], "{line}");
        assert!(!findings.iter().any(|finding| finding.text.contains("secret")));
    }
    assert_eq!(obstacles(&server_settings(&k3s("--vpn-auth=x")).1), ["flags"]);
}

#[test]
fn encryption_is_carried_over_for_secrets_alone() {
    let root = tempfile::tempdir().unwrap();
    let control_plane = ControlPlane {
        root: Some(root.path().to_owned()),
        ..kubeadm("--encryption-provider-config=/e.yaml")
    };
    for (rule, encrypts, expected) in [
        ("{resources: [secrets], providers: [aescbc: {}, identity: {}]}", true, &[][..]),
        ("{resources: [secrets], providers: [identity: {}, aescbc: {}]}", false, &[]),
        ("{resources: [secrets], providers: [kms: {}]}", true, &["encryption"]),
        ("{resources: ['*.*'], providers: [aesgcm: {}]}", true, &["encryption"]),
        ("{", true, &["blocked"]),
    ] {
        std::fs::write(root.path().join("e.yaml"), format!("resources: [{rule}]")).unwrap();
        let plan = planned(Vec::new(), &control_plane);
        assert_eq!(plan.encrypts_secrets, encrypts, "{rule}");
        assert_eq!(obstacles(&plan.findings), expected, "{rule}");
    }
    assert!(planned(Vec::new(), &k3s("--secrets-encryption")).encrypts_secrets);
    assert!(!planned(Vec::new(), &k3s("")).encrypts_secrets);
}

#[test]
fn a_file_that_a_server_would_refuse_blocks_the_import() {
    let root = tempfile::tempdir().unwrap();
    let admission =
        "{apiVersion: apiserver.config.k8s.io/v1, kind: AdmissionConfiguration, plugins: [
        {name: PodNodeSelector, configuration: {podNodeSelectorPluginConfig: {a: b=c}}}]}";
    std::fs::write(root.path().join("a.yaml"), admission).unwrap();
    let findings = |line: &str| {
        let control_plane = ControlPlane { root: Some(root.path().to_owned()), ..kubeadm(line) };
        obstacles(&server_settings(&control_plane).1)
    };
    let enabled =
        "--admission-control-config-file=/a.yaml --enable-admission-plugins=PodNodeSelector";
    assert_eq!(findings(enabled), [""; 0]);
    for line in ["--token-auth-file=/missing", "--admission-control-config-file=/a.yaml"] {
        assert_eq!(findings(line), ["blocked"], "{line}");
        assert_eq!(obstacles(&server_settings(&kubeadm(line)).1), [""; 0], "{line}");
    }
}

#[test]
fn flags_of_a_kubelet_win_over_its_configuration() {
    let yaml = "
        maxPods: 50
        podPidsLimit: 4096
        imageGCHighThresholdPercent: 70
        imageGCLowThresholdPercent: 60
        imageMinimumGCAge: 0s
        memorySwap: {}
        failSwapOn: false
        seccompDefault: true
        clusterDNS: [10.96.0.10]
        resolvConf: /run/systemd/resolve/resolv.conf
        systemReserved: {cpu: 100m, memory: 10Mi}
        evictionHard: {memory.available: 200Mi}
        allowedUnsafeSysctls: [net.core.somaxconn]
        crashLoopBackOff: {maxContainerRestartPeriod: 30s}
        shutdownGracePeriodByPodPriority: [{priority: 0, shutdownGracePeriodSeconds: 9}]";
    let (settings, findings) =
        node_settings(&kubelet("--config=/c --max-pods=60 --node-ip=192.0.2.1", yaml));
    assert_eq!(
        json!(settings),
        json!({
            "max-pods": 60, "pod-max-pids": 4096, "node-ip": ["192.0.2.1"], "seccomp-default": true,
            "image-gc-high-threshold": 70, "image-gc-low-threshold": 60,
            "system-reserved": ["cpu=100m", "memory=10Mi"],
            "eviction-hard": ["memory.available<200Mi"],
            "allowed-unsafe-sysctls": ["net.core.somaxconn"],
            "max-container-restart-period": "30s",
            "shutdown-grace-period-by-pod-priority": ["0=9s"],
        })
    );
    assert_eq!(findings, []);
}

#[test]
fn a_short_shutdown_period_has_no_part_for_critical_pods() {
    let yaml = "{shutdownGracePeriod: 5s, shutdownGracePeriodCriticalPods: 0s}";
    let (settings, findings) = node_settings(&kubelet("", yaml));
    assert_eq!(settings["shutdown-grace-period-critical-pods"], "0s");
    assert_eq!(findings, []);
}

#[test]
fn a_guard_of_a_kubelet_that_is_lost_needs_its_name() {
    for yaml in [
        "enableDebuggingHandlers: false",
        "address: 192.0.2.1",
        "tlsMinVersion: VersionTLS13",
        "someNewField: {a: b}",
    ] {
        assert_eq!(obstacles(&node_settings(&kubelet("", yaml)).1), ["kubelet-settings"], "{yaml}");
    }
}

#[test]
fn a_node_of_k3s_keeps_its_registries_and_its_thresholds() {
    let root = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(root.path().join("etc/rancher/k3s")).unwrap();
    std::fs::write(root.path().join("etc/rancher/k3s/registries.yaml"), "").unwrap();
    let line = "agent -i 192.0.2.1 --kubelet-arg=max-pods=200 --node-label a=b";
    let kubelet = Kubelet { distribution: Distribution::K3s, ..kubelet(line, "null") };
    let (settings, findings) = node_settings_below(&kubelet, Some(root.path()));
    assert_eq!(
        json!(settings),
        json!({
            "max-pods": 200, "node-ip": ["192.0.2.1"],
            "private-registry": "/etc/rancher/k3s/registries.yaml",
            "eviction-hard": ["imagefs.available<5%", "nodefs.available<5%"],
            "eviction-minimum-reclaim": ["imagefs.available=10%", "nodefs.available=10%"],
        })
    );
    assert_eq!(obstacles(&findings), [""; 0]);
}
