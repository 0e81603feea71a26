//! Reads an ELF file's requirements on its host system.

use std::{path::Path, process::Command};

use anyhow::{Result, bail, ensure};

use crate::{arch::Arch, environment::capture};

/// The newest glibc that a file may require, which is the version in RHEL 9.
const GLIBC_MAX: [u32; 2] = [2, 34];
const GLIBC_LIBRARIES: &str = "ld-linux-aarch64.so.1 ld-linux-x86-64.so.2 libc.so.6 libdl.so.2 \
                               libm.so.6 libpthread.so.0 libresolv.so.2 librt.so.1 libutil.so.1";

/// The dynamic linking requirements of a file.
#[derive(Debug)]
pub(super) struct LinkRequirements {
    /// The architecture, under its Debian name if it is a release architecture.
    pub(super) arch: String,
    libraries: Vec<String>,
    /// The required symbol versions.
    versions: Vec<String>,
}

impl LinkRequirements {
    pub(super) fn read(file: &Path) -> Result<LinkRequirements> {
        let mut readelf = Command::new("readelf");
        readelf.args(["--wide", "--file-header", "--dynamic", "--version-info"]).env("LC_ALL", "C");
        let text = capture(readelf.arg(file))?;
        let words_after = |text: &str, label: &str| -> Vec<String> {
            let words = text.split(label).skip(1).filter_map(|rest| rest.split([' ', ']']).next());
            words.map(str::to_owned).collect()
        };
        let machine = text.lines().find_map(|line| line.trim().strip_prefix("Machine:"));
        let arch = match machine.unwrap_or_default().trim() {
            "Advanced Micro Devices X86-64" => "amd64",
            "AArch64" => "arm64",
            other => other,
        };
        let (_, needed) = text.split_once("Version needs section").unwrap_or_default();
        Ok(LinkRequirements {
            arch: arch.to_owned(),
            libraries: words_after(&text, "Shared library: ["),
            versions: words_after(needed, "Name: "),
        })
    }

    /// Fails unless these libraries are enough.
    pub(super) fn check_among(&self, arch: Arch, libraries: &[&str]) -> Result<()> {
        ensure!(self.arch == arch.name(), "it is for {}, not for {}", self.arch, arch.name());
        if let Some(name) = self.libraries.iter().find(|name| !libraries.contains(&name.as_str())) {
            bail!("it needs {name}, which it will not find on every host");
        }
        Ok(())
    }

    /// Fails unless glibc 2.34 and these libraries are enough.
    pub(super) fn check_on_hosts(&self, arch: Arch, libraries: &[&str]) -> Result<()> {
        let mut present = Vec::from_iter(GLIBC_LIBRARIES.split(' '));
        present.extend(libraries);
        self.check_among(arch, &present)?;
        for version in self.versions.iter().filter_map(|name| name.strip_prefix("GLIBC_")) {
            // Versions without a number, such as GLIBC_ABI_DT_RELR, are later or private.
            let numbers = version.split('.').map(|number| number.parse().unwrap_or(u32::MAX));
            ensure!(numbers.le(GLIBC_MAX), "it needs GLIBC_{version}, which glibc 2.34 lacks");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_glibc_2_34_lacks_is_refused() {
        for (arch, library, version, expected) in [
            ("amd64", "libm.so.6", "GLIBC_2.34", ""),
            ("amd64", "libmnl.so.0", "GLIBC_2.4", ""),
            ("amd64", "libmnl.so.0", "LIBMNL_3.0", ""),
            ("arm64", "libc.so.6", "GLIBC_2.17", "it is for arm64"),
            ("amd64", "libz.so.1", "GLIBC_2.2.5", "it needs libz.so.1"),
            ("amd64", "libc.so.6", "GLIBC_2.35", "it needs GLIBC_2.35"),
            ("amd64", "libc.so.6", "GLIBC_ABI_DT_RELR", "it needs GLIBC_ABI_DT_RELR"),
        ] {
            let libraries = vec![library.to_owned()];
            let versions = vec![version.to_owned()];
            let needs = LinkRequirements { arch: arch.to_owned(), libraries, versions };
            let error = needs.check_on_hosts(Arch::Amd64, &["libmnl.so.0"]).err();
            let error = error.map(|error| error.to_string()).unwrap_or_default();
            assert_eq!(error.split(',').next(), Some(expected));
        }
    }
}
