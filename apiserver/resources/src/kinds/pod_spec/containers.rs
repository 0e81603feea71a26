//! Init, regular and ephemeral containers.

use std::collections::BTreeSet;

use kontiki_api::{
    field::{Error, Errors},
    names,
};

use super::{PodSpecContext, environment, mounts, probes, resource_claims, resources, security};
use crate::kinds::{field::Field, validation::Validate};

const PROTOCOLS: &[&str] = &["SCTP", "TCP", "UDP"];
const PULL_POLICIES: &[&str] = &["Always", "IfNotPresent", "Never"];
const TERMINATION_MESSAGE_POLICIES: &[&str] = &["File", "FallbackToLogsOnError"];
const RESTART_POLICIES: &[&str] = &["Always", "Never", "OnFailure"];
const RESTART_ACTIONS: &[&str] = &["Restart", "RestartAllContainers"];
const RESTART_RULES_MAX: usize = 20;
const EXIT_CODES_MAX: usize = 255;
const RESIZABLE_RESOURCES: &[&str] = &["cpu", "memory"];
const RESIZE_POLICIES: &[&str] = &["NotRequired", "RestartContainer"];
/// Fields that ephemeral containers cannot have.
const NOT_IN_EPHEMERAL_CONTAINERS: [&str; 9] = [
    "ports",
    "resources",
    "resizePolicy",
    "restartPolicy",
    "restartPolicyRules",
    "livenessProbe",
    "readinessProbe",
    "startupProbe",
    "lifecycle",
];

/// Validates all containers of a pod spec.
pub(super) fn validate(errors: &mut Errors, context: &PodSpecContext<'_>) {
    let regular = context.spec.child("containers");
    if regular.is_empty() {
        errors.required(&regular.path, "");
    }
    let mut names = BTreeSet::new();
    for container in regular.items() {
        validate_common(errors, context, &container);
        validate_unique_name(errors, &container, &mut names);
        probes::validate(errors, context, &container);
        validate_restart_policy(errors, &container, false);
    }
    let mut host_ports = BTreeSet::new();
    regular
        .items()
        .for_each(|container| validate_unique_host_ports(errors, &container, &mut host_ports));
    for container in context.spec.child("initContainers").items() {
        validate_common(errors, context, &container);
        validate_restart_policy(errors, &container, true);
        if !container.child("name").is_empty() || names.contains("") {
            validate_unique_name(errors, &container, &mut names);
        }
        validate_init_container(errors, context, &container);
    }
    validate_ephemeral_containers(errors, context, names);
}

fn validate_unique_name<'a>(
    errors: &mut Errors,
    container: &Field<'a>,
    names: &mut BTreeSet<&'a str>,
) {
    let name = container.child("name");
    if !names.insert(name.text()) {
        errors.push(Error::duplicate(&name.path, name.text()));
    }
}

/// Validates what all kinds of containers have in common.
fn validate_common(errors: &mut Errors, context: &PodSpecContext<'_>, container: &Field<'_>) {
    errors.validate_required_format(&container.child("name"), names::dns1123_label);
    errors.require_fields(container, &["image"]);
    errors.validate_required_enum(
        &container.child("terminationMessagePolicy"),
        TERMINATION_MESSAGE_POLICIES,
    );
    validate_ports(errors, &container.child("ports"));
    environment::validate(errors, container);
    mounts::validate(errors, container, &context.volumes);
    validate_pull_policy(errors, &container.child("imagePullPolicy"));
    let resources = container.child("resources");
    resources::validate_container_resources(errors, &resources);
    resource_claims::validate_container_claims(errors, &resources.child("claims"), &context.claims);
    validate_resize_policy(errors, context, &container.child("resizePolicy"));
    security::validate_security_context(
        errors,
        &container.child("securityContext"),
        context.has_host_users(),
    );
}

/// Validates an `imagePullPolicy`.
pub(super) fn validate_pull_policy(errors: &mut Errors, policy: &Field<'_>) {
    errors.validate_required_enum(policy, PULL_POLICIES);
}

/// Rejects whitespace around an image name. Pod templates are exempt, because they may use a blank
/// image as a placeholder.
pub(super) fn validate_image_whitespace(errors: &mut Errors, container: &Field<'_>) {
    let image = container.child("image");
    if image.text().trim() != image.text() {
        let detail = "must not have leading or trailing whitespace";
        errors.invalid(&image.path, image.text(), detail);
    }
}

fn validate_ports(errors: &mut Errors, ports: &Field<'_>) {
    let mut seen = BTreeSet::new();
    for port in ports.items() {
        let name = port.child("name");
        if !name.is_empty() {
            let messages = names::port_name(name.text());
            if messages.is_empty() && !seen.insert(name.text()) {
                errors.push(Error::duplicate(&name.path, name.text()));
            }
            errors.invalid_each(&name.path, name.text(), messages);
        }
        for field in ["containerPort", "hostPort"] {
            let value = port.child(field);
            match value.number().unwrap_or_default() {
                0 if field == "containerPort" => errors.required(&value.path, ""),
                0 => {}
                number => {
                    errors.validate_port_number(&value.path, number);
                }
            }
        }
        errors.validate_required_enum(&port.child("protocol"), PROTOCOLS);
    }
}

/// Each host port may be used once; `taken` collects them.
fn validate_unique_host_ports(
    errors: &mut Errors,
    container: &Field<'_>,
    taken: &mut BTreeSet<String>,
) {
    for port in container.child("ports").items() {
        let Some(number) = port.child("hostPort").number().filter(|number| *number != 0) else {
            continue;
        };
        let key =
            format!("{}/{}/{number}", port.child("protocol").text(), port.child("hostIP").text());
        if taken.contains(&key) {
            errors.push(Error::duplicate(&port.child("hostPort").path, key));
        } else {
            taken.insert(key);
        }
    }
}

/// With `hostNetwork`, host ports must equal container ports. A pod template may leave them out.
pub(super) fn validate_host_network_ports(errors: &mut Errors, context: &PodSpecContext<'_>) {
    if !context.spec.child("hostNetwork").is_true() {
        return;
    }
    for port in
        context.spec.child("containers").items().flat_map(|item| item.child("ports").items())
    {
        let number = |field: &str| port.child(field).number().unwrap_or_default();
        let (host, own) = (number("hostPort"), number("containerPort"));
        if (context.pod.is_some() || host != 0) && host != own {
            let detail = "must match `containerPort` when `hostNetwork` is true";
            errors.invalid(&port.child("hostPort").path, host, detail);
        }
    }
}

fn validate_resize_policy(errors: &mut Errors, context: &PodSpecContext<'_>, policies: &Field<'_>) {
    let mut seen = BTreeSet::new();
    let at = &policies.path;
    for policy in policies.items() {
        let (resource, restart) = (policy.child("resourceName"), policy.child("restartPolicy"));
        if !seen.insert(resource.text()) {
            errors.push(Error::duplicate(&policy.path, resource.text()));
        }
        for (field, known) in [(&resource, RESIZABLE_RESOURCES), (&restart, RESIZE_POLICIES)] {
            errors.validate_required_enum(&Field { path: at.clone(), value: field.value }, known);
        }
        if context.spec.child("restartPolicy").text() == "Never" && restart.text() != "NotRequired"
        {
            let detail = "must be 'NotRequired' when pod `restartPolicy` is 'Never'";
            errors.invalid(at, restart.text(), detail);
        }
    }
}

/// Validates `restartPolicy` and `restartPolicyRules` of a container.
fn validate_restart_policy(errors: &mut Errors, container: &Field<'_>, is_initial: bool) {
    let (policy, rules) = (container.child("restartPolicy"), container.child("restartPolicyRules"));
    if policy.is_set() {
        errors.validate_enum(&policy, RESTART_POLICIES);
    } else if !rules.is_empty() {
        errors.required(&policy.path, "must specify restartPolicy when restart rules are used");
        // Upstream does not validate the rules of an init container that has no `restartPolicy`.
        if is_initial {
            return;
        }
    }
    if rules.len() > RESTART_RULES_MAX {
        errors.push(Error::too_many(&rules.path, rules.len(), RESTART_RULES_MAX));
    }
    for rule in rules.items() {
        errors.validate_enum(&rule.child("action"), RESTART_ACTIONS);
        let codes = rule.child("exitCodes");
        if !codes.is_set() {
            errors.required(&codes.path, "must be specified");
            continue;
        }
        errors.validate_enum(&codes.child("operator"), &["In", "NotIn"]);
        let values = codes.child("values");
        if values.len() > EXIT_CODES_MAX {
            errors.push(Error::too_many(&values.path, values.len(), EXIT_CODES_MAX));
        }
    }
}

/// Only sidecars, which restart always, may have probes and lifecycle hooks.
fn validate_init_container(
    errors: &mut Errors,
    context: &PodSpecContext<'_>,
    container: &Field<'_>,
) {
    validate_unique_host_ports(errors, container, &mut BTreeSet::new());
    if container.child("restartPolicy").text() == "Always" {
        return probes::validate(errors, context, container);
    }
    for field in ["lifecycle", "livenessProbe", "readinessProbe", "startupProbe"] {
        if container.has(field) {
            let detail = "may not be set for init containers without restartPolicy=Always";
            errors.forbidden(&container.child(field).path, detail);
        }
    }
    for policy in container.child("resizePolicy").items() {
        let restart = policy.child("restartPolicy");
        if restart.text() == "RestartContainer" {
            let detail = "must not be set to 'RestartContainer' for non-sidecar initContainers";
            errors.invalid(&restart.path, restart.text(), detail);
        }
    }
}

fn validate_ephemeral_containers<'a>(
    errors: &mut Errors,
    context: &PodSpecContext<'a>,
    mut names: BTreeSet<&'a str>,
) {
    let others = names.clone();
    for container in context.spec.child("ephemeralContainers").items() {
        validate_common(errors, context, &container);
        validate_image_whitespace(errors, &container);
        validate_unique_name(errors, &container, &mut names);
        let target = container.child("targetContainerName");
        if !target.is_empty() && !others.contains(target.text()) {
            errors.push(Error::not_found(&target.path, target.text()));
        }
        let detail = "cannot be set for an Ephemeral Container";
        for value in NOT_IN_EPHEMERAL_CONTAINERS.map(|field| container.child(field)) {
            if !value.is_empty() {
                errors.forbidden(&value.path, detail);
            }
        }
        for mount in container.child("volumeMounts").items() {
            for value in ["subPath", "subPathExpr"].map(|field| mount.child(field)) {
                if !value.is_empty() {
                    errors.forbidden(&value.path, detail);
                }
            }
        }
    }
}
