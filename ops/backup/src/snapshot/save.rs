//! `kontiki snapshot save`.

use std::{
    fs,
    fs::{File, OpenOptions, Permissions},
    io::{self, Write},
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail, ensure};
use base64::{Engine, engine::general_purpose::STANDARD};
use clap::Args;
use futures::{StreamExt, TryStreamExt};
use http::Method;
use http_body_util::BodyExt;
use kontiki_command::{
    output::Output,
    session::{ConnectionArguments, Session},
};
use kontiki_config::CLUSTER_ATTACHMENT;
use kontiki_membership::join::{
    state::DataDirectory,
    wire,
    wire::{SecretsReply, SnapshotRequest},
};
use kontiki_pki::{Directory, Secrets, keyring, restored_keyring};
use kontiki_raft::{
    backup,
    backup::{Attachment, Inspection, Manifest},
};
use kontiki_routes::paths::{SECRETS_PATH, SNAPSHOT_PATH};

use super::SECRETS;
use crate::{
    encrypted_keys,
    encrypted_keys::PassphraseArguments,
    encrypted_state::{self, Chunks},
    protection,
    protection::Protection,
};

#[derive(Args, Debug)]
pub struct Arguments {
    #[command(flatten)]
    connection: ConnectionArguments,
    #[command(flatten)]
    passphrase: PassphraseArguments,
    /// Read --data-dir, whose server must be stopped, instead of asking a running server
    #[arg(long)]
    offline: bool,
    /// Save the state of one server, which may be behind: works without a quorum
    #[arg(long, conflicts_with = "offline")]
    stale: bool,
    /// The file to write
    #[arg(value_name = "FILE")]
    path: PathBuf,
}

pub(super) async fn run(arguments: Arguments) -> Result<()> {
    let path = &arguments.path;
    if path.exists() {
        bail!("{} exists already; a backup never replaces a file", path.display());
    }
    let passphrase = arguments.passphrase.read()?;
    // The file gets its name once it is complete.
    let partial = path.with_added_extension("partial");
    kontiki_files::remove_if_exists(&partial)?;
    let written = if arguments.offline {
        offline(arguments.connection.data_dir(), passphrase.as_deref(), &partial).await
    } else {
        let session = arguments.connection.open()?;
        online(&session, passphrase.as_deref(), arguments.stale, &partial).await
    };
    let checked =
        written.and_then(|()| encrypted_state::inspect_file(&partial, || Ok(passphrase.clone())));
    // What is left of it may have filled the disk.
    let Inspection { manifest, attachments, .. } =
        checked.inspect_err(|_| drop(fs::remove_file(&partial)))?;
    kontiki_base::fs::rename(&partial, path)
        .with_context(|| format!("cannot write {}", path.display()))?;
    let protection = Protection::from_attachments(&attachments);
    if let Some(caveat) = protection.caveat() {
        Output.note(caveat);
    }
    if protection != Protection::Passphrase {
        Output.note(
            "The cluster's keys are not in this backup: give --passphrase-file to put them in and \
             to encrypt the file, or keep a copy of a server's `pki` folder somewhere safe.",
        );
    } else if passphrase.is_none() {
        Output.note(
            "The cluster's keys are in this backup, encrypted with the server's \
             --backup-passphrase-file. Keep that passphrase elsewhere too: a restore needs it. The \
             objects other than Secrets are readable, unless you give --passphrase-file.",
        );
    }
    let Manifest { revision, keys, .. } = manifest;
    Output.line(&format!("saved revision {revision} with {keys} keys to {}", path.display()))
}

/// Fetches the cluster's private keys, which only administrators get.
pub(crate) async fn secrets(session: &Session) -> Result<Secrets> {
    let answer = session.client.call(Method::GET, SECRETS_PATH, None).await?;
    let reply: SecretsReply = serde_json::from_slice(&answer.body).context("the server's keys")?;
    Ok(reply.secrets)
}

/// Writes the backup of a running server.
pub(crate) async fn online(
    session: &Session,
    passphrase: Option<&str>,
    stale: bool,
    path: &Path,
) -> Result<()> {
    let mut attachments = Vec::new();
    if let Some(passphrase) = passphrase {
        let contents = STANDARD.encode(encrypted_keys::seal(&secrets(session).await?, passphrase)?);
        attachments.push(wire::Attachment { name: SECRETS.to_owned(), contents });
    }
    let request = serde_json::to_vec(&SnapshotRequest { attachments, stale })?;
    let body = session.post(SNAPSHOT_PATH, request).await?;
    write(body.into_data_stream().map_err(io::Error::other).boxed(), passphrase, path).await
}

/// Writes a backup to a new file. With a passphrase, no plaintext reaches that file's disk.
async fn write(mut chunks: Chunks, passphrase: Option<&str>, path: &Path) -> Result<()> {
    if let Some(passphrase) = passphrase {
        chunks = encrypted_state::encrypt(chunks, passphrase)?;
    }
    let failed = || format!("cannot write {}", path.display());
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
        .with_context(failed)?;
    while let Some(chunk) = chunks.try_next().await.context("the backup was interrupted")? {
        file.write_all(&chunk).with_context(failed)?;
    }
    file.sync_all().with_context(failed)
}

async fn offline(directory: &Path, passphrase: Option<&str>, path: &Path) -> Result<()> {
    let directory = DataDirectory::open(directory)?;
    kontiki_membership::server::rejoin::mounts::refuse_missing(&directory.path)?;
    let mut attachments = Vec::new();
    ensure!(!restored_keyring::exists(&directory.path), protection::RESTORE_PENDING);
    let state = directory.state()?;
    if let Some(state) = &state {
        let contents = serde_json::to_vec_pretty(&state.cluster)?.into();
        attachments.push(Attachment { name: CLUSTER_ATTACHMENT.to_owned(), contents });
    }
    if let Some(passphrase) = passphrase {
        let secrets: Secrets = Directory::new(&directory.path)
            .load()?
            .with_context(|| format!("{} has no pki folder", directory.path.display()))?;
        let contents = encrypted_keys::seal(&secrets, passphrase)?.into();
        attachments.push(Attachment { name: SECRETS.to_owned(), contents });
    }
    let is_from_start = state.is_some_and(|state| state.cluster.fixed.encrypts_secrets);
    let data_keys = |saved: &Path| {
        let stored = keyring::stored_in(saved)?;
        protection::without_passphrase(stored.as_deref(), is_from_start, &directory.path)
    };
    // The plaintext that is to be encrypted stays on the store's disk.
    let scratch = passphrase.map(|_| super::scratch(&directory.path)).transpose()?;
    let plain = scratch.as_ref().map_or(path.to_owned(), |scratch| scratch.path().join("backup"));
    backup::save_directory(&directory.path.join("store"), &plain, |saved| {
        if passphrase.is_none() {
            attachments.extend(data_keys(saved).map_err(io::Error::other)?);
        }
        Ok(attachments)
    })?;
    if passphrase.is_some() {
        return write(encrypted_state::chunks_of(File::open(plain)?), passphrase, path).await;
    }
    fs::set_permissions(path, Permissions::from_mode(0o600))
        .with_context(|| format!("cannot restrict {}", path.display()))
}
