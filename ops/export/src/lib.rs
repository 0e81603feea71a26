//! `kontiki export`: a snapshot for etcd and the keys in kubeadm's layout, from which Kubernetes
//! serves the cluster.
//!
//! ```text
//! a running cluster, or a backup ──> objects ──> snapshot.db, volumes/NODE.sh
//!                                └─> kubeadm ──> pki/, kubeadm.yaml
//! ```
//!
//! Objects stay JSON, which kube-apiserver reads as well as its own encoding. They pass one page at
//! a time. Everything is written in a [`staging`] folder.

mod encryption;
mod kubeadm;
mod objects;
mod report;
mod sealed;
mod snapshot;
mod staging;
mod volumes;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use clap::Args;
use http::Method;
use kontiki_api::{Catalogue, dns_service};
use kontiki_apiserver::storage::{Keys, envelope, upgrade};
use kontiki_backup::{PassphraseArguments, state::State};
use kontiki_base::tls::Roots;
use kontiki_command::{
    output::Output,
    session::{ConnectionArguments, Session},
};
use kontiki_config::{Component, backups::LocationArguments};
use kontiki_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};

use self::{
    encryption::Encryption,
    kubeadm::TokenSettings,
    objects::{Converter, Finding},
    snapshot::Snapshot,
    staging::{Staging, create_file, write_file},
};

const REGISTRY: &str = "/registry/";
const DEFINITIONS: &str = "/registry/customresourcedefinitions/";
const UPSTREAM_DEFINITIONS: &str = "/registry/apiextensions.k8s.io/customresourcedefinitions/";

#[derive(Args, Debug)]
pub struct Arguments {
    #[command(flatten)]
    connection: ConnectionArguments,
    #[command(flatten)]
    passphrase: PassphraseArguments,
    /// Export a file, or `latest`, a time or a name in --backup-dir or --backup-s3-bucket
    #[arg(long, value_name = "BACKUP")]
    backup: Option<PathBuf>,
    /// Decrypt an export that was made with --passphrase-file
    #[arg(long, value_name = "EXPORT", conflicts_with = "backup")]
    open: Option<PathBuf>,
    /// Write the keys and Secrets in clear; a --passphrase-file then only opens the backup
    #[arg(long, conflicts_with = "open")]
    unencrypted: bool,
    #[command(flatten)]
    location: LocationArguments,
    /// The folder to create. With --passphrase-file, it is encrypted as a whole
    folder: PathBuf,
}

pub async fn run(arguments: Arguments) -> Result<()> {
    let passphrase = arguments.passphrase.read()?;
    ensure!(
        passphrase.is_some() || arguments.unencrypted || arguments.open.is_some(),
        "an export has the cluster's keys and every Secret; give --passphrase-file to encrypt it, \
         or --unencrypted"
    );
    let is_sealed = !arguments.unencrypted && arguments.open.is_none();
    let passphrase = passphrase.filter(|_| !arguments.unencrypted);
    // These signals must not end the process before the plaintext is removed.
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    let mut staging = Staging::new(&arguments.folder)?;
    if is_sealed {
        staging.keep_plaintext_in(&std::env::temp_dir())?;
    }
    let summary = tokio::select! { biased;
        _ = interrupt.recv() => bail!("the export was interrupted"),
        _ = terminate.recv() => bail!("the export was interrupted"),
        _ = hangup.recv() => bail!("the export was interrupted"),
        summary = Box::pin(produce(&arguments, passphrase.as_deref(), &staging)) => summary?,
    };
    staging.publish()?;
    let folder = arguments.folder.display();
    Output.note(&if is_sealed {
        format!(
            "The export is encrypted. To use it, run `kontiki export NEW_FOLDER --open {folder} \
             --passphrase-file FILE`."
        )
    } else {
        format!(
            "{folder} is not encrypted: whoever reads it can read every Secret, and act as any user \
             or node of this cluster. Its README.md has the next steps."
        )
    });
    Output.line(&format!("{summary} to {folder}"))
}

/// Fills the result of `staging`, and returns the text to print.
async fn produce(
    arguments: &Arguments,
    passphrase: Option<&str>,
    staging: &Staging,
) -> Result<String> {
    let Arguments { connection, location, .. } = arguments;
    let scratch = staging.scratch();
    if let Some(export) = &arguments.open {
        let passphrase = passphrase.context("--open needs --passphrase-file")?;
        sealed::open(export, Some(passphrase.to_owned()), staging)?;
        return Ok(format!("decrypted {}", export.display()));
    }
    let (state, tokens) = match &arguments.backup {
        Some(backup) => {
            let keys = &arguments.passphrase;
            let state = State::from_backup(backup, location, keys, connection.data_dir(), &scratch);
            (Box::pin(state).await?, None)
        }
        None => {
            let has_location = location.clone().into_location()?.is_some();
            ensure!(!has_location, "give --backup to say which of the backups to export");
            let session = connection.open()?;
            let state = Box::pin(State::from_cluster(&session, &scratch)).await?;
            ensure_objects(&state)?;
            (state, Some(token_settings(&session).await?))
        }
    };
    let plain = if passphrase.is_some() { scratch.join("plain") } else { staging.result() };
    let summary = write(&state, tokens, &plain).await?;
    if let Some(passphrase) = passphrase {
        sealed::seal(&plain, passphrase, staging).await?;
    }
    Ok(summary)
}

/// Reads issuer and audiences from a short-lived token, since they are settings of each server.
async fn token_settings(session: &Session) -> Result<TokenSettings> {
    const PATH: &str = "/api/v1/namespaces/kube-public/serviceaccounts/default/token";
    let request = json!({
        "apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest",
        "spec": {"expirationSeconds": 600},
    });
    let body = Some(("application/json", request.to_vec()));
    let answer = session.client.call(Method::POST, PATH, body).await;
    let answer = Value::parse(&answer.context("cannot learn the issuer of tokens")?.body)?;
    let payload = answer["status"]["token"].as_str().and_then(|token| token.split('.').nth(1));
    let claims = Value::parse(&URL_SAFE_NO_PAD.decode(payload.context("the token is invalid")?)?)?;
    Ok(TokenSettings {
        issuer: kontiki_json::from_value(claims["iss"].clone())?,
        audiences: kontiki_json::from_value(claims["aud"].clone())?,
    })
}

/// Writes the files of an export. `tokens` are known only of a running cluster.
async fn write(state: &State, tokens: Option<TokenSettings>, folder: &Path) -> Result<String> {
    ensure_objects(state)?;
    let catalogue = Catalogue::builtin();
    let read = |key: &str| match state.value(key)? {
        Some(value) => decode(&value, &catalogue),
        None => Ok(None),
    };
    check_keys(state, read("/registry/configmaps/kube-system/kube-root-ca.crt")?.as_ref())?;
    let dns = read("/registry/services/specs/kube-system/kube-dns")?;
    let mut converter = Converter {
        has_built_in_dns: dns.as_ref().is_some_and(dns_service::is_built_in_value),
        dns_addresses: state.settings.cluster_dns.iter().map(ToString::to_string).collect(),
        has_other_dns: !state.settings.runs(Component::Dns),
        addresses: ["127.0.0.1", "localhost"].map(str::to_owned).into(),
        ..Converter::default()
    };
    let encryption = state.encrypts_secrets().then(Encryption::generate);
    let file = folder.join("snapshot.db");
    let count =
        write_snapshot(state, &catalogue, &mut converter, encryption.as_ref(), &file).await?;

    let pki = kubeadm::pki(&state.secrets, encryption.as_ref())?;
    for (name, contents) in &pki {
        write_file(&folder.join("pki").join(name), contents)?;
    }
    let needs = report::needs(&state.settings, &state.secrets, &converter, tokens.is_none());
    let issuer = &state.settings.fixed.service_account_issuer;
    let tokens = tokens.unwrap_or_else(|| TokenSettings {
        issuer: issuer.clone(),
        audiences: vec![issuer.clone()],
    });
    let configuration = kubeadm::configuration(&state.settings, &tokens, &pki, &converter);
    write_file(&folder.join("kubeadm.yaml"), &configuration?)?;
    for (node, script) in converter.volumes.scripts() {
        write_file(&folder.join(format!("volumes/{node}.sh")), &script)?;
    }
    if !converter.volumes.exported.is_empty() {
        write_file(&folder.join("volumes/attach-volumes.service"), volumes::UNIT)?;
    }
    write_file(&folder.join("set-aside.sh"), report::SET_ASIDE)?;
    write_file(&folder.join("README.md"), &format!("{}{needs}", report::STEPS))?;
    Ok(format!("{needs}\nexported {count} objects of revision {}", state.revision()))
}

fn ensure_objects(state: &State) -> Result<()> {
    ensure!(!state.settings.store_only, "a cluster with --store-only has no objects to export");
    Ok(())
}

/// Fails if the keys have never been those of the CA that pods were given.
fn check_keys(state: &State, published: Option<&Value>) -> Result<()> {
    let Some(pem) = published.and_then(|map| map["data"]["ca.crt"].as_str()) else { return Ok(()) };
    let published = kontiki_pki::fingerprints(&Roots { pem: pem.to_owned() })?;
    ensure!(
        state.secrets.fingerprints()?.iter().any(|own| published.contains(own)),
        "the keys belong to another cluster; give --data-dir of one of the backup's servers, or \
         --passphrase-file"
    );
    Ok(())
}

/// Returns the number of objects that it has written.
async fn write_snapshot(
    state: &State,
    catalogue: &Catalogue,
    converter: &mut Converter,
    encryption: Option<&Encryption>,
    file: &Path,
) -> Result<usize> {
    let failed = || format!("cannot write {}", file.display());
    let mut snapshot = Snapshot::new(create_file(file)?, state.revision()).with_context(failed)?;
    let secrets = Keys::default().secrets();
    let mut count = 0;
    let mut page = state.page_after(&[])?;
    while let Some(last) = page.last() {
        for stored in &page {
            let key = String::from_utf8_lossy(&stored.key);
            if !key.starts_with(REGISTRY) {
                converter.count(Finding::ForeignKey);
                continue;
            }
            let converted = decode(&stored.value, catalogue)
                .and_then(|object| object.map_or(Ok(None), |object| converter.convert(object)));
            let Some(mut value) = converted.with_context(|| format!("cannot export {key}"))? else {
                continue;
            };
            let key = match key.strip_prefix(DEFINITIONS) {
                Some(name) => format!("{UPSTREAM_DEFINITIONS}{name}"),
                None => key.into_owned(),
            };
            if let Some(encryption) = encryption.filter(|_| key.starts_with(&secrets)) {
                value = encryption.encrypt(&key, value)?;
            }
            snapshot.put(&key, value).with_context(failed)?;
            count += 1;
        }
        // Signals are noticed only while this future waits.
        tokio::task::yield_now().await;
        page = state.page_after(&last.key)?;
    }
    snapshot.finish().with_context(failed)?;
    Ok(count)
}

/// Returns an object as the API would serve it in its stored version. Returns `None` for other
/// values, such as the keyring and the reservations of addresses.
fn decode(value: &Bytes, catalogue: &Catalogue) -> Result<Option<Value>> {
    let stored = match envelope::open(value) {
        Err(envelope::Error::Foreign) => return Ok(None),
        opened => opened?,
    };
    let object = Value::parse(&stored.json)?;
    let row = catalogue.for_type_meta(&stored.form, object["kind"].as_str().unwrap_or_default());
    match row.filter(|_| stored.epoch != envelope::SCHEMA_EPOCH) {
        Some(row) => Ok(Some(Value::parse(&upgrade::open(value, row)?.json)?)),
        None => Ok(Some(object)),
    }
}
