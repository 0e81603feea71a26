//! Windows pods, and the field `os`.

use kontiki_api::{
    field::{Error, Errors},
    names,
};

use super::all_containers;
use crate::kinds::{field::Field, validation::Validate};

const OPERATING_SYSTEMS: &[&str] = &["linux", "windows"];
const CREDENTIALS_BYTES_MAX: usize = 64 << 10;
const DOMAIN_BYTES_MAX: usize = 256;
const USER_BYTES_MAX: usize = 104;
const NOT_IN_USERS: &str = "\"/\\:;|=,+*?<>@[]";
const NOT_IN_NETBIOS: &str = "\\/:*?\"<>|";
/// Fields of a pod's security context that Windows pods cannot have.
const LINUX_POD_FIELDS: [&str; 5] = [
    "runAsUser",
    "runAsGroup",
    "supplementalGroups",
    "supplementalGroupsPolicy",
    "seLinuxChangePolicy",
];
/// Fields of a container's security context that Windows pods cannot have.
const LINUX_CONTAINER_FIELDS: [&str; 10] = [
    "appArmorProfile",
    "seLinuxOptions",
    "seccompProfile",
    "capabilities",
    "readOnlyRootFilesystem",
    "privileged",
    "allowPrivilegeEscalation",
    "procMount",
    "runAsUser",
    "runAsGroup",
];

/// Validates `os`, and that the pod has no fields of the other operating system.
pub(super) fn validate_os(errors: &mut Errors, spec: &Field<'_>) {
    let os = spec.child("os");
    let name = os.child("name");
    match name.text() {
        _ if !os.is_set() => {}
        "" => errors.required(&name.path, ""),
        "linux" => {
            let contexts = all_containers(spec).map(|container| container.child("securityContext"));
            for context in std::iter::once(spec.child("securityContext")).chain(contexts) {
                if context.has("windowsOptions") {
                    let detail = "windows options cannot be set for a linux pod";
                    errors.forbidden(&context.child("windowsOptions").path, detail);
                }
            }
        }
        "windows" => validate_no_linux_fields(errors, spec),
        other => errors.push(Error::not_supported(&os.path, other, OPERATING_SYSTEMS)),
    }
}

fn validate_no_linux_fields(errors: &mut Errors, spec: &Field<'_>) {
    let mut forbid = |field: Field<'_>| {
        if field.is_set() {
            errors.forbidden(&field.path, "cannot be set for a windows pod");
        }
    };
    let context = spec.child("securityContext");
    forbid(context.child("appArmorProfile"));
    forbid(context.child("seLinuxOptions"));
    forbid(spec.child("hostUsers"));
    // For these, false is the same as absent.
    ["hostPID", "hostIPC"]
        .map(|field| spec.child(field))
        .into_iter()
        .filter(Field::is_true)
        .for_each(&mut forbid);
    for field in ["seccompProfile", "fsGroup", "fsGroupChangePolicy", "sysctls"] {
        forbid(context.child(field));
    }
    forbid(spec.child("shareProcessNamespace"));
    LINUX_POD_FIELDS.iter().for_each(|field| forbid(context.child(field)));
    for context in all_containers(spec).map(|container| container.child("securityContext")) {
        LINUX_CONTAINER_FIELDS.iter().for_each(|field| forbid(context.child(field)));
    }
}

/// Either all containers of a pod are host processes or none is.
pub(super) fn validate_host_process(errors: &mut Errors, spec: &Field<'_>) {
    let flag =
        |context: &Field<'_>| context.child("windowsOptions").child("hostProcess").value.as_bool();
    let of_pod = flag(&spec.child("securityContext"));
    let (mut all, mut of_host) = (0, 0);
    for container in all_containers(spec) {
        all += 1;
        let context = container.child("securityContext");
        let own = flag(&context);
        if let (Some(of_pod), Some(own)) = (of_pod, own)
            && of_pod != own
        {
            let detail = format!(
                "pod hostProcess value must be identical if both are specified, was {of_pod}"
            );
            let path = context.path.child("windowsOptions").child("hostProcess");
            errors.invalid(&path, own, &detail);
        }
        of_host += usize::from(own.or(of_pod) == Some(true));
    }
    if of_host == 0 {
        return;
    }
    if of_host != all {
        let detail = "If pod contains any hostProcess containers then all containers must be \
                      HostProcess containers";
        errors.invalid(&spec.path, "", detail);
    }
    if !spec.child("hostNetwork").is_true() {
        let detail = "hostNetwork must be true if pod contains any hostProcess containers";
        errors.invalid(&spec.child("hostNetwork").path, false, detail);
    }
}

/// Validates `windowsOptions`.
pub(super) fn validate_windows_options(errors: &mut Errors, options: &Field<'_>) {
    errors
        .validate_format_if_set(&options.child("gmsaCredentialSpecName"), names::dns1123_subdomain);
    let credentials = options.child("gmsaCredentialSpec");
    if credentials.is_set() && credentials.text().is_empty() {
        errors.invalid(&credentials.path, "", "gmsaCredentialSpec cannot be an empty string");
    } else if credentials.text().len() > CREDENTIALS_BYTES_MAX {
        let detail = "gmsaCredentialSpec size must be under 64 KiB";
        errors.invalid(&credentials.path, credentials.text(), detail);
    }
    let user = options.child("runAsUserName");
    if user.is_set() {
        for message in user_name_errors(user.text()) {
            errors.invalid(&user.path, user.text(), &message);
        }
    }
}

/// Validates `[DOMAIN\]USER`.
fn user_name_errors(text: &str) -> Vec<String> {
    let single = |what: &str| vec![format!("runAsUserName {what}")];
    if text.is_empty() {
        return single("cannot be an empty string");
    }
    if text.contains(|c: char| c.is_ascii_control()) {
        return single("cannot contain control characters");
    }
    if text.matches('\\').count() > 1 {
        return single("cannot contain more than one backslash");
    }
    let (domain, user) = text.split_once('\\').map_or((None, text), |(d, u)| (Some(d), u));
    let mut messages = Vec::new();
    if domain.is_some_and(|domain| domain.len() >= DOMAIN_BYTES_MAX) {
        messages.push(format!("Domain length must be under {DOMAIN_BYTES_MAX} characters"));
    }
    if domain.is_some_and(|domain| !is_netbios(domain) && !is_domain(domain)) {
        messages.push("Domain doesn't match the NetBios nor the DNS format".to_owned());
    }
    if user.is_empty() {
        messages.push("User cannot be empty".to_owned());
    } else if user.len() > USER_BYTES_MAX {
        messages.push(format!("User length must not be longer than {USER_BYTES_MAX} characters"));
    }
    if !user.is_empty() && user.chars().all(|c| matches!(c, '.' | ' ')) {
        messages.push("User cannot contain only periods or spaces".to_owned());
    }
    if user.contains(|c| NOT_IN_USERS.contains(c)) {
        messages
            .push(r#"User cannot contain the following characters: "/\:;|=,+*?<>@[]"#.to_owned());
    }
    messages.into_iter().map(|what| format!("runAsUserName's {what}")).collect()
}

fn is_netbios(domain: &str) -> bool {
    (1..=15).contains(&domain.chars().count())
        && !domain.starts_with('.')
        && !domain.contains(|c| NOT_IN_NETBIOS.contains(c))
}

fn is_domain(domain: &str) -> bool {
    names::dns1123_subdomain(&domain.to_ascii_lowercase()).is_empty()
}

#[cfg(test)]
mod tests {
    use super::user_name_errors;

    #[test]
    fn windows_user_names_are_validated() {
        for good in ["ContainerUser", r"NT AUTHORITY\Local Service", r"corp.example.com\a.b"] {
            assert!(user_name_errors(good).is_empty(), "{good}");
        }
        let cases = [
            ("", "runAsUserName cannot be an empty string"),
            (r"a\b\c", "runAsUserName cannot contain more than one backslash"),
            (r"a:b\c", "runAsUserName's Domain doesn't match the NetBios nor the DNS format"),
            ("...", "runAsUserName's User cannot contain only periods or spaces"),
            (r"a\", "runAsUserName's User cannot be empty"),
        ];
        for (user, expected) in cases {
            assert_eq!(user_name_errors(user), [expected], "{user}");
        }
    }
}
