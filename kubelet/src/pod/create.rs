//! Converts a pod to the CRI configuration of its sandbox and containers. Pure.

#[cfg(test)]
mod fields;
mod mounts;
mod names;
mod security;

use std::{
    collections::{BTreeMap, HashMap},
    path::PathBuf,
};

use k8s_cri::v1 as cri;
use k8s_openapi::api::core::v1::{Container, Pod};
use kontiki_api::{Object, time::seconds_or_zero};
use kontiki_kubelet_core::{environment::expand::expand, labels, spec::PodExt};
pub use mounts::{PlannedMount, SubPath, devices, mount_points, mounts, needs_recursive_read_only};
pub use names::{dns_config, hosts_file, node_dns};
pub use security::apparmor_profile;

use crate::{
    node::{cgroup_settings, host_ports},
    options::Options,
    resources::cgroup,
};

pub const DEFAULT_TERMINATION_PATH: &str = "/dev/termination-log";

fn pod_labels(pod: &Pod) -> HashMap<String, String> {
    HashMap::from([
        (labels::POD_NAME.to_owned(), pod.name().to_owned()),
        (labels::POD_NAMESPACE.to_owned(), pod.namespace().to_owned()),
        (labels::POD_UID.to_owned(), pod.uid().to_owned()),
    ])
}

/// The sandbox configuration of a pod. The errors are those of Kubernetes.
pub fn sandbox_config(
    options: &Options,
    pod: &Pod,
    attempt: u32,
    dns: cri::DnsConfig,
    cgroup_parent: String,
    isolation: &Isolation,
) -> Result<cri::PodSandboxConfig, String> {
    let spec = pod.pod_spec();
    // Labels of the pod must not override those by which the kubelet finds its sandboxes.
    let mut labels: HashMap<String, String> =
        pod.metadata.labels.clone().unwrap_or_default().into_iter().collect();
    labels.extend(pod_labels(pod));
    let mut annotations: HashMap<String, String> =
        pod.metadata.annotations.clone().unwrap_or_default().into_iter().collect();
    let grace =
        spec.termination_grace_period_seconds.map_or_else(|| pod.grace_period(), seconds_or_zero);
    annotations.insert(labels::GRACE_PERIOD.to_owned(), grace.as_secs().to_string());
    let sysctls = spec.security_context.as_ref().and_then(|security| security.sysctls.clone());
    let mut config = cri::PodSandboxConfig {
        metadata: Some(cri::PodSandboxMetadata {
            name: pod.name().to_owned(),
            uid: pod.uid().to_owned(),
            namespace: pod.namespace().to_owned(),
            attempt,
        }),
        // On the host's network the pod has the node's hostname.
        hostname: if pod.is_host_network() {
            String::new()
        } else {
            names::kernel_hostname(pod, &options.cluster_domain)?
        },
        log_directory: log_directory(options, pod).display().to_string(),
        dns_config: Some(dns),
        port_mappings: Vec::new(),
        labels,
        annotations,
        linux: Some(cri::LinuxPodSandboxConfig {
            cgroup_parent,
            security_context: Some(security::sandbox(pod, isolation)),
            sysctls: sysctls.into_iter().flatten().map(|one| (one.name, one.value)).collect(),
            resources: Some(sandbox_resources(pod)),
            ..cri::LinuxPodSandboxConfig::default()
        }),
        windows: None,
    };
    host_ports::configure(options, pod, &mut config);
    Ok(config)
}

/// Returns the combined resources of a pod's containers. VM-based runtimes use them to size the VM.
fn sandbox_resources(pod: &Pod) -> cri::LinuxContainerResources {
    let mut pod = pod.clone();
    pod.spec.get_or_insert_default().overhead = None;
    let settings = cgroup_settings::for_pod(&pod);
    cri::LinuxContainerResources {
        cpu_shares: settings.cpu_shares,
        cpu_period: cgroup::PERIOD_MICROSECONDS,
        cpu_quota: settings.cpu_quota.unwrap_or(0),
        memory_limit_in_bytes: settings.memory.unwrap_or(0),
        ..cri::LinuxContainerResources::default()
    }
}

pub fn log_directory(options: &Options, pod: &Pod) -> PathBuf {
    options.paths().pod_logs(pod.namespace(), pod.name(), pod.uid())
}

/// Isolation that depends on the runtime and the node, not only on the pod's spec.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Isolation {
    /// The runtime handler of the pod's RuntimeClass; empty for the default handler.
    pub handler: String,
    /// The first user id of the pod's user namespace; `None` without one.
    pub first_user_id: Option<u32>,
    /// Whether the handler supports recursive read-only mounts.
    pub recursive_read_only: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct ImageUser<'a> {
    /// Its id, if the image has a numeric user.
    pub uid: Option<i64>,
    /// Its name, if the image has a named user.
    pub name: &'a str,
}

/// The input of a container's configuration, besides the pod.
pub struct ContainerInputs<'a> {
    pub attempt: u32,
    /// The container whose process namespace it joins, by id.
    pub target: Option<String>,
    /// The runtime's id of its image.
    pub image_id: String,
    pub environment: Vec<(String, String)>,
    pub mounts: Vec<cri::Mount>,
    pub devices: Vec<cri::Device>,
    /// Annotations of its device plugins.
    pub annotations: BTreeMap<String, String>,
    /// Names of its devices in the Container Device Interface.
    pub cdi_devices: Vec<String>,
    /// Groups that own the pod's PersistentVolumes.
    pub volume_groups: Vec<i64>,
    pub node_memory: i64,
    pub image_user: ImageUser<'a>,
    pub isolation: &'a Isolation,
    /// Files of this machine with processor temperatures, which are masked.
    pub thermal_throttles: &'a [String],
}

/// The configuration of a container. The errors are those of Kubernetes, for
/// `CreateContainerConfigError`.
pub fn container_config(
    options: &Options,
    pod: &Pod,
    container: &Container,
    inputs: ContainerInputs<'_>,
) -> Result<cri::ContainerConfig, String> {
    security::verify_run_as_non_root(pod, container, inputs.image_user)?;
    let mut security = security::container(pod, container, &inputs, options)?;
    let environment: HashMap<&str, &str> =
        inputs.environment.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    let expanded = |words: Option<&Vec<String>>| -> Vec<String> {
        let lookup = |name: &str| environment.get(name).map(|value| (*value).to_owned());
        words.into_iter().flatten().map(|word| expand(word, lookup)).collect()
    };
    let termination_path = container
        .termination_message_path
        .clone()
        .filter(|path| !path.is_empty())
        .unwrap_or_else(|| DEFAULT_TERMINATION_PATH.to_owned());
    let policy = container.termination_message_policy.clone().unwrap_or_else(|| "File".to_owned());
    let mut labels = pod_labels(pod);
    labels.insert(labels::CONTAINER_NAME.to_owned(), container.name.clone());
    let mut annotations: HashMap<String, String> = inputs.annotations.into_iter().collect();
    annotations.extend([
        (labels::RESTART_COUNT.to_owned(), inputs.attempt.to_string()),
        (labels::IMAGE.to_owned(), container.image.clone().unwrap_or_default()),
        (labels::TERMINATION_PATH.to_owned(), termination_path),
        (labels::TERMINATION_POLICY.to_owned(), policy),
        (labels::GRACE_PERIOD.to_owned(), pod.grace_period().as_secs().to_string()),
    ]);
    let (command, args) = (expanded(container.command.as_ref()), expanded(container.args.as_ref()));
    if let (Some(target), Some(namespaces)) = (inputs.target, &mut security.namespace_options) {
        namespaces.pid = cri::NamespaceMode::Target.into();
        namespaces.target_id = target;
    }
    let mounts = security::with_id_mappings(pod, container, inputs.mounts, &security);
    let key_value = |(key, value)| cri::KeyValue { key, value };
    Ok(cri::ContainerConfig {
        metadata: Some(cri::ContainerMetadata {
            name: container.name.clone(),
            attempt: inputs.attempt,
        }),
        image: Some(cri::ImageSpec {
            image: inputs.image_id,
            user_specified_image: container.image.clone().unwrap_or_default(),
            ..cri::ImageSpec::default()
        }),
        command,
        args,
        working_dir: container.working_dir.clone().unwrap_or_default(),
        envs: inputs.environment.into_iter().map(key_value).collect(),
        mounts,
        devices: inputs.devices,
        cdi_devices: inputs.cdi_devices.into_iter().map(|name| cri::CdiDevice { name }).collect(),
        labels,
        annotations,
        log_path: format!("{}/{}.log", container.name, inputs.attempt),
        stdin: container.stdin == Some(true),
        stdin_once: container.stdin_once == Some(true),
        tty: container.tty == Some(true),
        linux: Some(cri::LinuxContainerConfig {
            resources: Some(cgroup::container_resources(pod, container, inputs.node_memory)),
            security_context: Some(security),
        }),
        ..cri::ContainerConfig::default()
    })
}
