//! The bill of materials, in CycloneDX 1.6. It has no time and no serial number, so that two builds
//! write the same.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Result;

use super::bundle::{Package, Record, SOURCE_OF_RUNC, STABLE};
use crate::{
    arch::Arch,
    environment::{Environment, capture},
    package::{
        copyright::{self, Crate},
        tree::{self, Tree},
    },
};

/// The number of the release [`STABLE`]. Scanners choose Debian's advisories by it.
const STABLE_NUMBER: u32 = 13;

/// `programs` are the packages behind the binary's payload, and `base` those that the image adds.
pub(super) fn write(
    environment: &Environment,
    tree: &Tree,
    programs: &[Package],
    base: &[Package],
    output: &Path,
) -> Result<PathBuf> {
    let version = &tree.version;
    let crates = copyright::crates(environment, tree.arch)?;
    let system = format!(
        r#"{{"type": "operating-system", "name": "debian", "version": "{STABLE_NUMBER}"}}"#
    );
    let mut components = vec![system];
    components.extend(of_compilers(tree.arch)?);
    components.extend(crates.iter().map(of_crate));
    components.extend(programs.iter().map(|package| of_package(package, "binary")));
    let is_added = |package: &&Package| programs.iter().all(|other| other.record != package.record);
    components.extend(base.iter().filter(is_added).map(|package| of_package(package, "image")));
    let text = format!(
        r#"{{"bomFormat": "CycloneDX", "specVersion": "1.6", "version": 1,
"metadata": {{"component": {{"type": "application", "name": "kontiki", "version": "{version}"}}}},
"components": [
{}
]}}
"#,
        components.join(",\n")
    );
    let file = output.join(format!("kontiki-{version}-linux-{}.cdx.json", tree.arch.name()));
    tree::write(&file, &text)?;
    Ok(file)
}

/// Describes the libraries that the machine's compilers link statically.
fn of_compilers(arch: Arch) -> Result<Vec<String>> {
    let rustc = capture(Command::new("rustc").arg("--version"))?;
    let version = rustc.split(' ').nth(1).unwrap_or_default();
    let mut components = vec![format!("{{{}}}", identity("generic", "rust-std", version, ""))];
    for name in ["libc6-dev", "libstdc++-12-dev"] {
        let name = if arch.is_foreign() {
            format!("{name}-{}-cross", arch.name())
        } else {
            name.to_owned()
        };
        let mut query = Command::new("dpkg-query");
        let version = capture(query.args(["--show", "--showformat=${Version}", &name]))?;
        components
            .push(format!("{{{}}}", identity("deb/debian", &name, &version, "?distro=debian-12")));
    }
    Ok(components)
}

fn of_crate(Crate { name, version, licence, .. }: &Crate) -> String {
    let fields = identity("cargo", name, version, "");
    if licence.is_empty() {
        return format!("{{{fields}}}");
    }
    // Older manifests separate alternatives by a slash, which SPDX does not know.
    let expression = Vec::from_iter(licence.split('/').map(str::trim)).join(" OR ");
    format!(r#"{{{fields}, "licenses": [{{"expression": {expression:?}}}]}}"#)
}

/// `place` says which file of the release has the package.
fn of_package(package: &Package, place: &str) -> String {
    let Record { name, version, arch, source, built_using, sha256, .. } = &package.record;
    let release = STABLE_NUMBER + u32::from(package.suite != STABLE);
    let debian = |name: &str, version: &str, arch: &str, source: &str| {
        let qualifiers = format!("?arch={arch}&distro=debian-{release}&upstream={source}");
        identity("deb/debian", name, version, &qualifiers)
    };
    let compiled_in = built_using
        .iter()
        .map(|(name, version)| format!("{{{}}}", debian(name, version, "source", name)));
    // Readers look for the program, which is compiled from that package.
    let name = if name == SOURCE_OF_RUNC { &source.0 } else { name };
    format!(
        r#"{{{}, "hashes": [{{"alg": "SHA-256", "content": "{sha256}"}}],
  "externalReferences": [{{"type": "source-distribution", "url": "{}"}}],
  "properties": [{{"name": "kontiki:place", "value": "{place}"}}],
  "components": [{}]}}"#,
        debian(name, version, arch, &source.0),
        package.address_of_sources(),
        Vec::from_iter(compiled_in).join(",\n    ")
    )
}

/// Returns the fields that every component has. Cargo and Debian allow no character in names and
/// versions that JSON would have to escape.
fn identity(kind: &str, name: &str, version: &str, qualifiers: &str) -> String {
    let purl = format!("pkg:{kind}/{name}@{version}").replace('+', "%2B");
    format!(
        r#""type": "library", "name": "{name}", "version": "{version}", "purl": "{purl}{qualifiers}""#
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_package_names_what_is_compiled_into_it() {
        let entry = "Package: containerd\nVersion: 2.1+ds1-5\nArchitecture: arm64\nSize: 1\n\
                     Filename: f\nSHA256: 0f\nBuilt-Using: golang-1.26 (= 1.26.5-1)";
        let record = Record::parse(entry).unwrap();
        let text =
            of_package(&Package { record, suite: "forky", licence: String::new() }, "binary");
        for expected in [
            "\"pkg:deb/debian/containerd@2.1%2Bds1-5?arch=arm64&distro=debian-14&upstream=containerd\"",
            "\"pkg:deb/debian/golang-1.26@1.26.5-1?arch=source&distro=debian-14&upstream=golang-1.26\"",
            "\"https://snapshot.debian.org/package/containerd/2.1%2Bds1-5/\"",
        ] {
            assert!(text.contains(expected), "{text}");
        }
    }
}
