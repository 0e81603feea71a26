//! Checks what has survived a step of a move.
//!
//! A cluster that does not come up is an error, which ends the scenario. Everything else is a
//! finding, so that one long run shows them all.

use std::{
    collections::BTreeSet,
    fs, thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use kontiki_json::Value;
use kontiki_lab::Host;

use super::{
    clients::Clients,
    expected::{Stage, is_alarming},
    objects::Inventory,
    site::Site,
    workloads::{self, NOTE},
};
use crate::server::text;

/// Kontiki evicts the pods of a silent node after 7 s.
const EVICTION_WAIT: Duration = Duration::from_secs(20);
/// The oldest process of each kind of workload, and when it started.
const PROCESSES: &str = "
    for pattern in '^httpd -f' '^postgres -h' '^sleep 100000' '^/converter' '^/bin/coredns'; do
        pgrep --oldest --list-full --full \"$pattern\" || true
    done
";

pub(super) struct Witness<'a> {
    site: &'a Site,
    /// The old cluster's objects, and the upgrades of the Helm release since.
    pub(super) baseline: Inventory,
    pub(super) clients: Clients,
    editions: u32,
    /// Each is reported only at the first step that shows it.
    findings: BTreeSet<String>,
}

impl<'a> Witness<'a> {
    pub(super) fn new(site: &'a Site) -> Result<Witness<'a>> {
        let baseline = Inventory::read(site, site.lab.lan(), &site.file("admin.conf"))?;
        let clients = Clients::start(site)?;
        Ok(Witness { site, baseline, clients, editions: 1, findings: BTreeSet::new() })
    }

    /// Takes the present objects as those that must survive.
    pub(super) fn begin_again(&mut self) -> Result<()> {
        let site = self.site;
        self.baseline = Inventory::read(site, site.lab.lan(), &site.file("admin.conf"))?;
        Ok(())
    }

    /// Prints that something holds, or records why it does not.
    pub(super) fn note(&mut self, claim: &str, outcome: Result<()>) {
        match outcome {
            Ok(()) => self.site.progress.log(&format!("ok: {claim}")),
            Err(error) => self.find(format!("not true: {claim}: {error:#}")),
        }
    }

    fn find(&mut self, finding: String) {
        if !self.findings.contains(&finding) {
            self.site.progress.log(&format!("FINDING {finding}"));
            self.findings.insert(finding);
        }
    }

    /// Waits until the cluster works, and checks everything in it.
    pub(super) fn check(&mut self, stage: Stage) -> Result<()> {
        let site = self.site;
        self.await_service()?;
        self.log_interruptions(&format!("{stage:?}"))?;
        self.compare(stage)?;
        self.check_credentials(site.lab.lan(), &site.endpoint().to_string(), stage);
        self.note("the webhook converts", site.until("it converts", || check_widgets(site)));
        self.check_rows();
        // Kontiki does not reach the kubelets that it refuses.
        if stage != Stage::Waiting {
            let outcome = site.until("the pod answers", || check_pod(site));
            self.note("a pod reads its volume and finds Services by name", outcome);
        }
        let outcome = self.upgrade_release();
        self.note("Helm lists and upgrades its release", outcome);
        Ok(())
    }

    /// Prints how long the clients have waited since the previous call.
    pub(super) fn log_interruptions(&self, during: &str) -> Result<()> {
        self.site.progress.log("the longest interruptions were:");
        self.clients.take_gaps(during).print()
    }

    /// Waits until all workloads are ready and all clients are served.
    pub(super) fn await_service(&self) -> Result<()> {
        let site = self.site;
        let since = Instant::now();
        site.until("the clients are served", || self.clients.check_served(since))?;
        site.until("the workloads run", || workloads::check_running(site))?;
        // The status may have been the one from before the step.
        let since = Instant::now();
        site.until("the clients are served", || self.clients.check_served(since))
    }

    pub(super) fn compare(&mut self, stage: Stage) -> Result<()> {
        self.compare_at(self.site.lab.lan(), &self.site.file("admin.conf"), stage)
    }

    /// Compares the objects that a kubeconfig leads to with those of the old cluster.
    pub(super) fn compare_at(&mut self, from: &Host, kubeconfig: &str, stage: Stage) -> Result<()> {
        let site = self.site;
        let now = site.until("all kinds are listed", || Inventory::read(site, from, kubeconfig))?;
        let (explained, others): (Vec<_>, Vec<_>) =
            self.baseline.differences(&now).into_iter().partition(|found| stage.explains(found));
        site.progress.log(&format!(
            "compared {} objects: {} differences are expected, {} are not",
            self.baseline.len(),
            explained.len(),
            others.len()
        ));
        others.iter().for_each(|difference| self.find(format!("{stage:?}: {difference}")));
        Ok(())
    }

    /// Reads the encrypted Secret with each of the credentials from before the move.
    pub(super) fn check_credentials(&mut self, from: &Host, server: &str, stage: Stage) {
        let site = self.site;
        let read = |user: &&str| {
            let kubeconfig = site.file(&format!("{user}.conf"));
            let password = site.line(from, &format!(
                "kubectl --kubeconfig={kubeconfig} --server=https://{server} -n shop get secret password \
                 --output=go-template={{{{.data.password|base64decode}}}}"
            ))?;
            ensure!(password == "open-sesame", "{user} reads {password} at the stage {stage:?}");
            Ok(())
        };
        let outcome = ["admin", "alice", "token"].iter().try_for_each(read);
        self.note("the old kubeconfig, user certificate and token read a Secret", outcome);
    }

    pub(super) fn check_rows(&mut self) {
        let site = self.site;
        let rows = self.clients.acknowledged();
        let sql = format!("SELECT count(*) FROM ledger WHERE id <= {rows}");
        let outcome = site.until("the database answers", || workloads::query(site, &sql));
        let outcome = outcome.and_then(|found| {
            ensure!(found == rows.to_string(), "it has {found}");
            Ok(())
        });
        self.note(&format!("the database has all {rows} acknowledged rows"), outcome);
    }

    fn upgrade_release(&mut self) -> Result<()> {
        let site = self.site;
        let releases: Value = site.helm("list --output=json")?.parse()?;
        ensure!(releases[0]["status"] == "deployed", "Helm lists {releases}");
        self.editions += 1;
        let edition = format!("number-{}", self.editions);
        site.helm(&format!("upgrade shop {} --set edition={edition}", site.file("chart")))?;
        let changed = site.get("-n shop configmaps --field-selector=metadata.name=edition")?;
        ensure!(changed["items"][0]["data"]["edition"] == *edition, "it left {changed}");
        self.baseline.insert(&changed);
        self.baseline.insert(&site.get("-n shop secrets --selector=owner=helm")?);
        Ok(())
    }

    /// Lists the processes of the workloads on all hosts.
    pub(super) fn processes(&self) -> Result<Vec<String>> {
        let hosts = self.site.lab.hosts();
        hosts.iter().map(|host| self.site.script(host, PROCESSES, &[])).collect()
    }

    /// Checks an imported cluster whose nodes all wait. `kubelet_config` is their old kubeconfig.
    pub(super) fn check_waiting(&mut self, kubelet_config: &str, before: &[String]) -> Result<()> {
        let site = self.site;
        thread::sleep(EVICTION_WAIT);
        let endpoint = site.endpoint();
        let line = format!(
            "kubectl --kubeconfig={kubelet_config} --server=https://{endpoint} get --raw=/api/v1/nodes/w1"
        );
        let answer = site.line(site.worker(), &line).unwrap_or_else(|error| error.to_string());
        self.note("the old kubelet is refused", contains(&answer, "has not been taken over"));
        self.check(Stage::Waiting)?;
        let now = self.processes()?;
        let outcome = (now == before).then_some(());
        let outcome = outcome.ok_or_else(|| anyhow::anyhow!("{before:?} became {now:?}"));
        self.note("the pods have kept their processes", outcome);
        Ok(())
    }

    /// Reads Kontiki's logs, and fails if there are findings.
    pub(super) fn conclude(mut self) -> Result<()> {
        let mut alarms = 0;
        for host in self.site.lab.hosts() {
            for unit in ["kontiki", "kontiki-agent"] {
                let path = host.disk().join(format!("var-log/units/{unit}.log"));
                let log = fs::read_to_string(path).unwrap_or_default();
                for line in log.lines().filter(|line| is_alarming(line)) {
                    // Without its time, a repeated warning is one finding.
                    let message = line.trim_start_matches(|c: char| !c.is_whitespace()).trim();
                    self.find(format!("log of {}: {message}", host.name()));
                    alarms += 1;
                }
            }
        }
        self.site.progress.log(&format!("Kontiki's logs have {alarms} unexplained warnings"));
        ensure!(self.findings.is_empty(), "{} findings", self.findings.len());
        Ok(())
    }
}

pub(super) fn contains(printed: &str, wanted: &str) -> Result<()> {
    ensure!(printed.contains(wanted), "\"{wanted}\" is not in: {printed}");
    Ok(())
}

fn check_widgets(site: &Site) -> Result<()> {
    let widget = site.get("-n shop widgets.v1.shop.example early")?;
    ensure!(widget["spec"]["length"] == 3, "{} is {widget}", text(&widget["metadata"]["name"]));
    Ok(())
}

fn check_pod(site: &Site) -> Result<()> {
    let exec = "-n shop exec deployment/notes --";
    contains(&site.kubectl(&format!("{exec} cat /notes/note"))?, NOTE)?;
    contains(&site.kubectl(&format!("{exec} timeout 5 wget -qO- http://web"))?, "shop")
}
