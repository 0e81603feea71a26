//! The steps of a move, as the manual tells a user to take them.

use std::{fs, os::unix::process::ExitStatusExt};

use anyhow::{Context, Result, ensure};
use kontiki_lab::{Daemon, Host, Signal};

use super::{
    expected::Stage,
    network::Network,
    objects::Inventory,
    site::Site,
    witness::{Witness, contains},
};

/// A command of the product that runs in the background.
struct Background<'a> {
    site: &'a Site,
    host: &'a Host,
    line: String,
    daemon: Daemon,
}

impl<'a> Background<'a> {
    const LOG: &'static str = "command";

    /// Starts the command, and waits until it prints `ready`.
    fn start(site: &'a Site, host: &'a Host, line: &str, ready: &str) -> Result<Background<'a>> {
        let words = Vec::from_iter(["kontiki"].into_iter().chain(line.split_whitespace()));
        fs::write(host.disk().join(format!("{}.log", Self::LOG)), "")?;
        let daemon = host.spawn(Self::LOG, &mut site.command(&words))?;
        let command = Background { site, host, line: line.to_owned(), daemon };
        let has_ended = || command.daemon.exit_status().is_some();
        site.until(line, || has_ended() || host.log_tail(Self::LOG).contains(ready))?;
        ensure!(!has_ended(), "kontiki {line} has ended: {}", host.log_tail(Self::LOG));
        Ok(command)
    }

    fn expect_success(&self) -> Result<()> {
        let Background { site, host, line, daemon } = self;
        let status = site.until(line, || daemon.exit_status());
        site.progress.log(&format!("{}: kontiki {line}", host.name()));
        site.progress.output(&host.log_tail(Self::LOG));
        ensure!(status?.success(), "kontiki {line} failed on {}", host.name());
        Ok(())
    }
}

/// Checks the cluster from outside, as a user without root.
pub(super) fn check(site: &Site, witness: &mut Witness) -> Result<()> {
    site.progress.heading("Check");
    // That user can read nothing else here.
    let script = "kontiki=$(mktemp -p /run); cp /usr/local/bin/kontiki $kontiki; chmod 755 $kontiki
        install -m 644 $1 /run/check.conf
        setpriv --reuid=65534 --regid=65534 --clear-groups \
            $kontiki import --check --kubeconfig /run/check.conf 2>&1";
    site.progress.output(&site.script(site.lab.lan(), script, &[&site.file("admin.conf")])?);
    witness.compare(Stage::Untouched)
}

pub(super) fn rehearse(site: &Site, witness: &mut Witness) -> Result<()> {
    site.progress.heading("Rehearse");
    let folder = "/var/lib/rehearsal";
    let line = format!("import --rehearse {folder}");
    let rehearsal = Background::start(site, site.first(), &line, "\nready")?;
    witness.compare_at(site.first(), &format!("{folder}/kubeconfig"), Stage::Rehearsed)?;
    rehearsal.daemon.signal(Signal::Terminate);
    rehearsal.expect_success()?;
    witness.check(Stage::Untouched)
}

/// Imports the cluster. `kubelet_config` is the kubeconfig of its kubelets.
pub(super) fn import(site: &Site, witness: &mut Witness, kubelet_config: &str) -> Result<()> {
    site.progress.heading("Import");
    let processes = witness.processes()?;
    let others = &site.control_nodes()[1..];
    if !others.is_empty() {
        let refusal =
            site.kontiki(site.first(), "import").unwrap_or_else(|error| error.to_string());
        witness.note(
            "the import refuses beside other API servers",
            contains(&refusal, "import pause"),
        );
    }
    for host in others {
        site.kontiki(host, "import pause")?;
    }
    if !others.is_empty() {
        // Users take their time, and after 50 s a silent node's pods would no longer be ready.
        std::thread::sleep(std::time::Duration::from_secs(60));
        witness.log_interruptions("Paused")?;
    }
    site.kontiki(site.first(), "import")?;
    witness.check_waiting(kubelet_config, &processes)
}

pub(super) fn take_over(site: &Site, witness: &mut Witness, network: Network) -> Result<()> {
    site.progress.heading("Take over");
    let hosts = site.lab.hosts();
    if network == Network::Pods {
        for host in hosts {
            site.kontiki(host, "import node")?;
            witness.await_service()?;
        }
    } else {
        let start = |host| Background::start(site, host, "import node --wait", "import switch");
        let waiting: Vec<_> = hosts.iter().map(start).collect::<Result<_>>()?;
        site.kontiki(site.first(), "import switch")?;
        waiting.iter().try_for_each(Background::expect_success)?;
    }
    witness.check(Stage::TakenOver)
}

/// Changes an object, and goes back on all hosts.
pub(super) fn go_back(site: &Site, witness: &mut Witness, at_import: Inventory) -> Result<()> {
    site.progress.heading("Go back");
    site.kubectl("-n shop label configmap prices changed=yes")?;
    let status = site.kontiki(site.first(), "import status")?;
    witness.note("the status names the changed object", contains(&status, "prices"));
    let mut printed = String::new();
    for host in site.lab.hosts().iter().rev() {
        printed = site.kontiki(host, "import back --yes")?;
    }
    witness.note("going back names the change that is lost", contains(&printed, "prices"));
    for host in &site.control_nodes()[1..] {
        site.kontiki(host, "import resume")?;
    }
    witness.baseline = at_import;
    witness.check(Stage::Returned)?;
    for host in site.lab.hosts() {
        let outcome = site.script(host, include_str!("host/left-behind.sh"), &[&host.cgroup()]);
        witness.note(&format!("nothing of Kontiki is left on {}", host.name()), outcome.map(drop));
    }
    Ok(())
}

/// Runs a command that kills itself after this step. Returns `false` if it has fewer steps.
pub(super) fn is_killed(site: &Site, host: &Host, line: &str, step: u32) -> Result<bool> {
    const SIGKILL: i32 = 9;
    let words = Vec::from_iter(["kontiki"].into_iter().chain(line.split_whitespace()));
    let output =
        host.output(site.command(&words).env("KONTIKI_IMPORT_KILL_AT", step.to_string()))?;
    let notes = String::from_utf8_lossy(&output.stderr);
    let is_killed = output.status.signal() == Some(SIGKILL);
    ensure!(
        is_killed || output.status.success(),
        "kontiki {line} failed on {}: {notes}",
        host.name()
    );
    if is_killed {
        let last = notes.lines().last().context("the command was killed before its first step")?;
        site.progress.log(&format!("{}: kontiki {line} was killed after: {last}", host.name()));
    }
    Ok(is_killed)
}
