//! The addresses and the secret by which two copies find and trust each other.
//!
//! Each node publishes an X25519 key in its Node. The secret of a volume is derived from the two
//! keys, so no server and no third node has it.

use std::{
    fs, io,
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener},
    path::Path,
};

use aws_lc_rs::{
    agreement::{self, PrivateKey, UnparsedPublicKey, X25519},
    hmac,
};
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use kontiki_api::{
    Object,
    replicated_volumes::{KEY_ANNOTATION, PORTS},
};
use kontiki_client::Store;
use kontiki_kubelet_core::state_file::write_durably;
use kontiki_kubelet_drbd::{Endpoints, Link};
use kontiki_replication::{Side, StoredRecord};

use super::record::{Snapshot, in_time};
use crate::{Error, VolumeManager};

/// DRBD takes 63 characters at most.
const SECRET_BYTES: usize = 24;

pub(super) struct NodeKey {
    private: PrivateKey,
    public: String,
}

impl NodeKey {
    /// Reads the key, or makes it at the first start.
    pub(super) fn load(file: &Path) -> io::Result<NodeKey> {
        let bytes = match fs::read(file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let mut bytes = vec![0; 32];
                aws_lc_rs::rand::fill(&mut bytes).map_err(|_| io::Error::other("no randomness"))?;
                write_durably(file, &bytes)?;
                bytes
            }
            read => read?,
        };
        let damaged = || io::Error::other("it is damaged; delete it, and restart Kontiki");
        let private = PrivateKey::from_private_key(&X25519, &bytes).map_err(|_| damaged())?;
        let public = hex::encode(private.compute_public_key().map_err(|_| damaged())?);
        Ok(NodeKey { private, public })
    }

    pub(super) fn public(&self) -> String {
        self.public.clone()
    }

    /// Returns a volume's secret, or `None` if the peer's key is invalid.
    fn secret(&self, peer: &str, volume: &str) -> Option<String> {
        let peer = UnparsedPublicKey::new(&X25519, hex::decode(peer).ok()?);
        let derive = |shared: &[u8]| {
            let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, shared), volume.as_bytes());
            Ok(hex::encode(&tag.as_ref()[..SECRET_BYTES]))
        };
        agreement::agree(&self.private, peer, (), derive).ok()
    }
}

/// Reserves a port that neither another copy nor a program of the host has.
pub(super) fn choose_port(
    manager: &VolumeManager,
    store: &Store<PersistentVolume>,
    volume: &str,
) -> Result<u16, Error> {
    let own_port = |other: &PersistentVolume| {
        StoredRecord::read(other)?.ports[Side::on_node(other, &manager.node.name)? as usize]
    };
    let published: Vec<u16> = store.list().iter().filter_map(|other| own_port(other)).collect();
    // The watch may not show the ports that other keepers have just chosen.
    let mut reserved = manager.copies.ports.lock();
    if let Some(port) = reserved.get(volume) {
        return Ok(*port);
    }
    let is_free = |port: &u16| {
        !published.iter().chain(reserved.values()).any(|taken| taken == port)
            && TcpListener::bind((Ipv4Addr::UNSPECIFIED, *port)).is_ok()
    };
    let port = PORTS.into_iter().find(is_free).ok_or(Error::NoPort)?;
    reserved.insert(volume.to_owned(), port);
    Ok(port)
}

/// Prepares the link to the other copy. Returns `None` while a copy has no port.
pub(super) async fn resolve(
    manager: &VolumeManager,
    snapshot: &Snapshot,
) -> Result<Option<Link>, Error> {
    let Snapshot { volume, stored, side } = snapshot;
    let ports = [*side, side.other()].map(|side| stored.ports[side as usize]);
    let ([Some(own_port), Some(peer_port)], Some(name)) = (ports, side.other().node(volume)) else {
        return Ok(None);
    };
    (manager.options.reserve_copy_ports)().await.map_err(Error::PortsNotReserved)?;
    let unusable = |problem| Error::NoLink { node: name.to_owned(), problem };
    let node = in_time(manager.node.client.find::<Node>("", name)).await?;
    let node = node.ok_or_else(|| unusable("its Node does not exist"))?;
    let keys = manager.copies.key.as_ref().zip(node.annotation(KEY_ANNOTATION));
    let secret = keys.and_then(|(own, peer)| own.secret(peer, volume.name()));
    let secret = secret.ok_or_else(|| unusable("one of the two nodes can hold no copy now"))?;
    let (own, peer) = addresses(&manager.options.node_addresses, &node)
        .ok_or_else(|| unusable("it has no address of a family that this node has"))?;
    let own = SocketAddr::new(own, own_port);
    let peer = SocketAddr::new(peer, peer_port);
    Ok(Some(Link { endpoints: Endpoints { own, peer }, secret }))
}

/// Returns an address of this node and one of the peer. IPv4 comes first, so that both choose alike.
fn addresses(own: &[IpAddr], peer: &Node) -> Option<(IpAddr, IpAddr)> {
    let listed = peer.status.as_ref()?.addresses.iter().flatten();
    let internal = listed.filter(|address| address.type_ == "InternalIP");
    let peers: Vec<IpAddr> = internal.filter_map(|entry| entry.address.parse().ok()).collect();
    [true, false].into_iter().find_map(|is_ipv4| {
        let first = |all: &[IpAddr]| all.iter().copied().find(|ip| ip.is_ipv4() == is_ipv4);
        first(own).zip(first(&peers))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_nodes_share_a_secret_for_each_volume_that_a_third_does_not_get() {
        let folder = tempfile::tempdir().unwrap();
        let load = |name: &str| NodeKey::load(&folder.path().join(name)).unwrap();
        let [one, two, three] = ["one", "two", "three"].map(load);
        let secret = one.secret(&two.public(), "pvc-1").unwrap();
        assert_eq!(load("two").secret(&one.public(), "pvc-1").unwrap(), secret);
        assert_ne!(three.secret(&one.public(), "pvc-1").unwrap(), secret);
        assert_ne!(one.secret(&two.public(), "pvc-2").unwrap(), secret);
        for invalid in ["", "xy", "00".repeat(32).as_str()] {
            assert_eq!(one.secret(invalid, "pvc-1"), None, "{invalid}");
        }
    }
}
