//! The mark of a data folder whose store still has the join tokens of a backup. They may have been
//! revoked since it was made, so its server replaces them before any machine can join.

use std::path::Path;

use anyhow::Result;

use crate::files;

const FILE: &str = "restored-tokens";

/// Marks a folder.
pub(crate) fn mark(data_dir: &Path) -> Result<()> {
    files::write_private(&data_dir.join(FILE), "")
}

/// Whether a folder has the mark.
pub(crate) fn exist(data_dir: &Path) -> bool {
    data_dir.join(FILE).exists()
}

/// Removes the mark durably: if it came back, the new tokens would be replaced too.
pub(crate) fn unmark(data_dir: &Path) -> Result<()> {
    files::remove_if_exists(&data_dir.join(FILE))?;
    Ok(std::fs::File::open(data_dir)?.sync_all()?)
}
