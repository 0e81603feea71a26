//! `vol_data.json`: what a volume is, next to where it is staged or published. Drivers and their
//! tools read it, so its fields are those of Kubernetes.

use std::{collections::BTreeMap, fs, io, path::Path};

use kontiki_kubelet_core::state_file::write_durably;

use super::volume::CsiVolume;

const FILE: &str = "vol_data.json";

/// A file for a staged file system.
pub(super) fn staged(volume: &CsiVolume, selinux_context: Option<&str>) -> Vec<u8> {
    encode(volume, selinux_context, &[])
}

/// A file for a published volume, or for a block volume.
pub(super) fn published(
    volume: &CsiVolume,
    spec_name: &str,
    node: &str,
    selinux_context: Option<&str>,
) -> Vec<u8> {
    let attachment = volume.attachment(node);
    let mut fields =
        vec![("specVolID", spec_name), ("nodeName", node), ("attachmentID", attachment.as_str())];
    if !volume.is_block {
        fields.push(("volumeLifecycleMode", volume.lifecycle_mode()));
    }
    encode(volume, selinux_context, &fields)
}

fn encode(volume: &CsiVolume, selinux_context: Option<&str>, more: &[(&str, &str)]) -> Vec<u8> {
    let mut fields = BTreeMap::from([
        ("driverName", volume.driver.as_str()),
        ("volumeHandle", volume.handle.as_str()),
    ]);
    fields.extend(more.iter().copied());
    fields.extend(selinux_context.map(|context| ("seLinuxMountContext", context)));
    serde_json::to_vec(&fields).expect("texts serialise to JSON")
}

/// Writes the file into a directory, which is created.
pub(super) fn write(directory: &Path, data: &[u8]) -> io::Result<()> {
    write_durably(&directory.join(FILE), data)
}

pub(super) fn exists(directory: &Path) -> bool {
    directory.join(FILE).exists()
}

/// Removes the file, and the directory if it is empty then.
pub(super) fn remove(directory: &Path) -> io::Result<()> {
    match fs::remove_file(directory.join(FILE)).and_then(|()| fs::remove_dir(directory)) {
        Err(error)
            if !matches!(
                error.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::DirectoryNotEmpty
            ) =>
        {
            Err(error)
        }
        _ => Ok(()),
    }
}
