//! The ResourceClaims in a pod's status: those made from templates, and the one for its extended
//! resources.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Pod, PodStatus};
use kontiki_api::{
    field::{Error, Errors, Path},
    names,
};

use crate::kinds::validation::Validate;

pub(super) fn validate(errors: &mut Errors, status: &PodStatus, pod: &Pod) {
    validate_claims(errors, status, pod);
    validate_extended(errors, status, pod);
}

/// Claims must be those of the pod's spec.
fn validate_claims(errors: &mut Errors, status: &PodStatus, pod: &Pod) {
    let at = Path::new("status").child("resourceClaimStatuses");
    let known = pod.spec.as_ref().and_then(|spec| spec.resource_claims.as_deref());
    let mut seen = BTreeSet::new();
    for (index, claim) in status.resource_claim_statuses.iter().flatten().enumerate() {
        let at = at.index(index).child("name");
        if !known.unwrap_or_default().iter().any(|known| known.name == claim.name) {
            let detail = "must match the name of an entry in `spec.resourceClaims`";
            errors.invalid(&at, claim.name.as_str(), detail);
        }
        if !seen.insert(&claim.name) {
            errors.push(Error::duplicate(&at, claim.name.as_str()));
        }
        let name = claim.resource_claim_name.as_deref();
        errors.validate_optional_text(&at, name, names::dns1123_subdomain);
    }
}

/// Every request must be for an extended resource of one of the pod's containers.
fn validate_extended(errors: &mut Errors, status: &PodStatus, pod: &Pod) {
    let Some(status) = &status.extended_resource_claim_status else { return };
    let at = Path::new("status").child("extendedResourceClaimStatus");
    let spec = pod.spec.iter();
    let containers =
        spec.flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
    let containers: Vec<_> = containers.collect();
    let mappings = at.child("requestMappings");
    if status.request_mappings.is_empty() {
        errors.required(&mappings, "at least one request mapping is required");
    }
    let mut seen = BTreeSet::new();
    for (index, mapping) in status.request_mappings.iter().enumerate() {
        let (container, resource) = (&mapping.container_name, &mapping.resource_name);
        let parts = [
            ("containerName", container),
            ("resourceName", resource),
            ("requestName", &mapping.request_name),
        ];
        let at_item = mappings.index(index);
        match containers.iter().find(|one| one.name == *container) {
            None => errors.invalid(
                &at_item.child("containerName"),
                container.as_str(),
                "must match the name of an entry in spec.initContainers.name or \
                 spec.containers.name",
            ),
            Some(found) => {
                let requests = found.resources.as_ref().and_then(|all| all.requests.as_ref());
                if !requests.is_some_and(|requests| requests.contains_key(resource)) {
                    errors.invalid(
                        &at_item.child("resourceName"),
                        resource.as_str(),
                        "must match the extended resource name of an entry in \
                         spec.initContainers.resources.requests or \
                         spec.containers.resources.requests",
                    );
                }
            }
        }
        let request = &mapping.request_name;
        errors.invalid_each(&at.child("requestName"), request, names::dns1123_label(request));
        if !seen.insert(parts.map(|(_, value)| value)) {
            for (name, value) in parts {
                errors.push(Error::duplicate(&at_item.child(name), value.as_str()));
            }
        }
    }
    let claim = &status.resource_claim_name;
    if claim.is_empty() {
        errors.required(&at.child("resourceClaimName"), "");
    }
    errors.validate_optional_text(
        &at.child("resourceClaimName"),
        Some(claim),
        names::dns1123_subdomain,
    );
}
