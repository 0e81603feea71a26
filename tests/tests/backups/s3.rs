//! Backups to S3: to real servers, and to the test server `python/s3_server.py`, which can inject
//! faults.

mod faults;
mod proxy;
mod roles;
mod servers;

use std::{
    fs,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use kontiki_base::pki::{Authority, CertificateRequest, Usage};
use kontiki_tests::{
    command::{run, run_kontiki},
    server::Server,
};
use tempfile::TempDir;

use super::{FAILURES, Helper, LAST_SUCCESS, create, files, metric, problems, rises, text, until};

/// It has characters that are escaped in paths, queries and XML.
const PREFIX: &str = "site ü/a&b+c";
const REGION: &str = "test-region";
const SECRETS: [&str; 3] = ["test-key-id", "test/secret+key", "test-token"];
const FOREIGN: [&str; 3] = [
    "kontiki-0000000000000001-1-20200101T000000Z-1.backup",
    "kontiki-0000000000000001-1-20200102T000000Z-1.backup",
    "kontiki-notes.txt",
];

fn python_script(name: &str) -> Result<Command> {
    let mut command = Command::new(kontiki_testkit::programs::python()?);
    command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("python").join(name));
    Ok(command)
}

/// Writes a CA, and a server's certificate and key in the files that the S3 servers look for.
fn write_certificates(directory: &Path) -> Result<()> {
    let authority = Authority::generate("s3")?;
    let names = vec![format!("bucket.{}", proxy::DOMAIN)];
    let addresses = vec![Ipv4Addr::LOCALHOST.into()];
    let request = CertificateRequest::serving("s3-server", names, addresses, Usage::Server);
    let identity = authority.issue(&request)?;
    fs::write(directory.join("public.crt"), &identity.chain_pem)?;
    fs::write(directory.join("private.key"), &identity.key_pem)?;
    fs::write(directory.join("server.pem"), identity.chain_pem + &identity.key_pem)?;
    Ok(fs::write(directory.join("ca.crt"), &authority.certificate_pem)?)
}

struct S3 {
    _helper: Helper,
    directory: TempDir,
    port: String,
}

impl S3 {
    fn start() -> Result<S3> {
        let directory = tempfile::tempdir()?;
        write_certificates(directory.path())?;
        S3::start_in(directory)
    }

    /// Starts a server whose certificates are in the folder.
    fn start_in(directory: TempDir) -> Result<S3> {
        let (helper, port) = Helper::start(python_script("s3_server.py")?.arg(directory.path()))?;
        let s3 = S3 { _helper: helper, directory, port };
        fs::create_dir_all(s3.objects())?;
        FOREIGN.iter().try_for_each(|name| fs::write(s3.objects().join(name), "x"))?;
        Ok(s3)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn objects(&self) -> PathBuf {
        self.path("objects").join(PREFIX)
    }

    /// The objects that the server has written.
    fn own(&self) -> Result<Vec<String>> {
        let mut names = files(&self.objects())?;
        names.retain(|name| !FOREIGN.contains(&name.as_str()));
        Ok(names)
    }

    fn write_credentials(&self, secret: &str) -> Result<()> {
        let [id, _, token] = SECRETS;
        let text = format!(
            "[default]\naws_access_key_id = {id}\naws_secret_access_key = {secret}\n\
             aws_session_token = {token}\n"
        );
        fs::write(self.path("next"), text)?;
        Ok(fs::rename(self.path("next"), self.path("credentials"))?)
    }

    fn endpoint(&self) -> String {
        format!("https://127.0.0.1:{}", self.port)
    }

    fn credentials_flag(&self) -> String {
        format!("--backup-s3-credentials-file={}", text(&self.path("credentials")))
    }

    fn server(&self) -> Result<Server> {
        Ok(self.server_at(&self.endpoint())?.with(&[&self.credentials_flag()]))
    }

    /// Returns a server without credentials.
    fn server_at(&self, endpoint: &str) -> Result<Server> {
        Ok(Server::new("one")?
            .with(&["--backup-s3-endpoint", endpoint, "--backup-s3-region", REGION])
            .with(&["--backup-s3-bucket=bucket", "--backup-s3-prefix", PREFIX])
            .with(&["--backup-s3-ca-file", &text(&self.path("ca.crt")), "--backup-retention=1"])
            .with(&super::NO_TIERS))
    }

    /// Checks the signatures of all requests so far against botocore's. The requests must include
    /// each of `kinds`.
    fn has_signatures_of_botocore(&self, kinds: &[&str]) -> Result<()> {
        let mut command = python_script("s3_signatures.py")?;
        command.arg(self.path("requests")).args([SECRETS[0], SECRETS[1], REGION]);
        let compared = run(command, None)?.success()?;
        for kind in kinds {
            ensure!(compared.lines().any(|line| line == *kind), "no {kind} in:\n{compared}");
        }
        Ok(())
    }
}

async fn logs(server: &Server, words: &str) -> Result<()> {
    until(server, words, || Ok(server.log().contains(words))).await
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_reach_an_unreliable_s3_server_and_can_be_restored() -> Result<()> {
    let s3 = S3::start()?;
    s3.write_credentials("wrong")?;
    let mut server = s3.server()?.with(&["--backup-interval=2s"]);
    server.start_ready().await?;
    logs(&server, "403 Forbidden: SignatureDoesNotMatch").await?;
    assert_eq!(metric(&server, LAST_SUCCESS).await?, 0.0);
    s3.write_credentials(SECRETS[1])?;
    rises(&server, LAST_SUCCESS, 0.0).await?;
    // The log is cleared, because it includes the requests that were signed with the wrong secret.
    fs::remove_file(s3.path("requests"))?;
    let is_logged = |log: String| log.contains(r#"["PUT", "#);
    let has_upload = || Ok(fs::read_to_string(s3.path("requests")).is_ok_and(is_logged));
    until(&server, "an upload in one piece", has_upload).await?;
    // Requests that succeed when they are repeated are no failures.
    let lines = problems(&server);
    ensure!(lines.iter().all(|line| line.contains("SignatureDoesNotMatch")), "{lines:#?}");

    // A multipart backup fails in its second part. The upload of an earlier, crashed backup also
    // exists.
    let crashed = format!("{PREFIX}/{}", s3.own()?.first().context("no backup")?);
    fs::write(s3.path("uploads/crashed"), crashed)?;
    fs::write(s3.path("uploads/foreign"), format!("{PREFIX}/{}", FOREIGN[0]))?;
    fs::write(s3.path("full"), "")?;
    for number in 0..10 {
        create(&server, &format!("large-{number}"), 1_000_000).await?;
    }
    logs(&server, "cannot upload part 2").await?;
    let (last, failures) = (metric(&server, LAST_SUCCESS).await?, metric(&server, FAILURES).await?);
    let kept = s3.own()?;
    rises(&server, FAILURES, failures).await?;
    ensure!(kept.len() == 1 && s3.own()? == kept, "{kept:?}");
    until(&server, "aborted uploads", || Ok(files(&s3.path("uploads"))? == ["foreign"])).await?;

    fs::remove_file(s3.path("full"))?;
    rises(&server, LAST_SUCCESS, last).await?;
    until(&server, "retention", || Ok(!s3.own()?.contains(&kept[0]))).await?;
    server.kill()?;
    ensure!(FOREIGN.iter().all(|name| s3.objects().join(name).exists()));
    ensure!(!SECRETS.iter().any(|secret| server.log().contains(secret)), "{}", server.log());
    s3.has_signatures_of_botocore(&[
        "DELETE",
        "DELETE uploadId",
        "GET continuation-token list-type prefix",
        "GET list-type prefix",
        "GET prefix uploads",
        "POST uploadId",
        "POST uploads",
        "PUT",
        "PUT partNumber uploadId",
    ])?;
    restored_cluster_keeps_the_backups_of_its_original(&s3).await
}

async fn restored_cluster_keeps_the_backups_of_its_original(s3: &S3) -> Result<()> {
    let originals = s3.own()?;
    let file = s3.objects().join(originals.last().context("no backup")?);
    ensure!(file.metadata()?.len() > 8 << 20);
    let mut server = s3.server()?.with(&["--backup-interval=1s"]);
    let (file, data) = (text(&file), text(&server.data_dir()));
    let restore = ["snapshot", "restore", &file, "--data-dir", &data, "--node-name", "one"];
    run_kontiki(&[&restore[..], &["--new-keys"]].concat())?.success()?;
    server.start_ready().await?;
    server.get("/api/v1/namespaces/default/configmaps/large-0").await?;
    // Wait for a second backup, which begins only after the first has pruned old backups.
    let written = || server.log().matches(" written to s3://").count();
    until(&server, "two backups", || Ok(written() >= 2)).await?;
    ensure!(originals.iter().all(|name| s3.objects().join(name).exists()));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_encrypted_state_reaches_a_server_with_a_self_signed_certificate() -> Result<()> {
    let directory = tempfile::tempdir()?;
    // By default OpenSSL marks such a certificate as a CA certificate, which rustls rejects for a
    // server.
    let script = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=s3 -keyout private.key \
                  -addext subjectAltName=IP:127.0.0.1 -out ca.crt && cat ca.crt private.key >server.pem";
    let mut command = Command::new("sh");
    command.args(["-c", script]).current_dir(directory.path());
    run(command, None)?.success()?;
    let s3 = S3::start_in(directory)?;
    s3.write_credentials(SECRETS[1])?;
    fs::write(s3.path("passphrase"), "correct horse")?;
    let passphrase = format!("--backup-passphrase-file={}", text(&s3.path("passphrase")));
    let mut server = s3.server()?.with(&[&passphrase]);
    server.start_ready().await?;
    rises(&server, LAST_SUCCESS, 0.0).await?;
    ensure!(problems(&server).is_empty(), "{:#?}", problems(&server));
    let backup = s3.objects().join(s3.own()?.first().context("no backup")?);
    ensure!(fs::read(&backup)?.starts_with(b"KONTIKI-SEALED-1"));

    // Damage in the salt looks like a wrong passphrase, and must not cause the intact backup to be
    // deleted.
    fs::write(s3.path("spoiling"), "")?;
    let refusal = server.kontiki(&["backup", "now"])?.failure()?;
    ensure!(refusal.contains("does not return what was written"), "{refusal}");
    ensure!(backup.exists() && s3.own()?.len() == 1, "{:?}", s3.own()?);

    // Backups that cannot be read back must not replace the intact backup either, since they may be
    // damaged.
    fs::write(s3.path("write-only"), "")?;
    for _ in 0..2 {
        server.kontiki(&["backup", "now"])?;
    }
    ensure!(backup.exists() && s3.own()?.len() == 2, "{:?}", s3.own()?);
    Ok(())
}
