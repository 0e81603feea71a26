//! `kontiki rotate certificates` and `kontiki rotate ca`.

use anyhow::{Context, Result, ensure};

use super::steps::{RetireArguments, Rotation, WaitArguments, current_hosts, overview};
use crate::join::{pin::head, wire::rotation::Step};

pub(super) async fn leaves(arguments: WaitArguments) -> Result<()> {
    let rotation = arguments.open()?;
    rotation.take(&Step::Certificates).await?;
    let hosts = current_hosts(&rotation.until_followed().await?);
    rotation.session.output.line(&format!("{hosts} have new certificates"))
}

pub(super) async fn authorities(arguments: RetireArguments) -> Result<()> {
    let rotation = arguments.wait.open()?;
    if arguments.retire {
        return retire(&rotation, arguments.force).await;
    }
    let output = rotation.session.output;
    if overview(&rotation.session).await?.authorities.iter().any(|authority| !authority.signs) {
        output.note("The old CAs of the last rotation are not retired yet, so no others are made.");
    }
    rotation.take(&Step::Authorities).await?;
    let overview = rotation.until_followed().await?;
    let hash = &overview.authorities.first().context("the cluster has no CA")?.hash;
    let hosts = current_hosts(&overview);
    output.line(&format!("{hosts} have certificates of the new CAs (cluster: {}…)", head(hash)))?;
    output.note(
        "The old CAs are still trusted. Replace copies of admin.kubeconfig and of join tokens, have \
         users' certificates signed again, and make a backup. Make a new copy of the pki folder, \
         and keep the old one as long as its backups. Then run `kontiki rotate ca --retire`.",
    );
    Ok(())
}

async fn retire(rotation: &Rotation, force: bool) -> Result<()> {
    let session = &rotation.session;
    let before = overview(session).await?;
    if before.authorities.iter().all(|authority| authority.signs) {
        return session.output.line("no old CA is trusted");
    }
    if let Some(roots) = session.roots.as_ref().filter(|_| !force) {
        let known = kontiki_pki::fingerprints(roots).context("the kubeconfig's CA")?;
        ensure!(
            before.authorities.first().is_some_and(|current| known.contains(&current.hash)),
            "this kubeconfig is from before the rotation and would stop working; use a server's \
             current admin.kubeconfig, or give --force"
        );
    }
    rotation.take(&Step::RetireAuthorities { force }).await?;
    session.output.line("the old CAs are retired")?;
    match rotation.until_followed().await {
        // With --force, this command's own certificate may be among those that are refused now.
        Err(error) if force => session.output.note(&format!("cannot check the hosts: {error:#}")),
        followed => drop(followed?),
    }
    Ok(())
}
