//! Replaces the files of a volume in one step, so that no reader sees half of an update.
//!
//! The files are in a timestamped directory, to which the link `..data` points; the paths that
//! containers open are links through `..data`. An update writes a new directory and replaces
//! `..data` by a rename.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, symlink},
    path::{Component, Path},
    time::{SystemTime, UNIX_EPOCH},
};

use crate::payload::File;

const DATA: &str = "..data";
const DATA_NEXT: &str = "..data_tmp";

/// Makes a volume contain exactly these files. Writes nothing if it already does.
pub(crate) fn write(
    volume: &Path,
    files: &BTreeMap<String, File>,
    group: Option<u32>,
) -> io::Result<()> {
    for path in files.keys() {
        check_path(path)?;
    }
    if is_up_to_date(volume, files, group) {
        return Ok(());
    }
    // Only a directory that was created here may be removed at the end, wherever the link points.
    let old = fs::read_link(volume.join(DATA)).ok().filter(|old| is_timestamped_name(old));
    let stamp = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let name = format!("..{}.{:09}", stamp.as_secs(), stamp.subsec_nanos());
    let directory = volume.join(&name);
    fs::DirBuilder::new().mode(0o755).create(&directory)?;
    for (path, file) in files {
        let target = directory.join(path);
        if let Some(parent) = target.parent() {
            fs::DirBuilder::new().recursive(true).mode(0o755).create(parent)?;
        }
        fs::write(&target, &file.bytes)?;
        std::os::unix::fs::chown(&target, file.owner, group)?;
        fs::set_permissions(&target, fs::Permissions::from_mode(mode(file, group)))?;
    }
    let next = volume.join(DATA_NEXT);
    let _ = fs::remove_file(&next);
    symlink(&name, &next)?;
    fs::rename(&next, volume.join(DATA))?;
    update_links(volume, files)?;
    match old {
        Some(old) => fs::remove_dir_all(volume.join(old)).or_else(ignore_not_found),
        None => Ok(()),
    }
}

/// The mode of a file. A group may always read.
fn mode(file: &File, group: Option<u32>) -> u32 {
    if group.is_some() { file.mode | 0o440 } else { file.mode }
}

/// Whether a link points to a timestamped directory in the volume, such as
/// `..1763633000.000000123`.
fn is_timestamped_name(link: &Path) -> bool {
    let mut parts = link.components();
    let first = parts.next();
    let is_name = matches!(first, Some(Component::Normal(name)) if name.as_encoded_bytes().starts_with(b".."));
    is_name && parts.next().is_none()
}

fn ignore_not_found(error: io::Error) -> io::Result<()> {
    if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) }
}

/// A path must stay inside the volume, and must not start with `..`, which is reserved.
fn check_path(path: &str) -> io::Result<()> {
    let inside = Path::new(path).components().all(|part| matches!(part, Component::Normal(_)));
    if path.is_empty() || !inside || path.starts_with("..") {
        return Err(io::Error::other(format!("invalid path {path:?} in a volume")));
    }
    Ok(())
}

fn is_up_to_date(volume: &Path, files: &BTreeMap<String, File>, group: Option<u32>) -> bool {
    let data = volume.join(DATA);
    let same = |(path, file): (&String, &File)| {
        let target = data.join(path);
        let has_attributes = |found: fs::Metadata| {
            found.mode() & 0o777 == mode(file, group)
                && file.owner.is_none_or(|owner| owner == found.uid())
                && group.is_none_or(|group| group == found.gid())
        };
        fs::read(&target).is_ok_and(|bytes| bytes == file.bytes)
            && fs::metadata(&target).is_ok_and(has_attributes)
    };
    data.exists() && files.iter().all(same) && count_files(&data) == files.len()
}

fn count_files(directory: &Path) -> usize {
    let Ok(entries) = fs::read_dir(directory) else { return 0 };
    entries
        .flatten()
        .map(|entry| if entry.path().is_dir() { count_files(&entry.path()) } else { 1 })
        .sum()
}

/// Keeps one link for each first path component and removes other links. Directories and files
/// stay: they are mount points of other volumes.
fn update_links(volume: &Path, files: &BTreeMap<String, File>) -> io::Result<()> {
    let first = |path: &String| path.split('/').next().unwrap_or_default().to_owned();
    let wanted: BTreeSet<String> = files.keys().map(first).collect();
    for name in &wanted {
        let link = volume.join(name);
        if fs::symlink_metadata(&link).is_err() {
            symlink(Path::new(DATA).join(name), &link)?;
        }
    }
    for entry in fs::read_dir(volume)?.flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_link = entry.file_type()?.is_symlink();
        if is_link && !name.starts_with("..") && !wanted.contains(&name) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(list: &[(&str, &str)]) -> BTreeMap<String, File> {
        let file = |text: &str| File { bytes: text.as_bytes().to_vec(), mode: 0o640, owner: None };
        list.iter().map(|(path, text)| ((*path).to_owned(), file(text))).collect()
    }

    fn tree(volume: &Path) -> String {
        let mut names: Vec<String> = fs::read_dir(volume)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned())
            .filter(|name| name == DATA || !name.starts_with(".."))
            .collect();
        names.sort();
        names.join(" ")
    }

    #[test]
    fn update_replaces_files_and_removes_old_ones() {
        let dir = tempfile::tempdir().unwrap();
        let volume = dir.path();
        write(volume, &files(&[("a", "1"), ("d/b", "2")]), None).unwrap();
        assert_eq!(tree(volume), "..data a d");
        assert_eq!(fs::read_to_string(volume.join("d/b")).unwrap(), "2");
        let before = fs::read_link(volume.join(DATA)).unwrap();

        write(volume, &files(&[("a", "1"), ("d/b", "2")]), None).unwrap();
        assert_eq!(fs::read_link(volume.join(DATA)).unwrap(), before, "nothing changed");

        write(volume, &files(&[("a", "3")]), None).unwrap();
        assert_eq!(tree(volume), "..data a");
        assert_eq!(fs::read_to_string(volume.join("a")).unwrap(), "3");
        assert!(!volume.join(before).exists());
    }

    #[test]
    fn paths_outside_the_volume_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        for path in ["../x", "/etc/passwd", "..data", "a/../../b", ""] {
            assert!(write(dir.path(), &files(&[(path, "x")]), None).is_err(), "{path}");
        }
    }

    #[test]
    fn directory_outside_the_volume_is_not_removed() {
        let dir = tempfile::tempdir().unwrap();
        let (volume, other) = (dir.path().join("volume"), dir.path().join("other"));
        for directory in [&volume, &other] {
            fs::create_dir(directory).unwrap();
        }
        for link in [other.as_path(), Path::new("../other"), Path::new("..")] {
            symlink(link, volume.join(DATA)).unwrap();
            write(&volume, &files(&[("a", "1")]), None).unwrap();
            assert!(other.exists(), "{} was followed", link.display());
            assert_eq!(fs::read_to_string(volume.join("a")).unwrap(), "1");
            fs::remove_file(volume.join(DATA)).unwrap();
        }
    }

    #[test]
    fn mount_points_of_other_volumes_stay() {
        let dir = tempfile::tempdir().unwrap();
        write(dir.path(), &files(&[("a", "1")]), None).unwrap();
        fs::create_dir(dir.path().join("nested")).unwrap();
        write(dir.path(), &files(&[("b", "1")]), None).unwrap();
        assert_eq!(tree(dir.path()), "..data b nested");
    }

    #[test]
    fn mode_change_without_content_change_is_applied() {
        let dir = tempfile::tempdir().unwrap();
        let mut token = files(&[("token", "T")]);
        for mode in [0o644, 0o600, 0o640] {
            token.get_mut("token").unwrap().mode = mode;
            write(dir.path(), &token, None).unwrap();
            assert_eq!(fs::metadata(dir.path().join("token")).unwrap().mode() & 0o777, mode);
        }
    }
}
