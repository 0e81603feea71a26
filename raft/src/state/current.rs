//! `CURRENT`: the name of the state's directory in use. A wrong name would open an empty state, so it
//! has a checksum.

use std::{fs, io, path::Path};

use crate::{
    disk::{damage, own_files},
    failpoints::{Step, pass},
};

const CURRENT: &str = "CURRENT";

/// The first directory of a state.
pub(crate) const FIRST: &str = "000001";

/// The directory in use below `root`; `None` for a new state.
pub(crate) fn read(root: &Path) -> io::Result<Option<String>> {
    let path = root.join(CURRENT);
    let text = match fs::read(&path) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let used = fs::read_dir(root).into_iter().flatten().flatten();
            // A numbered directory that cannot be read may be the state.
            let is_state = |path: &Path| own_files::is_database(path).unwrap_or(true);
            return match used.map(|entry| entry.path()).find(|path| is_state(path)) {
                None => Ok(None),
                Some(state) => Err(damage::corrupt(format!(
                    "{} is missing, next to {}",
                    path.display(),
                    state.display()
                ))),
            };
        }
        Err(error) => return Err(error),
    };
    let name = text.split(' ').next().unwrap_or_default();
    if render(name) != text {
        return Err(damage::corrupt(format!("{} at offset 0: {text:?}", path.display())));
    }
    Ok(Some(name.to_owned()))
}

/// Switches to a directory, atomically and durably.
pub(crate) fn write(root: &Path, name: &str) -> io::Result<()> {
    // Not `write_atomic`: tests crash between the write and the rename.
    let fresh = root.join("CURRENT.new");
    fs::write(&fresh, render(name))?;
    fs::File::open(&fresh)?.sync_all()?;
    pass(Step::CurrentWritten)?;
    kontiki_base::fs::rename(&fresh, &root.join(CURRENT))?;
    pass(Step::CurrentSwapped)
}

fn render(name: &str) -> String {
    format!("{name} {:08x}\n", crc32fast::hash(name.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_current_file_is_refused() {
        let root = tempfile::tempdir().unwrap();
        for foreign in ["photos", "202601", "000001/photos"] {
            fs::create_dir_all(root.path().join(foreign)).unwrap();
        }
        assert_eq!(read(root.path()).unwrap(), None);
        write(root.path(), "000007").unwrap();
        assert_eq!(read(root.path()).unwrap().as_deref(), Some("000007"));
        let path = root.path().join(CURRENT);
        for text in ["", "000007", "000005 1c291ca3\n", "\u{1}"] {
            fs::write(&path, text).unwrap();
            let error = read(root.path()).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{text:?}");
            assert!(error.to_string().contains("CURRENT at offset 0"), "{error}");
        }
        fs::remove_file(&path).unwrap();
        fs::create_dir(root.path().join("000007")).unwrap();
        assert!(read(root.path()).unwrap_err().to_string().contains("is missing, next to"));
    }
}
