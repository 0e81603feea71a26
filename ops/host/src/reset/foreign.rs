//! Finds other programs' files in directories whose names Kontiki also uses.
//!
//! The data directory may be the root of a disk that has an `images` or a `store` already.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use kontiki_kubelet::sources::manifest;
use serde::de::IgnoredAny;

use super::own_names;
use crate::listing::names;

/// The entries of `pki`, apart from the files of identities.
const PKI: [&str; 5] =
    ["front-proxy", "rotated.json", "rotation.json", "service-account.key", "store"];
const IDENTITIES: [&str; 4] = ["admin", "ca", "kubelet", "kubelet-client"];
const PROGRAMS: [&str; 3] = ["current", "partial", "previous"];
/// The length of the hexadecimal name of a bundle version's directory.
const VERSION_DIGITS: usize = 16;

/// Returns the entries that Kontiki has neither created nor used, apart from those of a [`Search`].
/// Symlinks and the `unread` mounts are skipped, because nothing behind them is deleted.
pub(super) fn entries(data_dir: &Path, is_worker: bool, unread: &[&PathBuf]) -> Vec<PathBuf> {
    let archives = imported_archives(data_dir);
    let is_own = |directory: &str, name: &str| match directory {
        "images" => name == ".uploads" || archives.contains_key(name),
        "manifests" => is_worker && is_static_pod(&data_dir.join(directory), name),
        "pki" => is_own_key(name.trim_end_matches(".partial")),
        _ => PROGRAMS.contains(&name) || is_version(name),
    };
    let mut foreign = Vec::new();
    for directory in ["images", "manifests", "pki", kontiki_bundle::DIRECTORY] {
        let path = data_dir.join(directory);
        if unread.contains(&&path) || path.is_symlink() {
            continue;
        }
        if path.is_file() {
            foreign.push(path);
            continue;
        }
        let mut others = names(&path);
        others.retain(|name| !unread.contains(&&path.join(name)) && !is_own(directory, name));
        foreign.extend(others.iter().map(|name| path.join(name)));
    }
    foreign
}

/// A search through `kubelet` and `store`, where a shared disk may be mounted at several depths.
pub(super) struct Search<'a> {
    pub(super) data_dir: &'a Path,
    pub(super) disks: &'a [&'a PathBuf],
    /// The mounts that are kept as a whole.
    pub(super) unread: &'a [&'a PathBuf],
    pub(super) foreign: Vec<PathBuf>,
    /// The links that stand for Kontiki's entries. Their targets are kept.
    pub(super) links: Vec<PathBuf>,
}

impl Search<'_> {
    /// Searches one of Kontiki's entries, given by its path below the data directory.
    pub(super) fn visit(&mut self, entry: &str) {
        let path = self.data_dir.join(entry);
        if self.unread.contains(&&path) {
            return;
        }
        if path.is_symlink() {
            self.links.push(path);
            return;
        }
        let is_shared = self.disks.iter().any(|disk| path.starts_with(disk));
        let Some(is_own) = own_names::rule(entry, is_shared) else { return };
        if path.is_file() {
            self.foreign.push(path);
            return;
        }
        for name in names(&path) {
            if is_own(&name) {
                self.visit(&format!("{entry}/{name}"));
            } else if !self.unread.contains(&&path.join(&name)) {
                self.foreign.push(path.join(name));
            }
        }
    }
}

/// Reads the node's record of imported image archives, which distinguishes them from other `.tar`
/// files.
fn imported_archives(data_dir: &Path) -> BTreeMap<String, IgnoredAny> {
    let records = fs::read(data_dir.join("kubelet/image-archives.json")).unwrap_or_default();
    serde_json::from_slice(&records).unwrap_or_default()
}

fn is_static_pod(directory: &Path, name: &str) -> bool {
    let path = directory.join(name);
    !name.starts_with('.')
        && path.is_file()
        && kontiki_files::text::read(&path).is_ok_and(|text| manifest::read(&text, "").is_ok())
}

fn is_own_key(name: &str) -> bool {
    let is_identity = |(stem, extension)| {
        IDENTITIES.contains(&stem) && matches!(extension, "crt" | "key" | "key.old")
    };
    PKI.contains(&name) || name.split_once('.').is_some_and(is_identity)
}

fn is_version(name: &str) -> bool {
    name.len() == VERSION_DIGITS && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}
