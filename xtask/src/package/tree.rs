//! The files of an installation, from which packages, the archive and the image are made.
//!
//! Manual pages and completions are written by the binary itself. Units and the default configuration
//! are the files of `xtask/packaging`.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{self, Command},
};

use anyhow::{Context, Result, ensure};

use super::copyright;
use crate::{
    arch::Arch,
    environment::{Environment, capture},
};

pub(crate) const BINARY: &str = "usr/bin/kontiki";
pub(crate) const CONFIG: &str = "etc/kontiki/config.yaml";
pub(crate) const COPYRIGHT: &str = "usr/share/doc/kontiki/copyright";
/// The definition of the gRPC API, below `apiserver/grpc/proto` and below `/usr/include`.
const PROTO: &str = "kontiki/v1/kontiki.proto";

/// The replacements that turn the server's systemd unit into the agent's.
const AGENT_UNIT: &[(&str, &str)] = &[
    ("kontiki-agent.service", "kontiki.service"),
    ("Kontiki server: Kubernetes control plane and worker", "Kontiki agent: Kubernetes worker"),
    ("man:kontiki-server(1)", "man:kontiki-agent(1)"),
    ("ExecStart=kontiki server", "ExecStart=kontiki agent"),
];

/// The installed files, laid out as below `/`. They are removed when this is dropped.
pub(crate) struct Tree {
    pub(crate) arch: Arch,
    pub(crate) version: String,
    /// The time of all files, in seconds since 1970. It is that of the commit, so that builds are equal.
    pub(crate) time: u64,
    pub(crate) root: PathBuf,
    /// A directory for other temporary files.
    pub(crate) scratch: PathBuf,
}

impl Tree {
    /// Gathers the files in a temporary directory below `parent`.
    pub(crate) fn new(
        environment: &Environment,
        arch: Arch,
        binary: &Path,
        parent: &Path,
    ) -> Result<Tree> {
        let binary = fs::canonicalize(binary)
            .with_context(|| format!("cannot find the binary {}", binary.display()))?;
        let version = version(&capture(arch.command(&binary).args(["version", "--client"]))?)?;
        let scratch = std::path::absolute(parent)?.join(format!(".scratch-{}", process::id()));
        let time = commit_time(environment)?;
        let tree = Tree { arch, version, time, root: scratch.join("tree"), scratch };
        fs::create_dir_all(tree.root.join("usr/bin"))
            .with_context(|| format!("cannot write to {}", parent.display()))?;
        // Function names are kept for readable backtraces. Compiler-generated labels are stripped,
        // which saves 2 MB.
        let mut strip = arch.tool("strip");
        strip.args(["--wildcard", "--strip-symbol=GCC_except_table*", "--strip-symbol=anon.*"]);
        capture(strip.args(["--strip-debug", "-o"]).arg(tree.root.join(BINARY)).arg(&binary))?;
        tree.add_documentation(environment)?;
        let units = tree.root.join("usr/lib/systemd/system");
        let server = packaging(environment, "kontiki.service")?;
        write(&units.join("kontiki.service"), &server)?;
        write(&units.join("kontiki-agent.service"), &agent_unit(&server)?)?;
        write(&tree.root.join(CONFIG), &packaging(environment, "config.yaml")?)?;
        // The modes must not depend on the user's umask.
        capture(Command::new("chmod").args(["--recursive", "u=rwX,go=rX"]).arg(&tree.root))?;
        // The configuration file may hold a token.
        fs::set_permissions(tree.root.join(CONFIG), Permissions::from_mode(0o600))?;
        Ok(tree)
    }

    fn add_documentation(&self, environment: &Environment) -> Result<()> {
        let root = &self.root;
        let kontiki = || self.arch.command(&root.join(BINARY));
        let completions = [
            ("bash", "usr/share/bash-completion/completions/kontiki"),
            ("fish", "usr/share/fish/vendor_completions.d/kontiki.fish"),
            ("zsh", "usr/share/zsh/vendor-completions/_kontiki"),
        ];
        for (shell, path) in completions {
            let script = capture(kontiki().args(["completions", shell]))?;
            write(&root.join(path), &script)?;
        }
        let pages = root.join("usr/share/man/man1");
        capture(kontiki().arg("man-pages").arg(&pages))?;
        capture(Command::new("gzip").args(["--best", "--no-name", "--recursive"]).arg(&pages))?;
        let proto = fs::read_to_string(environment.root.join("apiserver/grpc/proto").join(PROTO))
            .with_context(|| format!("cannot read apiserver/grpc/proto/{PROTO}"))?;
        write(&root.join("usr/include").join(PROTO), &proto)?;
        write(&root.join(COPYRIGHT), &copyright::text(environment, self.arch)?)
    }

    /// Copies one of the tree's directories with hard links. Files in the copy may be added and
    /// moved, but not modified.
    pub(crate) fn copy(&self, directory: &str, name: &str) -> Result<PathBuf> {
        let copy = self.scratch.join(name);
        let mut link = Command::new("cp");
        capture(link.args(["--archive", "--link"]).arg(self.root.join(directory)).arg(&copy))?;
        Ok(copy)
    }

    /// Returns whether the binary links libstdc++ dynamically, as a plain cargo build does.
    pub(crate) fn needs_libstdcxx(&self) -> Result<bool> {
        let section =
            capture(Command::new("readelf").arg("--dynamic").arg(self.root.join(BINARY)))?;
        Ok(section.contains("[libstdc++.so"))
    }
}

impl Drop for Tree {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.scratch);
    }
}

/// Returns the text of a file in `xtask/packaging`.
pub(crate) fn packaging(environment: &Environment, name: &str) -> Result<String> {
    fs::read_to_string(environment.root.join("xtask/packaging").join(name))
        .with_context(|| format!("cannot read xtask/packaging/{name}"))
}

pub(crate) fn write_script(path: &Path, text: &str) -> Result<()> {
    write(path, text)?;
    Ok(fs::set_permissions(path, Permissions::from_mode(0o755))?)
}

pub(crate) fn write(path: &Path, text: &str) -> Result<()> {
    let directory = path.parent().context("a file without a folder")?;
    fs::create_dir_all(directory)
        .and_then(|()| fs::write(path, text))
        .with_context(|| format!("cannot write {}", path.display()))
}

/// Limits a command of git to what is built. Figures are written into the documents afterwards.
pub(crate) const NO_DOCUMENTS: [&str; 4] = ["--", ".", ":(exclude)docs", ":(exclude,glob)*.md"];

fn commit_time(environment: &Environment) -> Result<u64> {
    let mut git = Command::new("git");
    git.args(["log", "-1", "--no-show-signature", "--format=%ct"]).current_dir(&environment.root);
    git.args(NO_DOCUMENTS);
    let text = std::env::var("SOURCE_DATE_EPOCH").or_else(|_| capture(&mut git));
    let text =
        text.context("outside of a clone, set SOURCE_DATE_EPOCH to the time of the commit")?;
    text.trim().parse().with_context(|| format!("SOURCE_DATE_EPOCH is {text:?}; it takes seconds"))
}

/// Returns the version in what `kontiki version --client` prints.
fn version(text: &str) -> Result<String> {
    let version = text.trim().rsplit_once(" v").map(|(_, version)| version.to_owned());
    version.with_context(|| format!("{text:?} has no version"))
}

fn agent_unit(server: &str) -> Result<String> {
    AGENT_UNIT.iter().try_fold(server.to_owned(), |unit, (from, to)| {
        ensure!(unit.contains(from), "kontiki.service has no {from:?} to replace for agents");
        Ok(unit.replace(from, to))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_is_the_binarys() {
        assert_eq!(version("Client Version: v0.1.0\n").unwrap(), "0.1.0");
        assert!(version("error").is_err());
    }

    #[test]
    fn the_agents_unit_starts_an_agent() {
        let unit = agent_unit(include_str!("../../packaging/kontiki.service")).unwrap();
        assert!(unit.contains("ExecStart=kontiki agent\n"), "{unit}");
        assert!(unit.contains("Conflicts=kontiki.service\n"), "{unit}");
    }
}
