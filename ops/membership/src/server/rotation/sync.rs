//! What every server does for rotations: reads the keyring at its start, follows its changes, and
//! erases old versions of Secrets from its store's files.

use std::time::Duration;

use anyhow::{Result, bail};
use kontiki_base::backoff::Backoff;
use kontiki_pki::{
    keyring::{OTHER_KEYS, OpenError, Progress},
    restored_keyring,
};
use kontiki_raft::{Consistency, Delete, KeyRange, Op, Revision, Txn, WatchRequest};

use super::{
    keys::{Loaded, ReadError, ServerKeys},
    stored_secrets,
};

/// File in the data directory with the revision before which history is erased.
const ERASED: &str = "history-erased";
/// How often failed file writes are retried.
const REPAIR_INTERVAL: Duration = Duration::from_secs(10);

/// Delays between attempts in the background.
pub(super) const fn backoff() -> Backoff {
    Backoff::new(Duration::from_millis(100), Duration::from_secs(30))
}

/// Reads the keyring for the first time. A store that was restored with other keys loses its keyring,
/// and with `discard` its encrypted Secrets.
pub(super) async fn open(keys: &ServerKeys, discard: bool) -> Result<()> {
    let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
    loop {
        match keys.read(Consistency::Linearizable).await {
            Ok(loaded) if restored_keyring::exists(&keys.directory) => {
                match keys.replace(&loaded, &loaded.keyring).await {
                    Ok(true) => restored_keyring::remove(&keys.directory)?,
                    Ok(false) => {}
                    Err(status) => backoff.failed("write the keyring", status.message).await,
                }
            }
            Ok(_) => return Ok(()),
            Err(ReadError::Store(error)) => {
                keys.store.may_serve()?;
                backoff.failed("read the keyring", error).await;
            }
            Err(ReadError::Open(OpenError::OtherKeys { encrypts_secrets }))
                if keys.store.members().len() == 1 =>
            {
                if encrypts_secrets && !discard {
                    bail!(OTHER_KEYS);
                }
                let deleted = stored_secrets::delete_encrypted(keys).await?;
                let keyring = Delete::new(KeyRange::key(keys.layout.keyring()));
                let revision = keys.store.txn(Txn::from_ops([Op::Delete(keyring)])).await?.revision;
                tracing::warn!(
                    %revision,
                    "the store was restored with other keys than it had: those of the pki folder \
                     are used, and {deleted} encrypted Secrets are deleted"
                );
            }
            Err(ReadError::Open(error)) => bail!("{error}; restore it from another server"),
        }
    }
}

/// Puts each change of the keyring to use.
pub(super) async fn follow(keys: &ServerKeys) {
    let mut backoff = backoff();
    while keys.store.may_serve().is_ok() {
        let Err(error) = watch(keys, &mut backoff).await;
        backoff.failed("follow the keyring", error).await;
    }
}

async fn watch(keys: &ServerKeys, backoff: &mut Backoff) -> Result<std::convert::Infallible> {
    let (range, from) = (KeyRange::key(keys.layout.keyring()), keys.store.revision().0 + 1);
    let request = WatchRequest { range, from: Some(Revision(from)), previous: false };
    let mut changes = keys.store.watch(request).await?;
    loop {
        keys.read(Consistency::Serializable).await?;
        backoff.reset();
        tokio::select! { biased;
            batch = changes.recv() => drop(batch?),
            () = tokio::time::sleep(REPAIR_INTERVAL), if keys.problem().is_some() => keys.repair(),
        }
    }
}

/// The revision before which history has yet to be erased from this server's files.
pub(super) fn to_erase(keys: &ServerKeys, loaded: &Loaded) -> Option<Revision> {
    let Progress::Done { revision: revision @ 1.. } = loaded.keyring.encryption.as_ref()?.progress
    else {
        return None;
    };
    let erased = kontiki_files::read_if_exists(&keys.directory.join(ERASED)).ok().flatten();
    (erased.as_deref().map(str::trim) != Some(&revision.to_string())).then_some(Revision(revision))
}

/// Rewrites the store's files after each change of the encryption key. Backups are copies of them.
pub(super) async fn erase(keys: &ServerKeys) {
    let (mut changes, mut backoff) = (keys.loaded.subscribe(), backoff());
    loop {
        let loaded = changes.borrow_and_update().clone();
        if let Some(revision) = loaded.and_then(|loaded| to_erase(keys, &loaded)) {
            let erased = async {
                keys.store.erase_history(revision).await?;
                (keys.erase_copies)().await?;
                kontiki_files::write_private(&keys.directory.join(ERASED), &format!("{revision}\n"))
            };
            if let Err(error) = erased.await {
                backoff.failed("erase old versions of Secrets", error).await;
                continue;
            }
            tracing::info!(%revision, "older versions of Secrets are erased from the state");
        }
        backoff.reset();
        if changes.changed().await.is_err() {
            return;
        }
    }
}
