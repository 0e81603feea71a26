//! Reads a namespace from a local file that `kontiki snapshot save` wrote, or from a local snapshot.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use kontiki_api::meta;
use kontiki_command::session::Session;
use kontiki_raft::backup::Unpacked;
use tempfile::NamedTempFile;

use super::contents::BackupContents;
use crate::{
    encrypted_state,
    server::{local, name::Name, reader::namespace},
};

/// Reads the file. It contains no volume data, so volumes get their data from the last scheduled
/// backup before the file was saved.
pub(super) async fn read(
    session: &Session,
    path: &Path,
    passphrase: Option<&str>,
    takes_single_objects: bool,
) -> Result<BackupContents> {
    let directory = tempfile::tempdir().context("cannot unpack the backup; set TMPDIR")?;
    let given = || Ok(passphrase.map(str::to_owned));
    let decrypted = encrypted_state::decrypt_file(path, &std::env::temp_dir(), given)?;
    let backup =
        Unpacked::new(decrypted.as_ref().map_or(path, NamedTempFile::path), directory.path())?;
    drop(decrypted);
    let is_local = local::is_local(&backup.inspection);
    let keys = if is_local {
        local::keys::data_keys(&backup, path)?
    } else {
        namespace::data_keys(&backup, None, passphrase)?
    };
    let objects = namespace::objects(&backup, &keys, &session.namespace);
    let name = Name::from_manifest(&backup.inspection.manifest).to_string();
    // The Secrets must not stay on the disk if the restore is interrupted.
    drop(backup);
    drop(directory);
    if is_local && keys.is_empty() && objects.is_err() {
        let read = BackupContents::of_namespace(session, &name, takes_single_objects).await;
        return read.context("a copy of a local snapshot has no keys, so a server has to read it");
    }
    let objects = objects?;
    let file = path.display();
    let namespace = &session.namespace;
    let saved_namespace =
        objects.first().with_context(|| format!("{file} has no namespace {namespace:?}"))?;
    ensure!(
        takes_single_objects || !meta::is_deleting(saved_namespace),
        "{namespace} was being deleted when {file} was saved, so parts are missing; restore an \
         earlier backup"
    );
    let query = [("backup", name.as_str()), ("namespace", namespace), ("file", "true")];
    let volumes = BackupContents::read(session, &query).await;
    let volumes =
        volumes.context("cannot look for the volumes, which needs servers of 0.4.0 or later")?;
    Ok(BackupContents { name: file.to_string(), objects, ..volumes })
}
