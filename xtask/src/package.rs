//! The Debian package: the binary with its units, configuration, manual pages and completions.
//!
//! Manual pages and completions are written by the binary itself. Units, maintainer scripts and the
//! default configuration are the files of `xtask/packaging`.

mod copyright;

use std::{
    fs::{self, Permissions},
    io::Write,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, bail, ensure};
use walkdir::WalkDir;

use crate::{
    build,
    environment::{Environment, capture, run as run_command},
    packages::{PACKAGING, RUN_DEPENDENCIES},
    pgo, setup,
};

const CONFIG: &str = "etc/kontiki/config.yaml";
/// The definition of the gRPC API, below `apiserver/grpc/proto` and below `/usr/include`.
const PROTO: &str = "kontiki/v1/kontiki.proto";

/// What differs in the unit of agents.
const AGENT_UNIT: &[(&str, &str)] = &[
    ("kontiki-agent.service", "kontiki.service"),
    ("Kontiki server: Kubernetes control plane and worker", "Kontiki agent: Kubernetes worker"),
    ("man:kontiki-server(1)", "man:kontiki-agent(1)"),
    ("ExecStart=kontiki server", "ExecStart=kontiki agent"),
];

/// `cargo xtask package [--pgo | --binary FILE]`: with a binary that is there already, nothing is
/// compiled, and the package is compressed quickly rather than well.
pub(crate) fn run(environment: &Environment, arguments: &[String]) -> Result<()> {
    let compile = |build: fn(&Environment) -> Result<PathBuf>| {
        setup::for_builds(environment, &[PACKAGING])?;
        build(environment)
    };
    let (binary, compression) = match arguments {
        [] => (compile(build::release)?, "-Zxz"),
        [flag] if flag == "--pgo" => (compile(pgo::build)?, "-Zxz"),
        [flag, file] if flag == "--binary" => (PathBuf::from(file), "-Znone"),
        _ => bail!("usage: cargo xtask package [--pgo | --binary FILE]"),
    };
    let binary = fs::canonicalize(&binary)
        .with_context(|| format!("cannot find the binary {}", binary.display()))?;
    let package = package(environment, &binary, compression)?;
    writeln!(std::io::stdout(), "{}", package.display()).context("cannot write to stdout")
}

/// Builds the package in the binary's directory.
fn package(environment: &Environment, binary: &Path, compression: &str) -> Result<PathBuf> {
    let directory = binary.parent().context("the binary is in no folder")?.join("debian");
    let root = directory.join("root");
    if root.exists() {
        fs::remove_dir_all(&root).context("cannot remove an earlier package's files")?;
    }
    let version = version(&capture(Command::new(binary).args(["version", "--client"]))?)?;
    let architecture = capture(Command::new("dpkg").arg("--print-architecture"))?;
    let architecture = architecture.trim();
    add_binary(&root, binary)?;
    add_documentation(environment, &root, binary)?;
    add_configuration(environment, &root)?;
    let control = control(&version, architecture, &libraries(&directory, &root)?, size(&root)?);
    write(&root.join("DEBIAN/control"), &control)?;
    let package = directory.join(format!("kontiki_{version}_{architecture}.deb"));
    let mut build = Command::new("dpkg-deb");
    build.args(["--build", "--root-owner-group", compression]).arg(&root).arg(&package);
    capture(&mut build)?;
    fs::remove_dir_all(&root).context("cannot remove the package's files")?;
    Ok(package)
}

/// The version in what `kontiki version --client` prints.
fn version(text: &str) -> Result<String> {
    let version = text.trim().rsplit_once(" v").map(|(_, version)| version.to_owned());
    version.with_context(|| format!("{text:?} has no version"))
}

fn add_binary(root: &Path, binary: &Path) -> Result<()> {
    let installed = root.join("usr/bin/kontiki");
    fs::create_dir_all(root.join("usr/bin"))?;
    // Function names stay: they make panics readable.
    run_command(Command::new("strip").args(["--strip-debug", "-o"]).arg(&installed).arg(binary))?;
    fs::set_permissions(&installed, Permissions::from_mode(0o755))?;
    Ok(())
}

fn add_documentation(environment: &Environment, root: &Path, binary: &Path) -> Result<()> {
    let completions = [
        ("bash", "usr/share/bash-completion/completions/kontiki"),
        ("fish", "usr/share/fish/vendor_completions.d/kontiki.fish"),
        ("zsh", "usr/share/zsh/vendor-completions/_kontiki"),
    ];
    for (shell, path) in completions {
        let script = capture(Command::new(binary).args(["completions", shell]))?;
        write(&root.join(path), &script)?;
    }
    let pages = root.join("usr/share/man/man1");
    capture(Command::new(binary).arg("man-pages").arg(&pages))?;
    capture(Command::new("gzip").args(["--best", "--no-name", "--recursive"]).arg(&pages))?;
    let proto = fs::read_to_string(environment.root.join("apiserver/grpc/proto").join(PROTO))
        .with_context(|| format!("cannot read apiserver/grpc/proto/{PROTO}"))?;
    write(&root.join("usr/include").join(PROTO), &proto)?;
    write(&root.join("usr/share/doc/kontiki/copyright"), &copyright::text(environment)?)
}

fn add_configuration(environment: &Environment, root: &Path) -> Result<()> {
    let read = |name: &str| {
        fs::read_to_string(environment.root.join("xtask/packaging").join(name))
            .with_context(|| format!("cannot read xtask/packaging/{name}"))
    };
    write(&root.join(CONFIG), &read("config.yaml")?)?;
    // It may hold a token.
    fs::set_permissions(root.join(CONFIG), Permissions::from_mode(0o600))?;
    write(&root.join("DEBIAN/conffiles"), &format!("/{CONFIG}\n"))?;
    let units = root.join("usr/lib/systemd/system");
    let server = read("kontiki.service")?;
    write(&units.join("kontiki.service"), &server)?;
    write(&units.join("kontiki-agent.service"), &agent_unit(&server)?)?;
    for script in ["postinst", "prerm", "postrm"] {
        let path = root.join("DEBIAN").join(script);
        write(&path, &read(script)?)?;
        fs::set_permissions(&path, Permissions::from_mode(0o755))?;
    }
    Ok(())
}

fn agent_unit(server: &str) -> Result<String> {
    AGENT_UNIT.iter().try_fold(server.to_owned(), |unit, (from, to)| {
        ensure!(unit.contains(from), "kontiki.service has no {from:?} to replace for agents");
        Ok(unit.replace(from, to))
    })
}

/// The libraries that the binary is linked with, as Debian names them.
fn libraries(directory: &Path, root: &Path) -> Result<String> {
    // dpkg-shlibdeps insists on a source package around it.
    write(
        &directory.join("debian/control"),
        "Source: kontiki\n\nPackage: kontiki\nArchitecture: any\n",
    )?;
    let mut command = Command::new("dpkg-shlibdeps");
    command.arg("-O").arg(root.join("usr/bin/kontiki")).current_dir(directory);
    let output = capture(&mut command)?;
    let libraries = output.trim().strip_prefix("shlibs:Depends=").map(str::to_owned);
    libraries.with_context(|| format!("dpkg-shlibdeps printed {output:?}"))
}

/// Size of all files in KiB.
fn size(root: &Path) -> Result<u64> {
    let mut bytes = 0;
    for entry in WalkDir::new(root) {
        bytes += entry?.metadata()?.len();
    }
    Ok(bytes.div_ceil(1024))
}

fn control(version: &str, architecture: &str, libraries: &str, size: u64) -> String {
    format!(
        "Package: kontiki\nVersion: {version}\nArchitecture: {architecture}\n\
         Maintainer: The Kontiki project\nSection: admin\nPriority: optional\n\
         Installed-Size: {size}\nDepends: {libraries}, {}\n\
         Description: highly available Kubernetes in one binary\n \
         Three or more servers replicate the cluster's state. Each answers the Kubernetes API and\n \
         runs pods; agents are further workers. See kontiki(1).\n",
        RUN_DEPENDENCIES.join(", "),
    )
}

fn write(path: &Path, text: &str) -> Result<()> {
    let directory = path.parent().context("a file without a folder")?;
    fs::create_dir_all(directory)
        .and_then(|()| fs::write(path, text))
        .with_context(|| format!("cannot write {}", path.display()))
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
        let unit = agent_unit(include_str!("../packaging/kontiki.service")).unwrap();
        assert!(unit.contains("ExecStart=kontiki agent\n"), "{unit}");
        assert!(unit.contains("Conflicts=kontiki.service\n"), "{unit}");
    }

    #[test]
    fn installed_programs_are_those_that_an_agent_looks_for() {
        let preflight = include_str!("../../ops/host/src/preflight.rs");
        // CNI's portmap runs iptables. A node without e2fsprogs only lacks local volumes.
        let optional = ["iptables", "e2fsprogs"];
        for package in RUN_DEPENDENCIES.iter().filter(|name| !optional.contains(name)) {
            assert!(preflight.contains(package), "{package} is not in preflight.rs");
        }
    }
}
