//! Translates one route into the model of the proxy.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use kontiki_annotations::guards::buffers_requests;
use kontiki_routing::{Host, Kind, ListenerId, Source, listener::StreamRoute};

use crate::{
    attachment,
    backends::{Backends, Origination},
    cluster::Cluster,
    gateways::Gateways,
    guards, rules,
    types::{Route, RouteKind},
};

/// The translation of one route. It holds several routes if the listeners differ in their TLS to
/// backends, or if only some of them refuse all clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Translated {
    pub routes: Vec<kontiki_routing::Route>,
    pub streams: Vec<StreamRoute>,
}

/// The properties of a listener that change how its routes are translated.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ListenerGroup<'a> {
    origination: Origination<'a>,
    is_closed: bool,
}

impl Gateways {
    /// Translates one route. The result depends on no other route.
    pub fn translate(&self, route: &dyn Route, cluster: &dyn Cluster) -> Translated {
        let access = guards::read(route);
        let mut groups = BTreeMap::<ListenerGroup<'_>, BTreeSet<(ListenerId, Host)>>::new();
        for parent in attachment::parents(self, route, cluster) {
            let attachments = parent.attachments.into_iter().flatten();
            for (listener, hosts) in attachments.filter(|(listener, _)| listener.socket.is_some()) {
                let origination = Origination::new(parent.merged, listener);
                let is_closed = access.is_err() || listener.misplaced_guard.is_some();
                let group = groups.entry(ListenerGroup { origination, is_closed }).or_default();
                group.extend(hosts.into_iter().map(|host| (listener.id.clone(), host)));
            }
        }
        let kind = match route.kind() {
            RouteKind::Http => Kind::HttpRoute,
            RouteKind::Grpc => Kind::GrpcRoute,
            RouteKind::Tls => Kind::TlsRoute,
            RouteKind::Tcp => Kind::TcpRoute,
            RouteKind::Udp => Kind::UdpRoute,
        };
        let created = route.meta().creation_timestamp.as_ref().map(|time| time.0);
        let streams_requests = !buffers_requests(route.meta());
        let mut translated = Translated::default();
        for (ListenerGroup { origination, is_closed }, hosts) in groups {
            let backends = Backends::new(self, route, origination, cluster);
            let source = Source { kind, key: route.key() };
            let hosts = Vec::from_iter(hosts);
            let written = route.spec().rules.iter();
            if matches!(kind, Kind::HttpRoute | Kind::GrpcRoute) {
                let rules = written.map(|rule| rules::translate(rule, route.kind(), &backends).0);
                let mut rules: Vec<_> = rules.collect();
                for rule in &mut rules {
                    rule.action.closed = is_closed;
                    rule.action.access = access.clone().unwrap_or_default();
                    if streams_requests {
                        Arc::make_mut(&mut rule.action.settings).buffers_requests = false;
                    }
                }
                translated.routes.push(kontiki_routing::Route { source, created, hosts, rules });
            } else {
                let named = written.flat_map(|rule| &rule.backend_refs);
                let weighted = named
                    .map(|backend| (backends.destination(backend), backend.weight.unwrap_or(1)));
                let backends = weighted.filter(|(_, weight)| *weight > 0 && !is_closed).collect();
                translated.streams.push(StreamRoute { source, created, hosts, backends });
            }
        }
        translated
    }
}
