//! The Debian package. The package from `cargo xtask package` depends on Debian's containerd and
//! other programs, whereas a release package bundles them in its binary.

pub(crate) mod copyright;
pub(crate) mod tree;

use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, bail};
use tree::{BINARY, CONFIG, Tree, packaging, write, write_script};
use walkdir::WalkDir;

use crate::{
    arch::Arch,
    build,
    environment::{Environment, capture},
    packages::{PACKAGING, RUN_DEPENDENCIES},
    pgo, setup,
};

/// The dependencies of release 0.2.0, which a node needs for a rollback. They are listed as
/// `Suggests`, so that `apt autoremove` keeps them.
const FORMER_DEPENDENCIES: &str =
    "conntrack, containerd, containernetworking-plugins, iproute2, iptables, nftables, runc";

/// How well files are compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effort {
    /// Fast compression, for tests.
    Quick,
    /// The best compression, for publishing.
    Best,
}

impl Effort {
    pub(crate) fn choose<T>(self, quick: T, best: T) -> T {
        if self == Effort::Quick { quick } else { best }
    }
}

/// `cargo xtask package [--pgo | --binary FILE]`. With `--binary`, nothing is compiled and fast
/// compression is used.
pub(crate) fn run(environment: &Environment, arguments: &[String]) -> Result<()> {
    let compile = |build: fn(&Environment) -> Result<PathBuf>| {
        setup::for_builds(environment, &[PACKAGING])?;
        build(environment)
    };
    let (binary, effort) = match arguments {
        [] => (compile(build::release)?, Effort::Best),
        [flag] if flag == "--pgo" => (compile(pgo::build)?, Effort::Best),
        [flag, file] if flag == "--binary" => (PathBuf::from(file), Effort::Quick),
        _ => bail!("usage: cargo xtask package [--pgo | --binary FILE]"),
    };
    let output = std::path::absolute(&binary)?.with_file_name("debian");
    let tree = Tree::new(environment, Arch::HOST, &binary, &output)?;
    let relations = format!("Depends: {}, {}", libraries(&tree)?, RUN_DEPENDENCIES.join(", "));
    let package = build(environment, &tree, &relations, &output, effort)?;
    writeln!(std::io::stdout(), "{}", package.display()).context("cannot write to stdout")
}

/// Returns the `Depends` line for a binary with bundled programs.
pub(crate) fn bundled_relations(tree: &Tree) -> Result<String> {
    let libstdcxx = if tree.needs_libstdcxx()? { ", libstdc++6" } else { "" };
    Ok(format!("Depends: libc6 (>= 2.34), libgcc-s1, mount{libstdcxx}"))
}

/// Writes the package to `output`. `relations` are lines of its control file.
pub(crate) fn build(
    environment: &Environment,
    tree: &Tree,
    relations: &str,
    output: &Path,
    effort: Effort,
) -> Result<PathBuf> {
    let version = &tree.version;
    let architecture = tree.arch.name();
    let root = tree.copy(".", "deb")?;
    // The script `postinst` copies the configuration, so that dpkg never deletes it.
    fs::create_dir_all(root.join("usr/share/kontiki"))?;
    fs::rename(root.join(CONFIG), root.join("usr/share/kontiki/config.yaml"))?;
    write(&root.join("DEBIAN/control"), &control(version, architecture, relations, size(&root)?))?;
    for script in ["postinst", "prerm", "postrm"] {
        write_script(&root.join("DEBIAN").join(script), &packaging(environment, script)?)?;
    }
    let package = output.join(format!("kontiki_{version}_{architecture}.deb"));
    let mut build = Command::new("dpkg-deb");
    build.env("SOURCE_DATE_EPOCH", tree.time.to_string());
    build.args(["--build", "--root-owner-group", effort.choose("-Znone", "-Zxz")]);
    capture(build.arg(&root).arg(&package))?;
    Ok(package)
}

/// The libraries that the binary is linked with, as Debian names them.
fn libraries(tree: &Tree) -> Result<String> {
    // dpkg-shlibdeps insists on a source package around it.
    write(
        &tree.scratch.join("debian/control"),
        "Source: kontiki\n\nPackage: kontiki\nArchitecture: any\n",
    )?;
    let mut command = Command::new("dpkg-shlibdeps");
    command.arg("-O").arg(tree.root.join(BINARY)).current_dir(&tree.scratch);
    let output = capture(&mut command)?;
    let libraries = output.trim().strip_prefix("shlibs:Depends=").map(str::to_owned);
    libraries.with_context(|| format!("dpkg-shlibdeps printed {output:?}"))
}

/// Size of all files in KiB.
fn size(root: &Path) -> Result<u64> {
    let mut bytes = 0;
    for entry in WalkDir::new(root) {
        let metadata = entry?.metadata()?;
        // The size of a directory depends on the file system.
        bytes += if metadata.is_file() { metadata.len() } else { 0 };
    }
    Ok(bytes.div_ceil(1024))
}

fn control(version: &str, architecture: &str, relations: &str, size: u64) -> String {
    format!(
        "Package: kontiki\nVersion: {version}\nArchitecture: {architecture}\n\
         Maintainer: The Kontiki project\nSection: admin\nPriority: optional\n\
         Installed-Size: {size}\n{relations}\n\
         Recommends: ca-certificates\nSuggests: {FORMER_DEPENDENCIES}\n\
         Description: highly available Kubernetes in one binary\n \
         Three or more servers replicate the cluster's state. Each answers the Kubernetes API and\n \
         runs pods; agents are further workers. See kontiki(1).\n",
    )
}
