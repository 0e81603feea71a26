//! The fields of ResourceClaims that allocation needs, read once from the API objects.

use std::sync::Arc;

use kontiki_api::{
    Object,
    k8s_openapi::api::resource::v1::{
        AllocatedDeviceStatus, ResourceClaim, ResourceClaimConsumerReference,
    },
    quota::EXTENDED_RESOURCE_CLAIM,
};
use kontiki_json::{Value, json};

use super::{
    allocation::{AllocatedDevice, Allocation},
    requests::{Config, Constraint, Request, read_config, read_constraint},
};
use crate::volumes::objects::revision;

#[derive(Clone, Debug, Default)]
pub struct Claim {
    pub uid: Arc<str>,
    /// Its resourceVersion.
    pub revision: u64,
    /// Whether it is being deleted.
    pub deleting: bool,
    /// The uid of its controller, which is the pod if it was made from a template.
    pub owner: Option<Arc<str>>,
    pub finalizers: Vec<String>,
    /// Whether the scheduler made it for extended resources.
    pub is_for_extended_resources: bool,
    pub requests: Vec<Request>,
    /// What must hold between its devices.
    pub constraints: Vec<Constraint>,
    pub config: Vec<Config>,
    pub allocation: Option<Arc<Allocation>>,
    /// The pods that may use it.
    pub reserved_for: Vec<Consumer>,
    /// Whether its devices are ready.
    pub preparation: Preparation,
}

/// An entry of `status.reservedFor`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "as in the API")]
pub struct Consumer {
    pub api_group: String,
    pub resource: String,
    pub name: String,
    pub uid: Arc<str>,
}

impl Consumer {
    fn new(reference: &ResourceClaimConsumerReference) -> Consumer {
        Consumer {
            api_group: reference.api_group.clone().unwrap_or_default(),
            resource: reference.resource.clone(),
            name: reference.name.clone(),
            uid: reference.uid.as_str().into(),
        }
    }

    pub fn pod(name: &str, uid: &Arc<str>) -> Consumer {
        let (api_group, resource) = (String::new(), "pods".to_owned());
        Consumer { api_group, resource, name: name.to_owned(), uid: uid.clone() }
    }

    /// The entry as in the API.
    pub fn to_json(&self) -> Value {
        let mut entry = json!({ "resource": self.resource, "name": self.name, "uid": &*self.uid });
        if !self.api_group.is_empty() {
            entry["apiGroup"] = json!(self.api_group);
        }
        entry
    }
}

/// Whether the drivers have prepared allocated devices (`bindingConditions`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Preparation {
    /// All conditions are true, or there are none.
    #[default]
    Ready,
    /// Some are not true yet.
    Pending,
    /// A device cannot be used, with the reason.
    Failed(String),
}

impl Claim {
    pub fn new(claim: &ResourceClaim) -> Claim {
        let metadata = claim.metadata();
        let devices = claim.spec.devices.as_ref();
        let status = claim.status.as_ref();
        let allocation = status.and_then(|status| status.allocation.as_ref());
        let allocation = allocation.map(|allocation| Arc::new(Allocation::new(allocation)));
        let statuses = status.and_then(|status| status.devices.as_deref()).unwrap_or_default();
        let annotations = metadata.annotations.as_ref();
        let mut owners = metadata.owner_references.iter().flatten();
        let requests = devices.and_then(|devices| devices.requests.as_ref());
        let constraints = devices.and_then(|devices| devices.constraints.as_ref());
        let config = devices.and_then(|devices| devices.config.as_ref());
        Claim {
            uid: claim.uid().into(),
            revision: revision(metadata),
            deleting: claim.is_deleting(),
            owner: owners
                .find(|owner| owner.controller == Some(true))
                .map(|owner| owner.uid.as_str().into()),
            finalizers: metadata.finalizers.clone().unwrap_or_default(),
            is_for_extended_resources: annotations
                .and_then(|annotations| annotations.get(EXTENDED_RESOURCE_CLAIM))
                .is_some_and(|value| value == "true"),
            requests: requests.into_iter().flatten().map(Request::new).collect(),
            constraints: constraints.into_iter().flatten().map(read_constraint).collect(),
            config: config
                .into_iter()
                .flatten()
                .map(|config| read_config(config.requests.as_ref(), config.opaque.as_ref()))
                .collect(),
            reserved_for: status
                .and_then(|status| status.reserved_for.as_ref())
                .into_iter()
                .flatten()
                .map(Consumer::new)
                .collect(),
            preparation: allocation.as_ref().map_or(Preparation::Ready, |allocation| {
                preparation(claim.name(), &allocation.devices, statuses)
            }),
            allocation,
        }
    }

    /// Whether a pod may use it already.
    pub fn is_reserved_for(&self, pod: &str) -> bool {
        self.reserved_for.iter().any(|consumer| *consumer.uid == *pod)
    }
}

/// Returns the preparation state of the first device that is not ready, or `Ready`.
fn preparation(
    claim: &str,
    devices: &[AllocatedDevice],
    statuses: &[AllocatedDeviceStatus],
) -> Preparation {
    for device in devices {
        let Some(binding) = &device.binding else { continue };
        let id = &device.id;
        let status = statuses.iter().find(|status| {
            *status.device == *id.device
                && *status.pool == *id.pool.pool
                && *status.driver == *id.pool.driver
        });
        let Some(status) = status else { return Preparation::Pending };
        let holds = |name: &String| {
            let mut conditions = status.conditions.iter().flatten();
            conditions.find(|condition| condition.type_ == *name && condition.status == "True")
        };
        if let Some(failed) = binding.failed.iter().find_map(holds) {
            let (reason, message) = (&failed.reason, &failed.message);
            return Preparation::Failed(format!(
                "device binding failed: claim={claim}, reason={reason}, message={message:?}"
            ));
        }
        if !binding.ready.iter().all(|name| holds(name).is_some()) {
            return Preparation::Pending;
        }
    }
    Preparation::Ready
}
