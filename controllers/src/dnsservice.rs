//! Keeps the Service `kube-dns` for the built-in DNS, and steps back for another DNS server.

use std::{net::IpAddr, time::Duration};

use k8s_openapi::{
    api::core::v1::{Service, ServicePort, ServiceSpec},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kontiki_api::{
    Object,
    dns_service::{self, NAME, NAMESPACE, PORT, PROXY_NAME, PROXY_NAME_LABEL},
};
use kontiki_json::json;

use crate::{
    Options, VersionGate,
    action::{Action, Context, EventNote, Plan, Target},
    cluster_cache::{Change, ClusterCache, Key},
    controller::{Controller, Keys},
    serviceaddresses::addresses,
};

const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
/// No change of an object tells that the cluster version has risen.
const GATE_RECHECK: Duration = Duration::from_secs(10);

pub(crate) struct DnsServiceController {
    /// One address for each range of Services. There are none if the built-in DNS is disabled.
    addresses: Vec<String>,
    gate: VersionGate,
}

impl DnsServiceController {
    pub(crate) fn new(options: &Options) -> DnsServiceController {
        let ranges = options.service_cluster_ip_ranges.iter();
        let addresses = ranges
            .filter_map(|range| options.dns_addresses.iter().find(|dns| range.contains(*dns)));
        DnsServiceController {
            addresses: addresses.map(IpAddr::to_string).collect(),
            gate: options.dns_service_gate.clone(),
        }
    }

    fn has_address(&self, service: &Service) -> bool {
        addresses(service).iter().any(|address| self.addresses.contains(address))
    }

    fn service(&self) -> Service {
        let port = |name: &str, protocol: &str| ServicePort {
            name: Some(name.to_owned()),
            port: PORT,
            protocol: Some(protocol.to_owned()),
            ..ServicePort::default()
        };
        let labels = [("k8s-app", NAME), (MANAGED_BY, "kontiki"), (PROXY_NAME_LABEL, PROXY_NAME)];
        let labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let metadata = ObjectMeta {
            namespace: Some(NAMESPACE.to_owned()),
            name: Some(NAME.to_owned()),
            labels: Some(labels.into()),
            ..ObjectMeta::default()
        };
        let spec = ServiceSpec {
            cluster_ip: self.addresses.first().cloned(),
            cluster_ips: Some(self.addresses.clone()),
            ip_family_policy: (self.addresses.len() > 1).then(|| "RequireDualStack".to_owned()),
            ports: Some(vec![port("dns", "UDP"), port("dns-tcp", "TCP")]),
            ..ServiceSpec::default()
        };
        Service { metadata, spec: Some(spec), status: None }
    }

    fn step_back(&self, own: &Service, rival: Option<&Service>) -> Option<Action> {
        let delete = Action::delete(Target::from_object(own));
        if let Some(rival) = rival {
            return Some(noting_takeover(delete, rival));
        }
        // The manifest of another DNS server has been applied to this Service.
        let selector = own.spec.as_ref().and_then(|spec| spec.selector.as_ref());
        if selector.is_some_and(|selector| !selector.is_empty()) {
            let mut labels = json!({PROXY_NAME_LABEL: null});
            let manager = own.metadata.labels.as_ref().and_then(|labels| labels.get(MANAGED_BY));
            if manager.is_some_and(|manager| manager == "kontiki") {
                labels[MANAGED_BY] = json!(null);
            }
            let patch = Action::patch_object(own, &json!({ "labels": labels }));
            let mut released = own.clone();
            released.metadata.labels = None;
            return Some(noting_takeover(patch, &released));
        }
        (addresses(own) != self.addresses).then_some(delete)
    }
}

impl Controller for DnsServiceController {
    fn name(&self) -> &'static str {
        "dns-service-controller"
    }

    fn workers(&self) -> usize {
        1
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        if let Change::Service(delta) = change
            && delta.sides().any(|service| service.name() == NAME || self.has_address(service))
        {
            self.all(cache, keys);
        }
    }

    fn all(&self, _: &ClusterCache, keys: &mut Keys) {
        keys.insert(Key::new(NAMESPACE, NAME));
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, _: Context<'_>) -> Plan {
        let services = cache.services.iter().map(|service| &**service);
        let mut others = services.filter(|service| !dns_service::is_built_in(service));
        let rival = others.find(|service| self.has_address(service));
        let mut plan = Plan::default();
        plan.lasting
            .extend(rival.filter(|rival| !dns_service::replaces_built_in(rival)).map(ignored));
        match cache.services.get(key) {
            Some(own) if dns_service::is_built_in(own) => plan.then(self.step_back(own, rival)),
            Some(_) => plan.because("the Service belongs to another DNS server"),
            None if self.addresses.is_empty() => plan.because("the built-in DNS is disabled"),
            None if rival.is_some() => plan.because("another Service has the address"),
            None if !self.gate.is_open() => plan.recheck(GATE_RECHECK),
            None => plan.then([Action::create(&self.service())]),
        }
        plan
    }
}

fn noting_takeover(action: Action, service: &Service) -> Action {
    let message =
        "The built-in DNS leaves the queries of pods to this Service until it is deleted.";
    let note = EventNote::normal(service, "DnsYielded", message);
    Action { on_success: dns_service::replaces_built_in(service).then_some(note), ..action }
}

fn ignored(service: &Service) -> EventNote {
    let message = "This Service has the address of the built-in DNS, but gets no queries. For that it \
                   needs UDP port 53 and the namespace kube-system, or servers need --disable dns.";
    EventNote::warning(service, "DnsAddressInUse", message)
}

#[cfg(test)]
mod tests;
