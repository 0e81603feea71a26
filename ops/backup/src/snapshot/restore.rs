//! `kontiki snapshot restore`.

mod orphans;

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
use kontiki_raft::{
    backup,
    backup::{Inspection, Restored},
};
use tempfile::NamedTempFile;

use super::SECRETS;
use crate::{
    encrypted_keys,
    encrypted_keys::PassphraseArguments,
    encrypted_state,
    protection::DATA_KEYS,
    recover,
    server::{destination::Destination, line, local, name::Name, reader::fetch, select},
};

#[derive(Args, Debug)]
pub struct Arguments {
    #[command(flatten)]
    passphrase: PassphraseArguments,
    /// The new data folder, or with --replace-store that of a stopped server
    #[arg(long, env = "KONTIKI_DATA_DIR", value_name = "DIR", default_value = DATA_DIR)]
    data_dir: PathBuf,
    /// Name of this host in the cluster [default: the hostname]
    #[arg(long, env = "KONTIKI_NODE_NAME", value_name = "NAME")]
    node_name: Option<String>,
    /// Create new keys: existing agents, kubeconfigs and service account tokens stop working
    #[arg(long)]
    new_keys: bool,
    /// Replace the store of an existing server, which keeps its keys and volumes and becomes the
    /// only member
    #[arg(long, conflicts_with = "new_keys")]
    replace_store: bool,
    #[command(flatten)]
    location: LocationArguments,
    /// A file; or `latest`, a time or a name at the destination, or else among the local snapshots
    #[arg(value_name = "BACKUP")]
    path: PathBuf,
}

/// A backup that can be read.
struct Opened<'a> {
    /// The plaintext.
    path: &'a Path,
    inspection: Inspection,
}

pub(super) async fn run(arguments: &Arguments) -> Result<()> {
    let directory = DataDirectory::open(&arguments.data_dir)?;
    let at = directory.path.display();
    let existing = directory.state()?;
    if arguments.replace_store {
        let is_server = existing.as_ref().is_some_and(|state| state.origin != Origin::Agent);
        ensure!(is_server, "{at} is not the data folder of a server; leave out --replace-store");
        recover::refuse_unmounted(&directory.path)?;
    } else if existing.is_some() {
        bail!(
            "{at} is the data folder of an existing server or agent. To set a server back to this \
             backup, make sure that the other servers stay off, and give --replace-store"
        );
    }
    let file =
        local_snapshot(arguments, &directory.path)?.unwrap_or_else(|| arguments.path.clone());
    let downloaded =
        download(&file, &arguments.location, &arguments.passphrase, &directory.path).await?;
    let passphrase = || arguments.passphrase.read();
    let decrypted = encrypted_state::decrypt_file(&file, &directory.path, passphrase)?;
    let copy = downloaded.as_ref().or(decrypted.as_ref());
    let path = copy.map_or(file.as_path(), NamedTempFile::path);
    let opened = Opened { path, inspection: backup::inspect(path)? };
    let file_name = file.file_name().unwrap_or_default().to_string_lossy();
    let is_scheduled = (downloaded.is_some() || Name::parse(&file_name).is_some())
        && !local::is_local(&opened.inspection);
    let restored = match existing {
        Some(state) => replace_store(arguments, &directory, &opened, state)?,
        None => create(arguments, &directory, &opened)?,
    };
    let parent = opened.inspection.manifest.generation;
    line::record_fork(&directory.path, parent, is_scheduled, &restored)?;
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

/// Returns the snapshot that `latest`, a time or a name means for a server without a destination.
fn local_snapshot(arguments: &Arguments, data_dir: &Path) -> Result<Option<PathBuf>> {
    let wanted = arguments.path.to_string_lossy();
    let is_selector = !arguments.path.exists() && select::is_selector(&wanted);
    if !arguments.replace_store
        || !is_selector
        || arguments.location.clone().into_location()?.is_some()
    {
        return Ok(None);
    }
    let file = local::select(data_dir, &wanted)?;
    Output
        .note(&format!("No destination is given. Reading the local snapshot {}.", file.display()));
    Ok(Some(file))
}

/// Fills a new data directory.
fn create(
    arguments: &Arguments,
    directory: &DataDirectory,
    opened: &Opened<'_>,
) -> Result<Restored> {
    let node_name = node_name(arguments.node_name.clone())?;
    let inspection = &opened.inspection;
    let pki = Directory::new(&directory.path);
    let secrets = secrets(arguments, inspection, &pki)?;
    let own = secrets.clone().or(pki.load()?);
    // The keys are decrypted first, so that a wrong passphrase leaves no store behind.
    let former = if arguments.new_keys { sealed_secrets(arguments, inspection)? } else { None };
    // Without this folder, `mv OLD/kubelet/local-volumes NEW/kubelet/` would rename the volumes'
    // folder to `kubelet`, and their data would count as lost.
    let kubelet = directory.path.join("kubelet");
    std::fs::create_dir_all(&kubelet)
        .with_context(|| format!("cannot create {}", kubelet.display()))?;
    restored_tokens::mark(&directory.path)?;
    let store = directory.path.join("store");
    let (_, restored) = backup::restore(opened.path, &store, &node_name)?;
    let lacks_keys = match &own {
        Some(own) => !keep_data_keys(&directory.path, &store, opened, own, former.as_ref())?,
        None => false,
    };
    if let Some(secrets) = &secrets {
        pki.save(secrets)?;
    }
    match settings(inspection)? {
        Some(cluster) => save_founder(directory, node_name, cluster)?,
        None => Output.note(
            "The backup does not say which networks the cluster used: start the server with the \
             same --cluster-cidr, --service-cidr and so on as before, if they were not the \
             defaults.",
        ),
    }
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
        if attachment(inspection, SECRETS).is_some() {
            Output.note("To keep the Secrets, restore into another folder with --passphrase-file.");
        }
    }
    Ok(restored)
}

/// Replaces the store of an existing server, and keeps the previous one.
fn replace_store(
    arguments: &Arguments,
    directory: &DataDirectory,
    opened: &Opened<'_>,
    state: State,
) -> Result<Restored> {
    let data_dir = &directory.path;
    let inspection = &opened.inspection;
    // A damaged store cannot tell its cluster, but its snapshots can.
    ensure!(
        local::newest(data_dir).is_none_or(|name| name.cluster == inspection.manifest.cluster),
        "the backup is of another cluster than this server; restore it into a new data folder"
    );
    let own = Directory::new(data_dir).load()?;
    let own = own.context("the data folder has no `pki`; restore into a new data folder")?;
    let former = sealed_secrets(arguments, inspection)?;
    let cluster = settings(inspection)?.unwrap_or(state.cluster);
    let scratch = super::scratch(data_dir)?;
    let unpacked = scratch.path().join("store");
    let (_, Restored { before, .. }) = backup::restore(opened.path, &unpacked, &state.node_name)?;
    let about_volumes = orphans::advice(data_dir, &state.node_name, &unpacked)?;
    ensure!(
        keep_data_keys(data_dir, &unpacked, opened, &own, former.as_ref())?,
        "this server's keys do not decrypt the Secrets in the backup; give --passphrase-file, or \
         restore into a new data folder"
    );
    restored_tokens::mark(data_dir)?;
    // A recovery replaces a store atomically, even one that is a mount point.
    let survivor = backup::survey(&unpacked)?;
    let (recovered, kept) = backup::recover(&survivor, &data_dir.join("store"), &state.node_name)?;
    save_founder(directory, state.node_name, cluster)?;
    recover::note_kept(kept.as_deref());
    Output.note(&about_volumes);
    Ok(Restored { before, ..recovered })
}

fn settings(inspection: &Inspection) -> Result<Option<ClusterSettings>> {
    let settings = attachment(inspection, CLUSTER_ATTACHMENT).map(serde_json::from_slice);
    settings.transpose().context("the cluster's settings in the backup")
}

fn save_founder(
    directory: &DataDirectory,
    node_name: String,
    cluster: ClusterSettings,
) -> Result<()> {
    directory.save_state(&State {
        origin: Origin::Founder,
        node_name,
        cluster,
        servers: Vec::new(),
    })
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
    store: &Path,
    opened: &Opened<'_>,
    own: &Secrets,
    former: Option<&Secrets>,
) -> Result<bool> {
    let Some(stored) = keyring::stored_in(store)? else { return Ok(true) };
    if !keyring::encrypts_secrets(&stored) || Keyring::open(&stored, own).is_ok() {
        return Ok(true);
    }
    let encryption = match (attachment(&opened.inspection, DATA_KEYS), former) {
        (Some(keys), _) => {
            serde_json::from_slice(keys).context("the keys in the backup are damaged")?
        }
        (None, Some(former)) => Keyring::open(&stored, former)?.encryption,
        (None, None) => {
            let is_local = local::is_local(&opened.inspection);
            let keys = local::keys::next_to(opened.path, own).filter(|_| is_local);
            if keys.is_none() {
                return Ok(false);
            }
            keys
        }
    };
    restored_keyring::save(data_dir, &Keyring { encryption, ..Keyring::new(own.clone()) })?;
    Ok(true)
}

pub(crate) fn attachment<'a>(inspection: &'a Inspection, name: &str) -> Option<&'a [u8]> {
    let mut attachments = inspection.attachments.iter();
    attachments.find(|attachment| attachment.name == name).map(|found| found.contents.as_ref())
}
