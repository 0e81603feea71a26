//! Names that servers and nodes share for replicated volumes, which have copies on two nodes.
//!
//! ```text
//! scheduler    chooses the pod's node, as for a local volume
//! controller   chooses the other node, and creates the PersistentVolume with RECORD
//! kubelets     make their copies, and change RECORD; remove their copies, then their finalizers
//! ```

/// The provisioner of a class whose volumes are replicated.
pub const PROVISIONER: &str = "kontiki.dev/replicated";

/// The annotation of a PersistentVolume that decides which copy may be written.
pub const RECORD: &str = "kontiki.dev/replication";

/// The annotation of a Node with its public key. Only a node that can hold copies has it.
pub const KEY_ANNOTATION: &str = "kontiki.dev/replication-key";

/// The beginning of every [`copy_key`].
pub const COPY_PREFIX: &str = "copy.kontiki.dev/";

/// The longest name of a node that fits into a [`copy_key`].
pub const NODE_NAME_MAX: usize = 63;

/// Returns the label and the finalizer of the PersistentVolumes that have a copy on a node.
#[must_use]
pub fn copy_key(node: &str) -> String {
    format!("{COPY_PREFIX}{node}")
}
