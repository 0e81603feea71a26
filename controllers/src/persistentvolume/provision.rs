//! Provisions a volume for a claim. This controller provisions local volumes, and external
//! provisioners handle all others.

use kontiki_api::{local_volumes, replicated_volumes};

use super::{claim, local};
use crate::{
    action::{Action, EventNote, Plan},
    cluster_cache::{ClusterCache, Key, PersistentVolumeClaim},
};

const PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";
const PROVISIONER_BETA: &str = "volume.beta.kubernetes.io/storage-provisioner";

/// CSI drivers that replace provisioners that Kubernetes once had.
const MIGRATED: [(&str, &str); 7] = [
    ("kubernetes.io/aws-ebs", "ebs.csi.aws.com"),
    ("kubernetes.io/azure-disk", "disk.csi.azure.com"),
    ("kubernetes.io/azure-file", "file.csi.azure.com"),
    ("kubernetes.io/cinder", "cinder.csi.openstack.org"),
    ("kubernetes.io/gce-pd", "pd.csi.storage.gke.io"),
    ("kubernetes.io/portworx-volume", "pxd.portworx.com"),
    ("kubernetes.io/vsphere-volume", "csi.vsphere.vmware.com"),
];

/// The component outside of Kubernetes that makes or deletes volumes for this provisioner; `None`
/// if there is none.
pub(super) fn external(provisioner: &str) -> Option<&str> {
    if !provisioner.starts_with("kubernetes.io/") {
        return Some(provisioner);
    }
    MIGRATED.iter().find(|(former, _)| *former == provisioner).map(|(_, driver)| *driver)
}

pub(super) fn plan(cache: &ClusterCache, claim: &PersistentVolumeClaim) -> Plan {
    let Some(class) = cache.storage_classes.get(&Key::new("", claim.class())) else {
        let message = format!("storageclass.storage.k8s.io {:?} not found", claim.class());
        return failed(claim, message);
    };
    let is_replicated = class.provisioner() == replicated_volumes::PROVISIONER;
    let is_filled_first = is_replicated && local::is_copy(claim.spec());
    if class.provisioner() == local_volumes::PROVISIONER || is_filled_first {
        return local::provision(cache, claim, class);
    }
    if is_replicated {
        return claim::waiting(
            claim,
            None,
            "the controller of replicated volumes makes its volume",
        );
    }
    let Some(provisioner) = external(class.provisioner()) else {
        return failed(claim, format!("no volume plugin matched name: {}", class.provisioner()));
    };
    let message = format!(
        "Waiting for a volume to be created either by the external provisioner '{provisioner}' or \
         manually by the system administrator. If volume creation is delayed, please verify that \
         the provisioner is running and correctly registered."
    );
    hand_over(claim, provisioner, "ExternalProvisioning", &message)
}

/// Annotates the claim with the provisioner that has to create its volume, and records an Event.
pub(super) fn hand_over(
    claim: &PersistentVolumeClaim,
    provisioner: &str,
    reason: &'static str,
    message: &str,
) -> Plan {
    let note = EventNote::normal(claim, reason, message);
    let mut plan = claim::waiting(claim, Some(note), format!("{provisioner} makes its volume"));
    plan.steps.clear();
    plan.then(name_provisioner(claim, provisioner));
    plan
}

/// Annotates the claim with the name of the provisioner that should handle it.
pub(super) fn name_provisioner(claim: &PersistentVolumeClaim, provisioner: &str) -> Option<Action> {
    if claim.annotation(PROVISIONER) == Some(provisioner) {
        return None;
    }
    let mut updated = claim.clone();
    updated.annotate(PROVISIONER, provisioner);
    updated.annotate(PROVISIONER_BETA, provisioner);
    Action::update(claim, &updated)
}

/// Leaves the claim pending and records a `ProvisioningFailed` Event.
pub(super) fn failed(claim: &PersistentVolumeClaim, message: String) -> Plan {
    let note = EventNote::warning(claim, "ProvisioningFailed", message.as_str());
    claim::waiting(claim, Some(note), message)
}
