//! A cluster of kubeadm moves to Kontiki, goes back, moves for good, and leaves by an export.

use anyhow::{Result, ensure};

use super::{
    expected::Stage,
    export, kubeadm,
    network::Network,
    site::Site,
    steps,
    witness::{Witness, contains},
};
use crate::server::items;

pub(super) fn run(site: &Site, network: Network) -> Result<()> {
    let mut witness = Witness::new(site)?;
    steps::check(site, &mut witness)?;
    steps::rehearse(site, &mut witness)?;

    let at_import = witness.baseline.clone();
    steps::import(site, &mut witness, kubeadm::KUBELET_CONFIG)?;
    witness.note("reading a Secret is audited as before", check_audit(site));
    steps::take_over(site, &mut witness, network)?;
    steps::go_back(site, &mut witness, at_import)?;

    witness.begin_again()?;
    steps::import(site, &mut witness, kubeadm::KUBELET_CONFIG)?;
    steps::take_over(site, &mut witness, network)?;
    finish(site, &mut witness)?;
    export::leave(site, &mut witness, network)?;
    witness.conclude()
}

fn check_audit(site: &Site) -> Result<()> {
    let count = || -> Result<usize> {
        let log = std::fs::read_to_string(site.first().path("/var/log/kubernetes/audit.log")?)?;
        Ok(log.matches("secrets/password").count())
    };
    let before = count()?;
    site.kubectl("-n shop get secret password")?;
    site.until("the log has the request", || count().is_ok_and(|now| now > before))
}

fn finish(site: &Site, witness: &mut Witness) -> Result<()> {
    site.progress.heading("Finish");
    let first = site.first();
    let refused = |line: &str| site.kontiki(first, line).unwrap_or_else(|error| error.to_string());
    let adopt = "volume adopt notes --namespace shop";
    witness.note("no volume is adopted before the end", contains(&refused(adopt), "import finish"));
    site.kontiki(first, "import finish --yes")?;
    witness.note("the way back is closed", contains(&refused("import back --yes"), "has ended"));
    witness.note("no leftovers remain", site.until("they are gone", || check_no_leftovers(site)));
    site.kontiki(first, adopt)?;
    witness.check(Stage::Finished)
}

fn check_no_leftovers(site: &Site) -> Result<()> {
    let kinds = "pods,configmaps,secrets,serviceaccounts,roles,rolebindings,clusterroles,clusterrolebindings";
    let list =
        site.get(&format!("{kinds} --all-namespaces --selector=kontiki.dev/import-leftover"))?;
    let names =
        Vec::from_iter(items(&list["items"]).iter().map(|object| &object["metadata"]["name"]));
    ensure!(names.is_empty(), "{names:?}");
    Ok(())
}
