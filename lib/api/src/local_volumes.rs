//! Names that controllers, scheduler and kubelets share for local volumes: those that Kontiki
//! makes on a node's own disk for claims of the StorageClass `local`.
//!
//! ```text
//! scheduler    chooses the node: annotation SELECTED_NODE on the claim
//! controller   creates the PersistentVolume, with NODE_LABEL and FINALIZER
//! kubelet      makes the files, then sets READY_ANNOTATION; removes the files, then FINALIZER
//! ```

/// The StorageClass that the API servers create.
pub const STORAGE_CLASS: &str = "local";

/// Provisioner of the class, and value of [`PROVISIONED_BY`] on its volumes.
pub const PROVISIONER: &str = "kontiki.dev/local";

/// Annotation of a Node: the absolute directory in which its kubelet keeps local volumes.
/// A node without it has no storage for them.
pub const DIRECTORY_ANNOTATION: &str = "kontiki.dev/local-volumes";

/// Label of a PersistentVolume: name of the node that has it. Kubelets watch by this label.
pub const NODE_LABEL: &str = "kontiki.dev/node";

/// Finalizer of a PersistentVolume: its kubelet has not removed the files yet.
pub const FINALIZER: &str = "kontiki.dev/local-volume";

/// Annotation of a PersistentVolume whose files exist. If they are missing later, that is an
/// error: the kubelet never makes them a second time.
pub const READY_ANNOTATION: &str = "kontiki.dev/local-volume-ready";

/// Value of [`READY_ANNOTATION`].
pub const READY: &str = "true";

/// Upstream's annotation of a claim: name of the node that the scheduler chose.
pub const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";

/// Upstream's annotation of a PersistentVolume: name of its provisioner.
pub const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";

/// The annotation that says where the data of a PersistentVolume comes from, until it has arrived.
pub const SOURCE: &str = "kontiki.dev/volume-source";
/// The annotation of a PersistentVolume that is made from a folder of a node. It says where that
/// folder is, and what the volume was before.
pub const ADOPTED_FROM: &str = "kontiki.dev/adopted-from";
/// The annotation with the state of a PersistentVolume's move to another node.
pub const MOVE: &str = "kontiki.dev/volume-move";
/// The annotations of a pod with the commands to run before and after a backup, as JSON arrays.
pub const BEFORE_BACKUP: &str = "kontiki.dev/before-backup";
pub const AFTER_BACKUP: &str = "kontiki.dev/after-backup";
/// The annotation that names the container in which backup hooks run. The default is the first.
pub const HOOK_CONTAINER: &str = "kontiki.dev/backup-container";
pub const HOOKS: [&str; 3] = [BEFORE_BACKUP, AFTER_BACKUP, HOOK_CONTAINER];

/// Name of the PersistentVolume that is provisioned for the claim with this uid.
#[must_use]
pub fn volume_name(claim_uid: &str) -> String {
    format!("pvc-{claim_uid}")
}

/// `spec.local.path` of a volume: where its node mounts it, below the node's directory.
#[must_use]
pub fn volume_path(directory: &str, volume_name: &str) -> String {
    format!("{}/{volume_name}", directory.trim_end_matches('/'))
}

/// File that holds the data of the volume with this `spec.local.path`.
#[must_use]
pub fn image_path(volume_path: &str) -> String {
    format!("{volume_path}.img")
}

#[cfg(test)]
mod tests {
    use super::{image_path, volume_name, volume_path};

    #[test]
    fn files_of_a_volume_are_in_the_directory_of_its_node() {
        let path = volume_path("/var/lib/kontiki/volumes/", &volume_name("7f3a"));
        assert_eq!(path, "/var/lib/kontiki/volumes/pvc-7f3a");
        assert_eq!(image_path(&path), "/var/lib/kontiki/volumes/pvc-7f3a.img");
    }
}
