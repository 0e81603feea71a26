//! A pod's spec with its defaults. Pure.

use std::{borrow::Cow, time::Duration};

use k8s_openapi::api::core::v1::{
    Container, ContainerRestartRule, EphemeralContainer, Pod, PodSpec, Probe,
};
use kontiki_api::{Object, time::seconds_or_zero};

use crate::labels;

/// When containers are started again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestartPolicy {
    /// Whenever they end.
    Always,
    /// When they end with an error.
    OnFailure,
    Never,
}

impl RestartPolicy {
    fn parse(text: &str) -> Option<RestartPolicy> {
        match text {
            "Always" => Some(RestartPolicy::Always),
            "OnFailure" => Some(RestartPolicy::OnFailure),
            "Never" => Some(RestartPolicy::Never),
            _ => None,
        }
    }
}

/// The first restart rule of a container that matches an exit code. Both possible actions restart
/// the container.
fn matching_rule(container: &Container, exit_code: i32) -> Option<&ContainerRestartRule> {
    container.restart_policy_rules.iter().flatten().find(|rule| {
        let is_known = matches!(rule.action.as_str(), "Restart" | "RestartAllContainers");
        rule.exit_codes.as_ref().is_some_and(|codes| {
            let is_listed = codes.values.iter().flatten().any(|code| *code == exit_code);
            match codes.operator.as_str() {
                "In" => is_known && is_listed,
                "NotIn" => is_known && !is_listed,
                _ => false,
            }
        })
    })
}

/// Whether all containers of the pod restart when this container exits with this code.
pub fn restarts_all_containers(container: &Container, exit_code: i32) -> bool {
    container.restart_policy.is_some()
        && matching_rule(container, exit_code)
            .is_some_and(|rule| rule.action == "RestartAllContainers")
}

pub const DEFAULT_GRACE_PERIOD: Duration = Duration::from_secs(30);

static EMPTY_SPEC: std::sync::LazyLock<PodSpec> = std::sync::LazyLock::new(PodSpec::default);

/// Accessors with defaults.
pub trait PodExt {
    /// Its spec, or an empty one.
    fn pod_spec(&self) -> &PodSpec;
    fn init_containers(&self) -> &[Container];
    fn ephemeral_containers(&self) -> &[EphemeralContainer];
    /// A container, init container or ephemeral container by name.
    fn container(&self, name: &str) -> Option<Cow<'_, Container>>;
    fn restart_policy(&self) -> RestartPolicy;
    /// Whether a container restarts after this exit code: by its restart rules, then its own
    /// restart policy, then the pod's.
    fn should_restart(&self, container: &Container, exit_code: i32) -> bool;
    /// Whether the pod uses the node's network.
    fn is_host_network(&self) -> bool;
    /// The phase last reported.
    fn phase(&self) -> &str;
    /// The grace period of its containers.
    fn grace_period(&self) -> Duration;
    /// `NAME_NAMESPACE(UID)`, as in messages of Kubernetes.
    fn log_name(&self) -> String;
    /// Whether it is the mirror pod of a static pod.
    fn is_mirror(&self) -> bool;
    fn is_static(&self) -> bool;
}

impl PodExt for Pod {
    fn pod_spec(&self) -> &PodSpec {
        self.spec.as_ref().unwrap_or(&EMPTY_SPEC)
    }

    fn init_containers(&self) -> &[Container] {
        self.pod_spec().init_containers.as_deref().unwrap_or_default()
    }

    fn ephemeral_containers(&self) -> &[EphemeralContainer] {
        self.pod_spec().ephemeral_containers.as_deref().unwrap_or_default()
    }

    fn container(&self, name: &str) -> Option<Cow<'_, Container>> {
        let mut declared = self.init_containers().iter().chain(&self.pod_spec().containers);
        if let Some(container) = declared.find(|container| container.name == name) {
            return Some(Cow::Borrowed(container));
        }
        let mut ephemeral = self.ephemeral_containers().iter();
        ephemeral.find(|container| container.name == name).map(as_container).map(Cow::Owned)
    }

    fn restart_policy(&self) -> RestartPolicy {
        let policy = self.pod_spec().restart_policy.as_deref();
        policy.and_then(RestartPolicy::parse).unwrap_or(RestartPolicy::Always)
    }

    fn should_restart(&self, container: &Container, exit_code: i32) -> bool {
        let own = container.restart_policy.as_deref().and_then(RestartPolicy::parse);
        if own.is_some() && matching_rule(container, exit_code).is_some() {
            return true;
        }
        match own.unwrap_or_else(|| self.restart_policy()) {
            RestartPolicy::Always => true,
            RestartPolicy::OnFailure => exit_code != 0,
            RestartPolicy::Never => false,
        }
    }

    fn is_host_network(&self) -> bool {
        self.pod_spec().host_network == Some(true)
    }

    fn phase(&self) -> &str {
        self.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or("Pending")
    }

    fn grace_period(&self) -> Duration {
        let seconds = self
            .metadata
            .deletion_grace_period_seconds
            .or(self.pod_spec().termination_grace_period_seconds);
        seconds.map_or(DEFAULT_GRACE_PERIOD, seconds_or_zero)
    }

    fn log_name(&self) -> String {
        format!("{}_{}({})", self.name(), self.namespace(), self.uid())
    }

    fn is_mirror(&self) -> bool {
        mirror_of(self).is_some()
    }

    fn is_static(&self) -> bool {
        annotation(self, labels::CONFIG_SOURCE).is_some_and(|source| source != "api")
    }
}

pub fn is_terminal(phase: &str) -> bool {
    matches!(phase, "Succeeded" | "Failed")
}

pub fn annotation<'a>(pod: &'a Pod, key: &str) -> Option<&'a str> {
    pod.metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

/// The uid of the static pod that a mirror pod represents.
pub fn mirror_of(pod: &Pod) -> Option<&str> {
    annotation(pod, labels::CONFIG_MIRROR)
}

/// Whether an init container is a sidecar, which runs as long as the pod.
pub fn is_sidecar(container: &Container) -> bool {
    container.restart_policy.as_deref() == Some("Always")
}

/// Converts an ephemeral container, which cannot have ports, probes, hooks or resources.
pub fn as_container(ephemeral: &EphemeralContainer) -> Container {
    let ephemeral = ephemeral.clone();
    Container {
        name: ephemeral.name,
        image: ephemeral.image,
        image_pull_policy: ephemeral.image_pull_policy,
        command: ephemeral.command,
        args: ephemeral.args,
        working_dir: ephemeral.working_dir,
        env: ephemeral.env,
        env_from: ephemeral.env_from,
        volume_mounts: ephemeral.volume_mounts,
        volume_devices: ephemeral.volume_devices,
        security_context: ephemeral.security_context,
        stdin: ephemeral.stdin,
        stdin_once: ephemeral.stdin_once,
        tty: ephemeral.tty,
        termination_message_path: ephemeral.termination_message_path,
        termination_message_policy: ephemeral.termination_message_policy,
        ..Container::default()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ProbeKind {
    /// Whether the container has started. The other probes wait for it.
    Startup,
    /// Whether the container works, or has to be restarted.
    Liveness,
    /// Whether the container can serve requests.
    Readiness,
}

impl ProbeKind {
    pub const ALL: [ProbeKind; 3] = [ProbeKind::Startup, ProbeKind::Liveness, ProbeKind::Readiness];

    pub fn probe(self, container: &Container) -> Option<&Probe> {
        match self {
            ProbeKind::Startup => container.startup_probe.as_ref(),
            ProbeKind::Liveness => container.liveness_probe.as_ref(),
            ProbeKind::Readiness => container.readiness_probe.as_ref(),
        }
    }

    /// Its name in messages.
    pub fn title(self) -> &'static str {
        match self {
            ProbeKind::Startup => "Startup",
            ProbeKind::Liveness => "Liveness",
            ProbeKind::Readiness => "Readiness",
        }
    }
}

/// The lowest priority of system-critical pods.
pub const SYSTEM_CRITICAL: i32 = 2_000_000_000;

/// Returns whether a pod is critical, and never evicted.
pub fn is_critical(pod: &Pod) -> bool {
    pod.is_static() || pod.is_mirror() || priority(pod) >= SYSTEM_CRITICAL
}

fn priority(pod: &Pod) -> i32 {
    pod.pod_spec().priority.unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::ContainerRestartRuleOnExitCodes;

    use super::*;

    fn rule(operator: &str, values: &[i32]) -> ContainerRestartRule {
        ContainerRestartRule {
            action: "Restart".to_owned(),
            exit_codes: Some(ContainerRestartRuleOnExitCodes {
                operator: operator.to_owned(),
                values: Some(values.to_vec()),
            }),
        }
    }

    #[test]
    fn restart_rules_override_container_policy_which_overrides_pod_policy() {
        let on = |operator, values: &[i32]| vec![rule(operator, values)];
        for (pod, own, rules, exit_code, again) in [
            ("Always", None, vec![], 0, true),
            ("OnFailure", None, vec![], 0, false),
            ("OnFailure", None, vec![], 3, true),
            ("Never", None, vec![], 3, false),
            ("Always", Some("Never"), vec![], 3, false),
            ("Never", Some("OnFailure"), vec![], 3, true),
            ("Never", Some("OnFailure"), vec![], 0, false),
            ("Never", Some("Always"), vec![], 0, true),
            ("Never", Some("Never"), on("In", &[42, 43]), 42, true),
            ("Never", Some("Never"), on("In", &[42, 43]), 41, false),
            ("Never", Some("Never"), on("NotIn", &[42]), 41, true),
            ("Never", Some("Never"), on("NotIn", &[42]), 42, false),
            ("Never", None, on("In", &[42]), 42, false),
        ] {
            let text = format!("pod {pod}, container {own:?} {rules:?}, exit code {exit_code}");
            let container = Container {
                restart_policy: own.map(str::to_owned),
                restart_policy_rules: Some(rules),
                ..Container::default()
            };
            let spec = PodSpec { restart_policy: Some(pod.to_owned()), ..PodSpec::default() };
            let pod = Pod { spec: Some(spec), ..Pod::default() };
            assert_eq!(pod.should_restart(&container, exit_code), again, "{text}");
        }
    }
}
