//! The installed binary, and `PATH.next` and `PATH.previous` in its directory.
//!
//! They take each other's places by links and renames, so the installed path always has a whole
//! binary, and going back needs no free space.

use std::{
    fs,
    fs::File,
    io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use kontiki_base::digest::Sha256;
use rustix::fs::{AtFlags, CWD, linkat};

use super::{
    record::{FileId, Record},
    wire::Binary,
};

/// The binary of this process, also when it has no name any more.
pub(super) const RUNNING: &str = "/proc/self/exe";
/// How long a binary may take to print its release.
const VERSION_MAX: Duration = Duration::from_secs(20);
const VERSION_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The number of cached descriptions: the running, next and previous binary, and one more.
const KNOWN_MAX: usize = 4;

/// The binaries of this host.
#[derive(Clone, Debug)]
pub(super) struct Binaries {
    pub(super) installed: PathBuf,
}

impl Binaries {
    /// Finds the path that this process was started by, which may be a symbolic link. During a
    /// trial, the file at that path is not the running binary.
    pub(super) fn for_this_process(on_trial: bool) -> Binaries {
        let name = PathBuf::from(std::env::args_os().next().unwrap_or_default());
        let search = std::env::var_os("PATH").unwrap_or_default();
        let paths = match name.components().count() {
            1 => std::env::split_paths(&search).map(|directory| directory.join(&name)).collect(),
            _ => vec![name],
        };
        let own = FileId::read(Path::new(RUNNING));
        let found = paths.into_iter().find(|path| on_trial || FileId::read(path) == own);
        let path = found.unwrap_or_else(|| {
            let path = fs::read_link(RUNNING).unwrap_or_default();
            path.to_string_lossy().trim_end_matches(" (deleted)").into()
        });
        Binaries { installed: std::path::absolute(&path).unwrap_or(path) }
    }

    pub(super) fn next(&self) -> PathBuf {
        self.installed.with_added_extension("next")
    }

    pub(super) fn previous(&self) -> PathBuf {
        self.installed.with_added_extension("previous")
    }

    /// Whether the installed file is the old binary that staging put in place of the new binary.
    pub(super) fn is_staged(&self, record: &Record) -> bool {
        record.staged.is_some() && record.staged == FileId::read(&self.installed)
    }

    /// The binary that the package manager has installed last.
    pub(super) fn newest(&self, record: &Record) -> PathBuf {
        if self.is_staged(record) { self.next() } else { self.installed.clone() }
    }

    /// Keeps `source` as the previous binary, by a hard link or, if that fails, by a copy.
    pub(super) fn keep(&self, source: &Path) -> Result<()> {
        let create = |partial: &Path| {
            if linkat(CWD, source, CWD, partial, AtFlags::SYMLINK_FOLLOW).is_ok() {
                return Ok(());
            }
            fs::copy(source, partial)?;
            fs::set_permissions(partial, fs::Permissions::from_mode(0o755))?;
            File::open(partial)?.sync_all()
        };
        replace(&self.previous(), create).context("cannot keep the old binary")
    }

    /// Installs the previous binary, and sets the newest one aside. It can be repeated after a crash.
    pub(super) fn install_previous(&self, data_dir: &Path) -> Result<()> {
        if !self.is_staged(&Record::load(data_dir)) {
            replace(&self.next(), |partial| fs::hard_link(&self.installed, partial))?;
        }
        Record::update(data_dir, |record| {
            record.staged = FileId::read(&self.previous());
            record.installed = Some(self.installed.clone());
        })?;
        replace(&self.installed, |partial| fs::hard_link(self.previous(), partial))
    }

    /// Installs the next binary, unless the package manager has installed another one meanwhile.
    pub(super) fn install_next(&self, data_dir: &Path) -> Result<()> {
        if self.is_staged(&Record::load(data_dir)) {
            kontiki_base::fs::rename(&self.next(), &self.installed)
                .with_context(|| format!("cannot replace {}", self.installed.display()))?;
        }
        Record::update(data_dir, |record| record.staged = None)?;
        kontiki_files::remove_if_exists(&self.next())
    }
}

/// Removes the `.next` and `.previous` binaries that upgrades have left next to the installed
/// binary.
pub fn remove_kept_binaries(data_dir: &Path) -> Result<()> {
    let Some(installed) = Record::load(data_dir).installed else { return Ok(()) };
    let binaries = Binaries { installed };
    kontiki_files::remove_if_exists(&binaries.next())?;
    kontiki_files::remove_if_exists(&binaries.previous())
}

/// Replaces a file atomically by the one that `create` makes at the given path.
fn replace(path: &Path, create: impl FnOnce(&Path) -> io::Result<()>) -> Result<()> {
    let partial = path.with_added_extension("partial");
    let _ = fs::remove_file(&partial);
    let replaced = create(&partial).and_then(|()| kontiki_base::fs::rename(&partial, path));
    // Even a successful rename leaves `partial` behind if both paths are hard links to one file.
    let _ = fs::remove_file(&partial);
    replaced.with_context(|| format!("cannot write {}", path.display()))
}

/// Descriptions of binaries, so that each is read once.
#[derive(Default)]
pub(super) struct Descriptions(Vec<(FileId, Binary)>);

impl Descriptions {
    /// `None` if there is no such file.
    pub(super) fn describe(&mut self, path: &Path) -> Result<Option<Binary>> {
        let Some(id) = FileId::read(path) else { return Ok(None) };
        if let Some((_, known)) = self.0.iter().find(|(known, _)| *known == id) {
            return Ok(Some(known.clone()));
        }
        let digest = digest(path).with_context(|| format!("cannot read {}", path.display()))?;
        let binary = match release(path) {
            Ok(release) => Binary { digest, release, problem: None },
            // Failures are not cached, because installing a library may fix the same file.
            Err(error) => {
                let problem = Some(format!("{error:#}"));
                return Ok(Some(Binary { digest, release: String::new(), problem }));
            }
        };
        self.0.insert(0, (id, binary.clone()));
        self.0.truncate(KNOWN_MAX);
        Ok(Some(binary))
    }
}

fn digest(path: &Path) -> io::Result<String> {
    let mut hash = Sha256::default();
    io::copy(&mut File::open(path)?, &mut hash)?;
    Ok(hex::encode(hash.finalize()))
}

/// Asks a binary for its release, which also shows that this host can run it.
pub(super) fn release(path: &Path) -> Result<String> {
    let mut command = Command::new(path);
    command.arg("--version").stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().context("it cannot be run")?;
    let deadline = Instant::now() + VERSION_MAX;
    while child.try_wait()?.is_none() {
        if Instant::now() > deadline {
            child.kill()?;
            child.wait()?;
            bail!("`--version` does not end within {VERSION_MAX:?}");
        }
        std::thread::sleep(VERSION_POLL_INTERVAL);
    }
    let output = child.wait_with_output()?;
    let first_line = |bytes: &[u8]| {
        format!("{:.200}", String::from_utf8_lossy(bytes).lines().next().unwrap_or_default())
    };
    let (said, errors) = (first_line(&output.stdout), first_line(&output.stderr));
    ensure!(output.status.success(), "`--version` ends with {} {errors:?}", output.status);
    let release = said.strip_prefix("kontiki ").map(str::to_owned);
    release.with_context(|| format!("it is not kontiki: `--version` prints {said:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A host that runs "old", and has "new" installed.
    struct Host {
        directory: tempfile::TempDir,
        binaries: Binaries,
    }

    impl Host {
        fn new() -> Host {
            let directory = tempfile::tempdir().unwrap();
            let binaries = Binaries { installed: directory.path().join("kontiki") };
            let host = Host { directory, binaries };
            fs::write(host.directory.path().join("running"), "old").unwrap();
            host.install("new");
            host
        }

        fn install(&self, text: &str) {
            replace(&self.binaries.installed, |partial| fs::write(partial, text)).unwrap();
        }

        fn stage(&self) {
            self.binaries.keep(&self.directory.path().join("running")).unwrap();
            self.binaries.install_previous(self.directory.path()).unwrap();
        }

        /// The installed, the newest and the previous binary.
        fn files(&self) -> [String; 3] {
            let newest = self.binaries.newest(&Record::load(self.directory.path()));
            [self.binaries.installed.clone(), newest, self.binaries.previous()]
                .map(|path| fs::read_to_string(path).unwrap_or_default())
        }
    }

    #[test]
    fn the_old_binary_is_installed_until_the_commit_and_after_a_rollback() {
        let host = Host::new();
        assert_eq!(host.files(), ["new", "new", ""]);
        for _ in 0..2 {
            host.stage();
            assert_eq!(host.files(), ["old", "new", "old"]);
        }
        for _ in 0..2 {
            host.binaries.install_next(host.directory.path()).unwrap();
            assert_eq!(host.files(), ["new", "new", "old"]);
        }
        host.binaries.install_previous(host.directory.path()).unwrap();
        assert_eq!(host.files(), ["old", "new", "old"]);
        remove_kept_binaries(host.directory.path()).unwrap();
        assert_eq!(host.files(), ["old", "", ""]);
    }

    #[test]
    fn a_package_that_is_installed_meanwhile_is_not_lost() {
        let host = Host::new();
        host.stage();
        host.install("newer");
        assert_eq!(host.files(), ["newer", "newer", "old"]);
        host.binaries.install_next(host.directory.path()).unwrap();
        assert_eq!(host.files(), ["newer", "newer", "old"]);
        host.stage();
        assert_eq!(host.files(), ["old", "newer", "old"]);
    }

    #[test]
    fn an_installed_symbolic_link_comes_back_with_the_commit() {
        let host = Host::new();
        fs::rename(&host.binaries.installed, host.directory.path().join("v2")).unwrap();
        std::os::unix::fs::symlink("v2", &host.binaries.installed).unwrap();
        host.stage();
        assert_eq!(host.files(), ["old", "new", "old"]);
        host.binaries.install_next(host.directory.path()).unwrap();
        assert_eq!(fs::read_link(&host.binaries.installed).unwrap(), Path::new("v2"));
    }

    #[test]
    fn files_that_are_not_kontiki_have_a_problem() {
        let host = Host::new();
        let mut known = Descriptions::default();
        for (path, problem) in [
            (host.binaries.installed.as_path(), "it cannot be run: Permission denied"),
            (Path::new("/bin/false"), "`--version` ends with exit status: 1"),
            (Path::new("/bin/true"), "it is not kontiki"),
        ] {
            let binary = known.describe(path).unwrap().unwrap();
            assert!(binary.problem.as_ref().unwrap().starts_with(problem), "{binary:?}");
        }
        assert_eq!(known.describe(&host.binaries.next()).unwrap(), None);
    }
}
