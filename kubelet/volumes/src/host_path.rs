//! hostPath volumes: a file or directory of the node, checked or created when the pod starts.

use std::{
    fs,
    io::ErrorKind,
    os::unix::fs::{DirBuilderExt, FileTypeExt, OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
};

use async_trait::async_trait;
use k8s_openapi::api::core::v1::{HostPathVolumeSource, Pod, Volume};

use crate::{
    Error, Plugin, SetUpContext, VolumeManager,
    storage::{Ready, Source, StoragePlugin, StorageVolume},
};

pub(crate) struct HostPath;

impl Plugin for HostPath {
    fn name(&self) -> &'static str {
        "host-path"
    }

    fn supports(&self, volume: &Volume) -> bool {
        volume.host_path.is_some()
    }

    fn belongs_to_pod(&self) -> bool {
        false
    }

    fn set_up(&self, volume: &Volume, _context: &SetUpContext<'_>) -> Result<PathBuf, Error> {
        let source = volume.host_path.clone().unwrap_or_default();
        let HostPathVolumeSource { path, type_ } = source;
        let path = PathBuf::from(path);
        check(&path, type_.as_deref().unwrap_or_default())?;
        Ok(path)
    }
}

pub(crate) struct PersistentHostPath;

fn host_path(source: &Source) -> Option<&HostPathVolumeSource> {
    match source {
        Source::Persistent(found) => found.spec.as_ref()?.host_path.as_ref(),
        Source::Inline(_) => None,
    }
}

#[async_trait]
impl StoragePlugin for PersistentHostPath {
    fn name(&self) -> &'static str {
        "host-path"
    }

    fn supports(&self, source: &Source) -> bool {
        host_path(source).is_some()
    }

    async fn set_up(
        &self,
        _manager: &VolumeManager,
        volume: &StorageVolume,
        _pod: &Pod,
    ) -> Result<Ready, Error> {
        let Some(source) = host_path(&volume.source).cloned() else {
            return Err(Error::NoHostPath);
        };
        let path = PathBuf::from(source.path);
        let kind = source.type_.unwrap_or_default();
        let checked = path.clone();
        let outcome = tokio::task::spawn_blocking(move || check(&checked, &kind)).await;
        outcome??;
        Ok(Ready { path, ..Ready::default() })
    }
}

/// Checks the path of a volume against its type, and creates it for the types `...OrCreate`. The
/// errors are those of Kubernetes.
fn check(path: &Path, kind: &str) -> Result<(), Error> {
    let io = |error: std::io::Error| Error::CreateHostPath { path: path.to_owned(), source: error };
    let has_type: fn(&fs::FileType) -> bool = match kind {
        "" => return Ok(()),
        "Directory" | "DirectoryOrCreate" => fs::FileType::is_dir,
        "File" | "FileOrCreate" => fs::FileType::is_file,
        "Socket" => fs::FileType::is_socket,
        "CharDevice" => fs::FileType::is_char_device,
        "BlockDevice" => fs::FileType::is_block_device,
        _ => return Err(Error::UnknownHostPathType { kind: kind.to_owned() }),
    };
    let matches_type = match fs::metadata(path) {
        Ok(found) => has_type(&found.file_type()),
        Err(error) if error.kind() == ErrorKind::NotFound && kind.ends_with("OrCreate") => {
            create(path, kind).map_err(io)?;
            true
        }
        Err(_) => false,
    };
    let title = match kind {
        "Directory" | "DirectoryOrCreate" => "a directory",
        "File" | "FileOrCreate" => "a file",
        "Socket" => "a socket file",
        "CharDevice" => "a character device",
        _ => "a block device",
    };
    if matches_type {
        return Ok(());
    }
    Err(Error::WrongHostPathType { path: path.to_owned(), title })
}

fn create(path: &Path, kind: &str) -> std::io::Result<()> {
    if kind == "DirectoryOrCreate" {
        return fs::DirBuilder::new().recursive(true).mode(0o755).create(path);
    }
    let file = fs::File::options().write(true).create_new(true).mode(0o644).open(path)?;
    file.set_permissions(fs::Permissions::from_mode(0o644))
}

#[cfg(test)]
mod tests {
    use kontiki_base::errors::error_chain;

    use super::*;

    #[test]
    fn host_path_is_checked_against_its_type() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        fs::create_dir(path("dir")).unwrap();
        fs::write(path("file"), "x").unwrap();
        let _socket = std::os::unix::net::UnixListener::bind(path("socket")).unwrap();
        for (name, kind, expected) in [
            ("absent", "", ""),
            ("dir", "Directory", ""),
            ("dir", "DirectoryOrCreate", ""),
            ("dir", "File", "not a file"),
            ("file", "FileOrCreate", ""),
            ("file", "Directory", "not a directory"),
            ("file", "Socket", "not a socket file"),
            ("socket", "Socket", ""),
            ("absent", "Socket", "not a socket file"),
            ("file", "CharDevice", "not a character device"),
            ("file", "BlockDevice", "not a block device"),
            ("absent", "Directory", "not a directory"),
            ("made/below", "DirectoryOrCreate", ""),
            ("made/file", "FileOrCreate", ""),
        ] {
            let outcome = check(&path(name), kind).err();
            let outcome = outcome.map(|error| error_chain(&error)).unwrap_or_default();
            assert!(outcome.ends_with(expected), "{name} {kind}: {outcome}");
            assert_eq!(outcome.is_empty(), expected.is_empty(), "{name} {kind}: {outcome}");
        }
        assert!(path("made/below").is_dir() && path("made/file").is_file());
        assert_eq!(fs::read_to_string(path("file")).unwrap(), "x");
        assert!(check(Path::new("/dev/null"), "CharDevice").is_ok());
    }
}
