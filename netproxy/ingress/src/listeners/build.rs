//! Builds the listeners of each port, resolving their certificates, CAs and backends.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use jiff::Timestamp;
use kontiki_routing::{
    Host, HostMap, ListenerId, Scope,
    listener::{ClientValidation, IngressTls, Listener, Port, Protocol, StreamRoute, Termination},
};

use super::port::{Claim, ClaimTarget, Mode, PortListeners, Terminator};
use crate::{certificates, handshake::Handshakes, resolver::Resolver, stream_target::StreamTarget};

/// The desired configuration of connections, as opposed to requests.
pub(crate) struct ListenerConfig<'a> {
    pub(crate) listeners: &'a [Listener],
    pub(crate) hosts: Vec<(&'a Host, &'a IngressTls)>,
    pub(crate) streams: Vec<&'a StreamRoute>,
    pub(crate) has_ingresses: bool,
}

/// A port whose listeners are being collected.
struct PortBuilder<'a> {
    mode: Mode,
    number: Option<u16>,
    listeners: Vec<(ListenerId, Host)>,
    claims: Vec<(Option<Timestamp>, &'a Host, Claim)>,
}

impl<'a> PortBuilder<'a> {
    /// Creates a builder. For the shared HTTP and HTTPS ports, `mode` and `number` are ignored.
    fn new(port: Port, mode: Mode, number: Option<u16>) -> PortBuilder<'a> {
        let (mode, number) = match port {
            Port::Http => (Mode::Http, None),
            Port::Https => (Mode::Tls, None),
            Port::Tcp(_) | Port::Udp(_) => (mode, number),
        };
        PortBuilder { mode, number, listeners: Vec::new(), claims: Vec::new() }
    }

    fn claim(
        &mut self,
        id: &ListenerId,
        since: Option<Timestamp>,
        host: &'a Host,
        serves: ClaimTarget,
    ) {
        let is_exact = matches!(host, Host::Exact(_));
        self.claims.push((since, host, Claim { listener: id.clone(), is_exact, serves }));
    }

    fn finish(mut self) -> PortListeners {
        // The sort is stable, so the routes of one listener keep their order.
        self.claims.sort_by_key(|(since, _, claim)| (*since, claim.listener.clone()));
        let mut claims = HostMap::default();
        for (_, host, claim) in self.claims {
            claims.get_or_insert_with(host, || Vec::with_capacity(1)).push(claim);
        }
        PortListeners {
            mode: self.mode,
            number: self.number,
            scope: Scope::new(self.listeners),
            claims,
        }
    }
}

pub(super) fn ports(
    mut wanted: ListenerConfig<'_>,
    handshakes: &Handshakes,
    resolver: &mut Resolver,
) -> BTreeMap<Port, PortListeners> {
    let mut builders = BTreeMap::new();
    if wanted.has_ingresses {
        for (port, mode) in [(Port::Http, Mode::Http), (Port::Https, Mode::Tls)] {
            let builder = builders.entry(port).or_insert(PortBuilder::new(port, mode, None));
            builder.listeners.push((ListenerId::Ingress, Host::Any));
        }
    }
    if let Some(https) = builders.get_mut(&Port::Https) {
        for (host, tls) in wanted.hosts {
            https.claim(
                &ListenerId::Ingress,
                tls.created,
                host,
                ingress(tls, handshakes, resolver),
            );
        }
    }
    wanted.streams.sort_by_cached_key(|route| (route.created, route.source.key.to_string()));
    let mut streams = HashMap::<_, Vec<_>>::new();
    for route in wanted.streams {
        let target = Arc::new(StreamTarget::new(&route.backends, resolver));
        for (listener, host) in &route.hosts {
            streams.entry(listener).or_default().push((route.created, host, target.clone()));
        }
    }
    for Listener { id, created, port, number, host, protocol } in wanted.listeners {
        let (mode, tls) = match protocol {
            Protocol::Http => (Mode::Http, None),
            Protocol::Https(tls) | Protocol::Tls(tls) => (Mode::Tls, Some(tls)),
            Protocol::Passthrough => (Mode::Tls, None),
            Protocol::Tcp | Protocol::Udp => (Mode::Stream, None),
        };
        let builder = builders.entry(*port).or_insert(PortBuilder::new(*port, mode, Some(*number)));
        if builder.mode != mode {
            continue;
        }
        builder.listeners.push((id.clone(), host.clone()));
        let tls = tls.map(|tls| terminator(tls, handshakes, resolver));
        if let (Protocol::Https(_), Some(tls)) = (protocol, &tls) {
            builder.claim(id, *created, host, ClaimTarget::Https(tls.clone()));
        }
        for (since, host, target) in streams.remove(id).unwrap_or_default() {
            let serves = match &tls {
                Some(tls) => ClaimTarget::Decrypted(tls.clone(), target),
                None => ClaimTarget::Unchanged(target),
            };
            // The claim uses the later creation time, so that a new route on an old Gateway cannot
            // take over another owner's host.
            builder.claim(id, since.max(*created), host, serves);
        }
    }
    builders.into_iter().map(|(port, builder)| (port, builder.finish())).collect()
}

fn ingress(tls: &IngressTls, handshakes: &Handshakes, resolver: &mut Resolver) -> ClaimTarget {
    if let Some(backend) = &tls.passthrough {
        return ClaimTarget::Unchanged(Arc::new(StreamTarget::new(
            &[(backend.clone(), 1)],
            resolver,
        )));
    }
    // All certificates are read, so that each gets its metric and its Events.
    let mut certificates: Vec<_> =
        tls.certificates.iter().filter_map(|key| resolver.referenced.certificate(key)).collect();
    certificates.truncate(1);
    let secret = tls.client_authorities.as_ref().and_then(|key| resolver.referenced.secret(key));
    let roots = secret.as_deref().and_then(certificates::secret_authorities);
    // If the CA is missing, the handshake still succeeds, and the routes reject the requests.
    let asking = roots.and_then(|roots| handshakes.asking(&roots, false));
    let policy = asking.or_else(|| Some(handshakes.fallback.policy.clone()));
    ClaimTarget::Https(Terminator { certificates, policy })
}

fn terminator(tls: &Termination, handshakes: &Handshakes, resolver: &mut Resolver) -> Terminator {
    let maps = tls.config_maps().iter().filter_map(|key| resolver.referenced.config_map(key));
    let roots = certificates::joined_authorities(maps);
    let policy = match tls.clients {
        ClientValidation::Off => Some(handshakes.fallback.policy.clone()),
        ClientValidation::Request(_) => handshakes.asking(&roots, false),
        ClientValidation::Require(_) => handshakes.asking(&roots, true),
    };
    let certificates =
        tls.certificates.iter().filter_map(|key| resolver.referenced.certificate(key));
    Terminator { certificates: certificates.collect(), policy }
}
