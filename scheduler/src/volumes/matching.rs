//! Decides which volumes a pod's claims get on a node.

use std::sync::Arc;

use kontiki_api::{local_volumes, replicated_volumes};

use super::{
    Volumes,
    objects::{Claim, Class, HOSTNAME, Volume},
    plan::{Binding, UnboundClaim, VolumePlan},
};
use crate::{
    filter_status::Reason,
    node::NodeInfo,
    pod::{ClaimKey, PodClaim, PodInfo},
};

/// The provisioner of classes that only bind existing volumes.
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";

const NODE_CONFLICT: Reason = Reason::new("node(s) didn't match PersistentVolume's node affinity");
const BIND_CONFLICT: Reason =
    Reason::new("node(s) didn't find available persistent volumes to bind");
const NOT_ENOUGH_SPACE: Reason = Reason::new("node(s) did not have enough free storage");
const HOLDS_NO_COPIES: Reason = Reason::new("node(s) cannot hold a copy of a replicated volume");
const STALE_COPY: Reason = Reason::new("node(s) had a copy of a volume that is not current");
const MOVING_COPY: Reason = Reason::new("node(s) had a volume that is moving to another node");
const VOLUME_MISSING: Reason =
    Reason::new("node(s) unavailable due to one or more pvc(s) bound to non-existent pv(s)");

/// A claim that gets its volume when its pod is scheduled.
struct Unbound<'a> {
    key: &'a ClaimKey,
    claim: &'a Claim,
    class: &'a Class,
}

/// The claims of a pod.
pub struct PodVolumes<'a> {
    volumes: &'a Volumes,
    /// Bound volumes; `None` for those that do not exist.
    bound: Vec<Option<&'a Volume>>,
    /// The smallest first, so that they do not take the volumes of larger ones.
    unbound: Vec<Unbound<'a>>,
}

impl Volumes {
    /// The claims of a pod, or why no node can take it.
    pub fn for_pod<'a>(&'a self, pod: &'a PodInfo) -> Result<PodVolumes<'a>, Reason> {
        let mut claims = Vec::with_capacity(pod.claims.len());
        for used in &pod.claims {
            claims.push((&used.key, self.usable_claim(pod, used)?));
        }
        let mut found = PodVolumes { volumes: self, bound: Vec::new(), unbound: Vec::new() };
        for (key, claim) in claims {
            if claim.bound {
                let name = claim.volume.as_ref().expect("bound claims have a volume");
                found.bound.push(self.volumes.get(name).map(|volume| &**volume));
                continue;
            }
            let class = self.classes.get(&claim.shape.class);
            match class.filter(|class| class.waits_for_pod && claim.volume.is_none()) {
                Some(class) => found.unbound.push(Unbound { key, claim, class }),
                None => {
                    return Err(Reason::new("pod has unbound immediate PersistentVolumeClaims"));
                }
            }
        }
        found.unbound.sort_by_key(|unbound| unbound.claim.shape.size);
        Ok(found)
    }

    fn usable_claim(&self, pod: &PodInfo, used: &PodClaim) -> Result<&Claim, Reason> {
        let name = &*used.key.name;
        let Some(claim) = self.claims.get(&used.key) else {
            return Err(Reason::from(if used.ephemeral {
                format!(
                    "waiting for ephemeral volume controller to create the persistentvolumeclaim \
                     {name:?}"
                )
            } else {
                format!("persistentvolumeclaim {name:?} not found")
            }));
        };
        if claim.lost {
            let volume = claim.volume.as_deref().unwrap_or_default();
            return Err(Reason::from(format!(
                "persistentvolumeclaim {name:?} bound to non-existent persistentvolume {volume:?}"
            )));
        }
        if claim.deleting {
            return Err(Reason::from(format!("persistentvolumeclaim {name:?} is being deleted")));
        }
        if used.ephemeral && claim.owner.as_ref() != Some(&pod.uid) {
            let (claim, pod) = (&used.key, &pod.key);
            return Err(Reason::from(format!(
                "PVC {claim} was not created for pod {pod} (pod is not owner)"
            )));
        }
        Ok(claim)
    }

    /// The volume for a claim on a node: one that is reserved for it, or the smallest free one.
    fn find_volume(
        &self,
        wanted: &Unbound<'_>,
        node: &NodeInfo,
        taken: &[Binding],
    ) -> Option<Arc<str>> {
        let (key, claim) = (wanted.key, wanted.claim);
        let is_suitable = |name: &Arc<str>| {
            let volume = &self.volumes[name];
            fits(claim, volume) && taken.iter().all(|binding| binding.volume != *name)
        };
        let reserved = self.index.reserved_for(key).find(|name| {
            let volume = &self.volumes[*name];
            let is_for_claim = volume.claim.is_none() || volume.is_for(key, &claim.uid);
            is_for_claim && is_suitable(name)
        });
        if let Some(name) = reserved {
            return self.volumes[name].is_usable_on(node).then(|| name.clone());
        }
        let hostname = node.attributes().labels.get(HOSTNAME);
        let shape = &claim.shape;
        let free = self.index.smallest(&shape.class, hostname, shape.size, |name| {
            let volume = &self.volumes[name];
            is_suitable(name)
                && volume.shape.access_modes.cover(shape.access_modes)
                && claim.selector.as_ref().is_none_or(|selector| selector.matches(&volume.labels))
                && volume.is_usable_on(node)
        });
        free.cloned()
    }

    /// Why a volume cannot be provisioned for a node.
    fn provisioning_conflict(&self, wanted: &Unbound<'_>, node: &NodeInfo) -> Option<Reason> {
        let (shape, class) = (&wanted.claim.shape, wanted.class);
        let labels = &node.attributes().labels;
        if matches!(&*class.provisioner, "" | NO_PROVISIONER) {
            return Some(BIND_CONFLICT);
        }
        if let Some(topologies) = &class.topologies
            && !topologies.iter().any(|topology| topology.matches(labels))
        {
            return Some(BIND_CONFLICT);
        }
        if *class.provisioner == *local_volumes::PROVISIONER
            && !node.attributes().makes_local_volumes
        {
            return Some(NOT_ENOUGH_SPACE);
        }
        if *class.provisioner == *replicated_volumes::PROVISIONER {
            let Some(room) = node.attributes().room_for_copies else {
                return Some(HOLDS_NO_COPIES);
            };
            return (room < shape.size.unsigned_abs()).then_some(NOT_ENOUGH_SPACE);
        }
        let driver = self.drivers.get(&class.provisioner);
        let has_space = shape.size == 0
            || driver.is_none_or(|driver| !driver.reports_capacity)
            || self.capacities.suffice(&shape.class, shape.size, labels);
        (!has_space).then_some(NOT_ENOUGH_SPACE)
    }
}

/// Whether a volume is large enough for a claim and of the same kind.
fn fits(claim: &Claim, volume: &Volume) -> bool {
    let (wanted, offered) = (&claim.shape, &volume.shape);
    offered.class == wanted.class
        && offered.size >= wanted.size
        && offered.block == wanted.block
        && offered.attributes_class == wanted.attributes_class
}

impl PodVolumes<'_> {
    /// How the claims get volumes on a node, or why they do not.
    pub fn on_node(&self, node: &NodeInfo) -> Result<VolumePlan, Vec<Reason>> {
        let mut reasons = Vec::new();
        let unusable =
            self.bound.iter().find(|volume| volume.is_none_or(|volume| !volume.is_usable_on(node)));
        if let Some(Some(_)) = unusable {
            reasons.push(NODE_CONFLICT);
        }
        let mut copies = self.bound.iter().flatten().filter_map(|volume| volume.copies.as_ref());
        reasons.extend(copies.find_map(|copies| {
            if copies.standby == node.name && !copies.is_standby_current {
                return Some(STALE_COPY);
            }
            (copies.writer == node.name && copies.is_moving).then_some(MOVING_COPY)
        }));
        let plan = self.plan(node).unwrap_or_else(|reason| {
            reasons.push(reason);
            VolumePlan::default()
        });
        if let Some(None) = unusable {
            reasons.push(VOLUME_MISSING);
        }
        if reasons.is_empty() { Ok(plan) } else { Err(reasons) }
    }

    fn plan(&self, node: &NodeInfo) -> Result<VolumePlan, Reason> {
        let mut plan = VolumePlan::default();
        for wanted in &self.unbound {
            let selected = self.volumes.selected_node(wanted.key, wanted.claim);
            if selected.is_some_and(|selected| *selected != node.name) {
                return Err(BIND_CONFLICT);
            }
            let claim = UnboundClaim {
                key: wanted.key.clone(),
                uid: wanted.claim.uid.clone(),
                revision: wanted.claim.revision,
            };
            let existing = match selected {
                Some(_) => None,
                None => self.volumes.find_volume(wanted, node, &plan.bindings),
            };
            if let Some(name) = existing {
                let volume = &self.volumes.volumes[&name];
                let reserved = volume.is_for(wanted.key, &wanted.claim.uid);
                let revision = volume.revision;
                plan.bindings.push(Binding { claim, volume: name, revision, reserved });
                continue;
            }
            match self.volumes.provisioning_conflict(wanted, node) {
                Some(reason) => return Err(reason),
                None => plan.provisions.push(claim),
            }
        }
        Ok(plan)
    }
}
