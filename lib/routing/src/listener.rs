//! Where clients connect, and their TLS.

use jiff::Timestamp;
use kontiki_client::ObjectKey;

use crate::{
    action::Destination,
    hosts::Host,
    route::{ListenerId, Source},
};

/// A listener of a Gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    pub id: ListenerId,
    /// On a shared port, the oldest listener or Ingress for a host does the handshake.
    pub created: Option<Timestamp>,
    pub port: Port,
    /// The port that clients connect to.
    pub number: u16,
    pub host: Host,
    pub protocol: Protocol,
}

/// What Ingresses say about TLS connections for one host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IngressTls {
    pub created: Option<Timestamp>,
    /// Secrets, of which the first usable one counts. Without any, those of a wider host do.
    pub certificates: Vec<ObjectKey>,
    /// Clients are asked for a certificate of the authorities in this Secret. Routes verify it.
    pub client_authorities: Option<ObjectKey>,
    /// Gets the connections as they are.
    pub passthrough: Option<Destination>,
}

/// A route for whole connections, or for datagrams.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamRoute {
    pub source: Source,
    /// The oldest route of a listener and host gets everything.
    pub created: Option<Timestamp>,
    /// Only TLS has other hosts than [`Host::Any`].
    pub hosts: Vec<(ListenerId, Host)>,
    /// With their weights.
    pub backends: Vec<(Destination, u32)>,
}

/// A port of each serving node. Users choose none of these numbers freely: clients of a Gateway are
/// forwarded to the node ports of its Service. So a Gateway cannot take a port from the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Port {
    /// The node's port for HTTP, which Ingresses and Gateways share.
    Http,
    /// The node's port for TLS, which they share too.
    Https,
    /// A node port of one Gateway.
    Tcp(u16),
    Udp(u16),
}

/// Whether Kontiki has this port by default. Gateways with the nodes' addresses never get it.
pub fn is_reserved_on_nodes(number: u16) -> bool {
    matches!(number, 2379..=2381 | 6443 | 8472 | 10249 | 10250 | 10256 | 10257 | 10259 | 51820)
}

/// What a listener does with connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Protocol {
    Http,
    Https(Termination),
    /// It ends TLS, and passes the bytes within to a backend.
    Tls(Termination),
    /// It reads only the name that the client asks for.
    Passthrough,
    Tcp,
    Udp,
}

/// TLS that ends at the proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Termination {
    /// Secrets. A client gets the first that suits the name and the algorithms that it asks for.
    pub certificates: Vec<ObjectKey>,
    pub clients: ClientValidation,
}

/// What a handshake wants from clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub enum ClientValidation {
    #[default]
    Off,
    /// As `Require`, but they are admitted with any certificate or none.
    Request(Vec<ObjectKey>),
    /// They need a certificate of an authority in `ca.crt` of these ConfigMaps.
    Require(Vec<ObjectKey>),
}

impl Termination {
    pub fn config_maps(&self) -> &[ObjectKey] {
        match &self.clients {
            ClientValidation::Request(keys) | ClientValidation::Require(keys) => keys,
            ClientValidation::Off => &[],
        }
    }
}
