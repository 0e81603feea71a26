//! Reads all stored backups of the state, for `kontiki backup check --read-data`.

use anyhow::Result;

use super::{contents::BackupSource, destination::Destination, reader::fetch};
use crate::{encrypted_state::Locked, runs::RunResult};

/// Verifies the backups of this cluster's line, and adds what is wrong to `result`.
pub(super) async fn check_all(
    destination: &Destination,
    source: &BackupSource,
    result: &mut RunResult,
) -> Result<()> {
    let line = source.line().await?;
    let passphrase = source.passphrase()?;
    let mut backups = destination.list().await?;
    backups.retain(|backup| line.contains(&backup.name));
    let newest = backups.iter().map(|backup| backup.name).max();
    if newest.is_none() {
        result.failures.push(format!("{destination} has no backup: run `kontiki backup now`"));
    }
    for backup in backups {
        let name = backup.name;
        let Err(error) = fetch::read_back(destination, backup, passphrase.clone()).await else {
            continue;
        };
        if error.is::<Locked>() && Some(name) != newest {
            result
                .skipped
                .push(format!("{name} has another passphrase, or its first bytes are damaged"));
            continue;
        }
        let has_expired = destination.list().await?.iter().all(|stored| stored.name != name);
        if !has_expired {
            result.failures.push(format!("cannot verify {name}: {error:#}"));
        }
    }
    Ok(())
}
