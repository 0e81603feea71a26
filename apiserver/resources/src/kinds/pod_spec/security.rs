//! Security contexts of pods and containers.

use std::collections::BTreeSet;

use kontiki_api::{
    field::{Error, Errors},
    names,
};
use kontiki_json::Value;

use super::{all_containers, windows};
use crate::kinds::{
    field::Field,
    go_struct::{self, GoField, GoType},
    paths,
    validation::Validate,
};

const SYSCTL_BYTES_MAX: usize = 253;
const SYSCTL_PATTERN: &str =
    r"^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$";
/// Sysctls of the IPC namespace.
const IPC_SYSCTL_PREFIXES: [&str; 3] = ["fs.mqueue.", "kernel.msg", "kernel.shm"];
const PROFILE_TYPES: &[&str] = &["Localhost", "RuntimeDefault", "Unconfined"];
/// `PATH_MAX` of Linux without the final NUL.
const PATH_BYTES_MAX: usize = 4095;

const PROFILE: &[GoField] =
    &[("Type", "type", GoType::Text), ("LocalhostProfile", "localhostProfile", GoType::Optional)];
const SECURITY_CONTEXT: &[GoField] = &[
    (
        "Capabilities",
        "capabilities",
        GoType::Struct(&[("Add", "add", GoType::Optional), ("Drop", "drop", GoType::Optional)]),
    ),
    ("Privileged", "privileged", GoType::Optional),
    (
        "SELinuxOptions",
        "seLinuxOptions",
        GoType::Struct(&[
            ("User", "user", GoType::Text),
            ("Role", "role", GoType::Text),
            ("Type", "type", GoType::Text),
            ("Level", "level", GoType::Text),
        ]),
    ),
    (
        "WindowsOptions",
        "windowsOptions",
        GoType::Struct(&[
            ("GMSACredentialSpecName", "gmsaCredentialSpecName", GoType::Optional),
            ("GMSACredentialSpec", "gmsaCredentialSpec", GoType::Optional),
            ("RunAsUserName", "runAsUserName", GoType::Optional),
            ("HostProcess", "hostProcess", GoType::Optional),
        ]),
    ),
    ("RunAsUser", "runAsUser", GoType::Optional),
    ("RunAsGroup", "runAsGroup", GoType::Optional),
    ("RunAsNonRoot", "runAsNonRoot", GoType::Optional),
    ("ReadOnlyRootFilesystem", "readOnlyRootFilesystem", GoType::Optional),
    ("AllowPrivilegeEscalation", "allowPrivilegeEscalation", GoType::Optional),
    ("ProcMount", "procMount", GoType::Optional),
    ("SeccompProfile", "seccompProfile", GoType::Struct(PROFILE)),
    ("AppArmorProfile", "appArmorProfile", GoType::Struct(PROFILE)),
];

pub(super) fn validate_pod_security_context(errors: &mut Errors, spec: &Field<'_>) {
    let context = spec.child("securityContext");
    if !context.is_set() {
        return;
    }
    for field in ["fsGroup", "runAsUser", "runAsGroup"] {
        validate_id(errors, &context.child(field));
    }
    context.child("supplementalGroups").items().for_each(|group| validate_id(errors, &group));
    if spec.child("shareProcessNamespace").is_true() && spec.child("hostPID").is_true() {
        let detail = "ShareProcessNamespace and HostPID cannot both be enabled";
        errors.invalid(&context.path.child("shareProcessNamespace"), true, detail);
    }
    validate_sysctls(errors, &context.child("sysctls"), spec);
    errors
        .validate_enum_if_set(&context.child("fsGroupChangePolicy"), &["Always", "OnRootMismatch"]);
    validate_seccomp_profile(errors, &context.child("seccompProfile"));
    windows::validate_windows_options(errors, &context.child("windowsOptions"));
    validate_app_armor_profile(errors, &context.child("appArmorProfile"));
    errors.validate_enum_if_set(&context.child("supplementalGroupsPolicy"), &["Merge", "Strict"]);
    errors.validate_enum_if_set(&context.child("seLinuxChangePolicy"), &["Recursive"]);
}

/// Validates the security context of a container.
pub(super) fn validate_security_context(
    errors: &mut Errors,
    context: &Field<'_>,
    has_host_users: bool,
) {
    if !context.is_set() {
        return;
    }
    validate_id(errors, &context.child("runAsUser"));
    validate_id(errors, &context.child("runAsGroup"));
    let mount = context.child("procMount");
    errors.validate_enum_if_set(&mount, &["Default", "Unmasked"]);
    if has_host_users && mount.text() == "Unmasked" {
        let detail = "`hostUsers` must be false to use `Unmasked`";
        errors.invalid(&mount.path, mount.text(), detail);
    }
    validate_seccomp_profile(errors, &context.child("seccompProfile"));
    if context.child("allowPrivilegeEscalation").value == &Value::Bool(false) {
        let mut conflict = |what: &str| {
            let detail = format!("cannot set `allowPrivilegeEscalation` to false and {what}");
            errors.invalid(
                &context.path,
                go_struct::go_value(context.value, SECURITY_CONTEXT),
                &detail,
            );
        };
        if context.child("privileged").is_true() {
            conflict("`privileged` to true");
        }
        for capability in context.child("capabilities").child("add").items() {
            if capability.text() == "CAP_SYS_ADMIN" {
                conflict("`capabilities.Add` CAP_SYS_ADMIN");
            }
        }
    }
    windows::validate_windows_options(errors, &context.child("windowsOptions"));
    validate_app_armor_profile(errors, &context.child("appArmorProfile"));
}

/// Validates a user or group ID.
fn validate_id(errors: &mut Errors, field: &Field<'_>) {
    let range = 0..=i64::from(i32::MAX);
    if let Some(id) = field.number().filter(|id| !range.contains(id)) {
        errors.invalid(&field.path, id, &names::out_of_range(0, i32::MAX.into()));
    }
}

fn validate_seccomp_profile(errors: &mut Errors, profile: &Field<'_>) {
    if !profile.is_set() {
        return;
    }
    let (kind, name) = (profile.child("type"), profile.child("localhostProfile"));
    if kind.is_empty() {
        errors.required(&kind.path, "type is required when seccompProfile is set");
    } else {
        errors.validate_enum(&kind, PROFILE_TYPES);
    }
    if kind.text() != "Localhost" {
        if name.is_set() {
            let detail = "can only be set when seccomp type is Localhost";
            errors.invalid(&name.path, go_struct::go_value(profile.value, PROFILE), detail);
        }
    } else if name.is_set() {
        paths::validate_descending_path(errors, &name.path, name.text());
    } else {
        errors.required(&name.path, "must be set when seccomp type is Localhost");
    }
}

fn validate_app_armor_profile(errors: &mut Errors, profile: &Field<'_>) {
    if !profile.is_set() {
        return;
    }
    let (kind, name) = (profile.child("type"), profile.child("localhostProfile"));
    match kind.text() {
        "Localhost" => {
            let text = name.text();
            if text.trim() != text {
                errors.invalid(&name.path, text, "must not be padded with whitespace");
            } else if text.is_empty() {
                errors.required(&name.path, "must be set when AppArmor type is Localhost");
            }
            if text.len() > PATH_BYTES_MAX {
                errors.push(Error::too_long(&name.path, PATH_BYTES_MAX));
            }
        }
        "RuntimeDefault" | "Unconfined" => {
            if name.is_set() {
                let detail = "can only be set when AppArmor type is Localhost";
                errors.invalid(&name.path, name.text(), detail);
            }
        }
        "" => errors.required(&kind.path, "type is required when appArmorProfile is set"),
        other => errors.validate_enum_text(&kind.path, other, PROFILE_TYPES),
    }
}

/// Validates sysctls: their names, and that they are not the host's.
fn validate_sysctls(errors: &mut Errors, settings: &Field<'_>, spec: &Field<'_>) {
    let mut seen = BTreeSet::new();
    for field in settings.items().map(|setting| setting.child("name")) {
        let name = field.text();
        if name.is_empty() {
            errors.required(&field.path, "");
        } else if !is_sysctl(name) {
            let detail = format!(
                "must have at most {SYSCTL_BYTES_MAX} characters and match regex {SYSCTL_PATTERN}"
            );
            errors.invalid(&field.path, name, &detail);
        } else if seen.contains(name) {
            errors.push(Error::duplicate(&field.path, name));
        }
        seen.insert(name);
        let dotted = name.replace('/', ".");
        let of_ipc = dotted == "kernel.sem"
            || IPC_SYSCTL_PREFIXES.iter().any(|prefix| dotted.starts_with(prefix));
        if dotted.starts_with("net.") && spec.child("hostNetwork").is_true() {
            errors.invalid(&field.path, name, "may not be specified when 'hostNetwork' is true");
        } else if of_ipc && spec.child("hostIPC").is_true() {
            errors.invalid(&field.path, name, "may not be specified when 'hostIPC' is true");
        }
    }
}

/// Matches [`SYSCTL_PATTERN`].
fn is_sysctl(name: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let word = |word: &str| {
        let bytes = word.as_bytes();
        let ends = [bytes.first(), bytes.last()];
        ends.iter().all(|end| end.is_some_and(|byte| plain(*byte)))
            && bytes.iter().all(|byte| plain(*byte) || matches!(byte, b'-' | b'_'))
    };
    name.len() <= SYSCTL_BYTES_MAX && name.split(['.', '/']).all(word)
}

/// Without the host's user namespace, a pod cannot use the host's other namespaces or block
/// devices.
pub(super) fn validate_user_namespace(errors: &mut Errors, spec: &Field<'_>) {
    if spec.child("hostUsers").value != &Value::Bool(false) {
        return;
    }
    let detail = "when `hostUsers` is false";
    for (field, shown) in
        [("hostNetwork", "hostNetwork"), ("hostPID", "HostPID"), ("hostIPC", "HostIPC")]
    {
        if spec.child(field).is_true() {
            errors.forbidden(&spec.path.child(shown), detail);
        }
    }
    for devices in all_containers(spec).map(|container| container.child("volumeDevices")) {
        if !devices.is_empty() {
            errors.forbidden(&devices.path, detail);
        }
    }
}
