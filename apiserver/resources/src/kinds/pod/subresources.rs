//! Updates of `/ephemeralcontainers` and `/resize`.

use kontiki_api::field::Errors;
use kontiki_json::Value;

use super::qos;
use crate::{
    kinds::{field::Field, validation::Validate, value},
    strategy::{restore, restore_metadata},
};

const EPHEMERAL_CONTAINERS_SUBRESOURCE: &str = "ephemeralcontainers";
const EPHEMERAL_CONTAINERS: &str = "ephemeralContainers";
const RESIZABLE: [&str; 2] = ["cpu", "memory"];

/// Resets everything that the subresource must not change.
pub(super) fn prepare(subresource: &str, object: &mut Value, old: &Value) {
    let requested = object["spec"].take();
    restore(object, old, "spec");
    restore(object, old, "status");
    restore_metadata(object, old);
    let Some(spec) = value::child_mut(object, "spec") else { return };
    if subresource == EPHEMERAL_CONTAINERS_SUBRESOURCE {
        restore(spec, &requested, EPHEMERAL_CONTAINERS);
        return;
    }
    restore(spec, &requested, "resources");
    for list in ["initContainers", "containers"] {
        // A changed list of containers is left for validation to reject. Dropping unknown
        // containers would hide a mistyped name.
        if container_names(&requested[list]) != container_names(&spec[list]) {
            restore(spec, &requested, list);
            continue;
        }
        let requested = requested[list].as_array().cloned().unwrap_or_default();
        for container in value::items_mut(spec, list) {
            let name = container["name"].clone();
            let Some(same) = requested.iter().find(|item| item["name"] == name) else { continue };
            restore(container, same, "resources");
            restore(container, same, "resizePolicy");
        }
    }
}

fn container_names(containers: &Value) -> Vec<&Value> {
    containers.as_array().into_iter().flatten().map(|container| &container["name"]).collect()
}

/// Validates an update of the subresource.
pub(super) fn validate(subresource: &str, errors: &mut Errors, new: &Field<'_>, old: &Field<'_>) {
    if subresource == EPHEMERAL_CONTAINERS_SUBRESOURCE {
        validate_ephemeral_containers(errors, &new.child("spec"), &old.child("spec"));
    } else {
        validate_resize(errors, new, old);
    }
}

fn validate_ephemeral_containers(errors: &mut Errors, spec: &Field<'_>, old: &Field<'_>) {
    for before in old.child(EPHEMERAL_CONTAINERS).items() {
        let name = before.child("name");
        let now = spec
            .child(EPHEMERAL_CONTAINERS)
            .items()
            .find(|item| item.child("name").text() == name.text());
        let word = match now {
            None => "removed",
            Some(now) if now.value != before.value => "changed",
            Some(_) => continue,
        };
        let detail = format!("existing ephemeral containers {:?} may not be {word}\n", name.text());
        errors.forbidden(&spec.child(EPHEMERAL_CONTAINERS).path, &detail);
    }
}

/// Returns whether a resize keeps the containers and their order.
fn validate_order(errors: &mut Errors, spec: &Field<'_>, old_spec: &Field<'_>) -> bool {
    let mut is_kept = true;
    for list in ["containers", "initContainers"] {
        let containers = spec.child(list);
        let before = container_names(&old_spec.value[list]);
        if containers.items().count() != before.len() {
            let detail = format!("{list} may not be added or removed on resize");
            errors.forbidden(&containers.path, &detail);
            is_kept = false;
            continue;
        }
        for (container, old_name) in containers.items().zip(before) {
            let name = container.child("name");
            if name.value != old_name {
                let detail = format!("{list} may not be renamed or reordered on resize");
                errors.forbidden(&name.path, &detail);
                is_kept = false;
            }
        }
    }
    is_kept
}

fn validate_resize(errors: &mut Errors, new: &Field<'_>, old: &Field<'_>) {
    let spec = new.child("spec");
    if kontiki_api::meta::annotation(old.value, "kubernetes.io/config.mirror").is_some() {
        return errors.forbidden(&new.path, "static pods cannot be resized");
    }
    let statuses = old.child("status").child("containerStatuses");
    let running = statuses.items().find(|status| status.child("state").has("running"));
    if running.is_some_and(|status| !status.has("resources")) {
        errors.forbidden(&spec.path, "Pod running on node without support for resize");
    }
    if !validate_order(errors, &spec, &old.child("spec")) {
        return;
    }
    let class = qos::qos_class(new.child("spec").value);
    let before = old.child("status").child("qosClass");
    if !before.is_empty() && before.text() != class {
        let detail = "Pod QOS Class may not change as a result of resizing";
        // As upstream, the error shows the old class.
        errors.invalid(&new.child("spec").path, before.text(), detail);
    }
    validate_pod_level(errors, &new.child("spec"), &old.child("spec"));
    for list in ["initContainers", "containers"] {
        for_each_container(new, old, list, |container, old_container| {
            for kind in ["requests", "limits"] {
                let quantities = container.child("resources").child(kind);
                validate_not_removed(
                    errors,
                    &format!("resource {kind}"),
                    &quantities,
                    &old_container.child("resources").child(kind),
                );
            }
        });
    }
    for_each_container(new, old, "containers", |container, old_container| {
        if changes_other_resources(container, old_container) {
            errors.forbidden(&new.child("spec").path, "only cpu and memory resources are mutable");
        }
    });
    for_each_container(new, old, "initContainers", |container, old_container| {
        if changes_other_resources(container, old_container) {
            let detail = "only cpu and memory resources for init or sidecar containers are mutable";
            errors.forbidden(&container.path, detail);
        }
    });
}

fn validate_pod_level(errors: &mut Errors, spec: &Field<'_>, old_spec: &Field<'_>) {
    let (new, old) = (spec.child("resources"), old_spec.child("resources"));
    if old.entries().next().is_some() && !new.is_set() {
        errors.forbidden(&new.path, "pod-level resources cannot be removed");
        return;
    }
    for kind in ["requests", "limits"] {
        let what = format!("pod-level resource {kind}");
        validate_not_removed(errors, &what, &new.child(kind), &old.child(kind));
    }
    if changes_other_resources(spec, old_spec) {
        errors.forbidden(&spec.path, "only cpu and memory resources are mutable at pod-level");
    }
}

/// Calls `visit` with each container of a list and its old version.
fn for_each_container(
    new: &Field<'_>,
    old: &Field<'_>,
    list: &str,
    mut visit: impl FnMut(&Field<'_>, &Field<'_>),
) {
    let [new, old] = [new, old].map(|pod| pod.child("spec").child(list));
    new.items()
        .zip(old.items())
        .for_each(|(container, old_container)| visit(&container, &old_container));
}

/// Requests and limits must not be removed.
fn validate_not_removed(errors: &mut Errors, what: &str, new: &Field<'_>, old: &Field<'_>) {
    if old.entries().any(|(name, _)| !new.has(name)) {
        errors.forbidden(&new.path, &format!("{what} cannot be removed"));
    }
}

/// Whether resources other than CPU and memory differ.
fn changes_other_resources(new: &Field<'_>, old: &Field<'_>) -> bool {
    ["limits", "requests"].iter().any(|kind| {
        let [new, old] = [new, old].map(|container| container.child("resources").child(kind));
        let differs = |(name, _): (&str, Field<'_>)| {
            !RESIZABLE.contains(&name) && new.child(name).value != old.child(name).value
        };
        new.entries().any(differs) || old.entries().any(differs)
    })
}
