//! The state that is saved in the data directory, so that a restart needs no flags.

use std::{
    fs::File,
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use kontiki_config::ClusterSettings;
use serde::{Deserialize, Serialize};

use super::pin::head;

const FILE: &str = "cluster.json";
/// A child that the previous process has just forked shares its lock until it runs its program.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(2);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(20);
const LOCK: &str = "lock";

/// How the node came into the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Origin {
    /// The first server of its cluster.
    Founder,
    /// A server that joined.
    Server,
    /// A server that joined with `--witness`.
    Witness,
    Agent,
}

/// The contents of `cluster.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct State {
    pub origin: Origin,
    pub node_name: String,
    pub cluster: ClusterSettings,
    /// `host:port` of the API servers at the last update.
    pub servers: Vec<String>,
}

impl State {
    /// Reads the state of the directory at `path`; `None` in a new one.
    pub fn load(path: &Path) -> Result<Option<State>> {
        let path = path.join(FILE);
        let Some(text) = kontiki_files::read_if_exists(&path)? else { return Ok(None) };
        serde_json::from_str(&text)
            .map(Some)
            .with_context(|| format!("{} is damaged", path.display()))
    }

    /// Writes the state of the directory at `path`, which this process must have locked.
    pub fn save(&self, path: &Path) -> Result<()> {
        let text = serde_json::to_string_pretty(self).context("cannot write the state")?;
        kontiki_files::write_private(&path.join(FILE), &format!("{text}\n"))
    }
}

/// The data directory, locked by this process.
pub struct DataDirectory {
    pub path: PathBuf,
    _lock: File,
}

impl DataDirectory {
    /// Creates the directory if necessary, and locks it.
    pub fn open(path: &Path) -> Result<DataDirectory> {
        // This check comes first, because even the lock file would hide that the mount point is
        // empty.
        kontiki_config::fstab::refuse_unmounted(&path.join("store"))?;
        DataDirectory::open_without_mount_check(path)
    }

    /// Like [`DataDirectory::open`], for a service that has checked its mounts at its start. A
    /// server may go on without its store's disk, and wait for that with its agent running.
    pub fn open_without_mount_check(path: &Path) -> Result<DataDirectory> {
        let lock_path = path.join(LOCK);
        let started = Instant::now();
        loop {
            // A reset that has the lock may remove the directory.
            kontiki_files::create_private_directory(path)?;
            let lock = try_lock(&lock_path)
                .with_context(|| format!("cannot write {}", lock_path.display()))?;
            if let Some(lock) = lock {
                return Ok(DataDirectory { path: path.to_path_buf(), _lock: lock });
            }
            if started.elapsed() >= LOCK_WAIT_MAX {
                bail!(
                    "the data folder {} is in use by another kontiki process; stop that one or \
                     choose another --data-dir",
                    path.display()
                );
            }
            thread::sleep(LOCK_POLL_INTERVAL);
        }
    }

    /// The saved state; `None` in a new directory.
    pub fn state(&self) -> Result<Option<State>> {
        State::load(&self.path)
    }

    pub fn save_state(&self, state: &State) -> Result<()> {
        state.save(&self.path)
    }

    /// Fails if the token belongs to a different cluster than this directory. `hashes` are the
    /// fingerprints of the cluster's current CA and then of its former CAs.
    pub(crate) fn check_cluster(&self, hashes: &[String], token: Option<&str>) -> Result<()> {
        let Some(token) = token else { return Ok(()) };
        let pinned = token.parse::<kontiki_pki::token::Token>()?.ca_fingerprint;
        if !hashes.contains(&pinned) {
            bail!(
                "the data folder {} belongs to another cluster: its CA hash is {}…, the token's is \
                 {}…; choose another --data-dir, or remove the folder to give up what it holds",
                self.path.display(),
                head(hashes.first().map_or("", String::as_str)),
                head(&pinned)
            );
        }
        Ok(())
    }
}

/// Returns `None` if another process has the lock. A reset deletes the file while it has the lock,
/// and a lock on the deleted file would keep nobody out.
fn try_lock(path: &Path) -> io::Result<Option<File>> {
    let file = match File::create(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    let is_held = file.try_lock().is_ok() && file.metadata()?.nlink() > 0;
    Ok(is_held.then_some(file))
}

#[cfg(test)]
mod tests {
    use kontiki_pki::token::Token;

    use super::*;

    #[test]
    fn lock_that_is_about_to_be_released_is_waited_for_also_if_its_file_is_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let lock = &directory.path().join(LOCK);
        let held = DataDirectory::open(directory.path()).unwrap();
        thread::scope(|scope| {
            scope.spawn(move || {
                thread::sleep(LOCK_POLL_INTERVAL * 3);
                std::fs::remove_file(lock).unwrap();
                // This fails if the successor has been quick.
                let _ = std::fs::remove_dir(&held.path);
                drop(held);
            });
            let _successor = DataDirectory::open(directory.path()).unwrap();
            assert!(try_lock(lock).unwrap().is_none());
        });
    }

    #[test]
    fn directory_is_locked_and_keeps_its_state() {
        let directory = tempfile::tempdir().unwrap();
        let data = DataDirectory::open(directory.path()).unwrap();
        let error = DataDirectory::open(directory.path()).err().unwrap().to_string();
        assert!(error.contains("is in use by another kontiki process"), "{error}");
        assert_eq!(data.state().unwrap(), None);
        let state = State {
            origin: Origin::Agent,
            node_name: "w1".to_owned(),
            cluster: ClusterSettings {
                cluster_cidr: vec![],
                service_cidr: vec![],
                cluster_dns: vec![],
                disabled: None,
                fixed: kontiki_config::Fixed::default(),
                cluster_domain: "cluster.local".to_owned(),
                service_node_port_range: kontiki_config::PortRange::default(),
                pod_network: kontiki_netproxy::pod_network::Mode::Wireguard,
                store_only: false,
            },
            servers: vec!["10.0.0.1:6443".to_owned()],
        };
        data.save_state(&state).unwrap();
        assert_eq!(data.state().unwrap(), Some(state));
    }

    #[test]
    fn state_of_an_earlier_release_gets_the_default_pod_network() {
        let text = r#"{"origin": "agent", "nodeName": "w1", "servers": [], "cluster": {
            "clusterCidr": ["10.42.0.0/16"], "serviceCidr": ["10.43.0.0/16"],
            "clusterDns": ["10.43.0.10"], "clusterDomain": "cluster.local",
            "serviceNodePortRange": "30000-32767"}}"#;
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join(FILE), text).unwrap();
        let state = State::load(directory.path()).unwrap().unwrap();
        assert_eq!(state.cluster.pod_network.to_string(), "vxlan-cross-subnet");
    }

    #[test]
    fn token_of_another_cluster_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let data = DataDirectory::open(directory.path()).unwrap();
        let own = ["0a".repeat(32), "0c".repeat(32)];
        let token = Token::generate(&"0b".repeat(32)).to_string();
        data.check_cluster(&own, None).unwrap();
        data.check_cluster(&own, Some(&Token::generate(&own[1]).to_string())).unwrap();
        let error = data.check_cluster(&own, Some(&token)).unwrap_err().to_string();
        assert!(error.contains("belongs to another cluster: its CA hash is 0a0a"), "{error}");
    }
}
