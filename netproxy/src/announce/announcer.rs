//! Answers requests for the held addresses, and announces new ones.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use kontiki_base::{
    CancellationToken,
    tasks::{TaskKind, Tasks},
};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::{
    interfaces::{self, Interface},
    link::Link,
    packet::{self, Packet},
    state::HeldAddresses,
};
use crate::metrics::METRICS;

/// Delay after an error of an interface, which may be gone.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Announces addresses on the networks of this host.
#[derive(Debug, Default)]
pub struct Announcer {
    held: Mutex<HeldAddresses>,
    links: Mutex<BTreeMap<u32, (Arc<Link>, CancellationToken)>>,
    changed: Notify,
    published: watch::Sender<BTreeSet<IpAddr>>,
}

impl Announcer {
    /// Announces addresses until the tasks are stopped. Then other hosts have to take over.
    pub async fn run(self: Arc<Self>, tasks: Tasks) {
        let shutdown = tasks.shutdown();
        shutdown.run_until_cancelled(self.announce()).await;
        *self.held.lock() = HeldAddresses::default();
    }

    /// The addresses that this host announces.
    pub fn addresses(&self) -> BTreeSet<IpAddr> {
        self.held.lock().addresses()
    }

    /// Changes with the addresses that this host announces.
    pub(super) fn changes(&self) -> watch::Receiver<BTreeSet<IpAddr>> {
        self.published.subscribe()
    }

    /// Returns this host's own address in the network of an offered address.
    pub(super) fn own_address_beside(&self, offered: IpAddr) -> Option<IpAddr> {
        let links = self.links.lock();
        let mut networks = links.values().flat_map(|(link, _)| &link.interface.networks);
        networks.find(|network| network.contains(&offered)).map(|network| network.addr())
    }

    /// Follows the decision of a leader.
    pub fn follow(&self, term: u64, addresses: &BTreeSet<IpAddr>) {
        let changed = self.held.lock().follow(term, addresses, Instant::now());
        if changed {
            self.update();
        }
    }

    /// Gives up all other addresses.
    pub fn keep_only(&self, offered: &BTreeSet<IpAddr>) {
        self.held.lock().keep_only(offered);
        self.update();
    }

    fn update(&self) {
        let addresses = self.addresses();
        METRICS.announced_addresses.set(i64::try_from(addresses.len()).unwrap_or(i64::MAX));
        for (link, _) in self.links.lock().values() {
            let on_link = |address: &IpAddr| match address {
                IpAddr::V6(address) if is_on(&link.interface, (*address).into()) => Some(*address),
                _ => None,
            };
            link.join(&addresses.iter().filter_map(on_link).collect::<Vec<_>>());
        }
        self.changed.notify_one();
        self.published.send_if_modified(|known| std::mem::replace(known, addresses) != *known);
    }

    /// Opens the interfaces on which `offered` addresses can be announced, and closes the others.
    /// Returns the addresses that are in a network of this host.
    pub async fn open(
        self: &Arc<Self>,
        offered: &BTreeSet<IpAddr>,
        tasks: &Tasks,
    ) -> BTreeSet<IpAddr> {
        let interfaces = if offered.is_empty() {
            Vec::new()
        } else {
            interfaces::list().await.unwrap_or_else(|error| {
                tracing::warn!("cannot list network interfaces: {error}");
                Vec::new()
            })
        };
        let found = |address: &IpAddr| interfaces::find(&interfaces, *address);
        let needed: BTreeMap<u32, &Interface> =
            offered.iter().filter_map(found).map(|one| (one.index, one)).collect();
        let mut links = self.links.lock();
        links.retain(|index, (link, closed)| {
            let keep = needed.get(index).is_some_and(|interface| **interface == link.interface);
            if !keep {
                closed.cancel();
            }
            keep
        });
        for (index, interface) in needed {
            if links.contains_key(&index) {
                continue;
            }
            match Link::open(interface.clone()) {
                Ok(link) => {
                    let (link, closed) = (Arc::new(link), tasks.shutdown().child_token());
                    links.insert(index, (link.clone(), closed.clone()));
                    let this = self.clone();
                    let owner = tasks.clone();
                    tasks.spawn_infallible(TaskKind::vital("address requests"), async move {
                        let answering =
                            owner.run_permanent("address requests", |_| this.answer(&link));
                        closed.run_until_cancelled(answering).await;
                    });
                }
                Err(error) => {
                    let name = &interface.name;
                    tracing::warn!("cannot announce addresses on {name}: {error}");
                }
            }
        }
        let is_open =
            |address: &&IpAddr| found(address).is_some_and(|i| links.contains_key(&i.index));
        offered.iter().filter(is_open).copied().collect()
    }

    /// Answers requests on an interface.
    async fn answer(&self, link: &Link) {
        loop {
            match link.receive().await {
                Ok(frame) => self.handle(link, &frame),
                Err(error) => {
                    tracing::debug!("no packets from {}: {error}", link.interface.name);
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    fn handle(&self, link: &Link, frame: &[u8]) {
        let own = link.interface.mac;
        match packet::parse(frame) {
            Some(Packet::Request { target, sender, mac })
                if mac != own && self.held.lock().contains(target) =>
            {
                self.sent(link, link.send(&packet::answer(target, own, sender, mac)));
            }
            Some(Packet::Claim { address, mac }) if mac != own => {
                let changed = self.held.lock().heard_elsewhere(address, Instant::now());
                if changed {
                    tracing::info!("another host announces {address}");
                    self.update();
                }
            }
            _ => {}
        }
    }

    /// Announces addresses when they are due.
    async fn announce(&self) {
        loop {
            let (due, next) = self.held.lock().due(Instant::now());
            let links: Vec<Arc<Link>> =
                self.links.lock().values().map(|(link, _)| link.clone()).collect();
            for address in due {
                for link in links.iter().filter(|link| is_on(&link.interface, address)) {
                    let frame = packet::announcement(address, link.interface.mac);
                    self.sent(link, link.send(&frame));
                }
            }
            let wait = async {
                match next {
                    Some(next) => tokio::time::sleep_until(next.into()).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! { biased;
                () = self.changed.notified() => {}
                () = wait => {}
            }
        }
    }

    fn sent(&self, link: &Link, outcome: io::Result<()>) {
        match outcome {
            Ok(()) => METRICS.address_packets.inc(),
            Err(error) => {
                tracing::debug!("cannot send on {}: {error}", link.interface.name);
            }
        }
    }
}

fn is_on(interface: &Interface, address: IpAddr) -> bool {
    interfaces::find(std::slice::from_ref(interface), address).is_some()
}
