//! The addresses that this node can announce, because its rules forward their packets.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use k8s_openapi::api::core::v1::{Node, Service};
use kontiki_base::tasks::{TaskKind, Tasks};
use kontiki_client::ObjectKey;
use kontiki_feed::EndpointSlice;
use kontiki_heartbeat::WorkTracker;
use tokio::{sync::watch, time::timeout};

use super::{
    announcer::Announcer,
    reports::{self, Servers},
};
use crate::plan;

/// Upstream's label of nodes that load balancers do not use.
const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// How often interfaces are looked at: they may come and go.
const INTERFACE_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Addresses of services, by service.
#[derive(Debug)]
pub(crate) struct Offers {
    services: BTreeMap<ObjectKey, Offer>,
    hosts: BTreeSet<IpAddr>,
    offered: watch::Sender<BTreeSet<IpAddr>>,
}

#[derive(Debug)]
struct Offer {
    addresses: Vec<IpAddr>,
    is_served_here: bool,
}

impl Offers {
    /// Announces what the servers choose from the offers.
    pub(crate) fn start(servers: Servers, work: Arc<WorkTracker>, tasks: &Tasks) -> Offers {
        let (offered, wanted) = watch::channel(BTreeSet::new());
        let (possible, followed) = watch::channel(BTreeSet::new());
        let announcer = Arc::new(Announcer::default());
        let task = TaskKind::part("address announcements");
        tasks.spawn_infallible(task, announcer.clone().run(tasks.clone()));
        let reporting = reports::run(servers, announcer.clone(), followed, work, tasks.clone());
        tasks.spawn_infallible(TaskKind::part("announcement reports"), reporting);
        let (shutdown, group) = (tasks.shutdown(), tasks.clone());
        tasks.spawn_infallible(TaskKind::part("network interfaces"), async move {
            let check = check_interfaces(&announcer, wanted, &possible, &group);
            shutdown.run_until_cancelled(check).await;
        });
        Offers { services: BTreeMap::new(), hosts: BTreeSet::new(), offered }
    }

    /// Without servers nothing is announced.
    pub(crate) fn none() -> Offers {
        let (offered, _) = watch::channel(BTreeSet::new());
        Offers { services: BTreeMap::new(), hosts: BTreeSet::new(), offered }
    }

    /// Takes the current state of a service.
    pub(crate) fn set(
        &mut self,
        key: &ObjectKey,
        service: Option<&Service>,
        slices: &[Arc<EndpointSlice>],
        node: &str,
    ) {
        let addresses = service.map(plan::pool_addresses).unwrap_or_default();
        let Some(service) = service.filter(|_| !addresses.is_empty()) else {
            self.services.remove(key);
            return;
        };
        let spec = service.spec.as_ref();
        let is_local =
            spec.is_some_and(|spec| spec.external_traffic_policy.as_deref() == Some("Local"));
        let is_served_here = !is_local || plan::count_ready_local(slices, node) > 0;
        self.services.insert(key.clone(), Offer { addresses, is_served_here });
    }

    /// Sets the addresses of nodes, which are never announced. A service that is about to get an address
    /// of its own still lists them.
    pub(crate) fn set_hosts(&mut self, hosts: BTreeSet<IpAddr>) {
        self.hosts = hosts;
    }

    /// The addresses of all services from the pool.
    pub(crate) fn addresses(&self) -> Vec<IpAddr> {
        let all = self.services.values().flat_map(|offer| offer.addresses.iter().copied());
        all.filter(|address| !self.hosts.contains(address)).collect()
    }

    /// Offers the addresses, after the rules for them are in the kernel.
    pub(crate) fn publish(&self, node: Option<&Node>) {
        let labels = node.and_then(|node| node.metadata.labels.as_ref());
        let label = labels.and_then(|labels| labels.get(EXCLUDED));
        let is_excluded = label.is_some_and(|value| !value.eq_ignore_ascii_case("false"));
        let served = self.services.values().filter(|offer| offer.is_served_here && !is_excluded);
        let addresses = served.flat_map(|offer| offer.addresses.iter().copied());
        let addresses = addresses.filter(|address| !self.hosts.contains(address)).collect();
        self.offered.send_if_modified(|known| {
            let is_new = *known != addresses;
            *known = addresses;
            is_new
        });
    }
}

/// Restricts the offers to the networks of this node.
async fn check_interfaces(
    announcer: &Arc<Announcer>,
    mut wanted: watch::Receiver<BTreeSet<IpAddr>>,
    possible: &watch::Sender<BTreeSet<IpAddr>>,
    tasks: &Tasks,
) {
    loop {
        let offered = wanted.borrow_and_update().clone();
        let open = announcer.open(&offered, tasks).await;
        announcer.keep_only(&open);
        possible.send_if_modified(|known| {
            let is_new = *known != open;
            *known = open;
            is_new
        });
        // Without offers there is nothing to look at.
        let wait = if offered.is_empty() { Duration::MAX } else { INTERFACE_CHECK_INTERVAL };
        if matches!(timeout(wait, wanted.changed()).await, Ok(Err(_))) {
            return;
        }
    }
}
