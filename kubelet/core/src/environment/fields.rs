//! The pod's fields and resources for environment variables and downward API files.

use std::{borrow::Cow, collections::BTreeMap, net::IpAddr};

use k8s_openapi::api::core::v1::{Container, Pod, ResourceFieldSelector};
use kontiki_api::Object;

use super::{Context, Error};
use crate::{
    resources::{limits, quantity, requests},
    spec::PodExt,
};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Allocatable {
    /// Milli-CPUs.
    pub millicpu: i64,
    /// Bytes of memory.
    pub memory: i64,
    /// Bytes of ephemeral storage.
    pub ephemeral_storage: i64,
}

pub fn field(context: &Context<'_>, path: &str) -> Result<String, Error> {
    let pod = context.pod;
    if let Some(value) = keyed(path, "metadata.labels", pod.metadata.labels.as_ref())
        .or_else(|| keyed(path, "metadata.annotations", pod.metadata.annotations.as_ref()))
    {
        return Ok(value);
    }
    let spec = pod.pod_spec();
    let first = |addresses: &[IpAddr]| addresses.first().map(IpAddr::to_string).unwrap_or_default();
    let all = |addresses: &[IpAddr]| -> String {
        addresses.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(",")
    };
    Ok(match path {
        "metadata.name" => pod.name().to_owned(),
        "metadata.namespace" => pod.namespace().to_owned(),
        "metadata.uid" => pod.uid().to_owned(),
        "metadata.labels" => lines(pod.metadata.labels.as_ref()),
        "metadata.annotations" => lines(pod.metadata.annotations.as_ref()),
        "spec.nodeName" => spec.node_name.clone().unwrap_or_default(),
        "spec.serviceAccountName" => spec.service_account_name.clone().unwrap_or_default(),
        "status.hostIP" => first(context.node_addresses),
        "status.hostIPs" => all(context.node_addresses),
        "status.podIP" => first(context.pod_addresses),
        "status.podIPs" => all(context.pod_addresses),
        _ => return Err(Error(format!("unsupported fieldPath: {path}"))),
    })
}

/// `metadata.labels['KEY']`
fn keyed(path: &str, prefix: &str, map: Option<&BTreeMap<String, String>>) -> Option<String> {
    let key = path.strip_prefix(prefix)?.strip_prefix("['")?.strip_suffix("']")?;
    Some(map.and_then(|map| map.get(key)).cloned().unwrap_or_default())
}

/// `key="value"` lines, the format of downward API files.
fn lines(map: Option<&BTreeMap<String, String>>) -> String {
    let lines: Vec<String> =
        map.into_iter().flatten().map(|(key, value)| format!("{key}={value:?}")).collect();
    lines.join("\n")
}

/// A container's request or limit of a resource in units of the divisor. Without a limit it is the
/// allocatable amount of the node.
pub fn resource_field(
    pod: &Pod,
    default_container: Option<&Container>,
    selector: &ResourceFieldSelector,
    allocatable: Allocatable,
) -> Result<String, Error> {
    let named = selector.container_name.as_deref().filter(|name| !name.is_empty());
    let container = match named {
        Some(name) => pod.container(name),
        None => default_container.map(Cow::Borrowed),
    };
    let container = &*container
        .ok_or_else(|| Error(format!("container {:?} not found", named.unwrap_or_default())))?;
    let divisor = selector.divisor.as_ref().map_or("1", |divisor| divisor.0.as_str());
    let divisor = match divisor {
        "" | "0" => "1",
        divisor => divisor,
    };
    let named = selector.resource.split_once('.');
    let (is_limit, resource) = match named {
        Some(("limits", resource)) => (true, resource),
        Some(("requests", resource)) => (false, resource),
        _ => (false, ""),
    };
    let is_known = matches!(resource, "cpu" | "memory" | "ephemeral-storage")
        || resource.starts_with("hugepages-");
    if !is_known {
        return Err(Error(format!("unsupported container resource : {}", selector.resource)));
    }
    let read = if resource == "cpu" { quantity::milli } else { quantity::value };
    let unit = read(divisor);
    let declared = if is_limit { limits(container) } else { requests(container) };
    let declared = declared.get(resource).and_then(|quantity| read(&quantity.0));
    let of_pod = pod.pod_spec().resources.as_ref().and_then(|all| all.limits.as_ref());
    let of_pod = of_pod.and_then(|limits| limits.get(resource)).and_then(|q| read(&q.0));
    let value = match (declared, resource) {
        (Some(value), _) => value,
        // Without a limit of the container, the limit of the pod or the node's allocatable amount
        // counts.
        (None, "cpu") if is_limit => of_pod.unwrap_or(allocatable.millicpu),
        (None, "memory") if is_limit => of_pod.unwrap_or(allocatable.memory),
        (None, "ephemeral-storage") if is_limit => allocatable.ephemeral_storage,
        (None, _) => 0,
    };
    let unit = unit
        .filter(|unit| *unit > 0)
        .ok_or_else(|| Error(format!("bad divisor {divisor:?} of {}", selector.resource)))?;
    Ok(((value + unit - 1) / unit).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resource_fields_are_divided_and_rounded_up() {
        let pod = Pod::decode(
            br#"{"spec":{"containers":[{"name":"web","resources":{
                "requests":{"cpu":"1500m","memory":"64Mi","ephemeral-storage":"50Mi"},
                "limits":{"ephemeral-storage":"2Gi","hugepages-2Mi":"4Mi"}}}, {"name":"free"}]}}"#,
        )
        .unwrap();
        let limited = Pod::decode(
            br#"{"spec":{"resources":{"limits":{"cpu":"3","memory":"1Gi"}},"containers":[{"name":"free"}]}}"#,
        )
        .unwrap();
        let node = Allocatable { millicpu: 4000, memory: 8 << 30, ephemeral_storage: 100 << 30 };
        for (pod, container, resource, divisor, expected) in [
            (&pod, "web", "requests.cpu", "", "2"),
            (&pod, "web", "requests.cpu", "1m", "1500"),
            (&pod, "web", "limits.cpu", "0", "4"),
            (&pod, "web", "requests.memory", "1Mi", "64"),
            (&pod, "web", "limits.memory", "1Gi", "8"),
            (&pod, "web", "requests.ephemeral-storage", "1Mi", "50"),
            (&pod, "web", "limits.ephemeral-storage", "1Gi", "2"),
            (&pod, "free", "limits.ephemeral-storage", "1Gi", "100"),
            (&pod, "free", "requests.ephemeral-storage", "1", "0"),
            (&pod, "web", "limits.hugepages-2Mi", "1Mi", "4"),
            (&pod, "web", "requests.hugepages-2Mi", "1Mi", "4"),
            (&pod, "free", "limits.hugepages-2Mi", "1Mi", "0"),
            (&limited, "free", "limits.cpu", "1", "3"),
            (&limited, "free", "limits.memory", "1Gi", "1"),
            (&pod, "web", "limits.gpu", "1", "unsupported container resource : limits.gpu"),
            (&pod, "web", "cpu", "1", "unsupported container resource : cpu"),
        ] {
            let selector = ResourceFieldSelector {
                container_name: Some(container.to_owned()),
                resource: resource.to_owned(),
                divisor: Some(k8s_openapi::apimachinery::pkg::api::resource::Quantity(
                    divisor.to_owned(),
                )),
            };
            let outcome = resource_field(pod, None, &selector, node);
            let text = outcome.unwrap_or_else(|problem| problem.0);
            assert_eq!(text, expected, "{container} {resource} {divisor}");
        }
    }
}
