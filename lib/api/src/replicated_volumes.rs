//! Names that servers and nodes share for replicated volumes, which have copies on two nodes.
//!
//! ```text
//! scheduler    chooses the pod's node, as for a local volume
//! controller   chooses the other node, and creates the PersistentVolume with RECORD
//! kubelets     make their copies, and change RECORD; remove their copies, then their finalizers
//! ```

use std::ops::RangeInclusive;

use crate::Object;

/// The provisioner of a class whose volumes are replicated.
pub const PROVISIONER: &str = "kontiki.dev/replicated";

/// The annotation of a PersistentVolume that decides which copy may be written.
pub const RECORD: &str = "kontiki.dev/replication";

/// The annotation of a local volume that is to become a replicated one. New pods wait meanwhile.
pub const REPLICATE: &str = "kontiki.dev/replicate";

/// The annotation of a Node with its public key. Only a node that can hold copies has it.
pub const KEY_ANNOTATION: &str = "kontiki.dev/replication-key";

/// The beginning of every [`copy_key`].
pub const COPY_PREFIX: &str = "copy.kontiki.dev/";

/// The value of a [`copy_key`] whose copy has been replaced, and whose node may still have its files.
pub const FORMER: &str = "former";

/// The annotation of a Node with the bytes that new copies may take, rounded down.
pub const ROOM_ANNOTATION: &str = "kontiki.dev/replication-room";

/// The TCP ports at which copies listen. No known service has them, and they are below the node ports.
pub const PORTS: RangeInclusive<u16> = 23700..=23999;

/// The longest name of a node that fits into a [`copy_key`].
pub const NODE_NAME_MAX: usize = 63;

/// Returns the label and the finalizer of the PersistentVolumes that have a copy on a node.
#[must_use]
pub fn copy_key(node: &str) -> String {
    format!("{COPY_PREFIX}{node}")
}

/// Returns the bytes that new copies may take on a node, or `None` if it can hold no copy.
#[must_use]
pub fn room(node: &impl Object) -> Option<u64> {
    node.annotation(KEY_ANNOTATION)?;
    Some(node.annotation(ROOM_ANNOTATION).and_then(|text| text.parse().ok()).unwrap_or(u64::MAX))
}
