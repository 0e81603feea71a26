//! What the machine and the binary need, checked before anything is started.

use std::{collections::BTreeSet, env, path::Path, process::Command};

use anyhow::{Result, ensure};

/// Programs with their Debian packages.
const PROGRAMS: [(&str, &str); 11] = [
    ("conntrack", "conntrack"),
    ("containerd", "containerd"),
    ("fsfreeze", "util-linux"),
    ("ip", "iproute2"),
    ("iptables", "iptables"),
    ("losetup", "mount"),
    ("mkfs.ext4", "e2fsprogs"),
    ("nft", "nftables"),
    ("runc", "runc"),
    ("sysctl", "procps"),
    ("tc", "iproute2"),
];

pub(crate) fn check() -> Result<()> {
    ensure!(
        rustix::process::geteuid().is_root(),
        "hosts are made of namespaces, which needs root; use sudo"
    );
    ensure!(
        Path::new("/dev/loop-control").exists(),
        "disks need loop devices; run `modprobe loop`"
    );
    let path = env::var_os("PATH").unwrap_or_default();
    let is_installed =
        |program| env::split_paths(&path).any(|directory| directory.join(program).exists());
    let missing: BTreeSet<_> =
        PROGRAMS.iter().filter(|(program, _)| !is_installed(program)).map(|row| row.1).collect();
    ensure!(
        missing.is_empty(),
        "programs are missing; run `apt-get install {}`",
        Vec::from_iter(missing).join(" ")
    );
    Ok(())
}

/// Whether a binary was built with failpoints and mutations.
pub(crate) fn has_failpoints(binary: &Path) -> Result<bool> {
    Ok(Command::new("grep").args(["-qaF", "KONTIKI_MUTATION"]).arg(binary).status()?.success())
}
