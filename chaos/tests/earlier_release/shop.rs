//! The workloads of `shop.yaml`, and the checks that they work.

use std::{
    collections::BTreeMap, fmt::Debug, fs, net::SocketAddr, ops::RangeBounds, time::Duration,
};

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
    nodes: Vec<&'static str>,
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
        let mut shop = Shop {
            stage,
            web_replicas: 3,
            journal_replicas: 2,
            nodes: NODES.into(),
            containers: BTreeMap::new(),
        };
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
        finds_records(stage, "books", &newest, &(records..))?;
        self.wait_until_all_serve()?;

        for (pod, container) in &containers {
            let is_replaced = *pod == newest || pod.starts_with("visitor-");
            let is_same = self.containers.get(pod) == Some(container);
            ensure!(is_same != is_replaced, "{containers:#?} became {:#?}", self.containers);
        }
        Ok(())
    }

    /// Waits until a new node's Ingress and its pod of the DaemonSet answer.
    pub(super) fn expect_further_node(&mut self, node: &'static str) -> Result<()> {
        self.nodes.push(node);
        self.wait_until_all_serve()
    }

    /// Cuts a host's power. Its volumes must keep their records, and its pods must return with the
    /// bundled containerd, whichever ran them before.
    pub(super) fn outlasts_reboot(&mut self, host: &str) -> Result<()> {
        let stage = self.stage;
        stage.progress.heading(&format!("{host} reboots"));
        let mut journals = Vec::new();
        for pod in (0..self.journal_replicas).map(|ordinal| format!("journal-{ordinal}")) {
            if stage.get(&format!("pod {pod} -n books"))?["spec"]["nodeName"] == host {
                journals.push((journal(stage, "books", &pod)?.written, pod));
            }
        }
        ensure!(host != "w1" || !journals.is_empty(), "no volume is on the worker");
        stage.cluster.lab().power_off(host)?;
        stage.cluster.lab().power_on(host)?;
        stage.start(host)?;
        for (records, pod) in journals {
            finds_records(stage, "books", &pod, &(records..))?;
        }
        // Until the host's own pod answers, the API may still show the pods as they were.
        stage.until("all nodes serve the Secret", || self.visitors_have_the_secret())?;
        self.wait_until_all_serve()?;
        let shims = stage.host(host)?.run(&["pgrep", "--list-full", "^containerd-shim"])?;
        ensure!(shims.lines().all(|shim| shim.contains("/programs/")), "{host} runs {shims}");
        Ok(())
    }

    /// Asks the pod that runs from the earlier release's time until the worker reboots.
    pub(super) fn first_journal(&self) -> Result<Journal> {
        journal(self.stage, "books", "journal-0")
    }

    fn wait_until_all_serve(&mut self) -> Result<()> {
        let stage = self.stage;
        self.containers = stage.until("all pods are ready", || self.ready_containers())?;
        stage.until("all nodes serve the Secret", || self.visitors_have_the_secret())?;
        for node in &self.nodes {
            let mut responses = String::new();
            stage.until(&format!("the Ingress of {node} reaches all pods"), || {
                for _ in 0..self.web_replicas {
                    responses += &requests::ask_ingress(stage, node)?;
                }
                // The pods of a host that has rebooted may be replaced meanwhile.
                let mut unseen = Vec::from_iter(self.ready_containers()?.into_keys());
                unseen.retain(|pod| pod.starts_with("web-") && !responses.contains(pod));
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
        let expected = self.web_replicas + self.journal_replicas + self.nodes.len();
        ensure!(containers.len() == expected, "expected {expected} pods: {containers:#?}");
        Ok(containers)
    }

    fn visitors_have_the_secret(&self) -> Result<()> {
        let network = self.stage.cluster.lab().lan().network()?;
        for node in &self.nodes {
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

/// Waits until a pod has started on a volume with a number of records in this range.
pub(super) fn finds_records(
    stage: &Stage,
    namespace: &str,
    pod: &str,
    records: &(impl RangeBounds<u64> + Debug),
) -> Result<()> {
    stage.until(&format!("{namespace}/{pod} finds {records:?} records"), || {
        let journal = journal(stage, namespace, pod)?;
        ensure!(records.contains(&journal.found), "{journal:?}");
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
