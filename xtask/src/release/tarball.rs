//! The archive, whose one directory has the layout of `/usr/local`, and the script that installs it.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Result;

use crate::{
    environment::{Environment, capture},
    package::{
        Effort,
        tree::{Tree, packaging, write, write_script},
    },
};

pub(super) const SCRIPT: &str = "install.sh";

/// Writes the archive and the script to `output`, and returns the archive.
pub(super) fn build(
    environment: &Environment,
    tree: &Tree,
    output: &Path,
    effort: Effort,
) -> Result<PathBuf> {
    let name = format!("kontiki-{}-linux-{}", tree.version, tree.arch.name());
    let share = tree.copy("usr", &name)?.join("share");
    // Only Debian's packages use the name `vendor-completions`.
    fs::rename(share.join("zsh/vendor-completions"), share.join("zsh/site-functions"))?;
    write(&share.join("kontiki/config.yaml"), &packaging(environment, "config.yaml")?)?;
    let script = packaging(environment, SCRIPT)?.replace("@VERSION@", &tree.version);
    write_script(&share.join("kontiki").join(SCRIPT), &script)?;
    write_script(&output.join(SCRIPT), &script)?;
    capture(Command::new("chmod").args(["--recursive", "go-w"]).arg(&share))?;
    let plain = tree.scratch.join("archive.tar");
    pack(tree, &tree.scratch, &[&name], &plain)?;
    let archive = output.join(format!("{name}.tar.gz"));
    fs::rename(compress(&plain, effort)?, &archive)?;
    Ok(archive)
}

/// Writes a tar file of some entries of a directory. Root owns them, and all users can read them.
pub(super) fn pack(tree: &Tree, directory: &Path, entries: &[&str], file: &Path) -> Result<()> {
    let mut tar = Command::new("tar");
    tar.args(["--create", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"]);
    tar.args(["--format=gnu", &format!("--mtime=@{}", tree.time)]);
    tar.args(["--mode=a+rX", "--file"]).arg(file);
    capture(tar.arg("--directory").arg(directory).args(entries)).map(drop)
}

/// Compresses a file in place, and returns its new path, which ends in `.gz`.
pub(super) fn compress(file: &Path, effort: Effort) -> Result<PathBuf> {
    capture(Command::new("gzip").args(["--no-name", effort.choose("--fast", "--best")]).arg(file))?;
    Ok(file.with_added_extension("gz"))
}
