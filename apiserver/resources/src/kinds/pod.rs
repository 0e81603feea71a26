//! Pods: defaults, mutable fields, graceful deletion.

mod claim_statuses;
mod container_statuses;
mod create;
pub(super) mod qos;
mod status;
mod subresources;
mod update;

use kontiki_api::{
    field::Errors, k8s_openapi::api::core::v1::Pod, managed_fields::FieldFilter, names,
};
use kontiki_json::{Value, json};

use super::{field::Field, pod_spec, validation, value};
use crate::strategy::{self, Context, GracefulDeletion, Strategy};

/// The strategy of `pods`.
pub(super) struct PodStrategy;

impl Strategy for PodStrategy {
    fn set_defaults(&self, object: &mut Value) {
        if let Some(metadata) = value::child_mut(object, "metadata") {
            pod_spec::drop_init_container_annotations(metadata);
        }
        let spec = value::child_or_insert(object, "spec");
        pod_spec::set_defaults(spec);
        // A negative grace period means 1 second.
        if spec["terminationGracePeriodSeconds"].as_i64().is_some_and(|seconds| seconds < 0) {
            value::set(spec, "terminationGracePeriodSeconds", 1);
        }
        value::set_default(spec, "enableServiceLinks", true);
        let host_network = spec["hostNetwork"] == true;
        for list in ["initContainers", "containers"] {
            for container in value::items_mut(spec, list) {
                default_requests_to_limits(container);
                if host_network {
                    default_host_ports(container);
                }
            }
        }
        pod_spec::set_pod_level_request_defaults(spec);
        if let Some(status) = value::child_mut(object, "status") {
            sync_pod_ips(status);
        }
    }

    fn prepare_for_create_warnings(&self, object: &Value) -> Vec<String> {
        pod_spec::app_armor_warnings(object)
    }

    fn prepare_for_create(&self, object: &mut Value, context: &Context<'_>) {
        let class = qos::qos_class(&object["spec"]);
        value::set(object, "status", json!({"phase": "Pending", "qosClass": class}));
        pod_spec::drop_disabled_fields(value::child_or_insert(object, "spec"), None);
        create::prepare(object, context.now);
        pod_spec::apply_app_armor_version_skew(object);
    }

    fn prepare_for_update(&self, object: &mut Value, old: &Value, _: &Context<'_>) {
        strategy::restore(object, old, "status");
        pod_spec::drop_disabled_fields(value::child_or_insert(object, "spec"), Some(&old["spec"]));
    }

    fn status_metadata(&self) -> &'static [&'static str] {
        // Kubelets must not change owner references.
        &["annotations", "finalizers", "labels"]
    }

    fn reset_fields_filter(&self, subresource: &str) -> FieldFilter<'static> {
        match subresource {
            "status" => FieldFilter::Exclude(&[&["spec"], &["metadata", "ownerReferences"]]),
            other => strategy::default_reset_fields_filter(other),
        }
    }

    fn prepare_for_status_update(&self, object: &mut Value, old: &Value, _: &Context<'_>) {
        strategy::restore_all_but_status(object, old, self.status_metadata());
        status::restore_omitted_fields(object, old);
        // The feature gate `DRANodeAllocatableResources` is off.
        value::remove(&mut object["status"], "nodeAllocatableResourceClaimStatuses");
        container_statuses::drop_disabled_fields(&mut object["status"]);
    }

    fn prepare_for_subresource_update(
        &self,
        subresource: &str,
        object: &mut Value,
        old: &Value,
        _: &Context<'_>,
    ) {
        subresources::prepare(subresource, object, old);
    }

    fn validate(&self, object: &Value) -> Errors {
        let mut errors = Errors::new();
        let pod = Field::root(object);
        pod_spec::validate_pod(&mut errors, &pod);
        pod_spec::validate_new_pod(&mut errors, &pod);
        errors
    }

    fn validate_update(&self, object: &Value, old: &Value) -> Errors {
        let mut errors = validate_changed_pod(object, old);
        errors.extend(pod_spec::validate_annotation_updates(object, old));
        errors.extend(validation::validate_typed_update(
            object,
            old,
            |new: &Pod, old: &Pod, errors| {
                update::validate(new, old, errors);
            },
        ));
        errors
    }

    fn validate_status_update(&self, object: &Value, old: &Value) -> Errors {
        let mut errors = pod_spec::validate_annotation_updates(object, old);
        // Status updates are the most frequent writes, and decoding the rest of the pod would
        // dominate the cost of validating them.
        let new = json!({"spec": object["spec"], "status": object["status"]});
        let old = json!({"spec": {"nodeName": old["spec"]["nodeName"]}, "status": old["status"]});
        errors.extend(validation::validate_typed_update(&new, &old, update::validate_status));
        errors.extend(container_statuses::validate(object));
        errors
    }

    fn validate_subresource_update(
        &self,
        subresource: &str,
        object: &Value,
        old: &Value,
    ) -> Errors {
        let mut errors = validate_changed_pod(object, old);
        subresources::validate(subresource, &mut errors, &Field::root(object), &Field::root(old));
        errors
    }

    fn warnings(&self, object: &Value, old: Option<&Value>) -> Vec<String> {
        // Controllers and kubelets update pods often.
        if old.is_some() {
            return Vec::new();
        }
        let pod = Field::root(object);
        let name = pod.child("metadata").child("name").text();
        let warnings = pod_spec::name_warning(name, "the Pod's hostname").into_iter();
        warnings.chain(pod_spec::pod_warnings(&pod)).collect()
    }

    fn validate_name(&self, name: &str, prefix: bool) -> Vec<String> {
        validation::validate_name(names::dns1123_subdomain, name, prefix)
    }

    fn check_graceful_delete(&self, object: &Value, requested: Option<i64>) -> GracefulDeletion {
        let own = object["spec"]["terminationGracePeriodSeconds"].as_i64();
        let seconds = requested.or(own).unwrap_or_default();
        let phase = object["status"]["phase"].as_str().unwrap_or_default();
        let runs_nowhere = value::is_unset(&object["spec"], "nodeName");
        if runs_nowhere || matches!(phase, "Succeeded" | "Failed") {
            return GracefulDeletion::Period(0);
        }
        match seconds {
            0 => GracefulDeletion::Forced,
            ..0 => GracefulDeletion::Period(1),
            _ => GracefulDeletion::Period(seconds),
        }
    }

    fn returns_deleted_object(&self) -> bool {
        true
    }
}

/// Validates an updated pod, without errors that the old one has too.
fn validate_changed_pod(object: &Value, old: &Value) -> Errors {
    let whole = |pod: &Value| {
        let mut errors = Errors::new();
        pod_spec::validate_pod(&mut errors, &Field::root(pod));
        errors
    };
    validation::new_errors(whole(object), || whole(old))
}

/// Requests default to limits.
fn default_requests_to_limits(container: &mut Value) {
    let Some(resources) = value::child_mut(container, "resources") else { return };
    let Some(limits) = resources.get("limits").and_then(Value::as_object).cloned() else { return };
    let requests = value::child_or_insert(resources, "requests");
    for (name, limit) in limits {
        value::set_default(requests, &name, limit);
    }
}

/// With `hostNetwork`, host ports default to container ports. Pod templates keep them unset.
fn default_host_ports(container: &mut Value) {
    for port in value::items_mut(container, "ports") {
        if value::is_unset(port, "hostPort") || port["hostPort"] == 0 {
            let same = port["containerPort"].clone();
            value::set(port, "hostPort", same);
        }
    }
}

/// Keeps `podIP` equal to the first of `podIPs`. In a conflict `podIP` wins, because some clients
/// know only that field.
fn sync_pod_ips(status: &mut Value) {
    let alone = value::text(status, "podIP").to_owned();
    let first = status["podIPs"][0]["ip"].as_str().unwrap_or_default().to_owned();
    if alone.is_empty() && !first.is_empty() {
        value::set(status, "podIP", first);
    } else if alone != first {
        value::set(status, "podIPs", json!([{"ip": alone}]));
    }
}
