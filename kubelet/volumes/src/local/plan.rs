//! What to do next for a local volume of this node. Pure.

use std::path::Path;

use k8s_openapi::api::core::v1::PersistentVolume;
use kontiki_api::{
    Object,
    local_volumes::{
        FINALIZER, NODE_LABEL, PROVISIONED_BY, PROVISIONER, READY, READY_ANNOTATION, image_path,
        volume_path,
    },
};
use kontiki_kubelet_core::resources::quantity;
use kontiki_transfer::state::{self, MOVE, SOURCE};

use crate::Error;

/// While a PersistentVolume has this finalizer, a claim is bound to it.
const VOLUME_PROTECTION: &str = "kubernetes.io/pv-protection";
/// Images are multiples of this, the block size of the file system.
const BLOCK: u64 = 4096;

/// A step. Each can be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Make the image.
    Create,
    /// Attach the image to a loop device, and mount it if it has a file system.
    Attach,
    /// Grow image and file system to the capacity, unless that is known to be done.
    Grow,
    /// Unmount and detach the image while no pod uses it, so that it can be copied or replaced.
    Detach,
    /// Tell others that the volume can be used.
    Announce,
    /// Detach the image and remove it.
    Remove,
    /// Detach the image, and leave it to the administrator (reclaim policy `Retain`).
    Release,
    /// Leave an image outside of the node's directory untouched, since another cluster may use it.
    Forget,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Observed {
    pub has_image: bool,
    pub is_used: bool,
    /// Whether a move has renamed the image.
    pub is_sealed: bool,
}

/// The next steps for a volume of this node, in order. An error is for the events of its pods.
pub(crate) fn plan(
    volume: &PersistentVolume,
    directory: &Path,
    observed: Observed,
) -> Result<&'static [Step], Error> {
    if volume.is_deleting() && !has_finalizer(volume, FINALIZER) {
        return Ok(&[]);
    }
    if is_released(volume) {
        return Ok(match deletes_data(volume) {
            _ if observed.is_used => &[],
            // The leader must roll the move back first, or files would be left on the other node.
            _ if volume.annotation(MOVE).is_some() => &[],
            _ if check_path(volume, directory).is_err() => &[Step::Forget],
            true => &[Step::Remove],
            false => &[Step::Release],
        });
    }
    check_path(volume, directory)?;
    // A volume that is to be replicated has to be made first.
    let is_new =
        !is_ready(volume) && volume.annotation(SOURCE).or(volume.annotation(MOVE)).is_none();
    if (is_held(volume) && !is_new) || observed.is_sealed {
        return Ok(&[]);
    }
    match (is_ready(volume), observed.has_image) {
        (true, true) if observed.is_used => Ok(&[Step::Attach, Step::Grow]),
        (true, true) => Ok(&[Step::Grow, Step::Detach]),
        (true, false) => Err(Error::DataMissing {
            name: volume.name().to_owned(),
            file: image_path(path(volume)),
        }),
        // It has no data yet: pods use it only once it is ready.
        (false, true) => Ok(&[Step::Attach, Step::Announce]),
        (false, false) => Ok(&[Step::Create, Step::Attach, Step::Announce]),
    }
}

pub(crate) fn has_finalizer(volume: &PersistentVolume, wanted: &str) -> bool {
    volume.metadata.finalizers.iter().flatten().any(|finalizer| finalizer == wanted)
}

/// Returns whether a volume is deleted and no claim needs it any more.
pub(crate) fn is_released(volume: &PersistentVolume) -> bool {
    let is_bound = volume.status.as_ref().and_then(|s| s.phase.as_deref()) == Some("Bound");
    volume.is_deleting() && !has_finalizer(volume, VOLUME_PROTECTION) && !is_bound
}

pub(crate) fn deletes_data(volume: &PersistentVolume) -> bool {
    let spec = volume.spec.as_ref();
    spec.and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref()) == Some("Delete")
}

/// Only volumes in the node's own directory are made and removed.
pub(super) fn check_path(volume: &PersistentVolume, directory: &Path) -> Result<(), Error> {
    let wanted = volume_path(&directory.to_string_lossy(), volume.name());
    if path(volume) == wanted {
        return Ok(());
    }
    Err(Error::Moved { name: volume.name().to_owned(), path: path(volume).to_owned(), wanted })
}

/// `spec.local.path`; empty if it has none.
pub(crate) fn path(volume: &PersistentVolume) -> &str {
    let local = volume.spec.as_ref().and_then(|spec| spec.local.as_ref());
    local.map_or("", |local| &local.path)
}

/// Returns whether the volume is waiting for data from elsewhere.
pub(super) fn is_held(volume: &PersistentVolume) -> bool {
    state::is_held(volume.metadata.annotations.as_ref())
}

pub(super) fn is_usable(volume: &PersistentVolume) -> bool {
    is_ready(volume) && !is_held(volume)
}

/// Returns whether the volume was already created, in which case it must never get an empty image.
pub(crate) fn is_ready(volume: &PersistentVolume) -> bool {
    volume.annotation(READY_ANNOTATION) == Some(READY)
}

/// Whether the built-in local provisioner created this volume for the given node.
pub(crate) fn is_made_here(volume: &PersistentVolume, node: &str) -> bool {
    let label = volume.metadata.labels.as_ref().and_then(|labels| labels.get(NODE_LABEL));
    volume.annotation(PROVISIONED_BY) == Some(PROVISIONER)
        && label.is_some_and(|label| label == node)
}

pub(crate) fn image_size(volume: &PersistentVolume) -> Result<u64, Error> {
    let capacity = volume.spec.as_ref().and_then(|spec| spec.capacity.as_ref()?.get("storage"));
    let bytes = capacity.and_then(|capacity| quantity::value(&capacity.0));
    let bytes = bytes.and_then(|bytes| u64::try_from(bytes).ok()).filter(|bytes| *bytes > 0);
    bytes
        .and_then(|bytes| bytes.checked_next_multiple_of(BLOCK))
        .ok_or_else(|| Error::InvalidCapacity { name: volume.name().to_owned() })
}

/// Returns the size of an image that is yet to be made.
pub(crate) fn new_image_size(volume: &PersistentVolume) -> Result<u64, Error> {
    /// `mkfs.ext4` fails up to this size.
    const TOO_SMALL: u64 = 100 << 10;
    let bytes = image_size(volume)?;
    let mode = volume.spec.as_ref().and_then(|spec| spec.volume_mode.as_deref());
    if bytes <= TOO_SMALL && mode != Some("Block") {
        return Err(Error::TooSmall { name: volume.name().to_owned(), bytes });
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use kontiki_json::{Value, json};

    use super::*;

    fn volume(more: &Value) -> PersistentVolume {
        let mut value = json!({
            "metadata": {
                "name": "pvc-1",
                "annotations": {PROVISIONED_BY: PROVISIONER},
                "finalizers": [FINALIZER],
                "labels": {NODE_LABEL: "n1"},
            },
            "spec": {
                "capacity": {"storage": "1M"},
                "local": {"path": "/data/pvc-1"},
                "persistentVolumeReclaimPolicy": "Delete",
            },
            "status": {},
        });
        for (pointer, change) in more.as_object().unwrap() {
            let (parent, key) = pointer.rsplit_once('/').unwrap();
            value.pointer_mut(parent).unwrap()[key] = change.clone();
        }
        PersistentVolume::from_value(value).unwrap()
    }

    #[test]
    fn steps_for_each_state_of_a_volume() {
        let new = json!({});
        let ready = json!({"/metadata/annotations": {READY_ANNOTATION: READY}});
        let deleted = |more: Value| {
            let mut changes = json!({"/metadata/deletionTimestamp": "2026-01-01T00:00:00Z"});
            changes.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            changes
        };
        let bound = json!({"/status/phase": "Bound"});
        let bound_and_ready =
            json!({"/status/phase": "Bound", "/metadata/annotations": {READY_ANNOTATION: READY}});
        let protected = json!({
            "/metadata/finalizers": [FINALIZER, VOLUME_PROTECTION],
            "/metadata/annotations": {READY_ANNOTATION: READY},
        });
        let retained = json!({"/spec/persistentVolumeReclaimPolicy": "Retain"});
        let finished = json!({"/metadata/finalizers": []});
        let held = json!({
            "/metadata/annotations": {READY_ANNOTATION: READY, "kontiki.dev/volume-source": "{}"},
        });
        let to_replicate = json!({"/metadata/annotations": {"kontiki.dev/replicate": "true"}});
        let sealed = Observed { has_image: false, is_used: true, is_sealed: true };
        assert!(plan(&volume(&ready), Path::new("/data"), sealed).unwrap().is_empty());
        for (changes, image, used, expected) in [
            (held.clone(), false, true, "[]"),
            (held.clone(), true, true, "[]"),
            (deleted(json!({"/metadata/annotations": {MOVE: "{}"}})), true, false, "[]"),
            (deleted(held), false, false, "[Remove]"),
            (new.clone(), false, false, "[Create, Attach, Announce]"),
            (new, true, false, "[Attach, Announce]"),
            (to_replicate, false, false, "[Create, Attach, Announce]"),
            (ready.clone(), true, true, "[Attach, Grow]"),
            (ready.clone(), true, false, "[Grow, Detach]"),
            (ready, false, false, "is missing on this node"),
            (bound, false, false, "[Create, Attach, Announce]"),
            (deleted(json!({})), true, false, "[Remove]"),
            (deleted(json!({})), true, true, "[]"),
            (deleted(bound_and_ready), true, false, "[Grow, Detach]"),
            (deleted(protected), true, false, "[Grow, Detach]"),
            (deleted(retained), true, false, "[Release]"),
            (deleted(finished), true, false, "[]"),
            (json!({"/spec/local/path": "/etc/pvc-1"}), false, false, "keeps it at"),
            (deleted(json!({"/spec/local/path": "/etc/pvc-1"})), true, false, "[Forget]"),
        ] {
            let observed = Observed { has_image: image, is_used: used, is_sealed: false };
            let outcome = plan(&volume(&changes), Path::new("/data/"), observed);
            let text = outcome.map_or_else(|error| error.to_string(), |steps| format!("{steps:?}"));
            assert!(text.contains(expected), "{changes} {observed:?}: {text}");
        }
    }

    #[test]
    fn image_holds_at_least_the_capacity() {
        for (capacity, expected) in [
            ("1M", Some(1_003_520)),
            ("1Mi", Some(1 << 20)),
            ("1", Some(4096)),
            ("0", None),
            ("-1", None),
            ("x", None),
        ] {
            let volume = volume(&json!({"/spec/capacity": {"storage": capacity}}));
            assert_eq!(image_size(&volume).ok(), expected, "{capacity}");
            assert_eq!(new_image_size(&volume).is_ok(), capacity.contains('M'), "{capacity}");
        }
    }
}
