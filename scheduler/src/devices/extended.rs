//! Extended resources whose devices come from DRA drivers: the scheduler makes a claim for them.
//!
//! A DeviceClass provides the extended resource that it names, and one with its own name after
//! [`CLASS_PREFIX`](kontiki_api::quota::CLASS_PREFIX). On nodes where a device plugin has the resource,
//! no claim is needed.

use std::sync::Arc;

use kontiki_api::quota::EXTENDED_RESOURCE_CLAIM;
use kontiki_json::{Value, json};

use super::{
    claims::Claim,
    requests::{Alternative, Class, Count, Request},
};
use crate::pod::{ContainerRequests, PodInfo};

/// Says which request has the devices for a resource of a container.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "as in the API")]
pub struct RequestMapping {
    pub container_name: String,
    pub resource_name: Arc<str>,
    pub request_name: Arc<str>,
}

impl RequestMapping {
    /// The mapping as in the API.
    pub fn to_json(&self) -> Value {
        json!({
            "containerName": self.container_name,
            "resourceName": &*self.resource_name,
            "requestName": &*self.request_name,
        })
    }
}

/// Devices of one request, which a container needs.
struct ContainerDevices {
    container: usize,
    request: Arc<str>,
    count: usize,
}

/// Builds the device requests for a pod's extended resources, and maps containers to them. An init
/// container reuses the devices of later containers, and gets extra devices only if those are too
/// few.
pub(super) fn requests(
    pod: &PodInfo,
    resources: &[(&Arc<str>, &Class)],
) -> (Vec<Request>, Vec<RequestMapping>) {
    let (mut requests, mut mappings) = (Vec::new(), Vec::new());
    for (resource, class) in resources {
        let mapping = |container: usize, request: &Arc<str>| RequestMapping {
            container_name: pod.extended[container].name.clone(),
            resource_name: (*resource).clone(),
            request_name: request.clone(),
        };
        let parts: Vec<ContainerDevices> = pod
            .extended
            .iter()
            .enumerate()
            .filter_map(|(index, container)| {
                let (request, count) = own_request(index, container, resource)?;
                Some(ContainerDevices { container: index, request, count })
            })
            .collect();
        let (early, lasting): (Vec<ContainerDevices>, Vec<ContainerDevices>) =
            parts.into_iter().partition(|part| pod.extended[part.container].ends_early);
        mappings.extend(lasting.iter().map(|part| mapping(part.container, &part.request)));
        // Init containers run one at a time, so they share one request for their extra devices.
        let mut most: Option<(Arc<str>, usize)> = None;
        let mut users = Vec::new();
        for part in &early {
            let mut missing = part.count;
            for later in lasting.iter().filter(|later| later.container >= part.container) {
                if missing > 0 {
                    mappings.push(mapping(part.container, &later.request));
                    missing = missing.saturating_sub(later.count);
                }
            }
            if missing > 0 {
                users.push(part.container);
                if most.as_ref().is_none_or(|(_, count)| *count < missing) {
                    most = Some((part.request.clone(), missing));
                }
            }
        }
        if let Some((request, _)) = &most {
            mappings.extend(users.into_iter().map(|container| mapping(container, request)));
        }
        let lasting = lasting.into_iter().map(|part| (part.request, part.count));
        requests.extend(
            most.into_iter().chain(lasting).map(|(name, count)| class_request(name, class, count)),
        );
    }
    requests.sort_by(|one: &Request, other| one.name.cmp(&other.name));
    (requests, mappings)
}

/// Returns the request name (`container-I-request-J`) and device count for a container's resource.
fn own_request(
    index: usize,
    container: &ContainerRequests,
    resource: &str,
) -> Option<(Arc<str>, usize)> {
    let place = container.requests.iter().position(|(name, _)| **name == *resource)?;
    let count = usize::try_from(container.requests[place].1).ok().filter(|count| *count > 0)?;
    Some((format!("container-{index}-request-{place}").into(), count))
}

fn class_request(name: Arc<str>, class: &Class, count: usize) -> Request {
    let alternative = Alternative {
        name: name.clone(),
        class: class.name.clone(),
        selectors: Vec::new(),
        count: Count::Exactly(count),
        is_admin: false,
        tolerations: Vec::new(),
        capacity: Vec::new(),
    };
    Request { name, alternatives: vec![alternative] }
}

/// The claim for a pod, as it is created.
pub fn to_json(pod: &PodInfo, claim: &Claim, finalizer: &str) -> Value {
    let requests = claim.requests.iter().map(|request| {
        let Alternative { class, count, .. } = &request.alternatives[0];
        let count = if let Count::Exactly(count) = count { *count } else { 1 };
        let exactly = json!({
            "deviceClassName": &**class, "allocationMode": "ExactCount", "count": count,
        });
        json!({ "name": &*request.name, "exactly": exactly })
    });
    let owner = json!({
        "apiVersion": "v1", "kind": "Pod", "name": &*pod.key.name, "uid": &*pod.uid,
        "controller": true,
    });
    json!({
        "apiVersion": "resource.k8s.io/v1",
        "kind": "ResourceClaim",
        "metadata": {
            "namespace": &*pod.key.namespace,
            "generateName": format!("{}-extended-resources-", pod.key.name),
            "annotations": { EXTENDED_RESOURCE_CLAIM: "true" },
            "ownerReferences": [owner],
            "finalizers": [finalizer],
        },
        "spec": { "devices": { "requests": requests.collect::<Vec<Value>>() } },
    })
}
