//! `kontiki snapshot restore`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use kontiki_command::output::Output;
use kontiki_config::{CLUSTER_ATTACHMENT, ClusterSettings, backups::LocationArguments, node_name};
use kontiki_files::DATA_DIR;
use kontiki_membership::join::state::{DataDirectory, Origin, State};
use kontiki_pki::{
    Directory, Secrets, keyring, keyring::Keyring, restored_keyring, restored_tokens,
};
use kontiki_raft::{backup, backup::Inspection};
use tempfile::NamedTempFile;

use super::SECRETS;
use crate::{
    encrypted_keys,
    encrypted_keys::PassphraseArguments,
    encrypted_state,
    protection::DATA_KEYS,
    server::{destination::Destination, line, name::Name, reader::fetch, select},
};

#[derive(Args, Debug)]
pub struct Arguments {
    #[command(flatten)]
    passphrase: PassphraseArguments,
    /// The new data folder
    #[arg(long, env = "KONTIKI_DATA_DIR", value_name = "DIR", default_value = DATA_DIR)]
    data_dir: PathBuf,
    /// Name of this host in the cluster [default: the hostname]
    #[arg(long, env = "KONTIKI_NODE_NAME", value_name = "NAME")]
    node_name: Option<String>,
    /// Create new keys: existing agents, kubeconfigs and service account tokens stop working
    #[arg(long)]
    new_keys: bool,
    #[command(flatten)]
    location: LocationArguments,
    /// A file; or `latest`, a time or a name in --backup-dir or --backup-s3-bucket
    #[arg(value_name = "BACKUP")]
    path: PathBuf,
}

pub(super) async fn run(arguments: &Arguments) -> Result<()> {
    let node_name = node_name(arguments.node_name.clone())?;
    let directory = DataDirectory::open(&arguments.data_dir)?;
    let at = directory.path.display();
    if directory.state()?.is_some() {
        bail!(
            "{at} is the data folder of an existing server. To replace that server, disable its \
             service, reboot to end its pods, rename the folder, and restore to {at} again. Before \
             the start, move kubelet/local-volumes back from the renamed folder, since it has the \
             newest data of the volumes, and also `images` and `manifests`"
        );
    }
    let downloaded =
        download(&arguments.path, &arguments.location, &arguments.passphrase, &directory.path)
            .await?;
    let passphrase = || arguments.passphrase.read();
    let decrypted = encrypted_state::decrypt_file(&arguments.path, &directory.path, passphrase)?;
    let copy = downloaded.as_ref().or(decrypted.as_ref());
    let path = copy.map_or(arguments.path.as_path(), NamedTempFile::path);
    let inspection = backup::inspect(path)?;
    let pki = Directory::new(&directory.path);
    let secrets = secrets(arguments, &inspection, &pki)?;
    let own = secrets.clone().or(pki.load()?);
    // The keys are decrypted first, so that a wrong passphrase leaves no store behind.
    let former = if arguments.new_keys { sealed_secrets(arguments, &inspection)? } else { None };
    // Without this folder, `mv OLD/kubelet/local-volumes NEW/kubelet/` would rename the volumes'
    // folder to `kubelet`, and their data would count as lost.
    std::fs::create_dir_all(directory.path.join("kubelet"))
        .with_context(|| format!("cannot create {at}/kubelet"))?;
    restored_tokens::mark(&directory.path)?;
    let (inspection, restored) = backup::restore(path, &directory.path.join("store"), &node_name)?;
    let file_name = arguments.path.file_name().unwrap_or_default().to_string_lossy();
    let is_scheduled = downloaded.is_some() || Name::parse(&file_name).is_some();
    line::record_fork(&directory.path, inspection.manifest.generation, is_scheduled, &restored)?;
    let lacks_keys = match &own {
        Some(own) => !keep_data_keys(&directory.path, &inspection, own, former.as_ref())?,
        None => false,
    };
    if let Some(secrets) = &secrets {
        pki.save(secrets)?;
    }
    save_settings(&directory, &inspection, node_name)?;
    if own.is_none() {
        Output.note(&format!(
            "The cluster's keys are not in this backup: before the server is started, put the \
             `pki` folder of a former server at {}. If none is left, restore into another folder \
             with --new-keys.",
            directory.path.join("pki").display()
        ));
    }
    if lacks_keys {
        Output.note(&format!("The server will not start yet: {}.", keyring::OTHER_KEYS));
        if attachment(&inspection, SECRETS).is_some() {
            Output.note("To keep the Secrets, restore into another folder with --passphrase-file.");
        }
    }
    if downloaded.is_some() {
        Output
            .line("For lost local volumes, run `kontiki volume recover NODE` after the start.")?;
    }
    Output.line(&format!(
        "restored revision {} as generation {} of cluster {:016x} in {at}, which goes on at \
         revision {}; start it with `kontiki server --data-dir {at}`",
        restored.before, restored.generation, restored.cluster, restored.revision
    ))
}

fn save_settings(
    directory: &DataDirectory,
    inspection: &Inspection,
    node_name: String,
) -> Result<()> {
    match attachment(inspection, CLUSTER_ATTACHMENT) {
        Some(text) => {
            let cluster: ClusterSettings =
                serde_json::from_slice(text).context("the cluster's settings in the backup")?;
            let servers = Vec::new();
            directory.save_state(&State {
                origin: Origin::Founder,
                node_name,
                cluster,
                servers,
            })?;
        }
        None => Output.note(
            "The backup does not say which networks the cluster used: start the server with the \
             same --cluster-cidr, --service-cidr and so on as before, if they were not the \
             defaults.",
        ),
    }
    Ok(())
}

/// Downloads the selected backup. Returns `None` if the argument is a local file, or if no
/// destination is given.
pub(crate) async fn download(
    backup: &Path,
    location: &LocationArguments,
    passphrase: &PassphraseArguments,
    directory: &Path,
) -> Result<Option<NamedTempFile>> {
    if backup.exists() {
        return Ok(None);
    }
    let Some(location) = location.clone().into_location()? else {
        ensure!(
            backup != Path::new("latest"),
            "`latest` needs a destination: give --backup-dir or the --backup-s3-* flags, since this \
             command does not read config.yaml"
        );
        return Ok(None);
    };
    let destination = Destination::new(&location)?;
    let stored =
        select::at_destination(&destination.impatient(), &backup.to_string_lossy()).await?;
    Output.note(&format!("Reading {} ({} bytes) from {destination}.", stored.name, stored.bytes));
    fetch::download(&destination, stored, directory, passphrase.read()?).await.map(Some)
}

/// Returns the keys for the restored cluster, newly generated or from the backup. Returns `None` if
/// the directory already has keys or the backup has none.
fn secrets(
    arguments: &Arguments,
    inspection: &Inspection,
    pki: &Directory,
) -> Result<Option<Secrets>> {
    if pki.load()?.is_some() {
        return Ok(None);
    }
    if arguments.new_keys {
        return Secrets::generate().map(Some);
    }
    let secrets = sealed_secrets(arguments, inspection)?;
    if secrets.is_none() && attachment(inspection, SECRETS).is_some() {
        bail!(
            "the cluster's keys are in this backup: give --passphrase-file to open them, or \
             --new-keys to create new ones"
        );
    }
    Ok(secrets)
}

/// The keys in the backup, if it has them and a passphrase is given.
fn sealed_secrets(arguments: &Arguments, inspection: &Inspection) -> Result<Option<Secrets>> {
    let Some(sealed) = attachment(inspection, SECRETS) else { return Ok(None) };
    let passphrase = arguments.passphrase.read()?;
    passphrase.map(|passphrase| encrypted_keys::open(sealed, &passphrase)).transpose()
}

/// Saves the Secret encryption keys in a new keyring if the server's `own` keys cannot decrypt the
/// restored keyring. Returns whether the server will be able to read the Secrets.
fn keep_data_keys(
    data_dir: &Path,
    inspection: &Inspection,
    own: &Secrets,
    former: Option<&Secrets>,
) -> Result<bool> {
    let Some(stored) = keyring::stored_in(&data_dir.join("store"))? else { return Ok(true) };
    if !keyring::encrypts_secrets(&stored) || Keyring::open(&stored, own).is_ok() {
        return Ok(true);
    }
    let encryption = match (attachment(inspection, DATA_KEYS), former) {
        (Some(keys), _) => {
            serde_json::from_slice(keys).context("the keys in the backup are damaged")?
        }
        (None, Some(former)) => Keyring::open(&stored, former)?.encryption,
        (None, None) => return Ok(false),
    };
    restored_keyring::save(data_dir, &Keyring { encryption, ..Keyring::new(own.clone()) })?;
    Ok(true)
}

pub(crate) fn attachment<'a>(inspection: &'a Inspection, name: &str) -> Option<&'a [u8]> {
    let mut attachments = inspection.attachments.iter();
    attachments.find(|attachment| attachment.name == name).map(|found| found.contents.as_ref())
}
