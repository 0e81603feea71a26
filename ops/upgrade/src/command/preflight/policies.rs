//! Routes whose pods have network policies that do not admit the proxy, and Services whose clients
//! were admitted as if they were the proxy.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    net::{IpAddr, SocketAddr},
};

use anyhow::Result;
use k8s_openapi::api::{
    core::v1::{ConfigMap, Namespace, Node, Service},
    discovery::v1::EndpointSlice,
    networking::v1::NetworkPolicy,
};
use kontiki_api::{Object, pod_network};
use kontiki_client::{Client, ObjectKey};
use kontiki_netproxy::{
    plan::Protocol,
    policy::{LabelText, PodInfo, Proxy},
    routes::internal_addresses,
};

use super::{Finding, objects, routes::Routes, workloads};

const REMEDY: &str = "admit the label k8s-app=kontiki-ingress of the namespace kube-system, as in \
                      docs/network/policies.md";

pub(super) async fn find(client: &Client) -> Result<BTreeSet<Finding>> {
    let policies: Vec<NetworkPolicy> = objects::all(client).await?;
    if policies.is_empty() || has_network_plugin(client).await? {
        return Ok(BTreeSet::new());
    }
    let routes = Routes::read(client).await?;
    let Ports { blocked, for_proxy_alone } = judge_ports(client, &policies, &routes).await?;
    let of_routes = routes.backends.iter().filter_map(|backend| {
        let pod = blocked.get(&(backend.service.clone(), backend.port.clone()))?;
        Some(Finding {
            object: backend.route.clone(),
            problem: format!("behind Service {}, {pod}", backend.service),
            remedy: REMEDY.to_owned(),
        })
    });
    let services = for_proxy_alone.iter().filter_map(|key| routes.services.get(key));
    let of_services = services.filter(|service| masquerades(service)).map(|service| Finding {
        object: objects::name_of(service),
        problem: "its clients from outside have reached its pods only by the proxy's label"
            .to_owned(),
        remedy: "if they shall go on, admit the nodes' addresses with an ipBlock".to_owned(),
    });
    Ok(of_routes.chain(of_services).collect())
}

/// Whether clients of a Service may reach its pods with the address of another node.
fn masquerades(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|spec| {
        let is_external = matches!(spec.type_.as_deref(), Some("NodePort" | "LoadBalancer"))
            || spec.external_ips.iter().flatten().next().is_some();
        is_external && spec.external_traffic_policy.as_deref() != Some("Local")
    })
}

struct Ports {
    /// The named ports of Services at which a pod refuses its node's proxy, each with such a pod.
    blocked: HashMap<(ObjectKey, String), String>,
    /// The Services with a pod that admits the proxy of another node, but not that node's address.
    for_proxy_alone: HashSet<ObjectKey>,
}

/// A plugin enforces policies by its own rules, which no release of Kontiki changes.
async fn has_network_plugin(client: &Client) -> Result<bool> {
    let map = client.find::<ConfigMap>(pod_network::NAMESPACE, pod_network::CONFIG_MAP).await?;
    let data = map.and_then(|map| map.data).unwrap_or_default();
    Ok(data.get(pod_network::MODE_KEY).is_some_and(|mode| mode == "none"))
}

/// A Service without endpoints is judged by the pods that it will have.
async fn judge_ports(
    client: &Client,
    policies: &[NetworkPolicy],
    routes: &Routes,
) -> Result<Ports> {
    let system = client.find::<Namespace>("", "kube-system").await?;
    let labels = LabelText::new(&system.and_then(|own| own.metadata.labels).unwrap_or_default());
    let nodes: Vec<Node> = objects::all(client).await?;
    let nodes: HashMap<&str, Vec<IpAddr>> =
        nodes.iter().map(|node| (node.name(), internal_addresses(node))).collect();
    let proxies: HashMap<&str, Proxy<'_>> = nodes
        .iter()
        .map(|(name, addresses)| (*name, Proxy { addresses, namespace_labels: Some(&labels) }))
        .collect();
    let mut by_namespace = HashMap::<&str, Vec<&NetworkPolicy>>::new();
    for policy in policies {
        by_namespace.entry(policy.namespace()).or_default().push(policy);
    }
    let has_policies = |pod: &PodInfo| by_namespace.contains_key(pod.namespace());
    let pods = objects::matching(client, has_policies).await?;
    let pods: HashMap<IpAddr, &PodInfo> =
        pods.iter().flat_map(|pod| pod.addresses.iter().map(move |ip| (*ip, pod))).collect();

    let mut blocked = HashMap::new();
    let mut for_proxy_alone = HashSet::new();
    let mut idle: HashSet<&ObjectKey> = routes.backends.iter().map(|one| &one.service).collect();
    for slice in objects::all::<EndpointSlice>(client).await? {
        let mut slice_labels = slice.metadata.labels.iter().flatten();
        let service = slice_labels.find(|(key, _)| *key == "kubernetes.io/service-name");
        let Some((_, service)) = service else { continue };
        let service = ObjectKey::new(slice.namespace(), service);
        if slice.endpoints.iter().flatten().next().is_some() {
            idle.remove(&service);
        }
        for port in slice.ports.iter().flatten() {
            let number = port.port.and_then(|number| u16::try_from(number).ok());
            let protocol = Protocol::parse(port.protocol.as_deref());
            let Some((number, protocol)) = number.zip(protocol) else { continue };
            let endpoints = slice.endpoints.iter().flatten();
            let addresses = endpoints.flat_map(|endpoint| &endpoint.addresses);
            for ip in addresses.filter_map(|text| text.parse().ok()) {
                let Some(pod) = pods.get(&ip) else { continue };
                let policies = &by_namespace[pod.namespace()];
                let address = SocketAddr::new(ip, number);
                let mut others = proxies.iter().filter(|(node, _)| **node != &*pod.node);
                if others.any(|(_, proxy)| proxy.reaches_alone(pod, policies, address, protocol)) {
                    for_proxy_alone.insert(service.clone());
                }
                let own = proxies.get(&*pod.node);
                if own.is_some_and(|proxy| !proxy.reaches(pod, policies, address, protocol)) {
                    let name = port.name.clone().unwrap_or_default();
                    blocked.entry((service.clone(), name)).or_insert_with(|| {
                        format!("pod {} does not admit the proxy at port {number}", pod.name())
                    });
                }
            }
        }
    }

    idle.retain(|service| by_namespace.contains_key(&*service.namespace));
    let all = if idle.is_empty() { Vec::new() } else { workloads::all(client).await? };
    let proxies: Vec<Proxy<'_>> = proxies.into_values().collect();
    for service in idle.into_iter().filter_map(|key| routes.services.get(key)) {
        let policies = &by_namespace[service.namespace()];
        for port in service.spec.iter().flat_map(|spec| &spec.ports).flatten() {
            if let Some(pods) = workloads::refusing(service, port, &all, policies, &proxies) {
                let name = port.name.clone().unwrap_or_default();
                let problem = format!("{pods} will not admit the proxy");
                blocked.insert((ObjectKey::from_object(service), name), problem);
            }
        }
    }
    Ok(Ports { blocked, for_proxy_alone })
}
