//! From a pod's volume to its storage: the claim, and the PersistentVolume that it is bound to. The
//! messages are those of Kubernetes.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Container, PersistentVolume, PersistentVolumeClaim, Pod, Volume};
use kontiki_api::{Object, selector::NodeTerm};
use kontiki_base::errors::error_chain;
use kontiki_client::{Client, Error};
use kontiki_kubelet_core::{
    environment::env_files,
    spec::{PodExt, as_container},
};

use super::{Source, StorageVolume};

/// A claim with this finalizer stays until no pod uses it.
const CLAIM_PROTECTION: &str = "kubernetes.io/pvc-protection";

/// Why the storage of a volume is not known.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Unresolved {
    pub reason: String,
    /// Whether the cause is a transient API error, such as an unreachable server.
    pub is_transient: bool,
}

/// How containers use volumes, by name.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct VolumeUses {
    /// Volumes that are mounted as file systems.
    pub mounts: BTreeSet<String>,
    /// Volumes that are passed as block devices.
    pub devices: BTreeSet<String>,
}

impl VolumeUses {
    /// How the containers of a pod use its volumes.
    pub(crate) fn new(pod: &Pod) -> VolumeUses {
        let mut uses = VolumeUses::default();
        let ephemeral: Vec<Container> =
            pod.ephemeral_containers().iter().map(as_container).collect();
        let declared = pod.init_containers().iter().chain(&pod.pod_spec().containers);
        for container in declared.chain(&ephemeral) {
            let mounts = container.volume_mounts.iter().flatten();
            uses.mounts.extend(mounts.map(|mount| mount.name.clone()));
            let devices = container.volume_devices.iter().flatten();
            uses.devices.extend(devices.map(|device| device.name.clone()));
        }
        uses
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.mounts.contains(name) || self.devices.contains(name)
    }
}

/// Returns the volumes that a container mounts or reads variables from. As in Kubernetes, the others
/// are not set up, so the pod starts also if their sources are missing.
pub(crate) fn used_volumes(pod: &Pod) -> impl Iterator<Item = &Volume> {
    let mut uses = VolumeUses::new(pod);
    let containers = pod.init_containers().iter().chain(&pod.pod_spec().containers);
    uses.mounts.extend(containers.flat_map(env_files).map(|(volume, _)| volume));
    pod.pod_spec().volumes.iter().flatten().filter(move |volume| uses.contains(&volume.name))
}

/// Finds the storage of a pod's volume in the API.
pub(crate) async fn resolve(
    client: &Client,
    pod: &Pod,
    volume: &Volume,
) -> Result<StorageVolume, Unresolved> {
    let (name, read_only) = match (&volume.persistent_volume_claim, &volume.ephemeral) {
        (Some(source), _) => (source.claim_name.clone(), source.read_only == Some(true)),
        (None, Some(_)) => (format!("{}-{}", pod.name(), volume.name), false),
        (None, None) => {
            let source = Source::Inline(Box::new(volume.clone()));
            return Ok(StorageVolume::new(pod, &volume.name, source, is_read_only(volume)));
        }
    };
    let namespace = pod.namespace();
    let of_claim = |mut problem: Unresolved| {
        problem.reason = format!("error processing PVC {namespace}/{name}: {}", problem.reason);
        problem
    };
    let found = client.find::<PersistentVolumeClaim>(namespace, &name).await;
    let claim = found_object(found, "persistentvolumeclaims", &name, "PVC").map_err(of_claim)?;
    let wanted = volume_of(&claim).map_err(Unresolved::permanent).map_err(of_claim)?;
    if volume.ephemeral.is_some() && !belongs_to(&claim, pod) {
        return Err(Unresolved::permanent(format!(
            "PVC {namespace}/{name} was not created for pod {namespace}/{} (pod is not owner)",
            pod.name()
        )));
    }
    let found = client.find::<PersistentVolume>("", wanted).await;
    let title = format!("PV {wanted}");
    let found = found_object(found, "persistentvolumes", wanted, &title).map_err(of_claim)?;
    check_bound(&found, &claim).map_err(Unresolved::permanent).map_err(of_claim)?;
    Ok(StorageVolume::new(pod, &volume.name, Source::Persistent(Box::new(found)), read_only))
}

impl Unresolved {
    fn permanent(reason: String) -> Unresolved {
        Unresolved { reason, is_transient: false }
    }
}

fn found_object<T>(
    found: Result<Option<T>, Error>,
    resource: &str,
    name: &str,
    title: &str,
) -> Result<T, Unresolved> {
    let failed = |reason: String| format!("failed to fetch {title} from API server: {reason}");
    match found {
        Ok(Some(object)) => Ok(object),
        Ok(None) => Err(Unresolved::permanent(failed(format!("{resource} {name:?} not found")))),
        Err(error) => Err(Unresolved {
            reason: failed(error_chain(&error)),
            is_transient: error.is_transient(),
        }),
    }
}

/// Whether a volume that a pod declares itself is read-only. Other types say it in each mount.
fn is_read_only(volume: &Volume) -> bool {
    let of_csi = volume.csi.as_ref().and_then(|source| source.read_only);
    let of_nfs = volume.nfs.as_ref().and_then(|source| source.read_only);
    of_csi.or(of_nfs) == Some(true)
}

/// The name of the PersistentVolume that a claim is bound to.
fn volume_of(claim: &PersistentVolumeClaim) -> Result<&str, String> {
    let mut finalizers = claim.metadata.finalizers.iter().flatten();
    if claim.is_deleting() && !finalizers.any(|finalizer| finalizer == CLAIM_PROTECTION) {
        return Err("PVC is being deleted".to_owned());
    }
    if claim.status.as_ref().and_then(|status| status.phase.as_deref()) != Some("Bound") {
        return Err("PVC is not bound".to_owned());
    }
    let name = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref());
    name.filter(|name| !name.is_empty())
        .ok_or_else(|| "PVC has empty pvc.Spec.VolumeName".to_owned())
}

/// Whether a claim was made for a pod's ephemeral volume.
fn belongs_to(claim: &PersistentVolumeClaim, pod: &Pod) -> bool {
    let mut owners = claim.metadata.owner_references.iter().flatten();
    owners.any(|owner| owner.controller == Some(true) && owner.uid == pod.uid())
}

fn check_bound(found: &PersistentVolume, claim: &PersistentVolumeClaim) -> Result<(), String> {
    let name = found.name();
    let bound = found.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
    let Some(bound) = bound else {
        return Err(format!(
            "found PV object {name} but it has a nil pv.Spec.ClaimRef indicating it is not yet bound to the claim"
        ));
    };
    let uid = bound.uid.as_deref().unwrap_or_default();
    if uid != claim.uid() {
        return Err(format!(
            "found PV object {name} but its pv.Spec.ClaimRef.UID {uid} does not point to claim.UID {}",
            claim.uid()
        ));
    }
    Ok(())
}

/// Checks that containers use a volume as what it is: a file system or a block device.
pub(crate) fn check_mode(volume: &StorageVolume, uses: &VolumeUses) -> Result<(), String> {
    let (mode, list, wrong) = if volume.is_block() {
        ("Block", "volumeMounts", &uses.mounts)
    } else {
        ("Filesystem", "volumeDevices", &uses.devices)
    };
    if wrong.contains(&volume.name) {
        let name = &volume.name;
        return Err(format!("volume {name} has volumeMode {mode}, but is specified in {list}"));
    }
    Ok(())
}

/// Checks that a volume can be used on a node with these labels.
pub(crate) fn check_node_affinity(
    volume: &StorageVolume,
    node: &str,
    labels: &BTreeMap<String, String>,
) -> Result<(), String> {
    let spec = volume.persistent_volume().and_then(|found| found.spec.as_ref());
    let affinity = spec.and_then(|spec| spec.node_affinity.as_ref());
    let Some(required) = affinity.and_then(|affinity| affinity.required.as_ref()) else {
        return Ok(());
    };
    let mut terms = required.node_selector_terms.iter().map(NodeTerm::new);
    if terms.any(|term| term.matches(node, labels)) {
        return Ok(());
    }
    Err("no matching NodeSelectorTerms".to_owned())
}

#[cfg(test)]
mod tests {
    use kontiki_json::{Value, json};

    use super::*;

    #[expect(clippy::needless_pass_by_value, reason = "json! makes a value where it stands")]
    fn claim(changes: Value) -> PersistentVolumeClaim {
        let mut value = json!({
            "metadata": {"name": "data", "uid": "c1"},
            "spec": {"volumeName": "pv1"},
            "status": {"phase": "Bound"},
        });
        for (path, change) in changes.as_object().unwrap() {
            *value.pointer_mut(path).unwrap() = change.clone();
        }
        PersistentVolumeClaim::from_value(value).unwrap()
    }

    #[test]
    fn unbound_and_deleted_claims_are_refused() {
        let deleted = |finalizers: Value| {
            let at = "2026-01-01T00:00:00Z";
            json!({"/metadata": {"deletionTimestamp": at, "finalizers": finalizers}})
        };
        for (changes, expected) in [
            (json!({}), Ok("pv1")),
            (json!({"/status": {"phase": "Pending"}}), Err("PVC is not bound")),
            (json!({"/status": {"phase": "Lost"}}), Err("PVC is not bound")),
            (json!({"/spec/volumeName": ""}), Err("PVC has empty pvc.Spec.VolumeName")),
            (deleted(json!([])), Err("PVC is being deleted")),
            (deleted(json!(["kubernetes.io/pvc-protection"])), Ok("pv1")),
        ] {
            let claim = claim(changes.clone());
            assert_eq!(volume_of(&claim), expected.map_err(str::to_owned), "{changes}");
        }
    }

    #[test]
    fn volume_must_be_bound_to_the_claim() {
        let found = |spec: Value| {
            let value = json!({"metadata": {"name": "pv1"}, "spec": spec});
            check_bound(&PersistentVolume::from_value(value).unwrap(), &claim(json!({})))
        };
        assert_eq!(found(json!({"claimRef": {"uid": "c1"}})), Ok(()));
        let other = found(json!({"claimRef": {"uid": "c0"}})).unwrap_err();
        assert!(other.ends_with("UID c0 does not point to claim.UID c1"), "{other}");
        assert!(found(json!({})).unwrap_err().contains("nil pv.Spec.ClaimRef"));
    }

    #[test]
    fn ephemeral_claim_must_be_controlled_by_the_pod() {
        let pod = Pod::from_value(json!({"metadata": {"name": "web", "uid": "p1"}})).unwrap();
        for (uid, controller, expected) in
            [("p1", true, true), ("p1", false, false), ("p0", true, false)]
        {
            let owner = json!({
                "apiVersion": "v1", "kind": "Pod", "name": "web", "uid": uid, "controller": controller,
            });
            let claim = claim(json!({"/metadata": {"ownerReferences": [owner]}}));
            assert_eq!(belongs_to(&claim, &pod), expected, "{uid} {controller}");
        }
    }

    #[expect(clippy::needless_pass_by_value, reason = "json! makes a value where it stands")]
    fn volume(spec: Value) -> StorageVolume {
        let value = json!({"metadata": {"name": "pv1"}, "spec": spec});
        let found = PersistentVolume::from_value(value).unwrap();
        StorageVolume::new(&Pod::default(), "data", Source::Persistent(Box::new(found)), false)
    }

    #[test]
    fn volume_mode_must_match_its_use() {
        for (mode, list, expected) in [
            ("Block", "volumeDevices", ""),
            (
                "Block",
                "volumeMounts",
                "volume data has volumeMode Block, but is specified in volumeMounts",
            ),
            ("Filesystem", "volumeMounts", ""),
            (
                "Filesystem",
                "volumeDevices",
                "volume data has volumeMode Filesystem, but is specified in volumeDevices",
            ),
        ] {
            let used = json!({"name": "data", "mountPath": "/data", "devicePath": "/dev/data"});
            let mut container = json!({"name": "web"});
            container[list] = json!([used]);
            let pod = Pod::from_value(json!({"spec": {"containers": [container]}})).unwrap();
            let outcome = check_mode(&volume(json!({"volumeMode": mode})), &VolumeUses::new(&pod));
            assert_eq!(outcome.err().unwrap_or_default(), expected, "{mode} {list}");
        }
    }

    #[test]
    fn volume_of_another_node_is_refused() {
        let expression =
            json!({"key": "kubernetes.io/hostname", "operator": "In", "values": ["n1"]});
        let terms = json!([{"matchExpressions": [expression]}]);
        let volume = volume(json!({"nodeAffinity": {"required": {"nodeSelectorTerms": terms}}}));
        let check = |node: &str| {
            let labels = [("kubernetes.io/hostname".to_owned(), node.to_owned())].into();
            check_node_affinity(&volume, node, &labels)
        };
        assert_eq!(check("n1"), Ok(()));
        assert_eq!(check("n2"), Err("no matching NodeSelectorTerms".to_owned()));
    }
}
