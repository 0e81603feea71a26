//! VolumeZone: a node must be in the region and zone that the labels of a pod's volumes name.

use std::collections::BTreeSet;

use super::{FilterPlugin, Plugin, PreFilter};
use crate::{
    filter_status::{FilterStatus, Reason},
    node::NodeInfo,
    pod::PodInfo,
    selector::Labels,
    snapshot::Snapshot,
};

/// Labels of volumes and nodes, with the current name of deprecated ones.
const LABELS: [(&str, &str); 4] = [
    ("failure-domain.beta.kubernetes.io/zone", "topology.kubernetes.io/zone"),
    ("failure-domain.beta.kubernetes.io/region", "topology.kubernetes.io/region"),
    ("topology.kubernetes.io/zone", "topology.kubernetes.io/zone"),
    ("topology.kubernetes.io/region", "topology.kubernetes.io/region"),
];
/// Separates the zones of a volume that is in several.
const SEPARATOR: &str = "__";

pub(super) struct VolumeZone;

impl Plugin for VolumeZone {
    fn name(&self) -> &'static str {
        "VolumeZone"
    }
}

/// A label of a volume.
struct VolumeTopology<'a> {
    label: &'static str,
    current_label: &'static str,
    values: BTreeSet<&'a str>,
}

impl FilterPlugin for VolumeZone {
    fn filter<'a>(&'a self, pod: &'a PodInfo, snapshot: &'a Snapshot) -> PreFilter<'a> {
        let volumes = snapshot.volumes();
        let mut topologies = Vec::new();
        for claim in pod.claims.iter().filter(|claim| !claim.ephemeral) {
            // VolumeBinding rejects pods whose claims are missing or should be bound.
            let claim = volumes.claim(&claim.key);
            let Some(name) = claim.and_then(|claim| claim.volume.as_ref()) else { continue };
            match volumes.volume(name) {
                Some(volume) => topologies.extend(topologies_of(&volume.labels)),
                None => {
                    let reason = format!("persistentvolume {name:?} not found").into();
                    return PreFilter::Reject(FilterStatus::unresolvable(reason));
                }
            }
        }
        if topologies.is_empty() {
            return PreFilter::Skip;
        }
        PreFilter::Check(Box::new(move |node: &NodeInfo| {
            let labels = &node.attributes().labels;
            let has_zone = LABELS.iter().any(|(label, _)| labels.contains_key(*label));
            let is_near = |topology: &VolumeTopology<'_>| {
                let value =
                    labels.get(topology.label).or_else(|| labels.get(topology.current_label));
                value.is_some_and(|value| topology.values.contains(value.as_str()))
            };
            if !has_zone || topologies.iter().all(is_near) {
                FilterStatus::Fits
            } else {
                FilterStatus::unresolvable(Reason::new("node(s) had no available volume zone"))
            }
        }))
    }

    fn depends_on_claims(&self) -> bool {
        true
    }
}

/// The labels with region and zone. One with an empty zone in its list is ignored.
fn topologies_of(volume: &Labels) -> impl Iterator<Item = VolumeTopology<'_>> {
    LABELS.iter().filter_map(|(label, current_label)| {
        let values: BTreeSet<&str> = volume.get(*label)?.split(SEPARATOR).map(str::trim).collect();
        (!values.contains("")).then_some(VolumeTopology { label, current_label, values })
    })
}
