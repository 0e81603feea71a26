//! Debian packages that the project needs, and their installation.

use std::{fs::Permissions, os::unix::fs::PermissionsExt, process::Command};

use anyhow::{Result, bail};

use crate::environment::{capture, say};

/// A package's name, and its use.
pub(crate) type Package = (&'static str, &'static str);

/// The packages needed for compiling.
pub(crate) const BUILD: &[Package] = &[
    ("clang", "RocksDB"),
    ("libclang-dev", "RocksDB's bindings"),
    ("libprotobuf-dev", "the definitions that those of etcd's client import"),
    ("make", "jemalloc"),
    ("protobuf-compiler", "containerd's and CRI's definitions"),
];

/// The packages needed to run a cluster in the lab, as the demo does.
pub(crate) const NODE: &[Package] = &[
    ("conntrack", "tests that read or flush tracked connections"),
    ("containerd", "the workers' runtime"),
    ("containernetworking-plugins", "pod networks"),
    ("e2fsprogs", "file systems of local volumes"),
    ("iproute2", "the lab's hosts"),
    ("iptables", "CNI's portmap, delays in the lab"),
    ("nftables", "the service proxy"),
    ("runc", "the workers' runtime"),
    ("util-linux", "nsenter and unshare for the lab's hosts"),
];

/// The programs that tests, the chaos suite and benchmarks run next to the product.
pub(crate) const PEERS: &[Package] = &[
    ("busybox-static", "test images"),
    ("curl", "a client of the Ingress in tests"),
    ("dbus-daemon", "the test of a node's shutdown"),
    ("debootstrap", "a minimal Debian that the package is tested in"),
    ("etcd-client", "etcdctl, to test the store's API"),
    ("etcd-server", "compatibility tests of the store"),
    ("nginx-light", "the proxy whose answers the Ingress's are compared with"),
    ("pebble", "an ACME authority for tests"),
    ("postgresql-15", "the tests of snapshots, backups and moves of volumes"),
    ("prometheus", "the tests of scrapes and alerts"),
    ("python3", "an S3 server for tests"),
    ("restic", "another reader of the backups of volumes"),
    ("systemd", "the test of slices and scopes"),
    ("wireguard-go", "the test of WireGuard, where the kernel has none"),
    ("xfsprogs", "the test of snapshots with reflinks"),
];

/// The packages needed for tests in a browser.
pub(crate) const BROWSER: &[Package] = &[
    ("chromium", "the tests of the web UI and of the chaos suite's report"),
    ("chromium-driver", "the tests of the web UI"),
    ("libnss3-tools", "a client certificate in the browser of the web UI's tests"),
];

/// The packages needed for making the Debian package.
pub(crate) const PACKAGING: &[Package] = &[("dpkg-dev", "the package's dependencies on libraries")];

/// Packages with the programs that the binary runs.
pub(crate) const RUN_DEPENDENCIES: &[&str] =
    &["containerd", "containernetworking-plugins", "e2fsprogs", "nftables", "runc"];

/// Installs only the packages that are missing.
pub(crate) fn ensure(packages: &[Package]) -> Result<()> {
    let names: Vec<&str> = packages.iter().map(|(name, _)| *name).collect();
    let missing = missing(&names);
    if missing.is_empty() {
        return Ok(());
    }
    if !is_root() {
        bail!(
            "these Debian packages are missing: {list}; install them with `sudo apt-get install \
             --no-install-recommends {list}`",
            list = missing.join(" ")
        );
    }
    for (name, reason) in packages.iter().filter(|(name, _)| missing.contains(name)) {
        say(&format!("installing {name} for {reason}"));
    }
    // A fresh machine's package lists may be old or absent; a cached one needs no network.
    if install(&missing).is_err() {
        capture(apt().arg("update"))?;
        install(&missing)?;
    }
    Ok(())
}

fn install(names: &[&str]) -> Result<()> {
    let _quiet = NoServices::declare()?;
    capture(apt().args(["install", "--yes", "--no-install-recommends"]).args(names)).map(drop)
}

/// Keeps installed services from starting by Debian's `policy-rc.d`: only the binaries are needed, and
/// etcd would use the store's ports.
struct NoServices {
    created: bool,
}

impl NoServices {
    const PATH: &str = "/usr/sbin/policy-rc.d";

    fn declare() -> Result<NoServices> {
        // An existing policy is kept. The policy in container images has the same effect.
        let created = !std::path::Path::new(NoServices::PATH).exists();
        if created {
            std::fs::write(NoServices::PATH, "#!/bin/sh\nexit 101\n")?;
            std::fs::set_permissions(NoServices::PATH, Permissions::from_mode(0o755))?;
        }
        Ok(NoServices { created })
    }
}

impl Drop for NoServices {
    fn drop(&mut self) {
        if self.created && std::fs::remove_file(NoServices::PATH).is_err() {
            say(&format!("cannot remove {}; remove it by hand", NoServices::PATH));
        }
    }
}

fn apt() -> Command {
    let mut command = Command::new("apt-get");
    command.env("DEBIAN_FRONTEND", "noninteractive").stdin(std::process::Stdio::null());
    command
}

fn missing<'a>(names: &[&'a str]) -> Vec<&'a str> {
    // dpkg-query fails when it does not know one of the names, but still lists the others.
    let output = Command::new("dpkg-query")
        .args(["--show", "--showformat", "${Package} ${db:Status-Status}\n"])
        .args(names)
        .output();
    let listing = output.map(|o| String::from_utf8_lossy(&o.stdout).into_owned());
    not_installed(names, &listing.unwrap_or_default())
}

fn not_installed<'a>(names: &[&'a str], listing: &str) -> Vec<&'a str> {
    let installed =
        |name: &str| listing.lines().any(|line| line.split_once(' ') == Some((name, "installed")));
    names.iter().copied().filter(|name| !installed(name)).collect()
}

/// Whether this process may install packages and make namespaces.
pub(crate) fn is_root() -> bool {
    capture(Command::new("id").arg("--user")).is_ok_and(|user| user.trim() == "0")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removed_and_unknown_packages_are_missing() {
        let listing = "clang installed\nrunc config-files\n";
        assert_eq!(not_installed(&["clang", "nftables", "runc"], listing), ["nftables", "runc"]);
    }

    #[test]
    fn the_package_tables_are_alphabetical() {
        assert!([BUILD, NODE, PEERS, BROWSER].iter().all(|table| table.is_sorted()));
    }

    #[test]
    fn a_node_in_the_lab_has_what_the_package_depends_on() {
        for needed in RUN_DEPENDENCIES {
            assert!(NODE.iter().any(|(name, _)| name == needed), "{needed}");
        }
    }
}
