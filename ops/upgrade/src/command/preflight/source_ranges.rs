//! Load balancers whose annotation for source ranges has had no effect.

use std::collections::BTreeSet;

use anyhow::Result;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Service;
use kontiki_api::load_balancer::{self, SOURCE_RANGES_ANNOTATION};
use kontiki_client::Client;

use super::{Finding, objects, routes::Routes};

pub(super) async fn find(client: &Client) -> Result<BTreeSet<Finding>> {
    let routes = Routes::read(client).await?;
    let mut findings: BTreeSet<Finding> = routes.services.values().filter_map(of_service).collect();
    for accepted in &routes.gateways {
        let gateway = &*accepted.gateway;
        let ranges = gateway.spec.infrastructure.annotations.get(SOURCE_RANGES_ANNOTATION);
        if routes.shares_ports && ranges.is_some_and(|ranges| !ranges.trim().is_empty()) {
            findings.insert(Finding {
                object: objects::name_of(gateway),
                problem: "its ranges cannot hold on shared ports, which will refuse all clients"
                    .to_owned(),
                remedy: "move them to kontiki.dev/allowlist-source-range on its routes".to_owned(),
            });
        }
    }
    Ok(findings)
}

fn of_service(service: &Service) -> Option<Finding> {
    let spec =
        service.spec.as_ref().filter(|spec| spec.type_.as_deref() == Some("LoadBalancer"))?;
    if spec.load_balancer_source_ranges.as_ref().is_some_and(|field| !field.is_empty()) {
        return None;
    }
    let problem = match load_balancer::source_ranges::<IpNet>(service) {
        Ok(ranges) if ranges.iter().all(|range| range.prefix_len() == 0) => return None,
        Ok(ranges) => {
            let ranges: Vec<String> = ranges.iter().map(IpNet::to_string).collect();
            format!("it will admit only {}", ranges.join(", "))
        }
        Err(entry) => format!("{entry:?} is no range, so it will admit nobody"),
    };
    let remedy =
        format!("remove {SOURCE_RANGES_ANNOTATION}, or move it to spec.loadBalancerSourceRanges");
    Some(Finding { object: objects::name_of(service), problem, remedy })
}
