//! Routes whose pods have network policies that do not admit the proxy.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    net::{IpAddr, SocketAddr},
};

use anyhow::Result;
use k8s_openapi::api::{
    core::v1::{ConfigMap, Namespace, Node},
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
    let blocked = blocked_ports(client, &policies, &routes).await?;
    let findings = routes.backends.into_iter().filter_map(|backend| {
        let pod = blocked.get(&(backend.service.clone(), backend.port))?;
        Some(Finding {
            object: backend.route,
            problem: format!("behind Service {}, {pod}", backend.service),
            remedy: REMEDY.to_owned(),
        })
    });
    Ok(findings.collect())
}

/// A plugin enforces policies by its own rules, which no release of Kontiki changes.
async fn has_network_plugin(client: &Client) -> Result<bool> {
    let map = client.find::<ConfigMap>(pod_network::NAMESPACE, pod_network::CONFIG_MAP).await?;
    let data = map.and_then(|map| map.data).unwrap_or_default();
    Ok(data.get(pod_network::MODE_KEY).is_some_and(|mode| mode == "none"))
}

/// Returns the named ports of Services at which a pod refuses its node's proxy, each with such a pod.
/// A Service without endpoints is judged by the pods that it will have.
async fn blocked_ports(
    client: &Client,
    policies: &[NetworkPolicy],
    routes: &Routes,
) -> Result<HashMap<(ObjectKey, String), String>> {
    let system = client.find::<Namespace>("", "kube-system").await?;
    let labels = LabelText::new(&system.and_then(|own| own.metadata.labels).unwrap_or_default());
    let nodes: Vec<Node> = objects::all(client).await?;
    let nodes: HashMap<&str, Vec<IpAddr>> =
        nodes.iter().map(|node| (node.name(), internal_addresses(node))).collect();
    let mut by_namespace = HashMap::<&str, Vec<&NetworkPolicy>>::new();
    for policy in policies {
        by_namespace.entry(policy.namespace()).or_default().push(policy);
    }
    let has_policies = |pod: &PodInfo| by_namespace.contains_key(pod.namespace());
    let pods = objects::matching(client, has_policies).await?;
    let pods: HashMap<IpAddr, &PodInfo> =
        pods.iter().flat_map(|pod| pod.addresses.iter().map(move |ip| (*ip, pod))).collect();

    let mut blocked = HashMap::new();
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
            let refusing = |text: &String| {
                let ip = text.parse().ok()?;
                let pod = pods.get(&ip)?;
                let proxy =
                    Proxy { addresses: nodes.get(&*pod.node)?, namespace_labels: Some(&labels) };
                let address = SocketAddr::new(ip, port.port?.try_into().ok()?);
                let protocol = Protocol::parse(port.protocol.as_deref())?;
                let is_open = proxy.reaches(pod, &by_namespace[pod.namespace()], address, protocol);
                (!is_open).then(|| {
                    format!(
                        "pod {} does not admit the proxy at port {}",
                        pod.name(),
                        address.port()
                    )
                })
            };
            let mut addresses =
                slice.endpoints.iter().flatten().flat_map(|endpoint| &endpoint.addresses);
            if let Some(pod) = addresses.find_map(refusing) {
                let name = port.name.clone().unwrap_or_default();
                blocked.insert((service.clone(), name), pod);
            }
        }
    }

    idle.retain(|service| by_namespace.contains_key(&*service.namespace));
    let all = if idle.is_empty() { Vec::new() } else { workloads::all(client).await? };
    let proxies: Vec<Proxy<'_>> = nodes
        .values()
        .map(|addresses| Proxy { addresses, namespace_labels: Some(&labels) })
        .collect();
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
    Ok(blocked)
}
