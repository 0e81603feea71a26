//! Requests to pods: to the Service from outside, and for the counts that pods keep.

use std::{net::SocketAddr, time::Duration};

use anyhow::{Context, Result};
use kontiki_lab::{Host, prober};
use serde::{Deserialize, de::DeserializeOwned};

use super::Workload;
use crate::{
    history::{Pod, Probe},
    testbed::{NODE_PORTS, Testbed},
};

pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn node_port(mut workload: Workload, worker: String) {
    let testbed = workload.testbed.clone();
    let host = testbed.lab().host(&worker).expect("workers are hosts");
    loop {
        workload.pause(200).await;
        let began = testbed.now();
        let response = get(testbed.lab().lan(), (host.address(), *NODE_PORTS.start()).into()).await;
        let probe = Probe {
            began,
            ended: testbed.now(),
            error: response.err().map(|error| format!("{error:#}")),
        };
        testbed.history().probes.entry(format!("NodePort of {worker}")).or_default().push(probe);
    }
}

/// Turns the counts of a node's client pod into requests.
pub(super) async fn client_pod(mut workload: Workload, worker: String) {
    #[derive(Default, Deserialize)]
    struct Counts {
        sent: u64,
        failed: u64,
        last_error: String,
    }
    let testbed = workload.testbed.clone();
    let (mut before, mut began) = (Counts::default(), 0.0);
    loop {
        workload.pause(500).await;
        let asked = testbed.now();
        let is_client = |pod: &Pod| pod.app == "client" && pod.node == worker;
        let Ok(counts) = ask::<Counts>(&testbed, is_client).await else { continue };
        if counts.sent == before.sent {
            continue;
        }
        // Counts begin again with a new container.
        let (sent, failed) =
            (counts.sent.saturating_sub(before.sent), counts.failed.saturating_sub(before.failed));
        let error = |remaining| (remaining < failed).then(|| counts.last_error.clone());
        let probes = (0..sent).rev().map(|remaining| Probe {
            began,
            ended: testbed.now(),
            error: error(remaining),
        });
        testbed
            .history()
            .probes
            .entry(format!("DNS, ClusterIP on {worker}"))
            .or_default()
            .extend(probes);
        (before, began) = (counts, asked);
    }
}

pub(super) async fn journal(mut workload: Workload) {
    #[derive(Deserialize)]
    struct Counts {
        written: u64,
    }
    loop {
        workload.pause(1000).await;
        let testbed = &workload.testbed;
        if let Ok(Counts { written }) = ask(testbed, |pod| pod.app == "journal").await {
            testbed.history().records.push((testbed.now(), written));
        }
    }
}

/// Asks a pod from its own node.
async fn ask<T: DeserializeOwned>(
    testbed: &Testbed,
    is_wanted: impl Fn(&Pod) -> bool,
) -> Result<T> {
    let pod = testbed
        .history()
        .objects
        .last()
        .and_then(|all| all.pods.iter().find(|pod| is_wanted(pod)).cloned());
    let pod = pod.context("there is no such pod")?;
    let body =
        get(testbed.lab().host(&pod.node)?, SocketAddr::new(pod.address.parse()?, 8080)).await?;
    Ok(serde_json::from_str(&body)?)
}

async fn get(from: &Host, to: SocketAddr) -> Result<String> {
    let network = from.network()?;
    tokio::task::spawn_blocking(move || prober::get(&network, to, "/", TIMEOUT)).await?
}
