//! The checks of the data directory: its disk, the modes of its secrets, and its certificates.

use std::{
    fs,
    fs::File,
    io::{ErrorKind, Write},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use jiff::{SignedDuration, Timestamp};
use kontiki_command::{node_certificate, render::some_of};
use rustix::fs::{Mode, OFlags};

use super::{
    installation::Installation,
    report::{Finding, Outcome},
};

/// The store refuses puts below a twentieth of the disk, or below this.
const STORE_RESERVE_MAX: u64 = 1 << 30;
/// The fsync latency above which the store considers its disk slow.
pub(super) const FSYNC_MAX: Duration = Duration::from_millis(150);
const FSYNCS: usize = 9;
/// Renewal is due much earlier, so a certificate that ends within this time was not renewed.
const VALIDITY_MIN: SignedDuration = SignedDuration::from_hours(30 * 24);

/// Returns the data directory, or its nearest existing ancestor.
fn existing_directory(host: &Installation) -> &Path {
    host.data_dir.ancestors().find(|directory| directory.exists()).unwrap_or(Path::new("."))
}

/// Checks the secret files that a server's backup settings name. The server fails to start if a
/// file is unreadable.
pub(super) fn backup_secrets(host: &Installation) -> Outcome {
    let keys = ["backup-passphrase-file", "backup-s3-credentials-file"];
    let named =
        keys.into_iter().filter_map(|key| Some((key, Path::new(host.settings[key].as_str()?))));
    // Relative paths are skipped, because they depend on the server's working directory.
    let named = named.filter(|(_, path)| path.is_absolute());
    Outcome::Found(named.filter_map(|(key, path)| secret_file(key, path)).collect())
}

fn secret_file(key: &str, path: &Path) -> Option<Finding> {
    let name = path.display();
    match fs::metadata(path) {
        Ok(metadata) if metadata.permissions().mode() & 0o004 != 0 && is_reachable_by_all(path) => {
            Some(Finding::warning(
                format!("every user of this host can read {name}, the file of --{key}"),
                format!("run `chmod 600 {name}`"),
            ))
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Some(Finding::error(
            format!("{name}, the file of --{key}, does not exist"),
            "create it; without it the server does not start",
        )),
        _ => None,
    }
}

fn is_reachable_by_all(path: &Path) -> bool {
    let is_open = |folder: &Path| {
        fs::metadata(folder).is_ok_and(|metadata| metadata.permissions().mode() & 0o001 != 0)
    };
    path.ancestors().skip(1).all(is_open)
}

pub(super) fn disk(host: &Installation) -> Outcome {
    let main = existing_directory(host);
    let stores = ["store", "store/log", "store/state"].map(|name| host.data_dir.join(name));
    let mut directories = vec![main];
    directories.extend(stores.iter().map(AsRef::<Path>::as_ref).filter(|path| path.exists()));
    directories.dedup_by_key(|path| rustix::fs::stat(*path).ok().map(|status| status.st_dev));
    let mut findings = Vec::new();
    for directory in directories {
        let disk = match rustix::fs::statvfs(directory) {
            Ok(disk) => disk,
            Err(error) => return Outcome::Skipped(format!("{}: {error}", directory.display())),
        };
        let bytes =
            [disk.f_bavail, disk.f_blocks].map(|blocks| blocks.saturating_mul(disk.f_frsize));
        let has_pods = host.is_worker && directory == main;
        findings.extend(space(directory, bytes, [disk.f_favail, disk.f_files], has_pods));
    }
    Outcome::Found(findings)
}

/// Checks the free disk space. Bytes and inodes are each given as `[free, total]`.
fn space(
    directory: &Path,
    [free, all]: [u64; 2],
    inodes: [u64; 2],
    is_worker: bool,
) -> Vec<Finding> {
    let directory = directory.display();
    let reserve = STORE_RESERVE_MAX.min(all / 20);
    let gigabytes = |bytes: u64| bytes as f64 / 1e9;
    let left = format!(
        "the disk of {directory} has {:.1} of {:.1} GB free",
        gigabytes(free),
        gigabytes(all)
    );
    let remedy = "free space on it, or enlarge it";
    let mut findings = Vec::new();
    if free < reserve {
        findings.push(Finding::error(format!("{left}: it is full"), remedy));
    } else if is_worker && free < all / 100 * 15 {
        findings.push(Finding::warning(
            format!("{left}; by default, pods are evicted below 15%"),
            remedy,
        ));
    } else if free < reserve * 3 {
        findings.push(Finding::warning(format!("{left}: it is nearly full"), remedy));
    }
    if inodes[0] < inodes[1] / 20 {
        let message = format!("the disk of {directory} has only {} free inodes", inodes[0]);
        findings.push(Finding::warning(message, "remove files from it"));
    }
    findings
}

pub(super) fn fsync(host: &Installation) -> Outcome {
    if host.server.is_none() {
        return Outcome::Irrelevant;
    }
    let directory = existing_directory(host);
    let finding = match median_fsync(directory) {
        Ok(time) if time <= FSYNC_MAX => return Outcome::Found(Vec::new()),
        Ok(time) => Finding::warning(
            format!(
                "an fsync in {} takes {} ms, and every write waits for one",
                directory.display(),
                time.as_millis()
            ),
            "put the data folder on a faster disk, or stop what else uses it",
        ),
        Err(error) => match error.kind() {
            ErrorKind::PermissionDenied | ErrorKind::Unsupported => {
                return Outcome::Skipped(format!(
                    "cannot write in {}: {error}",
                    directory.display()
                ));
            }
            _ => Finding::error(
                format!("cannot write in {}: {error}", directory.display()),
                "check the disk and its mount",
            ),
        },
    };
    Outcome::Found(vec![finding])
}

/// Measures the median fsync time. Uses `O_TMPFILE`, so nothing is left if the process is killed.
fn median_fsync(directory: &Path) -> std::io::Result<Duration> {
    let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
    let mut file = File::from(rustix::fs::open(directory, flags, Mode::RUSR | Mode::WUSR)?);
    let mut times = Vec::new();
    for _ in 0..FSYNCS {
        let began = Instant::now();
        file.write_all(&[1; 4096])?;
        file.sync_data()?;
        times.push(began.elapsed());
    }
    times.sort();
    Ok(times[FSYNCS / 2])
}

/// Lists the files in a directory, sorted, descending at most `depth` levels.
fn files_in(directory: &Path, depth: usize) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut files = Vec::new();
    for path in entries.map(|entry| entry.path()) {
        match depth.checked_sub(1) {
            _ if path.is_file() => files.push(path),
            Some(depth) => files.extend(files_in(&path, depth)),
            None => {}
        }
    }
    files.sort();
    files
}

fn ends_with(path: &Path, endings: &[&str]) -> bool {
    endings.iter().any(|ending| path.to_string_lossy().ends_with(ending))
}

pub(super) fn permissions(host: &Installation) -> Outcome {
    let mut secrets = files_in(&host.data_dir, 0);
    secrets.retain(|path| ends_with(path, &["-token", ".key", ".kubeconfig"]));
    secrets.extend(
        files_in(&host.data_dir.join("pki"), 2)
            .into_iter()
            .filter(|path| !ends_with(path, &[".crt"])),
    );
    let has_token = |path: &PathBuf| {
        fs::read_to_string(path)
            .is_ok_and(|text| text.lines().any(|line| line.starts_with("token:")))
    };
    let drop_ins = files_in(&host.config_file.with_added_extension("d"), 0);
    secrets.extend(drop_ins.into_iter().chain([host.config_file.clone()]).filter(has_token));
    secrets
        .retain(|path| fs::metadata(path).is_ok_and(|file| file.permissions().mode() & 0o077 != 0));
    let names: Vec<String> = secrets.iter().map(|path| path.display().to_string()).collect();
    let finding = Finding::warning(
        format!("secrets are open to other users: {}", some_of(&names)),
        "chmod 600 these files; replace what may have been read",
    );
    Outcome::Found(if names.is_empty() { Vec::new() } else { vec![finding] })
}

pub(super) fn certificates(host: &Installation) -> Outcome {
    let mut paths = files_in(&host.data_dir.join("pki"), 2);
    paths.retain(|path| ends_with(path, &[".crt"]));
    if paths.is_empty() {
        return Outcome::Irrelevant;
    }
    let check = |path: &PathBuf| {
        let pem = fs::read_to_string(path).unwrap_or_default();
        certificate(path, &pem, Timestamp::now())
    };
    Outcome::Found(paths.iter().filter_map(check).collect())
}

fn certificate(path: &Path, pem: &str, now: Timestamp) -> Option<Finding> {
    let name = path.display().to_string();
    let Ok(end) = kontiki_pki::expiry(pem) else {
        return Some(Finding::error(
            format!("{name} is no certificate"),
            "restore it from a backup or another server",
        ));
    };
    let action = if path.ends_with("ca.crt") {
        "replace the CA with `kontiki rotate`"
    } else if end < now && path.ends_with("kubelet-client.crt") {
        node_certificate::REMEDY
    } else {
        "start Kontiki, which renews it, or read in its log why it does not"
    };
    let remedy = format!("check this host's clock; {action}");
    if end < now {
        return Some(Finding::error(format!("{name} expired on {end}"), remedy));
    }
    if now.duration_until(end) < VALIDITY_MIN {
        return Some(Finding::warning(format!("{name} expires on {end}"), remedy));
    }
    let early = kontiki_kubeconfig::check_validity(&name, pem).err();
    early.map(|error| Finding::error(error.to_string(), "correct this host's clock"))
}

#[cfg(test)]
mod tests {
    use kontiki_base::pki::Authority;

    use super::{super::report::lines, *};

    #[test]
    fn little_space_is_a_warning_and_less_than_the_reserve_an_error() {
        const GB: u64 = 1_000_000_000;
        for (free, inodes, is_worker, expected) in [
            (10, 50, false, ""),
            (
                10,
                50,
                true,
                "warning: the disk of /d has 10.0 of 100.0 GB free; by default, pods are evicted below 15%",
            ),
            (3, 50, false, "warning: the disk of /d has 3.0 of 100.0 GB free: it is nearly full"),
            (1, 50, true, "error: the disk of /d has 1.0 of 100.0 GB free: it is full"),
            (50, 4, true, "warning: the disk of /d has only 4 free inodes"),
        ] {
            let found = space(Path::new("/d"), [free * GB, 100 * GB], [inodes, 100], is_worker);
            assert_eq!(lines(&found), expected);
        }
    }

    #[test]
    fn certificates_are_reported_a_month_before_they_expire() {
        let pem = Authority::generate("test").unwrap().certificate_pem;
        let end = kontiki_pki::expiry(&pem).unwrap();
        for (days_left, expected) in [
            (31, String::new()),
            (29, format!("warning: a.crt expires on {end}")),
            (-1, format!("error: a.crt expired on {end}")),
        ] {
            let now = end - SignedDuration::from_hours(days_left * 24);
            assert_eq!(lines(certificate(Path::new("a.crt"), &pem, now).as_slice()), expected);
        }
        let damaged = certificate(Path::new("a.crt"), "", end);
        assert_eq!(lines(damaged.as_slice()), "error: a.crt is no certificate");
    }

    #[test]
    fn a_secret_for_backups_has_to_exist_and_be_private() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("passphrase");
        let has_finding = || secret_file("backup-passphrase-file", &path).is_some();
        let set_mode = |path: &Path, mode| {
            fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap()
        };
        assert!(has_finding());
        fs::write(&path, "words").unwrap();
        for (of_folder, of_file) in [(0o700, 0o644), (0o755, 0o600)] {
            set_mode(folder.path(), of_folder);
            set_mode(&path, of_file);
            assert!(!has_finding());
        }
        set_mode(&path, 0o644);
        assert_eq!(has_finding(), is_reachable_by_all(folder.path()));
    }
}
