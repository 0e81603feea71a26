//! A single listener: its protocol, its certificates, and the routes that it accepts.

use kontiki_client::ObjectKey;
use kontiki_routing::{
    Host, ListenerId,
    listener::{ClientValidation, Port, Protocol, Termination},
};

use crate::{
    cluster::{Cluster, Transport},
    permissions::{Allowed, Grants, Referrer},
    problem::{Problem, Reason, unsupported},
    types::{self, GROUP, Gateway, RouteKind},
};

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Listener {
    pub(crate) id: ListenerId,
    pub(crate) spec: types::Listener,
    pub(crate) host: Host,
    pub(crate) kinds: Vec<RouteKind>,
    pub(crate) namespaces: Allowed,
    /// The protocol that nodes serve, or the reason why the listener is not served.
    pub(crate) protocol: Result<Protocol, Problem>,
    /// The port on which nodes serve the listener; `None` while the Gateway's Service lacks the
    /// port.
    pub(crate) socket: Option<Port>,
    /// The reason why no client can use the listener. The listener keeps its host, so that its
    /// clients do not reach another listener.
    pub(crate) unusable: Option<Problem>,
    /// A restriction on the listener's class, Gateway or ListenerSet. The listener keeps its host
    /// and its routes, which refuse all clients.
    pub(crate) misplaced_guard: Option<Problem>,
    /// The first reference that is not valid.
    pub(crate) unresolved: Option<Problem>,
    pub(crate) lacks_certificate: bool,
    /// Whether another listener on the same port terminates TLS for some of the same hosts.
    pub(crate) overlaps: bool,
}

/// The context for reading the listeners of a Gateway or ListenerSet.
pub(crate) struct Context<'a> {
    pub(crate) gateway: &'a Gateway,
    pub(crate) set: Option<&'a ObjectKey>,
    pub(crate) misplaced_guard: Option<Problem>,
    pub(crate) grants: &'a Grants,
    pub(crate) cluster: &'a dyn Cluster,
}

impl Context<'_> {
    /// Returns the object that defines the listeners. A ListenerSet inherits neither the namespace
    /// nor the ReferenceGrants of its Gateway.
    fn owner(&self) -> Referrer<'_> {
        match self.set {
            Some(set) => Referrer { kind: "ListenerSet", namespace: &set.namespace },
            None => Referrer::new(self.gateway),
        }
    }
}

impl Listener {
    pub(crate) fn new(spec: &types::Listener, context: &Context<'_>) -> Listener {
        let gateway = ObjectKey::from_object(context.gateway);
        let namespace = context.owner().namespace;
        let mut listener = Listener {
            id: ListenerId::new(gateway, context.set.cloned(), &spec.name),
            spec: spec.clone(),
            host: Host::parse_gateway(spec.hostname.as_deref().unwrap_or_default()),
            kinds: Vec::new(),
            namespaces: Allowed::new(&spec.allowed_routes.namespaces, "Same", namespace),
            protocol: Ok(Protocol::Http),
            socket: None,
            unusable: None,
            misplaced_guard: context.misplaced_guard.clone(),
            unresolved: None,
            lacks_certificate: false,
            overlaps: false,
        };
        let mode = spec.tls.as_ref().and_then(|tls| tls.mode.as_deref()).unwrap_or("Terminate");
        listener.protocol = match (spec.protocol.as_str(), mode) {
            ("HTTP", _) => Ok(Protocol::Http),
            ("HTTPS", "Terminate") => Ok(Protocol::Https(Termination {
                certificates: listener.read_certificates(context),
                clients: listener.read_client_validation(context),
            })),
            ("TLS", "Terminate") => Ok(Protocol::Tls(Termination {
                certificates: listener.read_certificates(context),
                clients: ClientValidation::Off,
            })),
            ("TLS", "Passthrough") => Ok(Protocol::Passthrough),
            ("HTTPS" | "TLS", _) => Err(unsupported("TLS mode", mode)),
            ("TCP", _) => Ok(Protocol::Tcp),
            ("UDP", _) => Ok(Protocol::Udp),
            (other, _) => Err(Reason::UnsupportedProtocol
                .with(format!("{other:?} is not supported; use HTTP, HTTPS, TLS, TCP or UDP"))),
        };
        listener.read_kinds();
        listener
    }

    fn read_kinds(&mut self) {
        let possible: &[RouteKind] = match self.spec.protocol.as_str() {
            "HTTP" | "HTTPS" => &[RouteKind::Http, RouteKind::Grpc],
            "TLS" => &[RouteKind::Tls],
            "TCP" => &[RouteKind::Tcp],
            "UDP" => &[RouteKind::Udp],
            _ => &[],
        };
        if self.spec.allowed_routes.kinds.is_empty() {
            self.kinds = possible.to_vec();
        }
        for named in &self.spec.allowed_routes.kinds {
            match possible.iter().find(|kind| named.is(GROUP, kind.name())) {
                Some(kind) if self.kinds.contains(kind) => {}
                Some(kind) => self.kinds.push(*kind),
                None => {
                    let kind = named.full_kind();
                    let protocol = &self.spec.protocol;
                    let message = format!("{kind} is no kind of route for the protocol {protocol}");
                    self.unresolved.get_or_insert(Reason::InvalidRouteKinds.with(message));
                }
            }
        }
    }

    /// Returns the Secrets that the listener may use, including Secrets that do not exist yet.
    fn read_certificates(&mut self, context: &Context<'_>) -> Vec<ObjectKey> {
        let invalid = Reason::InvalidCertificateRef;
        let mut secrets = Vec::new();
        self.lacks_certificate = true;
        for named in self.spec.tls.iter().flat_map(|tls| &tls.certificate_refs) {
            let key = context.grants.resolve(context.owner(), named, "Secret", invalid);
            secrets.extend(key.clone());
            match key.and_then(|key| check_certificate(&key, invalid, context.cluster)) {
                Ok(()) => self.lacks_certificate = false,
                Err(problem) => _ = self.unresolved.get_or_insert(problem),
            }
        }
        if self.lacks_certificate {
            self.unresolved.get_or_insert(invalid.with("name a Secret in tls.certificateRefs"));
        }
        secrets
    }

    fn read_client_validation(&mut self, context: &Context<'_>) -> ClientValidation {
        let Some(validation) = context.gateway.spec.tls.frontend.validation(self.spec.port) else {
            return ClientValidation::Off;
        };
        let from = Referrer::new(context.gateway);
        let wrong_kind = Reason::InvalidCACertificateKind;
        let mut config_maps = Vec::new();
        let mut has_authority = false;
        for named in &validation.ca_certificate_refs {
            let key = context.grants.resolve(from, named, "ConfigMap", wrong_kind);
            config_maps.extend(key.clone());
            match key.and_then(|key| check_authorities(&key, context.cluster)) {
                Ok(()) => has_authority = true,
                Err(problem) => _ = self.unresolved.get_or_insert(problem),
            }
        }
        if !has_authority {
            let message = "the Gateway's tls.frontend has no valid caCertificateRef for this port";
            self.unusable = Some(Reason::NoValidCACertificate.with(message));
        }
        if validation.is_insecure() {
            ClientValidation::Request(config_maps)
        } else {
            ClientValidation::Require(config_maps)
        }
    }

    /// Returns the ListenerSet that adds this listener to its Gateway.
    pub(crate) fn set(&self) -> Option<&ObjectKey> {
        let ListenerId::Gateway(id) = &self.id else { return None };
        id.set.as_ref()
    }

    pub(crate) fn port(&self) -> (u16, Transport) {
        let transport = if self.spec.protocol == "UDP" { Transport::Udp } else { Transport::Tcp };
        (self.spec.port, transport)
    }

    pub(crate) fn termination(&self) -> Option<&Termination> {
        match &self.protocol {
            Ok(Protocol::Https(termination) | Protocol::Tls(termination)) => Some(termination),
            _ => None,
        }
    }

    /// Returns the reason why the listener is not accepted.
    pub(crate) fn refusal(&self) -> Option<&Problem> {
        self.protocol.as_ref().err().or(self.misplaced_guard.as_ref()).or(self.unusable.as_ref())
    }

    /// Whether the listener works once its Gateway has an address.
    pub(crate) fn is_valid(&self) -> bool {
        self.refusal().is_none() && !self.lacks_certificate && !self.kinds.is_empty()
    }
}

pub(crate) fn check_certificate(
    key: &ObjectKey,
    invalid: Reason,
    cluster: &dyn Cluster,
) -> Result<(), Problem> {
    cluster.check_certificate(key).map_err(|why| invalid.with(format!("Secret {key}: {why}")))
}

pub(crate) fn check_authorities(key: &ObjectKey, cluster: &dyn Cluster) -> Result<(), Problem> {
    let invalid = |why| Reason::InvalidCACertificateRef.with(format!("ConfigMap {key}: {why}"));
    cluster.check_authorities(key).map_err(invalid)
}
