//! Requests to the address of the pool, and the health checks of an external load balancer.

use std::{
    collections::BTreeMap,
    fs,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use futures::FutureExt;
use kontiki_json::{Value, json};
use kontiki_lab::prober;

use super::{Client, NAMESPACE, probes, steady};
use crate::{
    history::NodeHealth,
    testbed::{HEALTH_PORT, POOL_ADDRESS, Testbed},
};

const PATH: &str = "Pool address";
const SERVICE_PORT: u16 = 8000;
const REQUEST_INTERVAL_MILLISECONDS: u64 = 100;
const HEALTH_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn clients(testbed: &Arc<Testbed>) -> Result<Vec<Client>> {
    apply_service(testbed, "Cluster", &json!({ "app": "web" }))?;
    let mut all = vec![requests(testbed.clone()).boxed()];
    all.extend(testbed.nodes.iter().map(|node| health(testbed.clone(), node.clone()).boxed()));
    Ok(all)
}

/// Moves the address to a node, so that a fault of that node hits it.
pub(crate) fn move_address(testbed: &Testbed, node: &str) -> Result<()> {
    let began = testbed.now();
    let name = &testbed.until("a pod to move the address to", || {
        steady::spread(testbed)?;
        let objects = testbed.history().objects.last().cloned().unwrap_or_default();
        let pod = objects.ready("web").find(|pod| pod.node == node);
        Ok(pod.with_context(|| format!("{node} has no ready pod"))?.name.clone())
    })?;
    let labels = json!({ "node": node });
    let labelled = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name, "labels": labels } });
    apply(testbed, &format!("{NAMESPACE}/pods/{name}"), &labelled)?;
    // With this policy only the node of the selected pod offers the address, and it stays there.
    apply_service(testbed, "Local", &labels)?;
    testbed.until("the address of the pool to move", || {
        ensure!(holds_address(testbed, node)?, "{node} does not hold {POOL_ADDRESS}");
        Ok(())
    })?;
    apply_service(testbed, "Cluster", &json!({ "app": "web" }))?;
    // The nodes need a moment to write the usual rules again.
    testbed.sleep(Duration::from_secs(2))?;
    // The move itself may fail requests, which says nothing about the cluster.
    testbed
        .history()
        .probes
        .entry(PATH.to_owned())
        .or_default()
        .retain(|probe| probe.ended < began);
    Ok(())
}

fn apply_service(testbed: &Testbed, traffic_policy: &str, selector: &Value) -> Result<()> {
    let service = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": { "name": "balanced" },
        "spec": {
            "type": "LoadBalancer",
            "externalTrafficPolicy": traffic_policy,
            "selector": selector,
            "ports": [{ "port": SERVICE_PORT, "targetPort": 8080 }],
        },
    });
    apply(testbed, &format!("{NAMESPACE}/services/balanced"), &service)
}

fn apply(testbed: &Testbed, path: &str, object: &Value) -> Result<()> {
    testbed.until(&format!("{path} to be applied"), || {
        testbed.runtime.block_on(testbed.apply(&testbed.servers[0], path, object)).map(drop)
    })
}

async fn requests(testbed: Arc<Testbed>) {
    let target = || SocketAddr::new(POOL_ADDRESS, SERVICE_PORT);
    steady::requests(&testbed, PATH.to_owned(), target, REQUEST_INTERVAL_MILLISECONDS).await;
}

async fn health(testbed: Arc<Testbed>, node: String) {
    let host = testbed.lab().host(&node).expect("nodes are hosts");
    let path = "/healthz".to_owned();
    let options =
        prober::Options { path, timeout: probes::TIMEOUT, ..prober::Options::new(Vec::new()) };
    loop {
        let check = prober::probe(SocketAddr::new(host.address(), HEALTH_PORT), &options).await;
        let sample = NodeHealth {
            at: testbed.now(),
            node: node.clone(),
            is_healthy: check.outcome.is_ok(),
            holds_address: holds_address(&testbed, &node).expect("the lab's network is up"),
        };
        testbed.history().node_health.push(sample);
        tokio::time::sleep(HEALTH_INTERVAL).await;
    }
}

/// Returns whether clients resolve the address of the pool to a node.
fn holds_address(testbed: &Testbed, node: &str) -> Result<bool> {
    let table = fs::read_to_string(testbed.lab().lan().path("/proc/1/net/arp")?)?;
    Ok(is_holder_in_arp_table(&table, testbed.lab().host(node)?.address()))
}

fn is_holder_in_arp_table(table: &str, node: IpAddr) -> bool {
    const COMPLETE: &str = "0x2";
    let entries =
        table.lines().filter_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
            [address, _, COMPLETE, hardware, ..] => Some((address.parse().ok()?, hardware)),
            _ => None,
        });
    let hardware: BTreeMap<IpAddr, &str> = entries.collect();
    hardware.get(&POOL_ADDRESS).is_some_and(|holder| Some(holder) == hardware.get(&node))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_holds_the_address_that_resolves_to_its_hardware() {
        let table = "IP address  HW type  Flags  HW address         Mask  Device
                     10.99.0.11  0x1      0x2    02:00:0a:63:00:0b  *     br0
                     10.99.0.200 0x1      0x2    02:00:0a:63:00:0b  *     br0
                     10.99.0.13  0x1      0x0    02:00:0a:63:00:0b  *     br0
                     10.99.0.12  0x1      0x2    02:00:0a:63:00:0c  *     br0";
        for (host, expected) in [(11, true), (12, false), (13, false)] {
            assert_eq!(is_holder_in_arp_table(table, [10, 99, 0, host].into()), expected);
        }
    }
}
