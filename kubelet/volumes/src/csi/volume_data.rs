//! `vol_data.json`: what a volume is, next to where it is staged or published. Drivers and their
//! tools read it, so its fields are those of Kubernetes.

use std::{collections::BTreeMap, fs, io, path::Path};

use kontiki_kubelet_core::state_file::write_durably;

use super::volume::CsiVolume;

const FILE: &str = "vol_data.json";
const BOOT_FILE: &str = "boot-id";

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

/// Notes the boot in which a volume is staged.
pub(super) fn write_boot(directory: &Path, boot_id: &str) -> io::Result<()> {
    write_durably(&directory.join(BOOT_FILE), boot_id.as_bytes())
}

/// Returns `None` for a volume that release 0.3.0 or an earlier one has staged.
pub(super) fn read_boot(directory: &Path) -> Option<String> {
    fs::read_to_string(directory.join(BOOT_FILE)).ok()
}

pub(super) fn exists(directory: &Path) -> bool {
    directory.join(FILE).exists()
}

/// Removes the files, and the directory if it is empty then.
pub(super) fn remove(directory: &Path) -> io::Result<()> {
    // Only staged volumes have this one, and the next staging replaces it.
    let _ = fs::remove_file(directory.join(BOOT_FILE));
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
