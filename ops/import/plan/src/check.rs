//! `kontiki import --check`: plans an import from outside the cluster, and prints what it finds.

mod outside;

use std::process::ExitCode;

use anyhow::Result;
use kontiki_command::{render::count, session::Session};

use crate::{
    findings::{Finding, Severity, names_to_accept},
    plan::{Choices, plan},
    read::read_what_is_possible,
    report::{render, wrapped},
    settings::{node_settings_below, server_settings},
    snapshot::Snapshot,
    source::Distribution,
};

/// Prints whether a cluster can be imported, and fails if it cannot. It sends only GET requests.
pub async fn check(session: &Session, choices: &Choices) -> Result<ExitCode> {
    let snapshot = read_what_is_possible(&session.client, &mut |_, _| {}).await?;
    let (page, is_blocked) = report(snapshot, choices);
    session.output.data(&page)?;
    Ok(if is_blocked { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// Returns the page, and whether something blocks the import.
pub(crate) fn report(snapshot: Snapshot, choices: &Choices) -> (String, bool) {
    let (first, others) = outside::control_planes(&snapshot);
    let distribution = first.distribution;
    let kubelets = outside::kubelets(&snapshot, distribution);
    let name = match distribution {
        Distribution::Kubeadm => "kubeadm",
        Distribution::K3s => "k3s",
        Distribution::Other => "neither kubeadm nor k3s",
    };
    let heading = format!(
        "Kubernetes {}, set up by {name}: {} and {}.",
        snapshot.version,
        count(snapshot.all("nodes").count(), "node"),
        count(snapshot.objects.len(), "object"),
    );

    let plan = plan(snapshot, &first, choices);
    let mut findings = plan.findings;
    findings.extend(others.iter().flat_map(|other| server_settings(other).1));
    findings.extend(kubelets.iter().flat_map(|kubelet| node_settings_below(kubelet, None).1));
    findings.push(unseen(distribution));

    let is_blocked = findings.iter().any(|finding| finding.severity == Severity::Blocker);
    let accepted = names_to_accept(&findings).join(",");
    let mut command = "kontiki import".to_owned();
    if let Some(mode) = &choices.pod_network {
        command += &format!(" --pod-network {mode}");
    }
    if !accepted.is_empty() {
        command += &format!(" --accept {accepted}");
    }
    let verdict = match distribution {
        _ if is_blocked => "The import would not work yet.\n".to_owned(),
        Distribution::Other => "Nothing that was seen keeps these objects from Kontiki, but \
                                `kontiki import` takes only kubeadm and k3s.\n"
            .to_owned(),
        _ => format!("The import would work. On a control node, it is:\n\n    {command}\n"),
    };
    let page = [wrapped("", &heading), render(&findings, &plan.left_out), verdict].join("\n");
    (page, is_blocked)
}

/// Says what this check cannot know.
fn unseen(distribution: Distribution) -> Finding {
    let remedy = "The import checks them before it changes anything.";
    match distribution {
        Distribution::Kubeadm => Finding::note(
            "The keys, the files that flags name and each kubelet's own settings cannot be seen from here.",
            remedy,
        ),
        Distribution::K3s => Finding::note(
            "The keys, the files that flags name and servers without a Node cannot be seen from here.",
            remedy,
        ),
        Distribution::Other => Finding::note(
            "`kontiki import` takes only kubeadm and k3s, and the settings of this cluster may not \
             be visible from here.",
            "Create a new cluster, and apply your manifests to it.",
        ),
    }
}
