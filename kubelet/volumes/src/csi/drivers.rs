//! The drivers that are registered on this node, and what the cluster says about them.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

use k8s_openapi::api::storage::v1::CSIDriver;
use kontiki_base::CancellationToken;
use kontiki_client::{Client, ObjectKey, Store};
use parking_lot::Mutex;
use tokio::{sync::Notify, time::timeout};

use super::{error::Error, node_client::NodeClient, node_info::DriverNode, policy::Policy};

/// How long to wait for the first list of CSIDrivers after a start.
const SYNC_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Drivers {
    registered: Mutex<BTreeMap<String, Driver>>,
    objects: Store<CSIDriver>,
    root: PathBuf,
    pub(crate) added: Notify,
}

pub(super) struct Driver {
    /// Its highest version of the interface.
    pub(super) version: Version,
    /// The socket of its node service.
    pub(super) endpoint: String,
    pub(super) client: NodeClient,
    /// What it says about this node.
    pub(super) node: DriverNode,
    /// Ends the task that refreshes `node`.
    pub(super) refresh: CancellationToken,
}

/// A version of the interface: the numbers of `1.5.0`.
pub(super) type Version = Vec<u64>;

impl Drivers {
    /// Creates an empty registry. `objects` contains all CSIDrivers, and `root` is the path at
    /// which drivers see the kubelet's data directory.
    pub(crate) fn new(objects: Store<CSIDriver>, root: PathBuf) -> Drivers {
        Drivers { registered: Mutex::default(), objects, root, added: Notify::new() }
    }

    /// The path at which drivers see the kubelet's data directory.
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// The client of a driver's node service.
    pub(crate) fn client(&self, driver: &str) -> Result<NodeClient, Error> {
        let found = self.registered.lock().get(driver).map(|found| found.client.clone());
        found.ok_or_else(|| Error::NotRegistered { driver: driver.to_owned() })
    }

    /// What a driver's CSIDriver object says. Drivers without one get the defaults.
    pub(crate) async fn policy(&self, driver: &str) -> Result<Policy, Error> {
        timeout(SYNC_TIMEOUT, self.objects.synced())
            .await
            .map_err(|_| Error::NotSynced { driver: driver.to_owned() })?;
        let object = self.objects.get(&ObjectKey::new("", driver));
        Ok(Policy::new(object.as_deref()))
    }

    /// Like `policy`, but asks the API server if the cache has no CSIDriver, which may be new. Use
    /// it for decisions that are not revisited.
    pub(super) async fn latest_policy(
        &self,
        client: &Client,
        driver: &str,
    ) -> Result<Policy, Error> {
        let known = self.policy(driver).await?;
        if known.lifecycle_modes.is_some() {
            return Ok(known);
        }
        let found = client.find::<CSIDriver>("", driver).await;
        Ok(Policy::new(found?.as_ref()))
    }

    pub(super) fn objects(&self) -> &Store<CSIDriver> {
        &self.objects
    }

    /// Adds a driver, or replaces the one of the same name.
    pub(super) fn add(&self, name: &str, driver: Driver) {
        if let Some(old) = self.registered.lock().insert(name.to_owned(), driver) {
            old.refresh.cancel();
        }
        self.added.notify_one();
    }

    pub(super) fn remove(&self, name: &str) {
        if let Some(old) = self.registered.lock().remove(name) {
            old.refresh.cancel();
        }
    }

    /// Records what a driver says about this node now.
    pub(super) fn set_node(&self, name: &str, node: &DriverNode) {
        if let Some(driver) = self.registered.lock().get_mut(name) {
            driver.node = node.clone();
        }
    }

    /// What each driver says about this node.
    pub(super) fn nodes(&self) -> Vec<(String, DriverNode)> {
        let registered = self.registered.lock();
        registered.iter().map(|(name, driver)| (name.clone(), driver.node.clone())).collect()
    }

    /// Checks a driver that wants to register: its versions, and whether another driver has its
    /// name. Returns its highest version. The errors are those of Kubernetes.
    pub(super) fn validate(
        &self,
        name: &str,
        endpoint: &str,
        versions: &[String],
    ) -> Result<Version, Error> {
        let version = highest_version(versions)?;
        let registered = self.registered.lock();
        let other = registered.get(name).filter(|other| other.endpoint != endpoint);
        match other {
            Some(other) if other.version >= version && Path::new(&other.endpoint).exists() => {
                Err(Error::AlreadyRegistered {
                    name: name.to_owned(),
                    version: text(&other.version),
                })
            }
            _ => Ok(version),
        }
    }
}

/// The highest version that this kubelet supports: any 1.x.
fn highest_version(versions: &[String]) -> Result<Version, Error> {
    let supported = versions.iter().filter_map(|text| parse(text));
    supported
        .filter(|version| version[0] == 1)
        .max()
        .ok_or_else(|| Error::NoCommonVersion { versions: versions.to_vec() })
}

fn parse(version: &str) -> Option<Version> {
    let numbers = version.trim().trim_start_matches('v');
    let end = numbers.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(numbers.len());
    let parts = numbers[..end].split('.').map(|part| part.parse().ok());
    parts.collect::<Option<Version>>().filter(|parts| parts.len() >= 2)
}

fn text(version: &Version) -> String {
    let parts: Vec<String> = version.iter().map(u64::to_string).collect();
    parts.join(".")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn highest_supported_version_is_chosen() {
        for (versions, expected) in [
            (vec!["1.0.0"], "1.0.0"),
            (vec!["v1.2", "1.10.0", "1.9.0"], "1.10.0"),
            (vec!["0.3.0", "1.0.0", "2.0.0"], "1.0.0"),
            (vec!["1.5.0-rc1"], "1.5.0"),
            (vec!["0.3.0"], ""),
            (vec!["1"], ""),
            (vec!["none"], ""),
            (vec![], ""),
        ] {
            let versions: Vec<String> = versions.into_iter().map(str::to_owned).collect();
            let chosen = highest_version(&versions).map(|version| text(&version));
            assert_eq!(chosen.unwrap_or_default(), expected, "{versions:?}");
        }
    }
}
