//! The workloads of `shop.yaml`, and the checks that they work.

use std::{collections::BTreeMap, fs, net::SocketAddr, time::Duration};

use anyhow::{Context, Result, ensure};
use kontiki_base::pki::{Authority, CertificateRequest, Usage};
use kontiki_chaos::volume_data::text;
use kontiki_json::{Value, json};
use kontiki_lab::prober;

use super::{
    requests,
    stage::{NODES, Stage},
};

/// The content of the Secrets named `word`, as text and in base64.
const WORD: &str = "balsa";
const WORD_ENCODED: &str = "YmFsc2E=";
const REQUEST_MAX: Duration = Duration::from_secs(10);

pub(super) struct Shop<'a> {
    stage: &'a Stage,
    web_replicas: usize,
    journal_replicas: usize,
    /// The containers of the last check, by the names of their pods.
    containers: BTreeMap<String, String>,
}

/// What a pod of the StatefulSet says about its volume.
#[derive(Debug)]
pub(super) struct Journal {
    /// The number of records that the container found at its start.
    found: u64,
    /// The number of records that are on disk now.
    pub(super) written: u64,
}

impl<'a> Shop<'a> {
    pub(super) fn open(stage: &'a Stage) -> Result<Shop<'a>> {
        stage.cluster.apply(include_str!("shop.yaml"))?;
        let authority = Authority::generate("shops")?;
        fs::write(stage.file("ca.pem"), &authority.certificate_pem)?;
        let names = vec!["shop.example".to_owned()];
        let request = CertificateRequest::serving("shop", names, Vec::new(), Usage::Server);
        let identity = authority.issue(&request)?;
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls",
            "metadata": {"name": "certificate", "namespace": "shop"},
            "stringData": {"tls.crt": identity.chain_pem, "tls.key": identity.key_pem},
        });
        stage.cluster.apply(&secret.to_string())?;
        let mut shop =
            Shop { stage, web_replicas: 3, journal_replicas: 2, containers: BTreeMap::new() };
        shop.wait_until_all_serve()?;
        Ok(shop)
    }

    /// Checks that no container has restarted since the last check. Then adds a pod behind the
    /// Ingress and one with a claim, and replaces pods that the previous release has made.
    pub(super) fn is_undisturbed_and_grows(&mut self) -> Result<()> {
        let stage = self.stage;
        let containers = self.ready_containers()?;
        ensure!(containers == self.containers, "{:#?} became {containers:#?}", self.containers);
        has_secret(stage, "books")?;
        self.visitors_have_the_secret()?;

        // The volume of the newest pod was made by the release that ran before this step.
        let newest = format!("journal-{}", self.journal_replicas - 1);
        let records = journal(stage, "books", &newest)?.written;
        stage.old_client(&format!("delete pod {newest} -n books"))?;
        for visitor in containers.keys().filter(|pod| pod.starts_with("visitor-")) {
            stage.old_client(&format!("delete pod {visitor} -n shop"))?;
        }
        self.web_replicas += 1;
        self.journal_replicas += 1;
        let web = format!("deployment/web -n shop --replicas={}", self.web_replicas);
        let journals = format!("statefulset/journal -n books --replicas={}", self.journal_replicas);
        stage.old_client(&format!("scale {web}"))?;
        stage.old_client(&format!("scale {journals}"))?;
        finds_records(stage, "books", &newest, records)?;
        self.wait_until_all_serve()?;

        for (pod, container) in &containers {
            let is_replaced = *pod == newest || pod.starts_with("visitor-");
            let is_same = self.containers.get(pod) == Some(container);
            ensure!(is_same != is_replaced, "{containers:#?} became {:#?}", self.containers);
        }
        Ok(())
    }

    pub(super) fn outlasts_reboot_of_worker(&self) -> Result<()> {
        let stage = self.stage;
        let pod = stage.get("pod journal-0 -n books")?;
        ensure!(pod["spec"]["nodeName"] == "w1", "the first volume is not on the worker");
        let records = self.first_journal()?.written;
        stage.cluster.lab().power_off("w1")?;
        stage.cluster.lab().power_on("w1")?;
        stage.start("w1")?;
        finds_records(stage, "books", "journal-0", records)?;
        stage.until("all nodes serve the Secret", || self.visitors_have_the_secret())?;
        stage.until("the worker's Ingress answers", || requests::ask_ingress(stage, "w1")).map(drop)
    }

    /// Asks the pod that runs from the earlier release's time until the worker reboots.
    pub(super) fn first_journal(&self) -> Result<Journal> {
        journal(self.stage, "books", "journal-0")
    }

    fn wait_until_all_serve(&mut self) -> Result<()> {
        let stage = self.stage;
        self.containers = stage.until("all pods are ready", || self.ready_containers())?;
        stage.until("all nodes serve the Secret", || self.visitors_have_the_secret())?;
        for node in NODES {
            let mut unseen = Vec::from_iter(self.containers.keys());
            unseen.retain(|pod| pod.starts_with("web-"));
            stage.until(&format!("the Ingress of {node} reaches all pods"), || {
                for _ in 0..self.web_replicas {
                    let response = requests::ask_ingress(stage, node)?;
                    unseen.retain(|pod| !response.contains(*pod));
                }
                ensure!(unseen.is_empty(), "{unseen:?} have not answered");
                Ok(())
            })?;
        }
        for ordinal in 0..self.journal_replicas {
            let pod = format!("journal-{ordinal}");
            let written = journal(stage, "books", &pod).map_or(0, |journal| journal.written);
            stage.until(&format!("{pod} writes"), || {
                journal(stage, "books", &pod).is_ok_and(|journal| journal.written > written)
            })?;
        }
        Ok(())
    }

    /// Returns each pod's container with its number of restarts. Fails unless all pods are ready.
    fn ready_containers(&self) -> Result<BTreeMap<String, String>> {
        let pods = self.stage.get("pods -A")?;
        let mut containers = BTreeMap::new();
        for pod in pods["items"].as_array().context("no list of pods")? {
            let name = text(&pod["metadata"]["name"])?;
            let status = &pod["status"]["containerStatuses"][0];
            ensure!(pod["metadata"]["deletionTimestamp"].is_null(), "{name} is being deleted");
            ensure!(status["ready"] == true, "{name} is not ready: {}", pod["status"]);
            let container = format!("{} {}", status["containerID"], status["restartCount"]);
            containers.insert(name, container);
        }
        let expected = self.web_replicas + self.journal_replicas + NODES.len();
        ensure!(containers.len() == expected, "expected {expected} pods: {containers:#?}");
        Ok(containers)
    }

    fn visitors_have_the_secret(&self) -> Result<()> {
        let network = self.stage.cluster.lab().lan().network()?;
        for node in NODES {
            let host_port = SocketAddr::new(self.stage.host(node)?.address(), 8081);
            let word = prober::get(&network, host_port, "/config", REQUEST_MAX)?;
            ensure!(word == WORD, "the pod on {node} has {word:?}");
        }
        Ok(())
    }
}

pub(super) fn has_secret(stage: &Stage, namespace: &str) -> Result<()> {
    let secret = stage.get(&format!("secret word -n {namespace}"))?;
    ensure!(secret["data"]["message"] == WORD_ENCODED, "{secret}");
    Ok(())
}

/// Waits until a pod has started on a volume with at least so many records.
pub(super) fn finds_records(stage: &Stage, namespace: &str, pod: &str, records: u64) -> Result<()> {
    stage.until(&format!("{namespace}/{pod} finds its {records} records"), || {
        let journal = journal(stage, namespace, pod)?;
        ensure!(journal.found >= records, "{journal:?}");
        Ok(())
    })
}

fn journal(stage: &Stage, namespace: &str, pod: &str) -> Result<Journal> {
    let pod = stage.get(&format!("pod {pod} -n {namespace}"))?;
    let address = text(&pod["status"]["podIP"]).with_context(|| pod["status"].to_string())?;
    let address = SocketAddr::new(address.parse()?, 8080);
    let network = stage.host("s1")?.network()?;
    let response: Value = serde_json::from_str(&prober::get(&network, address, "/", REQUEST_MAX)?)?;
    let number = |key: &str| response[key].as_u64().with_context(|| response.to_string());
    Ok(Journal { found: number("found")?, written: number("written")? })
}
