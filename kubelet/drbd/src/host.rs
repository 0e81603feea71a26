//! Finds what would keep every copy of a host from being attached. No module is loaded.

use std::{
    fs::File,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::Path,
};

use rustix::fs::StatVfsMountFlags;

use crate::{Error, handler, module};

/// A sector, at an address that direct I/O takes.
#[repr(align(4096))]
struct Sector([u8; 512]);

/// Fails if the host could attach no copy in `folder` with its handler at `handler`. Neither path
/// has to exist.
pub fn check(folder: &Path, handler: &Path) -> Result<(), Error> {
    module::check_loaded()?;
    handler::check_length(handler)?;
    module::check_release(&module::release())?;
    let mount = handler.ancestors().find_map(|path| rustix::fs::statvfs(path).ok());
    if mount.is_some_and(|mount| mount.f_flag.contains(StatVfsMountFlags::NOEXEC)) {
        let path = handler.display();
        return Err(Error::Unsupported(format!("{path} is on a file system with noexec")));
    }
    let existing = folder.ancestors().find(|path| path.is_dir()).unwrap_or(folder);
    let flags = libc::O_TMPFILE | libc::O_DIRECT;
    let file = File::options().write(true).custom_flags(flags).open(existing);
    match file.and_then(|file| file.write_all_at(&Sector([0; 512]).0, 512)) {
        // Other errors, such as those of a full disk, may pass.
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => Err(Error::Unsupported(
            format!("the disk of {} allows no direct I/O of 512 bytes", existing.display()),
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handler_that_the_kernel_could_not_run_is_an_obstacle() {
        let long = format!("/{}/handler", "a".repeat(80));
        let error = check(Path::new("/missing"), Path::new(&long)).unwrap_err();
        assert!(error.to_string().contains("a shorter --data-dir"), "{error}");
    }
}
