//! The PersistentVolumeClaims and ResourceClaims that a pod uses.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use kontiki_api::{
    quantity::Quantity,
    slim::{Container, Pod, PodSpec},
};

use super::PodKey;
use crate::resources::is_extended;

/// Namespace and name of a PersistentVolumeClaim or a ResourceClaim.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClaimKey {
    pub namespace: Arc<str>,
    pub name: Arc<str>,
}

impl fmt::Display for ClaimKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// A volume of a pod that uses a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodClaim {
    pub key: ClaimKey,
    /// Whether it is a generic ephemeral volume, whose claim the pod must own.
    pub ephemeral: bool,
}

/// The ResourceClaim for an entry of a pod's `spec.resourceClaims`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResourceClaimName {
    /// A claim that the pod names.
    Existing(ClaimKey),
    /// A claim that was made from a template, and that the pod must own.
    Generated(ClaimKey),
    /// The template needs no claim.
    NotNeeded,
    /// The claim was not made from its template yet.
    NotCreated,
}

impl ResourceClaimName {
    pub fn key(&self) -> Option<&ClaimKey> {
        match self {
            ResourceClaimName::Existing(key) | ResourceClaimName::Generated(key) => Some(key),
            ResourceClaimName::NotNeeded | ResourceClaimName::NotCreated => None,
        }
    }
}

/// What a container requests, in a pod with extended resources.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerRequests {
    pub name: String,
    /// Whether it ends before the following containers start.
    pub ends_early: bool,
    /// All its requests by name, in units.
    pub requests: Vec<(Arc<str>, i64)>,
}

/// Pods by their claims.
#[derive(Debug, Default)]
pub struct PodsByClaim(BTreeMap<ClaimKey, BTreeSet<PodKey>>);

impl PodsByClaim {
    /// Adds a pod to each of its claims.
    pub fn add<'a>(&mut self, claims: impl Iterator<Item = &'a ClaimKey>, pod: &PodKey) {
        for claim in claims {
            self.0.entry(claim.clone()).or_default().insert(pod.clone());
        }
    }

    pub fn remove<'a>(&mut self, claims: impl Iterator<Item = &'a ClaimKey>, pod: &PodKey) {
        for claim in claims {
            if let Some(pods) = self.0.get_mut(claim) {
                pods.remove(pod);
                if pods.is_empty() {
                    self.0.remove(claim);
                }
            }
        }
    }

    /// The pods that use one of these claims.
    pub fn users(&self, claims: &BTreeSet<ClaimKey>) -> impl Iterator<Item = &PodKey> {
        claims.iter().filter_map(|claim| self.0.get(claim)).flatten()
    }
}

/// The claims of a pod, in the order of its volumes.
pub(super) fn pod_claims(spec: &PodSpec, namespace: &Arc<str>, pod: &str) -> Vec<PodClaim> {
    let volumes = spec.volumes.iter().flatten();
    volumes
        .filter_map(|volume| {
            let (name, ephemeral) = match (&volume.persistent_volume_claim, &volume.ephemeral) {
                (Some(claim), _) => (claim.claim_name.clone(), false),
                (None, Some(_)) => (format!("{pod}-{}", volume.name), true),
                (None, None) => return None,
            };
            let key = ClaimKey { namespace: namespace.clone(), name: name.into() };
            Some(PodClaim { key, ephemeral })
        })
        .collect()
}

/// The ResourceClaims of a pod, in the order of its spec.
pub(super) fn resource_claims(pod: &Pod, namespace: &Arc<str>) -> Vec<ResourceClaimName> {
    let claims = pod.spec.as_ref().and_then(|spec| spec.resource_claims.as_ref());
    let statuses = pod.status.as_ref().and_then(|status| status.resource_claim_statuses.as_ref());
    let key = |name: &String| ClaimKey { namespace: namespace.clone(), name: name.as_str().into() };
    let claims = claims.into_iter().flatten().map(|claim| {
        if let Some(name) = &claim.resource_claim_name {
            return ResourceClaimName::Existing(key(name));
        }
        let generated = statuses.into_iter().flatten().find(|status| status.name == claim.name);
        match generated.map(|status| &status.resource_claim_name) {
            Some(Some(name)) => ResourceClaimName::Generated(key(name)),
            Some(None) => ResourceClaimName::NotNeeded,
            None => ResourceClaimName::NotCreated,
        }
    });
    claims.collect()
}

/// The requests of all containers; empty without extended resources.
pub(super) fn extended(spec: &PodSpec) -> Vec<ContainerRequests> {
    let init = spec.init_containers.iter().flatten().map(|container| (container, true));
    let containers = init.chain(spec.containers.iter().map(|container| (container, false)));
    let requests = |container: &Container| {
        let requests = container.resources.as_ref().and_then(|own| own.requests.as_ref());
        let requests = requests.into_iter().flatten();
        let units = |text: &str| Quantity::parse(text).map_or(0, |quantity| quantity.units());
        requests.map(|(name, text)| (Arc::from(name.as_str()), units(&text.0))).collect()
    };
    let has_extended = |container: &Container| {
        let requests = container.resources.as_ref().and_then(|own| own.requests.as_ref());
        requests.is_some_and(|requests| requests.keys().any(|name| is_extended(name)))
    };
    if !containers.clone().any(|(container, _)| has_extended(container)) {
        return Vec::new();
    }
    let of_container = |(container, is_init): (&Container, bool)| ContainerRequests {
        name: container.name.clone(),
        ends_early: is_init && container.restart_policy.as_deref() != Some("Always"),
        requests: requests(container),
    };
    containers.map(of_container).collect()
}
