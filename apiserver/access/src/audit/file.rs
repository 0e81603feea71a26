//! The log file with rotation.

use std::{
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
    time::Duration,
};

use jiff::{Timestamp, civil::DateTime, tz::TimeZone};
use parking_lot::Mutex;

/// When files are rotated and removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rotation {
    /// Largest size of a file in bytes; 0 is 100 MiB, as in kube-apiserver.
    pub bytes_max: u64,
    /// Number of rotated files to keep; 0 keeps all.
    pub backups_max: usize,
    /// How long rotated files are kept; zero keeps them forever.
    pub age_max: Duration,
}

const BYTES_MAX: u64 = 100 << 20;
/// The format of the timestamp in the names of rotated files.
const TIME_FORMAT: &str = "%Y-%m-%dT%H-%M-%S.%6f";

pub(super) struct File {
    path: PathBuf,
    rotation: Rotation,
    /// `None` is standard output.
    open: Mutex<Option<Open>>,
}

struct Open {
    file: fs::File,
    written: u64,
}

impl File {
    pub(super) fn open(path: PathBuf, rotation: Rotation) -> io::Result<File> {
        let open = if path == Path::new("-") { None } else { Some(Open::at(&path)?) };
        Ok(File { path, rotation, open: Mutex::new(open) })
    }

    /// Appends a line, after a rotation if the file would exceed its limit.
    pub(super) fn write_line(&self, line: &str, now: Timestamp) -> io::Result<()> {
        let mut open = self.open.lock();
        let Some(current) = open.as_mut() else {
            return writeln!(io::stdout().lock(), "{line}");
        };
        let limit = if self.rotation.bytes_max == 0 { BYTES_MAX } else { self.rotation.bytes_max };
        let length = line.len() as u64 + 1;
        if current.written > 0 && current.written + length > limit {
            // Without rotation the file grows beyond its limit, but no line is lost.
            if let Err(error) = self.rotate(current, now) {
                tracing::error!("failed to rotate the audit log {}: {error}", self.path.display());
            }
        }
        current.file.write_all(format!("{line}\n").as_bytes())?;
        current.written += length;
        Ok(())
    }

    fn rotate(&self, current: &mut Open, now: Timestamp) -> io::Result<()> {
        fs::rename(&self.path, self.backup_path(now))?;
        *current = Open::at(&self.path)?;
        self.remove_old_backups(now)
    }

    fn parts(&self) -> (String, String) {
        let text = |part: Option<&std::ffi::OsStr>| {
            part.map(|part| part.to_string_lossy().into_owned()).unwrap_or_default()
        };
        let extension = text(self.path.extension());
        let dotted = if extension.is_empty() { extension } else { format!(".{extension}") };
        (text(self.path.file_stem()), dotted)
    }

    /// The path of a rotated file, with the time before the extension.
    fn backup_path(&self, now: Timestamp) -> PathBuf {
        let (stem, extension) = self.parts();
        let time = now.strftime(TIME_FORMAT);
        self.path.with_file_name(format!("{stem}-{time}{extension}"))
    }

    /// Removes rotated files that are too old or too many.
    fn remove_old_backups(&self, now: Timestamp) -> io::Result<()> {
        let (stem, extension) = self.parts();
        let directory = self.path.parent().filter(|directory| !directory.as_os_str().is_empty());
        let mut backups = Vec::new();
        for entry in fs::read_dir(directory.unwrap_or(Path::new(".")))? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let between = name.strip_prefix(&format!("{stem}-"));
            let time = between.and_then(|rest| rest.strip_suffix(&extension));
            if let Some(time) = time.and_then(time_of_rotation)
                && entry.file_type()?.is_file()
            {
                backups.push((time, entry.path()));
            }
        }
        // As in kube-apiserver, the time in the name counts, which a copy of the file keeps.
        backups.sort();
        let oldest = (!self.rotation.age_max.is_zero())
            .then(|| now.checked_sub(self.rotation.age_max).ok())
            .flatten();
        for (at, (time, path)) in backups.iter().rev().enumerate() {
            let is_excess = self.rotation.backups_max > 0 && at >= self.rotation.backups_max;
            if is_excess || oldest.is_some_and(|oldest| *time < oldest) {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}

/// Parses a timestamp exactly as log rotation writes it. Files without such a timestamp do not
/// belong to the server.
fn time_of_rotation(text: &str) -> Option<Timestamp> {
    let time = TimeZone::UTC.to_timestamp(DateTime::strptime(TIME_FORMAT, text).ok()?).ok()?;
    (time.strftime(TIME_FORMAT).to_string() == text).then_some(time)
}

impl Open {
    fn at(path: &Path) -> io::Result<Open> {
        use std::os::unix::fs::OpenOptionsExt as _;
        if let Some(directory) = path.parent() {
            fs::create_dir_all(directory)?;
        }
        let file = fs::OpenOptions::new().create(true).append(true).mode(0o600).open(path)?;
        let written = file.metadata()?.len();
        Ok(Open { file, written })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_files_are_rotated_and_old_ones_removed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("audit.log");
        let rotation = Rotation { bytes_max: 10, backups_max: 2, ..Rotation::default() };
        let file = File::open(path.clone(), rotation).unwrap();
        for second in 0..5 {
            let now = Timestamp::from_second(1_800_000_000 + second).unwrap();
            file.write_line(&format!("line {second}"), now).unwrap();
        }
        let mut names: Vec<String> = fs::read_dir(directory.path())
            .unwrap()
            .map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned())
            .collect();
        names.sort_unstable();
        assert_eq!(
            names,
            [
                "audit-2027-01-15T08-00-03.000000.log",
                "audit-2027-01-15T08-00-04.000000.log",
                "audit.log",
            ]
        );
        assert_eq!(fs::read_to_string(path).unwrap(), "line 4\n");
    }

    #[test]
    fn the_age_of_a_file_is_that_of_its_name() {
        let directory = tempfile::tempdir().unwrap();
        let [expired, kept] = ["13T07", "13T09"].map(|time| {
            let path = directory.path().join(format!("audit-2027-01-{time}-00-00.000000.log"));
            fs::write(&path, "").unwrap();
            path
        });
        let rotation = Rotation { bytes_max: 1, backups_max: 0, age_max: Duration::from_hours(48) };
        let file = File::open(directory.path().join("audit.log"), rotation).unwrap();
        for line in ["line 1", "line 2"] {
            file.write_line(line, "2027-01-15T08:00:00Z".parse().unwrap()).unwrap();
        }
        assert!(!expired.exists() && kept.exists());
    }

    #[test]
    fn files_that_rotation_has_not_made_are_kept() {
        let directory = tempfile::tempdir().unwrap();
        let foreign = [
            "audit-2025-report.log",
            "audit-2025-01-15T08-00-00.000.log",
            "audit-2025-01-15T08-00-00.000000-copy.log",
            "audit-2-2025-01-15T08-00-00.000000.log",
        ];
        let foreign = foreign.map(|name| directory.path().join(name));
        for path in &foreign {
            fs::write(path, "").unwrap();
        }
        let rotation = Rotation { bytes_max: 1, backups_max: 1, ..Rotation::default() };
        let file = File::open(directory.path().join("audit.log"), rotation).unwrap();
        for second in 0..4 {
            file.write_line("line", Timestamp::constant(1_800_000_000 + second, 0)).unwrap();
        }
        assert!(foreign.iter().all(|path| path.exists()));
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), foreign.len() + 2);
    }

    #[test]
    fn no_line_is_lost_when_rotation_fails() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("audit.log");
        let rotation = Rotation { bytes_max: 10, ..Rotation::default() };
        let file = File::open(path.clone(), rotation).unwrap();
        let now = Timestamp::from_second(1_800_000_000).unwrap();
        // The rename fails because the target is a directory.
        fs::create_dir(directory.path().join("audit-2027-01-15T08-00-00.000000.log")).unwrap();
        for line in ["line 1", "line 2"] {
            file.write_line(line, now).unwrap();
        }
        assert_eq!(fs::read_to_string(path).unwrap(), "line 1\nline 2\n");
    }
}
