//! Resolves the names of the cluster from the observed state. Pure.
//!
//! ```text
//! SERVICE.NS.svc.DOMAIN                  A/AAAA  cluster addresses, or ready endpoints if headless
//!                                        SRV     each port of these
//! HOSTNAME.SERVICE.NS.svc.DOMAIN         both    only that endpoint
//! _PORT._PROTO.SERVICE.NS.svc.DOMAIN     both    only that port
//! 10-42-1-2.NS.pod.DOMAIN                A/AAAA  the address in the name
//! 1.0.43.10.in-addr.arpa                 PTR     the service or endpoint with that address
//! ```
//!
//! An existing name without a record of the requested type (NODATA) differs from a missing name
//! (NXDOMAIN): resolvers continue with their search list only after the latter.

mod targets;

use std::{collections::BTreeSet, net::IpAddr};

use hickory_proto::rr::{
    Name, RData, Record, RecordType,
    rdata::{A, AAAA, CNAME, NS, PTR, SOA, SRV, TXT},
};
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Service;
use kontiki_client::ObjectKey;

use self::targets::{Selection, Target};
use crate::{observed::State, plan::cluster_addresses};

/// The TTL of records in seconds, as in CoreDNS.
const TTL: u32 = 5;

/// With more hosts, an answer gets no additional records, because each costs a search of all
/// endpoints.
const ADDITIONAL_HOSTS_MAX: usize = 50;
/// Many endpoints can share a host's name.
const ADDITIONAL_RECORDS_MAX: usize = 200;

/// No response has room for more records. Endpoints times ports can be billions.
const TARGETS_MAX: usize = 4096;

/// The version of the Kubernetes DNS specification.
const SPECIFICATION: &str = "1.1.0";

/// The zone of the cluster.
#[derive(Clone, Debug)]
pub struct Zone {
    domain: Name,
    /// The addresses of this server.
    addresses: Vec<IpAddr>,
    /// Ranges of cluster addresses, whose reverse names are in the zone.
    ranges: Vec<IpNet>,
}

/// The result of a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resolution {
    /// These records.
    Records(Vec<Record>),
    /// An alias, with the name that has to be resolved next.
    Alias(Name),
    /// The name exists without a record of this type.
    NoData,
    /// The name does not exist.
    NxDomain,
    /// The name is not in the zone.
    NotInZone,
}

impl Zone {
    /// The zone of a cluster; `domain` is usually `cluster.local`.
    pub fn new(domain: &str, addresses: Vec<IpAddr>, ranges: Vec<IpNet>) -> Option<Zone> {
        let mut domain = Name::from_utf8(domain).ok()?.to_lowercase();
        domain.set_fqdn(true);
        Some(Zone { domain, addresses, ranges })
    }

    pub fn resolve(&self, state: &State, name: &Name, kind: RecordType) -> Resolution {
        let data = if self.domain.zone_of(name) {
            self.forward(state, name, kind)
        } else if let Some(address) = reverse_address(name) {
            if !self.ranges.iter().any(|range| range.contains(&address)) {
                return Resolution::NotInZone;
            }
            self.reverse(state, address)
        } else {
            return Resolution::NotInZone;
        };
        let Some(data) = data else { return Resolution::NxDomain };
        if let Some(RData::CNAME(target)) = data.first() {
            return Resolution::Alias(target.0.clone());
        }
        let wanted = data.into_iter().filter(|data| data.record_type() == kind);
        let records: Vec<Record> = wanted.map(|data| record(name, data)).collect();
        if records.is_empty() { Resolution::NoData } else { Resolution::Records(records) }
    }

    /// The addresses of the hosts that SRV and NS records name.
    pub fn additional_records(&self, state: &State, answers: &[Record]) -> Vec<Record> {
        let hosts = answers.iter().filter_map(|answer| match &answer.data {
            RData::SRV(service) => Some(&service.target),
            RData::NS(server) => Some(&server.0),
            _ => None,
        });
        let hosts: BTreeSet<&Name> = hosts.collect();
        if hosts.len() > ADDITIONAL_HOSTS_MAX {
            return Vec::new();
        }
        let mut records = Vec::new();
        for host in hosts {
            let addresses = self.forward(state, host, RecordType::ANY).into_iter().flatten();
            records.extend(addresses.map(|data| record(host, data)));
            if records.len() > ADDITIONAL_RECORDS_MAX {
                return Vec::new();
            }
        }
        records
    }

    /// The SOA record, which contains the TTL of negative responses.
    pub fn start_of_authority(&self) -> Record {
        let host = |label: &str| self.name(&[label, "dns"]).unwrap_or_else(|| self.domain.clone());
        let soa = SOA::new(host("ns"), host("hostmaster"), 1, 7200, 1800, 86_400, TTL);
        Record::from_rdata(self.domain.clone(), TTL, RData::SOA(soa))
    }

    /// The records at a name of the domain, at least those of one type; none if the name does not exist.
    fn forward(&self, state: &State, name: &Name, kind: RecordType) -> Option<Vec<RData>> {
        let name = name.to_lowercase();
        let labels: Vec<String> =
            name.iter().map(|label| String::from_utf8_lossy(label).into_owned()).collect();
        let own = labels.len() - usize::from(self.domain.num_labels());
        let labels: Vec<&str> = labels[..own].iter().map(String::as_str).collect();
        let exists = |exists: bool| exists.then(Vec::new);
        let own_data = || Some(self.addresses.iter().copied().map(address_data).collect());
        let service_data = |namespace: &str, service: &str, selection: Selection<'_>| {
            self.service_data(state, &ObjectKey::new(namespace, service), selection, kind)
        };
        match labels[..] {
            [] => {
                let server = RData::NS(NS(self.name(&["ns", "dns"])?));
                Some(vec![self.start_of_authority().data, server])
            }
            ["svc" | "pod" | "dns"] | [_, "pod"] => exists(true),
            ["dns-version"] => {
                Some(vec![RData::TXT(TXT::try_from(SPECIFICATION.to_owned()).ok()?)])
            }
            ["ns", "dns"] => own_data(),
            // Helm charts configure this name as the resolver of their nginx.
            ["kube-dns", "kube-system", "svc"] => {
                service_data("kube-system", "kube-dns", Selection::All).or_else(own_data)
            }
            [namespace, "svc"] => {
                exists(namespace == "kube-system" || state.has_namespace(namespace))
            }
            [service, namespace, "svc"] => service_data(namespace, service, Selection::All),
            [label, service, namespace, "svc"] => match label.strip_prefix('_') {
                // Resolvers may take a missing name as proof that none exists below it (RFC 8020).
                Some(protocol) => {
                    let ports = Selection::Port { name: "", protocol };
                    exists(service_data(namespace, service, ports).is_some())
                }
                None => service_data(namespace, service, Selection::Hostname(label)),
            },
            [port, protocol, service, namespace, "svc"] => {
                let name = port.strip_prefix('_').unwrap_or(port);
                let protocol = protocol.strip_prefix('_').unwrap_or(protocol);
                service_data(namespace, service, Selection::Port { name, protocol })
            }
            [address, _, "pod"] => Some(vec![address_data(dashed_address(address)?)]),
            _ => None,
        }
    }

    /// The Service with an address. A pod has the names that headless Services give it, or else those of
    /// its other Services.
    fn reverse(&self, state: &State, address: IpAddr) -> Option<Vec<RData>> {
        let [mut own, mut headless, mut others] = [Vec::new(), Vec::new(), Vec::new()];
        for key in state.services_at(address) {
            let Some(service) = state.service(key) else { continue };
            if addresses_of(service).any(|own| own == address) {
                own.extend(self.name(&[&key.name, &key.namespace, "svc"]));
                continue;
            }
            let slices = state.slices(key);
            let mut all = slices
                .iter()
                .flat_map(|slice| targets::of_slice(slice, Selection::All, RecordType::PTR));
            let target = all.find(|target| target.address == address);
            let name = target.and_then(|target| self.target_name(key, &target));
            if is_headless(service) { &mut headless } else { &mut others }.extend(name);
        }
        let names = [own, headless, others].into_iter().find(|names| !names.is_empty())?;
        Some(names.into_iter().map(|name| RData::PTR(PTR(name))).collect())
    }

    /// The SRV records or the addresses of a part of a Service; none if there is no such part.
    fn service_data(
        &self,
        state: &State,
        key: &ObjectKey,
        selection: Selection<'_>,
        kind: RecordType,
    ) -> Option<Vec<RData>> {
        let service = state.service(key)?;
        let spec = service.spec.as_ref()?;
        if spec.type_.as_deref() == Some("ExternalName") {
            let mut target = Name::from_utf8(spec.external_name.as_deref()?).ok()?;
            target.set_fqdn(true);
            return matches!(selection, Selection::All).then(|| vec![RData::CNAME(CNAME(target))]);
        }
        let slices;
        let targets = if is_headless(service) || matches!(selection, Selection::Hostname(_)) {
            slices = state.slices(key);
            let all = || slices.iter().flat_map(|slice| targets::of_slice(slice, selection, kind));
            let is_wanted = |target: &Target<'_>| {
                !kind.is_ip_addr() || target.address.is_ipv4() == (kind == RecordType::A)
            };
            let wanted: Vec<_> = all().filter(is_wanted).take(TARGETS_MAX).collect();
            // An address of the other family shows that the name exists.
            if wanted.is_empty() { all().take(1).collect() } else { wanted }
        } else {
            targets::of_service(service, selection)
        };
        if targets.is_empty() {
            return None;
        }
        if kind != RecordType::SRV {
            let addresses: BTreeSet<IpAddr> = targets.iter().map(|target| target.address).collect();
            return Some(addresses.into_iter().map(address_data).collect());
        }
        // CoreDNS shares a weight of 100 among the targets before it removes duplicates.
        let weight = u16::try_from(100 / targets.len()).unwrap_or(0).max(1);
        let named = |target: &Target<'_>| Some((target.port?, self.target_name(key, target)?));
        let unique: BTreeSet<(u16, Name)> = targets.iter().filter_map(named).collect();
        let data = |(port, name)| RData::SRV(SRV::new(0, weight, port, name));
        Some(unique.into_iter().map(data).collect())
    }

    fn target_name(&self, service: &ObjectKey, target: &Target<'_>) -> Option<Name> {
        let ObjectKey { namespace, name } = service;
        match target.endpoint {
            Some(endpoint) => {
                self.name(&[&targets::hostname(endpoint, target.address), name, namespace, "svc"])
            }
            None => self.name(&[name, namespace, "svc"]),
        }
    }

    fn name(&self, labels: &[&str]) -> Option<Name> {
        let relative = Name::from_labels(labels.iter().map(|label| label.as_bytes())).ok()?;
        relative.append_domain(&self.domain).ok()
    }
}

pub(super) fn record(name: &Name, data: RData) -> Record {
    Record::from_rdata(name.clone(), TTL, data)
}

fn is_headless(service: &Service) -> bool {
    addresses_of(service).next().is_none()
}

fn addresses_of(service: &Service) -> impl Iterator<Item = IpAddr> {
    service.spec.iter().flat_map(cluster_addresses)
}

fn dashed_address(label: &str) -> Option<IpAddr> {
    label.replace('-', ".").parse().ok().or_else(|| label.replace('-', ":").parse().ok())
}

pub(super) fn reverse_address(name: &Name) -> Option<IpAddr> {
    let range = name.to_lowercase().parse_arpa_name().ok()?;
    (range.prefix_len() == range.max_prefix_len()).then(|| range.addr())
}

pub(super) fn address_data(address: IpAddr) -> RData {
    match address {
        IpAddr::V4(address) => RData::A(A(address)),
        IpAddr::V6(address) => RData::AAAA(AAAA(address)),
    }
}

#[cfg(test)]
pub(super) mod tests;
