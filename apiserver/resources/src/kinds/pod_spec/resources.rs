//! Resource requests and limits of containers and pods.

use std::collections::BTreeMap;

use kontiki_api::{
    field::{Error, Errors, Path},
    quantity::Quantity,
    quota::ComputeResources,
};

use kontiki_json::Value;

use super::{PodSpecContext, resource_claims};
use crate::kinds::{
    field::Field,
    resource_names,
    validation::{Validate, quantity_text},
    value,
};

const POD_LEVEL_RESOURCES: &[&str] = &["cpu", "hugepages-", "memory"];
/// Huge pages; the page size follows.
const HUGEPAGES_PREFIX: &str = "hugepages-";

type ResourceRule = fn(&mut Errors, &Path, &str);

/// Whether `resources` of a pod spec may name this resource.
fn is_pod_level_resource(name: &str) -> bool {
    matches!(name, "cpu" | "memory") || name.starts_with(HUGEPAGES_PREFIX)
}

/// Sets pod-level requests from the pod-level limits and the containers' requests.
pub(in crate::kinds) fn set_pod_level_request_defaults(spec: &mut Value) {
    let is_empty = |resources: &Value, list: &str| {
        resources[list].as_object().is_none_or(kontiki_json::Map::is_empty)
    };
    if is_empty(&spec["resources"], "limits") && is_empty(&spec["resources"], "requests") {
        return;
    }
    let sum = ComputeResources::for_containers(spec);
    let resources = &mut spec["resources"];
    for (name, limit) in sum.limits.iter().filter(|(name, _)| name.starts_with(HUGEPAGES_PREFIX)) {
        if resources["requests"].get(name).is_none() {
            value::set_default(
                value::child_or_insert(resources, "limits"),
                name,
                limit.to_string(),
            );
        }
    }
    if is_empty(resources, "limits") {
        return;
    }
    let limits = resources["limits"].clone();
    let requests = value::child_or_insert(resources, "requests");
    for (name, request) in &sum.requests {
        if is_pod_level_resource(name) && resource_names::is_overcommit_allowed(name) {
            value::set_default(requests, name, request.to_string());
        }
    }
    for (name, limit) in limits.as_object().into_iter().flatten() {
        if is_pod_level_resource(name) {
            value::set_default(requests, name, limit.clone());
        }
    }
}

/// Validates `resources` of a container.
pub(super) fn validate_container_resources(errors: &mut Errors, resources: &Field<'_>) {
    validate_requirements(
        errors,
        resources,
        &resources.child("limits"),
        validate_container_resource_name,
    );
}

/// Validates `overhead`, as upstream does: as limits without requests.
pub(super) fn validate_overhead(errors: &mut Errors, amounts: &Field<'_>) {
    let limits = Field { path: amounts.path.child("limits"), value: amounts.value };
    let nothing = Field { path: amounts.path.clone(), value: &Value::Null };
    validate_requirements(errors, &nothing, &limits, validate_container_resource_name);
}

fn validate_container_resource_name(errors: &mut Errors, at: &Path, name: &str) {
    let messages = resource_names::limit_resource_name_errors("Container", name);
    errors.invalid_each(at, name, messages);
}

fn validate_pod_resource_name(errors: &mut Errors, at: &Path, name: &str) {
    let messages = resource_names::resource_name_errors(name);
    if messages.is_empty() && !is_pod_level_resource(name) {
        errors.push(Error::not_supported(at, name, POD_LEVEL_RESOURCES));
    }
    errors.invalid_each(at, name, messages);
}

fn validate_requirements(
    errors: &mut Errors,
    resources: &Field<'_>,
    limits: &Field<'_>,
    rule: ResourceRule,
) {
    let requests = resources.child("requests");
    let max = validate_resource_list(errors, limits, rule);
    let mut asked = BTreeMap::new();
    for (name, quantity) in requests.entries() {
        let Some(request) = validate_quantity(errors, name, &quantity, rule) else { continue };
        asked.insert(name, request);
        // Upstream checks the page size last.
        let relation = match max.get(name) {
            Some(limit) if resource_names::is_overcommit_allowed(name) => {
                (request > *limit).then_some(("less than or equal to", limit))
            }
            Some(limit) => (request != *limit).then_some(("equal to", limit)),
            None if !resource_names::is_overcommit_allowed(name) => {
                let detail = "Limit must be set for non overcommitable resources";
                errors.required(&limits.path, detail);
                None
            }
            None => None,
        };
        if let Some((relation, limit)) = relation {
            let detail = format!("must be {relation} {name} limit of {limit}");
            errors.invalid(&requests.path, request.to_string(), &detail);
        }
        validate_hugepages_multiple(errors, name, &quantity, request);
    }
    let named = |name: &str| max.contains_key(name) || asked.contains_key(name);
    let is_huge = max.keys().chain(asked.keys()).any(|name| name.starts_with(HUGEPAGES_PREFIX));
    if is_huge && !named("cpu") && !named("memory") {
        errors.forbidden(&resources.path, "HugePages require cpu or memory");
    }
}

fn validate_resource_list<'a>(
    errors: &mut Errors,
    amounts: &Field<'a>,
    rule: ResourceRule,
) -> BTreeMap<&'a str, Quantity> {
    let read = |(name, amount): (&'a str, Field<'a>)| {
        let quantity = validate_quantity(errors, name, &amount, rule)?;
        validate_hugepages_multiple(errors, name, &amount, quantity);
        Some((name, quantity))
    };
    amounts.entries().filter_map(read).collect()
}

fn validate_quantity(
    errors: &mut Errors,
    name: &str,
    amount: &Field<'_>,
    rule: ResourceRule,
) -> Option<Quantity> {
    rule(errors, &amount.path, name);
    let text = quantity_text(amount.value);
    let quantity = errors.validate_quantity(&amount.path, &text)?;
    if resource_names::is_integer_resource(name) && quantity.millis() % 1000 != 0 {
        errors.invalid(&amount.path, &*text, "must be an integer");
    }
    Some(quantity)
}

/// Huge pages must be a multiple of the page size.
fn validate_hugepages_multiple(
    errors: &mut Errors,
    name: &str,
    amount: &Field<'_>,
    quantity: Quantity,
) {
    let Some(size) = name.strip_prefix(HUGEPAGES_PREFIX) else { return };
    let size = Quantity::parse(size).ok().filter(Quantity::is_whole);
    let fits = size.is_some_and(|size| size.units() > 0 && quantity.units() % size.units() == 0);
    if !fits {
        let text = quantity_text(amount.value);
        let detail = format!("{text} is not positive integer multiple of {name}");
        errors.invalid(&amount.path, &*text, &detail);
    }
}

/// Validates `resources` of a pod spec.
pub(super) fn validate_pod_resources(errors: &mut Errors, context: &PodSpecContext<'_>) {
    let resources = context.spec.child("resources");
    if !resources.is_set() {
        return;
    }
    if context.spec.child("os").child("name").text() == "windows" {
        return errors.forbidden(&resources.path, "may not be set for a windows pod");
    }
    if resources.has("claims") {
        let detail = "claims may not be set for Resources at pod-level";
        errors.forbidden(&resources.child("claims").path, detail);
    }
    validate_requirements(
        errors,
        &resources,
        &resources.child("limits"),
        validate_pod_resource_name,
    );
    resource_claims::validate_container_claims(errors, &resources.child("claims"), &context.claims);
    let sum = ComputeResources::for_containers(context.spec.value);
    let lists = [("requests", sum.requests), ("limits", sum.limits)];
    for (list, sum) in lists {
        for (name, of_containers) in sum {
            // The containers' limits may exceed the pod's in total, except for huge pages.
            let counts = list == "requests" || name.starts_with(HUGEPAGES_PREFIX);
            let field = resources.child(list).child(&name);
            let Some(of_pod) = parse_quantity(&field).filter(|_| counts) else { continue };
            if of_containers > of_pod {
                let detail = format!(
                    "must be greater than or equal to aggregate container {list} of {of_containers}"
                );
                let path = resources.child(list).path.key(&name);
                errors.invalid(&path, of_pod.to_string(), &detail);
            }
        }
    }
    for (index, container) in context.spec.child("containers").items().enumerate() {
        for (name, limit) in container.child("resources").child("limits").entries() {
            let max = parse_quantity(&resources.child("limits").child(name));
            let (Some(limit), Some(max)) = (parse_quantity(&limit), max) else { continue };
            if limit > max {
                let path = resources.path.child("containers").index(index).key(name);
                let detail = format!("must be less than or equal to pod limits of {max}");
                errors.invalid(&path.child("limits"), limit.to_string(), &detail);
            }
        }
    }
}

fn parse_quantity(field: &Field<'_>) -> Option<Quantity> {
    field.is_set().then(|| Quantity::parse(&quantity_text(field.value)).ok()).flatten()
}
