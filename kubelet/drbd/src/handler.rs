//! The program that the kernel runs when a primary has no peer, and its questions to the agent.
//!
//! The program is a script that waits on a named pipe. So it needs no credentials, and its question
//! outlasts a restart of the agent.

use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::Mutex,
    time::Duration,
};

use kontiki_base::fs::write_atomic;

use crate::{Error, error::cannot};

const SCRIPT: &str = include_str!("handler.sh");
/// The folder of the pipes, which the script names too.
const STATE: &str = "/run/kontiki-drbd";
const FORMER: &str = "former-handler";
const SETTING: &str = "/sys/module/drbd/parameters/usermode_helper";
const PATH_LENGTH_MAX: usize = 79;
/// A pipe that has no reader at this age is that of a killed handler.
const OPENING_MAX: Duration = Duration::from_secs(60);

/// Makes the script at `path` the host's handler. It passes the calls for others' devices on.
pub(crate) fn install(path: &Path) -> Result<(), Error> {
    // Two installations at once could take each other's script for the former handler.
    static INSTALLING: Mutex<()> = Mutex::new(());
    let _installing = INSTALLING.lock();
    check_length(path)?;
    let install = || {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(STATE)?;
        if fs::read(path).ok().as_deref() != Some(SCRIPT.as_bytes()) {
            write_atomic(path, SCRIPT, 0o700)?;
        }
        // The kernel takes a handler that it cannot run for one that has ended.
        rustix::fs::access(path, rustix::fs::Access::EXEC_OK)?;
        let current = fs::read_to_string(SETTING)?;
        let former = Path::new(STATE).join(FORMER);
        if !former.exists() && Path::new(current.trim_end()) != path {
            write_atomic(&former, current, 0o600)?;
        }
        fs::write(SETTING, path.as_os_str().as_encoded_bytes())
    };
    install().map_err(cannot(format!("make {} the handler of DRBD", path.display())))
}

pub(crate) fn check_length(path: &Path) -> Result<(), Error> {
    if path.as_os_str().len() <= PATH_LENGTH_MAX {
        return Ok(());
    }
    Err(Error::Unsupported(format!(
        "DRBD takes no handler as long as {}; choose a shorter --data-dir",
        path.display()
    )))
}

/// Gives the host its former handler back. No copy may be left in the kernel.
pub fn uninstall(path: &Path) -> Result<(), Error> {
    let current = fs::read_to_string(SETTING).unwrap_or_default();
    if Path::new(current.trim_end()) != path {
        return Ok(());
    }
    let uninstall = || {
        let former = fs::read_to_string(Path::new(STATE).join(FORMER))?;
        fs::write(SETTING, former.trim_end())?;
        fs::remove_dir_all(STATE)
    };
    uninstall().map_err(cannot("restore the former handler of DRBD"))
}

/// Returns the file that tells the handler that a device is not another program's.
pub(crate) fn marker(minor: u32) -> PathBuf {
    Path::new(STATE).join(format!("minor-{minor}"))
}

/// Returns the file that makes the handler of a resource give up soon. A promotion runs the handler
/// in the agent's own thread, and no signal ends that wait. So an agent that exits meanwhile would
/// wait for its own answer.
pub(crate) fn promotion_marker(resource: &str) -> PathBuf {
    Path::new(STATE).join(format!("promoting-{resource}"))
}

/// The handlers of a resource that wait for an answer.
#[derive(Debug, Default)]
pub struct Calls(Vec<(PathBuf, File)>);

impl Calls {
    /// Adds the handlers that have begun to wait.
    pub fn accept(&mut self, resource: &str) -> Result<(), Error> {
        self.accept_in(Path::new(STATE), resource).map_err(cannot(format!("read {STATE}")))
    }

    fn accept_in(&mut self, state: &Path, resource: &str) -> io::Result<()> {
        let entries = match fs::read_dir(state) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        for entry in entries {
            let path = entry?.path();
            let is_known = self.0.iter().any(|(known, _)| *known == path);
            if is_known || path.file_stem().is_none_or(|stem| stem != resource) {
                continue;
            }
            match File::options().write(true).custom_flags(libc::O_NONBLOCK).open(&path) {
                Ok(pipe) => self.0.push((path, pipe)),
                // The handler has just given up.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) if error.raw_os_error() != Some(libc::ENXIO) => return Err(error),
                Err(_) => {
                    let age = fs::metadata(&path)?.modified()?.elapsed().unwrap_or_default();
                    if age > OPENING_MAX {
                        fs::remove_file(&path)?;
                    }
                }
            }
        }
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Lets the device go on without its peer.
    pub fn allow(&mut self) {
        self.answer(b"alone\n");
    }

    pub fn refuse(&mut self) {
        self.answer(b"refused\n");
    }

    fn answer(&mut self, line: &[u8]) {
        for (path, mut pipe) in self.0.drain(..) {
            // Both fail only if the handler is gone, and then the device keeps its writes held.
            let _ = pipe.write_all(line);
            let _ = fs::remove_file(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Child, Command};

    use super::*;

    const RESOURCE: &str = "kontiki-pvc-1";

    fn start(state: &Path, event: &str, subject: &str) -> Child {
        let script = SCRIPT.replace(STATE, state.to_str().unwrap());
        Command::new("sh").args(["-c", &script, "handler", event, subject]).spawn().unwrap()
    }

    fn wait_for_call(state: &Path) -> Calls {
        let mut calls = Calls::default();
        for _ in 0..6_000 {
            calls.accept_in(state, "kontiki-pvc-12").unwrap();
            assert!(calls.is_empty(), "the call is not for that resource");
            calls.accept_in(state, RESOURCE).unwrap();
            if !calls.is_empty() {
                return calls;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        panic!("no handler has called");
    }

    #[test]
    fn question_outlasts_an_agent_and_only_an_allowance_ends_with_7() {
        let state = tempfile::tempdir().unwrap();
        for (answer, code) in [(Calls::allow as fn(&mut Calls), 7), (Calls::refuse, 1)] {
            let mut handler = start(state.path(), "fence-peer", RESOURCE);
            drop(wait_for_call(state.path()));
            answer(&mut wait_for_call(state.path()));
            assert_eq!(handler.wait().unwrap().code(), Some(code));
            assert_eq!(fs::read_dir(state.path()).unwrap().count(), 0);
        }
    }

    #[test]
    fn handler_of_a_promotion_gives_up_without_an_agent() {
        let state = tempfile::tempdir().unwrap();
        fs::write(state.path().join(promotion_marker(RESOURCE).file_name().unwrap()), "").unwrap();
        assert_eq!(start(state.path(), "fence-peer", RESOURCE).wait().unwrap().code(), Some(1));
        assert_eq!(fs::read_dir(state.path()).unwrap().count(), 1);
    }

    #[test]
    fn calls_for_the_devices_of_others_reach_the_former_handler() {
        let state = tempfile::tempdir().unwrap();
        fs::write(state.path().join("minor-7700"), "").unwrap();
        for (former, event, subject, code) in [
            ("/bin/false", "before-resync-target", "minor-7700", 0),
            ("/bin/false", "before-resync-target", "minor-0", 1),
            ("/bin/false", "fence-peer", "r0", 1),
            ("/missing", "before-resync-target", "minor-0", 0),
        ] {
            fs::write(state.path().join(FORMER), format!("{former}\n")).unwrap();
            let status = start(state.path(), event, subject).wait().unwrap();
            assert_eq!(status.code(), Some(code), "{former} {event} {subject}");
        }
    }
}
