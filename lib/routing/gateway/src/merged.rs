//! One Gateway together with the listeners of its ListenerSets.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use kontiki_api::Object;
use kontiki_client::ObjectKey;
use kontiki_routing::listener::Port;

use crate::{
    cluster::{self, Addresses, Cluster, Transport},
    conflicts::{self, GatewayPorts, SharedPorts},
    listener::{self, Context, Listener},
    misplaced_guards,
    permissions::{Allowed, Grants, Referrer},
    problem::{Problem, Reason},
    types::{self, Gateway, GatewayClass, ListenerSet},
};

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Merged {
    pub(crate) gateway: Arc<Gateway>,
    /// The reason why the whole Gateway is not served.
    pub(crate) refusal: Option<Problem>,
    pub(crate) addresses: Addresses,
    pub(crate) own: Vec<Listener>,
    /// The listeners of each ListenerSet that names the Gateway, or why it is not attached.
    pub(crate) sets: BTreeMap<ObjectKey, Result<Vec<Listener>, Problem>>,
    /// The Secret with the client certificate that the Gateway presents to backends.
    pub(crate) client_certificate: Result<Option<ObjectKey>, Problem>,
    /// The problem with the client certificate's reference or Secret.
    pub(crate) unresolved: Option<Problem>,
}

impl Merged {
    /// Merges a Gateway with its ListenerSets, which must be sorted oldest first.
    pub(crate) fn new(
        gateway: &Arc<Gateway>,
        class: &GatewayClass,
        sets: &[&Arc<ListenerSet>],
        grants: &Grants,
        cluster: &dyn Cluster,
    ) -> Merged {
        let refusal = refusal(gateway, class);
        let mut ports = GatewayPorts::default();
        let inherited_guard =
            misplaced_guards::on(class).or_else(|| misplaced_guards::on_gateway(gateway));
        let mut read = |specs: &[types::Listener], set: Option<&ListenerSet>| {
            let misplaced_guard = inherited_guard.clone().or_else(|| misplaced_guards::on(set?));
            let key = set.map(ObjectKey::from_object);
            let context = Context { gateway, set: key.as_ref(), misplaced_guard, grants, cluster };
            let mut all: Vec<_> = specs.iter().map(|spec| Listener::new(spec, &context)).collect();
            ports.claim(&mut all);
            all
        };
        let own = read(&gateway.spec.listeners, None);
        let allowed = allowed_sets(gateway);
        let sets = sets.iter().map(|set| {
            let key = ObjectKey::new(set.namespace(), set.name());
            let listeners = if !allowed.includes(set.namespace(), cluster) {
                Err(Reason::NotAllowed.with("the Gateway's allowedListeners lacks this namespace"))
            } else if refusal.is_some() {
                Err(Reason::ParentNotAccepted.with("the Gateway is not accepted"))
            } else {
                Ok(read(&set.spec.listeners, Some(set)))
            };
            (key, listeners)
        });
        let sets = sets.collect();
        let from = Referrer::new(&**gateway);
        let invalid = Reason::InvalidClientCertificateRef;
        let named = gateway.spec.tls.backend.client_certificate_ref.as_ref();
        let client_certificate =
            named.map(|named| grants.resolve(from, named, "Secret", invalid)).transpose();
        let unresolved = match &client_certificate {
            Ok(None) => None,
            Ok(Some(key)) => listener::check_certificate(key, invalid, cluster).err(),
            Err(problem) => Some(problem.clone()),
        };
        let addresses = cluster.addresses(gateway);
        let gateway = gateway.clone();
        Merged { gateway, refusal, addresses, own, sets, client_certificate, unresolved }
    }

    /// Assigns the port on which nodes serve each listener. Call this for the oldest Gateway first.
    pub(crate) fn assign_ports(&mut self, shared: &mut SharedPorts, cluster: &dyn Cluster) {
        if self.refusal.is_some() {
            return;
        }
        let gateway = self.gateway.clone();
        let key = ObjectKey::from_object(&*gateway);
        let service = cluster::own_service(&gateway, cluster);
        let is_shared = matches!(self.addresses, Addresses::Shared(_));
        for listener in self.listeners_mut().filter(|listener| listener.protocol.is_ok()) {
            match if is_shared { shared.claim(&key, listener) } else { Ok(None) } {
                Err(problem) => listener.protocol = Err(problem),
                Ok(Some(port)) => {
                    listener.socket = Some(port);
                    if listener.misplaced_guard.is_none() {
                        listener.misplaced_guard = misplaced_guards::on_shared_port(&gateway);
                    }
                }
                Ok(None) => {
                    let (number, transport) = listener.port();
                    listener.socket = service.as_ref().and_then(|service| {
                        let node_port =
                            cluster::service_port(service, number, transport)?.node_port?;
                        let node_port = u16::try_from(node_port).ok().filter(|port| *port != 0)?;
                        Some(match transport {
                            Transport::Tcp => Port::Tcp(node_port),
                            Transport::Udp => Port::Udp(node_port),
                        })
                    });
                    if let Err(why) = cluster.check_port(&gateway, number, transport) {
                        listener.unusable.get_or_insert(Reason::PortUnavailable.with(why));
                    }
                }
            }
        }
        conflicts::mark_overlaps(self.listeners_mut());
    }

    pub(crate) fn listeners(&self) -> impl Iterator<Item = &Listener> {
        self.own.iter().chain(self.sets.values().flatten().flatten())
    }

    fn listeners_mut(&mut self) -> impl Iterator<Item = &mut Listener> {
        self.own.iter_mut().chain(self.sets.values_mut().flatten().flatten())
    }

    /// The listeners that nodes serve as soon as they have a port for them.
    pub(crate) fn served(&self) -> impl Iterator<Item = &Listener> {
        self.listeners().filter(|listener| self.refusal.is_none() && listener.protocol.is_ok())
    }

    pub(crate) fn selects_namespaces(&self) -> bool {
        let is_selector = |allowed: &Allowed| matches!(allowed, Allowed::Selected(_));
        is_selector(&allowed_sets(&self.gateway))
            || self.listeners().any(|listener| is_selector(&listener.namespaces))
    }
}

fn allowed_sets(gateway: &Gateway) -> Allowed {
    Allowed::new(&gateway.spec.allowed_listeners.namespaces, "None", gateway.namespace())
}

fn refusal(gateway: &Gateway, class: &GatewayClass) -> Option<Problem> {
    if gateway.spec.infrastructure.parameters_ref.is_some() || class.spec.parameters_ref.is_some() {
        let message = "Kontiki has no parameters; remove parametersRef from Gateway and class";
        return Some(Reason::InvalidParameters.with(message));
    }
    gateway.spec.addresses.iter().find_map(|address| {
        let kind = address.r#type.as_deref().unwrap_or("IPAddress");
        let value = &address.value;
        let is_ip = kind == "IPAddress" && (value.is_empty() || value.parse::<IpAddr>().is_ok());
        let message = format!("{value:?} of the type {kind} is not supported; use an IP address");
        (!is_ip).then(|| Reason::UnsupportedAddress.with(message))
    })
}
