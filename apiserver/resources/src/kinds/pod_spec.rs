//! The specs of pods and pod templates: defaults, validation and warnings.
//!
//! Errors are in upstream's order and have upstream's paths, even odd ones: clients compare them.

mod affinity;
mod annotations;
mod containers;
mod defaults;
mod disabled_fields;
mod environment;
mod mounts;
mod probes;
mod resource_claims;
mod resources;
mod security;
mod volumes;
mod warnings;
mod windows;

use std::collections::{BTreeMap, BTreeSet};

use kontiki_api::{
    field::{Error, Errors},
    names,
};
use kontiki_json::Value;

pub(super) use annotations::{
    app_armor_warnings, apply_app_armor_version_skew, drop_init_container_annotations,
    validate_annotation_updates,
};
pub(super) use defaults::set_defaults;
pub(super) use disabled_fields::drop_disabled_fields;
pub(super) use resources::set_pod_level_request_defaults;
pub(super) use warnings::{name_warning, pod_warnings, template_warnings};

use super::{field::Field, validation::Validate};

const RESTART_POLICIES: &[&str] = &["Always", "OnFailure", "Never"];
const DNS_POLICIES: &[&str] = &["ClusterFirstWithHostNet", "ClusterFirst", "Default", "None"];
const PREEMPTION_POLICIES: &[&str] = &["PreemptLowerPriority", "Never"];
const NAMESERVERS_MAX: usize = 3;
const SEARCHES_MAX: usize = 32;
const SEARCH_BYTES_MAX: usize = 2048;
const HOSTNAME_BYTES_MAX: usize = 64;

/// What validators of parts of the spec need to know of the rest.
struct PodSpecContext<'a> {
    spec: Field<'a>,
    /// The metadata of the pod; `None` for a pod template.
    pod: Option<&'a Field<'a>>,
    /// Valid volumes by name.
    volumes: BTreeMap<&'a str, &'a Value>,
    /// Names of resource claims.
    claims: BTreeSet<&'a str>,
}

impl PodSpecContext<'_> {
    /// Whether the pod uses the host's user namespace.
    fn has_host_users(&self) -> bool {
        self.spec.child("hostUsers").value != &Value::Bool(false)
    }
}

/// Init, regular and ephemeral containers.
fn all_containers<'a>(spec: &Field<'a>) -> impl Iterator<Item = Field<'a>> + use<'a> {
    let lists = ["initContainers", "containers", "ephemeralContainers"];
    lists.map(|list| spec.child(list)).into_iter().flat_map(|list| list.items())
}

/// Validates the spec of a pod, whose metadata is `pod`, or of a pod template.
fn validate_pod_spec(errors: &mut Errors, spec: &Field<'_>, pod: Option<&Field<'_>>) {
    if !spec.has("terminationGracePeriodSeconds") {
        errors.required(&spec.child("terminationGracePeriodSeconds").path, "");
    }
    let volumes = volumes::validate(errors, &spec.child("volumes"), pod);
    let claims = resource_claims::validate(errors, &spec.child("resourceClaims"), pod);
    let context = PodSpecContext { spec: spec.clone(), pod, volumes, claims };
    containers::validate(errors, &context);
    resources::validate_pod_resources(errors, &context);
    containers::validate_host_network_ports(errors, &context);
    errors.validate_required_enum(&spec.child("restartPolicy"), RESTART_POLICIES);
    errors.validate_required_enum(&spec.child("dnsPolicy"), DNS_POLICIES);
    errors.validate_labels(&spec.child("nodeSelector"));
    security::validate_pod_security_context(errors, spec);
    affinity::validate(errors, &spec.child("affinity"));
    validate_dns(errors, spec);
    for gate in spec.child("readinessGates").items() {
        errors.validate_format(&gate.child("conditionType"), names::qualified_name);
    }
    validate_scheduling_gates(errors, &spec.child("schedulingGates"));
    affinity::validate_topology_spread_constraints(
        errors,
        &spec.child("topologySpreadConstraints"),
    );
    windows::validate_host_process(errors, spec);
    security::validate_user_namespace(errors, spec);
    validate_hostname_override(errors, spec);
    validate_scalar_fields(errors, spec);
    let overhead = spec.child("overhead");
    resources::validate_overhead(errors, &overhead);
    windows::validate_os(errors, spec);
    environment::validate_file_key_volumes(errors, spec);
}

/// Validates a pod, new or updated.
pub(super) fn validate_pod(errors: &mut Errors, pod: &Field<'_>) {
    let (metadata, spec) = (pod.child("metadata"), pod.child("spec"));
    annotations::validate(errors, &metadata.child("annotations"), &spec);
    validate_pod_spec(errors, &spec, Some(&metadata));
    if spec.child("serviceAccountName").is_empty() {
        for volume in spec.child("volumes").items() {
            let sources = volume.child("projected").child("sources").items();
            for token in sources.map(|source| source.child("serviceAccountToken")) {
                if token.is_set() {
                    let detail = "must not be specified when serviceAccountName is not set";
                    errors.forbidden(&token.path, detail);
                }
            }
        }
    }
    for list in ["containers", "initContainers"] {
        spec.child(list)
            .items()
            .for_each(|container| containers::validate_image_whitespace(errors, &container));
    }
}

/// Validates what is checked only when a pod is created.
pub(super) fn validate_new_pod(errors: &mut Errors, pod: &Field<'_>) {
    let spec = pod.child("spec");
    if !spec.child("ephemeralContainers").is_empty() {
        errors.forbidden(&spec.child("ephemeralContainers").path, "cannot be set on create");
    }
    if !spec.child("nodeName").is_empty() && !spec.child("schedulingGates").is_empty() {
        let detail = "cannot be set until all schedulingGates have been cleared";
        errors.forbidden(&spec.child("nodeName").path, detail);
    }
    annotations::validate_matches_fields(
        errors,
        &pod.child("metadata").child("annotations"),
        &spec,
    );
}

/// Validates the labels and annotations of a pod template.
pub(super) fn validate_template_metadata(errors: &mut Errors, template: &Field<'_>) {
    let metadata = template.child("metadata");
    // Upstream leaves `metadata` out of these paths.
    let labels = Field { path: template.path.child("labels"), ..metadata.child("labels") };
    let annotations_field =
        Field { path: template.path.child("annotations"), ..metadata.child("annotations") };
    errors.validate_labels(&labels);
    errors.validate_annotations(&annotations_field);
    annotations::validate(errors, &annotations_field, &template.child("spec"));
}

/// Validates a pod template.
pub(super) fn validate_template(errors: &mut Errors, template: &Field<'_>) {
    let spec = template.child("spec");
    validate_template_metadata(errors, template);
    validate_pod_spec(errors, &spec, None);
    annotations::validate_matches_fields(
        errors,
        &template.child("metadata").child("annotations"),
        &spec,
    );
    if !spec.child("ephemeralContainers").is_empty() {
        let detail = "ephemeral containers not allowed in pod template";
        errors.forbidden(&spec.child("ephemeralContainers").path, detail);
    }
}

fn validate_dns(errors: &mut Errors, spec: &Field<'_>) {
    let config = spec.child("dnsConfig");
    let servers = config.child("nameservers");
    if spec.child("dnsPolicy").text() == "None" {
        if !config.is_set() {
            return errors
                .required(&config.path, "must provide `dnsConfig` when `dnsPolicy` is None");
        }
        if servers.is_empty() {
            let detail = "must provide at least one DNS nameserver when `dnsPolicy` is None";
            return errors.required(&servers.path, detail);
        }
    }
    if servers.len() > NAMESERVERS_MAX {
        let detail = format!("must not have more than {NAMESERVERS_MAX} nameservers");
        errors.invalid(&servers.path, servers.value.clone(), &detail);
    }
    servers.items().for_each(|server| errors.validate_format(&server, names::ip_address));
    let searches = config.child("searches");
    if searches.len() > SEARCHES_MAX {
        let detail = format!("must not have more than {SEARCHES_MAX} search paths");
        errors.invalid(&searches.path, searches.value.clone(), &detail);
    }
    // The total length counts a space after each search path.
    let bytes: usize = searches.items().map(|search| search.text().len() + 1).sum();
    if bytes > SEARCH_BYTES_MAX + 1 {
        let detail = format!(
            "must not have more than {SEARCH_BYTES_MAX} characters (including spaces) in the \
             search list"
        );
        errors.invalid(&searches.path, searches.value.clone(), &detail);
    }
    for search in searches.items().filter(|search| search.text() != ".") {
        let domain = search.text().strip_suffix('.').unwrap_or(search.text());
        errors.invalid_each(&search.path, domain, names::search_domain(domain));
    }
    for option in config.child("options").items() {
        if option.child("name").is_empty() {
            errors.required(&option.path, "must not be empty");
        }
    }
}

fn validate_scheduling_gates(errors: &mut Errors, gates: &Field<'_>) {
    let mut seen = BTreeSet::new();
    for gate in gates.items() {
        let name = gate.child("name").text();
        errors.invalid_each(&gate.path, name, names::qualified_name(name));
        if !seen.insert(name) {
            errors.push(Error::duplicate(&gate.path, name));
        }
    }
}

fn validate_hostname_override(errors: &mut Errors, spec: &Field<'_>) {
    let name = spec.child("hostnameOverride");
    if !name.is_set() {
        return;
    }
    for other in ["setHostnameAsFQDN", "hostNetwork"] {
        if spec.child(other).is_true() {
            errors.forbidden(&name.path, &format!("may not be specified when {other} is true"));
        }
    }
    if name.text().len() > HOSTNAME_BYTES_MAX {
        errors.push(Error::too_long(&name.path, HOSTNAME_BYTES_MAX));
    }
    errors.validate_format(&name, names::dns1123_subdomain);
}

/// Validates names, the deadline, tolerations and host aliases, in upstream's order.
fn validate_scalar_fields(errors: &mut Errors, spec: &Field<'_>) {
    errors.validate_optional_format(&spec.child("serviceAccountName"), names::dns1123_subdomain);
    errors.validate_optional_format(&spec.child("nodeName"), names::dns1123_subdomain);
    let deadline = spec.child("activeDeadlineSeconds");
    if let Some(seconds) = deadline.number()
        && !(1..=i64::from(i32::MAX)).contains(&seconds)
    {
        errors.invalid(&deadline.path, seconds, &names::out_of_range(1, i32::MAX.into()));
    }
    errors.validate_optional_format(&spec.child("hostname"), names::dns1123_label);
    errors.validate_optional_format(&spec.child("subdomain"), names::dns1123_label);
    super::tolerations::validate(errors, &spec.child("tolerations"));
    for alias in spec.child("hostAliases").items() {
        errors.validate_format(&alias.child("ip"), names::ip_address);
        let hostnames = alias.child("hostnames");
        hostnames.items().for_each(|name| errors.validate_format(&name, names::dns1123_subdomain));
    }
    let class = spec.child("priorityClassName");
    errors.validate_optional_format(&class, names::dns1123_subdomain);
    errors.validate_format_if_set(&spec.child("runtimeClassName"), names::dns1123_subdomain);
    if spec.has("preemptionPolicy") {
        errors.validate_required_enum(&spec.child("preemptionPolicy"), PREEMPTION_POLICIES);
    }
}
