//! The addresses and ports behind the names of a Service.

use std::{borrow::Cow, net::IpAddr};

use hickory_proto::rr::RecordType;
use k8s_openapi::api::core::v1::Service;
use kontiki_feed::{Endpoint, EndpointSlice};

use crate::plan::cluster_addresses;

/// The part of a Service that a name asks for.
#[derive(Clone, Copy)]
pub(super) enum Selection<'a> {
    All,
    Hostname(&'a str),
    /// An empty name or protocol matches every port.
    Port {
        name: &'a str,
        protocol: &'a str,
    },
}

pub(super) struct Target<'a> {
    /// This is `None` for an address of the Service itself.
    pub(super) endpoint: Option<&'a Endpoint>,
    pub(super) address: IpAddr,
    pub(super) port: Option<u16>,
}

impl Selection<'_> {
    fn has_port(self, port_name: Option<&str>, port_protocol: Option<&str>) -> bool {
        let Selection::Port { name, protocol } = self else { return true };
        let matches =
            |wanted: &str, found: &str| wanted.is_empty() || wanted.eq_ignore_ascii_case(found);
        matches(name, port_name.unwrap_or_default())
            && matches(protocol, port_protocol.unwrap_or("TCP"))
    }
}

/// Returns each selected port at each cluster address.
pub(super) fn of_service(service: &Service, selection: Selection<'_>) -> Vec<Target<'static>> {
    let Some(spec) = &service.spec else { return Vec::new() };
    let mut targets = Vec::new();
    for port in spec.ports.iter().flatten() {
        if selection.has_port(port.name.as_deref(), port.protocol.as_deref()) {
            let port = u16::try_from(port.port).ok();
            let target = |address| Target { endpoint: None, address, port };
            targets.extend(cluster_addresses(spec).map(target));
        }
    }
    targets
}

/// Returns each selected, ready endpoint; for SRV records, once with each selected port.
pub(super) fn of_slice<'a>(
    slice: &'a EndpointSlice,
    selection: Selection<'a>,
    kind: RecordType,
) -> impl Iterator<Item = Target<'a>> {
    let all_ports = slice.ports.as_deref().unwrap_or_default();
    let mut ports: Vec<Option<u16>> = all_ports
        .iter()
        .filter(|port| selection.has_port(port.name.as_deref(), port.protocol.as_deref()))
        .map(|port| u16::try_from(port.port?).ok())
        .collect();
    if all_ports.is_empty() && selection.has_port(None, Some("")) {
        ports.push(None);
    }
    if kind != RecordType::SRV {
        ports.truncate(1);
    }
    let ready = slice.endpoints.iter().filter(|endpoint| endpoint.is_ready());
    ready
        .flat_map(|endpoint| endpoint.addresses().map(move |address| (endpoint, address)))
        .filter(move |&(endpoint, address)| match selection {
            Selection::Hostname(label) => hostname(endpoint, address) == label,
            _ => true,
        })
        .flat_map(move |(endpoint, address)| {
            let endpoint = Some(endpoint);
            ports.clone().into_iter().map(move |port| Target { endpoint, address, port })
        })
}

/// The label of an endpoint: its hostname if it has one, else its address.
pub(super) fn hostname(endpoint: &Endpoint, address: IpAddr) -> Cow<'_, str> {
    if let Some(hostname) = &endpoint.details().hostname {
        return Cow::Borrowed(hostname);
    }
    let label = address.to_string().replace(['.', ':'], "-");
    Cow::Owned(if label.ends_with('-') { label + "0" } else { label })
}
