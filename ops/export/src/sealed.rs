//! An encrypted export: one tar archive, in the format of an encrypted backup.

use std::{
    fs::File,
    io::{self, Seek},
    path::{Component, Path},
};

use anyhow::{Context, Result, ensure};
use kontiki_backup::state;

use crate::staging::{Staging, create_file};

pub(crate) const FILE: &str = "export.sealed";

/// Makes the encrypted form of the folder `plain` the result.
pub(crate) async fn seal(plain: &Path, passphrase: &str, staging: &Staging) -> Result<()> {
    let mut archive = tar::Builder::new(create_file(&staging.scratch().join("export.tar"))?);
    archive.sparse(false);
    archive.append_dir_all(".", plain).context("cannot pack the export")?;
    let mut archive = archive.into_inner()?;
    archive.rewind()?;
    let mut sealed = create_file(&staging.result().join(FILE))?;
    state::encrypt(archive, passphrase, &mut sealed).await.context("cannot encrypt the export")
}

/// Makes the contents of an encrypted export the result. `sealed` is its folder or its file.
pub(crate) fn open(sealed: &Path, passphrase: Option<String>, staging: &Staging) -> Result<()> {
    let file = if sealed.is_dir() { sealed.join(FILE) } else { sealed.to_owned() };
    let archive = state::decrypt(&file, passphrase, &staging.scratch())
        .with_context(|| format!("cannot open the export {}", file.display()))?;
    unpack(archive.reopen()?, &staging.result())
        .with_context(|| format!("cannot unpack {} as an export", file.display()))
}

fn unpack(archive: File, folder: &Path) -> Result<()> {
    for entry in tar::Archive::new(archive).entries()? {
        let mut entry = entry?;
        if !entry.header().entry_type().is_file() {
            continue;
        }
        let name = entry.path()?.into_owned();
        let is_inside =
            |part: Component<'_>| matches!(part, Component::Normal(_) | Component::CurDir);
        ensure!(name.components().all(is_inside), "it has the path {name:?}");
        io::copy(&mut entry, &mut create_file(&folder.join(name))?)?;
    }
    Ok(())
}
