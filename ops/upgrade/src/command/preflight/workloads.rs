//! Judges the pods that a Service without endpoints will have.

use std::{collections::BTreeMap, net::SocketAddr};

use anyhow::Result;
use k8s_openapi::{
    api::{
        apps::v1::{DaemonSet, Deployment, StatefulSet},
        core::v1::{Service, ServicePort},
        networking::v1::NetworkPolicy,
    },
    apimachinery::pkg::util::intstr::IntOrString,
};
use kontiki_api::Object;
use kontiki_client::Client;
use kontiki_json::json;
use kontiki_netproxy::{
    plan::Protocol,
    policy::{PodInfo, Proxy},
};

use super::objects;

pub(super) struct Workload {
    /// Its name in findings.
    name: String,
    /// A pod of its template.
    pod: PodInfo,
    labels: BTreeMap<String, String>,
}

pub(super) async fn all(client: &Client) -> Result<Vec<Workload>> {
    let mut all = of_kind::<Deployment>(client).await?;
    all.extend(of_kind::<StatefulSet>(client).await?);
    all.extend(of_kind::<DaemonSet>(client).await?);
    Ok(all)
}

async fn of_kind<T: Object>(client: &Client) -> Result<Vec<Workload>> {
    let workload = |object: &T| -> Result<Workload> {
        let mut template = object.to_value()["spec"]["template"].take();
        template["metadata"]["namespace"] = object.namespace().into();
        let labels = kontiki_json::from_value(template["metadata"]["labels"].clone());
        let pod = PodInfo::read(&template)?;
        Ok(Workload { name: objects::name_of(object), pod, labels: labels.unwrap_or_default() })
    };
    objects::all::<T>(client).await?.iter().map(workload).collect()
}

/// Names the future pods of a Service that would refuse the proxy of some node at a port.
pub(super) fn refusing(
    service: &Service,
    port: &ServicePort,
    workloads: &[Workload],
    policies: &[&NetworkPolicy],
    proxies: &[Proxy<'_>],
) -> Option<String> {
    let selector = service.spec.as_ref()?.selector.as_ref().filter(|labels| !labels.is_empty())?;
    let protocol = Protocol::parse(port.protocol.as_deref())?;
    let refuses = |pod: &PodInfo, number: u16| {
        // Of the pod's address only the family counts.
        let is_refused = |proxy: &Proxy<'_>| {
            let address = proxy.addresses.first().map(|ip| SocketAddr::new(*ip, number));
            address.is_some_and(|address| !proxy.reaches(pod, policies, address, protocol))
        };
        pod.has_network && proxies.iter().any(is_refused)
    };
    let (name, number) = match port.target_port.clone().unwrap_or(IntOrString::Int(port.port)) {
        IntOrString::Int(number) => {
            (port.name.clone().unwrap_or_default(), u16::try_from(number).ok())
        }
        IntOrString::String(name) => (name, None),
    };
    let is_selected = |workload: &&Workload| {
        workload.pod.namespace() == service.namespace()
            && selector.iter().all(|(key, value)| workload.labels.get(key) == Some(value))
    };
    let mut selected = workloads.iter().filter(is_selected).peekable();
    if selected.peek().is_some() {
        let found = selected.find(|workload| {
            let number = number.or_else(|| workload.pod.ports_named(protocol, &name).next());
            number.is_some_and(|number| refuses(&workload.pod, number))
        });
        return found.map(|workload| format!("the pods of {}", workload.name));
    }
    // Only a pod tells the number of a named port, so any that a policy admits may be meant.
    let numbers = number.map_or_else(|| admitted_numbers(policies), |number| vec![number]);
    let is_refused = numbers.into_iter().all(|number| {
        let declared = json!({"name": name, "containerPort": number, "protocol": port.protocol});
        let pod = json!({
            "metadata": {"namespace": service.namespace(), "labels": selector},
            "spec": {"containers": [{"ports": [declared]}]},
        });
        PodInfo::read(&pod).is_ok_and(|pod| refuses(&pod, number))
    });
    is_refused.then(|| "the pods that it selects".to_owned())
}

/// Returns the numbers of the ports in ingress rules, and one that stands for any other.
fn admitted_numbers(policies: &[&NetworkPolicy]) -> Vec<u16> {
    let rules = policies.iter().flat_map(|policy| &policy.spec).flat_map(|spec| &spec.ingress);
    let ports = rules.flatten().flat_map(|rule| &rule.ports).flatten();
    let numbers = ports.filter_map(|port| match port.port {
        Some(IntOrString::Int(number)) => u16::try_from(number).ok(),
        _ => None,
    });
    numbers.chain([1]).collect()
}
