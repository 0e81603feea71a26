//! Listeners and their TLS settings.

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
    /// The creation time. On a shared port, the oldest listener or Ingress for a host provides the
    /// TLS settings.
    pub created: Option<Timestamp>,
    pub port: Port,
    /// The port that clients connect to.
    pub number: u16,
    pub host: Host,
    pub protocol: Protocol,
}

/// The TLS settings that Ingresses define for one host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IngressTls {
    pub created: Option<Timestamp>,
    /// The certificate Secrets. The first usable Secret is served, with a less specific host's
    /// Secrets as the fallback.
    pub certificates: Vec<ObjectKey>,
    /// The Secret with the CAs to name when requesting a client certificate. Routes verify the
    /// certificate.
    pub client_authorities: Option<ObjectKey>,
    /// The backend that receives the connections without TLS termination.
    pub passthrough: Option<Destination>,
}

/// A route for whole connections, or for datagrams.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamRoute {
    pub source: Source,
    /// The creation time. The oldest route for a listener and host gets all traffic.
    pub created: Option<Timestamp>,
    /// The listeners and hosts of the route. Only TLS routes have hosts other than [`Host::Any`].
    pub hosts: Vec<(ListenerId, Host)>,
    /// The backends and their weights.
    pub backends: Vec<(Destination, u32)>,
}

/// The port on which each node serves a listener. A Gateway's own ports are forwarded to the node
/// ports of its Service, so a Gateway cannot bind an arbitrary host port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Port {
    /// The node's port for HTTP, which Ingresses and Gateways share.
    Http,
    /// The node's port for TLS, which Ingresses and Gateways share.
    Https,
    /// A node port of one Gateway.
    Tcp(u16),
    Udp(u16),
}

/// Whether Kontiki uses this port by default. Gateways on the nodes' addresses cannot claim it.
pub fn is_reserved_on_nodes(number: u16) -> bool {
    matches!(number, 2379..=2381 | 6443 | 8472 | 10249 | 10250 | 10256 | 10257 | 10259 | 51820)
}

/// What a listener does with connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Protocol {
    Http,
    Https(Termination),
    /// Terminates TLS and forwards the decrypted bytes to a backend.
    Tls(Termination),
    /// Reads only the server name (SNI) and forwards the connection unchanged.
    Passthrough,
    Tcp,
    Udp,
}

/// The settings for TLS termination.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Termination {
    /// The certificate Secrets. A client gets the first certificate that suits its server name and
    /// algorithms.
    pub certificates: Vec<ObjectKey>,
    pub clients: ClientValidation,
}

/// How client certificates are validated in the handshake.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub enum ClientValidation {
    #[default]
    Off,
    /// Like `Require`, but clients are admitted with any certificate or none.
    Request(Vec<ObjectKey>),
    /// Clients need a certificate from a CA in the `ca.crt` of these ConfigMaps.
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
