//! `kontiki volume recover` after a failure.

use std::fs;

use anyhow::{Result, ensure};

use super::{
    node::Node,
    site::{Folder, Site, tree},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_recovery_names_the_node_that_waits_for_the_data() -> Result<()> {
    let folder = Folder::new()?;
    let site = Site::start(folder.server("one", &["--backup-verify-budget=0"])?).await?;
    let volume = site.claim("claim", b"january").await?;
    let backup = site.back_up().await?;
    fs::write(site.node.image(&volume), "june")?;
    site.back_up().await?;
    let other = Node::start("two", &site.server).await?;
    site.create("/api/v1/nodes", &other.object()).await?;
    site.run("delete node one")?.success()?;
    for file in tree(&folder.backups().join("volumes"))? {
        if file.ancestors().nth(2).is_some_and(|packs| packs.ends_with("data")) {
            fs::remove_file(file)?;
        }
    }
    let refusal = site.run("volume recover one --to two")?.failure()?;
    ensure!(refusal.contains("is damaged"), "{refusal}");

    let refusal = site.run(&format!("volume recover one --backup {backup}"))?.failure()?;
    ensure!(refusal.contains("`kontiki volume recover two`"), "{refusal}");
    let plan = site.run("volume recover one --dry-run")?.success()?;
    ensure!(plan.contains("default/claim is still being restored on two"), "{plan}");
    let plan = site.run(&format!("volume recover two --backup {backup} --dry-run"))?.success()?;
    ensure!(plan.contains("default/claim would be restored on two"), "{plan}");
    Ok(())
}
