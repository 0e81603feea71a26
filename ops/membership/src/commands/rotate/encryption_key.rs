//! `kontiki rotate encryption-key`.

use anyhow::{Context, Result};
use clap::Args;
use kontiki_pki::keyring::Progress;

use super::steps::WaitArguments;
use crate::join::wire::rotation::{Overview, Step};

#[derive(Args, Debug)]
pub(super) struct Arguments {
    #[command(flatten)]
    wait: WaitArguments,
    /// Compact the store's history now instead of within ten minutes, so that older keys are dropped;
    /// clients in the middle of a paginated list have to start it again
    #[arg(long)]
    compact: bool,
}

fn progress(overview: &Overview) -> Progress {
    overview.encryption.as_ref().map_or(Progress::Rewriting, |encryption| encryption.progress)
}

pub(super) async fn run(arguments: Arguments) -> Result<()> {
    let rotation = arguments.wait.open()?;
    rotation.take(&Step::EncryptionKey).await?;
    let rewriting = |overview: &Overview| {
        (progress(overview) == Progress::Rewriting).then(|| "Secrets are rewritten".to_owned())
    };
    rotation.until(rewriting).await?;
    if arguments.compact {
        rotation.take(&Step::CompactHistory).await?;
        let compacting = |overview: &Overview| match progress(overview) {
            Progress::Done { .. } => None,
            _ => Some("history is compacted".to_owned()),
        };
        rotation.until(compacting).await?;
    }
    let encryption = rotation.until_followed().await?.encryption.context("encryption is off")?;
    let key = *encryption.keys.last().context("there is no encryption key")?;
    let output = rotation.session.output;
    output.line(&format!("all Secrets are encrypted with key {key}"))?;
    output.line(&match encryption.progress {
        Progress::AwaitingCompaction { revision } => format!(
            "their earlier versions stay in the store's history until revision {revision} is \
             compacted, within ten minutes; then these and older keys are dropped, which `kontiki \
             rotate status` shows"
        ),
        Progress::Done { .. } => "their earlier versions and older keys are dropped".to_owned(),
        Progress::Rewriting => "another rotation has begun since".to_owned(),
    })?;
    if key == 1 {
        output.note(
            "From now on the Secrets in a backup can be restored only with the cluster's keys: \
             save backups with --passphrase-file, or keep a copy of a server's `pki` folder.",
        );
    }
    Ok(())
}
