//! Steadily replaces the Deployment's pods during a fault, so that frozen rules fail requests.

use std::{collections::BTreeMap, thread, time::Duration};

use kontiki_base::CancellationToken;

use super::steady;
use crate::{
    history::{Pod, Seconds},
    testbed::Testbed,
};

const INTERVAL: Duration = Duration::from_secs(3);
/// Pods of faulty nodes are spared for longer than requests may fail, because deleting them would do
/// the cluster's work. Afterwards they are deleted too, so that the scheduler prefers those nodes.
const SPARED_FOR: Seconds = 20.0;

/// Replaces pods for as long as `fault` runs on these hosts.
pub(crate) fn during<T>(testbed: &Testbed, hosts: &[String], fault: impl FnOnce() -> T) -> T {
    let ended = CancellationToken::new();
    thread::scope(|scope| {
        let _cancel_on_return = ended.clone().drop_guard();
        scope.spawn(|| testbed.runtime.block_on(ended.run_until_cancelled(run(testbed, hosts))));
        fault()
    })
}

async fn run(testbed: &Testbed, faulty: &[String]) {
    let began = testbed.now();
    let mut first_seen = BTreeMap::new();
    let servers = testbed.servers.iter().filter(|server| !faulty.contains(server));
    for (round, server) in servers.cycle().enumerate() {
        tokio::time::sleep(INTERVAL).await;
        let objects = testbed.history().objects.last().cloned().unwrap_or_default();
        for pod in &objects.pods {
            first_seen.entry(pod.uid.clone()).or_insert(round);
        }
        let healthy_replicas =
            objects.ready("web").filter(|pod| !faulty.contains(&pod.node)).count();
        let may_go = |pod: &&Pod| {
            if faulty.contains(&pod.node) {
                !pod.is_deleting && testbed.now() - began > SPARED_FOR
            } else {
                // Deleting the pod of a node that is wrongly marked as lost would hide its eviction.
                let is_node_ready =
                    objects.nodes.iter().any(|node| node.name == pod.node && node.is_ready);
                is_node_ready && pod.is_ready && healthy_replicas > 1
            }
        };
        let oldest = objects.pods.iter().filter(may_go).min_by_key(|pod| first_seen[&pod.uid]);
        if let Some(pod) = oldest {
            // After a failure, the next round asks another server.
            let _ = steady::delete_pod(testbed, server, pod).await;
        }
    }
}
