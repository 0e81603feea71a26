//! What controllers read of claims, volumes and their classes.

use kontiki_api::{Object, default_class::STORAGE_MARKS, quantity::Quantity};
use kontiki_json::Value;

use super::{Key, PersistentVolume, PersistentVolumeClaim, StorageClass};

/// The annotation that named the class before `spec.storageClassName`.
const CLASS: &str = "volume.beta.kubernetes.io/storage-class";
/// Set once a claim was bound.
pub(crate) const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";

impl PersistentVolumeClaim {
    /// The name of its StorageClass; empty if it has none.
    pub fn class(&self) -> &str {
        class(self, self.spec())
    }

    /// Whether the claim specifies a class. The empty string counts as a class.
    pub fn has_class(&self) -> bool {
        self.annotation(CLASS).is_some() || self.spec()["storageClassName"].is_string()
    }

    /// The volume that the claim is bound to or requests; empty if any volume will do.
    pub fn volume_name(&self) -> &str {
        text(&self.spec()["volumeName"])
    }

    pub fn request(&self) -> Quantity {
        quantity(&self.spec()["resources"]["requests"]["storage"])
    }

    pub fn access_modes(&self) -> impl Iterator<Item = &str> {
        texts(&self.spec()["accessModes"])
    }

    /// `Pending`, `Bound` or `Lost`.
    pub fn phase(&self) -> &str {
        text(&self.status()["phase"])
    }

    /// The claim's `status.capacity.storage`.
    pub fn capacity(&self) -> Quantity {
        quantity(&self.status()["capacity"]["storage"])
    }

    /// Whether it was bound at some time.
    pub fn was_bound(&self) -> bool {
        self.annotation(BIND_COMPLETED).is_some()
    }
}

/// The claim that a volume is bound to or reserved for.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ClaimRef<'a> {
    pub namespace: &'a str,
    pub name: &'a str,
    /// Its uid; empty while the volume is only reserved for the next claim of this name.
    pub uid: &'a str,
}

impl ClaimRef<'_> {
    pub fn key(&self) -> Key {
        Key::new(self.namespace, self.name)
    }

    pub fn names(&self, claim: &PersistentVolumeClaim) -> bool {
        self.name == claim.name()
            && self.namespace == claim.namespace()
            && (self.uid.is_empty() || self.uid == claim.uid())
    }
}

impl PersistentVolume {
    /// The name of its StorageClass; empty if it has none.
    pub fn class(&self) -> &str {
        class(self, self.spec())
    }

    /// The claim that the volume is bound to or reserved for.
    pub fn claim_ref(&self) -> Option<ClaimRef<'_>> {
        let claim = &self.spec()["claimRef"];
        let part = |name: &str| text(&claim[name]);
        claim.is_object().then(|| ClaimRef {
            namespace: part("namespace"),
            name: part("name"),
            uid: part("uid"),
        })
    }

    pub fn capacity(&self) -> Quantity {
        quantity(&self.spec()["capacity"]["storage"])
    }

    pub fn access_modes(&self) -> impl Iterator<Item = &str> {
        texts(&self.spec()["accessModes"])
    }

    /// `Pending`, `Available`, `Bound`, `Released` or `Failed`.
    pub fn phase(&self) -> &str {
        text(&self.status()["phase"])
    }

    /// `Delete`, `Retain` or `Recycle`.
    pub fn reclaim_policy(&self) -> &str {
        text(&self.spec()["persistentVolumeReclaimPolicy"])
    }

    /// CSI driver and volume handle.
    pub fn csi(&self) -> Option<(&str, &str)> {
        let csi = self.spec().get("csi").filter(|csi| csi.is_object())?;
        Some((text(&csi["driver"]), text(&csi["volumeHandle"])))
    }
}

impl StorageClass {
    pub fn provisioner(&self) -> &str {
        text(self.field("provisioner"))
    }

    /// Whether volumes are chosen and made only once a pod needs them.
    pub fn waits_for_first_consumer(&self) -> bool {
        self.field("volumeBindingMode") == "WaitForFirstConsumer"
    }

    /// Whether it is marked as the default class.
    pub fn is_default(&self) -> bool {
        STORAGE_MARKS.iter().any(|name| self.annotation(name) == Some("true"))
    }
}

/// `Filesystem` or `Block`, of a claim or volume.
pub(crate) fn volume_mode(spec: &Value) -> &str {
    spec["volumeMode"].as_str().unwrap_or("Filesystem")
}

/// The VolumeAttributesClass of a claim or volume; empty if it has none.
pub(crate) fn attributes_class(spec: &Value) -> &str {
    text(&spec["volumeAttributesClassName"])
}

fn class<'a, T: Object>(object: &'a T, spec: &'a Value) -> &'a str {
    let annotations = object.metadata().annotations.as_ref();
    let annotation = annotations.and_then(|all| all.get(CLASS)).map(String::as_str);
    annotation.unwrap_or_else(|| text(&spec["storageClassName"]))
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn texts(value: &Value) -> impl Iterator<Item = &str> {
    value.as_array().into_iter().flatten().filter_map(Value::as_str)
}

fn quantity(value: &Value) -> Quantity {
    Quantity::parse(text(value)).unwrap_or_default()
}
