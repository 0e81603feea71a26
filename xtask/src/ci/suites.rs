//! The stages of `ci --full` in which programs of others judge the release.

use std::process::Command;

use anyhow::Result;

use super::{downloads::product, full::Run};
use crate::{
    environment::{capture, run as run_command},
    server::Server,
};

pub(super) fn conformance(run: &Run<'_>) -> Result<()> {
    let mut suite = with_results(run, "e2e", "e2e")?;
    suite.arg("--programs").arg(run.given("e2e/programs")?);
    run_command(suite.arg("--images").arg(run.given("e2e/images")?))
}

pub(super) fn gateway(run: &Run<'_>) -> Result<()> {
    let mut suite = with_results(run, "gateway", "gateway")?;
    for name in ["program", "definitions", "images"] {
        suite.arg(format!("--{name}")).arg(run.given(&format!("gateway/{name}"))?);
    }
    run_command(&mut suite)
}

/// Compares answers with those of a running kube-apiserver.
pub(super) fn api_server(run: &Run<'_>) -> Result<()> {
    let program = run.test_program("kontiki-upstream")?;
    let mut command = Command::new(product(run));
    command.env("KONTIKI_DISABLE", "scheduler,controllers");
    let server = Server::start(command)?;
    server.wait_until_ready()?;
    // Kubernetes has no default classes.
    for class in ["storageclass/local", "ingressclass/kontiki"] {
        let mut delete = Command::new(product(run));
        capture(delete.args(["delete", class, "--kubeconfig"]).arg(server.kubeconfig()))?;
    }
    let reference = run.given("reference.kubeconfig")?;
    for comparison in ["sequences", "rights"] {
        run_command(
            Command::new(&program).arg(comparison).arg(&reference).arg(server.kubeconfig()),
        )?;
    }
    server.stop()
}

/// Runs upstream's snapshot-controller beside the built-in one.
pub(super) fn snapshotter(run: &Run<'_>) -> Result<()> {
    let mut tests = run.tests("binary(faults) & test(upstreams_controller)")?;
    tests.env("KONTIKI_SNAPSHOTTER", run.given("snapshotter")?);
    run_command(tests.arg("--ignore-default-filter"))
}

pub(super) fn moving(run: &Run<'_>) -> Result<()> {
    let mut suite = with_results(run, "moving", "moving")?;
    suite.arg("--programs").arg(run.given("kubeadm")?);
    run_command(suite.args(["round-trip", "k3s", "large"]))
}

/// Only the debug build can kill itself after a step.
pub(super) fn kills(run: &Run<'_>) -> Result<()> {
    let mut suite = with_results(run, "moving", "moving-kills")?;
    suite.env("KONTIKI_BIN", run.test_program("kontiki")?);
    run_command(suite.arg("--programs").arg(run.given("kubeadm")?).arg("kills"))
}

fn with_results(run: &Run<'_>, verb: &str, folder: &str) -> Result<Command> {
    let mut suite = Command::new(run.test_program("kontiki-upstream")?);
    suite.env("KONTIKI_BIN", product(run)).args([verb, "--results"]).arg(run.built(folder));
    Ok(suite)
}
