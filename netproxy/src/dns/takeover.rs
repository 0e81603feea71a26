//! Decides which Service gets the queries to an address of the built-in DNS. Pure.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::Service;
use kontiki_api::dns_service;

use crate::{
    observed::State,
    plan::{Frontend, Route, cluster_addresses},
};

/// Returns the addresses of the built-in DNS that a Service has taken over.
pub(crate) fn replaced(dns_addresses: &[IpAddr], state: &State) -> Vec<IpAddr> {
    let is_replaced = |address: &IpAddr| {
        let mut services = state.services_at(*address).filter_map(|key| state.service(key));
        services.any(|service| takes_over(service, *address))
    };
    dns_addresses.iter().copied().filter(is_replaced).collect()
}

/// Removes the routes by which any other Service would get queries, as by `externalIPs`.
pub(crate) fn guard(
    mut routes: Vec<Route>,
    service: &Service,
    dns_addresses: &[IpAddr],
) -> Vec<Route> {
    routes.retain(|route| match route.frontend {
        Frontend::Address { address, port, .. }
            if i32::from(port) == dns_service::PORT && dns_addresses.contains(&address) =>
        {
            takes_over(service, address)
        }
        _ => true,
    });
    routes
}

fn takes_over(service: &Service, address: IpAddr) -> bool {
    dns_service::replaces_built_in(service)
        && service.spec.iter().flat_map(cluster_addresses).any(|own| own == address)
}

#[cfg(test)]
mod tests {
    use kontiki_api::Object;
    use kontiki_json::json;

    use super::*;
    use crate::plan::{self, LocalNode};

    #[test]
    fn only_a_dns_server_of_kube_system_gets_routes_at_the_address() {
        const DNS: &str = "10.43.0.10";
        for (namespace, cluster_ip, external, expected) in [
            ("kube-system", DNS, "192.0.2.1", 2),
            ("kube-system", "10.43.0.11", DNS, 1),
            ("shop", DNS, "192.0.2.1", 1),
            ("shop", "10.43.0.11", DNS, 1),
        ] {
            let ports = json!([{"port": 53, "protocol": "UDP"}]);
            let spec =
                json!({"clusterIPs": [cluster_ip], "externalIPs": [external], "ports": ports});
            let metadata = json!({"namespace": namespace, "name": "dns"});
            let service = Service::from_value(json!({"metadata": metadata, "spec": spec})).unwrap();
            let here = LocalNode { name: "n1", zone: None, addresses: &[], listening: &[].into() };
            let routes =
                guard(plan::routes(&service, &[], here), &service, &[DNS.parse().unwrap()]);
            assert_eq!(routes.len(), expected, "{namespace} {cluster_ip} {external}");
        }
    }
}
