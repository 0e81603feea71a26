//! Whether this node admits a pod. A pod that needs a feature that the node lacks is rejected
//! permanently, with the reasons and messages of Kubernetes. Pure.

pub mod placement;
pub mod sysctl;

use k8s_openapi::api::core::v1::{Pod, PodStatus};
use kontiki_kubelet_core::spec::{PodExt, as_container};
use sysctl::Allowlist;

use super::create::apparmor_profile;
use crate::resources::qos_class;

/// Why a pod is rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// The reason of the event and of the pod's status.
    pub reason: &'static str,
    pub message: String,
}

#[derive(Clone, Debug)]
pub struct NodeFeatures {
    /// The sysctls that pods may set.
    pub sysctls: Allowlist,
    /// Whether the kernel enforces AppArmor profiles.
    pub apparmor: bool,
    /// Whether the runtime supports `supplementalGroupsPolicy: Strict`.
    pub supplemental_groups_policy: bool,
}

/// Whether the admission of a pod depends on features of the runtime.
pub fn needs_runtime_features(pod: &Pod) -> bool {
    let security = pod.pod_spec().security_context.as_ref();
    security.and_then(|own| own.supplemental_groups_policy.as_deref()) == Some("Strict")
}

/// Why a node rejects a pod; `None` if it admits it.
pub fn rejection(pod: &Pod, node: &NodeFeatures) -> Option<Rejection> {
    let spec = pod.pod_spec();
    let reject = |reason, message| Some(Rejection { reason, message });
    let sysctls = spec.security_context.iter().flat_map(|own| own.sysctls.iter().flatten());
    for sysctl in sysctls {
        let (network, ipc) = (pod.is_host_network(), spec.host_ipc == Some(true));
        if let Err(problem) = node.sysctls.check(&sysctl.name, network, ipc) {
            return reject("SysctlForbidden", format!("forbidden sysctl: {problem}"));
        }
    }
    if needs_runtime_features(pod) && !node.supplemental_groups_policy {
        let message = "SupplementalGroupsPolicy=Strict is not supported in this node";
        return reject("SupplementalGroupsPolicyNotSupported", message.to_owned());
    }
    if !node.apparmor && uses_apparmor(pod) {
        let message = "Cannot enforce AppArmor: AppArmor is not enabled on the host";
        return reject("AppArmor", message.to_owned());
    }
    None
}

/// Rejects a pod whose label or field names another operating system.
pub fn os_rejection(pod: &Pod) -> Option<Rejection> {
    let reject = |reason, message: &str| Some(Rejection { reason, message: message.to_owned() });
    let label = pod.metadata.labels.as_ref().and_then(|labels| labels.get("kubernetes.io/os"));
    if label.is_some_and(|os| os != "linux") {
        let message =
            "Failed to admit pod as the `kubernetes.io/os` label doesn't match node label";
        return reject("PodOSSelectorNodeLabelDoesNotMatch", message);
    }
    if pod.pod_spec().os.as_ref().is_some_and(|os| os.name != "linux") {
        let message = "Failed to admit pod as the OS field doesn't match node OS";
        return reject("PodOSNotSupported", message);
    }
    None
}

fn uses_apparmor(pod: &Pod) -> bool {
    let ephemeral: Vec<_> = pod.ephemeral_containers().iter().map(as_container).collect();
    let mut all = pod.init_containers().iter().chain(&pod.pod_spec().containers).chain(&ephemeral);
    all.any(|container| {
        apparmor_profile(pod, container).is_some_and(|profile| profile.type_ != "Unconfined")
    })
}

impl Rejection {
    /// The last status of the pod.
    pub fn status(&self, pod: &Pod, reported: &PodStatus) -> PodStatus {
        PodStatus {
            phase: Some("Failed".to_owned()),
            reason: Some(self.reason.to_owned()),
            message: Some(format!("Pod was rejected: {}", self.message)),
            qos_class: Some(qos_class(pod).to_owned()),
            observed_generation: pod.metadata.generation,
            ..reported.clone()
        }
    }
}

#[cfg(test)]
mod tests {
    use kontiki_api::Object;

    use super::*;

    fn reason(pod: &str, apparmor: bool, strict: bool) -> String {
        let node = NodeFeatures {
            sysctls: Allowlist::new(&["net.core.*".to_owned()]).unwrap(),
            apparmor,
            supplemental_groups_policy: strict,
        };
        let pod = Pod::decode(pod.as_bytes()).unwrap();
        let rejection = rejection(&pod, &node);
        rejection.map(|one| format!("{}: {}", one.reason, one.message)).unwrap_or_default()
    }

    #[test]
    fn pods_for_other_operating_systems_are_rejected() {
        for (label, field, expected) in [
            ("linux", "linux", None),
            ("linux", "windows", Some("PodOSNotSupported")),
            ("windows", "linux", Some("PodOSSelectorNodeLabelDoesNotMatch")),
            ("windows", "windows", Some("PodOSSelectorNodeLabelDoesNotMatch")),
        ] {
            let pod = kontiki_json::json!({
                "metadata": {"labels": {"kubernetes.io/os": label}},
                "spec": {"containers": [], "os": {"name": field}},
            });
            let rejection = os_rejection(&Pod::from_value(pod).unwrap());
            assert_eq!(rejection.map(|rejection| rejection.reason), expected, "{label} {field}");
        }
    }

    #[test]
    fn pods_with_unsupported_features_are_rejected() {
        let pod = |more: &str| format!(r#"{{"spec":{{"containers":[{{"name":"c"}}],{more}}}}}"#);
        let security = |more: &str| pod(&format!(r#""securityContext":{{{more}}}"#));
        let sysctl =
            |name: &str| security(&format!(r#""sysctls":[{{"name":"{name}","value":"1"}}]"#));
        let no_apparmor = "AppArmor: Cannot enforce AppArmor: AppArmor is not enabled on the host";
        for (pod, expected) in [
            (sysctl("net.ipv4.tcp_syncookies"), ""),
            (sysctl("net.core.somaxconn"), ""),
            (
                sysctl("kernel.msgmax"),
                "SysctlForbidden: forbidden sysctl: \"kernel.msgmax\" not allowlisted",
            ),
            (security(r#""supplementalGroupsPolicy":"Merge""#), ""),
            (
                security(r#""supplementalGroupsPolicy":"Strict""#),
                "SupplementalGroupsPolicyNotSupported: SupplementalGroupsPolicy=Strict is not supported in this node",
            ),
            (security(r#""appArmorProfile":{"type":"Unconfined"}"#), ""),
            (security(r#""appArmorProfile":{"type":"RuntimeDefault"}"#), no_apparmor),
            (
                r#"{"spec":{"containers":[],"initContainers":[{"name":"i","securityContext":{"appArmorProfile":{"type":"Localhost","localhostProfile":"p"}}}]}}"#.to_owned(),
                no_apparmor,
            ),
            (
                r#"{"metadata":{"annotations":{"container.apparmor.security.beta.kubernetes.io/c":"localhost/p"}},"spec":{"containers":[{"name":"c"}]}}"#.to_owned(),
                no_apparmor,
            ),
        ] {
            assert_eq!(reason(&pod, false, false), expected, "{pod}");
            let able = reason(&pod, true, true);
            let depends = expected.starts_with("AppArmor") || expected.starts_with("Supplemental");
            assert_eq!(able, if depends { "" } else { expected }, "{pod}");
        }
    }
}
