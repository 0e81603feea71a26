//! Resolves the backends of a route to ports of Services, with their protocol and TLS.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Service, ServicePort};
use kontiki_annotations::foreign;
use kontiki_api::Object;
use kontiki_client::ObjectKey;
use kontiki_routing::{
    BackendKey, Protocol, action::Destination, backend_tls::BackendTls, listener,
};

use crate::{
    cluster::{self, Cluster, Transport},
    gateways::Gateways,
    listener::Listener,
    merged::Merged,
    permissions::Referrer,
    policies,
    problem::{Problem, Reason},
    types::{BackendRef, Route, RouteKind},
};

/// How a listener begins TLS to a backend that has a BackendTLSPolicy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Origination<'a> {
    /// The listener forwards the client's bytes unchanged.
    Never,
    Anonymous,
    /// The listener presents the client certificate in this Secret.
    Identified(&'a ObjectKey),
    /// The Gateway names a certificate that it may not use.
    Impossible,
}

impl<'a> Origination<'a> {
    pub(crate) fn new(merged: &'a Merged, listener: &Listener) -> Origination<'a> {
        use listener::Protocol::{Passthrough, Tcp, Udp};
        match (&listener.protocol, &merged.client_certificate) {
            (Ok(Passthrough | Tcp | Udp), _) => Origination::Never,
            (_, Ok(None)) => Origination::Anonymous,
            (_, Ok(Some(secret))) => Origination::Identified(secret),
            (_, Err(_)) => Origination::Impossible,
        }
    }
}

/// Resolves the backends of one route.
pub(crate) struct Backends<'a> {
    gateways: &'a Gateways,
    route: &'a dyn Route,
    origination: Origination<'a>,
    cluster: &'a dyn Cluster,
}

impl<'a> Backends<'a> {
    pub(crate) fn new(
        gateways: &'a Gateways,
        route: &'a dyn Route,
        origination: Origination<'a>,
        cluster: &'a dyn Cluster,
    ) -> Backends<'a> {
        Backends { gateways, route, origination, cluster }
    }

    /// The Service of a backend, if the route may use it.
    pub(crate) fn permitted(&self, backend: &BackendRef) -> Result<ObjectKey, Problem> {
        let namespace = self.route.meta().namespace.as_deref().unwrap_or_default();
        let from = Referrer { kind: self.route.kind().name(), namespace };
        self.gateways.grants.resolve(from, &backend.target, "Service", Reason::InvalidKind)
    }

    pub(crate) fn destination(&self, backend: &BackendRef) -> Destination {
        self.resolve(backend).map_or(Destination::Invalid, Destination::Backend)
    }

    pub(crate) fn resolve(&self, backend: &BackendRef) -> Result<BackendKey, Problem> {
        let key = self.permitted(backend)?;
        let Some(service) = self.cluster.service(&key) else {
            return Err(Reason::BackendNotFound.with(format!("Service {key} does not exist")));
        };
        if let Some(restriction) = foreign::on_service(&service).first() {
            let remedy = restriction.remedy();
            let message = format!("Service {key}: {restriction}; {remedy} there");
            return Err(Reason::RefNotPermitted.with(message));
        }
        let port = self.port(&key, &service, backend.target.port.unwrap_or_default())?;
        let name = port.name.as_deref().unwrap_or_default();
        let tls = self.tls(&key, name)?;
        let protocol = self.protocol(port, tls.is_some()).map_err(|why| {
            let number = port.port;
            let named = port.app_protocol.as_deref().unwrap_or_default();
            Reason::UnsupportedProtocol
                .with(format!("port {number} of Service {key} has the appProtocol {named}, {why}"))
        })?;
        Ok(BackendKey { tls: tls.map(Arc::new), ..BackendKey::new(key, name, protocol) })
    }

    fn port<'s>(
        &self,
        key: &ObjectKey,
        service: &'s Service,
        number: u16,
    ) -> Result<&'s ServicePort, Problem> {
        // An ExternalName could point to a Service in another namespace and bypass the
        // ReferenceGrant.
        if service.spec.as_ref().and_then(|spec| spec.type_.as_deref()) == Some("ExternalName") {
            let message = format!("Service {key} is an ExternalName; use one with endpoints");
            return Err(Reason::InvalidKind.with(message));
        }
        let mut owners = service.metadata.owner_references.iter().flatten();
        let has_selector = service.spec.as_ref().is_some_and(|spec| spec.selector.is_some());
        if !has_selector && owners.any(|owner| owner.kind == "Gateway") {
            let message = format!("Service {key} leads back to the proxy; use one with pods");
            return Err(Reason::InvalidKind.with(message));
        }
        let (transport, other_transport) = match self.route.kind() {
            RouteKind::Udp => (Transport::Udp, Transport::Tcp),
            _ => (Transport::Tcp, Transport::Udp),
        };
        cluster::service_port(service, number, transport).ok_or_else(|| {
            let reason = match cluster::service_port(service, number, other_transport) {
                Some(_) => Reason::UnsupportedProtocol,
                None => Reason::BackendNotFound,
            };
            let protocol = transport.name();
            reason.with(format!("Service {key} has no {protocol} port {number}"))
        })
    }

    fn tls(&self, service: &ObjectKey, port: &str) -> Result<Option<BackendTls>, Problem> {
        let Some(policy) = self.gateways.policies.find(service, port) else { return Ok(None) };
        let unmet = |why: &str| {
            let message = format!("BackendTLSPolicy {} of Service {service}: {why}", policy.name());
            Reason::UnsupportedProtocol.with(message)
        };
        let client_certificate = match self.origination {
            Origination::Never => return Ok(None),
            Origination::Anonymous => None,
            Origination::Identified(secret) => Some(secret.clone()),
            Origination::Impossible => {
                return Err(unmet("the Gateway's clientCertificateRef is not valid"));
            }
        };
        let tls = policies::tls(policy).map_err(|problem| unmet(&problem.message))?;
        Ok(Some(BackendTls { client_certificate, ..tls }))
    }

    /// Returns the protocol for a backend's port. For stream routes, the result only says whether
    /// TLS is used.
    fn protocol(&self, port: &ServicePort, has_tls: bool) -> Result<Protocol, &'static str> {
        let kind = self.route.kind();
        let is_http = matches!(kind, RouteKind::Http | RouteKind::Grpc);
        let named = port.app_protocol.as_deref().filter(|_| is_http).map(str::to_ascii_lowercase);
        let wanted = Protocol::from_app_protocol(named.as_deref());
        let is_websocket = named.is_some_and(|name| name.starts_with("kubernetes.io/ws"));
        if kind == RouteKind::Grpc && is_websocket {
            return Err("which cannot carry gRPC");
        }
        if wanted == Protocol::Https && !has_tls {
            return Err("which needs a BackendTLSPolicy");
        }
        Ok(match (wanted.is_http2() || kind == RouteKind::Grpc, has_tls) {
            (false, false) => Protocol::Http1,
            (false, true) => Protocol::Https,
            (true, false) => Protocol::H2c,
            (true, true) => Protocol::H2,
        })
    }
}
