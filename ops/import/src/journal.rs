//! What the import has begun on this host. The folder is outside of the data folder, which going
//! back empties.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use kontiki_import_plan::Settings;
use serde::{Deserialize, Serialize};

use crate::{connection::NodeAccess, old::routes::PodRoute};

pub(crate) const FOLDER: &str = "/var/lib/kontiki-import";
const FILE: &str = "journal.json";
/// The lock is not in the folder, so that it outlasts the folder's removal.
const LOCK: &str = "/run/kontiki-import.lock";

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Entries {
    /// Whether `pause` may have stopped the control plane here.
    pub(crate) is_paused: bool,
    /// The `host:port` of the old API servers on other hosts.
    pub(crate) other_api_servers: Vec<String>,
    /// Set on the host of `import`, before it stops anything.
    pub(crate) first_server: Option<FirstServer>,
    /// Set by `node`, before it stops anything.
    pub(crate) takeover: Option<Takeover>,
    /// Whether `back` has passed its checks. Only `back` may go on then.
    pub(crate) is_going_back: bool,
}

impl Entries {
    /// Reads the journal without its lock.
    pub(crate) fn read() -> Result<Entries> {
        let path = file(FILE);
        let Some(text) = kontiki_files::read_if_exists(&path)? else {
            return Ok(Entries::default());
        };
        // The parser's error could quote a key.
        serde_json::from_str(&text).ok().with_context(|| format!("{} is damaged", path.display()))
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct FirstServer {
    /// The server's settings, once the store is written. The store has the final state only if the
    /// old API server is held too, because a reboot would let its clients in again.
    pub(crate) settings: Option<Settings>,
    /// Whether Kontiki may have run, and so have taken writes and nodes.
    pub(crate) has_started: bool,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Takeover {
    /// The old kubelet's credentials, whose files are set aside with its folder.
    pub(crate) access: NodeAccess,
    /// The routes that Kontiki's pod network replaces.
    pub(crate) routes: Vec<PodRoute>,
    /// Whether the old pods are stopped, and their folder and rules are out of the way.
    pub(crate) is_cleared: bool,
    /// Whether the servers may have been told that the node is taken over.
    pub(crate) is_claimed: bool,
}

/// The journal, locked against other commands.
pub(crate) struct Journal {
    pub(crate) entries: Entries,
    _lock: File,
}

impl Journal {
    pub(crate) fn open() -> Result<Journal> {
        ensure!(rustix::process::geteuid().is_root(), "only root can do this; run it with sudo");
        let lock = File::create(LOCK).with_context(|| format!("cannot write {LOCK}"))?;
        ensure!(lock.try_lock().is_ok(), "another `kontiki import` runs on this host");
        Ok(Journal { entries: Entries::read()?, _lock: lock })
    }

    /// Opens the journal for a command that leads towards Kontiki.
    pub(crate) fn open_to_go_on() -> Result<Journal> {
        let journal = Journal::open()?;
        ensure!(
            !journal.entries.is_going_back,
            "this host is on its way back; run `kontiki import back` to its end first"
        );
        Ok(journal)
    }

    pub(crate) fn update(&mut self, change: impl FnOnce(&mut Entries)) -> Result<()> {
        change(&mut self.entries);
        kontiki_files::create_private_directory(Path::new(FOLDER))?;
        kontiki_base::fs::sync_directory(Path::new("/var/lib"))?;
        kontiki_files::write_private(&file(FILE), &serde_json::to_string_pretty(&self.entries)?)
    }

    /// Forgets the import, once the host is as it was before.
    pub(crate) fn remove(self) -> Result<()> {
        if Path::new(FOLDER).exists() {
            fs::remove_dir_all(FOLDER).with_context(|| format!("cannot delete {FOLDER}"))?;
        }
        Ok(kontiki_base::fs::sync_directory(Path::new("/var/lib"))?)
    }
}

/// Returns the path of a file in the journal's folder.
pub(crate) fn file(name: &str) -> PathBuf {
    Path::new(FOLDER).join(name)
}
