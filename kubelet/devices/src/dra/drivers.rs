//! The drivers that are registered on this node, and calls of them.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use kontiki_base::CancellationToken;
use kontiki_kubelet_core::grpc::{self, CallError, code_name};
use kontiki_plugins::dra::{
    Claim, NodePrepareResourcesRequest, NodePrepareResourcesResponse,
    NodeUnprepareResourcesRequest, NodeUnprepareResourcesResponse, v1, v1beta1,
};
use tokio::time::Instant;
use tonic::{Code, Response, Status, transport::Channel};

use super::{Error, claims::Device};
use crate::metrics;

/// How long a driver may take for a call, as in Kubernetes.
const CALL_TIMEOUT: Duration = Duration::from_secs(45);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    V1,
    V1Beta1,
}

impl Version {
    fn name(self) -> &'static str {
        match self {
            Version::V1 => v1::SERVICE,
            Version::V1Beta1 => v1beta1::SERVICE,
        }
    }

    /// The first version of a driver that this kubelet knows. The error is that of Kubernetes.
    pub(super) fn choose(supported: &[String]) -> Result<Version, Error> {
        if supported.is_empty() {
            return Err(Error::NoVersions);
        }
        let known = |name: &String| match name.as_str() {
            v1::SERVICE => Some(Version::V1),
            v1beta1::SERVICE => Some(Version::V1Beta1),
            _ => None,
        };
        supported.iter().find_map(known).ok_or_else(|| {
            let own = [v1::SERVICE, v1beta1::SERVICE];
            Error::NoCommonVersion { supported: supported.to_vec(), own: own.to_vec() }
        })
    }
}

pub(super) struct Driver {
    pub(super) name: String,
    pub(super) endpoint: PathBuf,
    pub(super) channel: Channel,
    /// Cancelled when it is replaced or unregistered.
    pub(super) ended: CancellationToken,
    version: Version,
}

impl Driver {
    /// The driver that listens on a socket.
    pub(super) fn new(name: &str, endpoint: &Path, version: Version) -> Driver {
        Driver {
            name: name.to_owned(),
            endpoint: endpoint.to_owned(),
            channel: grpc::connect(endpoint),
            ended: CancellationToken::new(),
            version,
        }
    }

    /// Prepares a claim. Returns its devices.
    pub(super) async fn prepare(&self, claim: Claim) -> Result<Vec<Device>, Error> {
        let Claim { name, uid, .. } = claim.clone();
        let request = NodePrepareResourcesRequest { claims: vec![claim] };
        let channel = self.channel.clone();
        let call = async move {
            match self.version {
                Version::V1 => {
                    v1::client::DRAPluginClient::new(channel).node_prepare_resources(request).await
                }
                Version::V1Beta1 => {
                    let mut client = v1beta1::client::DRAPluginClient::new(channel);
                    client.node_prepare_resources(request).await
                }
            }
        };
        let NodePrepareResourcesResponse { mut claims } =
            self.call("NodePrepareResources", call).await?;
        let Some(response) = claims.remove(&uid) else {
            return Err(Error::PrepareSkipped);
        };
        if !response.error.is_empty() {
            let problem = response.error;
            return Err(Error::PrepareRefused { name, problem });
        }
        Ok(response.devices.into_iter().map(Device::from).collect())
    }

    pub(super) async fn unprepare(&self, claim: Claim) -> Result<(), Error> {
        let Claim { name, uid, .. } = claim.clone();
        let request = NodeUnprepareResourcesRequest { claims: vec![claim] };
        let channel = self.channel.clone();
        let call = async move {
            match self.version {
                Version::V1 => {
                    v1::client::DRAPluginClient::new(channel)
                        .node_unprepare_resources(request)
                        .await
                }
                Version::V1Beta1 => {
                    let mut client = v1beta1::client::DRAPluginClient::new(channel);
                    client.node_unprepare_resources(request).await
                }
            }
        };
        let NodeUnprepareResourcesResponse { mut claims } =
            self.call("NodeUnprepareResources", call).await?;
        match claims.remove(&uid) {
            None => Err(Error::UnprepareSkipped),
            Some(response) if !response.error.is_empty() => {
                let problem = response.error;
                Err(Error::UnprepareRefused { name, problem })
            }
            Some(_) => Ok(()),
        }
    }

    async fn call<T>(
        &self,
        method: &str,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, Error> {
        let start = Instant::now();
        let outcome = grpc::within(CALL_TIMEOUT, call).await;
        let code = code_name(outcome.as_ref().err().map_or(Code::Ok, Status::code));
        let full_name = format!("/k8s.io.kubelet.pkg.apis.dra.{}/{method}", self.version.name());
        metrics::observe_dra_call(&self.name, &full_name, code, start.elapsed());
        outcome
            .map_err(|status| Error::Call { method: method.to_owned(), source: CallError(status) })
    }
}

/// The drivers of this node. While one is updated, two of the same name may be registered.
pub(super) struct Drivers {
    registered: BTreeMap<String, Vec<Registered>>,
    /// The time at which each unreachable driver became unreachable.
    unusable_since: BTreeMap<String, Instant>,
    started_at: Instant,
}

struct Registered {
    driver: Arc<Driver>,
    is_reachable: bool,
}

impl Drivers {
    /// Creates an empty set of drivers.
    pub(super) fn new(now: Instant) -> Drivers {
        let (registered, unusable_since) = (BTreeMap::new(), BTreeMap::new());
        Drivers { registered, unusable_since, started_at: now }
    }

    /// Adds a driver, in place of the one with the same socket.
    pub(super) fn add(&mut self, driver: Arc<Driver>) {
        self.remove(&driver.name, &driver.endpoint, Instant::now());
        self.unusable_since.remove(&driver.name);
        let same_name = self.registered.entry(driver.name.clone()).or_default();
        same_name.push(Registered { driver, is_reachable: true });
    }

    /// Removes the driver with this name and socket.
    pub(super) fn remove(&mut self, name: &str, endpoint: &Path, now: Instant) {
        let Some(same_name) = self.registered.get_mut(name) else { return };
        same_name.retain(|own| {
            let stays = own.driver.endpoint != endpoint;
            if !stays {
                own.driver.ended.cancel();
            }
            stays
        });
        self.update(name, now);
    }

    /// Records whether a driver is reachable. Returns whether that changed.
    pub(super) fn set_reachable(&mut self, driver: &Arc<Driver>, on: bool, now: Instant) -> bool {
        let same_name = self.registered.get_mut(&driver.name).into_iter().flatten();
        let mut own = same_name.filter(|own| Arc::ptr_eq(&own.driver, driver));
        let Some(own) = own.next().filter(|own| own.is_reachable != on) else { return false };
        own.is_reachable = on;
        self.update(&driver.name, now);
        true
    }

    fn update(&mut self, name: &str, now: Instant) {
        self.registered.retain(|_, same_name| !same_name.is_empty());
        let mut same_name = self.registered.get(name).into_iter().flatten();
        if same_name.any(|own| own.is_reachable) {
            self.unusable_since.remove(name);
        } else {
            self.unusable_since.entry(name.to_owned()).or_insert(now);
        }
    }

    /// Returns the newest reachable registration of a driver, or the newest if none is reachable.
    pub(super) fn get(&self, name: &str) -> Result<Arc<Driver>, Error> {
        let same_name = self.registered.get(name).map(Vec::as_slice).unwrap_or_default();
        let found = same_name.iter().rfind(|own| own.is_reachable).or(same_name.last());
        let found = found.map(|own| own.driver.clone());
        found.ok_or_else(|| Error::NotRegistered { name: name.to_owned() })
    }

    /// Returns when a driver became unreachable; `None` if it is reachable.
    pub(super) fn unusable_since(&self, name: &str) -> Option<Instant> {
        let is_known = self.registered.contains_key(name);
        let since = self.unusable_since.get(name).copied();
        since.or((!is_known).then_some(self.started_at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_known_version_of_a_driver_is_used() {
        for (supported, expected) in [
            (vec!["v1.DRAPlugin", "v1beta1.DRAPlugin"], Some(Version::V1)),
            (vec!["v2.DRAPlugin", "v1beta1.DRAPlugin", "v1.DRAPlugin"], Some(Version::V1Beta1)),
            (vec!["v1alpha4"], None),
            (vec![], None),
        ] {
            let supported: Vec<String> = supported.into_iter().map(str::to_owned).collect();
            assert_eq!(Version::choose(&supported).ok(), expected, "{supported:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn drivers_hand_over_and_are_missed() {
        let start = Instant::now();
        let mut drivers = Drivers::new(start);
        let driver = |socket: &str| Arc::new(Driver::new("a.b", Path::new(socket), Version::V1));
        let name = |drivers: &Drivers| {
            drivers.get("a.b").map(|driver| driver.endpoint.display().to_string())
        };
        assert_eq!(name(&drivers).unwrap_err().to_string(), "DRA driver a.b is not registered");
        assert_eq!(drivers.unusable_since("a.b"), Some(start));
        let (old, new) = (driver("old"), driver("new"));
        drivers.add(old.clone());
        drivers.add(new.clone());
        assert_eq!(name(&drivers).unwrap(), "new");
        let later = start + Duration::from_secs(9);
        assert!(drivers.set_reachable(&new, false, later));
        assert!(!drivers.set_reachable(&new, false, later));
        assert_eq!(
            (name(&drivers).unwrap().as_str(), drivers.unusable_since("a.b")),
            ("old", None)
        );
        drivers.remove("a.b", Path::new("old"), later);
        assert!(old.ended.is_cancelled() && !new.ended.is_cancelled());
        assert_eq!(drivers.unusable_since("a.b"), Some(later));
        assert_eq!(name(&drivers).unwrap(), "new", "a driver that does not answer may come back");
        drivers.remove("a.b", Path::new("new"), later + Duration::from_secs(9));
        assert_eq!(drivers.unusable_since("a.b"), Some(later));
    }
}
