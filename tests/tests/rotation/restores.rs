//! Backups of a cluster with rotated keys, and what its audit log must not show.

use std::path::Path;

use anyhow::{Result, ensure};
use kontiki_tests::{
    command::{self, run_kontiki},
    server::Server,
};

use super::{
    calls::{SECRETS, file, rotate},
    encryption::{check_secrets, create_secrets},
};

const AUDIT_POLICY: &str = "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: RequestResponse, users: [admin]}]}";

pub(crate) fn text(directory: &Path, name: &str) -> String {
    directory.join(name).display().to_string()
}

/// Restores a backup into the data directory of a new server. Returns the server, not yet started,
/// and the notes that the command printed.
pub(crate) fn restore(backup: &str, flags: &[&str]) -> Result<(Server, String)> {
    let server = Server::new("one")?;
    let data = server.data_dir().display().to_string();
    let words = ["snapshot", "restore", backup, "--node-name=one", "--data-dir", &data];
    let restored = run_kontiki(&[&words, flags].concat())?;
    let notes = restored.stderr.clone();
    restored.success()?;
    Ok((server, notes))
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_are_restored_with_the_keys_or_say_what_they_need() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let [plain, keyless, encrypted, passphrase, policy, audit] =
        ["plain", "keyless", "encrypted", "passphrase", "policy", "audit"]
            .map(|name| text(directory.path(), name));
    std::fs::write(&passphrase, "correct horse battery\n")?;
    std::fs::write(&policy, AUDIT_POLICY)?;
    let flags = ["--audit-policy-file", &policy, "--audit-log-path", &audit];
    let mut server = Server::new("one")?.with(&flags);
    server.start_ready().await?;
    create_secrets(&server).await?;
    rotate(&server, &["ca"])?;
    rotate(&server, &["ca", "--retire"])?;
    server.kontiki(&["snapshot", "save", &plain])?.success()?;
    rotate(&server, &["encryption-key"])?;
    let saved = server.kontiki(&["snapshot", "save", &keyless])?;
    ensure!(saved.stderr.contains("are lost without a copy"), "{}", saved.stderr);
    let with_passphrase = ["--passphrase-file", &passphrase];
    server
        .kontiki(&[&["snapshot", "save", &encrypted][..], &with_passphrase].concat())?
        .success()?;
    server.kill()?;
    let log = std::fs::read_to_string(&audit)?;
    ensure!(log.contains("/kontiki/v1/secrets") && !log.contains("PRIVATE KEY"));

    run_kontiki(&["recover", "--yes", "--data-dir", &text(&server.data_dir(), "")])?.success()?;
    server.start_ready().await?;
    check_secrets(&server).await?;
    server.kill()?;

    let (mut restored, notes) = restore(&encrypted, &with_passphrase)?;
    restored.start_ready().await?;
    check_secrets(&restored).await?;
    ensure!(notes.is_empty() && file(&restored, "pki/ca.crt")? == file(&server, "pki/ca.crt")?);

    // Without encryption, new keys are enough.
    let (mut restored, notes) = restore(&plain, &["--new-keys"])?;
    restored.start_ready().await?;
    check_secrets(&restored).await?;
    ensure!(notes.is_empty(), "{notes}");

    let (restored, notes) = restore(&keyless, &["--new-keys"])?;
    let refusal = command::run(restored.command()?, None)?.failure()?;
    for printed in [notes, refusal] {
        ensure!(printed.contains("the keys in the `pki` folder do not decrypt them"), "{printed}");
    }
    let mut restored = restored.with(&["--discard-encrypted-secrets"]);
    restored.start_ready().await?;
    ensure!(restored.get(SECRETS).await?["items"].as_array().is_some_and(Vec::is_empty));
    create_secrets(&restored).await?;
    rotate(&restored, &["encryption-key"])?;
    check_secrets(&restored).await
}

/// The checked-in backup uses the first formats of encrypted objects and of the keyring, and its
/// keys are encrypted with a passphrase. Set `KONTIKI_WRITE_DATA_FOLDER=1` to regenerate it with
/// this release.
#[tokio::test(flavor = "multi_thread")]
async fn encrypted_secrets_of_an_earlier_release_are_read() -> Result<()> {
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("../raft/tests/data/encrypted-secrets");
    let (backup, passphrase) = (text(&data, "backup"), text(&data, "passphrase"));
    let with_passphrase = ["--passphrase-file", &passphrase];
    if std::env::var_os("KONTIKI_WRITE_DATA_FOLDER").is_some() {
        let mut server = Server::new("one")?;
        server.start_ready().await?;
        create_secrets(&server).await?;
        rotate(&server, &["ca"])?;
        rotate(&server, &["encryption-key", "--compact"])?;
        server
            .kontiki(&[&["snapshot", "save", &backup][..], &with_passphrase].concat())?
            .success()?;
    }
    let (mut restored, _) = restore(&backup, &with_passphrase)?;
    restored.start_ready().await?;
    check_secrets(&restored).await?;
    let status = rotate(&restored, &["status"])?;
    ensure!(status.lines().any(|line| line.starts_with("encryption") && line.contains("in use")));
    Ok(())
}
