//! The restrictions that the Services in front of ingress-nginx have. The built-in proxy has no
//! Service, so the class takes their source ranges.

use std::collections::BTreeMap;

use ipnet::IpNet;
use kontiki_api::{Object, k8s_openapi::api::core::v1::Service, load_balancer};

use super::{controller::Controller, loss::Loss, settings::Translation};

const ALLOW_LISTS: [&str; 2] =
    ["kontiki.dev/allowlist-source-range", "kontiki.dev/whitelist-source-range"];
const BIND: &str = "bind the class with kontiki.dev/node-groups or kontiki.dev/addresses";

/// Adds the restrictions of the controller's Services to a translation. Returns the source ranges
/// that the class has taken from them.
pub(super) fn translate(
    controller: &Controller,
    config: &BTreeMap<String, String>,
    services: &[Service],
    translation: &mut Translation,
) -> Vec<IpNet> {
    let own = Vec::from_iter(services.iter().filter(|service| controller.is_behind(service)));
    let balancers = Vec::from_iter(own.iter().copied().filter(|own| kind(own) == "LoadBalancer"));
    if !balancers.is_empty() && balancers.iter().all(|balancer| is_internal(balancer)) {
        let text = format!("its load balancer is internal, but all nodes will serve; {BIND}");
        translation.losses.push(Loss::new("internal", text));
    } else if !own.is_empty() && !controller.is_on_host() && own.iter().all(|own| is_hidden(own)) {
        let text = format!("only the cluster reaches it, but all nodes will serve; {BIND}");
        translation.losses.push(Loss::new("internal", text));
    }
    carry_ranges(&balancers, config, &mut translation.defaults).unwrap_or_else(|why| {
        let text = format!("{why}; keep the ranges of its load balancer in a firewall");
        translation.losses.push(Loss::new("load-balancer-source-ranges", text));
        Vec::new()
    })
}

fn carry_ranges(
    balancers: &[&Service],
    config: &BTreeMap<String, String>,
    defaults: &mut BTreeMap<String, String>,
) -> Result<Vec<IpNet>, String> {
    let mut admitted = Vec::new();
    for balancer in balancers {
        let ranges: Vec<IpNet> = load_balancer::source_ranges(balancer)
            .map_err(|entry| format!("{entry:?} of Service {} is no range", balancer.name()))?;
        if ranges.is_empty() || ranges.iter().any(|range| range.prefix_len() == 0) {
            // Everyone reaches the controller through this one.
            return Ok(Vec::new());
        }
        admitted.extend(ranges);
    }
    if admitted.is_empty() {
        return Ok(admitted);
    }
    let is_on = |key: &str| config.get(key).is_some_and(|value| value == "true");
    if is_on("use-forwarded-headers") || is_on("enable-real-ip") {
        return Err("the ranges are those of proxies, and a class checks their clients".to_owned());
    }
    let listed = ALLOW_LISTS.into_iter().find_map(|key| Some((key, defaults.get(key)?)));
    let (key, both) = match listed {
        None => (ALLOW_LISTS[0], admitted.clone()),
        Some((key, text)) => {
            (key, intersection(&kontiki_annotations::ranges(text).unwrap_or_default(), &admitted))
        }
    };
    if both.is_empty() {
        return Err("they have no client in common with the ConfigMap's ranges".to_owned());
    }
    defaults.insert(key.to_owned(), Vec::from_iter(both.iter().map(IpNet::to_string)).join(","));
    Ok(admitted)
}

/// Two ranges either are disjoint, or one contains the other.
fn intersection(left: &[IpNet], right: &[IpNet]) -> Vec<IpNet> {
    let both = [(left, right), (right, left)].into_iter().flat_map(|(inner, outer)| {
        inner.iter().filter(|range| outer.iter().any(|outer| outer.contains(*range)))
    });
    IpNet::aggregate(&both.copied().collect())
}

fn kind(service: &Service) -> &str {
    service.spec.as_ref().and_then(|spec| spec.type_.as_deref()).unwrap_or("ClusterIP")
}

fn is_hidden(service: &Service) -> bool {
    let mut external = service.spec.iter().flat_map(|spec| &spec.external_ips).flatten();
    kind(service) == "ClusterIP" && external.next().is_none()
}

/// The clouds say so in an annotation's key, as in `azure-load-balancer-internal`, or in its value.
fn is_internal(service: &Service) -> bool {
    service.metadata.annotations.iter().flatten().any(|(key, value)| {
        key.ends_with("-internal") && value != "false" || value.eq_ignore_ascii_case("internal")
    })
}
