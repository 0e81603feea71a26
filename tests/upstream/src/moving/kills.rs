//! Each command is killed after each of its steps. Then the move goes on, or goes back.
//!
//! The pod network stays here, so that one node can move alone.

use anyhow::{Result, ensure};
use kontiki_lab::Host;

use super::{expected::Stage, site::Site, steps::is_killed, witness::Witness};

const IMPORT: &str = "import";
const TAKE_OVER: &str = "import node";
const BACK: &str = "import back --yes";

pub(super) fn run(site: &Site) -> Result<()> {
    ensure!(site.control_nodes().len() == 1, "this scenario takes only --control-nodes 1");
    let mut witness = Witness::new(site)?;
    go_back_halfway(site, &mut witness)?;
    for step in 1.. {
        site.progress.heading(&format!("Kills on the first server after step {step}"));
        if !kill_on_first_server(site, &mut witness, step)? {
            break;
        }
    }
    witness.await_service()?;
    site.kontiki(site.first(), IMPORT)?;
    for step in 1.. {
        site.progress.heading(&format!("Kills on the worker after step {step}"));
        if !kill_on_worker(site, &mut witness, step)? {
            break;
        }
    }
    site.progress.heading("The old cluster after all kills");
    site.kontiki(site.first(), BACK)?;
    witness.check(Stage::Returned)?;
    witness.conclude()
}

/// Goes back with only the worker taken over. The control node's kube-proxy runs all the time, and
/// must learn the new addresses of the worker's pods, although it has seen Kontiki's revisions.
fn go_back_halfway(site: &Site, witness: &mut Witness) -> Result<()> {
    site.progress.heading("Go back from a move that is half done");
    site.kontiki(site.first(), IMPORT)?;
    site.kontiki(site.worker(), TAKE_OVER)?;
    witness.await_service()?;
    site.kontiki(site.worker(), BACK)?;
    site.kontiki(site.first(), BACK)?;
    witness.check(Stage::Returned)
}

/// Returns whether any of the commands has this step.
fn kill_on_first_server(site: &Site, witness: &mut Witness, step: u32) -> Result<bool> {
    let host = site.first();
    let mut has_step = is_killed(site, host, IMPORT, step)?;
    if has_step {
        run_quietly(site, host, BACK)?;
        check_returned(site, witness)?;
        kill_and_go_on(site, host, IMPORT, step)?;
        witness.compare(Stage::Waiting)?;
    }
    has_step |= kill_and_go_on(site, host, TAKE_OVER, step)?;
    witness.compare(Stage::Waiting)?;
    has_step |= kill_and_go_on(site, host, BACK, step)?;
    check_returned(site, witness)?;

    if has_step {
        run_quietly(site, host, IMPORT)?;
        is_killed(site, host, TAKE_OVER, step)?;
        run_quietly(site, host, BACK)?;
        check_returned(site, witness)?;
    }
    Ok(has_step)
}

/// Returns whether any of the commands has this step.
fn kill_on_worker(site: &Site, witness: &mut Witness, step: u32) -> Result<bool> {
    let host = site.worker();
    let mut has_step = is_killed(site, host, TAKE_OVER, step)?;
    if has_step {
        run_quietly(site, host, BACK)?;
        check_old_kubelet(site, witness, host);
        kill_and_go_on(site, host, TAKE_OVER, step)?;
    }
    witness.check_rows();
    has_step |= kill_and_go_on(site, host, BACK, step)?;
    check_old_kubelet(site, witness, host);
    Ok(has_step)
}

/// Returns whether the command has this step.
fn kill_and_go_on(site: &Site, host: &Host, line: &str, step: u32) -> Result<bool> {
    let has_step = is_killed(site, host, line, step)?;
    if has_step {
        run_quietly(site, host, line)?;
    }
    Ok(has_step)
}

fn run_quietly(site: &Site, host: &Host, line: &str) -> Result<()> {
    site.line(host, &format!("kontiki {line}"))?;
    site.progress.log(&format!("{}: kontiki {line} has succeeded", host.name()));
    Ok(())
}

fn check_returned(site: &Site, witness: &mut Witness) -> Result<()> {
    check_old_kubelet(site, witness, site.first());
    witness.compare(Stage::Returned)
}

fn check_old_kubelet(site: &Site, witness: &mut Witness, host: &Host) {
    let is_healthy =
        || site.line(host, "curl --fail --silent --max-time 5 http://127.0.0.1:10248/healthz");
    let outcome = site
        .until("the kubelet is healthy", is_healthy)
        .and_then(|_| site.line(host, "systemctl is-active kubelet"))
        .and_then(|_| site.script(host, include_str!("host/left-behind.sh"), &[&host.cgroup()]));
    witness.note("the old kubelet runs, and nothing of Kontiki is left", outcome.map(drop));
}
