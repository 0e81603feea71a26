//! Security contexts for the runtime: users, groups, capabilities, namespaces, security modules.
//! Pure.

use k8s_cri::v1 as cri;
use k8s_openapi::api::core::v1::{
    AppArmorProfile, Container, Pod, PodSecurityContext, SELinuxOptions, SeccompProfile,
    SecurityContext,
};
use kontiki_kubelet_core::spec::{PodExt, annotation};

use super::{ContainerInputs, ImageUser, Isolation};
use crate::{options::Options, pod::user_namespaces, volumes::image};

const MASKED_PATHS: &[&str] = &[
    "/proc/asound",
    "/proc/acpi",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/sys/firmware",
    "/sys/devices/virtual/powercap",
];
const READONLY_PATHS: &[&str] =
    &["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];
/// The deprecated annotation with a container's AppArmor profile.
const APPARMOR_ANNOTATION: &str = "container.apparmor.security.beta.kubernetes.io/";

/// The namespaces of a pod's sandbox and containers.
pub(super) fn namespaces(pod: &Pod, isolation: &Isolation) -> cri::NamespaceOption {
    let spec = pod.pod_spec();
    let of_the_node = |on: Option<bool>, else_: cri::NamespaceMode| -> i32 {
        if on == Some(true) { cri::NamespaceMode::Node.into() } else { else_.into() }
    };
    let processes = if spec.share_process_namespace == Some(true) {
        cri::NamespaceMode::Pod
    } else {
        cri::NamespaceMode::Container
    };
    cri::NamespaceOption {
        network: of_the_node(spec.host_network, cri::NamespaceMode::Pod),
        pid: of_the_node(spec.host_pid, processes),
        ipc: of_the_node(spec.host_ipc, cri::NamespaceMode::Pod),
        userns_options: Some(user_namespaces::namespace(isolation.first_user_id)),
        ..cri::NamespaceOption::default()
    }
}

/// Adds id mappings to mounts, so that files have the same owners as without a user namespace.
/// Image volumes have none: the kernel cannot map the ids of an overlay file system.
pub(super) fn with_id_mappings(
    pod: &Pod,
    container: &Container,
    mut mounts: Vec<cri::Mount>,
    security: &cri::LinuxContainerSecurityContext,
) -> Vec<cri::Mount> {
    let is_image = |path: &str| {
        let mut all = container.volume_mounts.iter().flatten();
        all.any(|one| one.mount_path == path && image::source(pod, &one.name).is_some())
    };
    let namespaces = security.namespace_options.as_ref();
    if let Some(users) = namespaces.and_then(|namespaces| namespaces.userns_options.as_ref()) {
        for mount in mounts.iter_mut().filter(|mount| !is_image(&mount.container_path)) {
            mount.uid_mappings.clone_from(&users.uids);
            mount.gid_mappings.clone_from(&users.gids);
        }
    }
    mounts
}

pub(super) fn sandbox(pod: &Pod, isolation: &Isolation) -> cri::LinuxSandboxSecurityContext {
    let of_pod = pod.pod_spec().security_context.clone().unwrap_or_default();
    let run_as_user = of_pod.run_as_user.map(number);
    cri::LinuxSandboxSecurityContext {
        namespace_options: Some(namespaces(pod, isolation)),
        selinux_options: selinux(of_pod.se_linux_options.as_ref()),
        // Runtimes refuse a group without a user.
        run_as_group: run_as_user.and(of_pod.run_as_group.map(number)),
        run_as_user,
        privileged: has_privileged_container(pod),
        seccomp: Some(cri::SecurityProfile {
            profile_type: cri::security_profile::ProfileType::RuntimeDefault.into(),
            localhost_ref: String::new(),
        }),
        supplemental_groups: supplemental_groups(&of_pod),
        supplemental_groups_policy: supplemental_groups_policy(&of_pod),
        ..cri::LinuxSandboxSecurityContext::default()
    }
}

/// Whether the sandbox has to be privileged: runtimes run privileged containers only in such a
/// sandbox.
fn has_privileged_container(pod: &Pod) -> bool {
    let declared = pod.init_containers().iter().chain(&pod.pod_spec().containers);
    let ephemeral = pod.ephemeral_containers().iter();
    let mut all = declared
        .map(|container| &container.security_context)
        .chain(ephemeral.map(|container| &container.security_context));
    all.any(|security| security.as_ref().is_some_and(|own| own.privileged == Some(true)))
}

fn number(value: i64) -> cri::Int64Value {
    cri::Int64Value { value }
}

fn supplemental_groups(of_pod: &PodSecurityContext) -> Vec<i64> {
    of_pod.supplemental_groups.iter().flatten().copied().chain(of_pod.fs_group).collect()
}

fn supplemental_groups_policy(of_pod: &PodSecurityContext) -> i32 {
    match of_pod.supplemental_groups_policy.as_deref() {
        Some("Strict") => cri::SupplementalGroupsPolicy::Strict.into(),
        _ => cri::SupplementalGroupsPolicy::Merge.into(),
    }
}

fn selinux(options: Option<&SELinuxOptions>) -> Option<cri::SeLinuxOption> {
    let SELinuxOptions { level, role, type_, user } = options?.clone();
    let [level, role, r#type, user] = [level, role, type_, user].map(Option::unwrap_or_default);
    Some(cri::SeLinuxOption { user, role, r#type, level })
}

fn seccomp(
    profile: Option<&SeccompProfile>,
    options: &Options,
) -> Result<cri::SecurityProfile, String> {
    use cri::security_profile::ProfileType;
    let (kind, localhost_ref) = match profile.map(|profile| profile.type_.as_str()) {
        Some("RuntimeDefault") => (ProfileType::RuntimeDefault, String::new()),
        Some("Localhost") => {
            let name = profile.and_then(|profile| profile.localhost_profile.as_deref());
            let name = name.filter(|name| !name.is_empty()).ok_or(
                "localhostProfile must be set if seccompProfile type is Localhost.".to_owned(),
            )?;
            (ProfileType::Localhost, options.paths().seccomp_profile(name).display().to_string())
        }
        None if options.seccomp_default => (ProfileType::RuntimeDefault, String::new()),
        _ => (ProfileType::Unconfined, String::new()),
    };
    Ok(cri::SecurityProfile { profile_type: kind.into(), localhost_ref })
}

/// The AppArmor profile of a container, from the container, the annotation or the pod.
pub fn apparmor_profile(pod: &Pod, container: &Container) -> Option<AppArmorProfile> {
    let own = container.security_context.as_ref();
    let of_pod = pod.pod_spec().security_context.as_ref();
    own.and_then(|security| security.app_armor_profile.clone())
        .or_else(|| {
            let named = annotation(pod, &format!("{APPARMOR_ANNOTATION}{}", container.name))?;
            let (kind, name) = match named {
                "runtime/default" => ("RuntimeDefault", None),
                "unconfined" => ("Unconfined", None),
                other => ("Localhost", Some(other.strip_prefix("localhost/")?.to_owned())),
            };
            Some(AppArmorProfile { type_: kind.to_owned(), localhost_profile: name })
        })
        .or_else(|| of_pod.and_then(|security| security.app_armor_profile.clone()))
}

fn apparmor(profile: Option<AppArmorProfile>) -> Result<Option<cri::SecurityProfile>, String> {
    use cri::security_profile::ProfileType;
    let Some(profile) = profile else { return Ok(None) };
    let (kind, localhost_ref) = match profile.type_.as_str() {
        "RuntimeDefault" => (ProfileType::RuntimeDefault, String::new()),
        "Unconfined" => (ProfileType::Unconfined, String::new()),
        "Localhost" => (
            ProfileType::Localhost,
            profile.localhost_profile.ok_or("missing localhost apparmor profile name")?,
        ),
        other => return Err(format!("unknown apparmor profile type: {other:?}")),
    };
    Ok(Some(cri::SecurityProfile { profile_type: kind.into(), localhost_ref }))
}

/// Refuses a container with `runAsNonRoot` that would run as root. The errors are those of
/// Kubernetes.
pub(super) fn verify_run_as_non_root(
    pod: &Pod,
    container: &Container,
    image: ImageUser<'_>,
) -> Result<(), String> {
    let own = container.security_context.clone().unwrap_or_default();
    let of_pod = pod.pod_spec().security_context.clone().unwrap_or_default();
    if own.run_as_non_root.or(of_pod.run_as_non_root) != Some(true) {
        return Ok(());
    }
    let whose = format!("(pod: {:?}, container: {})", pod.log_name(), container.name);
    match own.run_as_user.or(of_pod.run_as_user) {
        Some(0) => Err(format!("container's runAsUser breaks non-root policy {whose}")),
        Some(_) => Ok(()),
        None if image.uid.is_none() && !image.name.is_empty() => Err(format!(
            "container has runAsNonRoot and image has non-numeric user ({}), cannot verify user is non-root {whose}",
            image.name
        )),
        None if image.uid.unwrap_or(0) == 0 => {
            Err(format!("container has runAsNonRoot and image will run as root {whose}"))
        }
        None => Ok(()),
    }
}

pub(super) fn container(
    pod: &Pod,
    container: &Container,
    inputs: &ContainerInputs<'_>,
    options: &Options,
) -> Result<cri::LinuxContainerSecurityContext, String> {
    let own: SecurityContext = container.security_context.clone().unwrap_or_default();
    let of_pod = pod.pod_spec().security_context.clone().unwrap_or_default();
    let privileged = own.privileged == Some(true);
    let masks_paths = !privileged && own.proc_mount.as_deref() != Some("Unmasked");
    let if_masked = |paths: &[&str]| -> Vec<String> {
        paths.iter().filter(|_| masks_paths).map(|path| (*path).to_owned()).collect()
    };
    let mut masked_paths = if_masked(MASKED_PATHS);
    masked_paths.extend(inputs.thermal_throttles.iter().filter(|_| masks_paths).cloned());
    let image = inputs.image_user;
    let capabilities = own.capabilities.clone().unwrap_or_default();
    let profile = own.seccomp_profile.as_ref().or(of_pod.seccomp_profile.as_ref());
    // The image's user is sent as well: runtimes refuse a group without a user.
    let (run_as_user, run_as_username) = match own.run_as_user.or(of_pod.run_as_user) {
        Some(uid) => (Some(uid), ""),
        None if image.uid.is_none() && !image.name.is_empty() => (None, image.name),
        None => (Some(image.uid.unwrap_or(0)), ""),
    };
    Ok(cri::LinuxContainerSecurityContext {
        capabilities: Some(cri::Capability {
            add_capabilities: capabilities.add.unwrap_or_default(),
            drop_capabilities: capabilities.drop.unwrap_or_default(),
            add_ambient_capabilities: Vec::new(),
        }),
        privileged,
        namespace_options: Some(namespaces(pod, inputs.isolation)),
        selinux_options: selinux(
            own.se_linux_options.as_ref().or(of_pod.se_linux_options.as_ref()),
        ),
        run_as_user: run_as_user.map(number),
        run_as_username: run_as_username.to_owned(),
        run_as_group: own.run_as_group.or(of_pod.run_as_group).map(number),
        readonly_rootfs: own.read_only_root_filesystem == Some(true),
        supplemental_groups: [supplemental_groups(&of_pod), inputs.volume_groups.clone()].concat(),
        supplemental_groups_policy: supplemental_groups_policy(&of_pod),
        no_new_privs: own.allow_privilege_escalation == Some(false),
        masked_paths,
        readonly_paths: if_masked(READONLY_PATHS),
        seccomp: (!privileged).then(|| seccomp(profile, options)).transpose()?,
        apparmor: apparmor(apparmor_profile(pod, container))?,
        ..cri::LinuxContainerSecurityContext::default()
    })
}
